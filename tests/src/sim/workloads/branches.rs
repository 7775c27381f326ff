//! A bank with branches: cross-shard transfers and audits using functions, transactions and
//! snapshot scans.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use aspen_client::{
    Client, Error, ErrorKind, Item, Key, KeyRange, ReadAt, Record, ScanOptions, Timestamp,
    Transact, Transaction, TransactionBuilder, Val, Value, WatchFrom, WatchOptions, WriteOp,
};
use madsim::time::{sleep, timeout};

use crate::sim::site::{PATIENCE, RunningWorkload, Site, Worker, is_outage, retry_until_ok};
use crate::sim::workloads::backups;

const ACCOUNTS: u64 = 8;
const CENTS: u64 = 1_000;
/// Number of scans that run while `notes` is writing its keys.
const CHECKS: usize = 4;

/// Account names have no tag, so the accounts are spread across all shards.
fn name(account: u64) -> String {
    format!("branch-{account}")
}

fn key(account: u64) -> String {
    format!("account/{}", name(account))
}

pub async fn prepare(client: &Client, site: &Site<'_>) {
    let component = &site.components["bank"];
    retry_until_ok(|| client.functions().upload("bank", component.clone())).await;
    for account in 0..ACCOUNTS {
        retry_until_ok(|| client.put(key(account), CENTS.to_le_bytes())).await;
    }
}

pub fn start(site: &Site<'_>) -> RunningWorkload {
    let mut clients: Vec<_> = (0..3).map(|_| site.client(work)).collect();
    clients.push(site.client(follow));
    clients.push(site.client(backups::back_up));
    let check = |client: Client| -> aspen_net::BoxFuture<()> {
        Box::pin(async move {
            let cents = retry_until_ok(|| audit(&client)).await;
            assert_eq!(cents, ACCOUNTS * CENTS, "money: at the end");
            // Do this in one run out of eight, because simulating an idle minute costs as much as
            // the rest of the run.
            if rand::random_range(0..8) == 0 {
                expire(&client).await;
            }
        })
    };
    RunningWorkload { clients, check: Box::new(check) }
}

async fn balance(t: &Transaction, account: u64) -> Result<u64, Error> {
    let value = t.get(key(account)).await?.expect("accounts are open");
    Ok(u64::from_le_bytes(value.as_bytes().try_into().expect("a balance has 8 bytes")))
}

/// Like [`audit`], but scans a range on all shards and writes the result in the same transaction.
async fn audit_range(client: &Client) -> Result<(u64, u64), Error> {
    let audit = client.transact(|t| async move {
        let accounts = t.scan(KeyRange::prefix("account/branch-"), None).await?;
        let cents = |(_, value): &(Key, Value)| {
            u64::from_le_bytes(value.as_bytes().try_into().expect("a balance has 8 bytes"))
        };
        let sum: u64 = accounts.iter().map(cents).sum();
        t.put("audit", sum.to_le_bytes());
        Ok((sum, accounts.len() as u64))
    });
    Ok(audit.await?.value)
}

/// The sum of all accounts, read from one snapshot.
async fn audit(client: &Client) -> Result<u64, Error> {
    let audit = client.transact(|t| async move {
        let mut sum = 0;
        for account in 0..ACCOUNTS {
            sum += balance(&t, account).await?;
        }
        Ok(sum)
    });
    Ok(audit.await?.value)
}

/// Like [`audit`], but fetches all accounts in a single read.
async fn audit_read(client: &Client) -> Result<u64, Error> {
    let read = client.get_many((0..ACCOUNTS).map(key), ReadAt::Latest).await?;
    let cents = |record: &Option<Record>| {
        let record = record.as_ref().expect("accounts are open");
        u64::from_le_bytes(record.value.as_bytes().try_into().expect("a balance has 8 bytes"))
    };
    Ok(read.records.iter().map(cents).sum())
}

async fn work(worker: Worker) {
    let acknowledged = Mutex::default();
    while worker.continues().await {
        match rand::random_range(0..10) {
            0 => {
                scan(&worker).await;
                continue;
            }
            1..=2 => {
                notes(&worker, &acknowledged).await;
                continue;
            }
            _ => {}
        }
        if rand::random_range(0..8) == 0 {
            match audit_range(&worker.client).await {
                Ok(seen) => {
                    assert_eq!(seen, (ACCOUNTS * CENTS, ACCOUNTS), "money: seen by a range");
                }
                Err(error) => worker.log(format_args!("audit of a range: {error}")),
            }
            continue;
        }
        if rand::random_range(0..5) == 0 {
            let seen = match rand::random_bool(0.5) {
                true => audit(&worker.client).await.map_err(|error| error.to_string()),
                false => audit_read(&worker.client).await.map_err(|error| error.to_string()),
            };
            match seen {
                Ok(cents) => assert_eq!(cents, ACCOUNTS * CENTS, "money: seen by an audit"),
                Err(error) => worker.log(format_args!("audit: {error}")),
            }
            continue;
        }
        let account = || rand::random_range(0..ACCOUNTS);
        let (from, to, cents) = (account(), account(), rand::random_range(1..CENTS));
        match rand::random_bool(0.5) {
            true => call(&worker, from, to, cents).await,
            false if from != to => transact(&worker, from, to, cents).await,
            false => {}
        }
    }
}

/// Checks the total with a consistent scan of the current state or the state a few seconds ago.
async fn scan(worker: &Worker) {
    let options = match rand::random_bool(0.5) {
        true => ScanOptions::default().at(ReadAt::Snapshot),
        false => match past(worker).await {
            Some(at) => ScanOptions::default().at(at),
            None => return,
        },
    };
    match worker.client.scan_all(KeyRange::prefix("account/branch-"), options).await {
        Ok(items) => {
            let cents = |item: &Item| {
                let value = item.record.value.as_bytes().try_into();
                u64::from_le_bytes(value.expect("a balance has 8 bytes"))
            };
            let (seen, accounts) = (items.iter().map(cents).sum::<u64>(), items.len() as u64);
            let is_whole = accounts == ACCOUNTS || options.at != ReadAt::Snapshot;
            assert!(is_whole && seen == accounts * CENTS, "money: seen by a scan {options:?}");
        }
        Err(error) => worker.log(format_args!("scan: {error}")),
    }
}

/// Returns a timestamp within the last few seconds of some shard's clock.
async fn past(worker: &Worker) -> Option<ReadAt> {
    let key = Key::try_from(format!("time/{}", rand::random::<u8>()).as_str()).ok()?;
    let now = worker.client.commit(Transact::writes([WriteOp::Delete { key }])).await.ok()?.time;
    let ago = rand::random_range(0..2_000);
    Some(ReadAt::Time(Timestamp::new(now.get().saturating_sub(ago))))
}

/// Maintains a copy of the balances from consistent cuts, and checks the total after each cut.
async fn follow(worker: Worker) {
    let (mut cents, mut from) = (BTreeMap::new(), WatchFrom::Start);
    while worker.continues().await {
        let options = WatchOptions::default().from(from.clone());
        let range = KeyRange::prefix("account/branch-");
        let Ok(mut cuts) = worker.client.watch_ordered(range, options).await else { continue };
        for _ in 0..rand::random_range(1..20) {
            let cut = match timeout(Duration::from_secs(1), cuts.recv()).await {
                Ok(Ok(cut)) => cut,
                Ok(Err(error)) => {
                    // Runs with large values retain no changes.
                    let is_gone = error.horizon().is_some();
                    assert!(!is_gone, "cuts: changes are missing: {error}");
                    break;
                }
                Err(_) => break,
            };
            for change in cut.sets.into_iter().flat_map(|set| set.changes) {
                let value = change.after.and_then(|after| after.value).expect("accounts stay");
                let balance = value.as_bytes().try_into().expect("a balance has 8 bytes");
                cents.insert(change.key, u64::from_le_bytes(balance));
            }
            let sum: u64 = cents.values().sum();
            assert_eq!(sum, cents.len() as u64 * CENTS, "money: in a batch up to {:?}", cut.time);
            from = WatchFrom::Time(cut.time);
        }
    }
    worker.log(format_args!("followed {} accounts", cents.len()));
}

/// Writes pairs of keys in sequence during consistent and transactional scans. No scan may see the
/// second key of a pair without the first, or miss a write acknowledged before the scan began.
async fn notes(worker: &Worker, acknowledged: &Mutex<Vec<String>>) {
    let is_over = AtomicBool::new(false);
    let write = async {
        // Without lost messages to pause them, these writes make every transactional scan conflict.
        while !is_over.load(Ordering::Relaxed) && worker.has_time() {
            let pair: u64 = rand::random();
            for half in 1..=2 {
                let key = format!("note/{pair:016x}/{half}");
                // Stop after a failed write, because the key may or may not exist.
                if worker.client.put(&key, "").await.is_err() {
                    return;
                }
                acknowledged.lock().expect("lock is not poisoned").push(key);
            }
        }
    };
    let look = async {
        for _ in 0..CHECKS {
            let before = acknowledged.lock().expect("lock is not poisoned").clone();
            check_notes(worker, before).await;
        }
        is_over.store(true, Ordering::Relaxed);
    };
    futures::join!(write, look);
}

async fn check_notes(worker: &Worker, mut acknowledged: Vec<String>) {
    let at = if rand::random_range(0..3) == 0 { past(worker).await } else { None };
    if at.is_some() {
        // The acknowledged writes may have committed after the scan's timestamp, so the scan need
        // not see them.
        acknowledged.clear();
    }
    let found = match at.is_some() || rand::random_bool(0.5) {
        true => {
            let options = ScanOptions::default().at(at.unwrap_or(ReadAt::Snapshot));
            let scan = worker.client.scan_all(KeyRange::prefix("note/"), options).await;
            scan.map(|items| items.into_iter().map(|item| item.key).collect())
                .map_err(|error| error.to_string())
        }
        false => {
            let all = worker.client.transact(|t| async move {
                let items = t.scan(KeyRange::prefix("note/"), None).await?;
                Ok(items.into_iter().map(|(key, _)| key).collect::<Vec<Key>>())
            });
            all.await.map(|all| all.value).map_err(|error| error.to_string())
        }
    };
    let found: Vec<Key> = match found {
        Ok(found) => found,
        Err(error) => return worker.log(format_args!("scan: {error}")),
    };
    let found: BTreeSet<String> = found.iter().map(Key::to_string).collect();
    let missed = acknowledged.iter().find(|key| !found.contains(*key));
    assert_eq!(missed, None, "a scan missed an acknowledged write");
    let mut seconds = found.iter().filter_map(|key| key.strip_suffix("/2"));
    let alone = seconds.find(|pair| !found.contains(&format!("{pair}/1")));
    assert_eq!(alone, None, "a scan saw a later write without an earlier one");
}

/// Checks that an idle read view is closed.
async fn expire(client: &Client) {
    for part in 0..4 {
        let keys = (0..1000).map(|n| format!("{{idle}}/{part}{n:03}"));
        let some = keys.fold(TransactionBuilder::new(), |some, key| some.write(key, ""));
        let some = some.build().expect("within the limits");
        retry_until_ok(|| client.commit(some.clone())).await;
    }
    let options = ScanOptions::default().at(ReadAt::Snapshot);
    let mut scan = retry_until_ok(|| client.scan(KeyRange::prefix("{idle}/"), options)).await;
    // The first page is already requested, and its retries keep the view alive.
    sleep(PATIENCE + Duration::from_secs(62)).await;
    // At most two pages were fetched earlier.
    let mut found = 0;
    let lost = loop {
        match scan.next_page().await {
            Ok(items) => found += items.expect("views: a view leaked").len(),
            Err(error) => break error,
        }
    };
    assert!(
        lost.reply() == Some(&aspen_client::ErrorReply::ViewLost) && found <= 2000,
        "views: {lost}"
    );
}

async fn call(worker: &Worker, from: u64, to: u64, cents: u64) {
    let args = [Val::String(name(from)), Val::String(name(to)), Val::U64(cents)];
    match worker.client.call_cross_shard("bank", "transfer", key(from), &args).await {
        Ok(_) => worker.log(format_args!("called {from} to {to} {cents}")),
        // Expected errors: insufficient funds, a self-transfer, or an unknown outcome.
        Err(error) if error.kind() == ErrorKind::FunctionError || is_outage(&error) => {
            worker.log(format_args!("called {from} to {to} {cents}: {error}"));
        }
        Err(error) => panic!("branches: a transfer had an unexpected result: {error}"),
    }
}

async fn transact(worker: &Worker, from: u64, to: u64, cents: u64) {
    let done = worker.client.transact(|t| async move {
        let (has, had) = (balance(&t, from).await?, balance(&t, to).await?);
        let Some(left) = has.checked_sub(cents) else { return Err(t.abort("insufficient funds")) };
        t.put(key(from), left.to_le_bytes());
        t.put(key(to), (had + cents).to_le_bytes());
        Ok(())
    });
    match done.await {
        Ok(_) => worker.log(format_args!("paid {from} to {to} {cents}")),
        Err(error) => worker.log(format_args!("paid {from} to {to} {cents}: {error}")),
    }
}
