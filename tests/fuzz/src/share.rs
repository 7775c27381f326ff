//! Partitions seeds, injected bugs and fuzz cases among several test runs.
//!
//! Each run covers one subset, called a share, which the hash of the Git commit selects. Guarantees
//! that the shares together cover each seed and bug exactly once, and that a commit always gets the
//! same share, even in a shallow clone. Out of scope: the list of seeds and bugs
//! (`tests/tests/simulation.rs`).

use std::fmt;
use std::ops::Range;
use std::process::Command;
use std::str::FromStr;

/// The number of runs needed to cover all seeds and bugs. With twelve, each run spends a minute or
/// two on seeds and runs each scenario once.
pub const SHARES: u64 = 12;

/// The environment variable that selects the share: `2/3` is the second of three, and `1/1` is
/// everything.
const VARIABLE: &str = "ASPEN_SHARE";

/// One of several equal subsets of the seeds and injected bugs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share {
    /// The zero-based index of this part.
    index: u64,
    /// The total number of parts.
    of: u64,
}

impl Share {
    /// The share that covers all seeds and bugs.
    pub const ALL: Share = Share { index: 0, of: 1 };

    /// Returns the share selected by the environment or, by default, by the current Git commit.
    ///
    /// # Panics
    /// If `ASPEN_SHARE` is set and is not of the form `k/n`.
    #[expect(clippy::panic, reason = "a test fails by a panic")]
    pub fn of_this_run() -> Share {
        match std::env::var(VARIABLE) {
            Ok(text) => text.parse().unwrap_or_else(|error| panic!("{VARIABLE}: {error}")),
            Err(_) => Share::of_commit(commit_hash().unwrap_or(0)),
        }
    }

    /// Returns the share for a commit.
    fn of_commit(hash: u64) -> Share {
        Share { index: hash % SHARES, of: SHARES }
    }

    /// Returns this share's contiguous part of a range. Part sizes differ by at most one.
    pub fn range(self, all: Range<u64>) -> Range<u64> {
        let count = all.end - all.start;
        let start = |index: u64| all.start + count * index / self.of;
        start(self.index)..start(self.index + 1)
    }

    /// Returns how many of `all` random cases this share runs. Each share runs at least one.
    pub fn cases(self, all: u32) -> u32 {
        u64::from(all).div_ceil(self.of) as u32
    }

    /// Returns true if the list item at index `position` belongs to this share.
    pub fn has(self, position: usize) -> bool {
        position as u64 % self.of == self.index
    }

    /// Returns the environment variable assignment that makes `make test` and `make sim` run
    /// this share, such as `ASPEN_SHARE=2/3`.
    pub fn variable(self) -> String {
        format!("{VARIABLE}={self}")
    }
}

impl fmt::Display for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.index + 1, self.of)
    }
}

impl FromStr for Share {
    type Err = String;

    fn from_str(text: &str) -> Result<Share, String> {
        let error = || format!("invalid share {text}; use 2/3 for the second of three");
        let (k, n) = text.split_once('/').ok_or_else(error)?;
        let number = |text: &str| text.parse::<u64>().map_err(|_| error());
        let (k, n) = (number(k)?, number(n)?);
        if !(1..=n).contains(&k) {
            return Err(error());
        }
        Ok(Share { index: k - 1, of: n })
    }
}

/// Returns the first 32 bits of the current commit's hash, or `None` in a source archive.
fn commit_hash() -> Option<u64> {
    let mut git = Command::new("git");
    let output = git.current_dir(env!("CARGO_MANIFEST_DIR")).args(["rev-parse", "HEAD"]).output();
    u64::from_str_radix(str::from_utf8(output.ok()?.stdout.get(..8)?).ok()?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_cover_everything_once() {
        for count in [1, 2, 12, 40, 150] {
            let shares = (900..900 + SHARES).map(Share::of_commit);
            let mut all: Vec<u64> = shares.flat_map(|share| share.range(1..1 + count)).collect();
            all.sort_unstable();
            assert!(all.into_iter().eq(1..1 + count), "{count} seeds");
        }
        for position in 0..14 {
            let takers = (900..900 + SHARES).filter(|n| Share::of_commit(*n).has(position));
            assert_eq!(takers.count(), 1, "bug {position}");
        }
    }

    #[test]
    fn shares_run_at_least_all_cases_together() {
        let share = Share::of_commit(7);
        assert_eq!([1, 12, 13, 60_000].map(|all| share.cases(all)), [1, 1, 2, 5_000]);
        assert_eq!(Share::ALL.cases(60_000), 60_000);
    }

    #[test]
    fn share_round_trips_through_text() {
        for text in ["1/1", "2/3", "3/3"] {
            assert_eq!(text.parse::<Share>().unwrap().to_string(), text);
        }
        for text in ["", "3", "0/3", "4/3", "1/0", "a/b"] {
            assert!(text.parse::<Share>().is_err(), "{text}");
        }
        assert_eq!("1/1".parse(), Ok(Share::ALL));
    }
}
