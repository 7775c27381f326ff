//! A key's ordered states, and the transactions that may have written additional states.
//!
//! Position `i` is the interval from state `i` to state `i + 1`. At position 0 the key is absent.
//! Each read observes one position. Conclusions drawn from positions remain valid even if some
//! states were never observed or reported.

use std::collections::HashMap;

use crate::history::evidence::{Claim, Evidence};
use crate::history::explain::{list, name};
use crate::history::index::{Effect, Index};
use crate::history::{Kind, Outcome, Record, Violation};

/// One key's states.
pub struct Timeline<'a> {
    pub key: u32,
    /// The states in order, starting with the initial absence.
    pub states: Vec<State<'a>>,
    /// Transactions that wrote the key, or may have, at an unknown position.
    pub maybe: Vec<usize>,
    /// Positions at which the key was absent, or may have been absent temporarily.
    absences: Vec<usize>,
    /// The state that each writer produced.
    own: HashMap<usize, usize>,
    /// For each state, the earliest completion time among the writers of that state and later ones.
    first_end: Vec<u64>,
    /// For each state, the latest start time among the writers of that state and earlier ones.
    last_begin: Vec<u64>,
}

/// The state of a key after one transaction.
#[derive(Clone, Copy)]
pub struct State<'a> {
    /// The revision that created this state, or an exclusive lower bound if `is_exact` is false.
    pub revision: u64,
    pub is_exact: bool,
    pub is_present: bool,
    pub writer: Option<usize>,
    pub record: Option<&'a Record>,
}

/// The range of positions, first to last, at which a key may have been read as absent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Absence {
    pub first: usize,
    pub last: usize,
}

impl<'a> Timeline<'a> {
    /// Builds a timeline from the claims about one key, which must be sorted by revision.
    pub fn new(
        index: &Index<'a>,
        key: u32,
        claims: &[Claim<'a>],
        maybe: Vec<usize>,
        violations: &mut Vec<Violation>,
    ) -> Self {
        let absent =
            State { revision: 0, is_exact: true, is_present: false, writer: None, record: None };
        let mut states = vec![absent];
        for claims in claims.chunk_by(|a, b| a.revision == b.revision) {
            states.push(merge(index, key, claims, violations));
        }
        let (absences, first_end, last_begin) = (vec![], vec![], vec![]);
        Self { key, states, maybe, absences, own: HashMap::new(), first_end, last_begin }
    }

    /// Returns the effect of a state's writer on the key.
    pub fn effect<'i>(&self, index: &'i Index<'a>, state: usize) -> Option<&'i Effect<'a>> {
        self.states[state].writer.and_then(|writer| index.effect(writer, self.key))
    }

    /// Returns true if the key cannot have been absent between a state and the next one.
    fn is_kept(&self, state: usize) -> bool {
        let next = self.states.get(state + 1).and_then(|next| next.record);
        next.is_some_and(|record| record.create_revision <= self.states[state].revision)
    }

    /// Precomputes data for the queries below. Call once, after all states are added.
    pub fn finish(&mut self, index: &Index<'_>) {
        let deletes = |writer: &usize| index.effect(*writer, self.key).is_some_and(|e| e.deletes);
        let hidden = self.maybe.iter().any(deletes);
        let absent = |at: &usize| !self.states[*at].is_present || (hidden && !self.is_kept(*at));
        self.absences = (0..self.states.len()).filter(absent).collect();
        let writers = self.states.iter().enumerate();
        self.own = writers.filter_map(|(at, state)| Some((state.writer?, at))).collect();
        let (mut end, mut begin) = (u64::MAX, 0);
        self.last_begin = vec![0; self.states.len()];
        self.first_end = vec![0; self.states.len()];
        for (at, state) in self.states.iter().enumerate() {
            begin = begin.max(state.writer.map_or(0, |writer| index.transaction(writer).invoked));
            self.last_begin[at] = begin;
        }
        for (at, state) in self.states.iter().enumerate().skip(1).rev() {
            let ended = state.writer.map_or(u64::MAX, |writer| index.transaction(writer).end());
            end = end.min(ended);
            self.first_end[at] = end;
        }
    }

    /// Returns the index of the state that a record describes.
    pub fn find(&self, record: &Record) -> Option<usize> {
        let revision = record.mod_revision;
        let at = self.states.partition_point(|state| state.revision < revision);
        let state = self.states.get(at).filter(|state| state.revision == revision);
        state.filter(|state| state.is_exact).map(|_| at)
    }

    /// Returns the positions at which `reader` may have read that the key is absent.
    ///
    /// In a valid history, the reader's own write immediately follows that position. If real-time
    /// order rules out every position, returns the nearest earlier or later one, so that a cycle
    /// exposes the violation.
    pub fn absence(&self, index: &Index<'_>, reader: usize) -> Absence {
        let at = |position: usize| Absence { first: position, last: position };
        if self.absences.len() == 1 {
            return at(self.absences[0]);
        }
        let own = self.own.get(&reader).map(|own| own - 1);
        if let Some(before) = own.filter(|own| self.absences.binary_search(own).is_ok()) {
            return at(before);
        }
        let transaction = index.transaction(reader);
        let from = self.first_end.partition_point(|end| *end < transaction.invoked);
        let to = self.last_begin.partition_point(|begin| *begin <= transaction.end());
        let first = self.absences.partition_point(|at| *at < from.saturating_sub(1));
        let last = self.absences.partition_point(|at| *at < to);
        if first < last {
            return Absence { first: self.absences[first], last: self.absences[last - 1] };
        }
        at(self.absences[first.saturating_sub(1)])
    }

    /// Returns the last state at or before `state` whose writer is known.
    pub fn written_before(&self, state: usize) -> Option<usize> {
        (1..=state).rev().find(|at| self.states[*at].writer.is_some())
    }

    /// Returns the first state after `state` whose writer is known.
    pub fn written_after(&self, state: usize) -> Option<usize> {
        (state + 1..self.states.len()).find(|at| self.states[*at].writer.is_some())
    }
}

/// Merges all claims about a state.
fn merge<'a>(
    index: &Index<'a>,
    key: u32,
    claims: &[Claim<'a>],
    violations: &mut Vec<Violation>,
) -> State<'a> {
    let revision = claims[0].revision;
    let writer = claims.iter().find_map(|claim| claim.writer);
    // Ignore records that the writer cannot have produced; they are reported elsewhere.
    let proper = claims.iter().filter(|claim| claim.writer == writer);
    let mut proper = proper.filter_map(|claim| claim.seen);
    let seen = proper.next();
    let mut report = |kind, what: String, transactions: Vec<usize>| {
        let key = index.keys[key as usize];
        let text = format!("{key} at r{revision}: {what}{}", list(index, &transactions));
        violations.push(Violation { kind, transactions, text });
    };
    let others = claims.iter().filter_map(|claim| claim.writer);
    if let (Some(a), Some(b)) = (writer, others.clone().find(|other| Some(*other) != writer)) {
        let what = format!("{} and {} both wrote it", name(a), name(b));
        report(Kind::TwoWriters, what, vec![a, b]);
    }
    if let Some((a, record)) = seen
        && let Some((b, other)) = proper.find(|(_, other)| *other != record)
    {
        let what = format!("{} read {record}, {} read {other}", name(a), name(b));
        report(Kind::RecordsDisagree, what, vec![a, b]);
    }
    let effect = writer.and_then(|writer| index.effect(writer, key));
    if let (Some(effect), Some(writer), Some((reader, record))) = (effect, writer, seen)
        && effect.value == Some(&record.value[..])
        && let Some(reported) = effect.after.filter(|reported| *reported != record.version)
    {
        let what = format!("{} received v{reported}, {} read {record}", name(writer), name(reader));
        report(Kind::RecordsDisagree, what, vec![writer, reader]);
    }
    let is_present = effect.map_or(seen.is_some(), |effect| effect.value.is_some());
    let record = seen.map(|(_, record)| record).filter(|_| is_present);
    State { revision, is_exact: true, is_present, writer, record }
}

/// The timelines of all keys, by number.
pub fn timelines<'a>(
    index: &Index<'a>,
    evidence: &mut Evidence<'a>,
    violations: &mut Vec<Violation>,
) -> Vec<Timeline<'a>> {
    let mut maybe: Vec<Vec<usize>> = vec![vec![]; index.keys.len()];
    for (at, transaction) in index.history.transactions.iter().enumerate() {
        if transaction.outcome == Outcome::Aborted {
            continue;
        }
        for effect in index.effects(at) {
            if effect.changed != Some(false) && !evidence.is_placed(index, at, effect.key) {
                maybe[effect.key as usize].push(at);
            }
        }
    }
    let mut claims = std::mem::take(&mut evidence.claims);
    claims.sort_by_key(|claim| (claim.key, claim.revision));
    let mut rest = &claims[..];
    let mut all = vec![];
    for (key, maybe) in maybe.into_iter().enumerate() {
        let (these, others) = rest.split_at(rest.partition_point(|c| c.key == key as u32));
        rest = others;
        all.push(Timeline::new(index, key as u32, these, maybe, violations));
    }
    all
}
