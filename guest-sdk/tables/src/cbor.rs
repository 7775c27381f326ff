//! The record format of `put_as` and `get_as`: a strict subset of CBOR (RFC 8949).
//!
//! Guarantees that a value either round-trips exactly or fails to encode or decode. The rules are
//! in `docs/design/record-format.md`, and the test vectors shared by all SDKs are in
//! `vectors.json`.

pub use self::de::from_bytes;
pub use self::ser::{arguments, check_json, to_bytes};

mod de;
mod ser;
pub mod token;
