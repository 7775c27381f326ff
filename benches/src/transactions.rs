//! Compares optimistic transactions with equivalent functions on three nodes, with and without
//! contention.

use std::sync::OnceLock;
use std::time::Duration;

use aspen_client::{
    Client, ErrorKind, Expectation, Key, KeyRange, ReadAt, Record, ScanOptions, TransactionBuilder,
    Val, Value, WriteCommand,
};

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::load::{self, Done, Work};

/// Number of accounts, chosen to match the benchmarks of other systems.
const ACCOUNTS: u64 = 100_000;

/// The initial balance of an account.
const CENTS: u64 = 1 << 40;

/// Skew of the contended workload: the hottest account is chosen 38% of the time.
const ZIPF_EXPONENT: f64 = 1.5;

fn account(n: u64) -> String {
    format!("account/{n:08}")
}

/// Picks two distinct accounts uniformly.
fn uniform(n: u64) -> (u64, u64) {
    let from = load::spread(n) % ACCOUNTS;
    (from, (from + 1 + load::spread(n + (1 << 40)) % (ACCOUNTS - 1)) % ACCOUNTS)
}

fn skewed(n: u64) -> (u64, u64) {
    static ZIPF: OnceLock<Zipf> = OnceLock::new();
    ZIPF.get_or_init(|| Zipf::new(ZIPF_EXPONENT)).pair(n)
}

/// Zipf's law: account `k` is drawn with probability proportional to (k + 1)^-exponent. Stores the
/// cumulative sums.
pub struct Zipf(Vec<f64>);

impl Zipf {
    pub fn new(exponent: f64) -> Zipf {
        let mut sum = 0.0;
        let next = |k: u64| {
            sum += ((k + 1) as f64).powf(-exponent);
            sum
        };
        Zipf((0..ACCOUNTS).map(next).collect())
    }

    /// Returns two distinct accounts for request `n`.
    pub fn pair(&self, n: u64) -> (u64, u64) {
        let [from, to] = [2 * n, 2 * n + 1].map(|n| {
            let at = load::spread(n) as f64 / u64::MAX as f64 * self.0[self.0.len() - 1];
            (self.0.partition_point(|sum| *sum < at) as u64).min(ACCOUNTS - 1)
        });
        if from == to { (from, (to + 1) % ACCOUNTS) } else { (from, to) }
    }
}

fn balance(record: &Option<Record>) -> Result<u64, Failure> {
    let record = record.as_ref().ok_or("the account exists")?;
    Ok(u64::from_le_bytes(record.value.as_bytes().try_into()?))
}

/// Reads both accounts and commits if neither changed, retrying on conflict. A conflict returns the
/// current balances, so only the first attempt needs to read them.
async fn optimistic(client: Client, (from, to): (u64, u64)) -> Result<(), Failure> {
    let keys = [account(from), account(to)];
    let read = client.get_many(&keys, ReadAt::Latest).await?;
    let mut seen = read.records;
    loop {
        let transfer = client.transaction().expect(&keys[0], &seen[0]).expect(&keys[1], &seen[1]);
        let left = balance(&seen[0])?.wrapping_sub(1).to_le_bytes();
        let right = balance(&seen[1])?.wrapping_add(1).to_le_bytes();
        let transfer = transfer.put(&keys[0], left).put(&keys[1], right);
        let changed = match transfer.commit().await {
            Err(error) if error.kind() == ErrorKind::Conflict => error.conflicts().to_vec(),
            done => return Ok(done.map(drop)?),
        };
        for conflict in changed {
            let is_from = conflict.key.as_bytes() == keys[0].as_bytes();
            seen[usize::from(!is_from)] = conflict.record;
        }
    }
}

/// Transfers one cent with a function call.
pub async fn function(client: Client, (from, to): (u64, u64)) -> Result<(), Failure> {
    let name = |n: u64| Val::from(format!("{n:08}"));
    client.call("bank", "transfer", "account", &[name(from), name(to), 1u64.into()]).await?;
    Ok(())
}

/// Does the work of [`swap`] as a transaction.
fn compare_and_swap(client: Client, n: u64) -> Done {
    Box::pin(async move {
        let key = account(load::spread(n) % ACCOUNTS);
        let seen = client.get(&key).await?;
        let next = balance(&seen)?.wrapping_add(1).to_le_bytes();
        let value = Value::new(next)?;
        let expected = Expectation::from(&seen);
        let key = Key::try_from(&key[..])?;
        match client.commit(WriteCommand::CompareAndSwap { key, expected, value }).await {
            Ok(_) => Ok(()),
            Err(error) if error.kind() == ErrorKind::Conflict => Ok(()),
            Err(error) => Err(error.into()),
        }
    })
}

fn swap(client: Client, n: u64) -> Done {
    Box::pin(async move {
        let key = account(load::spread(n) % ACCOUNTS);
        let seen = client.get(&key).await?;
        let next = balance(&seen)?.wrapping_add(1).to_le_bytes();
        // A conflict with another client is rare here and is counted as a completed request.
        match client.transaction().expect(&key, &seen).put(&key, next).commit().await {
            Err(error) if error.kind() != ErrorKind::Conflict => Err(error.into()),
            _ => Ok(()),
        }
    })
}

fn transact(client: Client, n: u64) -> Done {
    Box::pin(optimistic(client, uniform(n)))
}

fn contended(client: Client, n: u64) -> Done {
    Box::pin(optimistic(client, skewed(n)))
}

fn contended_call(client: Client, n: u64) -> Done {
    Box::pin(function(client, skewed(n)))
}

/// Fails if the total balance has changed since the accounts were opened.
pub async fn audit(client: &Client) -> Result<(), Failure> {
    let accounts = client.scan_all(KeyRange::prefix("account/"), ScanOptions::default()).await?;
    let sum =
        accounts.into_iter().map(|item| balance(&Some(item.record))).sum::<Result<u64, _>>()?;
    if sum == ACCOUNTS * CENTS {
        Ok(())
    } else {
        Err(format!("account balances total {sum} cents").into())
    }
}

/// Opens the accounts.
pub async fn fill(client: &Client) -> Result<(), Failure> {
    let accounts: Vec<u64> = (0..ACCOUNTS).collect();
    for part in accounts.chunks(1000) {
        let set = |t: TransactionBuilder, n: &u64| t.write(account(*n), CENTS.to_le_bytes());
        let transaction = part.iter().fold(TransactionBuilder::new(), set);
        client.commit(transaction.build()?).await?;
    }
    Ok(())
}

/// Runs all transaction benchmarks.
pub fn measure(bank: &[u8], time: Duration) -> Result<(), Failure> {
    println!("\ntransactions, three nodes and the client on this machine, {ACCOUNTS} accounts");
    let directory = tempfile::tempdir_in("target")?;
    let cluster = Cluster::start(directory.path(), 3, 1)?;
    let runtime = load::client_runtime()?;
    let client = runtime.block_on(cluster.client())?;
    runtime.block_on(async {
        client.functions().upload("bank", bank.to_vec()).await?;
        fill(&client).await
    })?;
    let one = |what: &str, work: Work, clients: usize, how: &str| {
        let client = client.clone();
        let run = async move { load::run(&client, work, clients, time).await };
        let measured = runtime.block_on(runtime.spawn(run))??;
        load::print(what, clients, how, &measured);
        Ok::<f64, Failure>(measured.rate)
    };
    one("get, then one-key transaction", swap, 1, "uniform")?;
    let (mut transactions, mut swaps) = (0.0, 0.0);
    // Interleave the runs so that changes in machine speed affect all of them equally.
    for _ in 0..2 {
        transactions += one("get, then one-key transaction", swap, 256, "uniform")?;
        swaps += one("get, then compare-and-swap", compare_and_swap, 256, "uniform")?;
    }
    println!("one-key transaction / compare-and-swap: {:.2}x", transactions / swaps);
    one("read two, then transfer", transact, 1, "uniform")?;
    one("read two, then transfer", transact, 256, "uniform")?;
    let how = "Zipf 1.5";
    let optimistic = one("read two, then transfer, contended", contended, 64, how)?;
    let function = one("transfer as a function, contended", contended_call, 64, how)?;
    println!("function / optimistic transaction under contention: {:.1}x", function / optimistic);
    runtime.block_on(client.close());
    cluster.stop()
}
