//! Wire frames from malicious streams: random, mutated, truncated, or with huge declared lengths.
//!
//! Each stream yields frames or a typed error regardless of how it is split into chunks, without
//! panicking or allocating for declared data that never arrives.

use aspen_fuzz::{allocated, mutated};
use aspen_net::limits::{FRAME_BYTES_MAX, HELLO_BYTES_MAX, READ_BYTES};
use aspen_net::{Frame, FrameDecoder, FrameError, FrameKind, encode_frames};
use bytes::{BufMut, Bytes};
use proptest::prelude::*;

const KINDS: [FrameKind; 8] = [
    FrameKind::Hello,
    FrameKind::Welcome,
    FrameKind::Request,
    FrameKind::Response,
    FrameKind::Failure,
    FrameKind::KeepAlive,
    FrameKind::Receiving,
    FrameKind::Replying,
];

/// Returns valid streams, like those that a peer sends.
fn valid() -> Vec<Vec<u8>> {
    let frame = |(at, kind): (usize, FrameKind)| {
        let body = Bytes::from(vec![at as u8; [1, 0, 40, 300, 1, 0, 0, 0][at]]);
        Frame { id: at as u64, kind, body }
    };
    let frames: Vec<Frame> = KINDS.into_iter().enumerate().map(frame).collect();
    let all = encode_frames(frames.clone()).concat();
    frames.into_iter().map(|frame| encode_frames([frame]).concat()).chain([all]).collect()
}

/// Returns the frames of a chunked stream and its terminating error, if any.
fn decode(bytes: &[u8], portion: usize, limit: usize) -> (Vec<Frame>, Option<FrameError>) {
    let mut decoder = FrameDecoder::new(limit);
    let mut frames = vec![];
    for portion in bytes.chunks(portion) {
        decoder.space().put_slice(portion);
        loop {
            match decoder.next() {
                Ok(Some(frame)) => frames.push(frame),
                Ok(None) => break,
                Err(error) => return (frames, Some(error)),
            }
        }
    }
    (frames, None)
}

/// Decodes in chunks and checks the guarantees that hold for every stream.
fn check(bytes: &[u8], portion: usize) -> Result<(), TestCaseError> {
    for limit in [HELLO_BYTES_MAX, FRAME_BYTES_MAX] {
        let (asked, (frames, error)) = allocated(|| decode(bytes, portion, limit));
        let (whole, whole_error) = decode(bytes, bytes.len().max(1), limit);
        prop_assert_eq!((&frames, &error), (&whole, &whole_error));
        // In the worst case, decoding allocates one buffer block per chunk plus a copy of the
        // input.
        let bound = (4 + bytes.len().div_ceil(portion)) * 2 * (READ_BYTES + bytes.len());
        prop_assert!(asked <= bound, "{asked} bytes asked for, {} received", bytes.len());
        let again = encode_frames(frames.clone()).concat();
        prop_assert!(bytes.starts_with(&again), "a frame is what was sent");
        prop_assert!(frames.iter().all(|frame| frame.body.len() < limit));
    }
    Ok(())
}

proptest! {
    #![proptest_config(aspen_fuzz::cases(50_000))]

    #[test]
    fn fuzz_frames_random_streams_end_in_frames_or_errors(
        bytes in prop::collection::vec(any::<u8>(), 0..200),
        portion in 1..60usize,
    ) {
        check(&bytes, portion)?;
    }

    #[test]
    fn fuzz_frames_mutated_streams_end_in_frames_or_errors(
        bytes in mutated(valid()),
        portion in 1..60usize,
    ) {
        check(&bytes, portion)?;
    }

    /// An arbitrary length prefix, followed by a valid kind and a few bytes.
    #[test]
    fn fuzz_frames_declared_lengths_allocate_nothing(
        length in prop_oneof![any::<u32>(), 0..64u32, 8_388_500..8_388_700u32],
        kind in prop::sample::select(KINDS.to_vec()),
        body in prop::collection::vec(any::<u8>(), 0..40),
    ) {
        let id = [0; 8];
        let bytes = [&length.to_be_bytes()[..], &id, &[kind as u8], &body].concat();
        check(&bytes, 7)?;
        let (frames, error) = decode(&bytes, 7, FRAME_BYTES_MAX);
        let claimed = length as usize + 4;
        if claimed > FRAME_BYTES_MAX {
            let limit = FRAME_BYTES_MAX;
            prop_assert_eq!(error, Some(FrameError::TooLong { bytes: claimed, limit }));
        } else if claimed < 13 {
            prop_assert_eq!(error, Some(FrameError::TooShort { bytes: claimed }));
        } else if claimed > bytes.len() {
            prop_assert_eq!((frames, error), (vec![], None));
        }
    }
}
