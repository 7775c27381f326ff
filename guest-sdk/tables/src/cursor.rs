//! The only cursor that an SDK creates itself. All others come from the host (`select.rs`).

/// Precedes all rows of any selection, in either direction. Every other cursor is longer, because
/// it ends with a checksum.
pub const START_CURSOR: &[u8] = &[0];
