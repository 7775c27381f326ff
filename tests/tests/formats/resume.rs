//! Checks that a store opened from a golden directory resumes where the earlier build left off, and
//! can then be stopped and reopened.
//!
//! Checks that leases, sessions, uploads, timers and functions work both before and after their
//! deadlines, and that old changes are readable. Out of scope: completeness (`reading.rs`).

use std::path::Path;

use aspen_client::{Cause, ChangeSet, Error, Lease, Val};
use aspen_core::codec::decode;
use aspen_core::entry::{CatalogChange, Deployment, Outcome, Source};
use aspen_core::ids::{ComponentHash, Name, RequestId, ShardId};
use aspen_core::refusal::Refusal;
use aspen_core::state::Catalog;
use aspen_protocol::{Request, Response};
use aspen_tests::lone_node::{NO_SNAPSHOTS, SESSION, Store, until};

use crate::formats::content::{
    BASE, BEFORE, DAY, DELIVERED, PAIRS, SHARDS, TIMER_AFTER, account, bank, part, reported, tags,
    transfer,
};
use crate::formats::generate::Kind;
use crate::formats::reading;

/// Exercises the store, closes it, and reopens it twice: first through the test harness, then as an
/// application would.
pub async fn continues(set: &Path, store: Store, path: &Path, kind: Kind) {
    let client = &store.client;
    if kind == Kind::Interrupted {
        for n in 0..PAIRS {
            whole_pair(&store, n).await;
        }
    }
    keeps_alive(&store).await;
    crate::formats::content::put_once(&store).await;
    finishes_upload(set, &store).await;
    runs_timer(&store).await;
    for verified in client.admin().verify().await.unwrap() {
        assert!(verified.is_equal(), "{verified:?}");
    }
    expires(&store).await;
    store.set_clock(BEFORE);
    let before = reading::content(&store, true).await;
    store.close().await;
    let store = Store::open(path, BEFORE, NO_SNAPSHOTS).await;
    crate::formats::assert_same("opened again", &before, &reading::content(&store, true).await);
    store.close().await;

    let store = aspen_node::open_sharded(path, SHARDS).await.unwrap();
    for tag in tags() {
        let record = store.client().get(format!("{tag}small/0")).await.unwrap().unwrap();
        assert_eq!(record.value.as_bytes(), b"version 4");
        store.client().put(format!("{tag}small/0"), "by this build").await.unwrap();
    }
    store.close().await;
}

/// Reads changes that the earlier build wrote, with their values and causes.
pub async fn reports_changes(store: &Store, what: &str) {
    for tag in tags() {
        let puts = versions(store, &format!("{tag}small/0")).await;
        let (puts, mut before) = (puts.unwrap(), None);
        let values = ["value 0", "version 2", "version 3", "version 4"];
        assert_eq!(puts.len(), values.len(), "{what}: {puts:?}");
        for (set, value) in puts.iter().zip(values) {
            let change = &set.changes[0];
            let after = change.after.as_ref().unwrap();
            assert_eq!(after.value.as_ref().unwrap().as_bytes(), value.as_bytes(), "{what}");
            assert_eq!(change.before.as_ref(), before, "{what}");
            assert!(matches!(set.cause, Cause::Transaction { .. }), "{what}: {set:?}");
            before = Some(after);
        }
        let calls = versions(store, &format!("account/{tag}ada")).await.unwrap();
        match &calls[0].cause {
            Cause::Call { function, .. } | Cause::CallWithArguments { function, .. } => {
                assert_eq!(function, "open", "{what}");
            }
            other => panic!("{what}: {other:?}"),
        }
    }
}

async fn versions(store: &Store, key: &str) -> Result<Vec<ChangeSet>, Error> {
    let (mut versions, mut all) = (store.client.versions(key)?, vec![]);
    while let Some(sets) = versions.next_page().await? {
        all.extend(sets);
    }
    Ok(all)
}

/// Checks that either both keys of a pair have the same value or neither exists.
async fn whole_pair(store: &Store, n: usize) {
    let mut values = vec![];
    for tag in tags() {
        let record = store.client.get(format!("{tag}across/{n}")).await.unwrap();
        values.push(record.map(|record| record.value));
    }
    assert!(values.iter().all(|value| *value == values[0]), "pair {n}: {values:?}");
}

async fn keeps_alive(store: &Store) {
    for tag in tags() {
        let record = store.client.get(format!("{tag}leased/0")).await.unwrap().unwrap();
        let lease = Lease { shard: store.node.router().shard(tag.as_bytes()), id: record.lease };
        let due = store.client.leases().keep_alive(lease).await.unwrap();
        assert!((BASE + DAY..BASE + 2 * DAY).contains(&due.get()), "{due}");
    }
}

async fn finishes_upload(set: &Path, store: &Store) {
    let component = ComponentHash::of(&bank(set, 3));
    let whole = Outcome::PartStored { bytes: bank(set, 3).len() as u64 };
    assert_eq!(store.request(DELIVERED + 2, part(set, false)).await, whole);

    let deployment = Deployment {
        alias: Name::new("parts").unwrap(),
        component,
        source: Source::Stored,
        canary: None,
        allow: Default::default(),
        is_dry_run: false,
    };
    let request = RequestId { session: SESSION, sequence: DELIVERED + 3, acknowledged: 1 };
    let change = Box::new(CatalogChange::Deploy(deployment));
    let response =
        store.ask(&Request::ChangeCatalog { shard: Catalog::SHARD, request, change }).await;
    let Response::Outcome(outcome) = &response else { panic!("{response:?}") };
    let outcome = decode(outcome).unwrap();
    let Outcome::CatalogChanged { version, job: None } = outcome else { panic!("{outcome:?}") };
    until("every shard installs it", async || {
        let mut shards = store.shards().into_iter();
        shards.all(|shard| store.node.shard_status(shard).unwrap().catalog == version)
    })
    .await;
    for tag in tags() {
        store.client.call("parts", "touch", &tag, &[]).await.unwrap();
    }
}

async fn balance(store: &Store, tag: &str, name: &str) -> u64 {
    let reply = store.client.call("bank", "balance", tag, &[account(tag, name)]).await.unwrap();
    match reply.value {
        Some(Val::U64(cents)) => cents,
        other => panic!("{other:?}"),
    }
}

/// The timer transfers one cent when it is due.
async fn runs_timer(store: &Store) {
    for tag in tags() {
        transfer(store, &tag, 2).await;
        assert_eq!(balance(store, &tag, "ada").await + balance(store, &tag, "ben").await, 100);
    }
    let mut before = vec![];
    for tag in tags() {
        before.push(balance(store, &tag, "ben").await);
    }
    store.set_clock(BASE + TIMER_AFTER + 1);
    until("the timers run", async || {
        let all = store.client.timers().list(Default::default(), usize::MAX).await.unwrap();
        all.len() == tags().len() && all.iter().all(|timer| timer.runs == 1)
    })
    .await;
    for (tag, before) in tags().iter().zip(before) {
        assert_eq!(balance(store, tag, "ben").await, before + 1);
    }
}

/// After three days, the lease and the session have expired, but the key with a longer TTL has not.
async fn expires(store: &Store) {
    store.set_clock(BASE + 3 * DAY);
    for tag in tags() {
        let leased = format!("{tag}leased/1");
        until("the lease ends", async || store.client.get(&leased).await.unwrap().is_none()).await;
        assert!(store.client.get(format!("{tag}fading")).await.unwrap().is_some());
    }
    let unknown = Outcome::Refused(Refusal::SessionUnknown);
    assert_eq!(store.request(DELIVERED, reported(DELIVERED)).await, unknown);
    let shard = ShardId::new(0);
    assert_eq!(store.node.shard_status(shard).unwrap().failed, None);
}
