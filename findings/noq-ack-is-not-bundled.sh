#!/bin/sh
# noq 1.4.0, iroh's QUIC library: a pending ACK is not bundled with outgoing stream data.
#
# Observed with Rust 1.95.0 on loopback. A client sends one byte every 60 ms, and the server echoes
# it at once. The server sends two datagrams per request: the reply, and then an ACK on its own when
# the ACK delay expires. Output: "server datagrams per request: 2".
# Expected: one datagram. RFC 9000, section 13.2.1, recommends sending an ACK frame with other
# frames when there are new packets to acknowledge.
#
# Exits with 0 if the behavior reproduces. Requires cargo.
set -eu

directory=$(mktemp -d)
trap 'rm -rf "$directory"' EXIT
cd "$directory"
mkdir src
cat > Cargo.toml <<'END'
[package]
name = "acks"
version = "0.1.0"
edition = "2024"

[dependencies]
noq = { version = "=1.4.0", default-features = false, features = ["runtime-tokio", "rustls", "ring"] }
noq-proto = { version = "=1.4.0", default-features = false }
rcgen = { version = "=0.13.2", default-features = false, features = ["ring"] }
tokio = { version = "=1.54.1", features = ["rt", "macros", "time"] }

[profile.dev]
debug = false
END
cat > src/main.rs <<'END'
use noq::rustls::{RootCertStore, pki_types::PrivatePkcs8KeyDer};
use noq::{ClientConfig, Endpoint, ServerConfig};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let identity = rcgen::generate_simple_self_signed(["localhost".into()])?;
    let key = PrivatePkcs8KeyDer::from(identity.key_pair.serialize_der());
    let config = ServerConfig::with_single_cert(vec![identity.cert.der().clone()], key.into())?;
    let server = Endpoint::server(config, "127.0.0.1:0".parse()?)?;
    let mut roots = RootCertStore::empty();
    roots.add(identity.cert.der().clone())?;
    let config = ClientConfig::with_root_certificates(roots.into())?;
    let client = Endpoint::client("127.0.0.1:0".parse()?)?;
    let dial = client.connect_with(config, server.local_addr()?, "localhost")?;
    let (dialed, accepted) = tokio::try_join!(dial, async { server.accept().await.unwrap().await })?;

    let (mut requests, mut replies) = dialed.open_bi().await?;
    requests.write_all(b"x").await?;
    let (mut output, mut input) = accepted.accept_bi().await?;
    let mut sent = vec![];
    for _ in 0..=60 {
        input.read_exact(&mut [0]).await?;
        output.write_all(b"x").await?;
        replies.read_exact(&mut [0]).await?;
        tokio::time::sleep(std::time::Duration::from_millis(60)).await;
        sent.push(accepted.stats().udp_tx.datagrams as f64);
        requests.write_all(b"x").await?;
    }
    // The first requests overlap the handshake and path MTU discovery.
    println!("server datagrams per request: {:.0}", (sent[60] - sent[10]) / 50.0);
    Ok(())
}
END
output=$(cargo run --quiet)
echo "$output"
test "$output" = "server datagrams per request: 2"
