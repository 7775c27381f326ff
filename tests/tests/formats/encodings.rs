//! Encodings that are not derived from a type: this build writes what each release wrote.
//!
//! To cover a new encoding, add a line. Out of scope: decoders, which their own crates test against
//! the encoders.

use std::path::Path;

use aspen_client::tables::TableState;
use aspen_core::access::Signature;
use aspen_core::entry::{Command, Entry, EntryBatch};
use aspen_core::ids::{Caller, ComponentHash, LayoutId, Name, Owner, Timestamp};
use aspen_core::placement::ShardRouter;
use aspen_core::transaction::Fingerprint;
use aspen_core::val::{Val, encode_vals};
use aspen_net::{CloseCode, Frame, FrameKind, PeerAddr, Purpose, Secret, Ticket, encode_frames};
use aspen_protocol::{ScanToken, WatchToken, batch, forward};
use aspen_store::{RaftEntry, encode_entry};
use data_encoding::HEXLOWER;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::formats::content::reported;
use crate::formats::directories::state_file;
use crate::formats::tracer::trace;
use crate::formats::{assert_kept, read, sets};

pub async fn create(set: &Path) {
    std::fs::write(set.join("encodings.txt"), text().await).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn released_encodings_are_unchanged() {
    let current = text().await;
    sets().iter().for_each(|set| assert_kept(&read(set, "encodings.txt"), &current));
}

async fn text() -> String {
    [wire(), texts(), log(), values(), sqlite_schema().await].concat().join("\n") + "\n"
}

fn line(name: &str, bytes: &[u8]) -> String {
    format!("{name}: {}", HEXLOWER.encode(bytes))
}

fn samples<T: DeserializeOwned>() -> impl Iterator<Item = T> {
    trace().1.into_iter().map(|(_, sample)| sample)
}

fn wire() -> Vec<String> {
    use CloseCode::*;
    use FrameKind::*;
    let hop = forward::Hop::To { node: Caller::new([7; 32]), deadline_ms: 300 };
    let mut lines = vec![
        line("batch header", &batch::begin(Timestamp::new(300), LayoutId::new(7))),
        line("forwarded request", &forward::encode_request(hop, b"hi")),
        line("forwarded reply", &forward::encode_reply(forward::Forwarded::Refused, b"hi")),
    ];
    for kind in [Hello, Welcome, Request, Response, Failure, KeepAlive, Receiving, Replying] {
        let frame = Frame { id: 0x0102, kind, body: "hi".into() };
        lines.push(line(&format!("frame {kind:?}"), &encode_frames([frame]).concat()));
    }
    for it in (0..=u8::MAX).filter_map(Purpose::from_byte) {
        lines.push(format!("purpose {it:?}: {} {}", it.to_byte(), it.alpn().escape_ascii()));
    }
    let codes = [Closing, Refused, Malformed, Busy, Stalled, Dismissed];
    lines.extend(codes.map(|code| format!("close code {code:?}: {}", code as u8)));
    lines
}

fn texts() -> Vec<String> {
    use TableState::*;
    let secret = Secret::from_bytes([9; 32]);
    let node = |addr: &str| PeerAddr { id: secret.public(), addr: addr.parse().unwrap() };
    let nodes = ["127.0.0.1:4000", "[::1]:4000", "node.example:4000"].map(node);
    let relay = Some("https://relay.example?token=t".parse().unwrap());
    let ticket = Ticket::new(300, nodes.into(), Some(secret)).unwrap().with_relay(relay);
    let name = Name::new("ada").unwrap();
    let tables = [Ready, Copying, Draining, Switching, Cleaning, Dropping, Dropped];
    let mut lines = vec![
        format!("ticket: {ticket}"),
        format!("signed message: {}", Signature::message(&name, ComponentHash::of(b"wasm"))),
        format!("owner: {}", Owner::of(&name)),
        format!("idempotency key: {}", json!(Fingerprint::of(&"k"))),
        format!("table states: {}", json!(tables)),
    ];
    lines.extend(nodes.map(|node| format!("member address: {node}")));
    lines.extend(samples::<ScanToken>().map(|token| format!("scan token: {token}")));
    lines.extend(samples::<WatchToken>().map(|token| format!("watch token: {token}")));
    for key in ["a", "{a}b", "x{}y", "@table/t/row/{a}1"] {
        let shard = |count| ShardRouter::new(count).unwrap().shard(key.as_bytes()).get();
        lines.push(format!("shard of {key}: {:?}", [2, 16, 256].map(shard)));
    }
    lines
}

fn log() -> Vec<String> {
    let (entry, mut batch) = (samples::<Entry>().next().unwrap(), EntryBatch::default());
    // A whole entry, a continued entry, and a put that follows a put.
    for command in [Command::Tick, reported(1), reported(2)] {
        batch.push(&Entry { command, seed: 0, ..entry.clone() });
    }
    let mut lines = vec![line("entry batch", &batch.finish())];
    for mut entry in samples::<RaftEntry>() {
        (entry.log_id.leader_id.term, entry.log_id.leader_id.node_id) = (2, 3);
        let mut bytes = vec![];
        encode_entry(&entry, &mut bytes);
        lines.push(line("log entry", &bytes));
    }
    lines
}

fn values() -> Vec<String> {
    let some = || Some(Box::new(Val::U64(3)));
    let numbers = [Val::S8(-1), Val::U8(255), Val::S16(i16::MIN), Val::U16(300), Val::S32(-70_000)];
    let wide = [Val::U32(u32::MAX), Val::S64(i64::MIN), Val::U64(u64::MAX), 1.5f32.into()];
    let scalars = [1.5f64.into(), Val::Bool(true), 'é'.into(), "a".into(), Val::Bytes("b".into())];
    let cases = [Val::Variant("a".into(), some()), Val::Enum("b".into()), Val::Option(None)];
    let results = [Val::Option(some()), Val::Result(Ok(None)), Val::Result(Err(some()))];
    let lists = [Val::List(vec![Val::U64(1)]), Val::Tuple(vec![Val::Bool(false)])];
    let named = [Val::Record(vec![("a".into(), Val::U64(7))]), Val::Flags(vec!["b".into()])];
    let all: [&[Val]; 7] = [&numbers, &wide, &scalars, &cases, &results, &lists, &named];
    all.map(|values| line("arguments", &encode_vals(values).unwrap())).into()
}

/// Returns the schema of a new state as one line. Even a new table is incompatible, because nodes
/// send these files to each other as snapshots.
async fn sqlite_schema() -> Vec<String> {
    let dir = tempfile::tempdir().unwrap();
    aspen_node::open(dir.path()).await.unwrap().close().await;
    let db = rusqlite::Connection::open(state_file(dir.path(), "shard-0")).unwrap();
    let query = "SELECT user_version || ' ' || group_concat(sql, '; ' ORDER BY name)
        FROM sqlite_schema, pragma_user_version";
    let schema: String = db.query_row(query, [], |row| row.get(0)).unwrap();
    vec![format!("state: {}", schema.split_whitespace().collect::<Vec<_>>().join(" "))]
}
