//! Valkey, with all of a connection's waiting commands sent as one pipeline.
//!
//! If the server has replicas, a write is acknowledged once the primary and one replica have synced
//! it. `WAITAOF` blocks its connection, so a whole pipeline shares one. Multiplexing client
//! libraries would send one per write, which is why this file speaks RESP2 itself.

use std::io::Write;
use std::time::Instant;

use tokio_real::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio_real::net::TcpStream;
use tokio_real::sync::{mpsc, oneshot};

use crate::peer::{NO_QUERY, Peer, Result};
use crate::workload::{OPENING_BALANCE, Operation, Store, account_key, check_value, key, value};

const TRANSFER: &[u8] = b"
local balances = redis.call('MGET', KEYS[1], KEYS[2])
if not (balances[1] and balances[2]) or balances[1] - ARGV[1] < 0 then
    return redis.error_reply('an account is missing or overdrawn')
end
redis.call('MSET', KEYS[1], balances[1] - ARGV[1], KEYS[2], balances[2] + ARGV[1])
return 1";

/// Maximum number of commands in a pipeline.
const PIPELINE_MAX: usize = 4096;

type Socket = BufReader<TcpStream>;

#[derive(Clone)]
pub struct Valkey {
    commands: mpsc::UnboundedSender<Command>,
    /// The hash of [`TRANSFER`].
    script: Vec<u8>,
}

struct Command {
    encoded: Vec<u8>,
    is_write: bool,
    reply: oneshot::Sender<Vec<u8>>,
}

impl Store for Valkey {
    async fn run(&self, operation: Operation, number: u64, to: u64, _end: Instant) -> Result<bool> {
        match operation {
            Operation::Put => _ = self.send(&[b"SET", &key(number), &value(number)]).await?,
            Operation::Get => check_value(number, &self.send(&[b"GET", &key(number)]).await?)?,
            Operation::Transfer => {
                let [from, to] = [number, to].map(account_key);
                self.send(&[b"EVALSHA", &self.script, b"2", &from, &to, b"1"]).await?;
            }
            Operation::Query => return Err(NO_QUERY.into()),
        }
        Ok(true)
    }
}

impl Peer for Valkey {
    async fn connect(address: &str) -> Result<Valkey> {
        let mut socket = BufReader::with_capacity(64 << 10, TcpStream::connect(address).await?);
        socket.get_ref().set_nodelay(true)?;
        socket.write_all(&encode(&[b"SCRIPT", b"LOAD", TRANSFER])).await?;
        let script = read(&mut socket).await?;
        socket.write_all(&encode(&[b"INFO", b"replication"])).await?;
        let is_alone = String::from_utf8(read(&mut socket).await?)?.contains("connected_slaves:0");
        let (commands, queue) = mpsc::unbounded_channel();
        tokio_real::spawn(async move {
            if let Err(error) = drive(socket, queue, is_alone).await {
                eprintln!("peer-load: {error}");
            }
        });
        Ok(Valkey { commands, script })
    }

    async fn fill(&self, count: u64) -> Result<()> {
        let balance = OPENING_BALANCE.to_string().into_bytes();
        let write = |it| self.send(&[b"MSET", &key(it), &value(it), &account_key(it), &balance]);
        for reply in Vec::from_iter((0..count).map(write)) {
            reply.await?;
        }
        Ok(())
    }

    async fn balances(&self, count: u64) -> Result<Vec<u64>> {
        let mut balances = vec![];
        for reply in Vec::from_iter((0..count).map(|it| self.send(&[b"GET", &account_key(it)]))) {
            balances.push(String::from_utf8(reply.await?)?.parse()?);
        }
        Ok(balances)
    }
}

impl Valkey {
    fn send(&self, words: &[&[u8]]) -> oneshot::Receiver<Vec<u8>> {
        let (reply, receiver) = oneshot::channel();
        let command = Command { encoded: encode(words), is_write: words[0] != b"GET", reply };
        // If the connection has failed, so does the receiver.
        let _ = self.commands.send(command);
        receiver
    }
}

async fn drive(
    mut socket: Socket,
    mut queue: mpsc::UnboundedReceiver<Command>,
    is_alone: bool,
) -> Result<()> {
    let (mut commands, mut bytes, mut replies) = (vec![], vec![], vec![]);
    while queue.recv_many(&mut commands, PIPELINE_MAX).await > 0 {
        let waits = !is_alone && commands.iter().any(|command| command.is_write);
        bytes.clear();
        commands.iter().for_each(|command| bytes.extend_from_slice(&command.encoded));
        if waits {
            // A replica reports its offsets before it syncs, and then once per second. With `WAIT`
            // first, `WAITAOF` asks again after the sync (findings/valkey-waitaof-delay.sh).
            bytes.extend(encode(&[b"WAIT", b"1", b"0"]));
            // Without a timeout, any reply other than an error means success.
            bytes.extend(encode(&[b"WAITAOF", b"1", b"1", b"0"]));
        }
        socket.write_all(&bytes).await?;
        // `WAIT` returns an integer, and `WAITAOF` an array header and two integers.
        for _ in 0..commands.len() + if waits { 4 } else { 0 } {
            replies.push(read(&mut socket).await?);
        }
        for (command, reply) in commands.drain(..).zip(replies.drain(..)) {
            let _ = command.reply.send(reply);
        }
    }
    Ok(())
}

fn encode(words: &[&[u8]]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(160);
    let _ = write!(bytes, "*{}\r\n", words.len());
    for word in words {
        let _ = write!(bytes, "${}\r\n", word.len());
        bytes.extend_from_slice(word);
        bytes.extend_from_slice(b"\r\n");
    }
    bytes
}

/// Reads one element. The result is empty unless it is a bulk string.
async fn read(socket: &mut Socket) -> Result<Vec<u8>> {
    let mut line = String::new();
    socket.read_line(&mut line).await?;
    match line.trim_end().split_at_checked(1) {
        Some(("+" | ":" | "*", _)) => Ok(vec![]),
        Some(("$", length)) if length != "-1" => {
            let mut bytes = vec![0; length.parse::<usize>()? + 2];
            socket.read_exact(&mut bytes).await?;
            bytes.truncate(bytes.len() - 2);
            Ok(bytes)
        }
        _ => Err(format!("Valkey replied {line:?}").into()),
    }
}
