//! Limits for measuring round-trip times and deriving timeouts from them.
//!
//! Guarantees that these limits affect only availability. Out of scope: the timeouts on a local
//! network (`limits.rs`, `config.rs`).

use std::time::Duration;

/// The longest round-trip time that timeouts allow for. It bounds how much a slow node can delay
/// failover.
pub const ROUND_TRIP_MAX: Duration = Duration::from_secs(1);

/// Minimum heartbeat timeout, in round trips. The other Raft timeouts grow in proportion.
pub const HEARTBEAT_ROUND_TRIPS: u32 = 2;

/// Round trips added to a wait for a shard's leader: a redirect, the request, a read index and a
/// commit.
pub const REQUEST_ROUND_TRIPS: u32 = 4;

/// Round trips added to a wait for an operation that takes several requests, such as a cross-shard
/// commit or a leadership transfer.
pub const OPERATION_ROUND_TRIPS: u32 = 6;

/// Number of heartbeat intervals between measurements of the round-trip time to each peer.
pub const PING_HEARTBEATS: u32 = 6;

/// Maximum number of consecutive pings in one measurement. The fastest counts, so a handshake, a
/// retransmission or a pause does not affect the result.
pub const PINGS_MAX: usize = 4;

/// Timeout for a ping, including the time to connect.
pub const PING_WAIT: Duration = Duration::from_secs(3);

/// Number of consecutive measurements that must agree before the replicated round-trip time
/// changes.
pub const TIMING_CONFIRMATIONS: usize = 3;

/// How long a late response to a heartbeat extends the leader's timeouts. If the delay lasts, pings
/// have measured it by then.
pub const LATE_HEARTBEAT_AGE_MAX: Duration = Duration::from_secs(2);
