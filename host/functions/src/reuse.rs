//! Resets an instance after a call, so that the next call can skip instantiation.
//!
//! Guarantees that a guest cannot distinguish a reset instance from a new one. Each replica can
//! therefore decide on its own when to reuse one. `docs/design/instance-reuse.md` lists each kind
//! of instance state and how it is handled. Out of scope: which components are eligible
//! (`instrument/eligibility.rs`), and storing idle instances (`call/pool.rs`).

#![allow(unsafe_code, reason = "resets an instance's memory in place")]

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use wasmtime::Store;
use wasmtime::component::{Component, ComponentExportIndex, Instance, TypedFunc, WasmList};

use self::memory::{Image, TrackedMemory};
use crate::host::call_data::CallData;
use crate::instrument::eligibility::is_reserved;
use crate::instrument::reset::{LOCATE, RESET, SWAP};
use crate::profile::class::Class;
use crate::profile::limits::{COPY_OUT_MAX, REUSE_BACKOFF_MAX, REUSE_CALLS_MAX, REUSE_CALLS_MIN};
use crate::reset_bug::{ResetBug, is_injected};

mod memory;
#[cfg(target_os = "linux")]
mod pagemap;

/// Other systems cannot report dirty pages.
#[cfg(not(target_os = "linux"))]
mod pagemap {
    pub(super) enum Pagemap {}

    impl Pagemap {
        pub(super) fn open(_: &mut [u8]) -> Option<Self> {
            None
        }

        pub(super) fn discard(&self, _: &mut [u8]) {}

        pub(super) fn scan(&self, _: &mut dyn FnMut(std::ops::Range<usize>, bool) -> bool) -> bool {
            false
        }
    }
}

/// The state shared by all instances of an eligible component.
pub(crate) struct Reusable {
    class: Class,
    /// The exports that reset globals.
    resets: Vec<ComponentExportIndex>,
    /// The initial memory, copied from the first instance; `None` if it is too large.
    image: OnceLock<Option<Arc<Image>>>,
    /// The number of instances to create before preparing another one for reuse.
    skips: AtomicU32,
    /// The last value assigned to `skips`, or 0 if an instance has paid off since then.
    backoff: AtomicU32,
}

/// Resets one instance.
pub(crate) struct Resetter {
    shared: Arc<Reusable>,
    resets: Vec<TypedFunc<(), ()>>,
    /// `None` if the instance has no memory.
    memory: Option<TrackedMemory>,
    memory_bytes: usize,
    calls: u32,
    /// True if the end of this instance says nothing about whether reuse pays off.
    is_excused: bool,
}

impl Reusable {
    /// Returns `None` if the component was compiled without the exports that reset it.
    /// `exports` are the names that the uploaded component exports.
    pub(crate) fn new(class: Class, component: &Component, exports: &[String]) -> Option<Self> {
        let export =
            |number: u32| component.get_export_index(None, format!("{RESET}{number}").as_str());
        let resets: Vec<_> = (0..).map_while(export).collect();
        // A guest must not be able to supply its own implementation.
        let is_imitation = exports.iter().any(|name| is_reserved(name));
        let (image, skips, backoff) = Default::default();
        (!resets.is_empty() && !is_imitation).then_some(Self {
            class,
            resets,
            image,
            skips,
            backoff,
        })
    }

    /// Prepares a new instance for reuse before it runs any guest code. Returns `None` if the
    /// instance should serve only one call. The store's fuel is unchanged.
    pub(crate) fn prepare(
        self: &Arc<Self>,
        store: &mut Store<CallData>,
        instance: Instance,
    ) -> wasmtime::Result<Option<Resetter>> {
        if self.skips.fetch_update(Relaxed, Relaxed, |calls| calls.checked_sub(1)).is_ok() {
            return Ok(None);
        }
        let resets = self.resets.iter().map(|reset| instance.get_typed_func(&mut *store, reset));
        let mut resetter = Resetter {
            shared: self.clone(),
            resets: resets.collect::<Result<_, _>>()?,
            memory: None,
            memory_bytes: store.data().growth.memory_bytes,
            calls: 0,
            is_excused: false,
        };
        if resetter.memory_bytes == 0 {
            return Ok(Some(resetter));
        }
        let memory = locate_memory(store, instance)?;
        // SAFETY: this is the memory of an instance that is not running.
        resetter.memory = unsafe { TrackedMemory::new(memory, self.class, &self.image) };
        Ok(resetter.memory.is_some().then_some(resetter))
    }
}

impl Resetter {
    /// Drops the resetter without delaying the reuse of later instances.
    pub(crate) fn drop_without_backoff(mut self) {
        self.is_excused = true;
    }

    /// Resets the instance after a call that did not fault. Returns false if the instance must be
    /// dropped instead.
    ///
    /// # Safety
    /// `store` must be the store that was passed to [`Reusable::prepare`].
    pub(crate) unsafe fn reset(&mut self, store: &mut Store<CallData>) -> bool {
        self.calls += 1;
        if store.data().growth.memory_bytes != self.memory_bytes {
            return is_injected(ResetBug::KeepGrownInstance);
        }
        let resets = if is_injected(ResetBug::KeepGlobals) { &[][..] } else { &self.resets };
        self.calls < REUSE_CALLS_MAX
            && store.set_fuel(u64::MAX).is_ok()
            && resets.iter().all(|reset| reset.call(&mut *store, ()).is_ok())
            // SAFETY: the store is borrowed exclusively, and a memory moves only when it grows.
            && self.memory.as_ref().is_none_or(|memory| unsafe { memory.restore() })
    }
}

impl Drop for Resetter {
    fn drop(&mut self) {
        if self.is_excused {
            return;
        }
        let Reusable { skips, backoff, .. } = &*self.shared;
        let doubled = (2 * backoff.load(Relaxed)).clamp(1, REUSE_BACKOFF_MAX);
        let next = if self.calls < REUSE_CALLS_MIN { doubled } else { 0 };
        backoff.store(next, Relaxed);
        skips.store(next, Relaxed);
    }
}

/// Returns the instance's linear memory, by having it return a list that spans all of it.
fn locate_memory(store: &mut Store<CallData>, instance: Instance) -> wasmtime::Result<*mut [u8]> {
    let swap = instance.get_typed_func::<(u64,), (u64,)>(&mut *store, SWAP)?;
    let locate = instance.get_typed_func::<(), (WasmList<u8>,)>(&mut *store, LOCATE)?;
    let fuel = store.get_fuel()?;
    store.set_fuel(u64::MAX)?;
    store.set_hostcall_fuel(usize::MAX);
    // A list is a 32-bit address followed by a 32-bit length. Wasmtime checks its bounds.
    let whole = (store.data().growth.memory_bytes as u64) << 32;
    let saved = swap.call(&mut *store, (whole,))?;
    let (list,) = locate.call(&mut *store, ())?;
    store.set_hostcall_fuel(COPY_OUT_MAX);
    let address = list.as_le_slice(&*store).as_ptr().addr();
    swap.call(&mut *store, saved)?;
    store.set_fuel(fuel)?;
    // Wasmtime has exposed the mapping's provenance to compiled code.
    let start = std::ptr::with_exposed_provenance_mut(address);
    Ok(std::ptr::slice_from_raw_parts_mut(start, list.len()))
}
