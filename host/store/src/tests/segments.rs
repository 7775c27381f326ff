//! Tests that segments are rolled over, rewritten and deleted without losing data, even if the
//! power fails or the disk fills at any step, and that an invalid set of segments is refused.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use aspen_core::ids::ShardId;
use openraft::impls::Vote;
use openraft::storage::{RaftLogReader, RaftLogStorage};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::disk::{Disks, Outage};
use super::{ME, SHARD, entry, run, try_append};
use crate::log::{LogDirectory, LogFiles};
use crate::types::RaftEntry;
use crate::{Identity, Log, StoreError};

const SEGMENT_BYTES: u64 = 8_000;
const IDLE: ShardId = ShardId::new(1);
const GONE: ShardId = ShardId::new(2);

#[derive(Clone, Copy, Debug)]
enum Step {
    Append(usize),
    Vote,
    /// Deletes this many entries from the end.
    Truncate(usize),
    /// Deletes this many entries from the start.
    Purge(usize),
    Clear,
}

/// A script that starts a new segment three times, truncates across segments, and leaves two
/// segments that only an idle shard still uses.
const SCRIPT: [(ShardId, Step); 16] = [
    (GONE, Step::Append(10)),
    (GONE, Step::Vote),
    (IDLE, Step::Append(10)),
    (SHARD, Step::Append(9_000)),
    (GONE, Step::Clear),
    (IDLE, Step::Append(10)),
    (SHARD, Step::Append(10)),
    (SHARD, Step::Append(9_000)),
    (IDLE, Step::Vote),
    (SHARD, Step::Append(9_000)),
    (SHARD, Step::Vote),
    (SHARD, Step::Truncate(2)),
    (SHARD, Step::Append(20)),
    (SHARD, Step::Purge(2)),
    (GONE, Step::Append(30)),
    (SHARD, Step::Append(30)),
];

#[derive(Clone, Debug, Default, PartialEq)]
struct Model {
    term: u64,
    purged: u64,
    entries: Vec<RaftEntry>,
}

/// Applies a step to the model, then to the log, and waits until it is durable.
async fn perform(log: &Log, models: &mut [Model], shard: ShardId, step: Step) -> io::Result<()> {
    let mut log = log.shard(shard);
    let model = &mut models[usize::from(shard.get())];
    let mut new = vec![];
    match step {
        Step::Append(bytes) => {
            new.push(entry(model.term, model.purged + model.entries.len() as u64 + 1, bytes));
            model.entries.extend(new.clone());
        }
        Step::Vote => {
            model.term += 1;
            return log.save_vote(&Vote::new(model.term, 1)).await;
        }
        Step::Truncate(count) => {
            model.entries.truncate(model.entries.len().saturating_sub(count));
            let last = model.entries.last().map(|entry| entry.log_id).or(log.purged());
            return log.truncate_after(last).await;
        }
        Step::Purge(count) => {
            let last = model.entries.drain(..count.min(model.entries.len())).next_back();
            let Some(last) = last else { return Ok(()) };
            model.purged = last.log_id.index;
            // The empty append below waits for the purge.
            log.purge(last.log_id).await?;
        }
        Step::Clear => {
            *model = Model { term: model.term, ..Model::default() };
            return log.clear().await;
        }
    }
    try_append(&mut log, new).await?.await.unwrap()
}

async fn contents(log: &Log) -> Vec<Model> {
    let mut models = vec![];
    for mut log in [SHARD, IDLE, GONE].map(|shard| log.shard(shard)) {
        let term = log.read_vote().await.unwrap().map_or(0, |vote| vote.leader_id.term);
        let purged = log.purged().map_or(0, |purged| purged.index);
        models.push(Model { term, purged, entries: log.try_get_log_entries(..).await.unwrap() });
    }
    models
}

fn open(disks: &Disks) -> Result<Log, StoreError> {
    Log::open_in(Arc::new(disks.clone()), ME, SEGMENT_BYTES)
}

/// Runs steps until one fails. Returns the expected contents before and after the failed step.
async fn play(disks: &Disks, start: Vec<Model>, steps: &[(ShardId, Step)]) -> [Vec<Model>; 2] {
    let mut before = start.clone();
    let mut after = start;
    if let Ok(log) = open(disks) {
        let _boost = log.throttle().boost();
        for (shard, step) in steps {
            if perform(&log, &mut after, *shard, *step).await.is_err() {
                break;
            }
            before = after.clone();
        }
        let _: io::Result<()> = log.close().await;
    }
    [before, after]
}

async fn recover(disks: &Disks, allowed: [Vec<Model>; 2], case: &str) -> Vec<Model> {
    let log = open(disks).unwrap_or_else(|error| panic!("{case}: {error:?}"));
    let found = contents(&log).await;
    assert!(allowed.contains(&found), "{case}: {found:?} is not one of {allowed:?}");
    log.close().await.unwrap();
    found
}

/// Injects a failure into each I/O operation of the script in turn. The cleaner's operations are
/// counted separately, so that thread scheduling cannot cause an operation to be skipped.
fn fail_at_every_step(restart: impl Fn(&Disks, &mut SmallRng)) {
    for in_cleaner in [false, true] {
        for steps in 0.. {
            let disks = Disks::default();
            let mut rng = SmallRng::seed_from_u64(steps as u64);
            *disks.outage.lock() = Some(Outage { steps, in_cleaner });
            let allowed = run(play(&disks, vec![Model::default(); 3], &SCRIPT));
            if disks.outage.lock().take().unwrap().steps >= 0 {
                assert_eq!(disks.names().unwrap(), ["00000004.redb"]);
                break;
            }
            restart(&disks, &mut rng);
            run(recover(&disks, allowed, &format!("step {steps}, in cleaner: {in_cleaner}")));
            assert!(disks.names().unwrap().iter().all(|name| name.ends_with(".redb")));
        }
    }
}

#[test]
fn storage_log_loses_nothing_when_the_power_fails_at_any_step_of_a_roll_or_purge() {
    fail_at_every_step(Disks::crash);
}

#[test]
fn storage_log_loses_nothing_when_the_disk_fills_at_any_step_of_a_roll_or_purge() {
    fail_at_every_step(|_, _| ());
}

/// After rolling back a torn commit, redb marks the file as clean before it erases that commit.
#[test]
fn storage_log_loses_nothing_when_the_repair_of_a_torn_seal_is_interrupted() {
    let script = [(SHARD, Step::Append(9_000)), (SHARD, Step::Vote)];
    for sealing in 0.. {
        for repairing in 0.. {
            let disks = Disks::default();
            let mut rng = SmallRng::seed_from_u64(sealing as u64);
            let mut fail = |outage, script| {
                *disks.outage.lock() = Some(outage);
                let allowed = run(play(&disks, vec![Model::default(); 3], script));
                disks.crash(&mut rng);
                (disks.outage.lock().take().unwrap().steps < 0).then_some(allowed)
            };
            let Some(allowed) = fail(Outage { steps: sealing, in_cleaner: true }, &script[..])
            else {
                return;
            };
            if fail(Outage { steps: repairing, in_cleaner: false }, &[]).is_none() {
                break;
            }
            run(recover(&disks, allowed, &format!("steps {sealing} and {repairing}")));
        }
    }
}

/// A failure can also interrupt recovery from an earlier failure.
#[test]
fn storage_log_matches_a_model_through_repeated_failures() {
    let step = |rng: &mut SmallRng| match rng.random_range(0..40) {
        0 => Step::Clear,
        1..5 => Step::Vote,
        5..8 => Step::Truncate(rng.random_range(0..4)),
        8..12 => Step::Purge(rng.random_range(1..9)),
        12 => Step::Append(rng.random_range(0..300_000)),
        _ => Step::Append(rng.random_range(0..5_000)),
    };
    for seed in 0..10 {
        let disks = Disks::default();
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut models = vec![Model::default(); 3];
        for _ in 0..10 {
            let script = [(); 60].map(|()| (ShardId::new(rng.random_range(0..3)), step(&mut rng)));
            let mut fail = |most, script| {
                let steps = rng.random_range(0..most);
                *disks.outage.lock() = Some(Outage { steps, in_cleaner: false });
                let allowed = run(play(&disks, models.clone(), script));
                *disks.outage.lock() = None;
                if rng.random() {
                    disks.crash(&mut rng);
                }
                allowed
            };
            let allowed = fail(800, &script[..]);
            fail(60, &[]);
            models = run(recover(&disks, allowed, &format!("seed {seed}")));
        }
    }
}

#[test]
fn storage_idle_shard_does_not_pin_old_segments() {
    let disks = Disks::default();
    let round = [(IDLE, Step::Append(0)), (SHARD, Step::Append(9_000)), (SHARD, Step::Purge(1))];
    let allowed = run(play(&disks, vec![Model::default(); 3], &round.repeat(30)));
    let names = disks.names().unwrap();
    assert!(names.len() <= 3, "{names:?}");
    assert_eq!(run(recover(&disks, allowed, "idle"))[1].entries.len(), 30);
}

fn reopen(dir: &Path) -> Result<Log, StoreError> {
    Log::open_in(Arc::new(LogFiles(dir.into())), ME, SEGMENT_BYTES)
}

/// Writes one entry to each of `count` segments, leaving an empty active segment after them.
async fn filled(dir: &Path, identity: Identity, count: u64) {
    let log = Log::open_in(Arc::new(LogFiles(dir.into())), identity, SEGMENT_BYTES).unwrap();
    let mut models = [Model::default()];
    for step in (0..count).flat_map(|_| [Step::Append(9_000), Step::Vote]) {
        perform(&log, &mut models, SHARD, step).await.unwrap();
    }
    log.close().await.unwrap();
}

#[test]
fn storage_missing_foreign_or_corrupt_segment_is_refused_and_nothing_is_deleted() {
    let [dir, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    run(filled(dir.path(), ME, 3));
    run(filled(other.path(), Identity { cluster: 8, ..ME }, 3));
    let refused = |reason: &str| {
        let error = run(async {
            let log = reopen(dir.path())?;
            let verified = log.verify();
            log.close().await.unwrap();
            verified
        })
        .unwrap_err()
        .to_string();
        assert!(error.contains(reason), "{error}");
    };
    let name = |number: u64| format!("{number:08}.redb");
    for number in 1..=4 {
        let path = dir.path().join(name(number));
        let good = fs::read(&path).unwrap();
        fs::remove_file(&path).unwrap();
        refused("is missing): if the other");
        fs::copy(other.path().join(name(number)), &path).unwrap();
        refused("belongs to");
        fs::copy(dir.path().join(name(number % 3 + 1)), &path).unwrap();
        refused("has been renamed");
        let mut flipped = good.clone();
        flipped.iter_mut().skip(4_100).step_by(4_096).for_each(|byte| *byte ^= 1);
        for bad in [&flipped[..], &good[..good.len() / 2], &[]] {
            fs::write(&path, bad).unwrap();
            refused(&format!("{} is corrupt", name(number)));
        }
        fs::write(&path, good).unwrap();
    }
    let found = run(async { contents(&reopen(dir.path()).unwrap()).await });
    assert_eq!(found[0].entries.len(), 3);
}

#[test]
fn storage_old_segment_is_verified_on_its_first_read_and_by_the_scrub() {
    let [dir, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    run(async {
        filled(dir.path(), ME, 4).await;
        filled(other.path(), Identity { cluster: 8, ..ME }, 1).await;
        // The entry in this segment matches its checksum.
        fs::copy(other.path().join("00000001.redb"), dir.path().join("00000001.redb")).unwrap();
        let log = reopen(dir.path()).unwrap();
        let mut shard = log.shard(SHARD);
        assert!(shard.bytes_between(0, 4) > 36_000);
        assert_eq!(shard.try_get_log_entries(2..).await.unwrap().len(), 3);
        let error = shard.try_get_log_entries(..).await.unwrap_err().to_string();
        assert!(error.contains("belongs to"), "{error}");
        let path = dir.path().join("00000002.redb");
        let mut bytes = fs::read(&path).unwrap();
        bytes.iter_mut().skip(4_100).step_by(4_096).for_each(|byte| *byte ^= 1);
        fs::write(&path, bytes).unwrap();
        assert_eq!(log.segment_numbers(), [1, 2, 3, 4]);
        for number in 1..=4 {
            assert_eq!(log.scrub(number).await.is_ok(), number > 2);
        }
    });
}

#[test]
fn storage_rewrite_of_a_corrupt_segment_does_not_fail_the_log() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let log = reopen(dir.path()).unwrap();
        let mut models = [Model::default(), Model::default()];
        let steps = [(IDLE, Step::Append(10)), (SHARD, Step::Append(30_000)), (SHARD, Step::Vote)];
        for (shard, step) in steps {
            perform(&log, &mut models, shard, step).await.unwrap();
        }
        log.close().await.unwrap();
        let log = reopen(dir.path()).unwrap();
        let _boost = log.throttle().boost();
        fs::write(dir.path().join("00000001.redb"), []).unwrap();
        for step in [Step::Purge(1), Step::Vote, Step::Vote] {
            perform(&log, &mut models, SHARD, step).await.unwrap();
        }
        assert!(log.shard(IDLE).try_get_log_entries(..).await.is_err());
        log.close().await.unwrap();
    });
}

#[test]
fn storage_entry_corrupted_after_startup_is_not_returned() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        filled(dir.path(), ME, 3).await;
        let log = reopen(dir.path()).unwrap();
        log.verify().unwrap();
        let mut log = log.shard(SHARD);
        let path = dir.path().join("00000002.redb");
        let mut bytes = fs::read(&path).unwrap();
        let at = bytes.windows(100).position(|window| window == [2; 100]).unwrap();
        bytes[at + 50] ^= 1;
        fs::write(&path, bytes).unwrap();
        let error = log.try_get_log_entries(..).await.unwrap_err().to_string();
        assert!(
            error.contains("entry 2 of s0 does not match its checksum): if the other"),
            "{error}"
        );
    });
}

#[cfg(not(madsim))]
#[test]
fn storage_deleting_a_segment_does_not_block_writes() {
    let disks = Disks::default();
    run(async {
        let log = open(&disks).unwrap();
        let mut models = [Model::default()];
        let blocked = disks.deletion.lock().await;
        for step in [Step::Append(9_000), Step::Purge(1)].repeat(5) {
            perform(&log, &mut models, SHARD, step).await.unwrap();
        }
        assert!(disks.names().unwrap().contains(&"00000001.redb".to_string()));
        drop(blocked);
        log.close().await.unwrap();
    });
    assert_eq!(disks.names().unwrap(), ["00000006.redb"]);
}
