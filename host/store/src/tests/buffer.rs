//! Tests that memtables layered over a file match the model at every step of a flush, both for the
//! apply worker within a batch and for readers between batches.

use std::sync::Arc;

use aspen_core::change::{Cause, Change, ChangeSet};
use aspen_core::ids::{LeaseId, Revision, Version};
use aspen_core::key::{Key, KeyRange, Value};
use aspen_core::state::{Header, Model, State, Tombstones};
use aspen_core::sync::Mutex;
use aspen_core::view::{Record, View};
use futures::executor::block_on;
use proptest::collection::vec;
use proptest::prelude::*;
use tokio::sync::mpsc;

use crate::StateReader;
use crate::buffer::{BufferedState, LiveState};
use crate::limits::{INLINE_BYTES_MAX, PREFETCH_BYTES_MAX, RECORD_OVERHEAD_BYTES};
use crate::memory::MemoryBudget;
use crate::replica::{MemoryView, Shared, prefetch};
use crate::snapshot::Snapshots;
use crate::state::{self, Flush, SqliteState, StateFile, schema_tests};
use crate::throttle::IoThrottle;

#[derive(Clone, Debug)]
enum Step {
    Set(Key, Value),
    Remove(Key),
    /// The batch ends, and another begins.
    Batch,
    /// A reader keeps the current view, which later writes and flushes must not change.
    Read,
    BeginFlush,
    Write,
    EndFlush,
}

fn key() -> impl Strategy<Value = Key> {
    vec(prop_oneof![Just(0u8), Just(b'a'), Just(0xff)], 1..3).prop_map(|k| Key::new(k).unwrap())
}

fn step() -> impl Strategy<Value = Step> {
    // Include sizes on both sides of the inline limit.
    let edge = (any::<u8>(), INLINE_BYTES_MAX - 4..INLINE_BYTES_MAX + 2);
    let large = edge.prop_map(|(byte, length)| vec![byte; length]);
    let value = prop_oneof![3 => vec(any::<u8>(), 0..4), 1 => large];
    let value = value.prop_map(|value| Value::new(value).unwrap());
    prop_oneof![
        6 => (key(), value).prop_map(|(key, value)| Step::Set(key, value)),
        4 => key().prop_map(Step::Remove),
        3 => Just(Step::Batch),
        1 => Just(Step::Read),
        1 => Just(Step::BeginFlush),
        1 => Just(Step::Write),
        1 => Just(Step::EndFlush),
    ]
}

fn range() -> impl Strategy<Value = KeyRange> {
    let bound = || vec(prop_oneof![Just(0u8), Just(b'a'), Just(0xff)], 0..3);
    (bound(), proptest::option::of(bound()))
        .prop_map(|(start, end)| KeyRange { start: start.into(), end: end.map(Into::into) })
}

/// Returns at most `limit` records from `range`.
fn scan(view: &dyn View, range: &KeyRange, reverse: bool, limit: usize) -> Vec<(Vec<u8>, Record)> {
    let mut found = vec![];
    let mut visit = |key: &[u8], record| {
        found.push((key.to_vec(), record));
        found.len() < limit
    };
    view.scan(range, reverse, &mut visit).unwrap();
    found
}

/// Returns all tombstones that a view has, newest first.
fn tombstones(view: &dyn View) -> Vec<(Vec<u8>, Revision)> {
    let mut found = vec![];
    let mut visit = |key: &[u8], revision: Revision| {
        found.push((key.to_vec(), revision));
        true
    };
    view.scan_tombstones(&mut visit).unwrap();
    found
}

fn check(view: &dyn View, model: &Model, range: &KeyRange, limit: usize) {
    assert_eq!(tombstones(view), tombstones(model));
    for reverse in [false, true] {
        let expected = scan(model, range, reverse, limit);
        assert_eq!(scan(view, range, reverse, limit), expected, "{range:?} {reverse} {limit}");
    }
    let bytes = [0, b'a', 0xff];
    for pair in bytes.into_iter().flat_map(|first| bytes.map(|second| [first, second])) {
        for key in [&pair[..1], &pair].map(|key| Key::new(key).unwrap()) {
            assert_eq!(view.get(&key).unwrap(), model.get(&key).unwrap(), "{key}");
        }
    }
}

struct Parts {
    state: BufferedState,
    file: SqliteState,
    reader: StateReader,
    _dir: tempfile::TempDir,
}

fn open() -> Parts {
    let dir = tempfile::tempdir().unwrap();
    let path = StateFile::new(dir.path(), 1);
    state::create(&path.path, &schema_tests::OWNER, Default::default()).unwrap();
    let mut file = SqliteState::open(&path, false).unwrap();
    let owner = file.owner;
    let live = Arc::new(Mutex::new(LiveState::new(&file, None, &Default::default())));
    let state = BufferedState::new(&mut file, live.clone()).unwrap();
    let snapshots = Snapshots::open(dir.path()).unwrap();
    let shared =
        Arc::new(Shared::new(dir.path().to_path_buf(), owner, snapshots, live, IoThrottle::new()));
    let worker = mpsc::channel(1).0;
    let requests = mpsc::channel(1).0.downgrade();
    let reader = StateReader { shared, worker, requests };
    Parts { state, file, reader, _dir: dir }
}

#[test]
fn storage_tracks_record_and_change_set_memory_separately() {
    let Parts { mut state, _dir, .. } = open();
    let key = Key::try_from("key").unwrap();
    let value = Value::new(vec![0; 1_000]).unwrap();
    let version = Version::new(1);
    let revision = Revision::new(1);
    let lease = LeaseId::NONE;
    let record =
        Record { value, version, create_revision: revision, mod_revision: revision, lease };
    let changes =
        vec![
            Change { key: key.clone(), before: Some((&record).into()), after: None, terms: None };
            5
        ];
    state.set(&key, record);
    assert_eq!(state.unwritten_bytes(), 1_003 + RECORD_OVERHEAD_BYTES);
    let shard = super::SHARD;
    let time = Default::default();
    state.log_changes(ChangeSet { shard, revision, time, cause: Cause::Expiry, changes });
    state.commit().unwrap();
    assert!((5_000..6_000).contains(&state.unwritten_bytes()), "the larger one counts");
    state.flush();
    assert_eq!(state.unwritten_bytes(), 0);
}

#[test]
fn storage_overwrites_use_no_memory_but_count_toward_a_flush() {
    let Parts { mut state, _dir, .. } = open();
    let key = Key::try_from("key").unwrap();
    let bytes = 3 + RECORD_OVERHEAD_BYTES;
    for expected in [bytes, 2 * bytes] {
        for _ in 0..crate::limits::UNFLUSHED_MEMTABLES_MAX {
            state.remove(&key);
            state.commit().unwrap();
        }
        assert_eq!(state.unwritten_bytes(), expected);
    }
}

#[test]
fn storage_memtable_grows_with_the_state_within_the_node_limit() {
    let Parts { mut state, _dir, .. } = open();
    state.remove(&Key::first());
    let bytes = state.unwritten_bytes();
    // The state's size, the budget and the expected limit are in MiB.
    for case @ (mib, budget, shards, limit) in [
        (0, 4_096, 1, 32),
        (100, 4_096, 1, 96),
        (9_000, 1_024, 1, 128),
        (9_000, 2_048, 1, 288),
        (9_000, 4_096, 1, 512),
        (9_000, 4_096, 8, 64),
        (9_000, 4_096, 64, 8),
    ] {
        state.memory = MemoryBudget::new(budget << 20);
        let _shares = Vec::from_iter((0..shards).map(|_| state.memory.add_replica()));
        state.file_bytes = mib << 20;
        assert_eq!(state.unwritten_bytes(), bytes * 32 / limit, "{case:?}");
    }
}

#[test]
fn storage_reads_reuse_connections() {
    let Parts { reader, _dir, .. } = open();
    let first = reader.shared.begin_read().unwrap();
    first.db().pragma_update(None, "cache_size", 77).unwrap();
    reader.shared.end_read(first).unwrap();
    let second = reader.shared.begin_read().unwrap();
    assert_eq!(second.db().pragma_query_value(None, "cache_size", |row| row.get(0)), Ok(77));
}

#[test]
fn storage_flushed_records_are_read_from_the_cache() {
    let Parts { mut state, mut file, reader, _dir } = open();
    let key = Key::first();
    let revision = Revision::new(1);
    let record = Record::written(None, Value::new("v").unwrap(), revision, LeaseId::NONE);
    state.set(&key, record.clone());
    state.set_header(Header { revision, ..state.header() });
    state.commit().unwrap();
    file.write(&state.flush(), &IoThrottle::unlimited()).unwrap();
    reader.shared.live.lock().end_flush(file.progress.applied);
    let cached = || reader.read_memory(|view, _| view.get(&key));
    assert_eq!(cached(), Some(Some(record.clone())));
    // The cache now holds a newer record, so the reader must read from the state file.
    state.stored.cache.insert(&key, &Record { mod_revision: revision.next(), ..record.clone() });
    assert_eq!(cached(), None);
    assert_eq!(reader.read(|view, _| view.get(&key)).unwrap(), Some(record));
}

/// Returns keys and their record, which are only in the state file.
fn uncached_state(value_bytes: usize) -> (Parts, Vec<Key>, Record) {
    let mut parts = open();
    let value = Value::new(vec![1; value_bytes]).unwrap();
    let keys = Vec::from_iter((1..=64).map(|number| Key::new([number]).unwrap()));
    let record = Record::written(None, value, Revision::new(1), LeaseId::NONE);
    parts.state.stored.cache.resize(0);
    keys.iter().for_each(|key| parts.state.set(key, record.clone()));
    parts.flush();
    (parts, keys, record)
}

impl Parts {
    /// Ends the batch, flushes it, and begins another.
    fn flush(&mut self) {
        self.state.commit().unwrap();
        self.file.write(&self.state.flush(), &IoThrottle::unlimited()).unwrap();
        self.reader.shared.live.lock().end_flush(None);
        self.state.begin();
    }

    fn prefetch(&mut self, keys: &[Key]) {
        for (key, record) in block_on(prefetch(self.reader.shared.clone(), keys.to_vec())) {
            self.state.prefetched.insert(key, record);
        }
    }
}

#[test]
fn storage_prefetch_replaces_reads_within_its_memory_limit() {
    // The second reader may have a read in flight when the first reaches the limit.
    for (value_bytes, expected) in [(1, 64..=64), (PREFETCH_BYTES_MAX / 10, 10..=11)] {
        let (mut parts, keys, record) = uncached_state(value_bytes);
        parts.prefetch(&keys);
        super::connect(&parts.file.file.path).execute_batch("DELETE FROM kv").unwrap();
        let found = Vec::from_iter(keys.iter().filter_map(|key| parts.state.get(key).unwrap()));
        assert!(expected.contains(&found.len()), "{}", found.len());
        assert_eq!(found, vec![record; found.len()]);
    }
}

#[test]
fn storage_prefetched_record_never_hides_a_later_write() {
    let (mut parts, keys, _) = uncached_state(1);
    parts.prefetch(&keys);
    parts.state.remove(&keys[63]);
    assert_eq!(parts.state.get(&keys[63]).unwrap(), None);
    parts.flush();
    assert_eq!(parts.state.get(&keys[63]).unwrap(), None);
}

/// Quorum-loss recovery replays the log inside this executor.
#[test]
fn storage_state_that_has_prefetched_can_be_dropped_in_an_executor() {
    block_on(async {
        let (parts, keys, _) = uncached_state(1);
        assert_eq!(prefetch(parts.reader.shared.clone(), keys).await.len(), 64);
    });
}

#[test]
fn storage_prefetch_leaves_corruption_for_apply_to_report() {
    // Each value has its own page, and the default VFS does not update that page's checksum.
    let (mut parts, keys, record) = uncached_state(3_000);
    let sql = "UPDATE large SET value = zeroblob(3000) WHERE key = x'20'";
    rusqlite::Connection::open(&parts.file.file.path).unwrap().execute_batch(sql).unwrap();
    parts.prefetch(&keys);
    for key in &keys {
        let expected = (key.as_bytes() != [0x20]).then(|| Some(record.clone()));
        assert_eq!(parts.state.get(key).ok(), expected, "{key}");
    }
}

#[test]
fn storage_loaded_records_are_cached_unless_a_flush_has_begun() {
    let (mut parts, keys, record) = uncached_state(1);
    parts.state.stored.cache.resize(32 << 20);
    let memory = MemoryView::new(&parts.reader.shared.live.lock());
    let loaded = block_on(parts.reader.load(&memory, &keys[..1])).unwrap();
    assert_eq!(loaded.get(&keys[0]), Some(&Some(record.clone())));
    assert_eq!(parts.state.stored.cache.get(&keys[0]), Some(record));
    parts.state.remove(&keys[1]);
    parts.state.commit().unwrap();
    let _flush = parts.state.flush();
    assert!(block_on(parts.reader.load(&memory, &keys[1..2])).is_none());
    assert_eq!(parts.state.stored.cache.get(&keys[1]), None);
}

#[test]
fn storage_prefetch_sees_every_flush() {
    let (mut parts, keys, mut record) = uncached_state(1);
    for _ in 0..100 {
        parts.prefetch(&keys);
        let next = Record { version: record.version.next(), ..record.clone() };
        for key in &keys {
            assert_eq!(parts.state.get_for_write(key).unwrap().as_ref(), Some(&record));
            parts.state.set(key, next.clone());
        }
        record = next;
        parts.flush();
    }
}

#[test]
fn storage_flush_moves_the_latest_tombstones_out_of_memory() {
    let mut parts = open();
    let mut model = Model::new();
    let mut deleted = 0u64;
    // The first flush has too many tombstones, and the second displaces stored ones.
    for count in [Tombstones::STORED + 5, 7] {
        for _ in 0..count {
            deleted += 1;
            let key = Key::new(deleted.to_be_bytes()).unwrap();
            parts.state.add_tombstone(&key, Revision::new(deleted));
            model.add_tombstone(&key, Revision::new(deleted));
        }
        assert!(parts.state.held_bytes() > 8 * count);
        parts.flush();
        assert_eq!(parts.state.held_bytes(), 0);
        let stored = parts.reader.read(|view, _| Ok(tombstones(view))).unwrap();
        assert!(stored == tombstones(&model), "{} tombstones", stored.len());
    }
}

#[test]
fn storage_batch_without_writes_leaves_no_memtable() {
    let Parts { mut state, _dir, .. } = open();
    state.commit().unwrap();
    assert_eq!(state.flush().memtables.count(), 0);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, ..ProptestConfig::default() })]

    #[test]
    fn storage_memtables_over_a_file_match_the_model(
        steps in vec(step(), 1..150),
        range in range(),
        limit in prop_oneof![Just(usize::MAX), 1..4usize],
    ) {
        let Parts { mut state, mut file, reader, _dir } = open();
        let mut model = Model::new();
        let mut flush = None::<Flush>;
        let mut readers = vec![];
        let mut committed = Model::new();
        let mut index = 0;
        let mut is_between = true;
        state.begin();
        for step in steps {
            index += 1;
            is_between &= !matches!(step, Step::Set(..) | Step::Remove(_));
            match step {
                Step::Set(key, value) => {
                    let version = Version::new(index);
                    let revision = Revision::new(index);
                    let create_revision = revision;
                    let mod_revision = revision;
                    let lease = LeaseId::NONE;
                    let record = Record { value, version, create_revision, mod_revision, lease };
                    state.set(&key, record.clone());
                    model.set(&key, record);
                }
                Step::Remove(key) => {
                    if state.get(&key).unwrap().is_some() {
                        state.remove(&key);
                        model.remove(&key);
                        state.add_tombstone(&key, Revision::new(index));
                        model.add_tombstone(&key, Revision::new(index));
                    }
                }
                Step::Batch => {
                    state.set_header(Header { revision: Revision::new(index), ..state.header() });
                    state.advance(super::log_id(1, index), None);
                    state.commit().unwrap();
                    (committed, is_between) = (model.clone(), true);
                    state.begin();
                }
                Step::Read => {
                    readers.push((reader.shared.begin_read().unwrap(), committed.clone()));
                }
                Step::BeginFlush if flush.is_none() && is_between => flush = Some(state.flush()),
                Step::Write => {
                    let throttle = IoThrottle::unlimited();
                    flush.iter().for_each(|flush| file.write(flush, &throttle).unwrap());
                }
                Step::EndFlush if flush.as_ref().is_some_and(|flush| {
                    flush.progress.applied == file.progress.applied
                }) => {
                    reader.shared.live.lock().end_flush(file.progress.applied);
                    flush = None;
                }
                Step::BeginFlush | Step::EndFlush => {}
            }
            check(&state, &model, &range, limit);
            let read = |view: &dyn View, _| { check(view, &committed, &range, limit); Ok(()) };
            reader.read(read).unwrap();
            for (old, model) in &readers {
                check(&old.view(), model, &range, limit);
                // The first check caches a part of the range, and the second extends it.
                for limit in [limit / 2 + 1, limit, limit] {
                    check(&old.caching_view(), model, &range, limit);
                }
            }
        }
    }
}
