//! Handlers for requests from other nodes.
//!
//! `serve.rs` dispatches all messages; `leader.rs` handles those that require the shard's leader.

mod leader;
mod serve;

pub use leader::serve_leader;
pub use serve::{refuse_non_member, serve};
