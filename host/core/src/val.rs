//! Typed component model values and their compact binary format.
//!
//! Arguments and results use this format on the wire and in the log. Guarantees that decoding
//! untrusted input is safe: depth, value count and total size are checked during decoding, and a
//! length prefix never causes an allocation beyond the available input. The format is pinned by
//! golden vectors.
//!
//! Format: a version byte (1), a LEB128 count, then each value as a tag byte and payload. Integers
//! are LEB128 (zigzag if signed), floats are 4 or 8 little-endian IEEE bytes, and strings and byte
//! lists have a LEB128 length prefix. Values do not carry their record type; see
//! [`crate::function::Type`]. A decimal is three integers: twice its scale, plus 1 if it is
//! negative, and the high 32 and low 64 bits of its magnitude. A timestamp is signed microseconds
//! since 1970, and a UUID is 16 bytes. A date is the number of its day, where 0001-01-01 is day 1.

mod value;
mod into_val;
mod error;
mod encoder;
mod decoder;

pub use decoder::decode_vals;
pub use encoder::{Compound, ValEncoder, encode_vals};
pub use error::ValError;
pub use into_val::{IntoPayload, IntoVal};
pub use value::Val;
