//! Restores a backup into a new cluster.
//!
//! ```text
//! backup | records and leases -> the first node's log, many parts at a time | read back
//!        | components, catalog, access policy | last part
//! ```
//!
//! Guarantees that the restored data is read back and verified, and that no revision or lease ID
//! from the old cluster is reused. Records keep their revisions and leases if the shard count is
//! unchanged; otherwise they get new ones. Out of scope: creating the node, which must not be
//! serving clients yet (`join.rs`).

use aspen_core::access::Policy;
use aspen_core::entry::RestoredPart;
use aspen_core::ids::{ShardId, Timestamp};
use aspen_core::key::Key;
use aspen_core::placement::ShardRouter;
use aspen_core::state::Catalog;
use aspen_core::view::Record;
use aspen_node::ShardedRaftNode;
use aspen_protocol::exact_time;
use futures::future::join;
use futures::stream::{StreamExt, TryStreamExt, iter, unfold};
use snafu::{ResultExt, ensure};
use tokio::sync::mpsc;

use super::components::{Saved, activate_catalog, describe_losses, read_component};
use super::create::in_background;
use super::error::*;
use super::files::Files;
use super::hash::RecordsHash;
use super::manifest::Totals;
use super::merge::{Floors, Reader};
use super::metadata::{self, Metadata};
use super::part::RECORD_HEAD;
use super::restore_point::{RestorePoint, find};

/// Maximum number of parts (batches of restored data) being proposed to the log concurrently.
const CONCURRENT_PARTS: usize = 8;

/// Number of outdated descriptors that are deleted at a time.
const CONCURRENT_DELETES: usize = 64;

/// Number of parts to read ahead. The single-threaded simulator reads all parts first.
const PARTS_AHEAD: usize = if cfg!(madsim) { 1 << 20 } else { CONCURRENT_PARTS };

/// A restore point whose files have been located.
pub struct Restorable {
    restore_point: RestorePoint,
    metadata: Metadata,
    components: Saved,
}

/// The result of a restore.
#[derive(Debug)]
pub struct Restored {
    pub totals: Totals,
    /// The hash of the records that were read from the backup.
    pub hash: RecordsHash,
    /// How the restored cluster differs from the original at the restore time.
    pub differences: Vec<String>,
}

impl Restorable {
    /// Locates the restore point for `to`, or the latest if `None`. An incorrect decryption key is
    /// detected here, before anything is created.
    pub fn find(files: &Files, to: Option<Timestamp>) -> Result<Restorable, BackupError> {
        let (restore_point, warning) = match find(files, to) {
            Err(gap @ BackupError::Gap { latest, .. }) => {
                (find(files, Some(latest))?, Some(gap.to_string()))
            }
            found => (found?, None),
        };
        let (directory, listed) = &restore_point.metadata;
        let mut metadata = metadata::decrypt(directory, listed)?;
        metadata.differences.extend(warning);
        // The catalog at the restore time may have components that were removed before the next
        // listing. The previous listing has them.
        let mut components = Saved::new();
        components.extend(metadata.components.iter().map(|hash| (hash.clone(), directory.clone())));
        if let [last, earlier @ ..] = &restore_point.segments[..] {
            let (directory, listed) = match earlier.first() {
                Some(segment) => (&restore_point.changes, &segment.metadata),
                None => (&restore_point.base, &restore_point.manifest.metadata),
            };
            let before = metadata::decrypt(directory, listed)?;
            for hash in before.components {
                components.entry(hash).or_insert_with(|| directory.clone());
            }
            if before.policy != metadata.policy && restore_point.time.get() < last.until {
                let [from, to] = [last.after, last.until].map(|it| exact_time(Timestamp::new(it)));
                let line = format!(
                    "the access policy is restored as of {to}; it changed after {from}, so it \
                     may differ from the policy at the restore point"
                );
                metadata.differences.push(line);
            }
        }
        Ok(Restorable { restore_point, metadata, components })
    }

    /// Returns the restore time.
    pub fn time(&self) -> Timestamp {
        self.restore_point.time
    }

    /// Returns the number of shards that the cluster had at the restore time.
    pub fn shards(&self) -> u16 {
        self.restore_point.shards()
    }

    /// True if the cluster was resharded after the full backup. The restored records then get new
    /// revisions and lease IDs, as they do in a restore to another shard count.
    pub fn spans_reshard(&self) -> bool {
        self.restore_point.spans_reshard()
    }

    /// Describes how a restored cluster would differ from the original. Reads the changes, and the
    /// records of the shard that has the catalog.
    pub fn differences(mut self) -> Result<Vec<String>, BackupError> {
        self.restore_point.manifest.content.retain(|shard, _| *shard == Catalog::SHARD.get());
        Ok(self.read()?.differences)
    }

    /// Returns the approximate number of components that the restore loads.
    pub fn components(&self) -> usize {
        self.metadata.components.len()
    }

    /// Returns the access policy that will be restored.
    pub fn policy(&self) -> &Policy {
        &self.metadata.policy
    }

    /// Reads the records as a restore does, and returns what it would report.
    pub fn dry_run(self) -> Result<Restored, BackupError> {
        ensure!(!self.spans_reshard(), ReshardedSnafu);
        for (hash, files) in &self.components {
            read_component(files, hash)?;
        }
        self.read()
    }

    fn read(self) -> Result<Restored, BackupError> {
        let router = router_of(&self.restore_point)?;
        let floors = Floors::of(&self.restore_point);
        let read = Reader::new(self.restore_point, router, floors, Box::new(|_, _| true)).read()?;
        let losses = describe_losses(&read.aliases, &self.components);
        let differences = [self.metadata.differences, losses].concat();
        Ok(Restored { totals: read.totals, hash: read.hash, differences })
    }

    /// Loads the backup into a new single-node cluster. If `is_paused` is set, no timers run.
    /// Calls `progress` with the size of each part.
    pub async fn restore(
        self,
        node: &ShardedRaftNode,
        is_paused: bool,
        progress: impl Fn(Totals),
    ) -> Result<Restored, BackupError> {
        let Restorable { restore_point, metadata, components } = self;
        let (sender, receiver) = mpsc::channel(PARTS_AHEAD);
        let send = move |shard, part| sender.blocking_send((shard, part)).is_ok();
        let floors = Floors::of(&restore_point);
        let reader = Reader::new(restore_point, node.router(), floors, Box::new(send));
        let parts =
            unfold(receiver, |mut receiver| async { Some((receiver.recv().await?, receiver)) });
        let progress = &progress;
        let proposed =
            parts.map(Ok).try_for_each_concurrent(CONCURRENT_PARTS, |(shard, part)| async move {
                let size = size_of(&part);
                propose(node, shard, part).await.map(|()| progress(size))
            });
        let (read, proposed) = join(in_background(move || reader.read()), proposed).await;
        // A rejected part also stops the reader, so report the rejection first.
        let read = proposed.and(read)?;
        // Verify the data before sending the last part, because TTLs can expire and timers can
        // write as soon as that part is applied.
        let keys = |shard| node.shard_status(shard).map_or(0, |status| status.keys);
        let found = node.router().all().map(keys).sum::<u64>();
        let expected = read.application_keys;
        ensure!(found == expected, KeysSnafu { found, expected });
        let found = RecordsHash::of_cluster(&node.client().await?, None, drop).await?;
        ensure!(found == read.hash, DiffersSnafu);

        // These writes precede the catalog, whose quotas may not fit another number of shards.
        let client = node.client().await?;
        let copies = client.tables().rebuild_copies().await;
        copies.context(WriteSnafu { what: "the replicated tables" })?;
        let deletes = iter(read.outdated_descriptors.iter().map(Ok));
        let deleted = deletes.try_for_each_concurrent(CONCURRENT_DELETES, async |key| {
            client.forced().delete(key.clone()).await.map(drop)
        });
        deleted.await.context(WriteSnafu { what: "the schemas" })?;

        activate_catalog(node, &components).await?;
        metadata::restore_policy(&client, &metadata.policy).await?;
        finish(node, is_paused, floors).await?;
        let differences =
            [metadata.differences, describe_losses(&read.aliases, &components)].concat();
        Ok(Restored { totals: read.totals, hash: found, differences })
    }
}

/// Returns the shard router of the cluster that was backed up.
fn router_of(restore_point: &RestorePoint) -> Result<ShardRouter, BackupError> {
    let router = ShardRouter::new(restore_point.manifest.shards);
    let path = restore_point.base.directory();
    router.or_else(|error| CorruptSnafu { path, reason: error.to_string() }.fail())
}

async fn propose(
    node: &ShardedRaftNode,
    shard: ShardId,
    part: RestoredPart,
) -> Result<(), BackupError> {
    node.restore(shard, part).await.map_err(|refused| BackupError::Refused { refused })
}

fn size_of(part: &RestoredPart) -> Totals {
    let bytes = |(key, record): &(Key, Record)| {
        (RECORD_HEAD + key.as_bytes().len() + record.value.as_bytes().len()) as u64
    };
    Totals { keys: part.records.len() as u64, bytes: part.records.iter().map(bytes).sum() }
}

/// Resumes lease expiry and starts the timers.
async fn finish(
    node: &ShardedRaftNode,
    is_paused: bool,
    floors: Floors,
) -> Result<(), BackupError> {
    // The last part of shard 0 resumes the jobs, which use all shards.
    for shard in Vec::from_iter(node.router().all()).into_iter().rev() {
        let Floors { revision, lease: last_lease } = floors;
        let part = RestoredPart {
            revision,
            last_lease,
            pauses_timers: is_paused,
            is_last: true,
            ..RestoredPart::default()
        };
        propose(node, shard, part).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chain::{CHANGES, Segment};
    use crate::files::Keys;
    use crate::manifest::Manifest;

    #[test]
    fn latest_restore_point_precedes_a_gap_that_no_full_backup_follows() {
        let directory = tempfile::tempdir().unwrap();
        let files = Files::new(directory.path(), Keys::default());
        let [first, second, changes] = ["base-1", "base-2", CHANGES].map(|name| {
            std::fs::create_dir(directory.path().join(name)).unwrap();
            files.inside(name)
        });
        let manifest = |time| Manifest::new(&files, 7, 0, Timestamp::new(time));
        manifest(15).complete(&first).unwrap();
        manifest(45).save_pending(&second).unwrap();
        for (number, is_first, after) in [(1, true, 10), (2, false, 20), (3, true, 40)] {
            let segment = Segment::first(manifest(0).cluster, number, after);
            Segment { is_first, until: after + 10, ..segment }.save(&changes).unwrap();
        }
        let found = Restorable::find(&files, None).unwrap();
        assert_eq!(found.time().get(), 30);
        assert!(found.metadata.differences[0].contains("has a gap after"));
        assert!(Restorable::find(&files, Some(Timestamp::new(50))).is_err());

        changes.remove("segment-2.json").unwrap();
        assert!(Restorable::find(&files, None).is_err(), "a lost segment is not a gap");
        manifest(45).complete(&second).unwrap();
        assert_eq!(Restorable::find(&files, None).unwrap().time().get(), 50);
    }
}
