//! Runs one seed on a fresh thread in a fresh process.
//!
//! Libraries initialize hash seeds and counters once per thread or process, and a seed found in a
//! long sweep must reproduce in isolation. During the run, madsim supplies all operating system
//! randomness.

use std::collections::BTreeMap;
use std::future::Future;
use std::thread;
use std::time::{Duration, Instant};

use madsim::runtime::Runtime;
use madsim::time::TimeHandle;

use super::fault_kind::FaultKind;
use super::trace::Trace;
use crate::lifecycle::Action;

/// Functions run on the simulation thread and share its stack with nodes, clients and the executor.
const STACK_BYTES: usize = aspen_functions::STACK_BYTES + (48 << 20);

/// The result of a run that passed.
pub struct Report {
    /// The trace's text.
    pub trace: String,
    /// Number of messages sent.
    pub messages: u64,
    /// Number of injected faults of each kind.
    pub faults: BTreeMap<FaultKind, u64>,
    /// The actions of the lifecycle test that were performed.
    pub actions: Vec<Action>,
    /// Elapsed simulated time.
    pub simulated: Duration,
    /// Elapsed wall-clock time.
    pub real: Duration,
}

/// Runs `scenario` under `seed`, in a thread of its own.
///
/// If `is_shown` is set, events are printed as they happen.
pub fn run_seed<S, F>(seed: u64, is_shown: bool, scenario: S) -> Report
where
    S: FnOnce(Trace) -> F + Send + 'static,
    F: Future<Output = ()> + 'static,
{
    let started = Instant::now();
    let simulation = move || {
        // The runtime must be created first, because it determines the thread's hash seeds.
        let mut runtime = Runtime::with_seed_and_config(seed, madsim::Config::default());
        // A suspended function has a thread, which runs only while the simulation waits for it.
        runtime.set_allow_system_thread(true);
        let trace = Trace::new(is_shown);
        let simulated = runtime.block_on(async {
            scenario(trace.clone()).await;
            trace.checkpoint();
            TimeHandle::current().elapsed()
        });
        drop(runtime);
        (trace.text(), trace.messages(), trace.faults(), trace.actions(), simulated)
    };
    let thread = thread::Builder::new().stack_size(STACK_BYTES).spawn(simulation);
    let ended = thread.expect("a thread can be spawned").join();
    let (trace, messages, faults, actions, simulated) =
        ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    Report { trace, messages, faults, actions, simulated, real: started.elapsed() }
}
