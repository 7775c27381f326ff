//! Tests that unflushed writes are immediately readable, reapplied after a crash, bounded in size
//! and never partially visible.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use aspen_core::function::NoFunctions;
use aspen_core::key::Key;
use aspen_core::sync::Mutex;
use futures::FutureExt;
use openraft::storage::RaftStateMachine;
use tokio::sync::{mpsc, oneshot};

use super::{apply, close_state, crashed_copy, log_id, open_bounded, open_state, put, run, value};
use crate::apply::{ApplyWorker, Policy};
use crate::buffer::{BufferedState, Flusher, LiveState};
use crate::recovery::recover;
use crate::replica::{ApplyRequest, Shared};
use crate::snapshot::Snapshots;
use crate::state::schema_tests::OWNER;
use crate::throttle::IoThrottle;
use crate::types::RaftEntry;
use crate::{MemoryBudget, StateConfig, StateMachine, StateReader};

fn puts(range: std::ops::RangeInclusive<u64>) -> Vec<RaftEntry> {
    range.map(|index| put(index, None, &format!("k{}", index % 40), &index.to_string())).collect()
}

#[test]
fn storage_crash_loses_the_buffer_and_the_log_restores_it() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, reader) = open_state(dir.path());
        apply(&mut machine, puts(1..=50)).await.unwrap();
        machine.flush().await.unwrap();
        apply(&mut machine, puts(51..=100)).await.unwrap();
        let status = reader.status();
        let crashed = crashed_copy(dir.path());
        close_state(machine, reader).await;
        let (mut machine, reader) = open_state(crashed.path());
        assert_eq!(machine.applied_state().await.unwrap().0, Some(log_id(1, 50)));
        assert_eq!(value(&reader, "k10").as_deref(), Some("50"));
        apply(&mut machine, puts(51..=100)).await.unwrap();
        assert_eq!(reader.status(), status, "the digest too");
        assert_eq!(value(&reader, "k10").as_deref(), Some("90"));
    });
}

/// Each batch sets all keys to the batch number. The one-byte memtable limit keeps a flush running
/// at all times.
#[test]
fn storage_readers_see_one_batch_while_flushes_run() {
    const KEYS: u64 = 16;
    const BATCHES: u64 = 300;
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, reader) = open_bounded(dir.path(), 1);
        let done = Arc::new(AtomicBool::new(false));
        let read = |reader: StateReader, done: Arc<AtomicBool>| {
            let mut seen = 0;
            let mut reads = 0;
            while !done.load(Ordering::Relaxed) || seen < BATCHES {
                let (values, header) = read_all(&reader, KEYS);
                let first = values.first().copied().unwrap_or_default();
                let expected = vec![first; if first == 0 { 0 } else { KEYS as usize }];
                assert_eq!(values, expected, "one batch");
                assert_eq!(header.revision.get(), first * KEYS, "the header's batch");
                assert!(first >= seen, "time goes forward");
                (seen, reads) = (first, reads + 1);
            }
            reads
        };
        let readers: Vec<_> = (0..2)
            .map(|_| {
                let reader = reader.clone();
                let done = done.clone();
                std::thread::spawn(move || read(reader, done))
            })
            .collect();
        for batch in 1..=BATCHES {
            let index = |key| (batch - 1) * KEYS + key + 1;
            let put = |key| put(index(key), None, &format!("k{key:02}"), &batch.to_string());
            apply(&mut machine, (0..KEYS).map(put).collect()).await.unwrap();
        }
        done.store(true, Ordering::Relaxed);
        let reads: u64 = readers.into_iter().map(|reader| reader.join().unwrap()).sum();
        assert!(reads > 0);
    });
}

fn read_all(reader: &StateReader, keys: u64) -> (Vec<u64>, aspen_core::state::Header) {
    let number = |value: &[u8]| std::str::from_utf8(value).unwrap().parse::<u64>().unwrap();
    let read = |view: &dyn aspen_core::view::View, header| {
        let mut values = vec![];
        view.scan(&aspen_core::key::KeyRange::all(), false, &mut |_, record| {
            values.push(number(record.value.as_bytes()));
            true
        })?;
        for key in 0..keys {
            let record = view.get(&Key::try_from(&*format!("k{key:02}")).unwrap())?;
            let value = record.map(|record| number(record.value.as_bytes()));
            assert_eq!(value, values.get(key as usize).copied(), "scan and get agree");
        }
        Ok((values, header))
    };
    reader.read(read).unwrap()
}

#[test]
fn storage_memtables_of_all_replicas_stay_within_a_small_budget() {
    const BUDGET: u64 = 4 << 20;
    const BATCH_BYTES: u64 = 32 << 10;
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let memory = MemoryBudget::new(BUDGET);
    let text = "v".repeat(10_000);
    run(async {
        let mut replicas = dirs.each_ref().map(|dir| {
            let config = StateConfig { memory: memory.clone(), ..super::config(dir.path(), None) };
            StateMachine::open(config, Arc::new(NoFunctions), IoThrottle::new()).unwrap()
        });
        let mut peak = 0u64;
        for index in 1..=200 {
            for (machine, _) in &mut replicas {
                apply(machine, vec![put(index, None, &format!("k{index}"), &text)]).await.unwrap();
            }
            peak = peak.max(replicas.iter().map(|(_, reader)| reader.memtable_bytes()).sum());
        }
        // Each replica has two memtables, and each may exceed its limit by one batch.
        let share = BUDGET * crate::limits::MEMTABLE_PERCENT / 100;
        assert!((share / 4..share + 6 * BATCH_BYTES).contains(&peak), "{peak} of {share}");
        assert!((1..=200).all(|index| value(&replicas[0].1, &format!("k{index}")).is_some()));
    });
}

#[test]
fn storage_failing_flush_stops_the_replica() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, reader) = open_state(dir.path());
        apply(&mut machine, puts(1..=10)).await.unwrap();
        // A trigger simulates a failing disk. A lock would too, but only after a minute.
        let other = super::connect(&dir.path().join("s0/state-1.db"));
        let trigger = "CREATE TRIGGER fail BEFORE INSERT ON meta
            BEGIN SELECT RAISE(ABORT, 'the disk failed'); END";
        other.execute_batch(trigger).unwrap();
        let error = machine.flush().await.unwrap_err().to_string();
        let expected = "s0/state-1.db: flush failed: the disk failed";
        assert!(error.contains(expected), "{error}");
        assert_eq!(reader.status().failed, Some(error.clone()));
        assert_eq!(value(&reader, "k10").as_deref(), Some("10"), "what was applied is readable");
        other.execute_batch("DROP TRIGGER fail").unwrap();
        drop(other);
        let again = apply(&mut machine, puts(11..=11)).await.unwrap_err().to_string();
        assert_eq!(again, error, "nothing is applied after a fault");
        assert_eq!(machine.flush().await.unwrap_err().to_string(), error, "nor written");
        close_state(machine, reader).await;
        let (mut machine, reader) = open_state(dir.path());
        assert_eq!(reader.status().applied, None);
        apply(&mut machine, puts(1..=11)).await.unwrap();
        assert_eq!(value(&reader, "k11").as_deref(), Some("11"));
    });
}

#[test]
fn storage_apply_waits_when_the_flusher_is_behind() {
    const BUFFER_BYTES: usize = 40 * crate::limits::RECORD_OVERHEAD_BYTES;
    let dir = tempfile::tempdir().unwrap();
    let snapshots = Snapshots::open(dir.path()).unwrap();
    let mut file = recover(dir.path(), &OWNER, Default::default(), None, &snapshots, true).unwrap();
    let live = Arc::new(Mutex::new(LiveState::new(&file, None, &Default::default())));
    let state = BufferedState::new(&mut file, live.clone()).unwrap();
    let throttle = IoThrottle::new();
    let (flusher, mut flushes) = Flusher::without_worker(file, throttle.clone());
    let shared =
        Arc::new(Shared::new(dir.path().to_path_buf(), OWNER, snapshots, live, throttle.clone()));
    let (sender, requests) = mpsc::channel(4);
    let worker = ApplyWorker {
        shared: shared.clone(),
        state,
        flusher,
        verifier: Default::default(),
        memtable_bytes_max: BUFFER_BYTES,
        _share: None,
        flush_waiters: vec![],
        next_flush_waiters: vec![],
        vacuum_waiter: None,
        copying: None,
        functions: Arc::new(NoFunctions),
        policy: Policy::new(Default::default()),
        requests,
        alive: mpsc::channel(1).1,
    };
    let mut worker = Box::pin(worker.run());
    let send = |batch: u64| {
        let entries = puts(batch * 40 + 1..=batch * 40 + 40);
        let entries = entries.into_iter().map(|entry| (entry, None)).collect();
        let (done, response) = oneshot::channel();
        sender.try_send(ApplyRequest::Apply { entries, done }).ok().unwrap();
        response
    };
    // Each batch exceeds the memtable limit, so one is being flushed while another is held in
    // memory.
    let mut first = send(0);
    let mut second = send(1);
    let mut third = send(2);
    assert!(worker.as_mut().now_or_never().is_none());
    first.try_recv().unwrap().unwrap();
    second.try_recv().unwrap().unwrap();
    third.try_recv().unwrap_err();
    assert!(throttle.is_boosted(), "apply is waiting for the flush");
    flushes.try_recv().unwrap().now_or_never().unwrap();
    assert!(worker.as_mut().now_or_never().is_none());
    third.try_recv().unwrap().unwrap();
    let mut fourth = send(3);
    assert!(worker.as_mut().now_or_never().is_none());
    fourth.try_recv().unwrap_err();
    assert_eq!(shared.live.lock().status.applied, Some(log_id(1, 120)));
}
