//! Receives snapshot chunks and serves them to other replicas.
//!
//! Chunks are written in order to a temporary file. Duplicates are ignored, and the first chunk of
//! a different snapshot restarts the transfer. Guarantees that only a complete file with a valid
//! checksum is installed (by `aspen-store`).

use aspen_store::{Snapshot, SnapshotReceiver};
use openraft::LogIdOptionExt;
use tokio::time::Instant;

use crate::limits::{SNAPSHOT_BOOST, SNAPSHOT_CHUNK_BYTES};
use crate::peer::{SnapshotChunk, SnapshotPart, SnapshotPartRequest, SnapshotProgress};
use crate::replica::parts::Replica;

impl Replica {
    /// Accepts a chunk from the leader, and installs the snapshot after the last one.
    pub async fn receive(&self, chunk: SnapshotChunk) -> Result<SnapshotProgress, String> {
        let (progress, offset) = (&self.incoming.progress, chunk.offset);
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
        let installed = self.raft.install_full_snapshot(vote, Snapshot { meta, snapshot }).await;
        installed.map(SnapshotProgress::Installed).map_err(|error| error.to_string())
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
        let Snapshot { meta, snapshot: file } = &snapshot;
        let data = self.reader.snapshot_chunk(file, offset, SNAPSHOT_CHUNK_BYTES);
        let data = data.map_err(|error| error.to_string())?;
        let (meta, bytes, checksum) = (meta.clone(), file.bytes, file.checksum);
        if offset + (data.len() as u64) < bytes {
            *slot = Some((Instant::now(), snapshot));
        }
        Ok(Some(SnapshotPart { meta, bytes, checksum, data }))
    }
}
