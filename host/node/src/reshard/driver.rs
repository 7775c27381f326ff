//! Drives the placement map's reshard while this node leads the system group.
//!
//! ```text
//! attempt   number it in the map -> begin (unseals) -> copy -> prepare -> seal -> vote -> decide
//!                ^------------------------ any failure ------------------------------'
//! then      switch, or cancel -> sweep -> done
//! ```
//!
//! Guarantees that a shard is unsealed only after the map has ruled out the attempt that sealed it,
//! and switched only after the map has the new layout. The driver keeps no state, so the next
//! leader simply starts another attempt. Out of scope: the work on each shard (`source.rs`).

use std::sync::Weak;
use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::entry::ReshardStep;
use aspen_core::ids::{CatalogVersion, Revision, ShardId, Timestamp};
use aspen_core::placement::{LayoutChange, Placement, Reshard, ReshardPhase, ShardLayout};
use aspen_core::refusal::QuotaUnit;
use futures::future::{join_all, try_join_all};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use crate::limits::{
    LEADER_RETRY, OPERATION_ROUND_TRIPS, RECONCILE_INTERVAL, RESHARD_CATCH_UP_STEPS,
    RESHARD_NODES_PER_COPY, RESHARD_PAUSE_MAX, RESHARD_PAUSE_MIN, RESHARD_RETRY, RESHARD_STEP_WAIT,
    RESHARD_SWEEP_PAGES,
};
use crate::peer::{LeaderReply, LeaderRequest, ReshardError, ReshardReply, ReshardRequest};
use crate::placement::{responsive, update_map};
use crate::replication::{LocalNode, send_to_leader};
use crate::reshard::source::LEASE_COUNTER_SHARD;
use crate::reshard::step::{Applied, propose, unresponsive};

/// One attempt to advance a job.
struct Driver<'a> {
    node: &'a LocalNode,
    change: LayoutChange,
    /// Limits the shards that are scanned at a time.
    scans: Semaphore,
}

/// How this leader's earlier attempts have fared.
#[derive(Default)]
struct History {
    has_failed: bool,
    /// The number of pauses that did not end with a switch.
    pauses: u32,
}

/// Runs jobs until the node is dropped.
pub async fn run(node: Weak<LocalNode>) {
    let Some(mut maps) = node.upgrade().map(|node| node.map_changes()) else { return };
    let mut history = History::default();
    loop {
        let job = maps.borrow_and_update().placement.reshard.clone();
        let Some(job) = job.filter(Reshard::is_running) else {
            history = History::default();
            if maps.changed().await.is_err() {
                return;
            }
            continue;
        };
        let Some(node) = node.upgrade() else { return };
        if !node.serves(ShardId::SYSTEM) {
            drop(node);
            sleep(LEADER_RETRY).await;
            continue;
        }
        let scans = node.map().placement.nodes.len().div_ceil(RESHARD_NODES_PER_COPY);
        let driver = Driver { node: &node, change: job.change, scans: Semaphore::new(scans) };
        let ended = tokio::select! {
            biased;
            ended = driver.advance(job.phase, &mut history) => ended,
            () = leadership_lost(&node) => Ok(()),
        };
        history.has_failed = ended.is_err();
        if let Err(error) = ended {
            driver.report(error).await;
        }
    }
}

fn latest_catalog(shards: &[Applied]) -> CatalogVersion {
    shards.iter().map(|shard| shard.catalog).max().unwrap_or_default()
}

async fn leadership_lost(node: &LocalNode) {
    while node.leads(ShardId::SYSTEM) {
        sleep(RECONCILE_INTERVAL).await;
    }
}

impl Driver<'_> {
    async fn advance(
        &self,
        phase: ReshardPhase,
        history: &mut History,
    ) -> Result<(), ReshardError> {
        match phase {
            ReshardPhase::Copying => {
                let attempt = self.update(phase, |job, _| job.attempt += 1).await?.attempt;
                tokio::select! {
                    biased;
                    ended = self.attempt(attempt, history) => ended,
                    () = self.superseded(attempt) => Ok(()),
                }
            }
            ReshardPhase::Switched => {
                let layouts = &self.node.map().placement.layouts;
                let layout = layouts.iter().find(|it| it.router == self.change.to);
                let ShardLayout { revision, time, .. } = *layout.ok_or(ReshardError::Outdated)?;
                self.finish(ReshardStep::Switch { revision, time }, phase, ReshardPhase::Done).await
            }
            _ => self.finish(ReshardStep::Cancel, phase, ReshardPhase::Canceled).await,
        }
    }

    /// Copies, and switches if every shard votes in time.
    async fn attempt(&self, attempt: u32, history: &mut History) -> Result<(), ReshardError> {
        // One shard that is down must not keep the others sealed.
        let begin = async |shard| self.step(shard, ReshardStep::Begin { attempt }).await;
        let mut begun = join_all(self.change.shards().map(begin)).await;
        begun.sort_by_key(|it| !matches!(it, Err(ReshardError::Impossible(_))));
        let begun = begun.into_iter().collect::<Result<Vec<_>, _>>();
        let pause_max = RESHARD_PAUSE_MAX.min(RESHARD_PAUSE_MIN * (1 << history.pauses.min(8)));
        if history.has_failed && !matches!(begun, Err(ReshardError::Impossible(_))) {
            // Clients get most of the time between pauses that fail.
            sleep(RESHARD_RETRY.max(pause_max * 2 * history.pauses.min(1))).await;
        }
        let catalog = latest_catalog(&begun?);
        // This precedes the copy, because a new shard numbers the TTLs that it imports.
        self.ask(LEASE_COUNTER_SHARD, ReshardRequest::SendLeaseCounter).await?;
        self.copy().await?;
        let prepare = |shard| self.ask(shard, ReshardRequest::Prepare { catalog });
        try_join_all(self.change.shards().map(prepare)).await?;
        let count = async |shard| {
            while !self.step(shard, ReshardStep::Count).await?.is_done {}
            Ok::<_, ReshardError>(())
        };
        try_join_all(self.change.shards().map(count)).await?;
        self.copy().await?;
        // A job that waits for a quota must not pause the clients in every attempt.
        self.check_quotas().await?;
        history.pauses += 1;
        let started = Instant::now();
        let limit = self.node.timing().allow(pause_max, 4 * OPERATION_ROUND_TRIPS);
        let votes = timeout(limit, self.seal(attempt)).await;
        let too_slow = |_| match pause_max {
            RESHARD_PAUSE_MAX => ReshardError::Blocked(format!(
                "the switch needs a pause of more than {} s; reduce the load, or cancel",
                RESHARD_PAUSE_MAX.as_secs()
            )),
            _ => ReshardError::Outdated,
        };
        let (revision, time) = votes.map_err(too_slow)??;
        let layout = ShardLayout { router: self.change.to, revision, time };
        let decide = |job: &mut Reshard, layouts: &mut Vec<ShardLayout>| {
            if job.attempt == attempt {
                (job.phase, job.problem) = (ReshardPhase::Switched, None);
                layouts.push(layout);
            }
        };
        if self.update(ReshardPhase::Copying, decide).await?.phase == ReshardPhase::Switched {
            let shards = self.change.to.shards();
            let paused = started.elapsed();
            tracing::info!(?paused, "the cluster switches to {shards} shards at {revision}");
        }
        Ok(())
    }

    /// Returns once the job is canceled or has a later attempt.
    async fn superseded(&self, attempt: u32) {
        let is_over = |job: &Reshard| job.attempt > attempt || job.phase == ReshardPhase::Canceling;
        let mut maps = self.node.map_changes();
        // The wait fails only if the node has been dropped.
        let _ = maps.wait_for(|map| map.placement.reshard.as_ref().is_some_and(is_over)).await;
    }

    /// Returns once the targets have every key, apart from the latest changes.
    async fn copy(&self) -> Result<(), ReshardError> {
        let sources = || self.change.shards().filter(|shard| self.change.is_source(*shard));
        loop {
            let copied = try_join_all(sources().map(|shard| self.copy_from(shard))).await?;
            let has_problem =
                self.node.map().placement.reshard.iter().any(|it| it.problem.is_some());
            if !copied.contains(&false) {
                return Ok(());
            }
            if has_problem {
                self.update(ReshardPhase::Copying, |job, _| job.problem = None).await?;
            }
        }
    }

    /// Copies one page of a source. Returns true if it has no more, and has caught up.
    async fn copy_from(&self, shard: ShardId) -> Result<bool, ReshardError> {
        let mut turn = Some(self.scans.acquire().await);
        let started = Instant::now();
        for _ in 0..RESHARD_CATCH_UP_STEPS {
            let reply = self.ask(shard, ReshardRequest::Copy { scans: turn.is_some() }).await?;
            let ReshardReply::Copied { is_scanned, is_behind, is_busy } = reply else { break };
            if !is_behind {
                if is_busy && !is_scanned && turn.is_some() {
                    sleep(started.elapsed()).await;
                }
                return Ok(is_scanned);
            }
            // Following the change log is not throttled, because it must outpace the writers.
            turn = None;
        }
        Ok(false)
    }

    /// Fails if a shard would exceed its share of a quota with the keys that it has received.
    async fn check_quotas(&self) -> Result<(), ReshardError> {
        let check = |shard| self.ask(shard, ReshardRequest::CheckQuotas);
        let replies = try_join_all(self.change.to.all().map(check)).await?;

        // Only the fullest shard gives a limit that is enough for all.
        let mut excesses = vec![];
        for (shard, reply) in self.change.to.all().zip(replies) {
            if let ReshardReply::OverQuota { prefix, unit, used, share } = reply {
                excesses.push((used, shard, prefix, unit, share));
            }
        }
        let fullest = excesses.into_iter().max_by_key(|(used, ..)| *used);
        let Some((used, shard, prefix, unit, share)) = fullest else { return Ok(()) };
        let unit = if unit == QuotaUnit::Keys { "keys" } else { "bytes" };
        let enough = used.saturating_mul(self.change.to.shards().into());
        Err(ReshardError::Blocked(format!(
            "{shard} would have {used} {unit} under {prefix}, but its share of that quota is \
             {share}: raise the quota to at least {enough} {unit} with `aspen auth quota`, or \
             cancel"
        )))
    }

    /// Pauses all shards. Returns the revision and the time at which they can switch.
    async fn seal(&self, attempt: u32) -> Result<(Revision, Timestamp), ReshardError> {
        let seal = |shard| self.step(shard, ReshardStep::Seal { attempt });
        // The catalog cannot change while shard 0 is sealed, so this version is final.
        let catalog = latest_catalog(&try_join_all(self.change.shards().map(seal)).await?);
        let request = ReshardRequest::Vote { attempt, catalog };
        let vote = async |shard| match self.ask(shard, request).await? {
            ReshardReply::Voted { revision, time } => Ok((revision, time)),
            _ => Err(ReshardError::Outdated),
        };
        let votes = try_join_all(self.change.shards().map(vote)).await?;
        // A target has the last writes only once every source has voted.
        self.check_quotas().await?;

        let revision = votes.iter().map(|it| it.0).max().unwrap_or_default();
        let times = votes.iter().map(|it| it.1);
        let time = if is_injected(Bug::EarlySwitchTime) { times.min() } else { times.max() };
        let time = time.unwrap_or_default();
        Ok((revision.next(), time.after(1)))
    }

    /// Applies the job's decision on every shard, deletes the hidden records, and ends the job.
    async fn finish(
        &self,
        decision: ReshardStep,
        phase: ReshardPhase,
        end: ReshardPhase,
    ) -> Result<(), ReshardError> {
        let shards = self.awaited_shards()?;
        let decide = |shard| self.step(shard, decision.clone());
        join_all(shards.clone().into_iter().map(decide))
            .await
            .into_iter()
            .try_for_each(|it| it.map(drop))?;
        try_join_all(shards.into_iter().map(|shard| self.sweep(shard))).await?;
        let finish = |job: &mut Reshard, _: &mut _| {
            job.phase = end;
            job.problem.take_if(|_| end == ReshardPhase::Done);
        };
        self.update(phase, finish).await?;
        tracing::info!("the reshard to {} shards has ended: {end:?}", self.change.to.shards());
        Ok(())
    }

    /// Returns the shards that must apply the decision before the job ends. A stranded shard does
    /// so later (`missed.rs`), and a group that is newer than the job has no part in it.
    fn awaited_shards(&self) -> Result<Vec<ShardId>, ReshardError> {
        let system = self.node.replica(ShardId::SYSTEM).ok_or(ReshardError::Outdated)?;
        let alive = responsive(&system);
        let map = self.node.map();
        let mut shards = vec![];
        for shard in self.change.shards() {
            let is_replaced = map.placement.generation(shard) > self.change.to.layout();
            if !is_replaced && !map.placement.is_stranded(shard, &alive) {
                shards.push(shard);
            }
        }
        Ok(shards)
    }

    async fn sweep(&self, shard: ShardId) -> Result<(), ReshardError> {
        loop {
            let _turn = self.scans.acquire().await;
            let started = Instant::now();
            let steps = (0..RESHARD_SWEEP_PAGES).map(|_| self.step(shard, ReshardStep::Sweep));
            if try_join_all(steps).await?.iter().any(|step| step.is_done) {
                return Ok(());
            }
            sleep(started.elapsed()).await;
        }
    }

    /// Records why an attempt has failed. Cancels the job if it cannot succeed.
    async fn report(&self, error: ReshardError) {
        let (reason, phase) = match error {
            ReshardError::Outdated => return sleep(Duration::from_millis(1)).await,
            ReshardError::Blocked(reason) => (reason, ReshardPhase::Copying),
            ReshardError::Impossible(reason) => (reason, ReshardPhase::Canceling),
        };
        let known = self.node.map().placement.reshard.as_ref().and_then(|it| it.problem.clone());
        if known.as_ref() != Some(&reason) {
            tracing::warn!("the reshard cannot continue: {reason}");
        }
        let record = |job: &mut Reshard, _: &mut _| {
            (job.phase, job.problem) = (phase, Some(reason.clone()));
        };
        // The next attempt meets the same problem again.
        let _ = self.update(ReshardPhase::Copying, record).await;
    }

    /// Changes the job if it is in `phase`, and waits for the local map to show that.
    async fn update(
        &self,
        phase: ReshardPhase,
        change: impl Fn(&mut Reshard, &mut Vec<ShardLayout>),
    ) -> Result<Reshard, ReshardError> {
        let is_own = |job: &Reshard| job.change == self.change;
        let updated = update_map(self.node, |Placement { reshard, layouts, .. }| {
            let Some(job) = reshard.as_mut().filter(|it| is_own(it) && it.phase == phase) else {
                return Ok(false);
            };
            let before = job.clone();
            change(job, layouts);
            Ok(*job != before)
        });
        let map = updated.await.map_err(|_| ReshardError::Outdated)?;
        self.node.map_of(map.epoch, RESHARD_STEP_WAIT).await;
        map.placement.reshard.clone().filter(is_own).ok_or(ReshardError::Outdated)
    }

    async fn step(&self, shard: ShardId, step: ReshardStep) -> Result<Applied, ReshardError> {
        propose(self.node, self.change, shard, step).await
    }

    async fn ask(
        &self,
        shard: ShardId,
        request: ReshardRequest,
    ) -> Result<ReshardReply, ReshardError> {
        let request = LeaderRequest::Reshard(self.change, request);
        match send_to_leader(self.node, shard, request, RESHARD_STEP_WAIT).await {
            Some(LeaderReply::Reshard(reply)) => reply,
            _ => Err(unresponsive(shard)),
        }
    }
}
