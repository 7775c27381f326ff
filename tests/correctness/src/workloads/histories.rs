//! The workloads whose histories are recorded, stored and given to the checkers.

use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::time::Instant;

use aspen_tests::history::{History, Outcome, Recorder, Workload};
use futures::future::{join_all, try_join_all};

use crate::check::{self, Check, Result};
use crate::hosts::{PATIENCE, SHARDS};
use crate::site::{Site, Status, Worker};

/// The number of operations after which a shard's workers switch to new registers.
const GENERATION_OPERATIONS: usize = 500;
/// The first process number of the final reads.
const FINAL_READER: u64 = 1_000;

pub async fn registers(site: &Site<'_>) -> Result<Vec<Check>> {
    let shards = (0..SHARDS).map(|shard| shard_registers(site, shard));
    let groups = try_join_all(shards).await?.concat();
    let (histories, files, reads) = finish(site, &groups).await?;
    let second = check::linearizable(&site.shared.porcupine, &files)?;
    Ok([check::serializable(&histories), second].into_iter().chain(reads).collect())
}

pub async fn transactions(site: &Site<'_>) -> Result<Vec<Check>> {
    let groups = [Keys::new("{local}/", 1), Keys::new("cross-shard/", SHARDS)];
    let work = async |keys: &Keys, mut worker: Worker<'_>| {
        let mut workload = keys.workload(&mut worker);
        while worker.continues().await {
            keys.record(&worker, workload.step()).await;
        }
    };
    join_all(groups.iter().flat_map(|keys| site.pair().map(|worker| work(keys, worker)))).await;
    let (histories, _, reads) = finish(site, &groups).await?;
    Ok([check::serializable(&histories)].into_iter().chain(reads).collect())
}

/// Each shard has its own workers, so that an unavailable shard does not stall the others.
async fn shard_registers(site: &Site<'_>, shard: u16) -> Result<Vec<Keys>> {
    let router = site.shared.majority.router();
    let mut tags = (0..u16::MAX).map(|number| format!("{{r{number}}}"));
    let tag = tags.find(|it| router.shard(it.as_bytes()).get() == shard).ok_or("no such shard")?;
    let (generations, operations) = (RefCell::new(vec![]), Cell::new(0));
    let current = || operations.get() / GENERATION_OPERATIONS;
    let work = async |mut worker: Worker<'_>, writes: bool| {
        while worker.continues().await {
            let generation = current();
            if generations.borrow().len() == generation {
                generations.borrow_mut().push(Keys::new(format!("{tag}/{generation}/").leak(), 1));
            }
            let keys = generations.borrow()[generation].clone();
            let mut workload = keys.workload(&mut worker);
            while worker.continues().await && current() == generation {
                operations.set(operations.get() + 1);
                if writes {
                    keys.record(&worker, workload.register_step()).await;
                } else {
                    keys.record(&worker, workload.get()).await;
                }
            }
        }
    };
    let ([first, second], reader) = (site.pair(), site.worker(&site.shared.reader));
    join_all([work(first, true), work(second, true), work(reader, false)]).await;
    Ok(generations.into_inner())
}

/// Reads all keys and stores the histories. Also returns a failed check if a key was unreadable.
async fn finish(
    site: &Site<'_>,
    groups: &[Keys],
) -> Result<(Vec<History>, Vec<PathBuf>, Option<Check>)> {
    let (mut histories, mut files, mut failure) = (vec![], vec![], None);
    for (number, keys) in groups.iter().enumerate() {
        if failure.is_none() && !keys.read_all(site).await {
            let error = format!("cannot read {}", keys.prefix);
            failure = Some(Check::new("final reads", Err(error.into())));
        }
        let file = site.shared.directory.join(format!("{}-{number}.jsonl", site.name));
        let mut history = keys.recorder.history();
        if history.shards > 1 {
            let layouts = site.shared.majority.layouts();
            history.reshards = layouts.iter().skip(1).map(|it| it.router.shards()).collect();
        }
        std::fs::write(&file, history.to_json_lines())?;
        histories.push(history);
        files.push(file);
    }
    Ok((histories, files, failure))
}

/// The keys under one prefix, with their history.
#[derive(Clone)]
struct Keys {
    prefix: &'static str,
    recorder: Recorder,
}

impl Keys {
    fn new(prefix: &'static str, shards: u16) -> Keys {
        Keys { prefix, recorder: Recorder::new(shards) }
    }

    fn workload(&self, worker: &mut Worker) -> Workload {
        let (client, seed) = (worker.client.clone(), worker.choices.below(u64::MAX));
        Workload::on(self.prefix, client, self.recorder.clone(), worker.number, seed)
    }

    async fn record(&self, worker: &Worker<'_>, step: impl Future<Output = ()>) {
        let started = Instant::now();
        step.await;
        let status = match self.recorder.last(worker.number).map(|it| it.outcome) {
            Some(Outcome::Committed { .. }) => Status::Ok,
            Some(Outcome::Aborted) => Status::Failed,
            Some(Outcome::Unknown) | None => Status::Unknown,
        };
        worker.record(started, status);
    }

    async fn read_all(&self, site: &Site<'_>) -> bool {
        let started = Instant::now();
        for process in (FINAL_READER..).take_while(|_| started.elapsed() < PATIENCE) {
            let client = site.shared.majority.clone();
            Workload::on(self.prefix, client, self.recorder.clone(), process, 0).read_all().await;
            let all = self.recorder.history().transactions;
            if !all.iter().any(|it| it.process == process && it.outcome == Outcome::Aborted) {
                return true;
            }
        }
        false
    }
}
