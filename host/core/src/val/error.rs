//! [`ValError`]: value encoding and decoding errors, and the format version.

use snafu::Snafu;

use crate::error_text::debug_is_text;
use crate::limits::{VAL_DEPTH_MAX, VAL_NODES_MAX, VALS_BYTES_MAX};

/// The first byte of encoded values.
pub(super) const FORMAT: u8 = 1;

/// An error from encoding or decoding values.
#[derive(Snafu, PartialEq, Eq)]
#[snafu(visibility(pub(super)))]
pub enum ValError {
    /// The input is truncated.
    #[snafu(display("encoded values are truncated"))]
    Short,
    /// Bytes follow the last value.
    #[snafu(display("encoded values have {bytes} trailing bytes"))]
    Trailing { bytes: usize },
    /// The format is unrecognized or too new.
    #[snafu(display("values have format {format}, but this binary supports format {FORMAT}"))]
    Format {
        /// The format version found in the first byte of the input.
        format: u8,
    },
    /// An unknown tag, an out-of-range number or an invalid character.
    #[snafu(display("values are malformed"))]
    Malformed,
    /// A timestamp cannot be represented exactly.
    #[snafu(display("a timestamp must be in whole microseconds and in the years 1 to 9999"))]
    Timestamp,
    /// A date is out of range.
    #[snafu(display("a date must be in the years 1 to 9999"))]
    Date,
    /// The value is nested too deeply.
    #[snafu(display("values are nested more than {VAL_DEPTH_MAX} levels deep"))]
    Deep,
    /// The number of values exceeds the limit.
    #[snafu(display("more than {VAL_NODES_MAX} values"))]
    Many,
    /// The encoded size exceeds the limit.
    #[snafu(display("values are {bytes} bytes; the limit is {VALS_BYTES_MAX}"))]
    Large { bytes: usize },
}

debug_is_text!(ValError);
