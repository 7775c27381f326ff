//! The `--round-trip` option, and round-trip times and Raft timeouts as JSON.
//!
//! Out of scope: measuring them (`aspen-node`), and checking them (`aspen_server::health`).

use std::time::Duration;

use aspen_core::ids::NodeId;
use aspen_node::ROUND_TRIP_MAX;
use aspen_protocol::TimingStatus;
use serde_json::{Value as Json, json};

use crate::commands::common::values::duration;

/// Parses the value of `--round-trip`.
pub fn round_trip(text: &str) -> Result<Duration, String> {
    let time = Some(duration(text)?).filter(|time| *time <= ROUND_TRIP_MAX);
    time.ok_or_else(|| format!("expected a duration of at most {ROUND_TRIP_MAX:?}, such as 200ms"))
}

/// Returns a node's timeouts and measurements as JSON.
pub fn to_json(timing: &TimingStatus) -> Json {
    let peer = |(node, ms): &(NodeId, u64)| json!({ "node": node.get(), "round_trip_ms": ms });
    json!({
        "round_trip_ms": timing.round_trip_ms, "fixed": timing.is_fixed,
        "heartbeat_ms": timing.heartbeat_ms, "election_ms": timing.election_ms,
        "peers": timing.peers.iter().map(peer).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trip_above_the_limit_is_rejected() {
        assert_eq!(round_trip("200ms"), Ok(Duration::from_millis(200)));
        assert!(round_trip("200").unwrap_err().contains("at most 1s"));
    }
}
