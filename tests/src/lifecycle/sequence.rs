//! A sequence of actions: how a seed draws it, how it is written, and how a failure shrinks it.
//!
//! ```text
//! shrink:3+5000,restore:0+300,grow:1+0      ACTION:VARIANT+MILLISECONDS until the next step
//! ```

use std::fmt;
use std::str::FromStr;

use super::action::Action;
use crate::history::Choices;

/// The number of steps that a seed draws.
const STEPS: usize = 16;

/// The number of kinds of action in most sequences. A sequence with few kinds reaches deeper states
/// ("swarm testing": Groce et al., ISSTA 2012).
const SWARM_ACTIONS: usize = 8;

/// The pauses after a step. A reshard or a migration takes one or two seconds, so most pauses end
/// in the middle of it.
const PAUSES_MS: [u64; 6] = [0, 50, 200, 500, 1_500, 4_000];

/// An action and the pause that follows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    pub action: Action,
    /// Selects the action's node, shard count or other argument.
    pub variant: u8,
    pub pause_ms: u64,
}

/// The steps of one run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sequence(pub Vec<Step>);

impl Sequence {
    /// Draws a sequence from `allowed`, or from a subset of all actions if that is empty.
    pub fn draw(seed: u64, allowed: &[Action]) -> Sequence {
        let mut choices = Choices::new(seed ^ 0x11fe);
        let mut actions = allowed.to_vec();
        if actions.is_empty() && choices.below(4) == 0 {
            actions = Action::ALL.to_vec();
        } else if actions.is_empty() {
            actions = (0..SWARM_ACTIONS).map(|_| pick(Action::ALL, &mut choices)).collect();
        }

        let mut steps = vec![];
        for _ in 0..STEPS {
            let action = pick(&actions, &mut choices);
            let variant = choices.below(240) as u8;
            steps.push(Step { action, variant, pause_ms: pick(&PAUSES_MS, &mut choices) });
        }
        Sequence(steps)
    }

    /// Removes steps for as long as the rest still `fails`, in halves first and one by one last
    /// (Zeller and Hildebrandt, "Simplifying and Isolating Failure-Inducing Input", 2002).
    pub fn shrink(mut self, mut fails: impl FnMut(&Sequence) -> bool) -> Sequence {
        let mut size = self.0.len().div_ceil(2).max(1);
        loop {
            let before = self.0.len();
            let mut end = before;
            while end > 0 {
                let start = end.saturating_sub(size);
                let candidate = Sequence([&self.0[..start], &self.0[end..]].concat());
                if fails(&candidate) {
                    self = candidate;
                }
                end = start;
            }
            if size == 1 && self.0.len() == before {
                return self;
            }
            size = size.div_ceil(2);
        }
    }
}

fn pick<T: Copy>(all: &[T], choices: &mut Choices) -> T {
    all[choices.below(all.len() as u64) as usize]
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}+{}", self.action.name(), self.variant, self.pause_ms)
    }
}

impl FromStr for Step {
    type Err = String;

    fn from_str(text: &str) -> Result<Step, String> {
        let malformed = || format!("{text:?} is not a step such as grow:1+500");
        let (action, rest) = text.split_once(':').ok_or_else(malformed)?;
        let (variant, pause_ms) = rest.split_once('+').ok_or_else(malformed)?;
        Ok(Step {
            action: Action::named(action)?,
            variant: variant.parse().map_err(|_| malformed())?,
            pause_ms: pause_ms.parse().map_err(|_| malformed())?,
        })
    }
}

impl fmt::Display for Sequence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str("none");
        }
        let steps: Vec<String> = self.0.iter().map(Step::to_string).collect();
        f.write_str(&steps.join(","))
    }
}

impl FromStr for Sequence {
    type Err = String;

    fn from_str(text: &str) -> Result<Sequence, String> {
        if text == "none" {
            return Ok(Sequence::default());
        }
        text.split(',').map(str::parse).collect::<Result<_, _>>().map(Sequence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequence_round_trips_through_its_text() {
        for sequence in (0..20).map(|seed| Sequence::draw(seed, &[])).chain([Sequence::default()]) {
            assert_eq!(sequence.to_string().parse(), Ok(sequence));
        }
        for wrong in ["", "grow", "grow:1", "grow:256+0", "explode:1+0", "grow:1+0,"] {
            assert!(wrong.parse::<Sequence>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn failure_shrinks_to_the_steps_that_cause_it() {
        let cause = [Action::Shrink, Action::Restore, Action::Grow];
        let fails = |sequence: &Sequence| {
            let mut actions = sequence.0.iter().map(|step| step.action);
            cause.iter().all(|wanted| actions.any(|action| action == *wanted))
        };
        let failing = (0..1_000).map(|seed| Sequence::draw(seed, &[])).filter(fails);
        let shrunk: Vec<Sequence> = failing.map(|sequence| sequence.shrink(fails)).collect();
        assert!(!shrunk.is_empty());
        for sequence in shrunk {
            assert_eq!(Vec::from_iter(sequence.0.iter().map(|step| step.action)), cause);
        }
    }
}
