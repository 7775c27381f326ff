//! Mutates valid inputs.
//!
//! Guarantees that all randomness comes from proptest, so a failing input is shrunk and printed.

use proptest::prelude::*;
use proptest::sample::Index;

/// A mutation of a byte string.
#[derive(Clone, Debug)]
pub enum Mutation {
    /// Flips one bit.
    Flip(Index, u8),
    /// Replaces a byte with a boundary value.
    Edge(Index, usize),
    /// Removes bytes.
    Remove(Index, usize),
    /// Duplicates bytes.
    Repeat(Index, usize),
    /// Inserts bytes.
    Insert(Index, Vec<u8>),
    /// Truncates the input.
    Cut(Index),
    /// Injects a huge number, encoded as a length.
    Announce(Index),
}

/// The values of [`Mutation::Edge`].
const EDGES: [u8; 8] = [0, 1, 2, 0x7f, 0x80, 0x81, 0xfe, 0xff];
/// 2^63 in the variable-length integer encoding used by postcard and WebAssembly.
const LARGEST: [u8; 10] = [0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x01];

/// Generates an arbitrary mutation.
pub fn mutation() -> impl Strategy<Value = Mutation> {
    let at = any::<Index>;
    let some = || prop::collection::vec(any::<u8>(), 1..12);
    prop_oneof![
        4 => (at(), 0..8u8).prop_map(|(at, bit)| Mutation::Flip(at, bit)),
        4 => (at(), 0..EDGES.len()).prop_map(|(at, edge)| Mutation::Edge(at, edge)),
        2 => (at(), 1..40usize).prop_map(|(at, bytes)| Mutation::Remove(at, bytes)),
        2 => (at(), 1..40usize).prop_map(|(at, bytes)| Mutation::Repeat(at, bytes)),
        2 => (at(), some()).prop_map(|(at, bytes)| Mutation::Insert(at, bytes)),
        1 => at().prop_map(Mutation::Cut),
        1 => at().prop_map(Mutation::Announce),
    ]
}

/// Picks one of the `valid` inputs and applies up to four mutations.
pub fn mutated(valid: Vec<Vec<u8>>) -> impl Strategy<Value = Vec<u8>> {
    let mutations = prop::collection::vec(mutation(), 1..=4);
    (prop::sample::select(valid), mutations).prop_map(|(mut bytes, mutations)| {
        for mutation in &mutations {
            mutation.apply(&mut bytes);
        }
        bytes
    })
}

impl Mutation {
    /// Applies this mutation to `bytes`.
    pub fn apply(&self, bytes: &mut Vec<u8>) {
        let length = bytes.len();
        let place = |at: &Index| at.index(length + 1);
        match self {
            Mutation::Flip(at, bit) if length > 0 => bytes[at.index(length)] ^= 1 << bit,
            Mutation::Edge(at, edge) if length > 0 => bytes[at.index(length)] = EDGES[*edge],
            Mutation::Flip(..) | Mutation::Edge(..) => {}
            Mutation::Remove(at, count) => {
                let start = place(at);
                bytes.drain(start..length.min(start + count));
            }
            Mutation::Repeat(at, count) => {
                let start = place(at);
                let part = bytes[start..length.min(start + count)].to_vec();
                bytes.splice(start..start, part);
            }
            Mutation::Insert(at, some) => {
                let start = place(at);
                bytes.splice(start..start, some.iter().copied());
            }
            Mutation::Cut(at) => bytes.truncate(place(at)),
            Mutation::Announce(at) => {
                let start = place(at);
                bytes.splice(start..length.min(start + 1), LARGEST);
            }
        }
    }
}
