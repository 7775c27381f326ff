//! The latest digests in a shard's hash chain, for comparison with other replicas.
//!
//! Guarantees bounded memory use. Digests are added in order and only for applied entries, so two
//! replicas have the same digest at an index unless they have diverged. The ring buffer starts at
//! the entry where the state was opened or installed. Out of scope: the comparison (`aspen-node`).

use std::collections::VecDeque;

use aspen_core::digest::Digest;

/// Maximum number of digests kept in memory per shard. This covers two seconds of entries at the
/// highest measured write rate, so a check that runs every second can identify the exact entry at
/// which a replica diverged. An older divergence is still detected, but cannot be located exactly.
/// These digests use 512 KiB, so a node with many shards keeps fewer.
const DIGESTS_MAX: usize = 65_536;

/// The number of digests that a shard keeps with any memory budget. Replicas that are further apart
/// than this cannot compare their digests.
const DIGESTS_MIN: usize = 4096;

/// Digests of consecutive entries.
#[derive(Debug, Default)]
pub struct DigestRing {
    first: u64,
    digests: VecDeque<Digest>,
}

impl DigestRing {
    /// Creates a ring containing one entry's digest.
    pub fn starting(index: u64, digest: Digest) -> Self {
        Self { first: index, digests: VecDeque::from([digest]) }
    }

    /// Adds the digest for `index`, evicting the oldest digests to stay within `bytes_max`. If
    /// `index` does not directly follow the last index, the ring is cleared first.
    pub fn push(&mut self, index: u64, digest: Digest, bytes_max: usize) {
        if index != self.first + self.digests.len() as u64 {
            self.digests.clear();
        }
        if self.digests.is_empty() {
            self.first = index;
        }
        let limit = (bytes_max / size_of::<Digest>()).clamp(DIGESTS_MIN, DIGESTS_MAX);
        while self.digests.len() >= limit {
            self.digests.pop_front();
            self.first += 1;
        }
        self.digests.push_back(digest);
        self.digests.shrink_to(limit);
    }

    /// Returns the memory of the ring, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.digests.capacity() * size_of::<Digest>()
    }

    /// Returns the digest after entry `index`, if the ring still has it.
    pub fn get(&self, index: u64) -> Option<Digest> {
        let at = usize::try_from(index.checked_sub(self.first)?).ok()?;
        self.digests.get(at).copied()
    }

    /// Returns the first and last indexes in the ring.
    pub fn window(&self) -> Option<(u64, u64)> {
        let last = (self.digests.len() as u64).checked_sub(1)?;
        Some((self.first, self.first + last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(index: u64) -> Digest {
        Digest::new(index * 31)
    }

    #[test]
    fn storage_only_the_latest_digests_are_retained() {
        let mut ring = DigestRing::default();
        assert_eq!((ring.window(), ring.get(0)), (None, None));
        let last = DIGESTS_MAX as u64 + 100;
        for index in 1..=last {
            ring.push(index, digest(index), usize::MAX);
        }
        assert_eq!(ring.window(), Some((101, last)));
        assert_eq!(ring.digests.len(), DIGESTS_MAX);
        let of = |index| ring.get(index);
        assert_eq!([of(0), of(100), of(last + 1)], [None; 3]);
        assert_eq!([of(101), of(last)], [Some(digest(101)), Some(digest(last))]);

        // The replica's share of the memory has shrunk.
        ring.push(last + 1, digest(last + 1), 40_000);
        assert_eq!(ring.window(), Some((last + 2 - 5_000, last + 1)));
        assert_eq!(ring.memory_bytes(), 40_000);
    }

    #[test]
    fn storage_digests_restart_after_a_gap() {
        let mut ring = DigestRing::starting(7, digest(7));
        ring.push(8, digest(8), 0);
        assert_eq!(ring.window(), Some((7, 8)));
        ring.push(20, digest(20), 0);
        assert_eq!((ring.window(), ring.get(8)), (Some((20, 20)), None));
    }
}
