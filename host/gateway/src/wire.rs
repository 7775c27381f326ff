//! [`Wire`]: the messages on one socket (section 54.7 of PostgreSQL's manual).
//!
//! `pgwire` encodes and decodes them. This file adds what a hostile client makes necessary, and
//! guarantees that the input buffer holds at most one message and one read, that a message which
//! has begun arrives in time, and that text is never altered to make it valid.

use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use pgwire::messages::{
    DecodeContext, Message, PgWireFrontendMessage, ProtocolVersion,
    SslNegotiationMetaMessage as Encryption,
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::datum::utf8;
use crate::error::{Result, SqlError, code};
use crate::limits::{MESSAGE_BYTES_MAX, MESSAGE_TIMEOUT};

/// The size of a message's type and length. The length counts itself, but not the type.
const HEADER_BYTES: usize = 5;

/// Maximum size of a message that has no statement or parameters. The longest ticket fits.
const SMALL_MESSAGE_BYTES_MAX: usize = 16 << 10;

/// The space that a read offers, and the size above which an empty buffer is freed.
const READ_BYTES: usize = 4 << 10;
const IDLE_BUFFER_BYTES_MAX: usize = 64 << 10;

/// The amount of output at which a session stops reading until the client has taken it.
const OUTPUT_BYTES_MAX: usize = 64 << 10;

/// Maximum number of `Close` and `Flush` messages between a call and its `Sync`.
const LOOKAHEAD_MESSAGES_MAX: usize = 8;

/// How long a client that does not read its reply can delay a shutdown.
const SHUTDOWN_WRITE_TIMEOUT: Duration = Duration::from_secs(2);

pub type Reader = Box<dyn AsyncRead + Send + Sync + Unpin>;
pub type Writer = Box<dyn AsyncWrite + Send + Sync + Unpin>;

pub struct Wire {
    reader: Reader,
    writer: Writer,
    input: BytesMut,
    output: BytesMut,
    context: DecodeContext,
    /// The oversized message that is being discarded.
    oversized: Option<Oversized>,
    /// When the incomplete message in `input` must be complete.
    deadline: Option<Instant>,
    is_stopping: watch::Receiver<bool>,
}

struct Oversized {
    kind: u8,
    bytes: usize,
    remaining: usize,
}

/// Why a connection ends.
#[derive(Debug)]
pub enum End {
    /// The client has left, or needs no explanation.
    Closed,
    Fatal(SqlError),
}

pub enum Received {
    Message(PgWireFrontendMessage),
    /// A message that cannot be accepted, but after which the connection remains usable.
    Refused {
        is_simple_query: bool,
        error: SqlError,
    },
}

/// What a client does after a statement.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Next {
    /// It ends the transaction.
    Sync,
    /// It sends another statement.
    Statement,
    /// It waits for the result, and leaves the transaction open.
    Waiting,
}

impl From<SqlError> for End {
    fn from(error: SqlError) -> End {
        End::Fatal(error)
    }
}

impl Wire {
    pub fn new(reader: Reader, writer: Writer, is_stopping: watch::Receiver<bool>) -> Wire {
        Wire {
            reader,
            writer,
            input: BytesMut::new(),
            output: BytesMut::new(),
            context: DecodeContext::new(ProtocolVersion::PROTOCOL3_0),
            oversized: None,
            deadline: None,
            is_stopping,
        }
    }

    /// Receives one of the first messages of a connection, which have no type.
    pub async fn receive_startup(&mut self) -> std::result::Result<PgWireFrontendMessage, End> {
        loop {
            // A request for encryption may be followed by another.
            self.context.awaiting_frontend_ssl = true;
            let mut message = self.decode_startup()?;
            if let Some(PgWireFrontendMessage::SslNegotiation(Encryption::None)) = message {
                self.context.awaiting_frontend_ssl = false;
                message = self.decode_startup()?;
            }
            if let Some(message) = message {
                self.deadline = None;
                return Ok(message);
            }
            self.transfer().await?;
        }
    }

    /// Receives the password, which is the first message with a type.
    pub async fn receive_password(&mut self) -> std::result::Result<String, End> {
        self.context.awaiting_frontend_ssl = false;
        self.context.awaiting_frontend_startup = false;
        loop {
            match header(&self.input) {
                Some((b'X', _)) => return Err(End::Closed),
                Some((b'p', size @ HEADER_BYTES..=SMALL_MESSAGE_BYTES_MAX)) => {
                    if let Some(mut body) = self.input.get(HEADER_BYTES..size) {
                        let password = terminated(&mut body)?.to_string();
                        self.input.advance(size);
                        self.deadline = None;
                        return Ok(password);
                    }
                }
                Some(_) => return Err(SqlError::protocol("expected a password").into()),
                None => {}
            }
            self.transfer().await?;
        }
    }

    /// Returns the next message if it has arrived. An error ends the connection.
    pub fn buffered(&mut self) -> Result<Option<Received>> {
        if self.oversized.is_some() {
            return Ok(self.discard());
        }
        let Some((kind, size)) = header(&self.input) else { return Ok(None) };
        match (kind, size) {
            (b'Q' | b'P' | b'B', HEADER_BYTES..=MESSAGE_BYTES_MAX)
            | (b'D' | b'E' | b'C', HEADER_BYTES..=SMALL_MESSAGE_BYTES_MAX)
            | (b'H' | b'S' | b'X', HEADER_BYTES) => {}
            // Closing the connection would make some drivers send the statement again.
            (b'Q' | b'P' | b'B', HEADER_BYTES..) => {
                self.oversized = Some(Oversized { kind, bytes: size, remaining: size });
                return Ok(self.discard());
            }
            _ => {
                let message = format!("invalid message of type {:?}", char::from(kind));
                return Err(SqlError::protocol(message));
            }
        }
        if self.input.len() < size {
            return Ok(None);
        }

        self.deadline = None;
        let mut frame = self.input.split_to(size);
        if size > IDLE_BUFFER_BYTES_MAX {
            self.input = BytesMut::from(&self.input[..]);
        }
        if let Err(error) = check_body(kind, &frame[HEADER_BYTES..]) {
            return Ok(Some(Received::Refused { is_simple_query: kind == b'Q', error }));
        }
        match PgWireFrontendMessage::decode(&mut frame, &self.context) {
            Ok(Some(message)) => Ok(Some(Received::Message(message))),
            Ok(None) => Err(SqlError::protocol("invalid message format")),
            Err(error) => Err(SqlError::protocol(error.to_string())),
        }
    }

    /// Reads some input or writes some output, whichever is possible first. Cancel safe.
    pub async fn transfer(&mut self) -> std::result::Result<(), End> {
        if !self.input.is_empty() || self.oversized.is_some() {
            self.deadline.get_or_insert_with(|| Instant::now() + MESSAGE_TIMEOUT);
        }
        let deadline = self.deadline;
        let has_output = self.has_output();
        self.input.reserve(READ_BYTES);
        // The limit keeps a large buffer from filling with further messages.
        let mut space = (&mut self.input).limit(IDLE_BUFFER_BYTES_MAX);
        let bytes = tokio::select! {
            biased;
            end = stopping(&mut self.is_stopping) => return Err(end),
            written = self.writer.write_buf(&mut self.output), if has_output => written,
            read = self.reader.read_buf(&mut space) => read,
            () = expiry(deadline) => {
                let message = "timed out waiting for the rest of a message";
                return Err(SqlError::protocol(message).into());
            }
        };
        match bytes {
            Ok(0) | Err(_) => Err(End::Closed),
            Ok(_) => Ok(()),
        }
    }

    /// Returns what follows the current message, but consumes nothing.
    ///
    /// After a `Flush`, the client may be waiting for the result, so `patience` limits the wait.
    pub async fn look_ahead(&mut self, patience: Duration) -> std::result::Result<Next, End> {
        let mut offset = 0;
        let mut has_flushed = false;
        for _ in 0..LOOKAHEAD_MESSAGES_MAX {
            let (kind, size) = loop {
                if let Some(found) = self.input.get(offset..).and_then(header) {
                    break found;
                }
                if !has_flushed {
                    self.deadline.get_or_insert_with(|| Instant::now() + MESSAGE_TIMEOUT);
                    self.transfer().await?;
                } else if let Ok(transferred) = timeout(patience, self.transfer()).await {
                    transferred?;
                } else {
                    return Ok(Next::Waiting);
                }
            };
            match (kind, size) {
                (b'S', HEADER_BYTES) => return Ok(Next::Sync),
                (b'H', HEADER_BYTES) => has_flushed = true,
                // Some drivers close the portal before the `Sync`.
                (b'C', HEADER_BYTES..=SMALL_MESSAGE_BYTES_MAX) => {}
                _ => return Ok(Next::Statement),
            }
            offset += size;
        }
        Ok(Next::Statement)
    }

    pub fn send(&mut self, message: &impl Message) {
        let start = self.output.len();
        if let Err(error) = message.encode(&mut self.output) {
            // Only names can make a message too long, and their limits prevent that.
            self.output.truncate(start);
            tracing::error!(%error, "cannot encode a message");
        }
    }

    /// Completes when the gateway is shutting down.
    pub async fn stopping(&mut self) -> End {
        stopping(&mut self.is_stopping).await
    }

    pub fn is_stopping(&self) -> bool {
        *self.is_stopping.borrow()
    }

    pub fn has_output(&self) -> bool {
        !self.output.is_empty()
    }

    /// Writes the output if there is much of it (backpressure).
    pub async fn flush_if_full(&mut self) -> std::result::Result<(), End> {
        if self.output.len() > OUTPUT_BYTES_MAX { self.flush().await } else { Ok(()) }
    }

    pub async fn flush(&mut self) -> std::result::Result<(), End> {
        let is_large = self.output.len() > IDLE_BUFFER_BYTES_MAX;
        let overdue = async {
            stopping(&mut self.is_stopping).await;
            sleep(SHUTDOWN_WRITE_TIMEOUT).await;
        };
        tokio::select! {
            biased;
            written = self.writer.write_all_buf(&mut self.output) => {
                written.map_err(|_| End::Closed)?;
            }
            () = overdue => return Err(End::Closed),
        }
        if is_large {
            self.output = BytesMut::new();
        }
        Ok(())
    }

    /// Reports the reason to the client, if it is still reading, and closes the connection.
    pub async fn close(mut self, end: End) {
        if let End::Fatal(error) = end {
            tracing::debug!(code = error.code, "closing a connection: {}", error.message);
            self.send(&error.to_fatal());
        }
        let _ = timeout(SHUTDOWN_WRITE_TIMEOUT, self.flush()).await;
    }

    fn decode_startup(&mut self) -> Result<Option<PgWireFrontendMessage>> {
        PgWireFrontendMessage::decode(&mut self.input, &self.context)
            .map_err(|error| SqlError::protocol(format!("invalid startup message: {error}")))
    }

    /// Discards input of the oversized message, and returns its error once it has ended.
    fn discard(&mut self) -> Option<Received> {
        let oversized = self.oversized.as_mut()?;
        let available = oversized.remaining.min(self.input.len());
        self.input.advance(available);
        oversized.remaining -= available;

        let Oversized { kind, bytes, .. } = self.oversized.take_if(|rest| rest.remaining == 0)?;
        self.deadline = None;
        let message = format!("message is {bytes} bytes; the limit is {MESSAGE_BYTES_MAX}");
        let error = SqlError::new(code::PROGRAM_LIMIT_EXCEEDED, message);
        Some(Received::Refused { is_simple_query: kind == b'Q', error })
    }
}

/// Returns the type and the total size of the message at the start of `input`.
fn header(input: &[u8]) -> Option<(u8, usize)> {
    let [kind, length @ ..] = *input.first_chunk::<HEADER_BYTES>()?;
    Some((kind, (u32::from_be_bytes(length) as usize).saturating_add(1)))
}

/// Checks what `pgwire` would silently change. It replaces invalid UTF-8 in a query, ignores what
/// follows a zero byte, and takes any negative length of a parameter for null.
fn check_body(kind: u8, mut body: &[u8]) -> Result<()> {
    let mut expected_rest = 0;
    match kind {
        b'Q' => {
            terminated(&mut body)?;
        }
        b'P' => {
            let _name = terminated(&mut body)?;
            terminated(&mut body)?;
            // A count of 16 bits follows, and then that many OIDs.
            let count = body.first_chunk().map_or(0, |count| u16::from_be_bytes(*count));
            expected_rest = 2 + 4 * usize::from(count);
        }
        b'B' if !has_valid_lengths(body).unwrap_or(true) => {
            return Err(SqlError::protocol("invalid length of a parameter"));
        }
        _ => return Ok(()),
    }
    if body.len() != expected_rest {
        return Err(SqlError::protocol("invalid message format")
            .hint("A query cannot contain a zero byte. Pass such a string as a parameter."));
    }
    Ok(())
}

/// Checks the parameters of a `Bind`. Returns `None` if it is truncated, which `pgwire` reports.
fn has_valid_lengths(mut body: &[u8]) -> Option<bool> {
    // Skip the names of the portal and of the statement, and the formats.
    for _ in 0..2 {
        let end = body.iter().position(|byte| *byte == 0)?;
        body = &body[end + 1..];
    }
    let formats = body.try_get_u16().ok()?;
    body.split_off(..2 * usize::from(formats))?;

    for _ in 0..body.try_get_u16().ok()? {
        match body.try_get_i32().ok()? {
            -1 => {}
            ..-1 => return Some(false),
            length => {
                body.split_off(..length as usize)?;
            }
        }
    }
    Some(true)
}

/// Takes a string that ends with a zero byte.
fn terminated<'a>(bytes: &mut &'a [u8]) -> Result<&'a str> {
    let end = bytes.iter().position(|byte| *byte == 0);
    let end = end.ok_or_else(|| SqlError::protocol("invalid string in message"))?;
    let text = utf8(&bytes[..end])?;
    *bytes = &bytes[end + 1..];
    Ok(text)
}

async fn stopping(is_stopping: &mut watch::Receiver<bool>) -> End {
    // This fails only if the server has been dropped, which also means that it has stopped.
    let _ = is_stopping.wait_for(|is_stopping| *is_stopping).await;
    let message = "terminating connection because the gateway is shutting down";
    SqlError::new(code::ADMIN_SHUTDOWN, message).into()
}

async fn expiry(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}
