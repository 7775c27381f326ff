//! Counters that each have a single writer. Some are incremented by puts, which the key's version
//! counts, and others by a function.

use std::collections::BTreeMap;

use aspen_client::{Client, ErrorKind, Val};

use crate::sim::invariants::acknowledged::Tally;
use crate::sim::site::{RunningWorkload, Site, Worker, is_outage, retry_until_ok};

const CLIENTS: u8 = 3;
/// The initial balance, which is more than a run can transfer.
const CENTS: u64 = 1 << 40;

pub async fn prepare(client: &Client, site: &Site<'_>) {
    let component = &site.components["bank"];
    retry_until_ok(|| client.functions().upload("counter", component.clone())).await;
    for slot in 0..CLIENTS {
        for (account, cents) in [("source", CENTS), ("sum", 0)] {
            let args = [Val::String(account_name(slot, account)), Val::U64(cents)];
            while let Err(error) = client.call("counter", "open", tag(slot), &args).await {
                if error.kind() == ErrorKind::FunctionError {
                    break;
                }
            }
        }
    }
}

fn tag(slot: u8) -> String {
    format!("{{counter{slot}}}")
}

fn account_name(slot: u8, account: &str) -> String {
    format!("{}/{account}", tag(slot))
}

fn put_key(slot: u8) -> String {
    format!("{}/puts", tag(slot))
}

fn sum_key(slot: u8) -> String {
    format!("account/{}", account_name(slot, "sum"))
}

pub fn start(site: &Site<'_>) -> RunningWorkload {
    let (mut clients, mut tallies) = (vec![], BTreeMap::new());
    for slot in 0..CLIENTS {
        let (puts, calls) = (Tally::default(), Tally::default());
        tallies.insert(slot, (puts.clone(), calls.clone()));
        clients.push(site.client(move |worker| work(worker, slot, puts, calls)));
    }
    let check = move |client: Client| -> aspen_net::BoxFuture<()> {
        Box::pin(async move {
            for (slot, (puts, calls)) in tallies {
                retry_until_ok(|| check_counters(&client, slot, &puts, &calls)).await;
            }
        })
    };
    RunningWorkload { clients, check: Box::new(check) }
}

/// Reads both counters. The put counter's value, version and tally must agree.
async fn check_counters(
    client: &Client,
    slot: u8,
    puts: &Tally,
    calls: &Tally,
) -> Result<(), aspen_client::Error> {
    let found = client.get(put_key(slot)).await?;
    puts.check(&put_key(slot), found.map_or(0, |record| record.version.get()));
    let sum = client.get(sum_key(slot)).await?.expect("the account is open");
    let cents = u64::from_le_bytes(sum.value.as_bytes().try_into().expect("8 bytes"));
    // Opening the account counts as one additional write.
    assert_eq!(sum.version.get(), cents + 1, "acknowledged: versions count writes");
    calls.check(&sum_key(slot), cents);
    Ok(())
}

async fn work(worker: Worker, slot: u8, puts: Tally, calls: Tally) {
    while worker.continues().await {
        match rand::random_range(0..8) {
            0 => {
                if let Err(error) = check_counters(&worker.client, slot, &puts, &calls).await {
                    assert_ne!(error.kind(), ErrorKind::OutcomeUnknown, "counters: in a read");
                }
            }
            1..5 => {
                puts.sent();
                match worker.client.put(put_key(slot), "x").await {
                    Ok(written) => {
                        puts.acknowledged();
                        puts.check(&put_key(slot), written.version.get());
                        worker.log(format_args!("put {slot}: {}", written.version));
                    }
                    Err(error) if is_outage(&error) => {
                        puts.failed(&error);
                        worker.log(format_args!("put: {}", error.kind()));
                    }
                    Err(error) => panic!("counters: a put had an unexpected result: {error}"),
                }
            }
            _ => {
                calls.sent();
                let account = |account| Val::String(account_name(slot, account));
                let args = [account("source"), account("sum"), Val::U64(1)];
                match worker.client.call("counter", "transfer", tag(slot), &args).await {
                    Ok(reply) => {
                        calls.acknowledged();
                        worker.log(format_args!("call {slot} at {}", reply.revision));
                    }
                    Err(error) if is_outage(&error) => {
                        calls.failed(&error);
                        worker.log(format_args!("call: {}", error.kind()));
                    }
                    Err(error) => panic!("counters: a call had an unexpected result: {error}"),
                }
            }
        }
    }
}
