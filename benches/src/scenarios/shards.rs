//! Sharding overhead: one shard versus sixteen, and cross-shard versus single-shard transactions.
//!
//! Adding shards on one machine adds no CPU, so the relevant metric is CPU time per operation. This
//! metric determines how throughput scales with cores.

use std::time::{Duration, Instant};

use aspen_client::{Client, Val};
use aspen_core::function::ROUTING_SECTION;
use futures::future::try_join_all;

use crate::scenarios::results::{median, report, report_load};
use crate::site::{Site, example};
use crate::workload::{Failure, OPENING_BALANCE, Operation, Options, Store, key, value};

/// Number of account pairs. Both accounts in a pair have the same tag.
const PAIRS: u64 = 2_000;

pub fn measure(options: Options) -> Result<(), Failure> {
    let sites = [(1, start(1)?), (16, start(16)?)];
    for (name, work) in [
        ("put", Work::Put),
        ("transaction with one tag", Work::OneTag),
        ("transaction with two tags", Work::TwoTags),
        ("call of a transfer", Work::Call("bank")),
    ] {
        // Batching amortizes cost, and 1,024 gives sixteen shards the batches that 64 gives one.
        for in_flight in [1, 64, 1024] {
            let options = Options { keys: PAIRS, in_flight, warm_up: Duration::ZERO, ..options };
            for (shards, site) in &sites {
                let cpu_us = || site.usage().map(|all| all.iter().map(|it| it.cpu_us).sum::<f64>());
                let before = cpu_us()?;
                let load =
                    site.run(Worker(site.client.clone(), work), Operation::Transfer, options)?;
                let name = format!("{name}, {in_flight} in flight, {shards} shards");
                report_load(&name, &load);
                report(&name, (cpu_us()? - before) / load.latencies.count() as f64, "us of CPU");
            }
        }
    }
    Ok(())
}

/// Compares transfers within a tag with and without the bank's `@cross-shard`, in turns.
pub fn declaration(options: Options) -> Result<(), Failure> {
    let site = start(8)?;
    let mut plain = example("bank")?;
    let name =
        plain.windows(ROUTING_SECTION.len()).rposition(|it| it == ROUTING_SECTION.as_bytes());
    plain[name.ok_or("the bank declares no routing")?] = b'-';
    site.runtime.block_on(site.client.functions().upload("plain", plain))?;
    let rate = |alias| {
        let worker = Worker(site.client.clone(), Work::Call(alias));
        site.run(worker, Operation::Transfer, Options { keys: PAIRS, ..options })
            .map(|it| it.rate())
    };
    let ratios = (0..5).map(|_| Ok(rate("bank")? / rate("plain")?));
    let ratios = ratios.collect::<Result<_, Failure>>()?;
    report("throughput of a cross-shard function on one shard", median(ratios), "of a plain one");
    Ok(())
}

#[derive(Clone, Copy)]
enum Work {
    Put,
    OneTag,
    /// Almost always cross-shard with sixteen shards.
    TwoTags,
    Call(&'static str),
}

#[derive(Clone)]
struct Worker(Client, Work);

impl Store for Worker {
    async fn run(&self, _: Operation, tag: u64, other: u64, _: Instant) -> Result<bool, Failure> {
        let Worker(client, work) = self;
        let [first, second] = pair(tag);
        let write = |to| client.transaction().put(&first, value(tag)).put(to, value(tag)).commit();
        match work {
            Work::Put => _ = client.put(key(tag), value(tag)).await?,
            Work::OneTag => _ = write(second).await?,
            Work::TwoTags => _ = write(pair(other)[1].clone()).await?,
            Work::Call(alias) => {
                let args = [first.clone().into(), second.into(), Val::U64(1)];
                client.call(alias, "transfer", &first, &args).await?;
            }
        }
        Ok(true)
    }
}

fn start(shards: usize) -> Result<Site, Failure> {
    let site = Site::start(3, shards)?;
    site.upload_bank()?;
    let open = async |account: String| {
        let args = [account.clone().into(), Val::U64(OPENING_BALANCE)];
        site.client.call("bank", "open", &account, &args).await
    };
    site.runtime.block_on(try_join_all((0..PAIRS).flat_map(pair).map(open)))?;
    Ok(site)
}

fn pair(tag: u64) -> [String; 2] {
    ["a", "b"].map(|name| format!("{{{tag:06}}}/{name}"))
}
