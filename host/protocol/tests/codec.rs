//! Malformed messages are errors. Out of scope: the encodings, which `tests/golden` freezes.

use aspen_core::codec::{decode, encode};
use aspen_core::entry::Entry;
use aspen_core::ids::ShardId;
use aspen_core::key::Key;
use aspen_protocol::{Consistency, Request, Response};
use proptest::prelude::*;

#[test]
fn key_over_its_limit_cannot_be_smuggled_in() {
    let shard = ShardId::new(0);
    let keys = vec![Key::try_from(&*"k".repeat(1024)).unwrap()];
    let consistency = Consistency::Linearizable;
    let good = encode(&Request::Get { shard, keys, reads: vec![], consistency });
    assert!(decode::<Request>(&good).is_ok());
    // Make the key one byte longer by updating its length prefix and inserting a byte.
    let mut bad = good.to_vec();
    bad[4] += 1;
    bad.insert(6, b'k');
    assert!(decode::<Request>(&bad).is_err());
}

proptest! {
    /// Arbitrary input decodes to an error or to a message that can be re-encoded.
    #[test]
    fn random_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
        // Prepend the format byte, which is the entire encoding of an empty message.
        let bytes = [&encode(&())[..], &bytes].concat();
        if let Ok(request) = decode::<Request>(&bytes) {
            prop_assert_eq!(decode::<Request>(&encode(&request)).unwrap(), request);
        }
        let _ = decode::<Response>(&bytes);
        let _ = decode::<Entry>(&bytes);
        let _ = aspen_core::val::decode_vals(&bytes.into());
    }
}
