//! Compares optimistic transactions with equivalent functions on three nodes, with and without
//! contention.

use std::time::Instant;

use aspen_client::{Client, ErrorKind, ReadAt, Record};

use crate::bulk;
use crate::scenarios::results::report_load;
use crate::site::Site;
use crate::workload::{Failure, Operation, Options, Store, account_key};

/// Number of accounts, chosen to match the benchmarks of other systems.
const ACCOUNTS: u64 = 100_000;

/// Skew of the contended workload: the hottest account is chosen 38% of the time.
const ZIPF_EXPONENT: f64 = 1.5;

pub fn measure(options: Options) -> Result<(), Failure> {
    let site = Site::start(3, 1)?;
    site.upload_bank()?;
    site.runtime.block_on(bulk::run(&site.client, "fill-accounts", ACCOUNTS))?;
    for (in_flight, zipf) in [(1, 0.0), (256, 0.0), (64, ZIPF_EXPONENT)] {
        let options = Options { keys: ACCOUNTS, in_flight, zipf, ..options };
        let case = format!("{in_flight} in flight, Zipf {zipf}");
        let load = site.run(Optimistic(site.client.clone()), Operation::Transfer, options)?;
        report_load(&format!("transfer as a transaction, {case}"), &load);
        let load = site.run(site.client.clone(), Operation::Transfer, options)?;
        report_load(&format!("transfer as a function, {case}"), &load);
    }
    Ok(())
}

/// Reads both accounts and commits if neither changed, retrying on conflict. A conflict returns the
/// current balances, so only the first attempt needs to read them.
#[derive(Clone)]
struct Optimistic(Client);

impl Store for Optimistic {
    async fn run(&self, _: Operation, from: u64, to: u64, end: Instant) -> Result<bool, Failure> {
        let keys = [from, to].map(account_key);
        let mut seen = self.0.get_many(&keys, ReadAt::Latest).await?.records;
        while Instant::now() < end {
            let transfer = self.0.transaction().expect(keys[0], &seen[0]).expect(keys[1], &seen[1]);
            let transfer = transfer.put(keys[0], (balance(&seen[0])? - 1).to_le_bytes());
            let transfer = transfer.put(keys[1], (balance(&seen[1])? + 1).to_le_bytes());
            let changed = match transfer.commit().await {
                Err(error) if error.kind() == ErrorKind::Conflict => error.conflicts().to_vec(),
                done => return Ok(done.map(|_| true)?),
            };
            for conflict in changed {
                let is_from = conflict.key.as_bytes() == keys[0];
                seen[usize::from(!is_from)] = conflict.record;
            }
        }
        Ok(false)
    }
}

fn balance(record: &Option<Record>) -> Result<u64, Failure> {
    let record = record.as_ref().ok_or("an account is missing")?;
    Ok(u64::from_le_bytes(record.value.as_bytes().try_into()?))
}
