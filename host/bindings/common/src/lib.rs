//! Code shared by the language bindings: connections, arguments, calls, transactions and streams.
//!
//! Out of scope: language-specific objects, threading and async support.

mod arguments;
mod calls;
mod transaction;
mod connection;
mod stream;

pub use arguments::{
    expectation, expiry, first_run, invalid, key_range, lease, milliseconds, precondition, read_at,
};
pub use calls::{CallKind, CallResult, Invocation};
pub use connection::Connection;
pub use stream::{Feed, ScanRequest, Stream};
pub use transaction::{Attempts, Builder};
