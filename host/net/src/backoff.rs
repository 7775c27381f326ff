//! Exponential backoff between retries.
//!
//! Guarantees a deterministic sequence of delays: first, 2 x first, 4 x first, ... up to the
//! maximum. Out of scope: sleeping and jitter. The caller adds jitter, so that the simulator
//! controls all randomness.

use std::time::Duration;

/// The backoff state of one retry loop.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    next: Duration,
    longest: Duration,
}

impl Backoff {
    /// Starts with a delay of `first`, which must not exceed `longest`.
    pub const fn new(first: Duration, longest: Duration) -> Self {
        Self { next: first, longest }
    }

    /// Returns the next delay without advancing the backoff.
    pub const fn peek(&self) -> Duration {
        self.next
    }

    /// Returns the next delay and doubles the following one, up to the maximum.
    pub fn pause(&mut self) -> Duration {
        let pause = self.next;
        self.next = (pause * 2).min(self.longest);
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_up_to_the_maximum() {
        let mut backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(12));
        assert_eq!(backoff.peek().as_millis(), 5);
        let pauses = [backoff.pause(), backoff.pause(), backoff.pause(), backoff.pause()];
        assert_eq!(pauses.map(|pause| pause.as_millis()), [5, 10, 12, 12]);
    }
}
