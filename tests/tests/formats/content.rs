//! The content of the golden directories: at least one of everything that a state and a log can
//! hold.
//!
//! ```text
//! {..}small/N {..}large/N {..}gone/N   inline records, out-of-line records, tombstones
//! {..}leased/N {..}fading              with a one-day lease; with a TTL of nine years
//! one key on tag {0}                   written by a session whose outcomes are retained
//! bank                                 an alias (two components, a canary); accounts; a timer
//! one upload                           multipart, with only the first part stored
//! once                                 written with an idempotency key
//! @table/sample                        a table with every field type, indexes and a sum
//! access list, budget, audit log       in the system group; a quota on each shard
//! {..}tail/N                           written last: in the log, but not in the state file
//! {..}across/N                         pairs with equal values, each written by one transaction
//! ```
//!
//! Each shard has a key tag, `{..}`. The generator's clock starts at [`BASE`], so the test controls
//! when deadlines pass.

use std::path::Path;
use std::time::Duration;

use aspen_client::{FirstRun, Timestamp, Transact, Val, WriteOp, ttl};
use aspen_core::access::AccessChange;
use aspen_core::entry::{Command, Outcome, UploadPart};
use aspen_core::ids::{Caller, ComponentHash, Name, ShardId};
use aspen_core::key::{Key, Value};
use aspen_core::placement::ShardRouter;
use aspen_core::state::QuotaLimit;
use aspen_tests::lone_node::{SESSION, Store, until};
use aspen_tests::typed::table_fixture;
use bytes::Bytes;

/// The number of shards in the store.
pub const SHARDS: u16 = 2;

/// The generator's start time on its node's clock: January 1, 2026.
pub const BASE: u64 = 1_767_225_600_000;

/// The clock setting for a read-only run. It is early enough that entry time does not advance and
/// nothing becomes due.
pub const BEFORE: u64 = BASE - DAY;

/// A minute, and a day, in milliseconds.
pub const MINUTE: u64 = 60_000;
pub const DAY: u64 = 24 * 60 * MINUTE;

/// The delay from [`BASE`] until the timer first runs.
pub const TIMER_AFTER: u64 = 10 * MINUTE;

/// The number of requests in the stored session whose outcomes are retained. The session's next
/// request sends the first part of the upload.
pub const DELIVERED: u64 = 3;

/// The size of the upload's first part.
const PART_BYTES: usize = 6_000;

/// Number of key pairs written by cross-shard transactions.
pub const PAIRS: usize = 4;

/// A key tag for each shard, in order.
pub fn tags() -> Vec<String> {
    let router = ShardRouter::new(SHARDS).unwrap();
    let tag = |shard: ShardId| {
        let mut tags = (0..).map(|n| format!("{{{n}}}"));
        tags.find(|tag| router.shard(tag.as_bytes()) == shard).unwrap()
    };
    router.all().map(tag).collect()
}

/// The bank component, with a different hash for each `version`.
pub fn bank(set: &Path, version: u8) -> Bytes {
    let mut bytes = std::fs::read(set.join("accounts.wasm")).unwrap();
    // Append a custom section: size, name length, name and content.
    bytes.extend([0, 3, 1, b'v', version]);
    bytes.into()
}

/// Returns a tagged account name as a call argument.
pub fn account(tag: &str, name: &str) -> Val {
    Val::String(format!("{tag}{name}"))
}

/// Returns the session's write for `sequence`, which is deterministic.
pub fn reported(sequence: u64) -> Command {
    let key = Key::try_from(format!("{}retried", tags()[0]).as_str()).unwrap();
    let value = Value::try_from(format!("request {sequence}").as_str()).unwrap();
    Command::Transact(Transact::writes([WriteOp::set(key, value)]))
}

/// Returns the command for the upload's first part, which is already stored, or for its second
/// part.
pub fn part(set: &Path, is_first: bool) -> Command {
    let whole = bank(set, 3);
    let (start, end) = if is_first { (0, PART_BYTES) } else { (PART_BYTES, whole.len()) };
    Command::UploadPart(UploadPart {
        component: ComponentHash::of(&whole),
        total: whole.len() as u64,
        offset: start as u64,
        bytes: whole.slice(start..end),
    })
}

/// Returns a transaction that writes the same value to both keys of a pair, one on each shard.
pub fn pair(pair: usize, value: u64) -> Transact {
    let key = |tag: &String| Key::try_from(format!("{tag}across/{pair}").as_str()).unwrap();
    let value = Value::try_from(value.to_string().as_str()).unwrap();
    Transact::writes(tags().iter().map(|tag| WriteOp::set(key(tag), value.clone())))
}

/// Fills an empty store whose clock is at [`BASE`]. Afterward, every shard has a snapshot.
pub async fn fill(set: &Path, store: &Store) {
    let opened = store.propose(None, Command::OpenSession).await;
    assert_eq!(opened, Outcome::SessionOpened { session: SESSION });
    for sequence in 1..=DELIVERED {
        let outcome = store.request(sequence, reported(sequence)).await;
        assert!(matches!(outcome, Outcome::Committed { .. }), "{outcome:?}");
    }
    let stored = store.request(DELIVERED + 1, part(set, true)).await;
    assert_eq!(stored, Outcome::PartStored { bytes: PART_BYTES as u64 });
    for tag in tags() {
        records(store, &tag).await;
    }
    components(set, store).await;
    table_fixture::load_sample(&store.client).await;
    put_once(store).await;
    set_quota(store, 50).await;
    access(store).await;
    let has_snapshot =
        |shard: &ShardId| store.node.shard_status(*shard).unwrap().snapshot.get() > 0;
    until("snapshots", async || store.shards().iter().all(has_snapshot)).await;
}

async fn records(store: &Store, tag: &str) {
    let client = &store.client;
    for n in 0..8 {
        client.put(format!("{tag}small/{n}"), format!("value {n}")).await.unwrap();
        client.put(format!("{tag}gone/{n}"), "soon").await.unwrap();
    }
    for version in 2..=4 {
        let written = client.put(format!("{tag}small/0"), format!("version {version}")).await;
        assert_eq!(written.unwrap().version.get(), version);
    }
    // Use sizes near the limit for storing a record inline, and far above it.
    for bytes in [850, 900, 950, 9_000] {
        client.put(format!("{tag}large/{bytes}"), "x".repeat(bytes)).await.unwrap();
    }
    for n in 0..8 {
        client.delete(format!("{tag}gone/{n}")).await.unwrap();
    }
    client.put(format!("{tag}gone/7"), "again").await.unwrap();
    client.put(format!("{tag}empty"), "").await.unwrap();
    let grant = async || client.leases().grant(tag, Duration::from_millis(DAY)).await.unwrap();
    // A continuous backup saves a lease without keys in another way.
    let [lease, _] = [grant().await, grant().await];
    for n in 0..2 {
        client.put_expiring(format!("{tag}leased/{n}"), "alive", lease.into()).await.unwrap();
    }
    let years = ttl(Duration::from_millis(9 * 365 * DAY));
    client.put_expiring(format!("{tag}fading"), "slowly", years).await.unwrap();
}

async fn components(set: &Path, store: &Store) {
    let client = &store.client;
    let first = client.functions().upload("bank", bank(set, 1)).await.unwrap();
    client.functions().upload("bank", bank(set, 2)).await.unwrap();
    client.functions().canary("bank", Some((first, 30))).await.unwrap();
    client.functions().set_fuel_limit("bank", Some(200_000_000)).await.unwrap();
    let every = Some(Duration::from_millis(7 * DAY));
    let at = FirstRun::At(Timestamp::new(BASE + TIMER_AFTER));
    for tag in tags() {
        for (name, cents) in [("ada", 100u64), ("ben", 0)] {
            client.call("bank", "open", &tag, &[account(&tag, name), cents.into()]).await.unwrap();
        }
        transfer(store, &tag, 30).await;
        let args = [account(&tag, "ada"), account(&tag, "ben"), 1u64.into()];
        client.timers().set("bank", &tag, "transfer", &args, at, every).await.unwrap();
    }
}

/// Writes a key with an idempotency key, so that a repetition changes nothing.
pub async fn put_once(store: &Store) {
    let client = store.client.with_idempotency_key_for("once", Duration::from_millis(9 * DAY));
    assert_eq!(client.unwrap().put("once", "v").await.unwrap().version.get(), 1);
}

pub async fn set_quota(store: &Store, keys: u64) {
    let limit = Some(QuotaLimit { keys: Some(keys), bytes: None });
    store.client.admin().set_quota(&"account/*".parse().unwrap(), limit).await.unwrap();
}

async fn access(store: &Store) {
    let name = |text: &str| Name::new(text).unwrap();
    let permissions = "observe sign:shop backup read:a* write:a call:bank:open query:bank:* \
        dry-run:bank:* deploy:shop*";
    let permissions = permissions.split(' ').map(|it| it.parse().unwrap()).collect();
    let role = AccessChange::SetRole { role: name("clerk"), permissions };
    let principal = AccessChange::SetPrincipal {
        principal: name("ada"),
        key: Some(Caller::new([8; 32])),
        roles: vec![name("clerk")],
        lasts_ms: None,
        budget: Some(Some(5_000)),
    };
    let keys = vec!["a*".parse().unwrap()];
    let scope = AccessChange::SetKeyScope { names: "shop*".parse().unwrap(), keys };
    for change in [role, principal, scope] {
        store.client.admin().change_access(change).await.unwrap();
    }
    store.client.admin().set_budget(&"z*".parse().unwrap(), 9_000.try_into().ok()).await.unwrap();
}

/// Moves cents from ada to ben.
pub async fn transfer(store: &Store, tag: &str, cents: u64) {
    let args = [account(tag, "ada"), account(tag, "ben"), cents.into()];
    store.client.call("bank", "transfer", tag, &args).await.unwrap();
}

/// Writes more data, which remains only in the log and in memory.
pub async fn write_tail(store: &Store) {
    let client = &store.client;
    for tag in tags() {
        for n in 0..4 {
            client.put(format!("{tag}tail/{n}"), format!("value {n}")).await.unwrap();
        }
        client.put(format!("{tag}tail/large"), "y".repeat(3_000)).await.unwrap();
        client.put(format!("{tag}small/1"), "changed").await.unwrap();
        client.delete(format!("{tag}small/2")).await.unwrap();
        transfer(store, &tag, 5).await;
    }
    for n in 0..PAIRS {
        client.commit(pair(n, 1)).await.unwrap();
    }
}

/// Writes concurrently until some writes share a batch.
pub async fn write_batch(store: &Store) {
    let (last, tag) =
        (|| store.node.shard_status(store.shards()[0]).unwrap().last.get(), &tags()[0]);
    until("a batch", async || {
        let before = last();
        let puts = (0..8).map(|n| store.client.put(format!("{tag}batched/{n}"), "together"));
        futures::future::try_join_all(puts).await.unwrap();
        last() < before + 8
    })
    .await;
}
