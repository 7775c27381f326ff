//! Frames: the wire format of requests and replies on a byte stream.
//!
//! ```text
//! | length u32 | id u64 | kind u8 | body ... |   big endian; length excludes its own 4 bytes
//! ```
//!
//! The dialing peer sends `Hello` (body: one purpose byte) and receives `Welcome`, or the
//! connection is closed with a reason. Each subsequent `Request` gets a `Response` or `Failure`
//! with the same id, in any order. While a request is unanswered, the accepting peer also sends
//! `KeepAlive` frames.
//!
//! Requests may follow the `Hello` immediately. They are executed only if the peer is admitted.
//!
//! A request or response above `SMALL_BODY_BYTES_MAX` travels on its sender's bulk stream, and all
//! other frames on the main stream. `Receiving` and `Replying` let the requester distinguish a slow
//! transfer from a stalled one.
//!
//! Multiple frames share a single write ([`encode_frames`]) or read ([`FrameDecoder`]). A body is a
//! slice of its read buffer. The decoder accepts chunks of any size and never allocates much more
//! than it has received, regardless of the length that a header declares.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use snafu::{OptionExt, Snafu, ensure};

use crate::limits::{FRAME_HEADER_BYTES, READ_BYTES};

/// Bodies up to this size are coalesced before writing; larger ones are passed to QUIC without
/// copying. Copying 4 KiB is cheaper than passing an extra chunk to QUIC.
const COALESCE_BYTES_MAX: usize = 4 << 10;

const LENGTH_BYTES: usize = 4;

/// Buffer space that is enough for a typical small frame.
const SPARE_BYTES: usize = 512;

/// One frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// The request ID, which the requester chooses and the responder echoes. It is 0 in handshake
    /// and keep-alive frames.
    pub id: u64,
    /// Determines how the body is interpreted.
    pub kind: FrameKind,
    /// The payload.
    pub body: Bytes,
}

/// The frame type. The discriminants are part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum FrameKind {
    /// First frame from the dialing peer; its body is a purpose byte.
    Hello = 1,
    /// First frame from the accepting peer; it has no body. Requests may follow.
    Welcome = 2,
    Request = 3,
    /// The reply to a request.
    Response = 4,
    /// No reply will be sent; the body is a one-byte reason code.
    Failure = 5,
    /// Shows that the accepting peer is still handling requests; it has no body.
    KeepAlive = 6,
    /// More bytes of this request have arrived; the frame has no body.
    Receiving = 7,
    /// The reply to this request is queued on the bulk stream; the frame has no body.
    Replying = 8,
}

/// A malformed frame. The stream is unusable afterward.
#[derive(Debug, Snafu, Clone, PartialEq, Eq)]
#[snafu(visibility(pub(crate)))]
pub enum FrameError {
    /// The declared length exceeds the limit.
    #[snafu(display("frame is {bytes} bytes; the limit is {limit}"))]
    TooLong {
        /// Declared size, including the length field.
        bytes: usize,
        /// The maximum frame size at this point in the stream.
        limit: usize,
    },
    /// The declared length is shorter than a header.
    #[snafu(display("frame is {bytes} bytes, shorter than its header"))]
    TooShort {
        /// Declared size, including the length field.
        bytes: usize,
    },
    /// The frame kind is unknown.
    #[snafu(display("unknown frame kind {kind}"))]
    UnknownKind {
        /// The unrecognized kind byte.
        kind: u8,
    },
    /// The frame kind is valid but unexpected at this point.
    #[snafu(display("unexpected {kind:?} frame"))]
    OutOfPlace {
        /// The kind of frame that was received.
        kind: FrameKind,
    },
    /// The hello frame specifies an invalid purpose, or a purpose that the negotiated protocol does
    /// not support.
    #[snafu(display("hello frame has an unknown connection purpose"))]
    Purpose,
}

/// Turns a stream of bytes into frames.
#[derive(Debug)]
pub struct FrameDecoder {
    buffer: BytesMut,
    frame_bytes_max: usize,
}

/// Encodes frames for one write. Small frames are coalesced; large bodies get separate chunks.
pub fn encode_frames(frames: impl IntoIterator<Item = Frame>) -> Vec<Bytes> {
    let mut chunks = Vec::new();
    let mut small = BytesMut::with_capacity(SPARE_BYTES);
    for frame in frames {
        let length = FRAME_HEADER_BYTES - LENGTH_BYTES + frame.body.len();
        small.put_u32(u32::try_from(length).expect("bodies are checked against REPLY_BYTES_MAX"));
        small.put_u64(frame.id);
        small.put_u8(frame.kind as u8);
        if frame.body.len() <= COALESCE_BYTES_MAX {
            small.put(frame.body);
        } else {
            chunks.push(small.split().freeze());
            chunks.push(frame.body);
        }
    }
    if !small.is_empty() {
        chunks.push(small.freeze());
    }
    chunks
}

impl FrameDecoder {
    /// Creates a decoder that starts at a frame boundary and accepts frames of up to
    /// `frame_bytes_max` bytes.
    pub fn new(frame_bytes_max: usize) -> Self {
        Self { buffer: BytesMut::new(), frame_bytes_max }
    }

    /// Changes the size limit for frames that have not been decoded yet.
    pub fn set_limit(&mut self, frame_bytes_max: usize) {
        self.frame_bytes_max = frame_bytes_max;
    }

    /// Returns the buffer for incoming bytes, with spare capacity reserved. Capacity doubles as a
    /// large frame arrives, so merely declaring a large length costs no memory.
    pub fn space(&mut self) -> &mut BytesMut {
        let claimed = self.length().unwrap_or(0).min(self.frame_bytes_max);
        let missing = claimed.saturating_sub(self.buffer.len());
        let ceiling = self.buffer.len().max(READ_BYTES);
        if self.buffer.capacity() - self.buffer.len() < missing.clamp(SPARE_BYTES, ceiling) {
            self.buffer.reserve(missing.clamp(READ_BYTES, ceiling));
        }
        &mut self.buffer
    }

    /// Returns the next complete frame, or `None` if more bytes are needed.
    #[expect(clippy::should_implement_trait, reason = "fallible, and more bytes may come later")]
    pub fn next(&mut self) -> Result<Option<Frame>, FrameError> {
        let Some(bytes) = self.length() else {
            return Ok(None);
        };
        ensure!(bytes >= FRAME_HEADER_BYTES, TooShortSnafu { bytes });
        ensure!(bytes <= self.frame_bytes_max, TooLongSnafu { bytes, limit: self.frame_bytes_max });
        if self.buffer.len() < FRAME_HEADER_BYTES {
            return Ok(None);
        }
        let kind = self.buffer[FRAME_HEADER_BYTES - 1];
        let kind = FrameKind::from_byte(kind).context(UnknownKindSnafu { kind })?;
        if self.buffer.len() < bytes {
            return Ok(None);
        }
        let mut body = self.buffer.split_to(bytes).freeze();
        body.advance(LENGTH_BYTES);
        let id = body.get_u64();
        body.advance(1);
        Ok(Some(Frame { id, kind, body }))
    }

    /// Returns the ID of the next frame, once that field has arrived.
    pub fn next_id(&self) -> Option<u64> {
        self.buffer.get(LENGTH_BYTES..)?.first_chunk().copied().map(u64::from_be_bytes)
    }

    /// Returns the size of the next frame, including the length field, once that field has arrived.
    fn length(&self) -> Option<usize> {
        let word = self.buffer.first_chunk::<LENGTH_BYTES>()?;
        Some(LENGTH_BYTES + u32::from_be_bytes(*word) as usize)
    }
}

impl FrameKind {
    fn from_byte(byte: u8) -> Option<Self> {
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
        KINDS.into_iter().find(|kind| *kind as u8 == byte)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::limits::FRAME_BYTES_MAX;

    fn frame(id: u64, kind: FrameKind, body: &[u8]) -> Frame {
        Frame { id, kind, body: Bytes::copy_from_slice(body) }
    }

    fn bytes_of(frames: &[Frame]) -> Vec<u8> {
        encode_frames(frames.iter().cloned()).concat()
    }

    /// Feeds `bytes` in chunks of size `step` and returns the frames.
    fn decode(bytes: &[u8], step: usize) -> Result<Vec<Frame>, FrameError> {
        let mut decoder = FrameDecoder::new(FRAME_BYTES_MAX);
        let mut frames = Vec::new();
        for portion in bytes.chunks(step) {
            decoder.space().put_slice(portion);
            while let Some(frame) = decoder.next()? {
                frames.push(frame);
            }
        }
        Ok(frames)
    }

    #[test]
    fn invalid_headers_are_rejected_immediately() {
        let check = |bytes: &[u8], expect: &str| {
            assert_eq!(decode(bytes, 1).unwrap_err().to_string(), expect);
        };
        let huge = "frame is 4294967299 bytes; the limit is 8388608";
        check(&[0xff; 4], huge);
        check(&8_388_605_u32.to_be_bytes(), "frame is 8388609 bytes; the limit is 8388608");
        check(&8_u32.to_be_bytes(), "frame is 12 bytes, shorter than its header");
        check(b"\0\x7f\0\0\0\0\0\0\0\0\0\0\x63", "unknown frame kind 99");
    }

    #[test]
    fn declared_length_allocates_nothing() {
        let mut decoder = FrameDecoder::new(FRAME_BYTES_MAX);
        decoder.space().put_slice(b"\0\x7f\xff\xf0\0\0\0\0\0\0\0\0\x03");
        assert_eq!(decoder.next(), Ok(None));
        assert!(decoder.space().capacity() <= 4 * READ_BYTES);
    }

    #[test]
    fn large_bodies_are_not_copied_when_written() {
        let body = Bytes::from(vec![7; COALESCE_BYTES_MAX + 1]);
        let large = Frame { id: 1, kind: FrameKind::Request, body: body.clone() };
        let chunks = encode_frames([frame(0, FrameKind::Request, b"small"), large]);
        assert_eq!(chunks.len(), 2);
        assert_eq!(chunks[1].as_ptr(), body.as_ptr());
    }

    #[test]
    fn largest_frame_is_reassembled_from_packets() {
        let largest = frame(1, FrameKind::Response, &vec![1; FRAME_BYTES_MAX - FRAME_HEADER_BYTES]);
        let frames = [largest, frame(2, FrameKind::Request, b"next")];
        assert!(decode(&bytes_of(&frames), READ_BYTES).unwrap() == frames);
    }

    fn any_frame() -> impl Strategy<Value = Frame> {
        let kind = prop_oneof![
            Just(FrameKind::Request),
            Just(FrameKind::Response),
            Just(FrameKind::Failure),
            Just(FrameKind::KeepAlive)
        ];
        let size = prop_oneof![4 => 0..300_usize, 1 => 0..3 * COALESCE_BYTES_MAX];
        (any::<u64>(), kind, size)
            .prop_map(|(id, kind, size)| frame(id, kind, &vec![id as u8; size]))
    }

    proptest! {
        #[test]
        fn frames_survive_any_fragmentation(
            frames in prop::collection::vec(any_frame(), 0..20),
            step in 1..5_000_usize,
        ) {
            prop_assert_eq!(decode(&bytes_of(&frames), step), Ok(frames));
        }

        #[test]
        fn arbitrary_bytes_yield_frames_or_an_error(
            bytes in prop::collection::vec(any::<u8>(), 0..200),
            step in 1..50_usize,
        ) {
            let whole = decode(&bytes, 200);
            prop_assert_eq!(decode(&bytes, step), whole);
        }
    }
}
