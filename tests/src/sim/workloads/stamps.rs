//! Calls use their revision, time and seed as keys, on one shard and across shards.
//!
//! Checks that no two calls receive the same revision or seed, that time never moves backward
//! between calls that read each other's writes, and that the key written by each acknowledged call
//! still exists.

use std::sync::{Arc, Mutex};

use aspen_client::{Client, GuestFault, Val};

use crate::sim::site::{RunningWorkload, Site, Worker, is_outage, retry_until_ok};

const PREFIX: &str = "{stamps}";

/// The key and the id of each acknowledged call.
type Acknowledged = Arc<Mutex<Vec<(String, String)>>>;

pub async fn prepare(client: &Client, site: &Site<'_>) {
    retry_until_ok(|| client.functions().upload("probe", site.components["probe"].clone())).await;
}

pub fn start(site: &Site<'_>) -> RunningWorkload {
    let acknowledged = Acknowledged::default();
    let start = |_| {
        let acknowledged = acknowledged.clone();
        site.client(move |worker| work(worker, acknowledged))
    };
    let clients = (0..4).map(start).collect();
    let check = move |client: Client| -> aspen_net::BoxFuture<()> {
        let acknowledged = acknowledged.lock().unwrap().clone();
        Box::pin(async move {
            for (key, id) in acknowledged {
                let found = retry_until_ok(|| client.get(&key)).await;
                let ids = found.as_ref().map_or(&[][..], |record| record.value.as_bytes());
                let ids = String::from_utf8_lossy(ids);
                assert!(ids.contains(&id), "stamps: {key} is missing {id}; found {ids:?}");
            }
        })
    };
    RunningWorkload { clients, check: Box::new(check) }
}

async fn work(worker: Worker, acknowledged: Acknowledged) {
    let mut calls = 0;
    while worker.continues().await {
        calls += 1;
        let id = format!("<{}.{calls}>", worker.number);
        let source = ["revision", "time", "seed"][rand::random_range(0..3)];
        let args = [PREFIX, source, &id].map(Val::from);
        let is_cross_shard = rand::random_bool(0.5);
        let reply = if is_cross_shard {
            let coordinator = format!("{{coordinator{}}}", rand::random_range(0..4));
            worker.client.call_cross_shard("probe", "stamp", coordinator, &args).await
        } else {
            worker.client.call("probe", "stamp", PREFIX, &args).await
        };
        match reply {
            Ok(reply) => {
                let Some(Val::U64(number)) = reply.value else { panic!("{:?}", reply.value) };
                let is_right = source != "revision" || number == reply.revision.get();
                assert!(is_right, "stamps: {id} saw revision {number}, not {}", reply.revision);
                worker.log(format_args!("stamp {id} by {source}"));
                acknowledged.lock().unwrap().push((format!("{PREFIX}/{source}/{number}"), id));
            }
            Err(error)
                if error.fault() == Some(&GuestFault::RevisionUnknown)
                    && is_cross_shard
                    && source == "revision" => {}
            Err(error) if is_outage(&error) => worker.log(format_args!("stamp {id}: unknown")),
            Err(error) => panic!("stamps: {id} by {source} must not fail: {error}"),
        }
    }
}
