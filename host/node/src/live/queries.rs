//! [`LiveQueries`]: serves the polls of live queries.
//!
//! Guarantees that results never go backwards: a poll either continues the series of its previous
//! result, or waits for an evaluation that starts after a read index. A function runs only on
//! behalf of a poll, which pays for it, and a result that depends on the caller is never shared.
//! Out of scope: retries and failover (`aspen_client::Subscription`).

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Once, Weak};
use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::codec::{encode, encoded_len};
use aspen_core::entry::{Outcome, QueryReply};
use aspen_core::function::Call;
use aspen_core::ids::{ComponentHash, LayoutId, Owner, ShardId};
use aspen_core::key::KeyRange;
use aspen_core::limits::CHANGES_WAIT_MS_MAX;
use aspen_core::sync::{Mutex, MutexGuard};
use aspen_net::{PeerId, SharedPool};
use aspen_protocol::request::Subscribe;
use aspen_protocol::{Consistency, ErrorReply, LiveCursor, LiveUpdate, Query, cost};
use futures::future::join_all;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::access::{Sender, scope_of};
use crate::functions::{Dependencies, FunctionRunner, query_tracked, respond};
use crate::limits::{LIVE_BYTES_MAX, LIVE_IDLE_MAX, LIVE_STALE_MS_MAX, LIVE_SWEEP_INTERVAL};
use crate::live::follower::{Follower, Reader};
use crate::live::series::{Deployment, Evaluation, Series};
use crate::replication::{LocalNode, local_leader};

/// The granularity at which the memory of a live query is accounted: its read set and result.
const LIVE_SLOT_BYTES: usize = 2 << 10;

/// Approximate memory that one key or range of a read set needs besides its bounds.
const LIVE_RANGE_BYTES: usize = 256;

/// How long the result of a live query that read the time stays valid.
const LIVE_CLOCK_INTERVAL: Duration = Duration::from_secs(1);

/// Within a series, the local state is recent enough, which saves a round trip to a quorum.
const RECENT: Consistency = Consistency::Stale { max_age_ms: LIVE_STALE_MS_MAX };

/// The live queries of a node. Its tasks start on first use.
pub struct LiveQueries {
    /// The series, by the hash of their query.
    series: Mutex<BTreeMap<[u8; 32], Arc<Series>>>,
    followers: Mutex<BTreeMap<ShardId, Arc<Follower>>>,
    memory: SharedPool,
    sweeper: Once,
}

/// A poll in progress.
struct Poll<'a> {
    runner: &'a FunctionRunner,
    from: PeerId,
    layout: LayoutId,
    query: Query,
    /// The cost of its evaluations so far.
    units: u64,
}

/// Wakes the polls when the node stops its tasks.
struct Sweeper(Arc<LiveQueries>);

impl Default for LiveQueries {
    fn default() -> Self {
        let (series, followers) = Default::default();
        let memory = SharedPool::new(LIVE_BYTES_MAX / LIVE_SLOT_BYTES);
        Self { series, followers, memory, sweeper: Once::new() }
    }
}

impl LiveQueries {
    /// Returns once there is a new result, this poll has run the function, or the wait has elapsed.
    pub async fn poll(
        self: &Arc<Self>,
        runner: &FunctionRunner,
        sender: &Sender<'_>,
        Subscribe { query, seen, wait_ms }: Subscribe,
    ) -> Result<Box<LiveUpdate>, ErrorReply> {
        if query.dry_run || !query.call.reads.is_empty() {
            let reason = "a live query cannot be a dry run or have preconditions".into();
            return Err(ErrorReply::Invalid { reason });
        }
        let node = &runner.node;
        let shard = query.shard;
        let sweep = || node.tasks().spawn(Sweeper(self.clone()).run(Arc::downgrade(node)));
        self.sweeper.call_once(sweep);
        let wait = Duration::from_millis(wait_ms.min(CHANGES_WAIT_MS_MAX).into());
        let query = Query { consistency: RECENT, ..query };
        let mut poll =
            Poll { runner, from: sender.origin.id, layout: sender.layout, query, units: 0 };
        let mut is_private = false;
        loop {
            let series = self.find(&poll, is_private);
            if let Some(seen) = seen.as_deref().filter(|seen| seen.series == series.id) {
                local_leader(node, shard)?.ready(RECENT).await?;
                if let Some((stale, _turn)) = series.wait(seen, wait).await {
                    Box::pin(self.refresh(&mut poll, &series, stale)).await?;
                }
            } else {
                local_leader(node, shard)?.ready(Consistency::Linearizable).await?;
                let started = series.state().started;
                let stale = if is_injected(Bug::CachedFirstResult) { 0 } else { started };
                Box::pin(self.refresh(&mut poll, &series, stale)).await?;
            }
            // Unlike a change to the caller's permissions, this one does not close the connection.
            if scope_of(&runner.access, None, &poll.query.call).keys != poll.query.call.scope.keys {
                let reason = "the function's key scope has changed".into();
                return Err(ErrorReply::Unavailable { reason });
            }
            if let Some(Evaluation { reply, digest, .. }) = &series.state().latest {
                let cursor = LiveCursor { series: series.id, digest: *digest };
                let reply = seen.is_none_or(|seen| seen.digest != *digest).then(|| reply.clone());
                return Ok(Box::new(LiveUpdate { cursor, reply, units: poll.units }));
            }
            // The series was split.
            is_private = true;
        }
    }

    /// Estimates the memory of the read sets and results, in bytes.
    pub fn memory_bytes(&self) -> u64 {
        (self.memory.held().total() * LIVE_SLOT_BYTES) as u64
    }

    /// Returns the caller's own series if it exists or is required, and otherwise the shared one.
    fn find(&self, poll: &Poll<'_>, is_private: bool) -> Arc<Series> {
        let Query { shard, call, cross_shard, .. } = &poll.query;
        let Call { key, component, function, args, scope, .. } = call;
        let routing = (poll.layout, shard, key, cross_shard);
        let shared = hash(&(routing, component, function, args, &scope.keys, scope.cross_shard));
        let private = hash(&(shared, poll.from.as_bytes(), &scope.principal));
        let mut all = self.series();
        let is_private = is_private || all.contains_key(&private);
        let entry = all.entry(if is_private { private } else { shared });
        let series = entry.or_insert_with(|| Arc::new(Series::new(is_private)));
        series.state().idle_since = None;
        series.clone()
    }

    /// Runs the function, unless an evaluation after number `stale` completes first.
    async fn refresh(
        &self,
        poll: &mut Poll<'_>,
        series: &Series,
        stale: u64,
    ) -> Result<(), ErrorReply> {
        let _evaluating = series.evaluating.lock().await;
        if series.number() > stale || series.state().is_split {
            return Ok(());
        }
        series.state().started += 1;
        let node = &poll.runner.node;
        let query = &poll.query;
        let number = series.state().started;
        let component = (query.shard, query.call.component.clone());
        let deployment = Deployment::read(node, &component).await?;
        let (reply, mut read) = query_tracked(poll.runner, poll.from, query.clone()).await?;
        let surcharge = if query.cross_shard { cost::SEARCH_UNITS } else { 0 };
        poll.units += cost::of_outcome(&reply.outcome) + surcharge;
        if read.observed.caller && !series.is_private {
            series.split();
            return Ok(());
        }
        let reply = respond(reply, false)?;
        self.reserve(series, poll.runner.access.grants.owner(poll.from), size(&reply, &read))?;
        if is_injected(Bug::HomeShardOnly) {
            read.reads.retain(|shard, _| *shard == query.shard);
        }
        let register = |(shard, (after, ranges))| {
            let reader = Reader { after, ranges, staleness: series.staleness.clone(), number };
            let mut followers = self.followers.lock();
            let follower = followers.entry(shard).or_insert_with(|| Follower::start(node, shard));
            follower.clone().register(node, reader)
        };
        let _registrations = join_all(read.reads.into_iter().map(register)).await;
        // A sweep would not notice an alias that was created and then removed again.
        let is_volatile = read.observed.time || !deployment.exists;
        let expires = is_volatile.then(|| Instant::now() + LIVE_CLOCK_INTERVAL);
        let digest = digest(&reply.outcome);
        let evaluation =
            Evaluation { number, reply, digest, component, deployment, expires, _registrations };
        series.publish(evaluation);
        Ok(())
    }

    /// Accounts for the memory of a new evaluation, reusing the owner's slots of the previous one.
    fn reserve(&self, series: &Series, owner: Owner, bytes: usize) -> Result<(), ErrorReply> {
        let slots = &mut series.state().slots;
        let needed = 1 + bytes / LIVE_SLOT_BYTES;
        let own = slots.iter().filter(|slot| slot.owner() == owner).count();
        let more: Option<Vec<_>> = (own..needed).map(|_| self.memory.take(owner)).collect();
        slots.extend(more.ok_or(ErrorReply::TooManyLiveQueries)?);
        slots.retain(|slot| slot.owner() == owner);
        slots.truncate(needed);
        Ok(())
    }

    /// Drops idle series, and invalidates results whose code, leader or time is out of date.
    async fn sweep(&self, node: &LocalNode) {
        let now = Instant::now();
        let mut deployments = BTreeMap::new();
        let mut all = vec![];
        self.series().retain(|_, series| {
            let is_polled = Arc::strong_count(series) > 1;
            all.push(series.clone());
            is_polled || now < *series.state().idle_since.get_or_insert(now) + LIVE_IDLE_MAX
        });
        for series in all {
            let component = series.state().latest.as_ref().map(|it| it.component.clone());
            let Some(component) = component else { continue };
            let deployment = match deployments.entry(component) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(unknown) => {
                    let read = Deployment::read(node, unknown.key()).await;
                    unknown.insert(read)
                }
            };
            // An evaluation that is newer than the read is at worst repeated.
            let Some(latest) = &series.state().latest else { continue };
            let has_expired = latest.expires.is_some_and(|expires| expires <= now);
            if has_expired || deployment.as_ref() != Ok(&latest.deployment) {
                series.staleness.invalidate(latest.number);
            }
        }
    }

    fn series(&self) -> MutexGuard<'_, BTreeMap<[u8; 32], Arc<Series>>> {
        self.series.lock()
    }
}

impl Sweeper {
    async fn run(self, node: Weak<LocalNode>) {
        loop {
            sleep(LIVE_SWEEP_INTERVAL).await;
            let Some(node) = node.upgrade() else { return };
            self.0.sweep(&node).await;
        }
    }
}

impl Drop for Sweeper {
    fn drop(&mut self) {
        self.0.series().values().for_each(|series| series.staleness.invalidate(u64::MAX));
    }
}

/// Hashes a result without its revision and fuel. The details of a fault or a refusal may be
/// redacted, so the hash must not reveal them.
fn digest(outcome: &Outcome) -> [u8; 32] {
    // An encoded enum starts with the format version and the variant.
    match outcome {
        Outcome::Returned { values, .. } => hash(&("returned", values)),
        Outcome::Aborted { error, .. } => hash(&("aborted", error)),
        Outcome::Faulted { fault, .. } => hash(&("faulted", encode(fault).get(..2))),
        other => hash(&("refused", encode(other).get(..3))),
    }
}

fn hash(value: &impl Serialize) -> [u8; 32] {
    *ComponentHash::of(&encode(value)).as_bytes()
}

/// Returns the approximate memory of an evaluation, in bytes.
fn size(reply: &QueryReply, read: &Dependencies) -> usize {
    let bytes = |range: &KeyRange| LIVE_RANGE_BYTES + encoded_len(range);
    encoded_len(reply) + read.reads.values().flat_map(|it| &it.1).map(bytes).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use aspen_core::access::share_of;
    use aspen_core::function::GuestFault;
    use aspen_core::ids::{Fuel, Name};

    use super::*;

    #[test]
    fn tenant_cannot_exceed_its_share_of_live_query_memory() {
        let [eve, bob] = ["eve", "bob"].map(|name| Owner::of(&Name::new(name).unwrap()));
        let (live, [large, small]) = (LiveQueries::default(), [false; 2].map(Series::new));
        for _ in 0..2 {
            assert_eq!(live.reserve(&large, eve, share_of(LIVE_BYTES_MAX) - 1), Ok(()));
        }
        assert_eq!(live.reserve(&small, eve, 0), Err(ErrorReply::TooManyLiveQueries));
        assert_eq!(live.reserve(&small, bob, 0), Ok(()));
        drop(large);
        assert_eq!(live.reserve(&small, eve, 0), Ok(()));
        assert_eq!(live.memory.held().total(), 1);
    }

    #[test]
    fn digest_of_a_fault_depends_on_its_kind_but_not_on_its_keys() {
        let of = |fault| digest(&Outcome::Faulted { fault, fuel: Fuel::default() });
        let [a, b] =
            ["a", "b"].map(|key| of(GuestFault::OutOfScope { keys: key.parse().unwrap() }));
        assert_eq!(a, b);
        assert_ne!(a, of(GuestFault::OutOfFuel));
    }
}
