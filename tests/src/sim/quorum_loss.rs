//! Quorum-loss recovery. The nodes stop at different times during cross-shard writes, and the
//! production recovery code then runs on the disks of a random subset of them.
//!
//! Each transaction writes its own pair of keys. The recovered state must contain every
//! acknowledged transaction that the recovery report does not exclude. Wherever the report says
//! that recovery is complete, the state must contain either both keys of a pair or neither.
//! Recovery operates on copies, so the cluster can be restarted afterward.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use aspen_backup::{self as backup, Files, Keys, Manifest};
use aspen_client::{Client, KeyRange, Options, Timestamp};
use aspen_functions::WasmFunctions;
use aspen_node::{Recovered, recover};
use madsim::time::sleep;

use super::addresses::CLIENTS;
use super::cluster::SimCluster;
use super::operator::pause;
use super::trace::Trace;

const WRITERS: u64 = 6;

/// All submitted transactions, indexed by number, with commit times for those that were
/// acknowledged.
#[derive(Default)]
struct Ledger {
    sent: BTreeMap<u64, Option<Timestamp>>,
    is_over: bool,
}

fn keys(number: u64) -> [String; 2] {
    ["a", "b"].map(|half| format!("pair/{number}/{half}"))
}

/// Runs the scenario once.
pub async fn lose_quorum(cluster: &SimCluster, trace: &Trace) {
    let ledger = Arc::new(Mutex::new(Ledger::default()));
    let options =
        Options::default().timeout(Duration::from_secs(5)).attempt_timeout(Duration::from_secs(1));
    let shared = ledger.clone();
    let writers = cluster.run_client(CLIENTS - 1, options, |client| async move {
        futures::future::join_all((0..WRITERS).map(|_| write(&client, &shared))).await;
    });
    sleep(Duration::from_secs(2)).await;
    let mut order: Vec<u8> = (1..=cluster.initial_members).collect();
    order.sort_by_cached_key(|_| rand::random::<u32>());
    // Stop the nodes either simultaneously or so slowly that some disks end up seconds behind the
    // others.
    let between_ms = [1, 50, 2_000][rand::random_range(0..3)];
    for number in &order {
        cluster.crash(*number).await;
        pause(between_ms).await;
    }
    ledger.lock().expect("no writer panics").is_over = true;
    writers.await.expect("no writer panics");

    order.sort_by_cached_key(|_| rand::random::<u32>());
    let left = &order[..rand::random_range(2..=order.len())];
    trace.event(format_args!("recovery from the disks of {left:?}"));
    let sources: Vec<_> = left.iter().map(|number| cluster.recovery_source(*number)).collect();
    let files = Files::new(&cluster.states(1).with_file_name("rescued"), Keys::default());
    Manifest::claim(&files).expect("the directory is new");
    let functions = WasmFunctions::new(Default::default()).expect("the engine starts");
    let scratch = files.directory().join(Manifest::SCRATCH);
    let recovered = recover(&sources, &scratch, &functions, drop).await;
    let mut recovered = recovered.unwrap_or_else(|error| panic!("recovery: {error}"));
    assert!(recovered.unreadable.is_empty(), "recovery: {:?}", recovered.unreadable);
    if left.len() == order.len() {
        assert!(recovered.shards.iter().all(|it| it.is_complete), "recovery: all disks are there");
        assert_eq!(recovered.doubts, [], "recovery: all disks are there");
    }
    compare(&mut recovered, &ledger.lock().expect("no writer panics").sent);
    backup::save_recovered(&mut recovered, vec![], &files, drop).expect("recovery: it is saved");
    backup::check(&files, drop).expect("recovery: the backup is good");
    for source in sources {
        source.log.close().await.expect("the copy of a log closes");
    }
    order.into_iter().for_each(|number| cluster.restart(number));
}

async fn write(client: &Client, ledger: &Mutex<Ledger>) {
    let lock = || ledger.lock().expect("no writer panics");
    while !lock().is_over {
        let number = lock().sent.len() as u64;
        lock().sent.insert(number, None);
        let [one, other] = keys(number);
        let outcome = client.transaction().put(one, "").put(other, "").commit().await;
        if let Ok(commit) = outcome {
            lock().sent.insert(number, Some(commit.time));
        }
    }
}

fn compare(recovered: &mut Recovered, sent: &BTreeMap<u64, Option<Timestamp>>) {
    let mut found = BTreeSet::new();
    for shard in &mut recovered.shards {
        let read = shard.state.read(|view, resident| {
            assert!(resident.locks.is_free(), "recovery: a transaction is not resolved");
            view.scan(&KeyRange::prefix("pair/"), false, &mut |key, _| found.insert(key.to_vec()))
        });
        read.expect("the state can be read").expect("the state can be read");
    }
    for (number, committed) in sent {
        let keys = keys(*number);
        let homes = keys.each_ref().map(|key| recovered.router.shard(key.as_bytes()));
        let shards = homes.map(|home| recovered.shards.iter().find(|it| it.shard == home));
        let [Some(one), Some(other)] = shards else { continue };
        let present = keys.each_ref().map(|key| found.contains(key.as_bytes()));
        if one.is_complete && other.is_complete {
            assert_eq!(present[0], present[1], "recovery: transaction {number} is partial");
        }
        let Some(time) = committed else { continue };
        let is_covered = [one, other].iter().all(|shard| shard.is_complete || *time < shard.time);
        let is_doubted = |doubt: &aspen_node::InDoubtTransaction| {
            doubt.kind == aspen_node::InDoubtKind::RolledBack && homes.contains(&doubt.shard)
        };
        let is_acknowledged = is_covered && !recovered.doubts.iter().any(is_doubted);
        assert!(!is_acknowledged || present == [true; 2], "recovery: transaction {number} is lost");
    }
}
