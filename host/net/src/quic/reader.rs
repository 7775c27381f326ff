//! Reads frames from a QUIC stream, at either end of a connection.

use std::time::Duration;

use iroh::endpoint::{Connection, RecvStream};
use tokio_real::{io::AsyncReadExt, time::Instant};

use super::close::ConnectionEnd;
use crate::frame::{Frame, FrameDecoder, FrameError, FrameKind};
use crate::limits::{FRAME_HEADER_BYTES, HELLO_BYTES_MAX};

/// Minimum interval between reports that a frame is still arriving. Each report restarts the
/// deadlines of the requests that wait for that frame.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// The receiving half of a stream.
pub(super) struct FrameReader {
    stream: RecvStream,
    pub decoder: FrameDecoder,
    /// When progress was last reported.
    reported_at: Instant,
}

impl FrameReader {
    /// Creates a reader that accepts only handshake-sized frames until its limit is raised.
    pub fn new(stream: RecvStream) -> Self {
        Self { stream, decoder: FrameDecoder::new(HELLO_BYTES_MAX), reported_at: Instant::now() }
    }

    /// Waits for the peer to open its bulk stream, which it does for its first large frame.
    pub async fn bulk(connection: &Connection, body_max: usize) -> Result<Self, ConnectionEnd> {
        let stream = connection.accept_uni().await.map_err(|_| ConnectionEnd::Lost)?;
        let mut reader = Self::new(stream);
        reader.decoder.set_limit(FRAME_HEADER_BYTES + body_max);
        Ok(reader)
    }

    /// Waits for the next frame, which must be of one of the `expected` kinds.
    pub async fn next(&mut self, expected: &[FrameKind]) -> Result<Frame, ConnectionEnd> {
        self.next_reporting(expected, |_| ()).await
    }

    /// Like [`Self::next`]. While the frame's bytes are arriving, passes its ID to `report` at most
    /// once per [`PROGRESS_INTERVAL`].
    pub async fn next_reporting(
        &mut self,
        expected: &[FrameKind],
        report: impl Fn(u64),
    ) -> Result<Frame, ConnectionEnd> {
        loop {
            match self.decoder.next()? {
                Some(frame) if expected.contains(&frame.kind) => return Ok(frame),
                Some(Frame { kind, .. }) => return Err(FrameError::OutOfPlace { kind }.into()),
                None => {}
            }
            if let Some(id) = self.decoder.next_id()
                && self.reported_at.elapsed() >= PROGRESS_INTERVAL
            {
                self.reported_at = Instant::now();
                report(id);
            }
            if let Ok(0) | Err(_) = self.stream.read_buf(self.decoder.space()).await {
                return Err(ConnectionEnd::Lost);
            }
        }
    }
}
