//! Once all faults are healed, every shard becomes available within a bounded time.

use std::time::Duration;

use aspen_client::Client;
use aspen_core::placement::ShardRouter;
use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use madsim::net::NetSim;
use madsim::time::timeout;

use crate::sim::site::retry_until_ok;

/// Timeout for a shard to become available. It exceeds the combined time of an election, a snapshot
/// and a restart.
const SERVE_WAIT: Duration = Duration::from_secs(20);

/// The interval between concurrent probes of a shard while messages are being lost.
///
/// Unlike QUIC, the simulated network does not retransmit a datagram. A loss costs the client its
/// whole attempt timeout, which then doubles, so three losses can outlast [`SERVE_WAIT`] even if
/// the shard is available throughout.
const HEDGE_INTERVAL: Duration = Duration::from_secs(2);

/// Writes to and reads from every shard.
///
/// # Panics
/// Panics if a shard is not available within [`SERVE_WAIT`].
pub async fn check(client: &Client, shards: u16) {
    for shard in 0..shards {
        let served = timeout(SERVE_WAIT, await_service(client, &probe_key(shard, shards))).await;
        assert!(
            served.is_ok(),
            "liveness: shard {shard} is still unavailable after {SERVE_WAIT:?}"
        );
    }
}

/// Opens the client's session on every shard. Concurrent probes share the request that opens a
/// session, so [`check`] cannot hedge it.
pub async fn open_sessions(client: &Client, shards: u16) {
    let open = |shard| retry_until_ok(move || client.put(probe_key(shard, shards), "yes"));
    join_all((0..shards).map(open)).await;
}

fn probe_key(shard: u16, shards: u16) -> String {
    let router = ShardRouter::new(shards).expect("a number of shards");
    let mut keys = (0..).map(|number| format!("alive/{number}"));
    keys.find(|key| router.shard(key.as_bytes()).get() == shard).expect("every shard has keys")
}

/// Returns once `key` has been written and then read.
async fn await_service(client: &Client, key: &str) {
    let probe = || async {
        while client.put(key, "yes").await.is_err() {}
        while client.get(key).await.is_err() {}
    };
    // madsim has no getter for its configuration.
    let mut is_lossy = false;
    NetSim::current().update_config(|config| is_lossy = config.packet_loss_rate > 0.0);
    if !is_lossy {
        return probe().await;
    }
    let mut probes = FuturesUnordered::from_iter([probe()]);
    while timeout(HEDGE_INTERVAL, probes.next()).await.is_err() {
        probes.push(probe());
    }
}
