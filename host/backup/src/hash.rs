//! The records hash, used to compare a cluster, its backup and the restored cluster.
//!
//! The hash is the XOR of each record's SHA-256, so it is independent of order and sharding (XHASH:
//! Bellare and Micciancio, "A New Paradigm for Collision-free Hashing", 1997). It detects
//! accidental corruption but not tampering. Out of scope: sessions, tombstones and the log digest.
//! The state hash includes all three, so a restored cluster never has the same state hash as the
//! original.

use std::fmt;

use aspen_client::{Client, Error, Key, KeyRange, ReadAt, Record, ScanOptions, Timestamp};
use sha2::{Digest, Sha256};
use snafu::ensure;

use super::error::*;
use super::files::Files;
use super::manifest::{Manifest, ShardContent, Totals, hex, unhex};
use super::part::entry_of;

/// A hash over the values, versions, revisions and leases of records with distinct keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordsHash([u8; 32]);

impl RecordsHash {
    /// Hashes all of a cluster's records as of a timestamp, which may be `None` if the cluster is
    /// quiescent. Calls `progress` with the size of each page.
    pub async fn of_cluster(
        client: &Client,
        at: Option<Timestamp>,
        progress: impl Fn(Totals),
    ) -> Result<RecordsHash, Error> {
        let options = ScanOptions::default().at(at.map(ReadAt::Time).unwrap_or_default());
        let mut scan = client.scan(KeyRange::backed_up(), options).await?;
        let mut hash = RecordsHash::default();
        while let Some(items) = scan.next_page().await? {
            let bytes = items.iter().map(|item| hash.add(&item.key, &item.record)).sum();
            progress(Totals { keys: items.len() as u64, bytes });
        }
        Ok(hash)
    }

    /// Returns the hash recorded in a manifest, or `None` if it is malformed.
    pub fn of_manifest(manifest: &Manifest) -> Option<RecordsHash> {
        let mut hash = RecordsHash::default();
        for content in manifest.content.values() {
            hash.mix(unhex(&content.hash)?.try_into().ok()?);
        }
        Some(hash)
    }

    /// Adds a record and returns its size in a backup.
    pub(crate) fn add(&mut self, key: &Key, record: &Record) -> u64 {
        let entry = entry_of(key, record);
        self.mix(Sha256::digest(&entry).into());
        entry.len() as u64
    }

    /// Fails if this hash differs from the one that the manifest records for the shard.
    pub(crate) fn ensure_matches(
        self,
        files: &Files,
        shard: u16,
        content: &ShardContent,
    ) -> Result<(), BackupError> {
        let reason = format!("record hash for shard {shard} does not match the manifest");
        let is_same = content.hash == self.to_string();
        ensure!(is_same, CorruptSnafu { path: files.directory(), reason });
        Ok(())
    }

    fn mix(&mut self, other: [u8; 32]) {
        self.0.iter_mut().zip(other).for_each(|(byte, other)| *byte ^= other);
    }
}

/// Formats as 64 hex digits, truncated to the precision if one is given.
impl fmt::Display for RecordsHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&hex(&self.0))
    }
}
