//! Fuel costs for everything except individual instructions.
//!
//! A million units of fuel correspond to at most about 1 ms of CPU time, as measured by
//! `aspen-load attacks`. `wit/aspen.wit` and the docs repeat these numbers, and
//! `tests/tests/numbers.rs` checks that they match. The fuel budget is in `aspen_core::limits`, and
//! instruction costs are in `engine.rs`.

use aspen_core::limits::KEY_BYTES_MAX;

/// Fuel charged per host call. In measurements, one host call took 0.2 us, and spending a million
/// units of fuel on host calls took 500 us of CPU time.
pub const HOST_CALL_FUEL: u64 = 1_000;

/// Fuel charged per byte copied into or out of the guest.
pub const BYTE_FUEL: u64 = 4;

/// Fuel charged per value in arguments and results, regardless of size. A `list<u8>` is one value.
pub const VALUE_FUEL: u64 = 400;

/// Fuel charged to set or cancel a timer, which also updates an index and two counters.
pub const TIMER_FUEL: u64 = 20_000;

/// Fuel charged to start a scan.
pub const SCAN_FUEL: u64 = 3_000;

/// Fuel charged per key visited by a scan.
pub const SCAN_ENTRY_FUEL: u64 = 1_500;

/// Fuel charged per key that a table operation counts or skips, without reading its value.
pub const COUNTED_KEY_FUEL: u64 = 750;

/// Fuel charged per value that a table operation decodes: in keys, in index entries, and in rows
/// that a function does not write in the stored encoding.
pub const TABLE_VALUE_FUEL: u64 = 200;

/// Fuel charged per field of each row that a table operation checks.
pub const TABLE_FIELD_FUEL: u64 = 40;

/// Fuel charged per byte of a table's registered schema, once per call and shard. The charge covers
/// parsing, and does not depend on whether this replica has the result cached.
pub const SCHEMA_BYTE_FUEL: u64 = 16;

/// The amount of memory that a call may use without being charged fuel. This is twice the initial
/// memory of a Rust function.
pub const FREE_MEMORY_BYTES: usize = 2 << 20;

/// Fuel charged per 64 KiB page beyond the free amount. The OS zeroes each 4 KiB page on first
/// access, which takes up to 2 us, and reclaims it after the call. This cost cannot be charged per
/// instruction, because most accesses hit a page that is already mapped.
pub const MEMORY_PAGE_FUEL: u64 = 48_000;

/// Fuel charged to instantiate a large component. Instantiation runs no guest code and the engine
/// does not charge for data segments, but instantiation still takes up to 1.3 ms with 38 modules.
pub const LARGE_INSTANCE_FUEL: u64 = 1_500_000;

/// Fuel charged per data or element segment when instantiating a large component.
pub const SEGMENT_FUEL: u64 = 100;

/// Fuel charged per element in a large component's table segments.
pub const ELEMENT_FUEL: u64 = 40;

/// Number of bytes of data segments covered by one unit of fuel. Where memory mapping is
/// unavailable, copying the data takes 0.1 ns per byte.
pub const DATA_BYTES_PER_FUEL: u64 = 8;

const _: () = assert!(BYTE_FUEL * KEY_BYTES_MAX as u64 > HOST_CALL_FUEL);
