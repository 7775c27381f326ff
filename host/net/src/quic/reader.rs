//! Reads frames from a QUIC stream, at either end of a connection.

use iroh::endpoint::RecvStream;
use tokio_real::io::AsyncReadExt;

use super::close::ConnectionEnd;
use crate::frame::{Frame, FrameDecoder, FrameError, FrameKind};
use crate::limits::HELLO_BYTES_MAX;

/// The receiving half of a stream.
pub(super) struct FrameReader {
    stream: RecvStream,
    pub decoder: FrameDecoder,
}

impl FrameReader {
    /// Creates a reader that accepts only handshake-sized frames until its limit is raised.
    pub fn new(stream: RecvStream) -> Self {
        Self { stream, decoder: FrameDecoder::new(HELLO_BYTES_MAX) }
    }

    /// Waits for the next frame, which must be of one of the `expected` kinds.
    pub async fn next(&mut self, expected: &[FrameKind]) -> Result<Frame, ConnectionEnd> {
        loop {
            match self.decoder.next()? {
                Some(frame) if expected.contains(&frame.kind) => return Ok(frame),
                Some(Frame { kind, .. }) => return Err(FrameError::OutOfPlace { kind }.into()),
                None => {}
            }
            if let Ok(0) | Err(_) = self.stream.read_buf(self.decoder.space()).await {
                return Err(ConnectionEnd::Lost);
            }
        }
    }
}
