//! [`Group`]: transactions and calls that share one prepare, decision and finish per shard.
//!
//! ```text
//! member 0   a: 10 -> 7    b: 5 -> 8
//! member 1   a:  7 -> 6    c: 0 -> 1      depends on member 0, and commits only if it does
//! member 2   d:  4 -> 2    e: 1 -> 3      independent
//! ```
//!
//! Guarantees that any subset of the members that includes their dependencies is equivalent to
//! running them in order, and that an empty group accepts every member. Shards evaluate conditions
//! and operations against the state before the group, so a client's transaction cannot use a key
//! that an earlier member writes.

use std::collections::{BTreeMap, BTreeSet};

use crate::bug::{Bug, is_injected};
use crate::codec::encoded_len;
use crate::cross_shard::split::Split;
use crate::ids::{LeaseId, Revision, Timestamp, Version};
use crate::key::{Key, KeyRange, Value};
use crate::limits::{GROUP_BYTES_MAX, GROUP_MEMBERS_MAX};
use crate::transaction::{Operation, Read, WriteOp};
use crate::two_phase::{FunctionRun, Requester};
use crate::view::Record;

/// A sequence of transactions, and the overlay of their writes.
#[derive(Clone, Debug, Default)]
pub struct Group {
    pub(super) members: Vec<Member>,
    pub(super) writes: BTreeMap<Key, PendingWrite>,
    bytes: usize,
}

/// A client's transaction, or one run of a call.
#[derive(Clone, Debug)]
pub struct Member {
    pub requester: Requester,
    pub split: Split,
    pub run: Option<Box<FunctionRun>>,
    /// The earlier members that wrote a key that this one uses.
    pub after: BTreeSet<u16>,
    /// A lower bound on the commit time.
    pub time: Timestamp,
}

/// The combined effect of a group's writes to one key.
#[derive(Clone, Debug, Default)]
pub(super) struct PendingWrite {
    /// The last writer.
    pub member: u16,
    value: Option<Value>,
    /// The number of writes since the last delete.
    count: u64,
    was_deleted: bool,
}

impl Member {
    /// Creates the member for a client's transaction.
    pub fn new(requester: Requester, split: Split) -> Self {
        Self { requester, split, run: None, after: BTreeSet::new(), time: Timestamp::default() }
    }

    /// Returns the space that the member takes in log entries.
    pub fn bytes(&self) -> usize {
        encoded_len(&(&self.requester, &self.split.parts, &self.run))
    }
}

impl Group {
    /// Appends a member and returns its position, or `None` if it must wait for another group.
    pub fn push(&mut self, mut member: Member) -> Option<u16> {
        let bytes = self.bytes + member.bytes();
        let is_full = bytes > GROUP_BYTES_MAX || self.members.len() == GROUP_MEMBERS_MAX;
        if !self.members.is_empty() && (is_full || self.has_request(&member.requester)) {
            return None;
        }

        for operation in member.split.operations() {
            if let Some(earlier) = operation.key().and_then(|key| self.writes.get(key)) {
                member.after.insert(earlier.member);
            }
        }
        // The branch of a client's transaction, and therefore its effect, is not known yet.
        for &earlier in &member.after {
            if member.run.is_none() || self.members[usize::from(earlier)].run.is_none() {
                return None;
            }
        }
        // Shards check conditions against the state before the group.
        let mut conditions = member.split.parts.values().flat_map(|part| &part.transact.reads);
        if conditions.any(|read| self.overwrites(read)) {
            return None;
        }

        let position = self.members.len() as u16;
        for operation in member.split.operations() {
            if let Operation::Write(write) = operation
                && !is_injected(Bug::NoOverlay)
            {
                self.writes.entry(write.key().clone()).or_default().add(position, write);
            }
        }
        self.bytes = bytes;
        self.members.push(member);
        Some(position)
    }

    /// True if a member writes a key that `read` covers.
    fn overwrites(&self, read: &Read) -> bool {
        match read {
            Read::Key { key, .. } => self.writes.contains_key(key),
            Read::Range { range, .. } => self.writes_in(range).next().is_some(),
        }
    }

    /// True if a member is an attempt of this request.
    pub fn has_request(&self, requester: &Requester) -> bool {
        self.members.iter().any(|member| member.requester.is_same(requester))
    }

    /// True if a member writes `key`.
    pub fn has_written(&self, key: &Key) -> bool {
        self.writes.contains_key(key)
    }

    /// Returns the written keys in a non-empty range.
    pub(super) fn writes_in(&self, range: &KeyRange) -> impl Iterator<Item = &Key> {
        self.writes.range::<[u8], _>(range.bounds()).map(|(key, _)| key)
    }
}

impl PendingWrite {
    fn add(&mut self, member: u16, write: &WriteOp) {
        *self = match write {
            WriteOp::Set { value, .. } => {
                Self { member, value: Some(value.clone()), count: self.count + 1, ..*self }
            }
            _ => Self { member, value: None, count: 0, was_deleted: true },
        };
    }

    /// Returns the record after the writes. Revisions that are not assigned yet are 0.
    pub(super) fn over(&self, stored: Option<&Record>) -> Option<Record> {
        let before = if self.was_deleted { None } else { stored };
        let version = Version::new(Record::version_of(before).get() + self.count);
        let record = Record::written(before, self.value.clone()?, Revision::new(0), LeaseId::NONE);
        Some(Record { version, ..record })
    }
}
