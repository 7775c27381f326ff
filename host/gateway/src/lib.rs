//! The gateway: calls Aspen's functions for clients that speak PostgreSQL's wire protocol. Start
//! reading at [`Gateway`], and see `docs/design/gateway.md` for the decisions.
//!
//! ```text
//! driver ──loopback──> server ─> startup ─> session ─> function ─> clients ──QUIC──> cluster
//!                                (login)    (parser)   (arguments,  (one per
//!                                                       rows)        ticket)
//! ```
//!
//! Guarantees that a writing call runs only if the driver has sent it as a transaction of its own,
//! that every error except SQLSTATE 08007 means that this attempt had no effect, and that a value
//! is converted exactly or refused. Out of scope: SQL (`aspen-sql`), PostgreSQL's catalog, and TLS.
//!
//! Modules in dependency order; each may import only earlier ones:
//! - `limits`: the bounds on connections, messages and session state
//! - `number`: exact conversions of numbers
//! - `error`: errors with a SQLSTATE
//! - `types`: PostgreSQL's types, and the type for each of Aspen's
//! - `scalar`: the text of single values
//! - `json`: nested values as JSON
//! - `datum`: the values that a client sends
//! - `rows`: results as columns and rows
//! - `lexer`, `statement`, `parser`: the statements
//! - `function`: signatures, and the arguments of a call
//! - `clients`: the connections to the cluster
//! - `settings`, `transaction`, `channels`: the state of a session
//! - `wire`: the messages on a socket
//! - `registry`: the open connections, for cancellation and limits
//! - `session`: the protocol after login
//! - `startup`: the protocol up to login
//! - `server`: the listening sockets

// The simulator has no sockets.
#![cfg(not(madsim))]

extern crate tokio_real as tokio;

pub mod limits;
mod number;
mod error;
mod types;
mod scalar;
mod json;
mod datum;
mod rows;
mod lexer;
mod statement;
mod parser;
mod function;
mod clients;
mod settings;
mod transaction;
mod channels;
mod wire;
mod registry;
mod session;
mod startup;
mod server;

pub use server::{BindError, Config, Gateway};
