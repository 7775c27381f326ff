//! The ordered pairs and triples of actions that have run directly after each other.

use std::collections::BTreeSet;
use std::fmt;

use super::action::Action;

/// The most missing pairs that a report names.
const LISTED_MAX: usize = 40;

/// The coverage of a set of runs.
#[derive(Clone, Debug, Default)]
pub struct Coverage {
    pairs: BTreeSet<[Action; 2]>,
    triples: BTreeSet<[Action; 3]>,
}

impl Coverage {
    /// Counts the actions that one run has performed, in their order.
    pub fn add(&mut self, actions: &[Action]) {
        self.pairs.extend(actions.array_windows::<2>());
        self.triples.extend(actions.array_windows::<3>());
    }

    pub fn is_empty(&self) -> bool {
        self.pairs.is_empty()
    }

    pub fn missing_pairs(&self) -> Vec<[Action; 2]> {
        let mut missing = vec![];
        for first in Action::ALL {
            missing.extend(Action::ALL.iter().map(|second| [*first, *second]));
        }
        missing.retain(|pair| !self.pairs.contains(pair));
        missing
    }

    /// Returns every covered pair and triple, one on each line.
    pub fn list(&self) -> String {
        let pairs = self.pairs.iter().map(|pair| &pair[..]);
        let all = pairs.chain(self.triples.iter().map(|triple| &triple[..]));
        all.map(|actions| names(actions) + "\n").collect()
    }
}

fn names(actions: &[Action]) -> String {
    Vec::from_iter(actions.iter().map(|action| action.name())).join(",")
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = Action::ALL.len();
        write!(f, "{} of {} ordered pairs of actions, ", self.pairs.len(), count.pow(2))?;
        write!(f, "{} of {} triples", self.triples.len(), count.pow(3))?;
        let missing = self.missing_pairs();
        if (1..=LISTED_MAX).contains(&missing.len()) {
            let listed: Vec<String> = missing.iter().map(|pair| names(pair)).collect();
            write!(f, "; missing: {}", listed.join(" "))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lifecycle::Sequence;

    #[test]
    fn only_consecutive_actions_of_one_run_are_covered() {
        let mut coverage = Coverage::default();
        coverage.add(&[Action::Grow, Action::Crash, Action::Heal]);
        coverage.add(&[Action::Lag]);
        assert_eq!(coverage.list(), "grow,crash\ncrash,heal\ngrow,crash,heal\n");
        assert!(coverage.missing_pairs().contains(&[Action::Grow, Action::Heal]));
    }

    #[test]
    fn thousand_seeds_draw_every_ordered_pair() {
        let mut coverage = Coverage::default();
        for seed in 0..1_000 {
            let steps = Sequence::draw(seed, &[]).0;
            coverage.add(&Vec::from_iter(steps.iter().map(|step| step.action)));
        }
        assert!(coverage.missing_pairs().is_empty(), "{coverage}");
    }
}
