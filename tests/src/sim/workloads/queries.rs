//! Cross-shard queries read counters while clients increment them.
//!
//! Each writer owns a pair of counters. It either writes both in one transaction, or writes the
//! second and then the first. Checks that a query sees transactions atomically, each client's
//! writes in order, and everything that was acknowledged or seen before the query began.

use std::sync::{Arc, Mutex};

use aspen_client::{Client, ReadAt, TransactionBuilder, Val};

use crate::sim::site::{RunningWorkload, Site, Worker, is_outage, retry_until_ok};

const PREFIX: &str = "pair/";
const PAIRS: usize = 3;

/// The pair that is written in one transaction.
const ATOMIC: usize = 0;

/// The highest value of each counter that any client has seen.
type Floors = Arc<Mutex<[u64; 2 * PAIRS]>>;

pub fn start(site: &Site<'_>) -> RunningWorkload {
    let (floors, mut clients) = (Floors::default(), vec![]);
    for pair in 0..PAIRS {
        let (first, second) = (floors.clone(), floors.clone());
        clients.push(site.client(move |worker| write(worker, first, pair)));
        clients.push(site.client(move |worker| async move {
            while worker.continues().await {
                match read(&worker.client, &second).await {
                    Ok(counters) => worker.log(format_args!("query {counters:?}")),
                    Err(error) => assert!(is_outage(&error), "queries: {error}"),
                }
            }
        }));
    }
    let check = move |client: Client| -> aspen_net::BoxFuture<()> {
        Box::pin(async move { drop(retry_until_ok(|| read(&client, &floors)).await) })
    };
    RunningWorkload { clients, check: Box::new(check) }
}

/// Increments a pair until a write has an unknown outcome, which could overwrite a later one.
async fn write(worker: Worker, floors: Floors, pair: usize) {
    let counters = [2 * pair + 1, 2 * pair];
    let mut value = 0u64;
    while worker.continues().await {
        value += 1;
        for group in counters.chunks(if pair == ATOMIC { 2 } else { 1 }) {
            let put = |all: TransactionBuilder, at| {
                all.write(format!("{PREFIX}{at}"), value.to_le_bytes())
            };
            let transaction = group.iter().fold(TransactionBuilder::new(), put).build().unwrap();
            if let Err(error) = worker.client.commit(transaction).await {
                return assert!(is_outage(&error), "queries: {error}");
            }
            group.iter().for_each(|at| floors.lock().unwrap()[*at] = value);
        }
    }
}

async fn read(client: &Client, floors: &Floors) -> Result<Vec<u64>, aspen_client::Error> {
    let before = *floors.lock().unwrap();
    let args = [PREFIX.into(), Val::U32(2 * PAIRS as u32), rand::random_bool(0.5).into()];
    let key = rand::random::<u8>().to_string();
    let reply = client.query_cross_shard("probe", "counters", key, &args, ReadAt::Latest).await?;
    let Some(Val::List(values)) = reply.value else { panic!("{:?}", reply.value) };
    let number = |value: &Val| if let Val::U64(it) = value { *it } else { panic!("{value:?}") };
    let seen: Vec<u64> = values.iter().map(number).collect();
    for (pair, values) in seen.chunks(2).enumerate() {
        let allowed = values[0]..=values[0] + u64::from(pair != ATOMIC);
        assert!(allowed.contains(&values[1]), "queries: pair {pair} was never {values:?}");
    }
    for (at, floor) in floors.lock().unwrap().iter_mut().enumerate() {
        assert!(seen[at] >= before[at], "queries: {seen:?} is older than {before:?}");
        *floor = seen[at].max(*floor);
    }
    Ok(seen)
}
