//! Once all faults are healed, every shard becomes available within a bounded time.

use std::time::Duration;

use aspen_client::Client;
use futures::stream::{FuturesUnordered, StreamExt};
use madsim::net::NetSim;
use madsim::time::timeout;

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
        let router = aspen_core::placement::ShardRouter::new(shards).expect("a number of shards");
        let keys = (0..).map(|number| format!("alive/{number}"));
        let mut keys = keys.filter(|key| router.shard(key.as_bytes()).get() == shard);
        let key = keys.next().expect("every shard has keys");
        let served = timeout(SERVE_WAIT, await_service(client, &key)).await;
        assert!(
            served.is_ok(),
            "liveness: shard {shard} is still unavailable after {SERVE_WAIT:?}"
        );
    }
}

/// Returns once `key` has been written and then read.
async fn await_service(client: &Client, key: &str) {
    let probe = || async {
        while client.put(key, "yes").await.is_err() {}
        while client.get(key).await.is_err() {}
    };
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
