//! Makes the cluster healthy with the documented commands, and then checks all of its data.
//!
//! Guarantees that a run fails if a cluster that has its quorums stays unhealthy. Without them, the
//! runbook is quorum-loss recovery.

use std::time::Duration;

use aspen_client::{Client, Error, KeyRange, Retention};
use aspen_core::placement::ReshardPhase;
use aspen_server::health::Observation;
use madsim::time::{Instant, sleep};

use super::applications::PROBE;
use super::audit::{read_all, torn_pairs, unsettled};
use super::changes::{add_tenant, insist, set_retention, set_role};
use super::flood::FLOOD;
use super::model::{Cut, Values};
use super::operator::Operator;
use super::restore::resume_consumers;
use crate::lifecycle::StateKind;
use crate::sim::invariants::catalog::await_same_catalog;
use crate::sim::invariants::replicas::stored_alike;
use crate::sim::reshard::waits_for_quota;

/// How long the runbooks may take, and then the applications. This allows for a replica that is
/// reopened after a minute.
const HEAL_WAIT: Duration = Duration::from_secs(120);

/// How long a quorum must be missing before the operator gives the cluster up.
const QUORUM_WAIT: Duration = Duration::from_secs(15);

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Enough tags to reach nearly every shard.
const LEASE_TAGS: u32 = 10;

/// The number of nodes that the operator restores.
const NODES: usize = 3;

impl Operator {
    /// Ends with a healthy cluster, whose applications have been stopped.
    pub async fn heal(&mut self) {
        self.machines.end_faults();
        self.interrupt_requests().await;
        self.restore_health().await;
        self.await_applications().await;

        self.stop_applications().await;
        let client = &self.client.clone();
        let found = self.machines.during(settled_data(client)).await;
        self.model.check("data", &found, |_| Some(Cut::ALL));
        let torn = torn_pairs(&found);
        assert!(torn.is_empty(), "data: {torn:?} are torn");
        await_same_catalog(&self.machines.cluster).await;
        let shards = self.machines.map().placement.router().expect("there is a map").shards();
        self.machines.during(stored_alike(client, shards)).await;
        self.machines.lagging = None;
        self.trace.event("the cluster is healthy");
    }

    async fn restore_health(&mut self) {
        let mut started = Instant::now();
        let mut had_quorums = Instant::now();
        loop {
            if self.machines.has_quorums(None) {
                had_quorums = Instant::now();
            } else if had_quorums.elapsed() > QUORUM_WAIT {
                self.trace.event("  a quorum is lost");
                Box::pin(self.recover(0)).await;
                started = Instant::now();
                had_quorums = started;
            }

            let Some(problem) = Box::pin(self.treat()).await else { return };
            self.trace.event(format_args!("  unhealthy: {problem}"));
            assert!(started.elapsed() < HEAL_WAIT, "health: the runbooks fail: {problem}");
            self.machines.run_for(POLL_INTERVAL).await;
        }
    }

    /// Takes the next step of the runbooks. Returns what is still wrong.
    async fn treat(&mut self) -> Option<String> {
        let client = &self.client.clone();
        let map = self.machines.map();
        let missing = self.machines.missing_members();
        if !missing.is_empty() {
            let mut results = vec![];
            // A reshard that has not switched may be waiting for the lost node.
            if map.placement.reshard.iter().any(|job| job.phase == ReshardPhase::Copying) {
                results.push(self.machines.during(client.admin().cancel_reshard()).await);
            }
            for node in &missing {
                results.push(self.machines.during(client.admin().force_remove_node(*node)).await);
            }
            return Some(format!("{missing:?} are lost: {results:?}, {:?}", map.placement));
        }
        if !self.machines.lost.is_empty() {
            return Some(format!("{:?} are still in the system group", self.machines.lost));
        }
        if let Some(job) = map.placement.reshard.as_ref().filter(|job| job.is_running()) {
            if waits_for_quota(job) {
                let canceled = self.machines.during(client.admin().cancel_reshard()).await;
                return Some(format!("{job}: {canceled:?}"));
            }
            return Some(job.to_string());
        }
        if !map.placement.is_settled() {
            return Some(format!("replicas are moving: {:?}", map.placement));
        }
        if map.placement.nodes.len() < NODES {
            let declined = self.add_node().await.err().map(|declined| declined.0);
            return Some(format!("the cluster has too few nodes: {declined:?}"));
        }
        if self.machines.cluster.nodes().len() != map.placement.nodes.len() {
            return Some("a node is starting or leaving".into());
        }
        self.machines.during(diagnose(client)).await.unwrap_or_else(|it| Some(it.to_string()))
    }

    /// Gives the applications their usual settings, and waits until each of them has succeeded.
    async fn await_applications(&mut self) {
        let client = &self.client.clone();
        let model = &self.model.clone();
        let reset = async {
            insist("the retention", || set_retention(client, model, Retention::default())).await;
            insist("resuming consumers", || resume_consumers(client)).await;
            insist("a role", || set_role(client, model, "write")).await;
            insist("a principal", || add_tenant(client, model, None)).await;
            // A shard that has just joined may not have granted a lease yet.
            for tag in 0..LEASE_TAGS {
                let key = format!("{{{tag}}}");
                let grant = || client.leases().grant(&key, Duration::from_secs(5));
                model.granted(insist("a lease", grant).await.id);
            }
        };
        self.machines.during(reset).await;

        let started = Instant::now();
        self.progress.borrow_mut().clear();
        loop {
            let is_stuck = |kind: &&StateKind| !self.progress.borrow().contains_key(kind);
            let stuck: Vec<_> = StateKind::ALL.iter().filter(is_stuck).collect();
            if stuck.is_empty() {
                return;
            }
            assert!(started.elapsed() < HEAL_WAIT, "liveness: {stuck:?} make no progress");
            self.machines.run_for(POLL_INTERVAL).await;
        }
    }
}

/// Removes what a flood has left. Returns a job or a problem that `aspen status` shows, after
/// starting its remedy.
async fn diagnose(client: &Client) -> Result<Option<String>, Error> {
    client.delete_range(KeyRange::prefix(FLOOD), drop).await?;
    for timer in client.timers().list(Default::default(), usize::MAX).await? {
        if timer.call.key.as_bytes().starts_with(FLOOD.as_bytes()) {
            client.timers().cancel(PROBE, timer.call.key.as_bytes()).await?;
        }
    }

    if let Some(job) = client.tables().jobs().await?.iter().find(|job| job.is_running()) {
        return Ok(Some(format!("{job:?} is running")));
    }
    let mut problems = Observation::of(client).await?.diagnosis().problems();
    // The operator restores the retention next, and the consumer then restarts by itself.
    problems.retain(|problem| !problem.contains("consumer"));
    if problems.iter().any(|problem| problem.contains("run `aspen cluster rebalance`")) {
        client.admin().rebalance().await?;
    }
    Ok(problems.pop())
}

/// Returns the data once TTLs, timers and quotas have caught up with the last writes.
async fn settled_data(client: &Client) -> Values {
    let started = Instant::now();
    loop {
        sleep(Duration::from_secs(1)).await;
        match insist("reading the data", || unsettled(client)).await {
            Some(reason) => assert!(started.elapsed() < HEAL_WAIT, "liveness: {reason}"),
            None => return insist("reading the data", || read_all(client)).await,
        }
    }
}
