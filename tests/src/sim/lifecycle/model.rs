//! The model of a cluster's data: a set of named registers, each with the history of its writes.
//!
//! Keys, rows, timers and settings are all registers, whose values are text. A register may have
//! the value of any write that has not certainly been overwritten. A write with an unknown outcome
//! may take effect at any later time, so nothing certainly overwrites it.
//!
//! ```text
//! writes   a at 10, acknowledged   b, unknown   c at 30, acknowledged   d at 50, acknowledged
//! now                              b                                    d
//! as of 35                         b            c
//! kept before 20   a               b            c                       d
//! ```

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{SystemTime, UNIX_EPOCH};

use aspen_client::{Commit, Error, ErrorKind, LeaseId, Refusal, Timestamp};

/// The number of keys and of rows that are written only once, before the first step.
pub const COLD: u32 = 24;

/// The number of registers that each application keeps writing.
pub const REGISTERS: u32 = 8;

/// The most by which entry time differs from the clocks, which are exact in this test.
const CLOCK_ERROR_MS: u64 = 100;

/// How far a counter must be from the leases of another cluster. TTLs use the same counter, so
/// most numbers are never seen, and a repeated range would rarely show as a repeated ID.
const LEASE_DISTANCE_MIN: u64 = 10_000;

/// The value of each register that has one.
pub type Values = BTreeMap<String, String>;

/// The model. It outlives the clusters of a run.
#[derive(Default)]
pub struct Model {
    /// Distinguishes new orders from those whose idempotency keys a recovery has reported as lost.
    pub order_series: Cell<u32>,
    registers: RefCell<BTreeMap<String, Vec<Write>>>,
    /// Counts the starts and ends of writes, which orders them.
    events: Cell<u64>,
    leases: RefCell<BTreeSet<LeaseId>>,
    /// The part of `leases` that earlier clusters have granted.
    earlier_leases: RefCell<BTreeSet<LeaseId>>,
}

#[derive(Clone, Debug)]
struct Write {
    value: Option<String>,
    started: u64,
    /// A lower bound for the entry time of the write.
    earliest: Timestamp,
    acknowledged: Option<Acknowledged>,
}

#[derive(Clone, Copy, Debug)]
struct Acknowledged {
    event: u64,
    /// An upper bound for the entry time of the write.
    latest: Timestamp,
}

/// Which writes a copy of the data has.
#[derive(Clone, Copy, Debug)]
pub struct Cut {
    /// It has every acknowledged write before this time.
    pub kept_before: Timestamp,
    /// It has no write after this time.
    pub lost_after: Timestamp,
}

impl Cut {
    /// The cut of a cluster that has lost nothing.
    pub const ALL: Cut = Cut::keeping(Timestamp::new(u64::MAX));

    pub const fn keeping(kept_before: Timestamp) -> Cut {
        Cut { kept_before, lost_after: Timestamp::new(u64::MAX) }
    }
}

/// Returns an upper bound for the entry time of anything that has happened.
pub fn latest_time() -> Timestamp {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock is after 1970");
    Timestamp::new(now.as_millis() as u64 + CLOCK_ERROR_MS)
}

impl Model {
    /// Returns a number that it has never returned before, and that exceeds the earlier ones.
    pub fn next_event(&self) -> u64 {
        self.events.replace(self.events.get() + 1) + 1
    }

    /// Runs a request that gives the registers `names` a value, or removes it.
    pub async fn write<T>(
        &self,
        names: &[&str],
        value: Option<String>,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let started = self.start(names, value);
        let result = request.await;
        self.finish(names, started, result.as_ref().map(|_| None));
        result
    }

    /// Like [`Self::write`], for a request that returns its exact time.
    pub async fn commit(
        &self,
        name: &str,
        value: Option<String>,
        request: impl Future<Output = Result<Commit, Error>>,
    ) -> Result<Commit, Error> {
        let started = self.start(&[name], value);
        let result = request.await;
        self.finish(&[name], started, result.as_ref().map(|commit| Some(commit.time)));
        result
    }

    /// Records a write before it is sent. If its task is canceled, its outcome stays unknown.
    fn start(&self, names: &[&str], value: Option<String>) -> u64 {
        let started = self.next_event();
        let earliest = latest_time().before(2 * CLOCK_ERROR_MS);
        let write = Write { value, started, earliest, acknowledged: None };
        let mut registers = self.registers.borrow_mut();
        for name in names {
            let writes = registers.entry(name.to_string()).or_insert_with(|| initially(None));
            writes.push(write.clone());
        }
        started
    }

    fn finish(&self, names: &[&str], started: u64, result: Result<Option<Timestamp>, &Error>) {
        let event = self.next_event();
        let mut registers = self.registers.borrow_mut();
        for name in names {
            let writes = registers.get_mut(*name).expect("the write has started");
            let at = writes.iter().rposition(|write| write.started == started);
            let at = at.expect("no write spans a restore");
            match result {
                Ok(time) => {
                    let latest = time.unwrap_or_else(latest_time);
                    writes[at].acknowledged = Some(Acknowledged { event, latest });
                    writes[at].earliest = time.unwrap_or(writes[at].earliest);
                }
                Err(error) if error.kind() == ErrorKind::OutcomeUnknown => {}
                Err(error) => {
                    let is_delete = writes.remove(at).value.is_none();
                    let is_full = matches!(error.refusal(), Some(Refusal::DiskFull { .. }));
                    assert!(!(is_delete && is_full), "space: deleting {name} is refused: {error}");
                }
            }
        }
    }

    /// Returns the values that a register may have had at any time since `event`.
    pub fn since(&self, name: &str, event: u64) -> BTreeSet<Option<String>> {
        self.allowed(name, Cut::ALL, event)
    }

    fn allowed(&self, name: &str, cut: Cut, event: u64) -> BTreeSet<Option<String>> {
        let registers = self.registers.borrow();
        let Some(writes) = registers.get(name) else { return BTreeSet::from([None]) };

        // A write that is certainly kept has overwritten those that ended before it started.
        let mut overwritten_before = 0;
        for write in writes {
            if let Some(acknowledged) = write.acknowledged
                && acknowledged.latest < cut.kept_before
                && acknowledged.event <= event
            {
                overwritten_before = overwritten_before.max(write.started);
            }
        }

        let mut allowed = BTreeSet::new();
        for write in writes {
            let ended = write.acknowledged.map_or(u64::MAX, |acknowledged| acknowledged.event);
            if ended >= overwritten_before && write.earliest <= cut.lost_after {
                allowed.insert(write.value.clone());
            }
        }
        allowed
    }

    /// Compares all registers with a cluster that nobody writes. `cut` returns `None` for a
    /// register that may have been lost altogether.
    ///
    /// # Panics
    /// Panics if a value is not allowed. The message starts with `what`.
    pub fn check(&self, what: &str, found: &Values, cut: impl Fn(&str) -> Option<Cut>) {
        let mut names: BTreeSet<String> = self.registers.borrow().keys().cloned().collect();
        names.extend(found.keys().cloned());
        for name in names {
            let value = found.get(&name).cloned();
            let cut = cut(&name);
            if cut.is_none() && value.is_none() {
                continue;
            }
            let cut = cut.unwrap_or(Cut::keeping(Timestamp::default()));
            let allowed = self.allowed(&name, cut, u64::MAX);
            assert!(allowed.contains(&value), "{what}: {name} is {value:?}, not in {allowed:?}");
        }
    }

    /// Replaces the history with the values that a new cluster has.
    pub fn restart_from(&self, found: Values) {
        let initial = found.into_iter().map(|(name, value)| (name, initially(Some(value))));
        *self.registers.borrow_mut() = initial.collect();
        self.earlier_leases.replace(self.leases.borrow().clone());
    }

    /// Records a newly granted lease.
    ///
    /// # Panics
    /// Panics if its ID has been granted before, or if its number is close to one of an earlier
    /// cluster. The holder of the earlier lease could renew or revoke the new one.
    pub fn granted(&self, lease: LeaseId) {
        assert!(self.leases.borrow_mut().insert(lease), "ids: lease {lease} is granted twice");
        for earlier in self.earlier_leases.borrow().iter() {
            let distance = earlier.number().get().abs_diff(lease.number().get());
            assert!(distance > LEASE_DISTANCE_MIN, "ids: lease {lease} is close to {earlier}");
        }
    }
}

fn initially(value: Option<String>) -> Vec<Write> {
    let acknowledged = Some(Acknowledged { event: 0, latest: Timestamp::default() });
    vec![Write { value, started: 0, earliest: Timestamp::default(), acknowledged }]
}
