//! Fuzzes batches: each decodes to the declared number of entries or a typed error.

use aspen_core::entry::{Entry, EntryBatch, decode_batch, entry_count};
use aspen_fuzz::{allocated, mutated};
use proptest::prelude::*;

use crate::fuzz::codec::{ALLOC_BYTES_MAX, entries};

fn valid() -> Vec<Vec<u8>> {
    let batched = |entries: &[Entry]| {
        let mut batch = EntryBatch::default();
        entries.iter().for_each(|entry| batch.push(entry));
        batch.finish().to_vec()
    };
    entries().windows(3).map(batched).collect()
}

proptest! {
    #![proptest_config(aspen_fuzz::cases(20_000))]

    #[test]
    fn fuzz_mutated_batches(bytes in mutated(valid())) {
        let (asked, unpacked) = allocated(|| decode_batch(&bytes));
        prop_assert!(asked <= ALLOC_BYTES_MAX, "{asked} bytes asked for, {} there", bytes.len());
        prop_assert!(unpacked.ok().is_none_or(|entries| entries.len() == entry_count(&bytes)));
    }
}
