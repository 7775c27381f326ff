//! Code shared by the language bindings: connections, errors, argument parsing and calls.
//!
//! Out of scope: language-specific objects, threading and async support.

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
