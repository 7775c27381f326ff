//! The text encoding of resume tokens for scans and watches.
//!
//! Guarantees that a corrupt token or one of the wrong kind is rejected. The format is a prefix
//! that identifies the kind, followed by the checksum (SeaHash, 8 bytes, big endian) and encoded
//! content in lowercase hex. A token holds no secret and grants no access.

use std::fmt;

use serde::Serialize;
use serde::de::DeserializeOwned;
use snafu::{OptionExt, Snafu, ensure};

use aspen_core::codec::{CodecError, decode, encode};
use aspen_core::error_text::debug_is_text;

/// Why a token was rejected.
#[derive(Clone, PartialEq, Eq, Snafu)]
#[snafu(visibility(pub(super)))]
pub enum TokenError {
    /// The string is corrupt or is not a token of this kind.
    #[snafu(display("the token is corrupt"))]
    Corrupt,
    /// The token belongs to another cluster.
    #[snafu(display("the token belongs to a different cluster ({of:032x})"))]
    OtherCluster { of: u128 },
    /// The token is intact, but another version of Aspen issued it.
    #[snafu(display("the token has format {format}; use the version of Aspen that issued it"))]
    Format { format: u8 },
}

debug_is_text!(TokenError);

/// Formats a token as text.
pub(super) fn print<T: Serialize>(
    f: &mut fmt::Formatter<'_>,
    prefix: &str,
    token: &T,
) -> fmt::Result {
    let content = encode(token);
    let checksum = seahash::hash(&content).to_be_bytes();
    f.write_str(prefix)?;
    checksum.iter().chain(&content).try_for_each(|byte| write!(f, "{byte:02x}"))
}

/// Reads a token whose encoded content has at most `bytes_max` bytes.
pub(super) fn parse<T: DeserializeOwned>(
    text: &str,
    prefix: &str,
    bytes_max: usize,
) -> Result<T, TokenError> {
    let is_short = text.len() <= prefix.len() + 2 * (8 + bytes_max);
    ensure!(is_short && text.is_ascii(), CorruptSnafu);
    let hex = text.strip_prefix(prefix).context(CorruptSnafu)?.as_bytes();
    let (pairs, rest) = hex.as_chunks::<2>();
    ensure!(rest.is_empty(), CorruptSnafu);
    let digit = |digit: u8| (digit as char).to_digit(16);
    let byte = |pair: &[u8; 2]| Some((digit(pair[0])? << 4 | digit(pair[1])?) as u8);
    let bytes = pairs.iter().map(byte).collect::<Option<Vec<u8>>>().context(CorruptSnafu)?;
    let (checksum, content) = bytes.split_first_chunk::<8>().context(CorruptSnafu)?;
    ensure!(seahash::hash(content).to_be_bytes() == *checksum, CorruptSnafu);
    decode(content).map_err(|error| match error {
        CodecError::Format { format } => TokenError::Format { format },
        _ => TokenError::Corrupt,
    })
}
