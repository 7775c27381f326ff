//! Holds a reshard at each of its steps, and uses the cluster in the meantime.
//!
//! ```text
//! held step   meanwhile
//! Import      the keys that it carries are overwritten, and responses to a client are lost
//! Seal        all earlier steps arrive again, the oldest last
//! Switch      the targets serve writes, while a client asks the sealed sources for the same keys
//! Finish      the next reshard seals shards on which a committed transaction is still prepared
//! ```
//!
//! Random faults rarely produce these orders. Each node leads one of the first three shards, so
//! some instance of every step crosses the network.

use std::collections::BTreeSet;
use std::time::Duration;

use aspen_client::{
    Client, ErrorKind, FirstRun, Key, KeyRange, Read, ReadAt, Revision, ScanOptions, Timestamp,
    Transact, TransactionBuilder, Value, WriteOp,
};
use aspen_core::entry::{Command, ReshardStep};
use aspen_core::ids::ShardId;
use futures::future::{join_all, try_join_all};
use madsim::time::sleep;

use super::addresses::{CLIENTS, client_address, node_ip, socket_of};
use super::hostile::connect;
use super::join::until_done;
use super::proposals::Resend;
use super::reshard::{await_end, nothing_is_hidden, replay};
use super::site::{Site, retry_until_ok};

const FEW: u16 = 3;
const MANY: u16 = 6;

/// Enough tags that some move between every pair of shards.
const TAGS: u32 = 48;

/// The client whose responses are lost.
const LOSSY: u8 = CLIENTS - 1;

/// Longer than any pause that the driver allows.
const LONG_PAUSE: Duration = Duration::from_secs(5);

/// Grows the cluster, and shrinks it again.
pub async fn hold_each_step(site: &Site<'_>, client: &Client) {
    retry_until_ok(|| client.functions().upload("probe", site.components["probe"].clone())).await;
    for key in keys("timer") {
        let args = [key.as_str().into(), 0u32.into(), false.into()];
        let later = FirstRun::After(1 << 30);
        client.timers().set("probe", &key, "ring", &args, later, None).await.unwrap();
    }
    await_distinct_leaders(site).await;
    grow(site, client).await;
    restart(site, client).await;
    shrink_with_prepares(site, client).await;
    check_end(site, client, FEW).await;
}

/// Waits until each node leads one shard, so that proposals between the shards use the network.
pub async fn await_distinct_leaders(site: &Site<'_>) {
    let leaders = || (0..FEW).filter_map(|shard| site.cluster.leader(ShardId::new(shard)));
    while BTreeSet::from_iter(leaders()).len() < FEW.into() {
        sleep(Duration::from_millis(100)).await;
    }
}

async fn grow(site: &Site<'_>, client: &Client) {
    let proposals = &site.cluster.network.proposals;
    let stale = &client.pinned();
    let lossy = &connect(site, LOSSY).await.0;
    put_all(lossy, "once", "").await;
    put_all(client, "value", "first").await;
    let read = client.put("read", "").await.unwrap().revision;
    let before = client.watermark(KeyRange::all()).await.unwrap().time;

    proposals.hold(Some(|_, it| matches!(step(it), Some(ReshardStep::Import(_)))));
    start(client, MANY).await;
    proposals.await_held().await;
    put_all(client, "value", "second").await;
    delay_responses(site, Duration::from_secs(3_600));
    let once = join_all(keys("once").map(|key| lossy.put(key, "")));
    let rest = async {
        sleep(Duration::from_millis(200)).await;
        proposals.hold(Some(|_, it| matches!(step(it), Some(ReshardStep::Seal { .. }))));
        proposals.await_held().await;
        replay_all(site, &proposals.steps()).await;
        use_both_layouts(site, client, stale).await
    };
    let (once, acknowledged) = futures::join!(once, rest);

    check_end(site, client, MANY).await;
    for (key, written) in keys("once").zip(once) {
        assert!(written.is_ok(), "reshard: the outcome of a write is lost: {written:?}");
        let version = client.get(&key).await.unwrap().unwrap().version.get();
        assert_eq!(version, 2, "reshard: a write of {key} is not applied once");
    }
    for key in acknowledged {
        assert!(client.get(&key).await.unwrap().is_some(), "reshard: {key} is lost");
    }
    for key in moving(client) {
        assert_eq!(get(client, &key).await, "third", "reshard: an import has replaced a write");
        assert!(stale.get(&key).await.is_err(), "reshard: a former owner answers for {key}");
    }
    read_history(client, before).await;
    commit_over_phantom(client, read).await;
}

/// Keeps the sources sealed after the targets have switched. Returns the keys that they accepted.
async fn use_both_layouts(site: &Site<'_>, client: &Client, stale: &Client) -> Vec<String> {
    let proposals = &site.cluster.network.proposals;
    let before_seal = proposals.steps();
    proposals.hold(Some(|shard, it| {
        shard.get() < FEW && matches!(step(it), Some(ReshardStep::Switch { .. }))
    }));
    proposals.await_held().await;
    while client.router().shards() != MANY {
        client.admin().reshard_progress().await.unwrap();
    }
    delay_responses(site, Duration::ZERO);
    let overwrite = async |key: String| {
        assert_eq!(get(client, &key).await, "second", "reshard: a target has an old copy");
        let write = TransactionBuilder::new().write(&key, "third").build().unwrap();
        (key, client.commit(write).await.unwrap().time)
    };
    let written = join_all(moving(client).map(overwrite)).await;
    let read = async |(key, time): (String, Timestamp)| {
        let options = ScanOptions::default().at(ReadAt::Time(time));
        let (now, then) = futures::join!(stale.get(&key), stale.scan_all(prefix(&key), options));
        assert!(now.is_err(), "reshard: a sealed shard serves a read of {key}");
        assert!(then.is_err(), "reshard: a sealed shard serves a historical read of {key}");
    };
    let write = async {
        sleep(LONG_PAUSE).await;
        // These entries advance the time of the sealed shards.
        replay_all(site, &before_seal).await;
        let put = async |key: String| stale.put(&key, "").await.is_ok().then_some(key);
        let release = async {
            sleep(Duration::from_secs(1)).await;
            proposals.hold(None);
        };
        futures::join!(join_all(keys("late").map(put)), release).0
    };
    let (_, acknowledged) = futures::join!(join_all(written.into_iter().map(read)), write);
    acknowledged.into_iter().flatten().collect()
}

/// The new shards have no history of the moved keys. A client finds it on the old shards, except
/// in a read of internal records, which must be refused.
async fn read_history(client: &Client, time: Timestamp) {
    let options = ScanOptions::default().at(ReadAt::Time(time));
    for key in moving(client) {
        let items = client.scan_all(prefix(&key), options).await.unwrap();
        let values = Vec::from_iter(items.iter().map(|item| item.record.value.as_bytes()));
        assert_eq!(values, [b"first"], "reshard: {key} is wrong as of a time before the switch");
    }
    let read = client.scan_all(KeyRange::backed_up(), options).await;
    let is_refused = read.is_err_and(|error| error.kind() == ErrorKind::Compacted);
    assert!(is_refused, "reshard: a shard is read as of a time before the switch");
}

/// A range that was read on the old shards is unchanged on them, although a new shard has a key.
async fn commit_over_phantom(client: &Client, unchanged_since: Revision) {
    let mut phantoms = (0..u32::MAX).map(|number| format!("phantom/{number}"));
    let phantom = phantoms.find(|key| has_moved(client, key)).unwrap();
    client.put(phantom, "").await.unwrap();
    let range = KeyRange::prefix("phantom/");
    let read = |shard| Read::Range { range: range.clone(), unchanged_since, shard: Some(shard) };
    let reads = (0..FEW).map(ShardId::new).map(read).collect();
    let write = WriteOp::set(Key::new("count").unwrap(), Value::new("0").unwrap());
    let committed = client.commit(Transact { reads, ..Transact::writes([write]) }).await;
    assert!(committed.is_err(), "reshard: a transaction has missed a phantom");
}

/// The node's configuration still has the first shard count.
async fn restart(site: &Site<'_>, client: &Client) {
    assert!(site.cluster.end(1).await, "n1 did not stop");
    site.cluster.restart(1);
    put_all(client, "value", "fourth").await;
    site.cluster.converge().await;
}

async fn shrink_with_prepares(site: &Site<'_>, client: &Client) {
    let proposals = &site.cluster.network.proposals;
    proposals.hold(Some(|_, it| {
        matches!(it, Command::Finish(_)) || matches!(step(it), Some(ReshardStep::Count))
    }));
    start(client, FEW).await;
    proposals.await_held().await;
    let put = |all: TransactionBuilder, key| all.write(key, "last");
    let write = keys("value").fold(TransactionBuilder::new(), put).build().unwrap();
    client.commit(write).await.unwrap();
    proposals.hold(Some(|_, it| matches!(it, Command::Finish(_))));
    proposals.await_held().await;
    sleep(Duration::from_secs(3)).await;
    proposals.hold(None);
    await_end(client).await;
    for key in keys("value") {
        assert_eq!(get(client, &key).await, "last", "reshard: a part of a transaction is lost");
    }
}

async fn check_end(site: &Site<'_>, client: &Client, shards: u16) {
    assert_eq!(await_end(client).await, shards);
    replay_all(site, &site.cluster.network.proposals.steps()).await;
    site.cluster.converge().await;
    nothing_is_hidden(site.cluster, client).await;
    let timers = client.timers().list(Default::default(), usize::MAX).await.unwrap();
    assert_eq!(timers.len(), TAGS as usize, "reshard: a timer is lost or on two shards");
}

/// Starts a reshard.
pub async fn start(client: &Client, shards: u16) {
    until_done("starting a reshard", || client.admin().reshard(shards), |_| false).await;
}

async fn replay_all(site: &Site<'_>, steps: &[Resend]) {
    for step in steps.iter().rev() {
        replay(site.cluster, step).await;
    }
}

fn delay_responses(site: &Site<'_>, delay: Duration) {
    let client = socket_of(&client_address(LOSSY)).ip();
    for node in 1..=site.cluster.initial_members {
        site.cluster.network.links().slow.insert((node_ip(node), client), delay);
    }
}

/// Returns the step of a reshard that a command is, if any.
pub fn step(command: &Command) -> Option<&ReshardStep> {
    if let Command::Reshard(_, step) = command { Some(step) } else { None }
}

fn keys(name: &str) -> impl Iterator<Item = String> {
    (0..TAGS).map(move |tag| format!("{{{tag}}}/{name}"))
}

fn prefix(key: &str) -> KeyRange {
    KeyRange::prefix(key.to_owned())
}

fn has_moved(client: &Client, key: &str) -> bool {
    client.router().shard(key.as_bytes()).get() >= FEW
}

/// Returns the values' keys that the new shards own.
fn moving(client: &Client) -> impl Iterator<Item = String> {
    keys("value").filter(|key| has_moved(client, key))
}

async fn put_all(client: &Client, name: &str, value: &str) {
    try_join_all(keys(name).map(|key| client.put(key, value))).await.unwrap();
}

async fn get(client: &Client, key: &str) -> String {
    let record = client.get(key).await.unwrap();
    record.map(|it| String::from_utf8_lossy(it.value.as_bytes()).into()).unwrap_or_default()
}
