//! Code shared by the language bindings: connections, calls, transactions, streams and tables.
//!
//! Out of scope: language-specific objects, threading and async support.

pub mod abi;
mod embedded;
mod arguments;
mod calls;
mod transaction;
mod connection;
mod stream;
mod tables;

pub use arguments::{
    expectation, expiry, first_run, invalid, key_range, lease, milliseconds, precondition, read_at,
};
pub use calls::{CallKind, CallResult, Invocation, list_timers};
pub use connection::Connection;
pub use stream::{Event, Feed, LiveQuery, ScanRequest, Stream};
pub use tables::{Datum, RowScan, Selected, Table, table_query};
pub use transaction::{Attempts, Builder};
