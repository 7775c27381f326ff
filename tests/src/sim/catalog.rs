//! A client dies after each request of each kind of catalog change.
//!
//! Another client deploys at the same time, and the shard count keeps changing. The rules:
//!
//! - After a death, every shard reaches the same catalog without any client's help.
//! - After an acknowledgment, every shard already has the change.
//! - Of two concurrent deployments that would break each other's callers, one is refused.

use std::sync::Arc;
use std::time::Duration;

use aspen_client::tables::Allow;
use aspen_client::{Client, Error, ErrorKind, QuotaLimit, Retention};
use aspen_core::ids::ComponentHash;
use aspen_core::limits::COMPONENT_BYTES_MAX;
use aspen_core::refusal::Refusal;
use futures::future::join_all;
use madsim::time::sleep;

use super::addresses::CLIENTS;
use super::hostile::connect;
use super::invariants::catalog::await_same_catalog;
use super::mortal::run_mortal;
use super::reshard::await_end;
use super::site::Site;
use super::switch::start;
use super::transport::SimTransport;
use crate::guests::padded;

/// The client that dies.
const MORTAL: u8 = CLIENTS - 1;

/// Enough tags that every shard has one.
const TAGS: u32 = 24;

/// The shard counts, in turn. The decreases leave shards outside the layout.
const SHARD_COUNTS: [u16; 4] = [5, 2, 4, 3];

/// The alias of the client that dies. It points to `bank` or `purchases`; only `bank` has `touch`.
const ALIAS: &str = "mortal";

/// The quota forbids any key under this prefix.
const LIMITED: &str = "limited/*";

#[derive(Clone, Copy, Debug)]
enum Change {
    Upload,
    MultipartUpload,
    Rollback,
    SetQuota,
    RemoveQuota,
    SetRetention,
}

/// What calls and writes observe of the catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Observed {
    runs_bank: bool,
    has_quota: bool,
}

/// Runs the scenario.
pub async fn interrupt_each_change(site: &Site<'_>, client: &Client) {
    let socket = &connect(site, MORTAL).await.1;
    for name in ["purchases", "bank"] {
        let functions = client.functions().allowing(any_signatures());
        functions.upload(ALIAS, site.components[name].clone()).await.unwrap();
    }
    // `probe` declares a table, which cannot be created during a reshard.
    for name in ["echo", "probe"] {
        let functions = client.functions().allowing(any_signatures());
        functions.upload("bystander", site.components[name].clone()).await.unwrap();
    }
    let mut changes = vec![
        Change::Upload,
        Change::Rollback,
        Change::SetQuota,
        Change::RemoveQuota,
        Change::SetRetention,
    ];
    // Each attempt compiles another component, which is slow.
    if site.plan.seed.is_multiple_of(4) {
        changes.push(Change::MultipartUpload);
    }

    let mut shard_counts = SHARD_COUNTS.into_iter().cycle();
    for change in changes {
        for requests in 1.. {
            prepare(site, client, change).await;
            let reshards = rand::random_bool(0.25);
            if reshards {
                start(client, shard_counts.next().expect("a cycle does not end")).await;
                sleep(Duration::from_millis(rand::random_range(0..600))).await;
            }
            let has_survived = attempt(site, client, socket, change, requests).await;
            if reshards {
                check_during_reshard(client).await;
            }
            if has_survived {
                break;
            }
        }
        deploy_rivals(site, client).await;
    }
}

/// Brings the catalog to a state that the change alters.
async fn prepare(site: &Site<'_>, client: &Client, change: Change) {
    match change {
        Change::Upload | Change::MultipartUpload | Change::Rollback => {
            let functions = client.functions().allowing(any_signatures());
            functions.set_alias(ALIAS, hash(site, "bank")).await.unwrap();
        }
        Change::SetQuota => set_quota(client, false).await.unwrap(),
        Change::RemoveQuota => set_quota(client, true).await.unwrap(),
        Change::SetRetention => {}
    }
}

/// Makes a change with a client that dies after `requests`. Returns true if it needed fewer.
async fn attempt(
    site: &Site<'_>,
    client: &Client,
    socket: &Arc<SimTransport>,
    change: Change,
    requests: u32,
) -> bool {
    let before = observe(client).await;
    let after = match change {
        Change::Upload | Change::MultipartUpload | Change::Rollback => {
            Observed { runs_bank: false, ..before }
        }
        Change::SetQuota => Observed { has_quota: true, ..before },
        Change::RemoveQuota => Observed { has_quota: false, ..before },
        Change::SetRetention => before,
    };

    let mortal = async {
        let work = async |mortal: &Client| make(site, mortal, change, requests).await;
        let Some(result) = run_mortal(site, socket, requests, work).await else { return false };
        result.unwrap();
        assert_eq!(observe(client).await, after, "catalog: an acknowledged {change:?} is missing");
        true
    };
    let bystander = async {
        if rand::random_bool(0.5) {
            let name = if rand::random_bool(0.5) { "echo" } else { "probe" };
            let functions = client.functions().allowing(any_signatures());
            functions.upload("bystander", site.components[name].clone()).await.unwrap();
        }
    };
    let (has_survived, ()) = futures::join!(mortal, bystander);
    site.trace.event(format_args!("{change:?} with {requests} requests: alive {has_survived}"));

    await_same_catalog(site.cluster).await;
    let found = observe(client).await;
    assert!(found == before || found == after, "catalog: {change:?} resulted in {found:?}");
    has_survived
}

async fn make(
    site: &Site<'_>,
    client: &Client,
    change: Change,
    requests: u32,
) -> Result<(), Error> {
    let functions = client.functions().allowing(any_signatures());
    let purchases = &site.components["purchases"];
    match change {
        Change::Upload => functions.upload(ALIAS, purchases.clone()).await.map(drop),
        Change::MultipartUpload => {
            // With the same bytes, this attempt would resume the last one.
            let component = padded(purchases, COMPONENT_BYTES_MAX + requests as usize);
            functions.upload(ALIAS, component).await.map(drop)
        }
        Change::Rollback => client.functions().rollback(ALIAS, hash(site, "purchases")).await,
        Change::SetQuota => set_quota(client, true).await,
        Change::RemoveQuota => set_quota(client, false).await,
        Change::SetRetention => {
            let ms = Retention::default().ms + u64::from(requests);
            client.admin().set_retention(Retention { ms, ..Retention::default() }).await
        }
    }
}

/// Checks that the shards agree at every moment of a reshard, including the new ones.
async fn check_during_reshard(client: &Client) {
    let expected = observe(client).await;
    await_end(client).await;
    assert_eq!(observe(client).await, expected, "catalog: a reshard has changed it");
}

/// Gives a new alias two incompatible components at once.
async fn deploy_rivals(site: &Site<'_>, client: &Client) {
    let functions = client.functions();
    let upload = |name: &str| functions.upload("rivals", site.components[name].clone());
    match futures::join!(upload("bank"), upload("purchases")) {
        (Ok(_), Err(error)) | (Err(error), Ok(_)) => {
            assert_eq!(error.kind(), ErrorKind::FailedPrecondition, "catalog: {error}");
        }
        results => panic!("catalog: one of two rival deployments must succeed: {results:?}"),
    }
    assert!(functions.remove_alias("rivals").await.unwrap());
}

/// Calls the alias and writes under the quota on every shard.
///
/// # Panics
/// Panics if the shards behave differently.
async fn observe(client: &Client) -> Observed {
    let all = join_all((0..TAGS).map(|tag| observe_tag(client, tag))).await;
    assert!(all.iter().all(|it| *it == all[0]), "catalog: the shards differ: {all:?}");
    all[0]
}

async fn observe_tag(client: &Client, tag: u32) -> Observed {
    let runs_bank = match client.call(ALIAS, "touch", format!("{{{tag}}}"), &[]).await {
        Ok(_) => true,
        Err(error) if error.refusal() == Some(&Refusal::FunctionUnknown) => false,
        Err(error) => panic!("catalog: a call fails: {error}"),
    };
    let key = format!("limited/{{{tag}}}");
    let has_quota = match client.put(&key, "").await {
        Ok(_) => {
            client.delete(&key).await.unwrap();
            false
        }
        Err(error) if matches!(error.refusal(), Some(Refusal::OverQuota { .. })) => true,
        Err(error) => panic!("catalog: a write fails: {error}"),
    };
    Observed { runs_bank, has_quota }
}

async fn set_quota(client: &Client, is_limited: bool) -> Result<(), Error> {
    let limit = is_limited.then_some(QuotaLimit { keys: Some(0), bytes: None });
    client.admin().set_quota(&LIMITED.parse().expect("valid pattern"), limit).await
}

fn hash(site: &Site<'_>, name: &str) -> ComponentHash {
    ComponentHash::of(&site.components[name])
}

/// Lets a deployment replace a component with an unrelated one.
pub fn any_signatures() -> Allow {
    Allow { signatures: true, ..Allow::default() }
}
