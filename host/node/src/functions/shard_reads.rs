//! Runs functions against all shards, for cross-shard calls, queries, dry runs and live queries.
//!
//! A function reads a local replica directly, and is suspended for any other read, so it runs once.
//! The reads of a call may be stale, because its prepare validates them. Out of scope: the view
//! (`aspen_core::cross_shard`) and snapshots (`reads/snapshot.rs`).

use std::cell::{Cell, RefCell};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use aspen_core::apply::{Resolved, resolve};
use aspen_core::cross_shard::{CrossShardCall, Fetch, Fetched, GroupView, Run, Source};
use aspen_core::function::{Call, CallEndKind, CallReport, CallResult, Functions};
use aspen_core::ids::{ComponentHash, LayoutId, Name, Revision, ShardId, Timestamp};
use aspen_core::state::Header;
use aspen_core::sync::Mutex;
use aspen_core::view::{Alias, Components, HostError, View};
use aspen_protocol::ErrorReply;
use aspen_store::PinnedView;
use bytes::Bytes;
use futures::future::try_join_all;
use tokio::time::timeout;

use crate::functions::descriptor_cache::DescriptorCache;
use crate::functions::guest_threads::Slot;
use crate::functions::runner::FunctionRunner;
use crate::functions::scheduler::{Permit, measured};
use crate::limits::{BATCH_LOCK_WAIT, LOG_WORK, PREPARE_WAIT, REQUEST_ROUND_TRIPS};
use crate::peer::{LeaderReply, LeaderRequest};
use crate::reads::{Snapshot, no_response};
use crate::replica::{Replica, failed};
use crate::replication::{LocalNode, local_replica, send_to_leader};

/// The most reads that a historical query has in flight. Their cost is known only afterwards, so
/// this bounds how far it can exceed its limit on changes.
const HISTORICAL_READS_MAX: usize = 16;

/// The state that functions read.
pub enum ReadState<'a> {
    /// Any state, including cached descriptors.
    Any,
    /// The state of any replica, but at least this revision on each of these shards.
    AtLeast(Revisions),
    Snapshot(&'a Snapshot),
}

pub type Revisions = BTreeMap<ShardId, Revision>;

/// A guest thread's access to the runtime and the shards.
pub struct ShardReads<'a> {
    functions: Arc<dyn Functions>,
    /// Set if this thread may read local replicas itself.
    local: Option<(Arc<LocalNode>, Revisions)>,
    /// The local replicas whose files this thread has had to read. Starting a read of a file costs
    /// more than several reads.
    pinned: RefCell<BTreeMap<ShardId, PinnedView>>,
    /// True if every shard has a local replica, and any state of it will do.
    has_all_shards: bool,
    pub descriptors: Arc<DescriptorCache>,
    /// The layout of the cached descriptors, if they may be used.
    cached: Option<LayoutId>,
    ask: &'a dyn Fn(Need) -> Option<Result<Found, ErrorReply>>,
    /// The first failure. Later requests fail at once, instead of each waiting for a timeout.
    error: RefCell<Option<ErrorReply>>,
    suspended: Cell<Duration>,
}

enum Need {
    Records(Vec<(ShardId, Fetch)>),
    Component(ComponentHash),
    /// The local replicas of these shards, at the snapshot.
    CatchUp(BTreeSet<ShardId>),
}

#[derive(Default)]
struct Found {
    records: Vec<Fetched>,
    component: Option<Bytes>,
}

/// Runs `work` on a guest thread. `home` is the coordinator's shard. The `permit` is released
/// early if the thread or a read is slow to arrive.
pub async fn with_shards<'a, T: Send + 'static>(
    runner: &FunctionRunner,
    home: &Replica,
    (slot, permit): (impl Future<Output = Slot<'a>>, Option<Permit>),
    state: ReadState<'_>,
    work: impl FnOnce(&ShardReads<'_>) -> T + Send + 'static,
) -> Result<T, ErrorReply> {
    let node = &runner.node;
    let functions = node.functions().clone();
    let revisions = match &state {
        ReadState::Any => Some(Revisions::new()),
        ReadState::AtLeast(revisions) => Some(revisions.clone()),
        ReadState::Snapshot(_) => None,
    };
    let local = revisions.filter(|_| !cfg!(madsim)).map(|it| (node.clone(), it));
    let has_all_shards = local.as_ref().is_some_and(|(_, revisions)| revisions.is_empty())
        && node.router().all().all(|shard| node.replica(shard).is_some());
    let descriptors = runner.descriptors.clone();
    let cached = matches!(state, ReadState::Any).then(|| node.router().layout());
    let permit = &Mutex::new(permit);
    let state = &state;
    let slot = release_if_slow(permit, slot).await;
    let serve = |need| release_if_slow(permit, serve(runner, home, state, need));
    let work = move |ask: &dyn Fn(Need) -> Option<Result<Found, ErrorReply>>| {
        work(&ShardReads {
            functions,
            local,
            pinned: RefCell::default(),
            has_all_shards,
            descriptors,
            cached,
            ask,
            error: RefCell::default(),
            suspended: Cell::default(),
        })
    };
    slot.run(work, serve).await
}

/// Resolves the aliases of calls in one read of the local replica of their coordinator.
pub async fn resolve_local(
    replica: &Replica,
    calls: &[Call],
) -> Result<(Vec<Option<Resolved>>, Header), ErrorReply> {
    let wanted = Vec::from_iter(calls.iter().map(|it| (it.component.clone(), it.key.clone())));
    let found = replica.reader.fetch(move |view, header| {
        let all = wanted.iter().map(|(component, key)| resolve(view, component, key));
        Ok((all.collect::<Result<Vec<_>, HostError>>()?, header))
    });
    found.await.map_err(failed)
}

/// Returns what metrics need to know about a run, unless it was refused.
pub fn report_of(call: &CrossShardCall, run: &Run) -> Option<CallReport> {
    let ended = CallEndKind::of(&run.result.end)?;
    let component = call.resolved.component;
    let CallResult { fuel, is_new_instance, .. } = run.result;
    Some(CallReport { component, ended, fuel, is_new_instance, log: vec![], timer: None })
}

/// Returns the duration of a run, without the time that its thread waited for a core.
pub fn cost_of(call: &CrossShardCall, run: &Run) -> Duration {
    measured(Duration::from_micros(run.micros), report_of(call, run).as_ref())
}

impl ShardReads<'_> {
    /// Runs a call on a view.
    pub fn run(
        &self,
        call: &CrossShardCall,
        view: GroupView<'_>,
        time: Timestamp,
    ) -> Result<Run, ErrorReply> {
        let (result, micros) = self.timed(|functions| call.run(functions, &view, time))?;
        // The thread's next call starts from the latest state.
        self.pinned.borrow_mut().clear();
        Ok(Run { result, footprint: view.into_footprint(), time, micros })
    }

    /// Returns the result of `run`, and how many microseconds it took while not suspended.
    pub fn timed(
        &self,
        run: impl FnOnce(&dyn Functions) -> Result<CallResult, HostError>,
    ) -> Result<(CallResult, u64), ErrorReply> {
        let started = Instant::now();
        self.suspended.take();
        let result = run(&*self.functions).map_err(|error| self.explain(error))?;
        let took = started.elapsed().saturating_sub(self.suspended.get());
        // This thread's clock is not simulated.
        let micros = if cfg!(madsim) { result.fuel.get() / 1000 } else { took.as_micros() as u64 };
        Ok((result, micros))
    }

    /// Returns the cause of an error from a view.
    pub fn explain(&self, error: HostError) -> ErrorReply {
        self.error.borrow().clone().unwrap_or_else(|| failed(error))
    }

    /// Waits for the local replicas of some shards to reach the snapshot, which they may not do.
    pub(super) fn catch_up(&self, shards: BTreeSet<ShardId>) -> Result<(), HostError> {
        self.suspend(Need::CatchUp(shards)).map(drop)
    }

    /// Reads a local replica, if there is one that is recent enough. Blocks on disk I/O.
    fn fetch_local(&self, shard: ShardId, fetch: &Fetch) -> Option<Fetched> {
        let (node, revisions) = self.local.as_ref()?;
        let read = |view: &dyn View, header: Header| fetch.read(view, header);
        let mut pinned = self.pinned.borrow_mut();
        let fetched = match pinned.entry(shard) {
            Entry::Occupied(view) => view.get().read(read).ok()?,
            Entry::Vacant(absent) => {
                let reader = &local_replica(node, shard).ok()?.reader;
                match reader.read_memory(read) {
                    Some(fetched) => fetched,
                    None => absent.insert(reader.pin_now().ok()?).read(read).ok()?,
                }
            }
        };
        if Some(&fetched.at.0) < revisions.get(&shard) {
            // The replica may have caught up by the next read.
            pinned.remove(&shard);
            return None;
        }
        Some(fetched)
    }

    fn suspend(&self, need: Need) -> Result<Found, HostError> {
        let started = Instant::now();
        let response = self.error.take().map(Err).or_else(|| (self.ask)(need));
        self.suspended.update(|time| time + started.elapsed());
        let found = response.and_then(|it| it.map_err(|it| self.error.replace(Some(it))).ok());
        found.ok_or_else(|| HostError::new("reading another shard", "the request has failed"))
    }
}

impl Source for ShardReads<'_> {
    fn fetch(&self, fetches: Vec<(ShardId, Fetch)>) -> Result<Vec<Fetched>, HostError> {
        let local = fetches.iter().map(|(shard, fetch)| self.fetch_local(*shard, fetch));
        let local: Option<Vec<Fetched>> = local.collect();
        let key = self.cached.zip(DescriptorCache::key_of(&fetches).cloned());
        let cached = || key.as_ref().and_then(|(layout, key)| self.descriptors.get(*layout, key));
        if let Some(found) = local.or_else(|| Some(vec![cached()?])) {
            return Ok(found);
        }
        let found = self.suspend(Need::Records(fetches))?.records;
        if let Some(((layout, key), fetched)) = key.zip(found.first()) {
            self.descriptors.insert(layout, key, fetched);
        }
        Ok(found)
    }

    fn is_distributed(&self) -> bool {
        !self.has_all_shards
    }
}

/// The alias is resolved before a run, and the runtime asks for a component only to compile it.
impl Components for ShardReads<'_> {
    fn component(&self, hash: &ComponentHash) -> Result<Option<Bytes>, HostError> {
        Ok(self.suspend(Need::Component(*hash))?.component)
    }

    fn alias(&self, _name: &Name) -> Result<Option<Arc<Alias>>, HostError> {
        Ok(None)
    }

    fn aliases(&self) -> Result<Vec<(Name, Arc<Alias>)>, HostError> {
        Ok(vec![])
    }
}

async fn serve(
    runner: &FunctionRunner,
    home: &Replica,
    state: &ReadState<'_>,
    need: Need,
) -> Result<Found, ErrorReply> {
    match need {
        Need::Component(hash) => {
            let read = move |view: &dyn View, _: Header| view.components().component(&hash);
            // Other guests wait for this one to compile the component. In the simulator, that
            // blocks the only thread that runs tasks, so none may start in the meantime.
            let component =
                if cfg!(madsim) { home.reader.read(read) } else { home.reader.fetch(read).await };
            Ok(Found { component: component.map_err(failed)?, ..Found::default() })
        }
        Need::CatchUp(shards) => {
            if let ReadState::Snapshot(snapshot) = state {
                let node = &runner.node;
                try_join_all(shards.into_iter().map(|shard| snapshot.catch_up(node, shard)))
                    .await?;
            }
            Ok(Found::default())
        }
        Need::Records(fetches) => {
            let at_once = match state {
                ReadState::Snapshot(snapshot) if snapshot.is_historical() => HISTORICAL_READS_MAX,
                _ => usize::MAX,
            };
            let mut records = vec![];
            let mut fetches = fetches.into_iter();
            while !fetches.as_slice().is_empty() {
                let next = fetches.by_ref().take(at_once);
                let all = try_join_all(next.map(|(shard, it)| fetch(runner, state, shard, it)));
                records.extend(all.await?);
            }
            Ok(Found { records, ..Found::default() })
        }
    }
}

async fn fetch(
    runner: &FunctionRunner,
    state: &ReadState<'_>,
    shard: ShardId,
    fetch: Fetch,
) -> Result<Fetched, ErrorReply> {
    let node = &*runner.node;
    let least = match state {
        ReadState::Snapshot(snapshot) => return snapshot.read(node, shard, fetch).await,
        ReadState::AtLeast(revisions) => revisions.get(&shard),
        ReadState::Any => None,
    };
    if let Ok(replica) = local_replica(node, shard)
        && let Ok(fetched) = replica.fetch(&fetch, Fetch::read).await
        && Some(&fetched.at.0) >= least
    {
        return Ok(fetched);
    }
    let unresponsive = &runner.unresponsive;
    let reply = send_to_leader(node, shard, LeaderRequest::Fetch(fetch), PREPARE_WAIT);
    // Calls that need a failed shard must not occupy all threads.
    let reply = if unresponsive.lock().contains(&shard) {
        timeout(node.timing().allow(2 * BATCH_LOCK_WAIT, REQUEST_ROUND_TRIPS), reply)
            .await
            .ok()
            .flatten()
    } else {
        reply.await
    };
    let Some(LeaderReply::Fetched(fetched)) = reply else {
        unresponsive.lock().insert(shard);
        return Err(no_response(shard));
    };
    unresponsive.lock().remove(&shard);
    Ok(fetched)
}

async fn release_if_slow<T>(permit: &Mutex<Option<Permit>>, wait: impl Future<Output = T>) -> T {
    let mut wait = pin!(wait);
    if let Ok(done) = timeout(LOG_WORK, &mut wait).await {
        return done;
    }
    drop(permit.lock().take());
    wait.await
}
