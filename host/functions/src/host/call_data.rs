//! [`CallData`]: the host's side of one call, with its view, its writes and its limits.
//!
//! Guarantees that a key reaches the view only if it has a legal length and the call's tag, or
//! the call may cross shards and the view covers the key. Out
//! of scope: the writes themselves (`overlay.rs`) and the functions that the guest calls
//! (`imports.rs`).

#![allow(unsafe_code, reason = "holds a pointer to the view during a call")]

use std::ptr::NonNull;
use std::sync::Arc;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::function::{CAUSE, CallInput, GuestFault, Manifest, Observed};
use aspen_core::ids::{Caller, CallerPrincipal, Revision, ShardId};
use aspen_core::key::{INTERNAL_KEY_MESSAGE, Key, KeyRange, Pattern, is_internal};
use aspen_core::placement::{ShardRouter, is_shared_key, range_tag, tag};
use aspen_core::view::View;
use aspen_tables::descriptor::Descriptor;
use aspen_tables::scans::Scans;

use super::call_stop::CallStop;
use super::declared_table::DeclaredTable;
use super::growth::Growth;
use super::overlay::Overlay;
use super::read_meter::{MeteredView, ReadMeter};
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
    pub reads: ReadMeter,
    routing_key: Vec<u8>,
    /// The shard of the routing key.
    pub home: ShardId,
    /// `None` on a coordinator.
    pub shard: Option<ShardId>,
    pub router: ShardRouter,
    /// The call's writes.
    pub overlay: Overlay,
    /// The revision that the writes will have; `None` on a coordinator.
    revision: Option<Revision>,
    has_read_revision: bool,
    /// True if the guest may have seen the revision of its own writes before it crossed shards.
    has_exposed_writes: bool,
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
    /// The fuel that host functions have charged, mostly for reads and writes.
    pub host_fuel: u64,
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
            reads: ReadMeter::default(),
            routing_key: input.key.into(),
            home: input.shard.unwrap_or_else(|| input.router.shard(input.key)),
            has_read_revision: false,
            has_exposed_writes: false,
            shard: input.shard,
            router: input.router,
            overlay: Overlay::new(input.revision.unwrap_or_default()),
            revision: input.revision,
            time_ms: input.time.get(),
            seed: input.seed,
            caller: input.caller,
            principal: input.principal.cloned(),
            observed: Observed::default(),
            log: vec![],
            host_fuel: 0,
            growth: Growth::new(limits),
            manifest,
            tables: None,
            descriptors: vec![],
            scans: Scans::default(),
        }
    }

    /// Returns the state that the call started from.
    pub(crate) fn view(&self) -> MeteredView<'_> {
        // SAFETY: the caller of `new` guarantees that the view is still valid.
        MeteredView { inner: unsafe { self.view.0.as_ref() }, meter: &self.reads }
    }

    /// Returns the view and a mutable reference to the writes.
    pub(crate) fn parts(&mut self) -> (MeteredView<'_>, &mut Overlay) {
        // SAFETY: as in `view`; the overlay is another field, and the view is only read.
        (
            MeteredView { inner: unsafe { self.view.0.as_ref() }, meter: &self.reads },
            &mut self.overlay,
        )
    }

    /// Validates a guest's key. Stops the call if the key is invalid, reserved or inaccessible.
    pub(crate) fn key(&self, bytes: &[u8]) -> Result<Key, CallStop> {
        // Check the length first: an `OtherTag` fault includes the key in the outcome, so the key
        // must be valid.
        let key = Key::new(bytes).map_err(|error| {
            let start = bytes[..bytes.len().min(KEY_SHOWN_BYTES)].escape_ascii();
            CallStop::Length(format!("{error}; it starts with \"{start}\""))
        })?;
        if is_internal(bytes) {
            return Err(CallStop::Length(INTERNAL_KEY_MESSAGE.into()));
        }
        let is_local = tag(bytes) == tag(&self.routing_key) || self.is_shared(bytes);
        self.check_access(is_local, || Pattern::of_key(&key), || Some(self.router.shard(bytes)))?;
        Ok(key)
    }

    /// Like [`Self::key`], for a range that is about to be scanned.
    pub(crate) fn check_range(&self, range: &KeyRange) -> Result<(), CallStop> {
        self.reads.count_range(range);
        let is_local = range.is_empty()
            || range_tag(range)
                .is_some_and(|it| it == tag(&self.routing_key) || self.is_shared(&range.start));
        self.check_access(is_local, || Pattern::around(range), || self.router.range_shard(range))
    }

    /// True if the call may access keys without its tag.
    pub(crate) fn may_cross_shards(&self) -> bool {
        self.observed.cross_shard || self.routing_key.is_empty()
    }

    /// True for a key that belongs to all tags of the call's shard.
    fn is_shared(&self, key: &[u8]) -> bool {
        is_shared_key(key) && self.router.shard(key) == self.home
    }

    fn check_access(
        &self,
        is_local: bool,
        keys: impl FnOnce() -> Pattern,
        shard: impl FnOnce() -> Option<ShardId>,
    ) -> Result<(), CallStop> {
        self.check_reads()?;
        if is_local {
            return Ok(());
        }
        if !self.may_cross_shards() {
            return Err(GuestFault::OtherTag { keys: keys() }.into());
        }
        if self.shard.is_none() || self.shard == shard() {
            Ok(())
        } else {
            Err(CallStop::WrongPath)
        }
    }

    /// Stops a call that has read more than a coordinator can validate, if it may need one.
    pub(crate) fn check_reads(&self) -> Result<(), CallStop> {
        match (self.reads.is_exceeded(), self.observed.cross_shard, self.shard) {
            (true, true, _) => Err(GuestFault::TooManyReads.into()),
            (true, false, None) => Err(CallStop::WrongPath),
            _ => Ok(()),
        }
    }

    /// Lets the call access any tag from now on. It then behaves the same in apply and on a
    /// coordinator, where the revision of its writes is unknown.
    pub(crate) fn allow_cross_shard(&mut self) -> Result<(), CallStop> {
        self.observed.cross_shard = true;
        self.overlay.revision = Revision::default();
        if self.has_read_revision {
            Err(GuestFault::RevisionUnknown.into())
        } else {
            self.check_reads()
        }
    }

    /// Returns the revision that the call's writes will have.
    pub(crate) fn revision(&mut self) -> Result<Revision, CallStop> {
        if self.observed.cross_shard && !is_injected(Bug::GuessedRevision) {
            return Err(GuestFault::RevisionUnknown.into());
        }
        self.has_read_revision = true;
        self.observed.own_revision = true;
        self.revision.ok_or(CallStop::WrongPath)
    }

    /// True if the guest may have seen other revisions than it should: its own writes have revision
    /// 0 exactly if the call crosses shards at some point.
    pub(crate) fn needs_other_path(&self) -> bool {
        self.has_exposed_writes && self.observed.cross_shard == self.shard.is_some()
    }

    /// Records that the guest receives the revisions of records.
    pub(crate) fn expose_revisions(&mut self) -> Result<(), CallStop> {
        self.observed.revisions = true;
        self.has_exposed_writes |= !self.observed.cross_shard && !self.overlay.is_empty();
        self.observed.own_revision |= self.has_exposed_writes;
        self.check_reads()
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
