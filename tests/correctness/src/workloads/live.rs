//! Subscriptions to counters on several shards, which one writer advances together.

use std::cell::Cell;
use std::ops::RangeInclusive;

use aspen_client::{Client, Invocation, Subscription, TransactionBuilder, Val};
use futures::future::{try_join, try_join_all};

use crate::check::{Check, Result};
use crate::hosts::PATIENCE;
use crate::site::{Site, Worker};

const PREFIX: &str = "live/";
const COUNTERS: u32 = 4;

pub async fn run(site: &Site<'_>) -> Result<Vec<Check>> {
    let model = Model::default();
    let readers = try_join_all(site.pair().map(|worker| model.read(worker)));
    try_join(model.write(site.worker(&site.shared.majority)), readers).await?;
    let detail = format!("{} states; {} results", model.acknowledged.get(), model.results.get());
    Ok(vec![Check::new("model", Ok(detail))])
}

#[derive(Default)]
struct Model {
    proposed: Cell<u64>,
    acknowledged: Cell<u64>,
    is_final: Cell<bool>,
    results: Cell<u64>,
}

struct Subscriber {
    subscription: Subscription,
    /// The state that was acknowledged before the subscription began.
    first: u64,
    delivered: Option<u64>,
}

impl Model {
    async fn write(&self, mut worker: Worker<'_>) -> Result<()> {
        while worker.continues().await {
            let state = self.proposed.get() + 1;
            let write =
                |it: TransactionBuilder, at| it.write(format!("{PREFIX}{at}"), state.to_le_bytes());
            let command = (0..COUNTERS).fold(TransactionBuilder::new(), write).build()?;
            self.proposed.set(state);
            worker.complete(async |it| it.commit(command.clone()).await).await?;
            self.acknowledged.set(state);
        }
        self.is_final.set(true);
        Ok(())
    }

    /// Holds one subscription throughout, and opens others.
    async fn read(&self, mut worker: Worker<'_>) -> Result<()> {
        let mut lasting = self.subscribe(worker.client, false);
        while worker.continues().await || !self.is_final.get() {
            self.catch_up(&worker, &mut lasting).await?;
            if worker.choices.below(10) == 0 {
                let mut new = self.subscribe(worker.client, worker.choices.below(2) == 0);
                self.catch_up(&worker, &mut new).await?;
            }
        }
        self.catch_up(&worker, &mut lasting).await
    }

    fn subscribe(&self, client: &Client, scans: bool) -> Subscriber {
        let args = [PREFIX.into(), COUNTERS.into(), scans.into()];
        let mut query = Invocation::new("probe", "counters", args);
        (query.key, query.cross_shard) = (Some(PREFIX.into()), true);
        let first = self.acknowledged.get();
        Subscriber { subscription: query.subscribe(client), first, delivered: None }
    }

    async fn catch_up(&self, worker: &Worker<'_>, subscriber: &mut Subscriber) -> Result<()> {
        let Subscriber { subscription, first, delivered } = subscriber;
        let wanted = self.acknowledged.get();
        let receive = async {
            while *delivered < Some(wanted) {
                if let Some(reply) = worker.attempt(subscription.recv()).await? {
                    let allowed = delivered.unwrap_or(*first)..=self.proposed.get();
                    *delivered = Some(state(&reply.value, allowed)?);
                    self.results.set(self.results.get() + 1);
                }
            }
            Ok(())
        };
        let result = tokio::time::timeout(PATIENCE, receive).await;
        result.map_err(|_| format!("state {wanted} was not delivered within {PATIENCE:?}"))?
    }
}

/// Returns the allowed state that a result shows.
fn state(result: &Option<Val>, allowed: RangeInclusive<u64>) -> Result<u64> {
    let shows = |it: &u64| *result == Some(Val::List(vec![Val::U64(*it); COUNTERS as usize]));
    let found = allowed.clone().find(shows);
    found.ok_or_else(|| format!("received {result:?} instead of a state in {allowed:?}").into())
}

#[test]
fn torn_stale_and_unwritten_results_are_rejected() {
    let check = |it: [u64; 4]| state(&Some(Val::List(it.map(Val::U64).into())), 2..=3).ok();
    assert_eq!([[3; 4], [2, 2, 3, 2], [1; 4], [4; 4]].map(check), [Some(3), None, None, None]);
}
