//! Fuzzes snapshot transfers with corrupt, missing, duplicated, truncated and reordered chunks.
//!
//! A transfer yields either an identical file or a typed error. A failed transfer leaves no files
//! behind and does not change the state.

use std::fs;

use openraft::storage::{RaftSnapshotBuilder, RaftStateMachine};
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::TestRunner;

use super::{apply, open_state, put, run, value};
use crate::{SnapshotFile, StateReader, StoreError};

const CHUNK_BYTES: usize = 4_000;

/// A fault injected into a transfer's chunks.
#[derive(Clone, Debug)]
enum Fault {
    Flip(Index, Index, u8),
    Miss(Index),
    Repeat(Index),
    Swap(Index, Index),
    /// Truncates a chunk, optionally shifting the offsets of later chunks.
    Cut(Index, Index, bool),
    Longer(Index, Vec<u8>),
    End(Index),
    Offset(Index, u64),
    Announce(Announce),
}

/// The length and checksum announced before the first chunk.
#[derive(Clone, Debug)]
enum Announce {
    Checksum(Index),
    Bytes(u64),
}

/// The announced length and checksum, followed by the chunks with their offsets.
type Transfer = (u64, [u8; 32], Vec<(u64, Vec<u8>)>);

fn harm() -> impl Strategy<Value = Fault> {
    let at = any::<Index>;
    let bytes = prop_oneof![any::<u64>(), 0..100_000u64, Just(u64::MAX), Just(0)];
    prop_oneof![
        (at(), at(), 0..8u8).prop_map(|(piece, at, bit)| Fault::Flip(piece, at, bit)),
        at().prop_map(Fault::Miss),
        at().prop_map(Fault::Repeat),
        (at(), at()).prop_map(|(one, other)| Fault::Swap(one, other)),
        (at(), at(), any::<bool>()).prop_map(|(piece, at, moves)| Fault::Cut(piece, at, moves)),
        (at(), prop::collection::vec(any::<u8>(), 1..20))
            .prop_map(|(piece, more)| Fault::Longer(piece, more)),
        at().prop_map(Fault::End),
        (at(), bytes.clone()).prop_map(|(piece, offset)| Fault::Offset(piece, offset)),
        at().prop_map(|at| Fault::Announce(Announce::Checksum(at))),
        bytes.prop_map(|bytes| Fault::Announce(Announce::Bytes(bytes))),
    ]
}

fn transfer(file: &SnapshotFile) -> Transfer {
    let piece = |offset| (offset, file.read_chunk(offset, CHUNK_BYTES).unwrap().to_vec());
    (file.bytes, file.checksum, (0..file.bytes).step_by(CHUNK_BYTES).map(piece).collect())
}

impl Fault {
    fn apply(&self, (bytes, checksum, pieces): &mut Transfer) {
        let count = pieces.len();
        match self {
            Fault::Announce(Announce::Checksum(at)) => checksum[at.index(32)] ^= 1,
            Fault::Announce(Announce::Bytes(other)) => *bytes = *other,
            _ if count == 0 => {}
            Fault::Flip(piece, at, bit) => {
                let data = &mut pieces[piece.index(count)].1;
                if !data.is_empty() {
                    let at = at.index(data.len());
                    data[at] ^= 1 << bit;
                }
            }
            Fault::Miss(piece) => drop(pieces.remove(piece.index(count))),
            Fault::Repeat(piece) => {
                let at = piece.index(count);
                pieces.insert(at, pieces[at].clone());
            }
            Fault::Swap(one, other) => pieces.swap(one.index(count), other.index(count)),
            Fault::Cut(piece, at, moves) => {
                let cut = piece.index(count);
                let before = pieces[cut].1.len();
                pieces[cut].1.truncate(at.index(before + 1));
                let missing = (before - pieces[cut].1.len()) as u64;
                for (offset, _) in pieces[cut + 1..].iter_mut().filter(|_| *moves) {
                    *offset = offset.saturating_sub(missing);
                }
            }
            Fault::Longer(piece, more) => pieces[piece.index(count)].1.extend(more),
            Fault::End(piece) => pieces.truncate(piece.index(count)),
            Fault::Offset(piece, offset) => pieces[piece.index(count)].0 = *offset,
        }
    }
}

/// Receives a transfer the way a node does.
async fn receive(
    reader: &StateReader,
    (bytes, checksum, pieces): &Transfer,
) -> Result<SnapshotFile, StoreError> {
    let mut receiver = reader.receive_snapshot(*bytes, *checksum)?;
    for (offset, data) in pieces {
        receiver.write(*offset, data)?;
    }
    receiver.finish().await
}

#[test]
fn storage_fuzz_snapshot_transfer_is_atomic() {
    let from = tempfile::tempdir().unwrap();
    let to = tempfile::tempdir().unwrap();
    run(async {
        let (mut leader, _leader_reader) = open_state(from.path());
        let entry = |index| put(index, None, &format!("k{index:04}"), "value of some length");
        apply(&mut leader, (1..=300).map(entry).collect()).await.unwrap();
        let built = leader.get_snapshot_builder().await.build_snapshot().await.unwrap();
        let whole = transfer(&built.snapshot);
        let content = built.snapshot.read_chunk(0, usize::MAX).unwrap().to_vec();
        assert!(whole.2.len() > 4, "there are several pieces");
        let (mut follower, reader) = open_state(to.path());
        apply(&mut follower, vec![put(1, None, "old", "x")]).await.unwrap();
        let status = reader.status().header;

        let harms = prop::collection::vec(harm(), 1..=3);
        let mut runner = TestRunner::new(ProptestConfig::with_cases(2_000));
        let one = |harms: Vec<Fault>| {
            let mut harmed = whole.clone();
            harms.iter().for_each(|harm| harm.apply(&mut harmed));
            // The enclosing task cannot yield here, so tokio would never renew its budget.
            let received = tokio::task::unconstrained(receive(&reader, &harmed));
            match futures::executor::block_on(received) {
                Ok(file) => {
                    prop_assert_eq!(&fs::read(&file.path).unwrap(), &content);
                    fs::remove_file(&file.path).unwrap();
                }
                // The announced size does not fit on the disk.
                Err(StoreError::File { .. }) if harmed.0 > whole.0 => {}
                Err(error) => {
                    prop_assert!(matches!(error, StoreError::SnapshotCorrupt { .. }), "{error}");
                }
            }
            let left = fs::read_dir(to.path().join("s0")).unwrap().flatten();
            let mut names = left.map(|file| file.file_name().to_string_lossy().into_owned());
            prop_assert!(!names.any(|name| name.starts_with("incoming-")), "nothing is left");
            Ok(())
        };
        runner.run(&harms, one).unwrap();
        assert_eq!((value(&reader, "old").as_deref(), value(&reader, "k0001")), (Some("x"), None));
        assert_eq!(reader.status().header, status);
        // An intact snapshot is installed.
        let file = receive(&reader, &whole).await.unwrap();
        follower.install_snapshot(&built.meta, file).await.unwrap();
        assert_eq!(value(&reader, "k0300").as_deref(), Some("value of some length"));
    });
}
