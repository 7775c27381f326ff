#!/bin/sh
# iroh 1.4.1: a peer that has moved is dialed at its old address, even if the new one is given.
#
# Observed with Rust 1.95.0, without relays. A peer connects from one socket, then from another with
# the same key, as after a quick restart. Once the first connection closes, dialing the second
# socket times out until the second connection also closes. iroh keeps using the path that it
# selected for the key after that path's connection has closed.
# Expected: a dial uses the given address.
# Workaround: close all connections to the peer after such a timeout.
#
# Exits with 0 if the problem reproduces. Requires cargo.
set -eu

folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
mkdir src
cat > Cargo.toml <<'END'
[package]
name = "old-address"
version = "0.1.0"
edition = "2024"

[dependencies]
iroh = { version = "=1.4.1", default-features = false, features = ["tls-ring"] }
tokio = { version = "1", features = ["rt", "macros", "time"] }

[profile.dev]
debug = false
END
cat > src/main.rs <<'END'
use std::time::Duration;

use iroh::endpoint::{Connection, QuicTransportConfig, presets};
use iroh::{Endpoint, EndpointAddr, RelayMode, SecretKey};

const SECOND: Duration = Duration::from_secs(1);

/// An endpoint that keeps each connection open until the peer closes it.
async fn endpoint(key: u8) -> Endpoint {
    let quic = QuicTransportConfig::builder().max_idle_timeout(Some((3 * SECOND).try_into().unwrap()));
    let builder = Endpoint::builder(presets::Minimal).relay_mode(RelayMode::Disabled).clear_ip_transports();
    let builder = builder.bind_addr("127.0.0.1:0").unwrap().secret_key(SecretKey::from_bytes(&[key; 32]));
    let builder = builder.alpns(vec![b"test".to_vec()]).transport_config(quic.keep_alive_interval(SECOND / 20).build());
    let endpoint = builder.bind().await.unwrap();
    let accepts = endpoint.clone();
    tokio::spawn(async move {
        while let Some(incoming) = accepts.accept().await {
            tokio::spawn(async move { Some(incoming.await.ok()?.closed().await) });
        }
    });
    endpoint
}

async fn dial(what: &str, from: &Endpoint, to: &Endpoint) -> Option<Connection> {
    let dialled = from.connect(EndpointAddr::new(to.id()).with_ip_addr(to.bound_sockets()[0]), b"test").await;
    println!("{what}: {}", dialled.as_ref().map_or_else(|error| error.to_string(), |_| "connected".into()));
    tokio::time::sleep(2 * SECOND).await;
    dialled.ok()
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let (stays, old, new) = (endpoint(1).await, endpoint(2).await, endpoint(2).await);
    let _first = dial("from the old socket", &old, &stays).await;
    let second = dial("from the new socket", &new, &stays).await.unwrap();
    old.close().await;
    tokio::time::sleep(SECOND).await;
    dial("to the new socket", &stays, &new).await;
    println!("its own connection lives: {}", second.close_reason().is_none());
    second.close(0u8.into(), b"");
    tokio::time::sleep(SECOND).await;
    dial("to the new socket, with no connection left", &stays, &new).await;
}
END
cargo run --quiet > seen
diff - seen <<'END'
from the old socket: connected
from the new socket: connected
to the new socket: timed out
its own connection lives: true
to the new socket, with no connection left: connected
END
