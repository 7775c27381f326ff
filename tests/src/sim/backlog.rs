//! Large values on links that take seconds to carry one.
//!
//! Checks, in this order, that:
//!
//! 1. no shard waits for another shard's large value, even if both have the same leader;
//! 2. a leader sends each entry once, although small appends overtake large ones;
//! 3. a read on a follower sees a write whose commit is queued behind a large value;
//! 4. a follower catches up, by log or by snapshot, while writes use half of its link.
//!
//! No election may happen except while the follower is stopped.

use std::cell::Cell;
use std::time::Duration;

use aspen_client::{Client, Error, ReadAt, Retention};
use aspen_core::ids::{LogIndex, ShardId};
use aspen_core::limits::VALUE_BYTES_MAX;
use aspen_core::placement::ShardRouter;
use aspen_node::Timing;
use aspen_protocol::ReplicaStatus;
use futures::future::try_join_all;
use madsim::time::{Instant, sleep};

use super::addresses::node_ip;
use super::links::WideArea;
use super::site::Site;
use super::wide_area::{ADAPT_WAIT, default_client, step};

/// The number of large values that the follower misses.
const MISSED_VALUES: usize = 4;

/// The interval between the writes that compete with the follower's backlog.
const WRITE_INTERVAL: Duration = Duration::from_millis(250);

/// A follower has caught up if it lags by no more than this.
const LAG_MAX: Duration = Duration::from_secs(2);

struct Backlog<'a> {
    site: &'a Site<'a>,
    client: Client,
    /// The shard that receives the large values.
    busy: ShardId,
    /// Bytes per second on each link.
    bandwidth: f64,
}

/// Runs the checks.
pub async fn saturate_links(site: &Site<'_>) {
    let cluster = site.cluster;
    cluster.network.elections.forbid(true);
    let client = default_client(site, 1).await;
    // Retained changes would make the state grow as fast as the log.
    step(site, "set retention", client.admin().set_retention(Retention::NONE)).await;
    let pairs = (0..cluster.shards).flat_map(|a| (0..a).map(move |b| [a, b].map(ShardId::new)));
    let shared = { pairs }.find(|[a, b]| cluster.leader(*a) == cluster.leader(*b));
    let [busy, quiet] = shared.expect("there are more shards than nodes");
    let bandwidth = site.plan.wide_area.expect("the scenario has links").bandwidth as f64;
    let backlog = Backlog { site, client, busy, bandwidth };
    step(site, "a large put beside small ones", backlog.spare(quiet)).await;
    step(site, "puts of mixed sizes", backlog.send_once()).await;
    step(site, "a large cross-shard transaction", backlog.prepare_once()).await;
    step(site, "reads on a follower", backlog.read_on_follower()).await;
    let follower = backlog.fall_behind().await;
    backlog.catch_up(follower).await;
}

impl Backlog<'_> {
    async fn spare(&self, quiet: ShardId) -> Result<(), Error> {
        self.put(quiet, 0, 8).await?;
        // Two round trips, and an allowance for queues and lost packets.
        let limit = 6 * self.site.plan.round_trip() + Duration::from_millis(400);
        let is_done = Cell::new(false);
        let large = async {
            self.put(self.busy, 0, VALUE_BYTES_MAX).await?;
            self.client.get(self.key(self.busy, 0)).await?;
            is_done.set(true);
            Ok::<_, Error>(())
        };
        let small = async {
            while !is_done.get() {
                let started = Instant::now();
                if rand::random() {
                    self.put(quiet, 0, 8).await?;
                } else {
                    self.client.get(self.key(quiet, 0)).await?;
                }
                let (took, busy) = (started.elapsed(), self.busy);
                assert!(took < limit, "isolation: {quiet} waited {took:?} for {busy}");
            }
            Ok(())
        };
        futures::try_join!(large, small).map(drop)
    }

    async fn send_once(&self) -> Result<(), Error> {
        let route = (node_ip(self.leader()), node_ip(self.follower()));
        let sent = || self.site.cluster.network.links().sent[&route];
        let (before, rounds, large) = (sent(), 12, 64 << 10);
        let interval = Duration::from_secs_f64(large as f64 / self.bandwidth / 4.0);
        let put = |at: u32| async move {
            sleep(interval * at).await;
            self.put(self.busy, 0, if at % 5 == 0 { large } else { 8 }).await
        };
        try_join_all((0..5 * rounds).map(put)).await?;
        sleep(LAG_MAX).await;
        let (sent, written) = (sent() - before, large * rounds as usize);
        self.site.trace.event(format_args!("{sent} bytes replicated {written}"));
        assert!(sent < written * 5 / 4, "pipeline: {sent} bytes were sent to replicate {written}");
        Ok(())
    }

    /// Each part takes longer to replicate than a small prepare may take.
    async fn prepare_once(&self) -> Result<(), Error> {
        let cluster = self.site.cluster;
        let mut shards = (0..cluster.shards).map(ShardId::new);
        let remote = shards.find(|shard| cluster.leader(*shard) != cluster.leader(self.busy));
        let remote = remote.expect("the leaders are balanced");
        let (value, started) = (vec![1; VALUE_BYTES_MAX * 3 / 4], Instant::now());
        let txn = self.client.transaction().put(self.key(self.busy, 0), value.clone());
        txn.put(self.key(remote, 0), value.clone()).commit().await?;
        // Both values travel to the coordinator, share a link from there, and one is replicated.
        let ideal = Duration::from_secs_f64(5.0 * value.len() as f64 / self.bandwidth);
        let took = started.elapsed();
        assert!(took < ideal.mul_f64(1.5), "pipeline: a transaction took {took:?}, not {ideal:?}");
        sleep(ideal / 2).await;
        Ok(())
    }

    /// The writer runs on the leader and the reader is beside the followers, so that the read
    /// reaches the leader during a read index round that began before the write committed.
    async fn read_on_follower(&self) -> Result<(), Error> {
        let (cluster, plan, far_node) = (self.site.cluster, self.site.plan, Some(self.leader()));
        let id = cluster.node_id(self.leader());
        let leader = cluster.nodes().into_iter().find(|node| Some(node.id()) == id);
        let (writer, key) = (leader.expect("it runs").client().await?, &self.key(self.busy, 1));
        cluster.network.links().wide_area = plan.wide_area.map(|it| WideArea { far_node, ..it });
        for _ in 0..4 {
            let write_and_read = async {
                let written = writer.put(key, "").await?.version;
                let read =
                    self.client.get_many([key.as_str()], ReadAt::Stale(Duration::ZERO)).await?;
                let found = read.records[0].as_ref().map(|record| record.version);
                assert_eq!(found, Some(written), "staleness: a follower missed a write");
                Ok::<_, Error>(())
            };
            let interfere = async {
                sleep(plan.round_trip() / 3).await;
                let large = writer.put(self.key(self.busy, 0), vec![1; 128 << 10]);
                futures::try_join!(large, self.client.get(key))
            };
            futures::try_join!(write_and_read, interfere)?;
            sleep(plan.round_trip() * 2).await;
        }
        cluster.network.links().wide_area = plan.wide_area;
        Ok(())
    }

    /// Stops a follower during some large puts, and returns its machine.
    async fn fall_behind(&self) -> u8 {
        let (cluster, follower) = (self.site.cluster, self.follower());
        let last = self.status(follower).expect("the follower runs").last;
        cluster.network.elections.forbid(false);
        cluster.crash(follower).await;
        for at in 1..=MISSED_VALUES {
            step(self.site, "a large put", self.put(self.busy, at, VALUE_BYTES_MAX)).await;
        }
        sleep(ADAPT_WAIT).await;
        let first = self.status(self.leader()).expect("the leader runs").first;
        let has_small_log = self.site.plan.timing.log_bytes < Timing::default().log_bytes;
        assert_eq!(first.get() > last.get() + 1, has_small_log, "whether a snapshot is needed");
        cluster.restart(follower);
        cluster.network.elections.forbid(true);
        follower
    }

    async fn catch_up(&self, follower: u8) {
        let bytes = (self.bandwidth * WRITE_INTERVAL.as_secs_f64() / 2.0) as usize;
        let ideal = (MISSED_VALUES * VALUE_BYTES_MAX) as f64 / (self.bandwidth / 2.0);
        let (started, limit) = (Instant::now(), Duration::from_secs_f64(2.0 * ideal) + ADAPT_WAIT);
        let mut writes = vec![];
        loop {
            let wanted = self.applied(self.leader());
            for _ in 0..LAG_MAX.as_millis() / WRITE_INTERVAL.as_millis() {
                let (client, key) = (self.client.clone(), self.key(self.busy, 0));
                let write = async move { client.put(key, vec![1; bytes]).await };
                writes.push(madsim::task::spawn(write));
                sleep(WRITE_INTERVAL).await;
            }
            let (applied, took) = (self.applied(follower), started.elapsed());
            self.site.trace.event(format_args!("n{follower} is at {applied:?} of {wanted:?}"));
            if applied >= wanted {
                break;
            }
            assert!(took < limit, "catch-up: n{follower} is still behind after {took:?}");
        }
        for write in writes {
            let written = write.await.expect("a client does not panic");
            written.expect("progress: writes succeed while a follower catches up");
        }
    }

    async fn put(&self, shard: ShardId, at: usize, bytes: usize) -> Result<(), Error> {
        self.client.put(self.key(shard, at), vec![1; bytes]).await.map(drop)
    }

    /// Returns one of the keys that belong to `shard`.
    fn key(&self, shard: ShardId, at: usize) -> String {
        let router = ShardRouter::new(self.site.cluster.shards).expect("a number of shards");
        let keys = (0..).map(|number| format!("backlog/{number}"));
        keys.filter(|key| router.shard(key.as_bytes()) == shard).nth(at).expect("keys never end")
    }

    /// Returns the machine of the busy shard's leader, or of any replica during a transfer.
    fn leader(&self) -> u8 {
        let cluster = self.site.cluster;
        let newest = || cluster.up().into_iter().max_by_key(|machine| self.applied(*machine));
        cluster.leader(self.busy).or_else(newest).expect("a node runs")
    }

    fn follower(&self) -> u8 {
        self.leader() % self.site.plan.nodes + 1
    }

    fn applied(&self, machine: u8) -> Option<LogIndex> {
        self.status(machine).map(|status| status.applied)
    }

    fn status(&self, machine: u8) -> Option<ReplicaStatus> {
        self.site.cluster.replicas(machine).into_iter().find(|status| status.shard == self.busy)
    }
}
