//! [`Writer`]: all writes of one entry, at one new revision.
//!
//! Guarantees that all writes in an entry share one revision, that an entry with no changes does
//! not advance the revision, and that every write updates the key count, quotas, leases,
//! tombstones, change log, space alarm and digest. [`Record::written`] assigns versions. Out of
//! scope: conditions, which the caller has already checked.

use byteview::ByteView;

use crate::apply::space::{self, LEASE_BYTES};
use crate::bug::{Bug, is_injected};
use crate::change::{Cause, ChangeSet, Changes, Image};
use crate::digest::DigestBuilder;
use crate::ids::{LeaseId, Owner, Revision, ShardId, Timestamp, Version};
use crate::key::{Key, Value, is_internal};
use crate::state::{Header, Internal, LeaseImage, Replacement, State, Visibility};
use crate::transaction::{Expiry, Operation, OperationResult, WriteOp};
use crate::view::{HostError, Record};

/// Applies writes to the state, all at a single new revision.
pub struct Writer<'a, S: State> {
    state: &'a mut S,
    header: Header,
    revision: Revision,
    /// The current entry time.
    now: Timestamp,
    /// The commit time of the changes.
    committed: Timestamp,
    /// The owner of the changes, and of the leases that are granted.
    owner: Owner,
    digest: DigestBuilder,
    changed: bool,
    /// The changes to append to the change log, or `None` if it is disabled.
    changes: Option<Changes>,
}

impl<'a, S: State> Writer<'a, S> {
    /// Begins the next revision.
    pub fn begin(state: &'a mut S) -> Self {
        let header = state.header();
        let revision = header.revision.next();
        let now = header.clock;
        let digest = DigestBuilder::after(header.digest);
        let changes =
            state.resident().change_log.is_on().then(|| Changes::new(state.change_buffer()));
        let owner = Owner::ADMIN;
        Self {
            state,
            header,
            revision,
            now,
            committed: now,
            owner,
            digest,
            changed: false,
            changes,
        }
    }

    /// Makes `owner` the owner of the changes and of newly granted leases.
    pub fn owned_by(self, owner: Owner) -> Self {
        Self { owner, ..self }
    }

    /// Uses the commit time of a transaction decided on another shard. This shard's entry time has
    /// already been advanced to at least that time.
    pub fn committed_at(self, committed: Timestamp) -> Self {
        Self { committed, ..self }
    }

    /// Finishes the revision that `cause` created on `shard`. The `outcome` callback receives the
    /// shard's revision and returns bytes to include in the digest.
    pub fn finish(
        mut self,
        shard: ShardId,
        cause: impl FnOnce() -> Cause,
        outcome: impl FnOnce(Revision) -> ByteView,
    ) -> ByteView {
        if self.changed {
            self.header.revision = self.revision;
            self.header.committed = self.header.committed.max(self.committed);
            self.log_changes(shard, cause);
        }
        self.respond(outcome)
    }

    /// Finishes without writes. The revision is unchanged, but the digest includes the outcome.
    pub fn respond(mut self, outcome: impl FnOnce(Revision) -> ByteView) -> ByteView {
        let outcome = outcome(self.header.revision);
        self.digest.number(self.header.revision.get()).bytes(&outcome);
        self.header.digest = self.digest.finish();
        self.state.set_header(self.header);
        outcome
    }

    fn log_changes(&mut self, shard: ShardId, cause: impl FnOnce() -> Cause) {
        let Some(changes) = self.changes.take() else { return };
        let revision = self.revision;
        let time = self.committed;
        let now = self.now;
        let change_log = &mut self.state.resident_mut().change_log;
        match changes.into_kept() {
            Some(changes) => {
                let set = ChangeSet { shard, revision, time, cause: cause(), changes };
                change_log.record(&set, self.owner, now);
                self.state.log_changes(set);
            }
            // The change set is too large to keep, and the log must have no gap.
            None => change_log.begin_after(revision, now),
        }
    }

    /// Returns the state, including the writes applied so far.
    pub fn state(&self) -> &S {
        self.state
    }

    /// Performs one write. Returns the new version for a set or an expire, the removed version for
    /// a delete, or 0 if the key was absent.
    pub fn write(&mut self, write: &WriteOp) -> Result<Version, HostError> {
        let key = write.key();
        if is_internal(key.as_bytes()) {
            return self.write_internal(write);
        }
        Ok(match (write, self.state.get_for_write(key)?) {
            (WriteOp::Set { value, expiry, .. }, before) => {
                self.set(key, value.clone(), before, *expiry, ValueChange::Replaced)?
            }
            (WriteOp::Expire { expiry, .. }, Some(before)) => {
                self.set(key, before.value.clone(), Some(before), *expiry, ValueChange::Kept)?
            }
            (WriteOp::Delete { .. }, Some(before)) => self.remove(key, &before)?,
            (WriteOp::Expire { .. } | WriteOp::Delete { .. }, None) => Version::ABSENT,
        })
    }

    /// Sets or deletes an internal record, which has no lease or tombstone and is not counted as a
    /// key.
    fn write_internal(&mut self, write: &WriteOp) -> Result<Version, HostError> {
        let key = write.key();
        let before = self.state.get_for_write(key)?;
        let after = match write {
            WriteOp::Set { value, .. } => {
                Some(Record::written(before.as_ref(), value.clone(), self.revision, LeaseId::NONE))
            }
            WriteOp::Delete { .. } if before.is_some() => None,
            WriteOp::Delete { .. } | WriteOp::Expire { .. } => return Ok(Version::ABSENT),
        };

        let old = before.as_ref().map(|record| &record.value);
        let new = after.as_ref().map(|record| &record.value);
        Internal::derive(self.state, key, (old, new), self.revision)?;
        self.count_growth(key, old, new);
        self.digest
            .number(tag::INTERNAL)
            .bytes(key.as_bytes())
            .bytes(new.map_or(&[], Value::as_bytes));
        let version = Record::version_of(after.as_ref().or(before.as_ref()));
        if let Some(changes) = &mut self.changes {
            changes.add(key, before, after.as_ref().map(Image::from), None);
        }
        match after {
            Some(record) => self.state.set(key, record),
            None => self.state.remove(key),
        }
        self.changed = true;
        Ok(version)
    }

    /// Writes `value`, and returns the new version.
    fn set(
        &mut self,
        key: &Key,
        value: Value,
        before: Option<Record>,
        expiry: Expiry,
        change: ValueChange,
    ) -> Result<Version, HostError> {
        let held = before.as_ref().map_or(LeaseId::NONE, |record| record.lease);
        let lease = self.attach(key, held, expiry);
        let record = Record::written(before.as_ref(), value, self.revision, lease);
        let version = record.version;

        self.digest.number(tag::SET).bytes(key.as_bytes()).bytes(record.value.as_bytes());
        self.digest.number(version.get()).number(lease.get());
        let value_before = before.as_ref().map(|before| &before.value);
        self.count_growth(key, value_before, Some(&record.value));
        count_usage(self.state, key, (value_before, Some(&record.value)), Visibility::Owned)?;
        if before.is_none() {
            self.header.keys += 1;
        }
        if let Some(changes) = &mut self.changes {
            let mut after = Image::from(&record);
            if change == ValueChange::Kept {
                after.value = None;
            }
            let terms = self.state.resident().leases.get(lease).map(LeaseImage::terms);
            changes.add(key, before, Some(after), terms);
        }

        self.state.set(key, record);
        self.changed = true;
        Ok(version)
    }

    fn remove(&mut self, key: &Key, before: &Record) -> Result<Version, HostError> {
        self.digest.number(tag::DELETE).bytes(key.as_bytes());
        self.count_growth(key, Some(&before.value), None);
        if let Some(changes) = &mut self.changes {
            changes.add(key, Some(before.clone()), None, None);
        }
        self.state.remove(key);
        self.state.add_tombstone(key, self.revision);
        self.header.keys -= 1;
        count_usage(self.state, key, (Some(&before.value), None), Visibility::Owned)?;
        self.state.resident_mut().leases.detach(before.lease, key);
        self.changed = true;
        Ok(before.version)
    }

    /// Counts a write toward the allowances of the space alarm, if it is raised.
    fn count_growth(&mut self, key: &Key, before: Option<&Value>, after: Option<&Value>) {
        if let Some(alarm) = &mut self.header.space_alarm {
            space::count(alarm, key, before, after);
        }
    }

    /// Moves a key from its current lease to the one given by `expiry`, and returns the new lease.
    fn attach(&mut self, key: &Key, held: LeaseId, expiry: Expiry) -> LeaseId {
        let wanted = match expiry {
            Expiry::Keep => return held,
            Expiry::Never if held == LeaseId::NONE => return held,
            Expiry::Never => LeaseId::NONE,
            Expiry::Lease(lease) => lease,
            Expiry::After(ttl_ms) => self.grant(ttl_ms, Holder::Key, None),
        };
        let leases = &mut self.state.resident_mut().leases;
        leases.detach(held, key);
        if wanted != LeaseId::NONE {
            leases.attach(wanted, key);
        }
        wanted
    }

    /// Grants a lease that expires after `ttl_ms` milliseconds.
    fn grant(&mut self, ttl_ms: u64, holder: Holder, anchor: Option<u64>) -> LeaseId {
        self.header.last_lease = self.header.last_lease.next();
        let (lease, is_private) = match holder {
            Holder::Key => (self.header.last_lease, true),
            Holder::Client(None) => (self.header.last_lease, false),
            Holder::Client(Some(shard)) => (self.header.last_lease.on(shard), false),
        };
        self.digest.number(tag::GRANT).number(lease.get()).number(ttl_ms);
        // Under the alarm, only consumers are granted leases.
        if !is_private && let Some(alarm) = &mut self.header.space_alarm {
            alarm.consumers = alarm.consumers.saturating_add(LEASE_BYTES);
        }
        let due = self.now.after(ttl_ms);
        let image = LeaseImage { lease, ttl_ms, due, is_private, owner: self.owner, anchor };
        self.state.resident_mut().leases.grant(image);
        lease
    }

    /// Renews a lease for its full TTL and returns its new expiry time.
    pub fn keep_alive(&mut self, lease: LeaseId) -> Timestamp {
        self.digest.number(tag::KEEP_ALIVE).number(lease.get());
        self.state.resident_mut().leases.keep_alive(lease, self.now)
    }

    /// Removes a lease and deletes its keys. Returns the number of keys deleted.
    pub fn end_lease(&mut self, lease: LeaseId) -> Result<u64, HostError> {
        self.digest.number(tag::END_LEASE).number(lease.get());
        if let Some(alarm) = &mut self.header.space_alarm
            && lease.shard().is_some()
        {
            alarm.consumers = alarm.consumers.saturating_sub(LEASE_BYTES);
        }
        let keys = self.state.resident_mut().leases.end(lease);
        for key in &keys {
            let before = self.state.get(key)?.expect("every key attached to a lease exists");
            self.remove(key, &before)?;
        }
        Ok(keys.len() as u64)
    }
}

/// The number that precedes each kind of change in the digest. Replicas must agree on these.
mod tag {
    pub const DELETE: u64 = 0;
    pub const SET: u64 = 1;
    pub const GRANT: u64 = 2;
    pub const KEEP_ALIVE: u64 = 3;
    pub const END_LEASE: u64 = 4;
    pub const INTERNAL: u64 = 5;
}

/// What a write does to a key's value.
#[derive(Clone, Copy, PartialEq)]
enum ValueChange {
    Replaced,
    /// Only the expiry changes, so the change log omits the value.
    Kept,
}

/// The holder of a lease.
enum Holder {
    /// A key whose TTL the lease implements.
    Key,
    /// A client. The shard, if given, is encoded in the lease ID.
    Client(Option<ShardId>),
}

/// Updates the usage of quotas for a write.
pub(crate) fn count_usage<S: State>(
    state: &mut S,
    key: &Key,
    values: Replacement<'_>,
    visibility: Visibility,
) -> Result<(), HostError> {
    if state.resident().quotas.is_empty() {
        return Ok(());
    }
    let updated = state.resident().quotas.after_write(state, key, values, visibility)?;
    for quota in updated {
        state.resident_mut().quotas.set(quota);
    }
    Ok(())
}

/// Executes one operation on `shard`.
pub fn operate<S: State>(
    writer: &mut Writer<'_, S>,
    shard: ShardId,
    operation: &Operation,
) -> Result<OperationResult, HostError> {
    Ok(match operation {
        Operation::Get(key) => OperationResult::Got(writer.state().get(key)?),
        Operation::Write(write @ WriteOp::Delete { .. }) => {
            OperationResult::Deleted { version: writer.write(write)? }
        }
        Operation::Write(write) => OperationResult::Written { version: writer.write(write)? },
        Operation::Grant { ttl_ms, anchor } => {
            let shard = if is_injected(Bug::NamelessLease) { None } else { Some(shard) };
            let lease = writer.grant(*ttl_ms, Holder::Client(shard), *anchor);
            OperationResult::Granted { lease }
        }
        Operation::KeepAlive(lease) => {
            OperationResult::KeptAlive { due: writer.keep_alive(*lease) }
        }
        Operation::Revoke(lease) => OperationResult::Revoked { keys: writer.end_lease(*lease)? },
    })
}
