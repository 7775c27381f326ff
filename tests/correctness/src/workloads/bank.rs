//! Cross-shard calls of `examples/bank`, compared with a ledger.

use std::cell::{Cell, RefCell};

use aspen_client::{Client, KeyRange, ReadAt, ScanOptions, Val};
use futures::future::{try_join, try_join_all};

use crate::check::{Check, Result};
use crate::site::{Site, Worker};

const ACCOUNTS: usize = 10;
/// Pairs of workers. Six concurrent transfers cannot avoid each other on ten accounts.
const PAIRS: usize = 3;
/// Large enough that no transfer is refused.
const CENTS: u64 = 1 << 40;

pub async fn prepare(client: &Client) -> Result<()> {
    for account in 0..ACCOUNTS {
        let args = [Val::String(account.to_string()), Val::U64(CENTS)];
        client.call("bank", "open", format!("account/{account}"), &args).await?;
    }
    Ok(())
}

pub async fn run(site: &Site<'_>) -> Result<Vec<Check>> {
    let (ledger, transfers) = (RefCell::new([CENTS; ACCOUNTS]), Cell::new(0));
    let transfer = async |mut worker: Worker<'_>| -> Result<()> {
        while worker.continues().await {
            let from = worker.choices.below(ACCOUNTS as u64) as usize;
            let to = (from + 1 + worker.choices.below(ACCOUNTS as u64 - 1) as usize) % ACCOUNTS;
            let (cents, key) = (1 + worker.choices.below(100_000), format!("account/{from}"));
            let args = [Val::String(from.to_string()), Val::String(to.to_string()), cents.into()];
            let call =
                async |it: &Client| it.call_cross_shard("bank", "transfer", &key, &args).await;
            worker.complete(call).await?;
            ledger.borrow_mut()[from] -= cents;
            ledger.borrow_mut()[to] += cents;
            transfers.set(transfers.get() + 1);
        }
        Ok(())
    };
    let (mut auditor, mut snapshots) = (site.worker(&site.shared.auditor), 0);
    let audit = async {
        while auditor.continues().await {
            check_total(&balances(&auditor).await?)?;
            snapshots += 1;
            // A snapshot pauses all shards, and would otherwise dominate every latency.
            tokio::time::sleep(site.shared.interval * 3).await;
        }
        Ok(())
    };
    try_join(try_join_all((0..PAIRS).flat_map(|_| site.pair()).map(transfer)), audit).await?;
    let (found, ledger) = (balances(&auditor).await?, ledger.into_inner());
    if found != ledger {
        return Err(format!("the balances are {found:?}, but the ledger has {ledger:?}").into());
    }
    let detail = format!("{} transfers applied once; {snapshots} snapshots", transfers.get());
    Ok(vec![Check::new("ledger", Ok(detail))])
}

async fn balances(worker: &Worker<'_>) -> Result<Vec<u64>> {
    let options = || ScanOptions::default().at(ReadAt::Snapshot);
    let scan = async |it: &Client| it.scan_all(KeyRange::prefix("account/"), options()).await;
    let items = worker.complete(scan).await?;
    items.iter().map(|it| Ok(u64::from_le_bytes(it.record.value.as_bytes().try_into()?))).collect()
}

fn check_total(balances: &[u64]) -> Result<()> {
    if balances.iter().sum::<u64>() != CENTS * ACCOUNTS as u64 {
        return Err(format!("a snapshot has the wrong total: {balances:?}").into());
    }
    Ok(())
}

#[test]
fn half_a_transfer_is_rejected() {
    let mut balances = [CENTS; ACCOUNTS];
    balances[0] -= 1;
    assert!(check_total(&balances).is_err());
    balances[1] += 1;
    assert!(check_total(&balances).is_ok());
}
