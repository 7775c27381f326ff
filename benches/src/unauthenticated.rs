//! Measures the impact of five kinds of unauthenticated connections on an authorized client.
//!
//! The unauthenticated clients share this machine. They run at the lowest priority because a
//! handshake costs them as much as it costs the node.

use std::net::UdpSocket;
use std::time::{Duration, Instant};

use aspen_client::{PeerAddr, Secret, Ticket};
use aspen_net::{Frame, FrameKind, Purpose, encode_frames};
use iroh::endpoint::presets;
use iroh::{Endpoint, EndpointAddr, EndpointId, RelayMode, SecretKey};
use tokio::task::JoinSet;
use tokio::time::{sleep_until, timeout};
use tokio_real as tokio;

use crate::cluster::Cluster;
use crate::dev::megabytes;
use crate::failure::Failure;
use crate::load::{self, THREE_NODES};
use crate::throttled::ThrottledWrites;

/// Number of runs with and without unauthenticated clients. Each run has a fixed connection count
/// and duration.
const ROUNDS: u32 = 9;
const CONNECTIONS: u32 = 2_000;
const ROUND_TIME: Duration = Duration::from_secs(10);

/// Number of writes per second issued by the authorized client. If a flush occurs during a run, it
/// dominates that run's p99 latency, so the median across runs is reported.
const RATE: u64 = 1_000;

/// Runs the benchmark on three nodes; all unauthenticated clients connect to the leader.
pub fn measure() -> Result<(), Failure> {
    println!(
        "\n{} unauthenticated connections, {CONNECTIONS} per {ROUND_TIME:?}: {THREE_NODES}",
        ROUNDS * CONNECTIONS
    );
    let directory = tempfile::tempdir_in("target")?;
    let cluster = Cluster::start(directory.path(), 3, 1)?;
    let removed: Ticket =
        cluster.run(&["auth", "add", "gone", "--role", "admin"])?.trim().parse()?;
    cluster.run(&["auth", "remove", "gone"])?;
    let removed = removed.secret().ok_or("no secret")?;
    let runtime = load::client_runtime()?;
    let client = runtime.block_on(cluster.client())?;
    let leader = runtime.block_on(cluster.leader(&client))?;
    let placement = runtime.block_on(client.admin().cluster())?.placement;
    let address =
        placement.address(aspen_client::NodeId::new(leader.into())).ok_or("no leader")?.parse()?;
    let mut ratios = vec![];
    for _ in 0..ROUNDS {
        let writes = ThrottledWrites::start(&runtime, &client, RATE);
        std::thread::sleep(ROUND_TIME);
        let quiet = writes.finish(&runtime)?.print("without unauthenticated clients");
        let writes = ThrottledWrites::start(&runtime, &client, RATE);
        let secret = removed.clone();
        let unauthenticated = std::thread::spawn(move || {
            // On Linux, priority is per thread.
            rustix::process::nice(19)?;
            tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?
                .block_on(connect_unauthenticated(address, secret))
        });
        std::thread::sleep(ROUND_TIME / 2);
        let begun = Instant::now();
        let new = runtime.block_on(cluster.client())?;
        runtime.block_on(new.get("a"))?;
        let first_read = begun.elapsed();
        runtime.block_on(new.close());
        let handshakes =
            unauthenticated.join().map_err(|_| "the unauthenticated clients panicked")??;
        ratios.push(writes.finish(&runtime)?.print("with unauthenticated clients") / quiet);
        let memory = megabytes(cluster.process(leader)?, "VmRSS").ok_or("no VmRSS")?;
        println!(
            "  {handshakes} completed handshakes; first read by a new client in {first_read:.0?}; \
             leader memory {memory:.0} MB"
        );
    }
    ratios.sort_by(f64::total_cmp);
    println!("p99 with unauthenticated clients relative to baseline: {ratios:.2?}");
    runtime.block_on(client.close());
    cluster.stop()
}

/// Opens the connections for one run. Returns the number of completed handshakes.
async fn connect_unauthenticated(node: PeerAddr, removed: Secret) -> Result<usize, Failure> {
    let (id, socket) =
        (EndpointId::from_bytes(node.id.as_bytes())?, node.addr.socket().ok_or("no IP address")?);
    let (unknown, removed) = (endpoint(&Secret::generate()).await?, endpoint(&removed).await?);
    let (recorder, recorded) =
        (UdpSocket::bind("127.0.0.1:0")?, endpoint(&Secret::generate()).await?);
    let to_recorder = EndpointAddr::new(id).with_ip_addr(recorder.local_addr()?);
    let (replayer, mut packet) = (UdpSocket::bind("127.0.0.1:0")?, [0; 2048]);
    recorder.set_nonblocking(true)?;
    let (begun, mut tasks) = (Instant::now(), JoinSet::new());
    for number in 0..CONNECTIONS {
        sleep_until((begun + ROUND_TIME * number / CONNECTIONS).into()).await;
        let to = EndpointAddr::new(id).with_ip_addr(socket);
        match number % 5 {
            0 => tasks.spawn(connect(unknown.clone(), to, Purpose::Client, true)),
            1 => tasks.spawn(connect(removed.clone(), to, Purpose::Client, true)),
            // Connect like a node from another cluster.
            2 => tasks.spawn(connect(unknown.clone(), to, Purpose::Raft, true)),
            // Leave the connection half-open.
            3 => tasks.spawn(connect(unknown.clone(), to, Purpose::Client, false)),
            _ => tasks.spawn(connect(recorded.clone(), to_recorder.clone(), Purpose::Client, true)),
        };
        // Replayed packets come from a sender that cannot respond.
        while let Ok(bytes) = recorder.recv(&mut packet) {
            replayer.send_to(&packet[..bytes], socket)?;
        }
    }
    Ok(tasks.join_all().await.into_iter().flatten().count())
}

async fn endpoint(secret: &Secret) -> Result<Endpoint, Failure> {
    let builder = Endpoint::builder(presets::Minimal).relay_mode(RelayMode::Disabled);
    let builder = builder.clear_ip_transports().bind_addr("127.0.0.1:0")?;
    Ok(builder.secret_key(SecretKey::from_bytes(&secret.to_bytes())).bind().await?)
}

/// Connects and waits for the node to close the connection. Returns `None` if the handshake takes
/// over 500 ms.
async fn connect(
    from: Endpoint,
    to: EndpointAddr,
    purpose: Purpose,
    says_hello: bool,
) -> Option<()> {
    let connection =
        timeout(Duration::from_millis(500), from.connect(to, purpose.alpn())).await.ok()?.ok()?;
    if says_hello && let Ok((mut send, _)) = connection.open_bi().await {
        let hello = Frame { id: 0, kind: FrameKind::Hello, body: vec![purpose.to_byte()].into() };
        // The node may have already closed the connection.
        let _ = send.write_all_chunks(&mut encode_frames([hello])).await;
    }
    connection.closed().await;
    Some(())
}
