//! A rolling upgrade to a newer binary, followed by a switch to its function profile.
//!
//! Clients run throughout. The profile must not switch until every node supports it. After the
//! switch, a downgraded node must either take itself out of service or refuse to start.

use std::time::Duration;

use aspen_client::{Client, ErrorKind};
use aspen_core::ids::ProfileId;
use aspen_functions::injected::NEXT_PROFILE;
use aspen_protocol::ErrorReply;
use madsim::time::{sleep, timeout};

use super::cluster::SimCluster;
use super::invariants::liveness;
use super::site::retry_until_ok;
use super::trace::Trace;

/// Time allowed for a node to start, catch up and reach the first entry that it cannot apply.
const WAIT: Duration = Duration::from_secs(30);

/// Upgrades machines 1 to `machines`, then tries to downgrade one of them.
pub async fn upgrade(cluster: &SimCluster, machines: u8, client: &Client, trace: &Trace) {
    for number in 1..=machines {
        sleep(Duration::from_millis(700)).await;
        refused(client).await;
        replace(cluster, number, true, trace).await;
        liveness::check(client, cluster.shards).await;
    }
    retry_until_ok(|| client.admin().switch_profile(NEXT_PROFILE)).await;
    trace.event(format_args!("functions run with {NEXT_PROFILE}"));
    let all = || (1..=machines).flat_map(|number| cluster.replicas(number));
    until("every replica follows", || all().all(|replica| replica.profile == NEXT_PROFILE)).await;
    sleep(Duration::from_secs(1)).await;
    replace(cluster, 1, false, trace).await;
    // Write entries to every shard.
    liveness::check(client, cluster.shards).await;
    // The node fails either at startup or when it reaches an entry that it cannot apply.
    let gives_up = || {
        let replicas = cluster.replicas(1).into_iter().filter_map(|replica| replica.failed);
        let mut reported = replicas.chain(cluster.halted().remove(&1));
        reported.any(|reason| reason.contains("install a newer version of Aspen"))
    };
    until("the older binary exits", gives_up).await;
    replace(cluster, 1, true, trace).await;
    liveness::check(client, cluster.shards).await;
}

/// Restarts a machine with a different binary.
async fn replace(cluster: &SimCluster, number: u8, is_newer: bool, trace: &Trace) {
    let which = if is_newer { "newer" } else { "older" };
    trace.event(format_args!("n{number} gets the {which} binary"));
    cluster.set_upgraded(number, is_newer);
    cluster.crash(number).await;
    cluster.restart(number);
}

/// Checks that the switch is rejected because a node is unreachable or does not support the
/// profile.
async fn refused(client: &Client) {
    match client.admin().switch_profile(NEXT_PROFILE).await {
        Err(error) if matches!(error.reply(), Some(ErrorReply::Invalid { .. })) => {}
        // A node is still starting.
        Err(error)
            if matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::OutcomeUnknown) => {}
        other => {
            panic!("upgrade: nodes that do not support a profile were switched to it: {other:?}")
        }
    }
    let Ok(mut profiles) = client.admin().profiles().await else { return };
    let Some(present) = profiles.present.pop() else { return };
    assert_eq!(present, ProfileId::FIRST, "upgrade: switched too early");
}

async fn until(what: &str, is_so: impl Fn() -> bool) {
    let wait = async {
        while !is_so() {
            sleep(Duration::from_millis(100)).await;
        }
    };
    assert!(timeout(WAIT, wait).await.is_ok(), "upgrade: timed out waiting until {what}");
}
