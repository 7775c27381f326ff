//! Cross-shard queries whose snapshot time is ahead of the shards that they read.
//!
//! ```text
//! fast shard    entry time T
//! first shard   prepare proposed   query reads: nothing   prepare applied
//! last shard    prepare                                   decide before T   query reads: the key
//! ```
//!
//! Checks that the query still sees each transaction on both shards or on neither, which only the
//! snapshot's validation ensures. Random workloads almost never produce this order.

use std::time::{Duration, SystemTime};

use aspen_client::{Client, KeyRange, ReadAt, Timestamp, TransactionBuilder, Val};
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
    for round in 1..=ROUNDS {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
        let time = Timestamp::new(now + round * STEP_MS);
        let message = Request::Watermark { shard, range: KeyRange::all(), time };
        let Some(leader) = site.cluster.leader(shard).map(node_address) else { continue };
        let advance = encode(&Timed { layout: Default::default(), time, message });
        transport.request(&leader, Purpose::Client, advance, PATIENCE).await.unwrap();

        let [first, last, fast] = &[round % 2, 1 - round % 2, 2].map(|shard| {
            let mut prefixes = (0..u16::MAX).map(|tag| format!("{{{tag}}}/skew/{round}/"));
            prefixes
                .find(|it| u64::from(reader.router().shard(it.as_bytes()).get()) == shard)
                .unwrap()
        });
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
}
