//! The record format of `put_as` and `get_as`: a strict subset of CBOR (RFC 8949).
//!
//! Guarantees that a value is read back as it was written, or that the write or the read fails.
//! `docs/design/record-format.md` has the rules, and `vectors.json` the bytes that all SDKs agree
//! on.

pub(crate) use self::de::from_bytes;
pub(crate) use self::ser::{check_json, to_bytes};

mod de;
mod ser;
pub(crate) mod token;
