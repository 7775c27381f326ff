//! A hundred clients on separate machines share one client key. Each uses a key's version as a
//! counter.

use std::time::Duration;

use aspen_client::{Client, Options};
use madsim::time::{Instant, sleep};

use crate::sim::invariants::acknowledged::Tally;
use crate::sim::site::{RunningWorkload, Site, retry_until_ok};

pub fn start(site: &Site<'_>) -> RunningWorkload {
    let options = Options::default()
        .timeout(Duration::from_secs(10))
        .attempt_timeout(Duration::from_millis(700));
    let (mut clients, mut tallies, until) = (vec![], vec![], site.until);
    for number in 101..=200 {
        let (key, tally) = (format!("crowd/{number}"), Tally::default());
        tallies.push((key.clone(), tally.clone()));
        clients.push(
            site.cluster.run_client(number, options, move |client| work(client, key, tally, until)),
        );
    }
    let check = move |client: Client| -> aspen_net::BoxFuture<()> {
        Box::pin(async move {
            for (key, tally) in tallies {
                let found = retry_until_ok(|| client.get(&key)).await;
                tally.check(&key, found.map_or(0, |record| record.version.get()));
            }
        })
    };
    RunningWorkload { clients, check: Box::new(check) }
}

async fn work(client: Client, key: String, tally: Tally, until: Instant) {
    while Instant::now() < until {
        tally.sent();
        if let Ok(written) = client.put(&key, "x").await {
            tally.acknowledged();
            tally.check(&key, written.version.get());
        }
        sleep(Duration::from_millis(rand::random_range(0..2_000))).await;
    }
}
