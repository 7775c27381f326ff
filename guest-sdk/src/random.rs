//! Deterministic randomness derived from the log entry's seed, identical on every replica.
//!
//! Guarantees different bytes for each draw and each call: every call has its own seed, and its
//! timestamp is mixed in. `rand`, `uuid` and other users of `getrandom` work in functions, because
//! `aspen build` detects that crate and routes it to [`fill`]. In native tests, `getrandom` uses
//! the operating system instead. Out of scope: secrets, since anyone who can read the log can
//! compute these bytes.

#![allow(unsafe_code, reason = "implements the backend of getrandom")]

use crate::{context, imports};

/// Fills `bytes` with pseudorandom data.
pub fn fill(bytes: &mut [u8]) {
    let (seed, time) = (context::seed(), context::time_ms());
    for part in bytes.chunks_mut(size_of::<u64>()) {
        let word = mix(mix(seed.wrapping_add(imports::draw().wrapping_mul(STEP))) ^ time);
        part.copy_from_slice(&word.to_le_bytes()[..part.len()]);
    }
}

/// Returns a new UUID of version 4, from [`fill`].
pub fn uuid() -> aspen_tables::uuid::Uuid {
    let mut bytes = [0; 16];
    fill(&mut bytes);
    aspen_tables::uuid::Builder::from_random_bytes(bytes).into_uuid()
}

/// The SplitMix64 increment, which makes consecutive states differ in half their bits.
const STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// The SplitMix64 mixing function. Distinct inputs produce distinct outputs.
fn mix(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

/// Defines custom `getrandom` backends in the function's crate, only for the linked versions that
/// `aspen build` detects.
#[doc(hidden)]
#[macro_export]
macro_rules! seed_getrandom {
    () => {
        /// For versions 0.3 and later, which treat the result as an error code (0 is success).
        #[cfg(aspen_getrandom = "0.3")]
        #[unsafe(no_mangle)]
        unsafe extern "Rust" fn __getrandom_v03_custom(
            to: *mut u8,
            bytes: usize,
        ) -> Result<(), ::core::num::NonZeroI32> {
            // SAFETY: the caller passes memory that it may write, and all of it is written.
            unsafe { $crate::random::fill_raw(to, bytes) };
            Ok(())
        }

        #[cfg(aspen_getrandom = "0.2")]
        #[unsafe(no_mangle)]
        unsafe extern "Rust" fn __getrandom_custom(to: *mut u8, bytes: usize) -> u32 {
            // SAFETY: as above.
            unsafe { $crate::random::fill_raw(to, bytes) };
            0
        }
    };
}

/// Fills possibly uninitialized memory.
///
/// # Safety
/// `to` must be valid for writes of `bytes` bytes.
#[doc(hidden)]
pub unsafe fn fill_raw(to: *mut u8, bytes: usize) {
    // SAFETY: the caller guarantees that the memory is writable; zeroing initializes it.
    let bytes = unsafe {
        to.write_bytes(0, bytes);
        core::slice::from_raw_parts_mut(to, bytes)
    };
    fill(bytes);
}

#[cfg(test)]
mod tests {
    use super::fill;
    use crate::store;
    use crate::testing::Harness;

    #[test]
    fn randomness_depends_only_on_the_entry() {
        let drawn = |shard: &mut Harness| {
            shard.run(|| {
                let mut bytes = [[0; 16]; 2];
                bytes.iter_mut().for_each(|bytes| fill(bytes));
                store::put("drawn", bytes[0]);
                bytes
            })
        };
        let mut shard = Harness::new();
        let first = drawn(&mut shard);
        assert_ne!(first[0], first[1], "a draw does not repeat another of its call");
        assert_eq!(first, drawn(&mut Harness::new()), "the same entry again");
        let mut seen = vec![first, drawn(&mut shard)];
        seen.push(drawn(shard.set_seed(0).set_time(1)));
        seen.push(drawn(shard.set_seed(7)));
        let mut seen = seen.concat();
        seen.sort();
        seen.dedup();
        assert_eq!(seen.len(), 8);
        let mut odd = [0; 13];
        Harness::new().run(|| fill(&mut odd));
        assert_eq!(odd[..], first.concat()[..13]);
    }

    #[test]
    fn cross_shard_call_generates_random_numbers() {
        let mut drawn = [[0; 8]; 2];
        Harness::new().run(|| fill(&mut drawn[0]));
        Harness::new().cross_shard().run(|| fill(&mut drawn[1]));
        assert_eq!(drawn[0], drawn[1]);
    }
}
