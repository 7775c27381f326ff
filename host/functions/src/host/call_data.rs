//! [`CallData`]: the host's side of one call, with its view, its writes and its limits.
//!
//! Guarantees that a key reaches the view only if it has a legal length and this shard owns it. Out
//! of scope: the writes themselves (`overlay.rs`) and the functions that the guest calls
//! (`imports.rs`).

#![allow(unsafe_code, reason = "holds a pointer to the view during a call")]

use std::ptr::NonNull;
use std::sync::Arc;

use aspen_core::function::{CAUSE, CallInput, GuestFault, Manifest, Observed};
use aspen_core::ids::{Caller, CallerPrincipal, Revision, ShardId};
use aspen_core::key::{INTERNAL_KEY_MESSAGE, Key, KeyRange, Pattern, is_internal};
use aspen_core::placement::ShardRouter;
use aspen_core::view::View;
use aspen_tables::descriptor::Descriptor;
use aspen_tables::scans::Scans;

use super::call_stop::CallStop;
use super::declared_table::DeclaredTable;
use super::growth::Growth;
use super::overlay::Overlay;
use crate::profile::class::Limits;
use crate::profile::limits::{LOG_LINE_BYTES_MAX, LOG_LINES_MAX};

/// The number of bytes of an oversized key to include in the fault message.
const KEY_SHOWN_BYTES: usize = 40;

/// The view of a call, with its lifetime erased because wasmtime's store can hold only `'static`
/// data.
struct ErasedView(NonNull<dyn View>);

impl ErasedView {
    /// # Safety
    /// The result must not be dereferenced after `view` is dropped.
    unsafe fn new(view: &dyn View) -> Self {
        let view: NonNull<dyn View + '_> = NonNull::from(view);
        // SAFETY: only the lifetime changes, and the caller guarantees that the view remains valid
        // while it is used.
        Self(unsafe { std::mem::transmute::<NonNull<dyn View + '_>, NonNull<dyn View>>(view) })
    }
}

/// The per-call data in wasmtime's store.
pub(crate) struct CallData {
    view: ErasedView,
    /// `None` in a cross-shard call.
    pub shard: Option<ShardId>,
    /// The shard of the call's routing key.
    pub home: ShardId,
    pub router: ShardRouter,
    /// The call's writes.
    pub overlay: Overlay,
    /// The revision that the writes will have; `None` in a cross-shard call.
    pub revision: Option<Revision>,
    pub time_ms: u64,
    /// The random seed from the log entry.
    pub seed: u64,
    pub caller: Caller,
    pub principal: Option<CallerPrincipal>,
    pub observed: Observed,
    pub log: Vec<String>,
    /// Enforces the memory and table limits.
    pub growth: Growth,
    /// The exports that a timer may call.
    pub manifest: Arc<Manifest>,
    pub tables: Option<Arc<[DeclaredTable]>>,
    /// The descriptors that the call has read, each with its position in `tables` and its shard.
    pub descriptors: Vec<((usize, ShardId), Arc<Descriptor>)>,
    pub scans: Scans,
}

impl CallData {
    /// # Safety
    /// No host function may run with this value after `view` is dropped.
    pub(crate) unsafe fn new(
        view: &dyn View,
        input: &CallInput<'_>,
        limits: &'static Limits,
        manifest: Arc<Manifest>,
    ) -> Self {
        Self {
            // SAFETY: the caller upholds the condition above.
            view: unsafe { ErasedView::new(view) },
            shard: input.shard,
            home: input.router.shard(input.key),
            router: input.router,
            overlay: Overlay::new(input.revision.unwrap_or_default()),
            revision: input.revision,
            time_ms: input.time.get(),
            seed: input.seed,
            caller: input.caller,
            principal: input.principal.cloned(),
            observed: Observed::default(),
            log: vec![],
            growth: Growth::new(limits),
            manifest,
            tables: None,
            descriptors: vec![],
            scans: Scans::default(),
        }
    }

    /// Returns the state that the call started from.
    pub(crate) fn view(&self) -> &dyn View {
        // SAFETY: the caller of `new` guarantees that the view is still valid.
        unsafe { self.view.0.as_ref() }
    }

    /// Returns the view and a mutable reference to the writes.
    pub(crate) fn parts(&mut self) -> (&dyn View, &mut Overlay) {
        // SAFETY: as in `view`; the overlay is another field, and the view is only read.
        (unsafe { self.view.0.as_ref() }, &mut self.overlay)
    }

    /// Validates a guest's key. Faults if it is invalid, is reserved or belongs to another shard.
    pub(crate) fn key(&self, bytes: &[u8]) -> Result<Key, CallStop> {
        // Check the length first: a `WrongShard` fault includes the key in the outcome, so the key
        // must be valid.
        let key = Key::new(bytes).map_err(|error| {
            let start = bytes[..bytes.len().min(KEY_SHOWN_BYTES)].escape_ascii();
            CallStop::Length(format!("{error}; it starts with \"{start}\""))
        })?;
        if is_internal(bytes) {
            return Err(CallStop::Length(INTERNAL_KEY_MESSAGE.into()));
        }
        let shard = self.router.shard(bytes);
        if self.shard.is_some_and(|own| own != shard) {
            return Err(GuestFault::WrongShard { key, shard }.into());
        }
        Ok(key)
    }

    /// Faults unless this shard owns all of `range`, since a partial result would look complete.
    pub(crate) fn check_range(&self, range: &KeyRange) -> Result<(), CallStop> {
        let shard = self.router.range_shard(range);
        if self.shard.is_none() || shard == self.shard || range.is_empty() {
            return Ok(());
        }
        let fault = match (shard, Key::new(range.start.clone())) {
            (Some(shard), Ok(key)) => GuestFault::WrongShard { key, shard },
            _ => GuestFault::RangeSpansShards { keys: Pattern::around(range) },
        };
        Err(fault.into())
    }

    /// Records a log line, subject to the limits on line count and length. If the log is full, a
    /// line that gives the cause of a fault replaces the last line.
    pub(crate) fn log(&mut self, line: &str) {
        if line.starts_with(CAUSE) {
            self.log.truncate(LOG_LINES_MAX - 1);
        }
        if self.log.len() < LOG_LINES_MAX {
            self.log.push(line[..line.floor_char_boundary(LOG_LINE_BYTES_MAX)].to_string());
        }
    }
}
