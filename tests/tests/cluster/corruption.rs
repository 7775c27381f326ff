//! Corrupts every kind of file, and compares all responses with a model.
//!
//! No response may be wrong, and a request may fail only if no intact copy exists.
//! `CORRUPTION_ROUNDS` sets the number of rounds; three apply every fault to every file. A seed
//! determines the fault and its position, but the contents of the files vary between runs. Out of
//! scope: the log after a crash (`docs/internals/testing.md`).

use std::cell::Cell;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use aspen_backup::{
    self as backup, BackupError, Files, FollowEvent, FollowOptions, Keys, Restorable,
};
use aspen_client::{Client, Error, ErrorKind, KeyRange, ScanOptions, WatchFrom, WatchOptions};
use aspen_core::ids::{ComponentHash, Revision, ShardId};
use aspen_fuzz::share::Share;
use aspen_node::Timing;
use aspen_protocol::ReplicaStatus;
use aspen_tests::cluster::{Cluster, pause};
use aspen_tests::lone_node::until;
use aspen_tests::tamper::{files, flip, overwrite, state_file};
use futures::{StreamExt, stream};
use tokio::time::timeout;

const SHARD: ShardId = ShardId::new(0);
const KEYS: usize = 50;
const PAGE_BYTES: usize = 4096;
const PATIENCE: Duration = Duration::from_secs(60);

/// The wait for a shard that may never recover. It affects only the counts.
const LOSS_WAIT: Duration = Duration::from_secs(3);

/// Cases spend most of their time waiting for elections and repairs.
const CONCURRENT_CASES: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    State,
    Wal,
    Snapshot,
    Manifest,
    Changes,
    Log,
    Journal,
}

const FILES: [(Kind, &str, &str); 7] = [
    (Kind::State, "shard-0", "state-*.db"),
    (Kind::Wal, "shard-0", "state-*.db-wal"),
    (Kind::Snapshot, "shard-0", "snapshot-*.db"),
    (Kind::Manifest, "shard-0", "snapshot*.meta"),
    (Kind::Changes, "shard-0", "changes-*.log"),
    (Kind::Log, "log", "*.redb"),
    (Kind::Journal, "log", "journal*"),
];

const BACKUP_FILES: [(&str, &str); 8] = [
    ("base-1", "manifest*.json"),
    ("base-1", "shard-*.records.gz"),
    ("base-1", "shard-*.leases.gz"),
    ("base-1", "component-*.wasm"),
    ("changes", "segment-*.json"),
    ("changes", "segment-*.changes.gz"),
    ("changes", "segment-*.leases.gz"),
    ("changes", "component-*.wasm"),
];

const COMPONENT: &str = r#"(component
    (core module $m (func (export "run")))
    (core instance $i (instantiate $m))
    (func (export "run") (canon lift (core func $i "run"))))"#;

type Counts = BTreeMap<&'static str, usize>;

/// Every write, in order. `None` is a deletion.
#[derive(Default)]
struct Model(Vec<(Vec<u8>, Option<Vec<u8>>)>);

impl Model {
    async fn write(&mut self, client: &Client, count: usize) {
        for n in self.0.len()..self.0.len() + count {
            let key = format!("k{:02}", n % KEYS).into_bytes();
            // Some values need overflow pages.
            let value = format!("{n:06}").repeat([100, 100, 1_000][n % 3]).into_bytes();
            let value = (n < KEYS || n % 9 != 1).then_some(value);
            match &value {
                Some(value) => client.put(&key, value).await.unwrap(),
                None => client.delete(&key).await.unwrap(),
            };
            self.0.push((key, value));
        }
    }

    /// Panics on a wrong response.
    async fn compare(&self, client: &Client, case: &str, correct: &mut usize) -> Result<(), Error> {
        let mut expect = |is_correct: bool, what: &str| {
            assert!(is_correct, "{case}: wrong {what}");
            *correct += 1;
        };
        let latest = BTreeMap::from_iter(self.0.iter().map(|it| (&it.0[..], it.1.as_deref())));
        for (key, value) in &latest {
            let found = client.get(key).await?;
            expect(found.as_ref().map(|it| it.value.as_bytes()) == *value, "get");
        }
        let mut rows = Vec::from_iter(latest.iter().filter_map(|(key, it)| Some((*key, (*it)?))));
        for reverse in [false, true] {
            let options = ScanOptions::default().reverse(reverse);
            let items = client.scan_all(KeyRange::prefix("k"), options).await?;
            let found = items.iter().map(|it| (it.key.as_bytes(), it.record.value.as_bytes()));
            expect(Vec::from_iter(found) == rows, "scan");
            rows.reverse();
        }
        let options = WatchOptions::default().from(WatchFrom::Revision(Revision::new(0)));
        let mut watch = client.watch(KeyRange::prefix("k"), options).await?;
        for (key, value) in &self.0 {
            let changes = watch.recv().await?.changes;
            let found = changes.iter().map(|change| {
                let after = change.after.as_ref().and_then(|it| it.value.as_ref());
                (change.key.as_bytes(), after.map(|it| it.as_bytes()))
            });
            expect(found.eq([(&key[..], value.as_deref())]), "change");
        }
        client.put("other", "").await.map(drop)
    }

    /// Restores a backup on a new node. Panics if that succeeds with the wrong data.
    async fn compare_restored(
        &self,
        saved: &Files,
        component: Option<&[u8]>,
        case: &str,
    ) -> Result<(), BackupError> {
        let restorable = Restorable::find(saved, None)?;
        let directory = tempfile::tempdir().unwrap();
        let store = aspen_node::open_sharded(directory.path(), 1).await.unwrap();
        let restored = restorable.restore(store.node(), false, drop).await;
        if restored.is_ok() {
            let client = store.client();
            let latest = BTreeMap::from_iter(self.0.iter().map(|it| (&it.0[..], it.1.as_deref())));
            let rows = latest.into_iter().filter_map(|(key, value)| Some((key, value?)));
            let items = client.scan_all(KeyRange::prefix("k"), ScanOptions::default());
            let items = items.await.unwrap();
            let found = items.iter().map(|it| (it.key.as_bytes(), it.record.value.as_bytes()));
            assert!(found.eq(rows), "{case}: wrong records");
            let alias = client.functions().list().await.unwrap().pop();
            assert_eq!(alias.map(|it| it.component), component.map(ComponentHash::of), "{case}");
        }
        store.close().await;
        restored.map(drop)
    }
}

fn status(cluster: &Cluster, node: usize) -> ReplicaStatus {
    cluster.servers[node].as_ref().unwrap().node().shard_status(SHARD).unwrap()
}

fn replica(cluster: &Cluster, node: usize) -> PathBuf {
    cluster.directory(node).join("shard-0")
}

/// Starts a cluster whose nodes have purged their logs, and have data in every kind of file.
async fn filled(nodes: usize) -> (Cluster, Client, Model) {
    let digest_check = Duration::from_millis(100);
    let timing = Timing { snapshot_interval: 100, log_keep: 5, digest_check, ..Timing::default() };
    let mut cluster = Cluster::with_timing(nodes as u16, timing).await;
    let client = cluster.client().await;
    let mut model = Model::default();
    client.put("rare", "unread".repeat(2_000)).await.unwrap();
    model.write(&client, 60).await;
    client.close().await;
    // A restart checkpoints these writes. The snapshot flushes the next ones to the WAL.
    for node in 0..nodes {
        cluster.equal_digests().await;
        cluster.stop_node(node).await;
        cluster.start_node(node).await;
    }
    let client = cluster.client().await;
    until("the logs are purged", async || {
        model.write(&client, 1).await;
        (0..nodes).all(|node| status(&cluster, node).first.get() > 60)
    })
    .await;
    // Restarted nodes keep their files unless they repair them.
    cluster.timing.snapshot_interval = 10_000;
    model.write(&client, 5).await;
    cluster.equal_digests().await;
    (cluster, client, model)
}

/// Corrupts pages that hold data, in one of the matching files. Returns the name of the fault.
fn corrupt(dir: &Path, pattern: &str, seed: usize) -> &'static str {
    let mut state = seed as u64;
    let mut below = |end: usize| {
        state = seahash::hash(&state.to_le_bytes());
        state as usize % end
    };
    let paths = files(dir, pattern);
    let path = &paths[below(paths.len())];
    let bytes = fs::read(path).unwrap();
    let size = PAGE_BYTES.min(bytes.len() / 2);
    let mut pages = Vec::from_iter((0usize..).step_by(size).zip(bytes.chunks_exact(size)));
    pages.retain(|(_, page)| page.iter().any(|byte| *byte != 0));
    let (at, page) = pages.swap_remove(below(pages.len()));
    match seed % 3 {
        0 => {
            let byte = below(size);
            overwrite(path, at + byte, &[page[byte] ^ (1 << below(8))]);
            "flipped bits"
        }
        1 => {
            overwrite(path, at, &vec![0; size]);
            "zeroed pages"
        }
        _ => {
            let (other_at, other) = pages[below(pages.len())];
            overwrite(path, at, other);
            overwrite(path, other_at, page);
            "swapped pages"
        }
    }
}

async fn run_case(nodes: usize, seed: usize) -> (Kind, Counts) {
    let (kind, dir, pattern) = FILES[seed / 2 % FILES.len()];
    // A clean shutdown deletes the journal.
    let is_running = seed % 2 == 1 || kind == Kind::Journal;
    let case = format!("seed {seed}, {nodes} nodes, {kind:?}, running: {is_running}");
    let is_log = matches!(kind, Kind::Log | Kind::Journal);
    // Losing the state as well makes the node use its snapshot.
    let loses_state = !is_running && matches!(kind, Kind::Snapshot | Kind::Manifest);
    let has_copy = nodes > 1 || !(is_log || loses_state || kind == Kind::Changes);

    let (mut cluster, client, model) = filled(nodes).await;
    let victim = cluster.leader().await;
    let state = state_file(&replica(&cluster, victim));
    if !is_running {
        let open = [state.clone(), state.with_extension("db-wal")];
        let open = open.map(|path| (fs::read(&path).unwrap(), path));
        cluster.stop_node(victim).await;
        if kind == Kind::Wal {
            // Undo the shutdown's checkpoint, as if the node had crashed.
            open.iter().for_each(|(bytes, path)| fs::write(path, bytes).unwrap());
        } else if loses_state {
            fs::remove_file(&state).unwrap();
        }
    }
    let fault = corrupt(&cluster.directory(victim).join(dir), pattern, seed);
    let mut counts = Counts::from([(fault, 1)]);

    let check = async |counts: &mut Counts| {
        let served = timeout(if has_copy { PATIENCE } else { LOSS_WAIT }, async {
            model.compare(&client, &case, counts.entry("correct responses").or_default()).await?;
            // This covers the victim even if it has served no read.
            let verify = async || client.admin().verify_shard(SHARD, |_| {}).await;
            while !is_log && !verify().await.is_ok_and(|it| it.is_equal()) {
                pause().await;
            }
            Ok::<(), Error>(())
        });
        let served = served.await;
        let is_served = matches!(served, Ok(Ok(())));
        assert!(is_served || !has_copy, "{case}: {served:?} after {counts:?}");
        *counts.entry("unavailable").or_default() += usize::from(!is_served);
    };
    if is_running {
        check(&mut counts).await;
        // Caches may have hidden the corruption so far.
        cluster.stop_node(victim).await;
    }
    match cluster.try_start_node(victim).await {
        Ok(server) => cluster.servers[victim] = Some(server),
        Err(error) => {
            assert!(is_log || !has_copy, "{case}: {error:?}");
            counts.insert("refused to start", 1);
        }
    }
    if cluster.servers.iter().any(Option::is_some) {
        check(&mut counts).await;
    }
    counts.insert("states set aside", files(&replica(&cluster, victim), "*.corrupt").len());
    client.close().await;
    cluster.stop().await;
    (kind, counts)
}

fn rounds() -> usize {
    std::env::var("CORRUPTION_ROUNDS").map_or(1, |it| it.parse().unwrap())
}

async fn run_cases(nodes: usize, share: Share) {
    // The offset gives the two cluster sizes different faults.
    let seeds = nodes..nodes + rounds() * 2 * FILES.len();
    let seeds = stream::iter(seeds.filter(|seed| share.has(*seed)));
    let cases = seeds.map(|seed| Box::pin(run_case(nodes, seed)));
    let mut totals = BTreeMap::<Kind, Counts>::new();
    for (kind, counts) in cases.buffer_unordered(CONCURRENT_CASES).collect::<Vec<_>>().await {
        for (name, count) in counts {
            *totals.entry(kind).or_default().entry(name).or_default() += count;
        }
    }
    totals.iter().for_each(|(kind, counts)| println!("{nodes} nodes, {kind:?}: {counts:?}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn corruption_on_a_single_node_never_causes_a_wrong_response() {
    run_cases(1, Share::ALL).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn corruption_on_one_of_three_nodes_loses_nothing() {
    run_cases(3, Share::of_this_run()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn corruption_of_a_stored_key_does_not_make_it_absent() {
    let mut cluster = Cluster::start(1).await;
    let client = cluster.client().await;
    client.put("account-b", "100").await.unwrap();
    cluster.stop_node(0).await;
    flip(&state_file(&replica(&cluster, 0)), "account-b");
    cluster.start_node(0).await;
    assert_eq!(client.get("account-b").await.unwrap().unwrap().value.as_bytes(), b"100");
    assert_eq!(client.get("account-c").await.unwrap(), None);
    client.close().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn corruption_of_the_only_change_log_loses_history_but_no_keys() {
    let (mut cluster, client, mut model) = filled(1).await;
    cluster.stop_node(0).await;
    flip(&replica(&cluster, 0).join("changes-1.log"), "unread");
    cluster.start_node(0).await;
    for case in ["before the repair", "after the repair"] {
        let error = model.compare(&client, case, &mut 0).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Compacted, "{case}: {error}");
        model.write(&client, 1).await;
    }
    assert!(client.admin().verify_shard(SHARD, |_| {}).await.unwrap().is_equal());
    client.close().await;
    cluster.stop().await;
}

/// The second repair needs the snapshot from the first.
#[tokio::test(flavor = "multi_thread")]
async fn corruption_that_no_request_reads_is_repaired_by_the_scrub() {
    let (mut cluster, client, model) = filled(1).await;
    cluster.timing.scrub = Duration::from_millis(100);
    for pattern in ["snapshot-*.db", "state-*.db"] {
        cluster.stop_node(0).await;
        let path = files(&replica(&cluster, 0), pattern).remove(0);
        flip(&path, "unread");
        cluster.start_node(0).await;
        until(pattern, async || !path.exists() && status(&cluster, 0).failed.is_none()).await;
        model.compare(&client, pattern, &mut 0).await.unwrap();
    }
    let found = client.get("rare").await.unwrap().unwrap();
    assert_eq!(found.value.as_bytes(), "unread".repeat(2_000).as_bytes());
    client.close().await;
    cluster.stop().await;
}

/// Takes a continuous backup that has data in every kind of file.
async fn followed(saved: &Files, component: &[u8]) -> Model {
    let directory = tempfile::tempdir().unwrap();
    let store = aspen_node::open_sharded(directory.path(), 1).await.unwrap();
    let client = store.client();
    let mut model = Model::default();
    client.functions().upload("saved", component.to_vec()).await.unwrap();
    let grant = async || client.leases().grant("leased", Duration::from_secs(3_600)).await.unwrap();
    // Only a lease without keys gives a segment a file of leases.
    let [lease, _] = [grant().await, grant().await];
    client.put_expiring("leased", "", lease.into()).await.unwrap();
    model.write(&client, KEYS).await;
    let writes = async {
        until("a full backup", async || backup::latest(saved).is_ok()).await;
        model.write(&client, 20).await;
    };
    // One segment is saved at the start, and one after the writes.
    let options =
        FollowOptions { every: PATIENCE, base_interval: Duration::MAX, keep: None, rate: None };
    backup::follow(&client, saved, options, writes, |_| {}).await.unwrap();
    store.close().await;
    model
}

#[tokio::test(flavor = "multi_thread")]
async fn continuous_backup_has_no_gap_if_its_first_segment_fails() {
    let [directory, path] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let store = aspen_node::open_sharded(directory.path(), 1).await.unwrap();
    let client = store.client();
    let component = wat::parse_str(COMPONENT).unwrap();
    let hash = client.functions().upload("saved", component).await.unwrap();
    let obstacle = path.path().join(format!("changes/component-{hash}.wasm.partial"));
    fs::create_dir_all(&obstacle).unwrap();
    let saved = &Files::new(path.path(), Keys::default());
    let (failures, segments) = (Cell::new(0), Cell::new(0));
    let report = |event: FollowEvent<'_>| match event {
        FollowEvent::Failed(_) => failures.set(failures.get() + 1),
        FollowEvent::Until { is_restorable: true, .. } => segments.set(segments.get() + 1),
        _ => {}
    };
    let recover = async {
        until("a full backup", async || backup::latest(saved).is_ok()).await;
        Model::default().write(&client, 20).await;
        let before = failures.get();
        until("two more attempts", async || failures.get() > before + 1).await;
        fs::remove_dir(&obstacle).unwrap();
        until("a segment", async || segments.get() > 0).await;
    };
    let every = Duration::from_millis(100);
    let options = FollowOptions { every, base_interval: Duration::MAX, keep: None, rate: None };
    backup::follow(&client, saved, options, recover, report).await.unwrap();
    let ranges = backup::ranges(saved).unwrap();
    assert!(matches!(ranges[..], [(first, last)] if first < last), "{ranges:?}");
    store.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn corruption_of_a_backup_never_causes_a_wrong_restore() {
    let directory = tempfile::tempdir().unwrap();
    let saved = Files::new(directory.path(), Keys::default());
    let component = wat::parse_str(COMPONENT).unwrap();
    let model = Box::pin(followed(&saved, &component)).await;
    let component = Some(&component[..]);
    model.compare_restored(&saved, component, "intact").await.unwrap();
    for (number, (name, pattern)) in BACKUP_FILES.into_iter().enumerate() {
        let dir = directory.path().join(name);
        let intact = files(&dir, pattern).into_iter().map(|path| (fs::read(&path).unwrap(), path));
        let intact = Vec::from_iter(intact);
        let mut counts = Counts::new();
        for seed in number..number + rounds() {
            let case = format!("seed {seed}, {name}/{pattern}");
            *counts.entry(corrupt(&dir, pattern, seed)).or_default() += 1;
            let outcome = match model.compare_restored(&saved, component, &case).await {
                Ok(()) => "correct restores",
                Err(error) => {
                    let names_path = error.to_string().contains(directory.path().to_str().unwrap());
                    assert!(names_path, "{case}: {error}");
                    assert!(backup::check(&saved, drop).is_err(), "{case}: the check passed");
                    "refused restores"
                }
            };
            *counts.entry(outcome).or_default() += 1;
            intact.iter().for_each(|(bytes, path)| fs::write(path, bytes).unwrap());
        }
        println!("backup, {name}/{pattern}: {counts:?}");
    }
}

/// Backs up a node whose state file is corrupt. Returns the names of the fault and the outcome.
async fn back_up_corrupt_replica(seed: usize) -> [&'static str; 2] {
    let mut cluster = Cluster::start(1).await;
    let client = cluster.client().await;
    let mut model = Model::default();
    model.write(&client, KEYS).await;
    cluster.stop_node(0).await;
    // Unlike a random page, a key is certain to be read.
    let fault = if seed == 0 {
        flip(&state_file(&replica(&cluster, 0)), "k07");
        "flipped bits"
    } else {
        corrupt(&replica(&cluster, 0), "state-*.db", seed)
    };
    cluster.start_node(0).await;
    let directory = tempfile::tempdir().unwrap();
    let saved = Files::new(directory.path(), Keys::default());
    let created = backup::create(&client, &saved, None, drop).await;
    client.close().await;
    cluster.stop().await;
    let case = format!("seed {seed}");
    let restored = model.compare_restored(&saved, None, &case).await;
    assert_eq!(created.is_ok(), restored.is_ok(), "{case}: {created:?}, {restored:?}");
    [fault, if created.is_ok() { "correct backups" } else { "refused backups" }]
}

#[tokio::test(flavor = "multi_thread")]
async fn corruption_of_a_replica_never_reaches_a_backup() {
    let cases = stream::iter(0..3 * rounds()).map(|seed| Box::pin(back_up_corrupt_replica(seed)));
    let mut counts = Counts::new();
    for name in cases.buffer_unordered(CONCURRENT_CASES).collect::<Vec<_>>().await.concat() {
        *counts.entry(name).or_default() += 1;
    }
    println!("backups of a corrupt replica: {counts:?}");
}
