//! Runs functions outside apply, on background threads with a sufficiently large stack.
//!
//! Guarantees that these functions delay only each other, and that they share the threads fairly.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use aspen_core::function::{
    Call, CallEndKind, CallInput, CallReport, CallResult, Functions, Manifest,
};
use aspen_core::ids::{Caller, ComponentHash, Fuel, Owner, ProfileId, ShardId};
use aspen_core::sync::Mutex;
use aspen_core::view::{HostError, View};
use aspen_net::PeerId;
use aspen_protocol::ErrorReply;
use aspen_store::CallRun;
use aspen_store::Pool;
use bytes::Bytes;
use tokio::sync::oneshot;

use crate::access::AccessControl;
use crate::cross_shard::Attempts;
use crate::functions::descriptor_cache::DescriptorCache;
use crate::functions::guest_threads::GuestThreads;
use crate::functions::scheduler::{Estimate, Executor, Scheduler};
use crate::functions::seeds::Seeds;
use crate::replica::Replica;
use crate::replication::LocalNode;

/// The number of threads for the first runs of cross-shard calls, and for cross-shard queries.
const CALL_THREADS: usize = 16;

/// The number of threads for sequencing groups. With [`CALL_THREADS`], they use at most three
/// quarters of the runtime's instances.
const GROUP_THREADS: usize = 8;

/// Everything needed to authorize, admit and run a function call.
pub struct FunctionRunner {
    pub node: Arc<LocalNode>,
    pub access: Arc<AccessControl>,
    pub scheduler: Arc<Scheduler>,
    pub seeds: Seeds,
    pub attempts: Arc<Attempts>,
    /// The shards that did not respond to their last request. Transactions that need one wait
    /// outside the group commit queues, so that they do not stall a group.
    pub unresponsive: Mutex<BTreeSet<ShardId>>,
    pub(super) descriptors: Arc<DescriptorCache>,
    pub call_threads: GuestThreads,
    /// Groups hold reservations, so they do not queue behind first runs and queries.
    pub group_threads: GuestThreads,
}

impl FunctionRunner {
    pub fn new(
        node: Arc<LocalNode>,
        access: Arc<AccessControl>,
        scheduler: Arc<Scheduler>,
        attempts: Arc<Attempts>,
    ) -> Self {
        Self {
            node,
            access,
            scheduler,
            seeds: Seeds::random(),
            attempts,
            unresponsive: Mutex::default(),
            descriptors: Arc::default(),
            call_threads: GuestThreads::new(CALL_THREADS),
            group_threads: GuestThreads::new(GROUP_THREADS),
        }
    }

    /// Makes each idle guest thread call `task`.
    pub fn broadcast(&self, task: fn()) {
        self.call_threads.broadcast(task);
        self.group_threads.broadcast(task);
    }
}

/// The measurements of one run on a background thread.
pub struct Measured {
    /// `None` if the function did not run to its end.
    pub report: Option<CallReport>,
    pub took: Duration,
}

/// A runtime that keeps a report of its last call.
pub struct Reporter {
    functions: Arc<dyn Functions>,
    fuel_limit: Option<Fuel>,
    report: Mutex<Option<CallReport>>,
}

/// Runs `work` on a thread with a stack sized for functions, or as a task in the simulator. `work`
/// executes `call` with `reporter`.
pub async fn run_in_background<T: Send + 'static>(
    runner: &FunctionRunner,
    reporter: Reporter,
    caller: Caller,
    call: &Call,
    work: impl FnOnce(&dyn Functions) -> T + Send + 'static,
) -> Result<(T, Measured), ErrorReply> {
    let owner = runner.access.grants.owner(PeerId::from_bytes(*caller.as_bytes()));
    let estimate = runner.scheduler.estimate(owner, call);
    let call = call.clone();
    let job = move |scheduler: &Scheduler| reporter.measure(scheduler, owner, &call, work);
    run_admitted(runner, owner, &[estimate], job).await
}

/// Like [`run_in_background`], for several calls. `work` must [measure](Reporter::measure) each.
pub async fn run_admitted<T: Send + 'static>(
    runner: &FunctionRunner,
    owner: Owner,
    calls: &[Estimate],
    work: impl FnOnce(&Scheduler) -> T + Send + 'static,
) -> Result<T, ErrorReply> {
    let failed = |reason: String| ErrorReply::Failed { reason };
    let scheduler = runner.scheduler.clone();
    let permit = scheduler.admit(owner, Executor::Background, calls).await?;
    let (sender, done) = oneshot::channel();
    let job = async move {
        let result = work(&scheduler);
        drop(permit);
        // The receiver may have been dropped.
        drop(sender.send(result));
    };
    let worker = Pool::Background.spawn(job);
    let worker = worker.map_err(|error| failed(format!("cannot start a thread: {error}")))?;
    let done = done.await;
    worker.join().await;
    done.map_err(|_| failed("panic while running a function".into()))
}

impl Measured {
    /// Adds the run to a replica's metrics as a query. The rest of its `latency` is queue time.
    pub fn record_query(&self, replica: &Replica, function: &str, latency: Duration) {
        let Some(report) = &self.report else { return };
        let queued = latency.saturating_sub(self.took).as_micros() as u64;
        let took = self.took.as_micros() as u64;
        replica.reader.record_calls(|log| log.record_query(function, report, queued, took));
    }
}

impl Reporter {
    /// Wraps a runtime. `fuel_limit` applies to calls that have no limit from an alias.
    pub fn new(functions: Arc<dyn Functions>, fuel_limit: Option<Fuel>) -> Self {
        Self { functions, fuel_limit, report: Mutex::default() }
    }

    /// Runs `work`, which executes `call`, and reports its cost to the scheduler.
    pub fn measure<T>(
        &self,
        scheduler: &Scheduler,
        owner: Owner,
        call: &Call,
        work: impl FnOnce(&dyn Functions) -> T,
    ) -> (T, Measured) {
        let started = Instant::now();
        let result = work(self);
        let report = self.report.lock().take();
        let took = started.elapsed();
        let run = CallRun { call, quantum: None, took, speedup: 1.0, report: report.as_ref() };
        scheduler.record_run(owner, Executor::Background, run);
        (result, Measured { report, took })
    }
}

impl Functions for Reporter {
    fn call(&self, view: &dyn View, input: &CallInput<'_>) -> Result<CallResult, HostError> {
        let result = self.functions.call(
            view,
            &CallInput { fuel_limit: input.fuel_limit.or(self.fuel_limit), ..*input },
        )?;
        *self.report.lock() = CallEndKind::of(&result.end).map(|ended| CallReport {
            component: input.component,
            ended,
            fuel: result.fuel,
            is_new_instance: result.is_new_instance,
            log: vec![],
            timer: None,
        });
        Ok(result)
    }

    fn manifest(
        &self,
        view: &dyn View,
        component: &ComponentHash,
    ) -> Result<Option<Arc<Manifest>>, HostError> {
        self.functions.manifest(view, component)
    }

    fn runs(&self, profile: ProfileId) -> bool {
        self.functions.runs(profile)
    }

    fn prepare(&self, component: &ComponentHash, bytes: &Bytes) {
        self.functions.prepare(component, bytes);
    }
}
