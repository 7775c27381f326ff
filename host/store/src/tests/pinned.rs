//! Tests that pinned views are unaffected by state changes and that their gates pause apply.

use std::sync::Arc;

use aspen_core::key::KeyRange;
use aspen_core::state::Header;
use aspen_core::view::{HostError, View};
use futures::FutureExt;
use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};

use super::snapshot::send;
use super::{apply, close_state, open_bounded, open_state, put, run, value};
use crate::types::RaftEntry;
use crate::{Gate, PinnedView, StateReader};

fn puts(range: std::ops::RangeInclusive<u64>) -> Vec<RaftEntry> {
    range.map(|index| put(index, None, &format!("k{}", index % 40), &index.to_string())).collect()
}

async fn pin(reader: &StateReader) -> (PinnedView, Gate) {
    let pinned = reader.pin(false, |resident| (!resident.locks.is_free()).then_some(()));
    pinned.await.unwrap().expect("nothing is locked")
}

/// Returns all values in the view, and its revision.
fn all(view: &PinnedView) -> (Vec<u64>, u64) {
    let read = |view: &dyn View, header: Header| -> Result<(Vec<u64>, u64), HostError> {
        let mut values = vec![];
        view.scan(&KeyRange::all(), false, &mut |_, record| {
            values.push(String::from_utf8_lossy(record.value.as_bytes()).parse().unwrap());
            true
        })?;
        values.sort();
        Ok((values, header.revision.get()))
    };
    view.read(read).unwrap()
}

#[test]
fn storage_pinned_views_survive_batches_flushes_and_snapshots() {
    let dir = tempfile::tempdir().unwrap();
    let other = tempfile::tempdir().unwrap();
    run(async {
        // The one-byte memtable limit keeps a flush running at all times.
        let (mut machine, reader) = open_bounded(dir.path(), 1);
        let mut views = vec![];
        for end in (40..=400).step_by(40) {
            apply(&mut machine, puts(end - 39..=end)).await.unwrap();
            if end % 80 == 0 {
                machine.flush().await.unwrap();
            }
            views.push((end, pin(&reader).await.0));
        }
        let check = |views: &[(u64, PinnedView)]| {
            for (end, view) in views {
                assert_eq!(all(view), ((end - 39..=*end).collect(), *end));
            }
        };
        check(&views);
        // Installing a snapshot replaces the state file.
        let (mut ahead, ahead_reader) = open_state(other.path());
        apply(&mut ahead, puts(1..=1000)).await.unwrap();
        let mut builder = ahead.get_snapshot_builder().await;
        let built = builder.build_snapshot().await.unwrap();
        let file = send(&built.snapshot, &reader, |_, _| {}).unwrap().finish().await.unwrap();
        machine.install_snapshot(&built.meta, file).await.unwrap();
        apply(&mut machine, puts(1001..=1040)).await.unwrap();
        assert_eq!(value(&reader, "k1").as_deref(), Some("1001"));
        check(&views);
        drop(views);
        close_state(machine, reader).await;
        drop(builder);
        close_state(ahead, ahead_reader).await;
    });
}

#[test]
fn storage_memtables_that_only_views_retain_are_counted_once() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, reader) = open_state(dir.path());
        apply(&mut machine, puts(1..=40)).await.unwrap();
        let mut views = vec![];
        for _ in 0..2 {
            views.push(Arc::new(pin(&reader).await.0));
        }
        let buffered = reader.memtable_bytes();
        assert_eq!(PinnedView::memory_bytes(&views), 0);
        machine.flush().await.unwrap();
        assert!(buffered > 0 && reader.memtable_bytes() == 0);
        assert_eq!(PinnedView::memory_bytes(&views), buffered);
        drop(views);
        close_state(machine, reader).await;
    });
}

#[test]
fn storage_gate_of_a_pinned_view_blocks_apply() {
    let dir = tempfile::tempdir().unwrap();
    run(async {
        let (mut machine, reader) = open_state(dir.path());
        apply(&mut machine, puts(1..=40)).await.unwrap();
        let (view, gate) = pin(&reader).await;
        let before = reader.status();
        {
            let mut next = Box::pin(apply(&mut machine, puts(41..=80)));
            for _ in 0..20 {
                assert!((&mut next).now_or_never().is_none(), "the gate is closed");
                tokio::task::yield_now().await;
            }
            assert_eq!(reader.status(), before);
            drop(gate);
            next.await.unwrap();
        }
        assert_eq!(value(&reader, "k1").as_deref(), Some("41"));
        assert_eq!(all(&view), ((1..=40).collect(), 40));
        // The gate is released if the pin is rejected or the caller stops waiting.
        assert_eq!(reader.pin(false, |_| Some("locked")).await.unwrap().err(), Some("locked"));
        drop(reader.pin(false, |_| None::<()>).now_or_never());
        apply(&mut machine, puts(81..=120)).await.unwrap();
        drop(view);
        close_state(machine, reader).await;
    });
}
