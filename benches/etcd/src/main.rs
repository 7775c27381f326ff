//! The etcd client for `aspen-bench peers`. Runs the workloads in `benches/src/load.rs` over gRPC
//! on one thread.
//!
//! Usage: `etcd-load put|get|txn|watch COUNT CONNECTIONS SECONDS ADDRESS...`. Sends requests to the
//! leader, as Aspen's client does, and prints `[rate, p50 in ms]`. Field numbers are from etcd's
//! `api/etcdserverpb/rpc.proto`.

use std::time::{Duration, Instant};

use bytes::{Buf, Bytes, BytesMut};
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use prost::encoding::{self, decode_key, decode_varint, skip_field};
use tokio::task::JoinSet;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;
type Connection = SendRequest<Bytes>;

fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [kind, count, connections, seconds, members @ ..] = &args[..] else {
        return Err("invalid arguments; see the usage in benches/etcd/src/main.rs".into());
    };
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let (leader, mut all) = (leader(members).await?, vec![]);
        for _ in 0..connections.parse()? {
            all.push(connect(leader).await?);
        }
        let (begun, time) = (Instant::now(), Duration::from_secs(seconds.parse()?));
        let mut took = match &kind[..] {
            "watch" => watch(&all, &connect(leader).await?, count.parse()?).await?,
            kind => closed_loop(&all, kind, count.parse()?, time).await?,
        };
        let rate = took.len() as f64 / begun.elapsed().as_secs_f64();
        took.sort();
        println!("[{rate}, {}]", took[took.len() / 2].as_secs_f64() * 1e3);
        Ok(())
    })
}

async fn closed_loop(
    all: &[Connection],
    kind: &str,
    count: u64,
    time: Duration,
) -> Result<Vec<Duration>> {
    let (begun, mut tasks) = (Instant::now(), JoinSet::<Result<_>>::new());
    for (first, connection) in (0..count).zip(all.iter().cycle().cloned()) {
        let kind = kind.to_string();
        tasks.spawn(async move {
            let mut took = vec![];
            while begun.elapsed() < time {
                // The multiplier is coprime with the number of keys, so the sequence covers every
                // key.
                let key =
                    format!("key-{:012}", (first + count * took.len() as u64) * 61_803 % 100_000);
                let asked = Instant::now();
                match &kind[..] {
                    "put" => ask(&connection, "KV/Put", &[key.as_bytes(), &[b'v'; 100]]).await?,
                    "txn" => get_then_transaction(&connection, key.as_bytes()).await?,
                    _ => ask(&connection, "KV/Range", &[key.as_bytes()]).await?,
                };
                took.push(asked.elapsed());
            }
            Ok(took)
        });
    }
    Ok(tasks.join_all().await.into_iter().collect::<Result<Vec<_>>>()?.concat())
}

/// Reads a key, then writes it only if it has not changed since the read.
async fn get_then_transaction(connection: &Connection, key: &[u8]) -> Result<BytesMut> {
    let found = ask(connection, "KV/Range", &[key]).await?;
    let mod_revision = match field(&found, 2) {
        Ok(mut record) => {
            // Skip the length prefix.
            decode_varint(&mut record)?;
            decode_varint(&mut field(record, 3)?)?
        }
        Err(_) => 0,
    };
    let (mut compare, mut put) = (vec![], vec![]);
    // Compare target 2 selects the mod revision. The comparison operator defaults to equality.
    encoding::int32::encode(2, &2, &mut compare);
    encoding::bytes::encode(3, &key.to_vec(), &mut compare);
    encoding::uint64::encode(6, &mod_revision, &mut compare);
    encoding::bytes::encode(2, &message(&[key, &[b'v'; 100]]), &mut put);
    ask(connection, "KV/Txn", &[&compare, &put]).await
}

/// Returns the latencies from a put until all watches are notified. Watches on one connection share
/// a stream.
async fn watch(all: &[Connection], writer: &Connection, count: usize) -> Result<Vec<Duration>> {
    let (each, mut calls, mut took) = (count / all.len(), vec![], vec![]);
    for connection in all {
        let requests = frame(&[&message(&[b"told"])]).repeat(each);
        let mut call = Call::begin(connection, "Watch/Watch", requests, false).await?;
        call.skip(each).await?;
        calls.push(call);
    }
    for _ in 0..(20_000 / count).clamp(5, 200) {
        let asked = Instant::now();
        ask(writer, "KV/Put", &[b"told", b"x"]).await?;
        for call in &mut calls {
            call.skip(each).await?;
        }
        took.push(asked.elapsed());
    }
    Ok(took)
}

async fn leader(members: &[String]) -> Result<&str> {
    for member in members {
        let status = ask(&connect(member).await?, "Maintenance/Status", &[]).await?;
        let mut header = field(&status, 1)?;
        // Skip the length prefix.
        decode_varint(&mut header)?;
        if decode_varint(&mut field(header, 2)?)? == decode_varint(&mut field(&status, 4)?)? {
            return Ok(member);
        }
    }
    Err("etcd has no leader".into())
}

async fn connect(address: &str) -> Result<Connection> {
    let socket = tokio::net::TcpStream::connect(address).await?;
    socket.set_nodelay(true)?;
    let mut builder = h2::client::Builder::new();
    builder.initial_window_size(2 << 20).initial_connection_window_size(2 << 20);
    let (connection, driver) = builder.handshake(socket).await?;
    tokio::spawn(driver);
    Ok(connection)
}

async fn ask(connection: &Connection, method: &str, fields: &[&[u8]]) -> Result<BytesMut> {
    let mut call = Call::begin(connection, method, frame(fields), true).await?;
    let answer = call.next().await?;
    call.answers.trailers().await?;
    Ok(answer)
}

/// An in-flight gRPC call.
struct Call {
    _requests: SendStream<Bytes>,
    answers: RecvStream,
    read: BytesMut,
}

impl Call {
    async fn begin(
        connection: &Connection,
        method: &str,
        frames: Vec<u8>,
        ends: bool,
    ) -> Result<Call> {
        let head = http::Request::post(format!("http://etcd/etcdserverpb.{method}"));
        let head = head.header("content-type", "application/grpc").header("te", "trailers");
        let (answer, mut requests) =
            connection.clone().ready().await?.send_request(head.body(())?, false)?;
        requests.send_data(frames.into(), ends)?;
        Ok(Call { _requests: requests, answers: answer.await?.into_body(), read: BytesMut::new() })
    }

    async fn next(&mut self) -> Result<BytesMut> {
        loop {
            let end = self.read.get(1..5).map(|mut length| 5 + length.get_u32() as usize);
            if let Some(end) = end.filter(|end| *end <= self.read.len()) {
                return Ok(self.read.split_to(end).split_off(5));
            }
            let data = self.answers.data().await.ok_or("etcd rejected the request")??;
            self.answers.flow_control().release_capacity(data.len())?;
            self.read.extend_from_slice(&data);
        }
    }

    async fn skip(&mut self, answers: usize) -> Result<()> {
        for _ in 0..answers {
            self.next().await?;
        }
        Ok(())
    }
}

/// Encodes a message with the given byte strings as its fields, numbered from 1.
fn message(fields: &[&[u8]]) -> Vec<u8> {
    let mut bytes = vec![];
    (1..)
        .zip(fields)
        .for_each(|(number, it)| encoding::bytes::encode(number, &it.to_vec(), &mut bytes));
    bytes
}

fn frame(fields: &[&[u8]]) -> Vec<u8> {
    let message = message(fields);
    [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat()
}

/// Returns the rest of a message, starting at the given field's value.
fn field(mut message: &[u8], wanted: u32) -> Result<&[u8]> {
    loop {
        let (number, kind) = decode_key(&mut message)?;
        if number == wanted {
            return Ok(message);
        }
        skip_field(kind, number, &mut message, Default::default())?;
    }
}
