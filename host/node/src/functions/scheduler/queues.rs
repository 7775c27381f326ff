//! The scheduling policy: hierarchical start-time fair queueing (Goyal, Guo and Vin, OSDI 1996).
//!
//! ```text
//! principal a --+-- function f: call call call --+
//!               +-- function g: call ------------+--> the log: a bounded amount of work --> apply
//! principal b ----- function f: call call -------+
//! ```
//!
//! A call starts as soon as the executor has capacity for its estimated duration. Otherwise, the
//! principal that has had the least time goes next, with its function that has had the least time.
//!
//! Fair queueing helps only clients that have a queue. A client that sends its next request after
//! each response would wait for a full log every time ("deceptive idleness": Iyer and Druschel,
//! SOSP 2001). So while such a principal is active, the others are throttled to their fair shares
//! of the shard and of the node. In every other case, an executor never idles while calls wait.
//! Out of scope: reading the clock and waiting (`scheduler.rs`).

use std::collections::BTreeMap;
use std::time::Duration;

use aspen_core::access::Ledger;
use aspen_core::ids::{Owner, ShardId};
use tokio::time::Instant;

use super::costs::{Costs, Estimate, FunctionId};
use crate::limits::{LOG_WORK, QUEUE_WAIT, QUEUED_MAX, SCHEDULER_SWEEP_INTERVAL};

/// The least capacity that a query or cross-shard call occupies. They are not preempted, so this
/// bounds the effect of wrong estimates.
const BACKGROUND_WORK_MIN: Duration = Duration::from_millis(1);

/// How long a principal counts as active after its last response. A client on the same network
/// sends its next request within this time.
const ANTICIPATION: Duration = Duration::from_millis(2);

/// How far a principal may exceed its fair share before it is throttled for another principal. This
/// is enough that a single request never causes throttling of short calls.
const SHARE_BURST: Duration = Duration::from_millis(20);

/// Where a call runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Executor {
    Log(ShardId),
    /// The threads for queries and cross-shard calls, which all shards share.
    Background,
}

/// Identifies a queued demand. Tickets increase in order of arrival.
pub type Ticket = u64;

/// A request for an executor's time.
#[derive(Clone, Copy, Debug)]
pub struct Demand {
    pub executor: Executor,
    party: Party,
    function: FunctionId,
    pub cost: Duration,
    /// For a single call, the lowest cost that a revision may give it. A batch is not revised.
    floor: Option<Duration>,
}

/// The holder of a share. All administrators are one principal, as are all clients of a cluster
/// without access control. Their functions that run out of fuel are isolated like another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Party {
    Principal(Owner),
    Runaway,
}

/// The queues of one node.
pub struct Queues {
    cores: u32,
    /// The time that an entry spends in the log before it can be applied.
    commit: Duration,
    lanes: BTreeMap<Executor, Lane>,
    node: Resource,
    queued: Ledger,
    tickets: Ticket,
}

/// The state of one executor.
#[derive(Default)]
struct Lane {
    /// The work that has started and not finished.
    work: Duration,
    /// By how much parallel apply shortens the work, once that is known.
    speedup: Option<f32>,
    resource: Resource,
    parties: VirtualClock<Party>,
    functions: BTreeMap<Party, VirtualClock<FunctionId>>,
    /// No map in here is empty.
    queues: BTreeMap<Party, BTreeMap<FunctionId, BTreeMap<Ticket, Demand>>>,
}

/// The time that each flow has received. A flow earns no credit while it is idle.
struct VirtualClock<K> {
    now: Duration,
    finish: BTreeMap<K, Duration>,
}

/// The parties that use a shard, or the node's cores.
#[derive(Default)]
struct Resource(BTreeMap<Party, Usage>);

#[derive(Default)]
struct Usage {
    running: usize,
    queued: usize,
    last_finished: Option<Instant>,
    /// True if an entry was applied since `last_finished`. This saves reading the clock per call.
    is_observed: bool,
    /// When the party's share will have covered its calls, as in a leaky bucket.
    covered_at: Option<Instant>,
}

impl Party {
    fn new(owner: Owner, is_runaway: bool) -> Party {
        if is_runaway && owner.is_admin() { Party::Runaway } else { Party::Principal(owner) }
    }
}

impl Demand {
    /// A request that runs no function.
    pub fn plain(owner: Owner, executor: Executor) -> Demand {
        let party = Party::Principal(owner);
        let function = FunctionId(owner, 0);
        Demand { executor, party, function, cost: Duration::ZERO, floor: None }
    }

    /// A principal's calls, which wait in the queue of the most expensive one.
    pub fn calls(costs: &Costs, owner: Owner, executor: Executor, calls: &[Estimate]) -> Demand {
        let Some(largest) = calls.iter().max_by_key(|call| call.cost) else {
            return Demand::plain(owner, executor);
        };
        let function = largest.function;
        let party = Party::new(owner, costs.is_runaway(function));
        let cost = calls.iter().map(|call| call.cost).sum();
        let floor = (calls.len() == 1).then(|| cost * u32::from(largest.is_retry));
        Demand { executor, party, function, cost, floor }
    }

    /// Applies what has been measured since the estimate.
    pub fn revised(self, costs: &Costs) -> Demand {
        let revised = self.floor.map(|floor| costs.estimate(self.function).max(floor));
        Demand { cost: revised.unwrap_or(self.cost), ..self }
    }

    /// Returns the capacity that the demand occupies. A long call leaves some for short ones.
    fn work(&self) -> Duration {
        match self.executor {
            Executor::Log(_) => self.cost.min(LOG_WORK),
            Executor::Background => self.cost.clamp(BACKGROUND_WORK_MIN, LOG_WORK),
        }
    }
}

impl Queues {
    pub fn new(cores: u32) -> Queues {
        Queues {
            cores,
            commit: Duration::ZERO,
            lanes: BTreeMap::new(),
            node: Resource::default(),
            queued: Ledger::default(),
            tickets: 0,
        }
    }

    /// Starts a demand if nothing is queued before it and it may run now.
    pub fn try_start(&mut self, now: Instant, demand: &Demand) -> bool {
        self.node.refresh(now);
        let is_first = self.lanes.entry(demand.executor).or_default().queues.is_empty();
        let may_start = demand.cost.is_zero()
            || (is_first && self.fits(demand) && !self.is_throttled(now, Ticket::MAX, demand));
        if may_start {
            self.start(now, demand);
        }
        may_start
    }

    /// Queues a demand, unless its principal has too many queued.
    pub fn enqueue(&mut self, demand: Demand) -> Option<Ticket> {
        if !self.queued.admits(demand.function.0, 1, QUEUED_MAX) {
            return None;
        }
        self.queued.add(demand.function.0, 1);
        self.tickets += 1;
        self.update(&demand, |usage| usage.queued += 1);
        let queues = &mut self.lanes.entry(demand.executor).or_default().queues;
        let functions = queues.entry(demand.party).or_default();
        functions.entry(demand.function).or_default().insert(self.tickets, demand);
        Some(self.tickets)
    }

    /// Takes a demand off its queue.
    pub fn remove(&mut self, ticket: Ticket, demand: &Demand) {
        let queues = &mut self.lanes.entry(demand.executor).or_default().queues;
        let functions = queues.entry(demand.party).or_default();
        let queue = functions.entry(demand.function).or_default();
        assert!(queue.remove(&ticket).is_some(), "the demand is not queued");
        if queue.is_empty() {
            functions.remove(&demand.function);
        }
        if functions.is_empty() {
            queues.remove(&demand.party);
        }
        self.queued.remove(demand.function.0, 1);
        self.update(demand, |usage| usage.queued -= 1);
    }

    /// Starts queued demands in fair order. Also returns true if a party is throttled, in which
    /// case this must be called again soon.
    pub fn dispatch(
        &mut self,
        now: Instant,
        costs: &Costs,
        executor: Executor,
    ) -> (Vec<(Ticket, Demand)>, bool) {
        self.node.refresh(now);
        let mut started = vec![];
        let mut is_throttled = false;
        while let Some(lane) = self.lanes.get(&executor) {
            let heads = lane.heads().map(|(ticket, demand)| (ticket, demand.revised(costs)));
            let eligible = heads.filter(|(ticket, demand)| {
                let must_wait = self.is_throttled(now, *ticket, demand);
                is_throttled |= must_wait;
                !must_wait
            });
            let next = eligible.min_by_key(|(ticket, it)| (lane.parties.start(it.party), *ticket));
            // Nothing overtakes the next call, or short calls could starve a long one.
            let Some((ticket, demand)) = next.filter(|(_, it)| self.fits(it)) else { break };
            self.remove(ticket, &demand);
            self.start(now, &demand);
            started.push((ticket, demand));
        }
        (started, is_throttled)
    }

    /// Starts a demand, which must later be passed to [`Self::finish`].
    pub fn start(&mut self, now: Instant, demand: &Demand) {
        self.update(demand, |usage| usage.running += 1);
        if demand.cost.is_zero() {
            return;
        }
        let lane = self.lanes.entry(demand.executor).or_default();
        lane.work += demand.work();
        lane.parties.advance(demand.party, demand.cost);
        lane.functions.entry(demand.party).or_default().advance(demand.function, demand.cost);
        if demand.executor != Executor::Background {
            lane.resource.charge(now, demand, 1, SHARE_BURST);
        }
        self.node.charge(now, demand, self.cores, SHARE_BURST);
    }

    /// Ends a demand. Returns true if its executor has queued demands.
    pub fn finish(&mut self, now: Instant, demand: &Demand) -> bool {
        self.update(demand, |usage| {
            usage.running -= 1;
            usage.last_finished = Some(now);
            usage.is_observed = false;
        });
        let lane = self.lanes.entry(demand.executor).or_default();
        lane.work -= demand.work();
        !lane.queues.is_empty()
    }

    /// Charges the time by which a call that this node started has exceeded its estimate.
    pub fn charge_overrun(&mut self, now: Instant, demand: &Demand) {
        let Some(lane) = self.lanes.get_mut(&demand.executor) else { return };
        let Some(finish) = lane.parties.finish.get_mut(&demand.party) else { return };
        *finish += demand.cost;
        if demand.executor != Executor::Background {
            lane.resource.charge(now, demand, 1, QUEUE_WAIT);
        }
        self.node.charge(now, demand, self.cores, QUEUE_WAIT);
    }

    /// Records by how much parallel apply shortens an executor's work.
    pub fn set_speedup(&mut self, executor: Executor, speedup: f32) {
        if let Some(lane) = self.lanes.get_mut(&executor) {
            lane.speedup = Some(speedup);
        }
    }

    /// Records that a principal uses this node's cores, although another node may schedule it.
    pub fn observe(&mut self, owner: Owner, is_runaway: bool) {
        self.node.0.entry(Party::new(owner, is_runaway)).or_default().is_observed = true;
    }

    /// Returns the executors that have queued demands.
    pub fn backlogged(&self) -> Vec<Executor> {
        self.lanes.iter().filter(|(_, it)| !it.queues.is_empty()).map(|(id, _)| *id).collect()
    }

    /// Updates the commit latency, and expires the state of idle parties and functions.
    pub fn sweep(&mut self, now: Instant, commit: Duration) {
        self.commit = commit;
        self.node.sweep(now);
        self.lanes.retain(|_, Lane { resource, parties, functions, queues, .. }| {
            resource.sweep(now);
            parties.finish.retain(|party, _| resource.0.contains_key(party));
            functions.retain(|party, clock| {
                let Some(queued) = queues.get(party) else { return false };
                clock.finish.retain(|function, _| queued.contains_key(function));
                true
            });
            !resource.0.is_empty()
        });
    }

    fn fits(&self, demand: &Demand) -> bool {
        let capacity = match demand.executor {
            // Apply must have work while the next entries commit. A long call is counted as less
            // than its cost, so it gets less of that allowance.
            Executor::Log(_) => {
                LOG_WORK + (2 * self.commit).mul_f32(demand.work().div_duration_f32(demand.cost))
            }
            Executor::Background => LOG_WORK * self.cores,
        };
        let lane = &self.lanes[&demand.executor];
        let ahead = match lane.speedup {
            Some(speedup) if speedup > 1.0 => lane.work.div_f32(speedup),
            _ => lane.work,
        };
        ahead + demand.work() <= capacity + LOG_WORK / 2
    }

    fn is_throttled(&self, now: Instant, ticket: Ticket, demand: &Demand) -> bool {
        let on_shard =
            |it: &Demand| self.lanes[&it.executor].resource.throttles(now, it, SHARE_BURST);
        let is_ahead = |(older, it): (Ticket, Demand)| {
            it.party == demand.party && older < ticket && self.fits(&it) && !on_shard(&it)
        };
        // The last half of a party's burst is kept for its oldest call. Otherwise, one executor
        // could take the party's whole share of the node.
        on_shard(demand)
            || self.node.throttles(now, demand, SHARE_BURST)
            || (self.node.throttles(now, demand, SHARE_BURST / 2)
                && self.lanes.values().flat_map(Lane::heads).any(is_ahead))
    }

    fn update(&mut self, demand: &Demand, change: impl Fn(&mut Usage)) {
        let lane = self.lanes.entry(demand.executor).or_default();
        change(lane.resource.0.entry(demand.party).or_default());
        change(self.node.0.entry(demand.party).or_default());
    }
}

impl Lane {
    /// Returns each party's next demand.
    fn heads(&self) -> impl Iterator<Item = (Ticket, Demand)> {
        self.queues.iter().filter_map(|(party, queues)| {
            let start = |it: &Demand| Some(self.functions.get(party)?.start(it.function));
            let heads = queues.values().filter_map(BTreeMap::first_key_value);
            let (ticket, demand) = heads.min_by_key(|(ticket, it)| (start(it), **ticket))?;
            Some((*ticket, *demand))
        })
    }
}

impl<K> Default for VirtualClock<K> {
    fn default() -> Self {
        Self { now: Duration::ZERO, finish: BTreeMap::new() }
    }
}

impl<K: Ord + Copy> VirtualClock<K> {
    /// Returns the virtual time at which a flow's next call starts.
    fn start(&self, flow: K) -> Duration {
        self.finish.get(&flow).map_or(self.now, |finish| self.now.max(*finish))
    }

    fn advance(&mut self, flow: K, cost: Duration) {
        self.now = self.start(flow);
        self.finish.insert(flow, self.now + cost);
    }
}

impl Resource {
    /// Returns the other parties that are active. The longer a call would block a party, the longer
    /// that party's next request is anticipated.
    fn rivals(&self, now: Instant, demand: &Demand) -> impl Iterator<Item = &Usage> {
        let others = self.0.iter().filter(|(party, _)| **party != demand.party);
        let patience = ANTICIPATION + demand.cost;
        others.map(|(_, usage)| usage).filter(move |usage| usage.is_active(now, patience))
    }

    /// Charges a demand to its party's share, if the party has rivals.
    fn charge(&mut self, now: Instant, demand: &Demand, parallelism: u32, debt_max: Duration) {
        if self.rivals(now, demand).next().is_none() {
            return;
        }
        // Each party with a queue has a share, and those without a queue have one together.
        let shares = 2 + self.rivals(now, demand).filter(|it| it.queued > 0).count() as u32;
        let cost = demand.cost * shares / parallelism;
        let covered_at = &mut self.0.entry(demand.party).or_default().covered_at;
        // Time that nobody else wanted is not owed.
        let start = covered_at.map_or(now, |at| at.clamp(now, now + debt_max));
        *covered_at = Some(start + cost.min(QUEUE_WAIT));
    }

    fn throttles(&self, now: Instant, demand: &Demand, burst: Duration) -> bool {
        self.0.get(&demand.party).is_some_and(|it| it.covered_at > Some(now + burst))
            && self.rivals(now, demand).any(|it| it.queued == 0)
    }

    fn refresh(&mut self, now: Instant) {
        for usage in self.0.values_mut().filter(|it| it.is_observed) {
            usage.is_observed = false;
            usage.last_finished = Some(now);
        }
    }

    fn sweep(&mut self, now: Instant) {
        self.refresh(now);
        self.0.retain(|_, usage| usage.is_active(now, SCHEDULER_SWEEP_INTERVAL));
    }
}

impl Usage {
    fn is_active(&self, now: Instant, patience: Duration) -> bool {
        self.running + self.queued > 0 || self.last_finished.is_some_and(|at| now < at + patience)
    }
}

#[cfg(test)]
mod tests;
