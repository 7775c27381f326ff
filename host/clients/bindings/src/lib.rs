//! The common part of the clients for other languages: connecting, errors by name, arguments as text, calls by kind.
//!
//! Leaves out everything that only one language has: its objects, its threads, its way to wait.

mod failure;
mod arguments;
mod calls;
mod chain;
mod connection;
mod stream;

pub use arguments::{lease, watch_from};
pub use calls::{CallKind, Ran, ReturnValue, call};
pub use chain::Chain;
pub use connection::Connection;
pub use failure::{Detail, Failure};
pub use stream::Stream;
