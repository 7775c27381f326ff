//! Writes to an indexed table. Each worker owns some rows, and shares the aggregates.

use std::collections::BTreeMap;

use aspen_client::Client;
use aspen_tables::guest::Operation;
use aspen_tables::value::Value;
use aspen_tests::tables::{INDEXES, ITEM, audit, component, execute, key, row, schema};
use futures::future::try_join_all;

use crate::check::{Check, Result};
use crate::site::{Site, Worker};

const ROWS_PER_WORKER: u32 = 16;
const WRITES_PER_AUDIT: u64 = 8;

pub async fn prepare(client: &Client) -> Result<()> {
    client.functions().upload(ITEM, component(&schema(1, &INDEXES))).await?;
    Ok(())
}

pub async fn run(site: &Site<'_>) -> Result<Vec<Check>> {
    let writes = try_join_all(site.pair().map(write)).await?;
    let audits: u64 = writes.iter().map(|it| it / WRITES_PER_AUDIT + 1).sum();
    let detail = format!("{} writes; {audits} snapshots", writes.iter().sum::<u64>());
    Ok(vec![Check::new("rows and indexes", Ok(detail))])
}

async fn write(mut worker: Worker<'_>) -> Result<u64> {
    let (mut rows, mut writes) = (BTreeMap::new(), 0);
    while worker.continues().await {
        let mut below = |limit: u32| worker.choices.below(limit.into()) as u32;
        let id = worker.number as u32 * ROWS_PER_WORKER + below(ROWS_PER_WORKER);
        let (operation, input) = if below(5) == 0 {
            rows.remove(&id);
            (Operation::Delete, key(id))
        } else {
            let color = ["red", "green", "blue"][below(3) as usize];
            let row = row(id, color, (below(3) > 0).then_some(id), below(u32::MAX));
            rows.insert(id, row.clone());
            (Operation::Upsert, row)
        };
        worker.complete(async |it| execute(it, id, operation, input.clone()).await).await?;
        writes += 1;
        if writes % WRITES_PER_AUDIT == 0 {
            compare(&worker, &rows).await?;
        }
    }
    compare(&worker, &rows).await?;
    Ok(writes)
}

async fn compare(worker: &Worker<'_>, written: &BTreeMap<u32, Vec<Value>>) -> Result<()> {
    let mut found = worker.complete(async |_| audit(&worker.site.shared.auditor).await).await?;
    found.retain(|id, _| u64::from(id / ROWS_PER_WORKER) == worker.number);
    if found != *written {
        return Err(format!("the rows differ from the writes\n{found:?}\n{written:?}").into());
    }
    Ok(())
}
