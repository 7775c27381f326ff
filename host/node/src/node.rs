//! The running node, which assembles the features and routes requests to them.
//!
//! `lifecycle.rs` starts and stops it. Client requests pass through `serve.rs` and `dispatch.rs`,
//! and peer messages through `peers.rs`. `local.rs` and `embedded.rs` serve an application in the
//! same process, and `forward.rs` serves clients that cannot reach every node.

mod dispatch;
mod embedded;
mod forward;
mod lifecycle;
mod local;
mod peers;
mod serve;

pub use embedded::{Embedded, open, open_sharded};
pub use lifecycle::{NodeHandler, ShardedRaftNode};
#[cfg(test)]
pub use local::NoNetwork;
