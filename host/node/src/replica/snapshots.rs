//! Receives snapshot chunks and serves them to other replicas.
//!
//! Chunks are written in order to a temporary file. Duplicates are ignored, and the first chunk of
//! a different snapshot restarts the transfer. Guarantees that only a complete file with a valid
//! checksum is installed (by `aspen-store`).

use std::time::Duration;

use aspen_store::{Snapshot, SnapshotReceiver};
use openraft::LogIdOptionExt;
use openraft::raft::AppendEntriesRequest;
use tokio::time::Instant;

use crate::limits::SNAPSHOT_CHUNK_BYTES;
use crate::peer::{SnapshotChunk, SnapshotPart, SnapshotPartRequest, SnapshotProgress};
use crate::replica::parts::Replica;

/// How long snapshot creation runs unthrottled after a replica requests a snapshot. The requesting
/// replica tries all other nodes before it asks this node again.
const SNAPSHOT_BOOST: Duration = Duration::from_secs(15);

impl Replica {
    /// Accepts a chunk from the leader, and installs the snapshot after the last one.
    pub async fn receive(&self, chunk: SnapshotChunk) -> Result<SnapshotProgress, String> {
        let progress = &self.incoming.progress;
        let offset = chunk.offset;
        if !progress.wait(|at| at.is_none_or(|(received, _)| received >= offset)).await {
            return Err("an earlier chunk of the snapshot has not been received".into());
        }
        let mut slot = self.incoming.receiver.lock().await;
        let result = self.write_chunk(&mut slot, chunk).await;
        progress.update(|_| slot.as_ref().map(|receiver| (receiver.received(), receiver.bytes())));
        result
    }

    async fn write_chunk(
        &self,
        slot: &mut Option<SnapshotReceiver>,
        chunk: SnapshotChunk,
    ) -> Result<SnapshotProgress, String> {
        let SnapshotChunk { vote, meta, bytes, checksum, offset, data } = chunk;
        let is_known = slot.as_ref().is_some_and(|receiver| receiver.is_of(bytes, checksum));
        if offset == 0 && !is_known {
            *slot = None;
            let started = self.reader.receive_snapshot(bytes, checksum);
            *slot = Some(started.map_err(|error| error.to_string())?);
        }
        let receiver = slot.as_mut().filter(|receiver| receiver.is_of(bytes, checksum));
        let receiver = receiver.ok_or("the snapshot's first chunk has not been received")?;
        let written = receiver.write(offset, &data);
        let written = match written {
            Ok(()) => receiver.settle().await,
            refused => refused,
        };
        if let Err(error) = written {
            *slot = None;
            return Err(error.to_string());
        }
        if offset + (data.len() as u64) < bytes {
            return Ok(SnapshotProgress::More { received: receiver.received() });
        }
        let receiver = slot.take().ok_or("no snapshot is being received")?;
        self.incoming.progress.update(|_| None);
        let snapshot = receiver.finish().await.map_err(|error| error.to_string())?;
        // Commit any part of the snapshot that this leader has already appended. If that is all of
        // it, openraft skips the snapshot and applies the log instead, as etcd's Raft does.
        let entries = Vec::new();
        let leader_commit = meta.last_log_id;
        let commit = AppendEntriesRequest { vote, prev_log_id: None, entries, leader_commit };
        // If the vote is outdated, the installation reports that too.
        let _ = self.raft.append_entries(commit).await.map_err(|error| error.to_string())?;
        tracing::info!(bytes = snapshot.bytes, "{}: received a snapshot", self.id);
        let path = snapshot.path.clone();
        let installed = self.raft.install_full_snapshot(vote, Snapshot { meta, snapshot }).await;
        let response = installed.map_err(|error| error.to_string())?;
        // The file remains only if it was skipped. If this fails, the next startup deletes it.
        let _: std::io::Result<()> = std::fs::remove_file(path);
        Ok(SnapshotProgress::Installed(response))
    }

    /// Returns a chunk of this replica's snapshot. If the snapshot is too old, starts building a
    /// new snapshot and returns `None` so that the peer retries.
    pub async fn snapshot_part(
        &self,
        wanted: SnapshotPartRequest,
    ) -> Result<Option<SnapshotPart>, String> {
        let SnapshotPartRequest { at_least, checksum, offset } = wanted;
        let mut slot = self.outgoing.0.lock().await;
        let held = slot.take().map(|(_, snapshot)| snapshot);
        let held = held.filter(|held| checksum == Some(held.snapshot.checksum));
        let snapshot = match held {
            Some(held) => held,
            None => {
                let current = self.raft.get_snapshot().await.map_err(|error| error.to_string())?;
                let reaches = |it: &Snapshot| it.meta.last_log_id.index() >= Some(at_least);
                let Some(current) = current.filter(reaches) else {
                    self.reader.need_snapshot(SNAPSHOT_BOOST);
                    let asked = self.raft.trigger().snapshot().await;
                    return asked.map(|()| None).map_err(|error| error.to_string());
                };
                current
            }
        };
        let meta = snapshot.meta.clone();
        let file = snapshot.snapshot.clone();
        let bytes = file.bytes;
        let checksum = file.checksum;
        // If this request is canceled during the read, its retry needs the same snapshot.
        *slot = Some((Instant::now(), snapshot));
        let read = self
            .reader
            .offload(move |it| Ok(it.snapshot_chunk(&file, offset, SNAPSHOT_CHUNK_BYTES)));
        let data = read.await.map_err(|error| error.to_string())?;
        let data = data.map_err(|error| error.to_string())?;
        if offset + data.len() as u64 >= bytes {
            *slot = None;
        }
        Ok(Some(SnapshotPart { meta, bytes, checksum, data }))
    }
}

#[cfg(test)]
mod tests {
    use aspen_core::ids::ShardId;
    use aspen_store::{LogId, RaftEntry, Vote};
    use openraft::EntryPayload;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn snapshot_that_the_log_covers_only_commits_its_entries() {
        let directory = tempfile::tempdir().unwrap();
        let store = crate::open(directory.path()).await.unwrap();
        store.client().put("k", "v").await.unwrap();
        let replica = store.node().local().replica(ShardId::new(0)).unwrap();
        let wait = || replica.raft.wait(Some(std::time::Duration::from_secs(60)));
        replica.raft.trigger().snapshot().await.unwrap();
        wait().metrics(|it| it.snapshot.is_some(), "snapshot").await.unwrap();
        let wanted = SnapshotPartRequest { at_least: 0, checksum: None, offset: 0 };
        let part = replica.snapshot_part(wanted).await.unwrap().unwrap();
        let SnapshotPart { mut meta, bytes, checksum, data } = part;

        // Otherwise this sole voter would depose the leader that the test plays.
        store.node().local().begin_leave();
        replica.raft.runtime_config().elect(false);
        let vote = Vote::new_committed(9, 2);
        let append = |prev_log_id, entries, leader_commit| {
            replica.append(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit })
        };
        append(None, vec![], None).await.unwrap().unwrap();
        let last = replica.raft.with_raft_state(|it| it.log_ids.last().copied()).await.unwrap();
        let id = |n: u64| LogId::new(vote.leader_id, last.next_index() + n);
        let entries = (0..3).map(|n| RaftEntry { log_id: id(n), payload: EntryPayload::Blank });
        assert!(append(last, entries.collect(), None).await.unwrap().is_ok());

        let own = meta.last_log_id.replace(id(2));
        let chunk = SnapshotChunk { vote, meta, bytes, checksum, offset: 0, data };
        assert!(matches!(replica.receive(chunk).await.unwrap(), SnapshotProgress::Installed(_)));
        wait().metrics(|it| it.last_applied == Some(id(2)), "apply").await.unwrap();
        let current = replica.raft.get_snapshot().await.unwrap().unwrap();
        assert_eq!(current.meta.last_log_id, own);
        for file in std::fs::read_dir(current.snapshot.path.parent().unwrap()).unwrap() {
            assert!(!file.unwrap().file_name().to_string_lossy().starts_with("incoming-"));
        }
        drop((current, replica));
        store.close().await;
    }
}
