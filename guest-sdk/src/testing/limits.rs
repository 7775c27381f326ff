//! The per-call limits that the harness enforces.
//!
//! These duplicate the node's limits to avoid a dependency. `tests/tests/numbers.rs` checks that
//! they match.

pub(super) const KEY_BYTES_MAX: usize = 1024;
pub(super) const VALUE_BYTES_MAX: usize = 1 << 20;
pub(super) const WRITES_MAX: usize = 16_384;
pub(super) const WRITES_BYTES_MAX: usize = 4 << 20;
pub(super) const GET_MANY_KEYS_MAX: usize = 1024;
pub(super) const PAGE_ENTRIES_MAX: usize = 1000;
pub(super) const PAGE_BYTES: usize = 1 << 20;
pub(super) const LOG_LINES_MAX: usize = 64;
pub(super) const LOG_LINE_BYTES_MAX: usize = 256;
pub(super) const TIMER_DUE_MS_MAX: u64 = 253_402_300_799_999;
