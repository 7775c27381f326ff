//! The in-memory cache of compiled components, and the background compilation thread.
//!
//! Guarantees that concurrent calls compile a component only once, and that at most
//! [`COMPONENTS_READY_MAX`] are cached, with LRU eviction. The simulator has no threads, so it
//! compiles inline.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{self, JoinHandle};

use aspen_core::ids::ComponentHash;
use aspen_core::panic::contain;
use aspen_core::sync::{Condvar, Mutex};
use aspen_core::view::HostError;
use bytes::Bytes;

use super::compiler::{Compilers, ReadyComponent};
use crate::profile::class::Class;

/// Maximum number of cached components. At 1 MiB each, 256 components are more than a typical
/// working set. An evicted component is reloaded from the code cache.
pub const COMPONENTS_READY_MAX: usize = 256;

/// The compiled code of a large component counts as one component for each of these. The cache
/// holds about ten components in Python, or many more in TypeScript.
const CODE_BYTES_PER_SLOT: usize = 2 << 20;

/// Maximum number of components queued for background compilation. If the queue is full, a
/// component is compiled when it is first called.
const WAITING_MAX: usize = 64;

/// The compiled component, or `None` if it cannot run.
pub(crate) type CompileResult = Option<Arc<ReadyComponent>>;

/// The cache of components compiled by this process.
pub(crate) struct Cache {
    shared: Arc<CacheState>,
    worker: Option<Worker>,
}

struct Worker {
    jobs: SyncSender<(ComponentHash, Bytes)>,
    thread: JoinHandle<()>,
}

struct CacheState {
    compilers: Compilers,
    slots: Mutex<Slots>,
    changed: Condvar,
}

#[derive(Default)]
struct Slots {
    slots: BTreeMap<ComponentHash, Slot>,
    /// A use counter that provides the LRU order.
    uses: u64,
}

enum Slot {
    Compiling,
    Done { compiled: CompileResult, used: u64 },
}

impl Cache {
    /// Creates an empty cache and starts the background compilation thread.
    pub(crate) fn new(compilers: Compilers) -> Result<Self, std::io::Error> {
        let slots = Mutex::new(Slots::default());
        let shared = Arc::new(CacheState { compilers, slots, changed: Condvar::default() });
        let worker = if cfg!(madsim) { None } else { Some(Worker::start(&shared)?) };
        Ok(Self { shared, worker })
    }

    /// Compiles a component in the background.
    pub(crate) fn prepare(&self, hash: &ComponentHash, bytes: &Bytes) {
        let Some(worker) = &self.worker else {
            // Ignore any error: the first call to the component will hit it again and report it.
            let _met_at_the_call = self.get(hash, || Ok(Some(bytes.clone())));
            return;
        };
        // If the queue is full or the thread has exited, the component is compiled when it is first
        // called.
        let _compiled_at_the_call = worker.jobs.try_send((*hash, bytes.clone()));
    }

    /// Returns the component, compiling it if needed; `None` if it is unknown or cannot run.
    pub(crate) fn get(
        &self,
        hash: &ComponentHash,
        bytes: impl FnOnce() -> Result<Option<Bytes>, HostError>,
    ) -> Result<CompileResult, HostError> {
        self.shared.get(hash, bytes)
    }

    /// Returns the result of compiling the component, if this process has compiled it.
    pub(crate) fn peek(&self, hash: &ComponentHash) -> Option<CompileResult> {
        match self.shared.slots.lock().slots.get(hash) {
            Some(Slot::Done { compiled, .. }) => Some(compiled.clone()),
            Some(Slot::Compiling) | None => None,
        }
    }

    /// Returns the size of the cached components' code, in bytes.
    pub(crate) fn code_bytes(&self) -> usize {
        self.shared.slots.lock().slots.values().map(Slot::code_bytes).sum()
    }

    /// Returns the compilers for both component classes.
    pub(crate) fn compilers(&self) -> &Compilers {
        &self.shared.compilers
    }
}

impl Drop for Cache {
    fn drop(&mut self) {
        if let Some(Worker { jobs, thread }) = self.worker.take() {
            drop(jobs);
            // The thread contains its panics.
            let _ = thread.join();
        }
    }
}

impl Worker {
    fn start(shared: &Arc<CacheState>) -> Result<Worker, std::io::Error> {
        let (jobs, queue) = sync_channel(WAITING_MAX);
        let shared = shared.clone();
        let thread = thread::Builder::new().name("aspen-compile".into());
        let thread = thread.spawn(move || run(&shared, &queue))?;
        Ok(Worker { jobs, thread })
    }
}

fn run(shared: &CacheState, queue: &Receiver<(ComponentHash, Bytes)>) {
    while let Ok((hash, bytes)) = queue.recv() {
        // After a failure or a panic, the first call compiles the component again.
        if let Some(Err(error)) = contain(|| shared.get(&hash, || Ok(Some(bytes)))) {
            tracing::warn!(component = %hash, %error, "precompilation failed");
        }
    }
}

impl CacheState {
    fn get(
        &self,
        hash: &ComponentHash,
        bytes: impl FnOnce() -> Result<Option<Bytes>, HostError>,
    ) -> Result<CompileResult, HostError> {
        if let Some(compiled) = self.wait(hash) {
            return Ok(compiled);
        }
        let claim = Claim { shared: self, hash, compiled: None };
        claim.fill(bytes)
    }

    /// Waits for a compilation in progress and returns its result. If there is none, reserves the
    /// slot for the caller and returns `None`.
    fn wait(&self, hash: &ComponentHash) -> Option<CompileResult> {
        let mut guard = self.slots.lock();
        loop {
            let slots = &mut *guard;
            slots.uses += 1;
            match slots.slots.get_mut(hash) {
                Some(Slot::Done { compiled, used }) => {
                    *used = slots.uses;
                    return Some(compiled.clone());
                }
                Some(Slot::Compiling) => {
                    guard = self.changed.wait(guard);
                }
                None => {
                    slots.slots.insert(*hash, Slot::Compiling);
                    return None;
                }
            }
        }
    }
}

/// A cache slot reserved for a compilation in progress. Dropping the claim wakes the threads
/// waiting for that compilation, even after a panic.
struct Claim<'a> {
    shared: &'a CacheState,
    hash: &'a ComponentHash,
    compiled: Option<CompileResult>,
}

impl Claim<'_> {
    fn fill(
        mut self,
        bytes: impl FnOnce() -> Result<Option<Bytes>, HostError>,
    ) -> Result<CompileResult, HostError> {
        let Some(bytes) = bytes()? else { return Ok(None) };
        let compiler = self.shared.compilers.of(Class::of(&bytes));
        let compiled = compiler.prepare(self.hash, &bytes)?.map(Arc::new);
        self.compiled = Some(compiled.clone());
        Ok(compiled)
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        let mut slots = self.shared.slots.lock();
        slots.slots.remove(self.hash);
        if let Some(compiled) = self.compiled.take() {
            let used = slots.uses;
            slots.slots.insert(*self.hash, Slot::Done { compiled, used });
            slots.shrink();
        }
        self.shared.changed.notify_all();
    }
}

impl Slot {
    fn code_bytes(&self) -> usize {
        match self {
            Slot::Done { compiled: Some(ready), .. } => ready.code_bytes,
            _ => 0,
        }
    }

    fn weight(&self) -> usize {
        match self {
            Slot::Done { compiled: Some(ready), .. } if ready.class == Class::Large => {
                ready.code_bytes.div_ceil(CODE_BYTES_PER_SLOT).clamp(1, COMPONENTS_READY_MAX / 8)
            }
            _ => 1,
        }
    }
}

impl Slots {
    /// Evicts the least recently used components until the rest fit.
    fn shrink(&mut self) {
        while self.slots.values().map(Slot::weight).sum::<usize>() > COMPONENTS_READY_MAX {
            let used = |(hash, slot): (&ComponentHash, &Slot)| match slot {
                Slot::Compiling => None,
                Slot::Done { used, .. } => Some((*used, *hash)),
            };
            let Some((_, oldest)) = self.slots.iter().filter_map(used).min() else { return };
            self.slots.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn least_recently_used_component_is_evicted_first() {
        let mut slots = Slots::default();
        let hash = |number: usize| ComponentHash::of(&number.to_le_bytes());
        for number in 0..=COMPONENTS_READY_MAX {
            let used = if number == 0 { u64::MAX } else { number as u64 };
            slots.slots.insert(hash(number), Slot::Done { compiled: None, used });
        }
        slots.shrink();
        assert_eq!(slots.slots.len(), COMPONENTS_READY_MAX);
        assert!(slots.slots.contains_key(&hash(0)));
        assert!(!slots.slots.contains_key(&hash(1)));
    }
}
