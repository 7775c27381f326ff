//! Validates a read set against the current state.
//!
//! Guarantees that every read that fails validation is reported with the key's current version.
//! Assumes that the read set is within its limits. Costs one lookup per key and one scan per range,
//! bounded by [`RANGE_READ_KEYS_MAX`], and one pass over the deletions since the oldest read.

use std::collections::{BTreeMap, BTreeSet};

use crate::bug::{Bug, is_injected};
use crate::ids::Revision;
use crate::key::{Key, KeyRange};
use crate::limits::RANGE_READ_KEYS_MAX;
use crate::range_set::RangeSet;
use crate::refusal::Refusal;
use crate::state::{Resident, Tombstones};
use crate::transaction::{Actual, Compare, ConflictError, Conflicts, Expectation, Read};
use crate::view::{HostError, Record, View};

/// Keys, each with the revision of its latest deletion. A key may have been created again since.
type DeletedKeys = BTreeMap<Key, Revision>;

/// Returns the conflicting reads, or a refusal if the read set cannot be validated.
pub fn check(
    view: &(impl View + ?Sized),
    resident: &Resident,
    revision: Revision,
    reads: &[Read],
    return_values: bool,
) -> Result<Result<Vec<ConflictError>, Refusal>, HostError> {
    let mut conflicts = Conflicts::default();
    let mut add = |key: &Key, expected: Expectation, record: Option<Record>| {
        let actual = Actual::of(record.as_ref());
        let record = record.filter(|_| return_values);
        conflicts.add(ConflictError { key: key.clone(), expected, actual, record });
    };
    if is_injected(Bug::SkipReadValidation) {
        return Ok(Ok(vec![]));
    }
    let deleted = match deleted_keys(view, resident, revision, reads)? {
        Ok(deleted) => deleted,
        Err(refusal) => return Ok(Err(refusal)),
    };
    let mut passed = 0;
    for read in reads {
        match read {
            Read::Key { key, expected } => {
                let record = view.get(key)?;
                if !holds(&deleted, key, record.as_ref(), expected) {
                    add(key, expected.clone(), record);
                }
            }
            Read::Range { range, unchanged_since: since, .. } => {
                passed += check_range(view, &deleted, range, *since, passed, &mut add)?;
                if passed > RANGE_READ_KEYS_MAX {
                    return Ok(Err(Refusal::RangeTooLarge));
                }
            }
        }
    }
    Ok(Ok(conflicts.into_found()))
}

/// Returns the keys that `reads` cover and that were deleted after the oldest of those reads.
fn deleted_keys(
    view: &(impl View + ?Sized),
    resident: &Resident,
    revision: Revision,
    reads: &[Read],
) -> Result<Result<DeletedKeys, Refusal>, HostError> {
    let mut keys: BTreeSet<&[u8]> = BTreeSet::new();
    let mut ranges = RangeSet::default();
    let mut earliest = revision;
    for read in reads {
        let since = match read {
            Read::Key { key, expected: Expectation::UnchangedSince(since) } => {
                keys.insert(key.as_bytes());
                *since
            }
            Read::Key { .. } => continue,
            Read::Range { range, unchanged_since, .. } => {
                ranges.insert(range);
                *unchanged_since
            }
        };
        if let Err(refusal) = check_since(resident, revision, since) {
            return Ok(Err(refusal));
        }
        earliest = earliest.min(since);
    }

    // Most read sets have no such read, and must not pay for the tombstones.
    let mut deleted = DeletedKeys::new();
    if earliest == revision {
        return Ok(Ok(deleted));
    }
    let unvisited = Tombstones::visit_after(view, earliest, |key, removed| {
        if ranges.contains(key) || keys.contains(key) {
            let key = Key::new(key).expect("stored keys are within the limit");
            deleted.entry(key).or_insert(removed);
        }
    })?;
    Ok(match unvisited {
        Some(oldest) => Err(Refusal::RevisionTooOld { oldest }),
        None => Ok(deleted),
    })
}

fn check_since(resident: &Resident, revision: Revision, since: Revision) -> Result<(), Refusal> {
    let oldest = resident.tombstones.horizon();
    if since > revision {
        return Err(Refusal::RevisionInFuture { revision });
    }
    if since < oldest {
        return Err(Refusal::RevisionTooOld { oldest });
    }
    Ok(())
}

fn holds(
    deleted: &DeletedKeys,
    key: &Key,
    record: Option<&Record>,
    expected: &Expectation,
) -> bool {
    let actual = Actual::of(record);
    match expected {
        Expectation::Absent => record.is_none(),
        Expectation::Version(version) => actual.version == *version,
        Expectation::ModRevision(revision) => record.is_some() && actual.mod_revision == *revision,
        Expectation::UnchangedSince(since) => match record {
            Some(record) => record.mod_revision <= *since,
            None => deleted.get(key).is_none_or(|removed| removed <= since),
        },
        Expectation::Compare(compare) => compares(record, compare),
    }
}

fn compares(record: Option<&Record>, compare: &Compare) -> bool {
    let number = |of: fn(&Record) -> u64| record.map_or(0, of);
    match compare {
        Compare::Value(relation, value) => {
            record.is_some_and(|record| relation.holds(record.value.as_bytes(), value.as_bytes()))
        }
        Compare::Version(relation, version) => {
            relation.holds(&number(|record| record.version.get()), &version.get())
        }
        Compare::CreateRevision(relation, revision) => {
            relation.holds(&number(|record| record.create_revision.get()), &revision.get())
        }
        Compare::ModRevision(relation, revision) => {
            relation.holds(&number(|record| record.mod_revision.get()), &revision.get())
        }
        Compare::Lease(relation, lease) => {
            relation.holds(&number(|record| record.lease.get()), &lease.get())
        }
    }
}

/// Reports the keys in `range` that changed after `since`. Returns the number of keys scanned,
/// stopping at the limit.
fn check_range(
    view: &(impl View + ?Sized),
    deleted: &DeletedKeys,
    range: &KeyRange,
    since: Revision,
    passed_before: usize,
    add: &mut impl FnMut(&Key, Expectation, Option<Record>),
) -> Result<usize, HostError> {
    let mut passed = 0;
    let mut written = BTreeSet::new();
    view.scan(range, false, &mut |key, record| {
        passed += 1;
        if record.mod_revision > since {
            let key = Key::new(key);
            let key = key.expect("stored keys are within the limit");
            add(&key, Expectation::UnchangedSince(since), Some(record));
            written.insert(key);
        }
        passed_before + passed <= RANGE_READ_KEYS_MAX
    })?;
    for (key, removed) in deleted.range::<[u8], _>(range.bounds()) {
        // The scan has already counted and reported a key that was created again.
        if written.contains(key) {
            continue;
        }
        passed += 1;
        if *removed > since {
            add(key, Expectation::UnchangedSince(since), None);
        }
        if passed_before + passed > RANGE_READ_KEYS_MAX {
            break;
        }
    }
    Ok(passed)
}
