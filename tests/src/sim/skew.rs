//! Cross-shard queries whose snapshot time is ahead of the shards that they read.
//!
//! ```text
//! fast shard    entry time T
//! first shard   prepare proposed   query reads: nothing   prepare applied
//! last shard    prepare                                   decide before T   query reads: the key
//! ```
//!
//! Checks that the query still sees each transaction on both shards or on neither, because each
//! shard first passes its time. Random workloads almost never produce this order. Two more checks
//! force other rare orders: a conflict on the fast shard, and a scan that reaches one shard late.

use std::time::{Duration, SystemTime};

use aspen_client::{
    Client, ErrorKind, Expectation, Key, KeyRange, Read, ReadAt, ScanOptions, Timestamp, Transact,
    TransactionBuilder, Val, Value, WriteOp,
};
use aspen_core::codec::encode;
use aspen_core::ids::ShardId;
use aspen_net::{Purpose, Transport};
use aspen_protocol::{Request, Timed};
use madsim::time::sleep;

use super::addresses::{CLIENTS, node_address};
use super::hostile::connect;
use super::site::{PATIENCE, Site, retry_until_ok};

const ROUNDS: u64 = 60;
/// How much further ahead each round moves a shard. The total is below what a node accepts.
const STEP_MS: u64 = 150;
/// The reads between the first and the last, during which a transaction can commit.
const DETOURS: usize = 5;

/// Runs the scenario on three shards.
pub async fn query_skewed_shards(site: &Site<'_>, reader: &Client) {
    retry_until_ok(|| reader.functions().upload("probe", site.components["probe"].clone())).await;
    // The writer never contacts the fast shard, so its requests do not carry that shard's time.
    let (writer, transport) = &connect(site, CLIENTS - 1).await;
    let shard = ShardId::new(2);
    let advance = async |ahead_ms| {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
        let time = Timestamp::new(now + ahead_ms);
        let message = Request::Watermark { shard, range: KeyRange::all(), time };
        let Some(leader) = site.cluster.leader(shard).map(node_address) else { return };
        let advance = encode(&Timed { layout: Default::default(), time, message });
        transport.request(&leader, Purpose::Client, advance, PATIENCE).await.unwrap();
    };
    for round in 1..=ROUNDS {
        advance(round * STEP_MS).await;
        let [first, last, fast] = &[round % 2, 1 - round % 2, 2]
            .map(|shard| key_on(reader, shard, &format!("skew/{round}/")));
        let write = async {
            sleep(Duration::from_millis(rand::random_range(10..40))).await;
            let put = |all: TransactionBuilder, prefix| all.write(prefix, "");
            // The coordinator, which assigns the commit time, is the shard of the first write.
            let transaction = [last, first].into_iter().fold(TransactionBuilder::new(), put);
            writer.commit(transaction.build().unwrap()).await.unwrap();
        };
        let detours = (0..DETOURS).map(|number| format!("{fast}{number}"));
        let prefixes = [first.clone()].into_iter().chain(detours).chain([last.clone()]);
        let args = [Val::List(prefixes.map(Val::String).collect())];
        let query = reader.query_cross_shard("probe", "sizes", fast, &args, ReadAt::Latest);
        let (reply, _) = futures::join!(query, write);
        let Some(Val::List(sizes)) = reply.unwrap().value else { panic!("expected a list") };
        assert_eq!(sizes.first(), sizes.last(), "queries: a transaction is partly visible");
    }
    // Open the session now, so that only the conflict carries the fast shard's next time.
    writer.put(key_on(writer, 2, "cause"), "").await.unwrap();
    sleep(Duration::from_secs(2)).await;
    advance(ROUNDS * STEP_MS).await;
    commit_after_conflict(reader, writer).await;
    scan_over_slow_links(site, reader, writer).await;
}

/// Checks that a commit is not earlier than a write that its client saw in a conflict.
async fn commit_after_conflict(first: &Client, second: &Client) {
    let key = |shard| Key::new(key_on(first, shard, "cause")).unwrap();
    let write = |shard| Transact::writes([WriteOp::set(key(shard), Value::new("v").unwrap())]);
    let cause = first.commit(write(2)).await.unwrap().time;
    let mut create = write(2);
    create.reads.extend([Read::key(key(2), Expectation::Absent)]);
    assert_eq!(second.commit(create).await.unwrap_err().kind(), ErrorKind::Conflict);
    let effect = second.commit(write(0)).await.unwrap().time;
    assert!(cause <= effect, "point in time: a commit is earlier than a conflict before it");
}

/// Checks that a snapshot scan sees a prefix of sequential writes, whichever link is slow.
async fn scan_over_slow_links(site: &Site<'_>, reader: &Client, writer: &Client) {
    let key = |number: usize| format!("order/{number:06}");
    let write = async {
        for number in 0..usize::MAX {
            writer.put(key(number), "").await.unwrap();
        }
    };
    let scan = async {
        for (from, to) in [(1, 2), (2, 3), (3, 1), (2, 1), (3, 2), (1, 3)] {
            site.cluster.slow_link(from, to, Duration::from_millis(70));
            for _ in 0..3 {
                let options = ScanOptions::default().at(ReadAt::Snapshot);
                let items = reader.scan_all(KeyRange::prefix("order/"), options).await.unwrap();
                for (number, item) in items.iter().enumerate() {
                    assert_eq!(item.key.to_string(), key(number), "scans: a snapshot has a gap");
                }
            }
            site.cluster.slow_link(from, to, Duration::ZERO);
        }
    };
    futures::future::select(Box::pin(write), Box::pin(scan)).await;
}

fn key_on(client: &Client, shard: u64, name: &str) -> String {
    let mut keys = (0..u16::MAX).map(|tag| format!("{{{tag}}}/{name}"));
    keys.find(|key| u64::from(client.router().shard(key.as_bytes()).get()) == shard).unwrap()
}
