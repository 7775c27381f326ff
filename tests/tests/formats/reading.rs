//! Renders a store's contents as the listing kept next to a golden directory.
//!
//! Guarantees that the text depends only on the directory: the node's clock is earlier than
//! everything stored, so entry time does not advance and nothing becomes due. Digests are read
//! before anything is proposed.

use std::fmt::Write;

use aspen_client::tables::Query;
use aspen_client::{KeyRange, LeaseId, ReadAt, ScanOptions};
use aspen_core::access::AuditKind;
use aspen_core::codec::decode;
use aspen_core::entry::Outcome;
use aspen_core::ids::{Revision, ShardId};
use aspen_core::transaction::Read;
use aspen_protocol::{Consistency, Request, Response};
use aspen_tests::lone_node::Store;
use serde_json::json;

use crate::formats::content::{DELIVERED, reported, tags};
use crate::formats::generate::Kind;

/// The maximum length of a value that is shown in full.
const SHOWN_BYTES_MAX: usize = 32;

/// Returns the full description. An interrupted store first resolves its cross-shard transactions
/// in an unspecified order, so its digests and revisions are omitted.
pub async fn text(store: &Store, kind: Kind) -> String {
    let mut text = format!("# {}\n", kind.description());
    if kind.is_settled() {
        text += &digests(store);
    }
    text += &content(store, kind.is_settled()).await;
    text
}

/// Describes the progress of each shard. The result changes with every proposed command.
pub fn digests(store: &Store) -> String {
    let mut text = String::new();
    for shard in store.shards() {
        let status = store.node.shard_status(shard).unwrap();
        let (revision, digest, keys) = (status.revision, status.digest, status.keys);
        assert_eq!(status.failed, None);
        writeln!(text, "shard {shard}: revision {revision}, digest {digest}, {keys} keys").unwrap();
    }
    text
}

/// Describes all data that a client can see.
pub async fn content(store: &Store, with_revisions: bool) -> String {
    let cluster = store.client.admin().cluster().await.unwrap();
    let (shards, nodes, epoch) = (cluster.shards, cluster.placement.nodes.len(), cluster.epoch);
    let mut text = format!("cluster: {shards} shards, {nodes} nodes, epoch {epoch}\n");
    text += &records(store, with_revisions).await;
    for (shard, tag) in store.shards().into_iter().zip(tags()) {
        text += &removed(store, shard, &tag).await;
    }
    text += &names(store).await;
    text += &table_and_quota(store).await;
    writeln!(text, "policy: {}", json!(store.client.admin().policy().await.unwrap())).unwrap();
    let events = store.client.admin().audit(AuditKind::Change, 0).await.unwrap();
    writeln!(text, "first audit event: {}", json!(events[0])).unwrap();
    for sequence in 1..=DELIVERED {
        let outcome = match store.request(sequence, reported(sequence)).await {
            Outcome::Committed { revision, time, .. } => format!("committed {revision} at {time}"),
            other => format!("{other:?}"),
        };
        writeln!(text, "request {sequence} again: {outcome}").unwrap();
    }
    text
}

/// Lists all records, each with its lease if it has one.
async fn records(store: &Store, with_revisions: bool) -> String {
    let (client, mut text) = (&store.client, String::new());
    for item in client.scan_all(KeyRange::all(), ScanOptions::default()).await.unwrap() {
        let (key, record) = (item.key.as_bytes().escape_ascii(), item.record);
        write!(text, "{key} = {}, {}", shown(record.value.as_bytes()), record.version).unwrap();
        if with_revisions {
            let (created, changed) = (record.create_revision, record.mod_revision);
            write!(text, ", created {created}, changed {changed}").unwrap();
        }
        if record.lease != LeaseId::NONE {
            let shard = store.node.router().shard(item.key.as_bytes());
            let lease = aspen_client::Lease { shard, id: record.lease };
            let info = client.leases().get(lease).await.unwrap().expect("a key's lease exists");
            let (ttl, left, keys) = (info.ttl_ms, info.left_ms, info.keys.len());
            write!(text, ", lease {} of {ttl} ms, {left} left, {keys} keys", record.lease).unwrap();
        }
        text.push('\n');
    }
    text
}

/// Shows a short value in full, and a long one by its hash.
pub fn shown(value: &[u8]) -> String {
    match value.len() {
        ..=SHOWN_BYTES_MAX => format!("\"{}\"", value.escape_ascii()),
        bytes => format!("{bytes} bytes {:016x}", seahash::hash(value)),
    }
}

/// Lists the keys that conflict with a read of the deleted range at revision 0: recreated keys and
/// retained tombstones.
async fn removed(store: &Store, shard: ShardId, tag: &str) -> String {
    let (start, end) = (format!("{tag}gone/"), format!("{tag}gone0"));
    let range = KeyRange { start: start.into(), end: Some(end.into()) };
    let read = Read::Range { range, unchanged_since: Revision::default(), shard: Some(shard) };
    let consistency = Consistency::Linearizable;
    let request = Request::Get { shard, keys: vec![], reads: vec![read], consistency };
    let Response::Outcome(outcome) = store.ask(&request).await else { panic!("no conflict") };
    let Outcome::Conflict { conflicts, .. } = decode(&outcome).unwrap() else {
        panic!("no conflict")
    };
    let keys = conflicts.iter().map(|conflict| conflict.key.as_bytes().escape_ascii().to_string());
    let keys: Vec<String> = keys.collect();
    format!("{shard} changed: {}\n", keys.join(" "))
}

/// Lists the aliases with their components, and the timers.
async fn names(store: &Store) -> String {
    let (client, mut text) = (&store.client, String::new());
    for component in client.functions().list().await.unwrap() {
        let name = component.name.as_str();
        let alias = client.functions().history(name).await.unwrap();
        writeln!(text, "{name} has the fuel limit {:?}", alias.fuel_limit).unwrap();
        for target in alias.history {
            writeln!(text, "{name} -> {} at {}", target.component, target.time).unwrap();
        }
        if let Some((canary, percent)) = component.canary {
            writeln!(text, "{name} -> {canary} for {percent} %").unwrap();
        }
        for function in client.functions().describe(name).await.unwrap().functions {
            writeln!(text, "{name} has {function}").unwrap();
        }
    }
    for timer in client.timers().list(Default::default(), usize::MAX).await.unwrap() {
        let (key, call) = (timer.call.key.as_bytes().escape_ascii(), &timer.call);
        let (due, every, runs) = (timer.due, timer.every_ms.unwrap_or_default(), timer.runs);
        writeln!(
            text,
            "{key} calls {} {} at {due}, every {every} ms, {runs} runs",
            call.component, call.function,
        )
        .unwrap();
    }
    text
}

/// Lists the table's rows, after checking that this build derives the same index entries from them,
/// and the quota.
pub async fn table_and_quota(store: &Store) -> String {
    let client = &store.client;
    let report = client.tables().check("sample", false).await.unwrap();
    assert!(report.problems.is_empty(), "{report:?}");
    let descriptor = client.tables().describe("sample").await.unwrap().encode();
    let mut text = format!("table: {}\n", String::from_utf8_lossy(&descriptor));
    let query = Query::rows(["g".into()]);
    for row in client.tables().scan("sample", &query, ReadAt::Latest).await.unwrap().rows {
        writeln!(text, "row: {}", row.fields).unwrap();
    }
    for quota in client.admin().quotas().await.unwrap() {
        writeln!(text, "quota {}: {}", quota.prefix, json!(quota.limit)).unwrap();
    }
    text
}
