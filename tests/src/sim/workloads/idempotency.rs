//! Clients race to submit the same orders under idempotency keys, and repeat old ones.
//!
//! An order has two variants, which differ in their arguments and usually in their shards. The
//! model is a write-once register per order. Checks that all replies agree on one variant and one
//! outcome, that the store holds the writes of exactly that request, and that expired keys are
//! deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use aspen_client::{Client, Error, ErrorKind, KeyRange, ScanOptions, Val};
use aspen_core::key::Kind;
use aspen_core::limits::IDEMPOTENCY_RETENTION_MS_MAX as RETENTION_MS;
use aspen_core::state::Internal;

use crate::sim::site::{RunningWorkload, Site, Worker, is_outage, retry_until_ok};

const PREFIX: &str = "account/once/";

/// The facts that the replies have revealed about one order.
#[derive(Clone, Debug, Default)]
struct Order {
    /// The variant that was applied.
    winner: Option<bool>,
    reply: Option<String>,
}

type Model = Arc<Mutex<BTreeMap<usize, Order>>>;

pub async fn prepare(client: &Client, site: &Site<'_>) {
    retry_until_ok(|| client.functions().upload("once", site.components["bank"].clone())).await;
}

pub fn start(site: &Site<'_>) -> RunningWorkload {
    let model = Model::default();
    let models = std::iter::repeat_n(model.clone(), 5);
    let clients = models.map(|model| site.client(move |worker| work(worker, model))).collect();
    let check = move |client: Client| -> aspen_net::BoxFuture<()> {
        Box::pin(async move {
            // The newest order may have only unknown outcomes so far. A repeat resolves them.
            let newest = model.lock().unwrap().len();
            for number in [0, newest] {
                retry_until_ok(|| attempt(&client, &model, number, false)).await;
            }
            check_writes(&client, &model).await;
            check_expiry(&client).await;
        })
    };
    RunningWorkload { clients, check: Box::new(check) }
}

async fn work(worker: Worker, model: Model) {
    let brief = format!("brief/{}", worker.number);
    let client = worker.client.with_idempotency_key_for(&brief, Duration::from_secs(3)).unwrap();
    if let Err(error) = client.put(&brief, "").await {
        assert!(is_outage(&error), "idempotency: {error}");
    }
    while worker.continues().await {
        let newest = model.lock().unwrap().len();
        let number = if rand::random_bool(0.7) { newest } else { rand::random_range(0..=newest) };
        let both = [(); 2].map(|()| attempt(&worker.client, &model, number, rand::random()));
        for result in futures::future::join_all(both).await {
            worker.log(format_args!("order {number}: {:?}", result.map_err(|it| it.kind())));
        }
    }
}

/// Submits an order and checks the reply against the model. Fails only in an outage.
async fn attempt(
    client: &Client,
    model: &Model,
    number: usize,
    variant: bool,
) -> Result<(), Error> {
    let (winner, reply) = match submit(client, number, variant).await {
        Ok(reply) => (variant, Some(reply)),
        Err(error) if error.kind() == ErrorKind::IdempotencyMismatch => (!variant, None),
        Err(error) if is_outage(&error) => return Err(error),
        Err(error) => panic!("idempotency: order {number}: {error}"),
    };
    let mut model = model.lock().unwrap();
    let order = model.entry(number).or_default();
    assert_eq!(*order.winner.get_or_insert(winner), winner, "idempotency: variant of {number}");
    if let Some(reply) = reply {
        let first = order.reply.get_or_insert_with(|| reply.clone());
        assert_eq!(*first, reply, "idempotency: outcome of {number}");
    }
    Ok(())
}

async fn submit(client: &Client, number: usize, variant: bool) -> Result<String, Error> {
    let retention = Duration::from_millis(RETENTION_MS);
    let client = client.with_idempotency_key_for(number.to_string(), retention)?;
    let key = &format!("{PREFIX}{number}/{variant}/");
    Ok(match number % 4 {
        0 => {
            let both = client.transaction().put(key, "").put(format!("{key}second"), "");
            format!("{:?}", both.commit().await?)
        }
        1 => format!("{:?}", client.put(key, "").await?),
        2 => {
            // Each run of the closure writes another key, and so may choose another shard.
            let done = client.transact_once(key, |t| async move {
                let key = format!("{key}{}", rand::random::<u32>());
                t.put(&key, "");
                Ok(key)
            });
            String::from_utf8(done.await?.value.into()).unwrap()
        }
        _ => {
            let args = [Val::String(key["account/".len()..].into()), Val::U64(1)];
            let reply = if rand::random() {
                client.call("once", "open", key, &args).await?
            } else {
                client.call_cross_shard("once", "open", [rand::random::<u8>()], &args).await?
            };
            format!("{reply:?}")
        }
    })
}

async fn check_writes(client: &Client, model: &Model) {
    let scan = || client.scan_all(KeyRange::prefix(PREFIX), ScanOptions::default());
    let items = retry_until_ok(scan).await;
    assert!(items.iter().all(|it| it.record.version.get() == 1), "idempotency: written twice");
    let mut keys: BTreeSet<String> = items.iter().map(|item| item.key.to_string()).collect();
    for (number, order) in model.lock().unwrap().iter() {
        let prefix = format!("{PREFIX}{number}/{}/", order.winner.unwrap());
        let own: Vec<_> = keys.extract_if(.., |key| key.starts_with(&prefix)).collect();
        assert_eq!(own.len(), 1 + usize::from(number % 4 == 0), "idempotency: {prefix}: {own:?}");
        if let (2, Some(reply)) = (number % 4, &order.reply) {
            assert_eq!(own[0], *reply, "idempotency: the result is from another attempt");
        }
    }
    assert!(keys.is_empty(), "idempotency: a rejected request wrote {keys:?}");
}

/// Waits until only the records with the long retention remain.
async fn check_expiry(client: &Client) {
    let range = KeyRange::internal(Kind::Idempotency, b"");
    for _ in 0..60 {
        let items = retry_until_ok(|| client.scan_all(range.clone(), ScanOptions::default())).await;
        let dues = items.iter().filter_map(|item| Internal::of(&item.record.value).unwrap().due);
        let dues: BTreeSet<_> = dues.collect();
        let (first, last) = dues.first().zip(dues.last()).expect("idempotency: no keys remain");
        if last.since(*first) < RETENTION_MS / 2 {
            return;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    panic!("idempotency: expired keys were not deleted");
}
