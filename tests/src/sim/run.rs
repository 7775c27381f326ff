//! One run of a plan, from an empty cluster to a graceful stop.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use aspen_client::{Client, Options};
use bytes::Bytes;
use madsim::net::NetSim;
use tokio::sync::{mpsc, oneshot};

use super::addresses::CLIENTS;
use super::backlog::saturate_links;
use super::catalog::interrupt_each_change;
use super::cluster::SimCluster;
use super::comeback::come_back_empty;
use super::deposed::read_from_deposed_leaders;
use super::directories::mishandle_directories;
use super::discovery::{form_by_discovery, lose_two_disks};
use super::diverge::diverge;
use super::faults::Attack;
use super::flood::outpace_the_copy;
use super::hostile::attack_tenants;
use super::invariants::catalog::await_same_catalog;
use super::invariants::{leaks, liveness, replicas};
use super::learner::outpace_the_learner;
use super::lifecycle::run_lifecycle;
use super::operator::{lose_the_replacement, roll_back};
use super::overlap::overlap_in_a_group;
use super::plan::Plan;
use super::relapse::interrupt_recovery;
use super::removal::remove_while_partitioned;
use super::reroute::reroute;
use super::reshard::{await_end, nothing_is_hidden, reshard_repeatedly};
use super::scenario::Scenario;
use super::shapes::partition_in_every_shape;
use super::site::{PATIENCE, Site};
use super::skew::query_skewed_shards;
use super::storage::{catch_up_slowly, corrupt_each_replica, fill_follower_disk};
use super::switch::hold_each_step;
use super::trace::Trace;
use super::upgrade::upgrade;
use super::wide_area::{await_leaders, use_every_feature};
use super::zones::{change_replica_count, lose_each_zone};

/// How long the workloads may take to prepare, before any fault is injected.
const SETUP_WAIT: Duration = Duration::from_secs(600);

/// Runs `plan` with files in `directory`.
pub async fn run(
    plan: Plan,
    directory: &Path,
    components: Arc<BTreeMap<String, Bytes>>,
    trace: Trace,
) {
    NetSim::current().update_config(|config| config.send_latency = plan.latency.0..plan.latency.1);
    set_datagram_loss(&plan, plan.loss);
    trace.event(format_args!("{plan:?}"));
    let mut cluster =
        SimCluster::start(&plan, &directory.join("states"), &directory.join("synced"), &trace);
    if plan.is_declared() {
        Box::pin(form_by_discovery(&mut cluster, &plan, &trace)).await;
    }
    if plan.scenario == Some(Scenario::Discovery) {
        return lose_two_disks(cluster, &plan, &trace).await;
    }
    if plan.scenario == Some(Scenario::Lifecycle) {
        return Box::pin(run_lifecycle(cluster, &plan, components, &trace)).await;
    }
    if plan.wide_area.is_some() {
        await_leaders(&cluster).await;
    }
    // The setup retries its requests, so it would wait forever if the leaders kept changing.
    let deadline = madsim::task::spawn_local(async {
        madsim::time::sleep(SETUP_WAIT).await;
        panic!("liveness: the setup takes over {SETUP_WAIT:?}");
    });
    let client = harness_client(&cluster, &plan).await;
    let site = Site::new(&cluster, &plan, components, &trace, 1);
    // Each lost datagram costs a timeout, so the setup of many shards could take most of the run.
    if plan.shards > 4 {
        set_datagram_loss(&plan, 0.0);
    }
    for workload in &plan.workloads {
        workload.prepare(&client, &site).await;
    }
    deadline.abort();
    set_datagram_loss(&plan, plan.loss);
    let site = Site::new(&cluster, &plan, site.components, &trace, 1);
    trace.event("the clients start");
    let started = plan.workloads.iter().map(|workload| workload.start(&site));
    let started: Vec<_> = started.collect();
    match plan.scenario {
        Some(Scenario::Diverge) => {
            let number = 1 + (plan.seed % 3) as u8;
            diverge(&cluster, number, &client, site.until, &trace).await;
        }
        Some(Scenario::Upgrade) => upgrade(&cluster, plan.nodes, &client, &trace).await,
        Some(Scenario::Shapes) => partition_in_every_shape(&cluster, &client, &trace).await,
        Some(Scenario::Removal) => remove_while_partitioned(&cluster, &client, &trace).await,
        Some(Scenario::Comeback) => come_back_empty(&cluster, &client, &trace).await,
        Some(Scenario::Directories) => mishandle_directories(&cluster, &client, &trace).await,
        Some(Scenario::Replace) => lose_the_replacement(&cluster, &client, &trace).await,
        Some(Scenario::Rollback) => roll_back(&cluster, &client, &trace).await,
        Some(Scenario::Hostile) => attack_tenants(&site, &client).await,
        Some(Scenario::Zones) => lose_each_zone(&cluster, plan.seed, &client, &trace).await,
        Some(Scenario::Replicas) => change_replica_count(&cluster, &client, &trace).await,
        Some(Scenario::Skew) => query_skewed_shards(&site, &client).await,
        Some(Scenario::Distance | Scenario::Hidden) => use_every_feature(&site).await,
        Some(Scenario::Backlog) => saturate_links(&site).await,
        Some(Scenario::Reroute) => reroute(&site, &client).await,
        Some(Scenario::Relapse) => interrupt_recovery(&cluster, &client).await,
        Some(Scenario::Space) => fill_follower_disk(&cluster, &client, &trace).await,
        Some(Scenario::Repair) => corrupt_each_replica(&cluster, &client, &trace).await,
        Some(Scenario::Lag) => catch_up_slowly(&cluster, &client, &trace).await,
        Some(Scenario::Deposed) => read_from_deposed_leaders(&cluster, &client, &trace).await,
        Some(Scenario::Switch) => hold_each_step(&site, &client).await,
        Some(Scenario::Overlap) => overlap_in_a_group(&site, &client).await,
        Some(Scenario::Flood) => outpace_the_copy(&site, &client).await,
        Some(Scenario::Learner) => outpace_the_learner(&site, &client).await,
        Some(Scenario::Catalog) => interrupt_each_change(&site, &client).await,
        Some(Scenario::Lifecycle | Scenario::Discovery) => unreachable!("it has its own checks"),
        None if plan.reshards => {
            let attack = Attack::new(&cluster, &plan, &trace).run(&client);
            futures::join!(attack, reshard_repeatedly(&site, &client));
        }
        None => Attack::new(&cluster, &plan, &trace).run(&client).await,
    }
    set_datagram_loss(&plan, plan.lasting_loss.min(LOSS_HEALED_MAX));
    trace.event("all faults are healed");
    let shards = if plan.reshards { await_end(&client).await } else { plan.shards };
    liveness::check(&client, shards).await;
    for mut work in started {
        for worker in work.clients.drain(..) {
            worker.await.expect("a client does not panic");
        }
        (work.check)(client.clone()).await;
    }
    leaks::nothing_stays(&cluster).await;
    await_same_catalog(&cluster).await;
    cluster.converge().await;
    leaks::sessions(&cluster).await;
    replicas::stored_alike(&client, cluster.groups()).await;
    if plan.reshards {
        nothing_is_hidden(&cluster, &client).await;
    }
    drop(client);
    cluster.network.elections.forbid(false);
    cluster.stop().await;
}

/// Sets the fraction of datagrams that are lost. A wide-area network sends no datagrams, and models
/// packet loss in `links.rs`.
fn set_datagram_loss(plan: &Plan, loss: f64) {
    let loss = if plan.wide_area.is_some() { 0.0 } else { loss };
    NetSim::current().update_config(|config| config.packet_loss_rate = loss);
}

/// Maximum message loss rate after faults are healed; a higher rate is itself a fault. At a rate of
/// 0.3, half of all attempts fail and cost a second or two each, so 1% of requests exceed
/// [`PATIENCE`].
const LOSS_HEALED_MAX: f64 = 0.05;

/// Returns a client with a long timeout, for the harness's own requests.
async fn harness_client(cluster: &SimCluster, plan: &Plan) -> Client {
    // Some scenarios need a longer timeout: a placement map change waits 2 s for a partitioned
    // node.
    let attempt = if matches!(
        plan.scenario,
        Some(
            Scenario::Comeback
                | Scenario::Directories
                | Scenario::Replace
                | Scenario::Zones
                | Scenario::Replicas
        )
    ) {
        5
    } else {
        1
    };
    let attempt = plan.attempt_timeout(Duration::from_secs(attempt));
    let (sender, receiver) = oneshot::channel();
    let options = Options::default().timeout(PATIENCE).attempt_timeout(attempt);
    cluster.run_client(CLIENTS, options, |client| async move {
        // This cannot fail, because the caller is waiting.
        let _ = sender.send(client);
        // Keep the machine alive.
        let (_stays, mut never) = mpsc::channel::<()>(1);
        never.recv().await;
    });
    receiver.await.expect("a client connects")
}
