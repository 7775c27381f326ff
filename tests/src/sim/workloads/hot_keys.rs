//! Many concurrent transfers from one hot account: group commit, and progress under contention.
//!
//! Each worker pays into its own account, so a lost or repeated transfer is visible. Once the
//! faults have stopped, every call, closure and single-shard write must finish within a bound,
//! however many others use the hot account.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use aspen_client::{Client, Error, Val};
use futures::future::{join, join_all};
use madsim::time::sleep;

use crate::sim::site::{RunningWorkload, Site, Worker, is_outage, retry_until_ok};

const HOT: &str = "{hot}";
const NEIGHBOR: &str = "{hot}/neighbor";
const CENTS: u64 = 1 << 40;
const WORKERS: u64 = 3;
/// The number of concurrent transfers of each worker.
const LANES: u64 = 4;
const ACCOUNTS: u64 = WORKERS * LANES;
/// The number of transfers that each rival may complete, on average, while one call is pending.
const OVERTAKES_MAX: u64 = 40;

fn name(account: u64) -> String {
    format!("payee-{account}")
}

fn key(name: &str) -> String {
    format!("account/{name}")
}

fn payees() -> impl Iterator<Item = String> {
    (0..ACCOUNTS).map(name).chain([NEIGHBOR.into()])
}

pub async fn prepare(client: &Client, site: &Site<'_>) {
    for alias in ["near", "far"] {
        retry_until_ok(|| client.functions().upload(alias, site.components["bank"].clone())).await;
    }
    for (name, cents) in payees().map(|name| (name, 0)).chain([(HOT.into(), CENTS)]) {
        retry_until_ok(|| client.put(key(&name), cents.to_le_bytes())).await;
    }
}

pub fn start(site: &Site<'_>) -> RunningWorkload {
    let clients = (0..WORKERS).map(|number| {
        site.client(move |worker| async move {
            join_all((0..LANES).map(|lane| work(&worker, number, name(number * LANES + lane))))
                .await;
        })
    });
    // A lost message delays one request by a timeout, while its rivals continue.
    let is_reliable = site.plan.loss == 0.0;
    let check = move |client: Client| -> aspen_net::BoxFuture<()> {
        Box::pin(async move {
            let keys = Vec::from_iter(payees().chain([HOT.into()]).map(|name| key(&name)));
            let all = retry_until_ok(|| client.get_many(keys.clone(), Default::default())).await;
            let cents = all.records.iter().flatten().map(|record| {
                u64::from_le_bytes(
                    record.value.as_bytes().try_into().expect("a balance has 8 bytes"),
                )
            });
            assert_eq!(cents.sum::<u64>(), CENTS, "money: in the hot accounts");
            for is_far in [true, false].into_iter().filter(|_| is_reliable) {
                check_progress(&client, is_far).await;
            }
            if is_reliable {
                check_closure(&client).await;
            }
        })
    };
    RunningWorkload { clients: clients.collect(), check: Box::new(check) }
}

/// Pays one cent, with the shard of `home` as the coordinator. Returns the payee's balance.
async fn pay(client: &Client, home: &str, payee: &str) -> Result<u64, Error> {
    let alias = if payee == NEIGHBOR { "near" } else { "far" };
    let args = [HOT.into(), payee.into(), Val::U64(1)];
    let reply = client.call(alias, "transfer", key(home), &args).await?;
    let Some(Val::Record(fields)) = &reply.value else { panic!("{reply:?}") };
    let Val::U64(balance) = fields[1].1 else { panic!("{reply:?}") };
    Ok(balance)
}

async fn work(worker: &Worker, number: u64, payee: String) {
    let mut least = 0;
    let mut sent = 0;
    while worker.continues().await {
        if rand::random_range(0..8) == 0 {
            // Only the total accounts for this transfer.
            let _ = pay(&worker.client, HOT, NEIGHBOR).await;
            continue;
        }
        sent += 1;
        match pay(&worker.client, &name(number), &payee).await {
            Ok(balance) => {
                assert!(balance > least, "lost write: {payee} has {balance} after {least}");
                assert!(balance <= sent, "applied twice: {payee} has {balance} of {sent}");
                least = balance;
            }
            Err(error) => assert!(is_outage(&error), "hot keys: {error}"),
        }
    }
    worker.log(format_args!("paid {least} of {sent} to {payee}"));
}

/// Makes cross-shard transfers beside continuous single-shard ones, or the reverse.
async fn check_progress(client: &Client, is_far: bool) {
    let transfer = async |is_far: bool, account| {
        let payee = if is_far { name(account) } else { NEIGHBOR.into() };
        pay(client, &payee, &payee).await
    };
    // Open the sessions and find the leaders.
    join_all((0..ACCOUNTS).map(|account| retry_until_ok(move || transfer(true, account)))).await;
    retry_until_ok(|| transfer(false, 0)).await;
    let is_done = &AtomicBool::new(false);
    let overtakes = &AtomicU64::new(0);
    let rivals = (0..ACCOUNTS).map(|account| async move {
        while !is_done.load(Relaxed) {
            sleep(Duration::from_micros(rand::random_range(0..2_000))).await;
            let count =
                overtakes.fetch_add(transfer(!is_far, account).await.is_ok().into(), Relaxed);
            assert!(
                count < OVERTAKES_MAX * ACCOUNTS,
                "liveness: a call starves, cross-shard: {is_far}"
            );
        }
    });
    let victim = async {
        for account in 0..4 {
            let result = transfer(is_far, account).await;
            assert!(result.is_ok(), "liveness: a call on a hot key fails: {result:?}");
            overtakes.store(0, Relaxed);
        }
        is_done.store(true, Relaxed);
    };
    join(join_all(rivals), victim).await;
}

/// Runs a closure that is slower than the transfers from the account that it rewrites.
async fn check_closure(client: &Client) {
    let is_done = &AtomicBool::new(false);
    let rival = async {
        while !is_done.load(Relaxed) {
            retry_until_ok(|| pay(client, HOT, NEIGHBOR)).await;
            sleep(Duration::from_millis(20)).await;
        }
    };
    let victim = async {
        let rewrite = client.transact(|transaction| async move {
            let value = transaction.get(key(HOT)).await?.expect("the account exists");
            sleep(Duration::from_millis(300)).await;
            transaction.put(key(HOT), value.as_bytes());
            Ok(())
        });
        let result = rewrite.await;
        assert!(result.is_ok(), "liveness: a closure on a hot key fails: {result:?}");
        is_done.store(true, Relaxed);
    };
    join(rival, victim).await;
}
