//! The digest: a chained hash of everything a shard has applied, used to detect divergence.
//!
//! Guarantees that replicas with equal digests at an index computed the same outcomes, write sets
//! and fuel for every entry up to it, barring a collision (probability 2^-64). Uses SeaHash seeded
//! with the previous digest. It is fast and portable but not cryptographic; an attacker would have
//! to control a replica to exploit this. Each part is hashed with its length, so boundaries are
//! unambiguous.

use std::fmt;

use seahash::State;
use serde::{Deserialize, Serialize};

/// The value of the hash chain after an entry. Its initial value is zero.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest(u64);

impl Digest {
    /// Wraps a stored digest.
    pub const fn new(digest: u64) -> Self {
        Self(digest)
    }

    pub const fn get(self) -> u64 {
        self.0
    }
}

/// Formats the digest as 16 hex digits.
impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// Collects the parts of one entry and returns the next digest of the chain.
pub struct DigestBuilder(State);

impl DigestBuilder {
    /// Starts from the previous entry's digest.
    pub fn after(previous: Digest) -> Self {
        let b = 0x9e37_79b9_7f4a_7c15;
        let c = 0xc2b2_ae3d_27d4_eb4f;
        let d = 0x1656_67b1_9e37_79f9;
        Self(State::new(previous.0, b, c, d))
    }

    /// Adds a byte string and its length to the digest.
    pub fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.number(seahash::hash(bytes)).number(bytes.len() as u64)
    }

    /// Adds a number to the digest.
    pub fn number(&mut self, number: u64) -> &mut Self {
        self.0.push(number);
        self
    }

    /// Returns the new digest, which covers all parts added so far.
    pub fn finish(&self) -> Digest {
        Digest(self.0.clone().finalize())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn part_boundaries_affect_the_digest() {
        let of = |parts: &[&[u8]]| {
            let mut builder = DigestBuilder::after(Digest::default());
            parts.iter().for_each(|part| {
                builder.bytes(part);
            });
            builder.finish()
        };
        assert_ne!(of(&[b"ab", b"c"]), of(&[b"a", b"bc"]));
        assert_ne!(of(&[b"", b"a"]), of(&[b"a", b""]));
    }

    /// Changing the hash would make the replicas of a running cluster report divergence.
    #[test]
    fn chain_is_pinned() {
        let first = DigestBuilder::after(Digest::default()).bytes(b"aspen").number(7).finish();
        let second = DigestBuilder::after(first).finish();
        assert_eq!([first.get(), second.get()], [16565356030184120547, 18115942921765245743]);
    }
}
