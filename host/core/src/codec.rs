//! The encoding of entries, outcomes and messages: a format version byte followed by postcard.
//!
//! Guarantees that malicious input produces a typed error: nothing here recurses on the input
//! (typed values have their own decoder, `val.rs`), and every length is checked against the
//! remaining bytes. Source: the postcard wire specification, version 1.
//!
//! Field order, field types and variant numbers are frozen by `tests/golden`.

use bytes::Bytes;
use byteview::ByteView;
use postcard::ser_flavors::{Flavor, Size};
use serde::Serialize;
use serde::de::DeserializeOwned;
use snafu::{OptionExt, ResultExt, Snafu, ensure};

/// The format version of all messages.
pub(crate) const FORMAT: u8 = 1;

/// The advice shown to the user when stored data has a format that this binary cannot read.
pub const FORMAT_REMEDY: &str =
    "use the binary that wrote it; see CHANGELOG.md for the upgrade path";

/// A decoding error.
#[derive(Debug, Snafu)]
pub enum CodecError {
    /// The input is empty.
    #[snafu(display("message is empty"))]
    Empty,
    /// The data was written by a newer binary, or was not written by Aspen.
    #[snafu(display("message has format {format}, but this binary supports format {FORMAT}"))]
    Format {
        /// The format version found in the first byte of the input.
        format: u8,
    },
    /// The input is not a valid message of this type.
    #[snafu(display("message is malformed"))]
    Malformed { source: postcard::Error },
    /// There are trailing bytes after the message.
    #[snafu(display("message has {bytes} trailing bytes"))]
    Trailing {
        /// The number of trailing bytes.
        bytes: usize,
    },
}

/// Encodes `message`.
pub fn encode<T: Serialize>(message: &T) -> Bytes {
    let mut bytes = Vec::with_capacity(128);
    append(&mut bytes, &(FORMAT, message));
    bytes.into()
}

/// Like [`encode`], but does not allocate if the encoding is at most 20 bytes long.
pub(crate) fn encode_inline<T: Serialize>(message: &T) -> ByteView {
    match postcard::to_slice(&(FORMAT, message), &mut [0; 128]) {
        Ok(bytes) => ByteView::new(bytes),
        Err(_) => ByteView::new(&encode(message)),
    }
}

/// Appends the encoding of `item`, without a format version.
pub fn append<T: Serialize>(bytes: &mut Vec<u8>, item: &T) {
    postcard::serialize_with_flavor(item, Appender(bytes)).expect("our types serialize");
}

struct Appender<'a>(&'a mut Vec<u8>);

impl Flavor for Appender<'_> {
    type Output = ();

    #[inline]
    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.0.push(byte);
        Ok(())
    }

    #[inline(always)]
    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        // Most slices are short varints, for which a call to `memcpy` costs more than the copy.
        match *bytes {
            [a] => self.0.push(a),
            [a, b] => self.0.extend_from_slice(&[a, b]),
            [a, b, c] => self.0.extend_from_slice(&[a, b, c]),
            _ => self.0.extend_from_slice(bytes),
        }
        Ok(())
    }

    fn finalize(self) -> postcard::Result<()> {
        Ok(())
    }
}

/// Returns the number of bytes that [`append`] writes.
pub fn encoded_len<T: Serialize>(item: &T) -> usize {
    postcard::serialize_with_flavor(item, Size::default()).expect("our types serialize")
}

/// Decodes an item that [`append`] wrote, and returns the bytes after it.
pub fn take<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8]), CodecError> {
    postcard::take_from_bytes(bytes).context(MalformedSnafu)
}

/// Decodes the bytes that [`encode`] wrote; trailing bytes are an error.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    let (message, rest) = decode_first(bytes)?;
    ensure!(rest.is_empty(), TrailingSnafu { bytes: rest.len() });
    Ok(message)
}

/// Decodes the first of several messages, and returns the bytes after it.
pub fn decode_first<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8]), CodecError> {
    let (format, body) = bytes.split_first().context(EmptySnafu)?;
    ensure!(*format == FORMAT, FormatSnafu { format: *format });
    take(body)
}
