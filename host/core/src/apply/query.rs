//! [`query()`]: runs a call without changing the state.
//!
//! Guarantees the same result, writes, fuel and log lines as if the call were the next entry with
//! the same timestamp, seed and caller. Queries respect cross-shard locks: a query that accesses a
//! locked key returns [`crate::refusal::Refusal::Locked`], and the client waits for the lock.
//! Out of scope: staleness, the call's read conditions, and expiry. As with any read, an expired
//! key is visible until the next entry removes it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use crate::apply::context::Context;
use crate::apply::evaluate::evaluate;
use crate::entry::{DryRun, Outcome, QueryReply};
use crate::function::{Call, CallResult, Functions};
use crate::ids::Version;
use crate::key::{Key, KeyRange};
use crate::limits::QUERY_READS_MAX;
use crate::state::Header;
use crate::two_phase::Locks;
use crate::view::{Components, HostError, Record, View};

/// Runs a call on `view`. `locks` and `header` must be consistent with the view.
pub fn query(
    view: &dyn View,
    locks: &Locks,
    header: &Header,
    functions: &dyn Functions,
    context: &Context,
    call: &Call,
) -> Result<QueryReply, HostError> {
    let refused = |refusal| Ok(QueryReply { outcome: Outcome::Refused(refusal), dry_run: None });
    if let Err(refusal) = call.check().and_then(|()| context.check_shard([&call.key].into_iter())) {
        return refused(refusal);
    }
    let next = header.revision.next();
    let mut called = match evaluate(view, locks, functions, context, next, call, None)? {
        Ok((_, called)) => called,
        Err(refusal) => return refused(refusal),
    };
    let log = called.take_lines();
    let CallResult { end, fuel, writes, .. } = called;
    let revision = if writes.is_empty() { header.revision } else { next };
    let outcome = Outcome::of_call(end, revision, fuel, writes.len() as u32);
    Ok(QueryReply { outcome, dry_run: Some(DryRun { writes, log, ..DryRun::default() }) })
}

/// Like [`query`], but also reports the keys that the call read.
pub fn dry_run(
    view: &dyn View,
    locks: &Locks,
    header: &Header,
    functions: &dyn Functions,
    context: &Context,
    call: &Call,
) -> Result<QueryReply, HostError> {
    let trace = ReadTrace::new(view);
    let mut reply = query(&trace, locks, header, functions, context, call)?;
    if let Some(effects) = &mut reply.dry_run {
        (effects.reads, effects.more_reads) = trace.into_reads();
    }
    Ok(reply)
}

/// A view that records the keys read through it.
pub struct ReadTrace<'a> {
    view: &'a dyn View,
    reads: RefCell<BTreeMap<Key, Version>>,
    more: Cell<u64>,
}

impl<'a> ReadTrace<'a> {
    /// Wraps a view.
    pub fn new(view: &'a dyn View) -> Self {
        Self { view, reads: RefCell::default(), more: Cell::default() }
    }

    /// Returns the recorded keys and versions in key order, and the number of unrecorded reads.
    pub fn into_reads(self) -> (Vec<(Key, Version)>, u64) {
        (self.reads.into_inner().into_iter().collect(), self.more.get())
    }

    fn record(&self, key: &Key, record: Option<&Record>) {
        let mut reads = self.reads.borrow_mut();
        let version = Record::version_of(record);
        if reads.len() < QUERY_READS_MAX {
            reads.insert(key.clone(), version);
        } else if !reads.contains_key(key) {
            self.more.set(self.more.get() + 1);
        }
    }
}

impl View for ReadTrace<'_> {
    fn get(&self, key: &Key) -> Result<Option<Record>, HostError> {
        let record = self.view.get(key)?;
        self.record(key, record.as_ref());
        Ok(record)
    }

    fn prefetch(&self, keys: &[Key]) -> Result<(), HostError> {
        self.view.prefetch(keys)
    }

    fn prefetch_ranges(&self, ranges: &[KeyRange], reverse: bool) -> Result<(), HostError> {
        self.view.prefetch_ranges(ranges, reverse)
    }

    fn is_distributed(&self) -> bool {
        self.view.is_distributed()
    }

    fn scan(
        &self,
        range: &KeyRange,
        reverse: bool,
        visit: &mut dyn FnMut(&[u8], Record) -> bool,
    ) -> Result<(), HostError> {
        self.view.scan(range, reverse, &mut |key, record| {
            if let Ok(key) = Key::new(key) {
                self.record(&key, Some(&record));
            }
            visit(key, record)
        })
    }

    fn components(&self) -> &dyn Components {
        self.view.components()
    }
}
