//! The manifest of the current snapshot: its files, the checksum, the last entry and the Raft
//! membership.
//!
//! Guarantees that the manifest is replaced atomically, by a rename. The file ends with the
//! SeaHash of its content, in 8 bytes, little-endian.

use std::path::Path;

use serde::{Deserialize, Serialize};

use super::file::{Snapshot, SnapshotFile};
use crate::error::StoreError;
use crate::files;
use crate::state::is_corruption;
use crate::state::segments::Extent;
use crate::types::SnapshotMeta;

/// Name of the manifest's file.
pub const NAME: &str = "snapshot.meta";
/// Temporary file name used while a new manifest is being written.
pub const NEW_NAME: &str = "snapshot.meta.new";

/// The content of the file.
#[derive(Serialize, Deserialize)]
pub struct SnapshotManifest {
    file: String,
    bytes: u64,
    checksum: [u8; 32],
    meta: SnapshotMeta,
    extents: Vec<Extent>,
}

/// Returns the snapshot in `dir` without modifying the directory. A corrupt manifest is treated as
/// missing.
///
/// # Errors
/// Fails if an error says nothing about the files, such as a lack of file descriptors.
pub fn current(dir: &Path) -> Result<Option<Snapshot>, StoreError> {
    let error = match read(dir) {
        Ok(snapshot) => return Ok(snapshot),
        Err(error) => error,
    };
    let reason = error.to_string();
    if let Ok(error) = error.downcast::<StoreError>()
        && !is_corruption(&*error)
    {
        return Err(*error);
    }
    tracing::warn!("ignoring the snapshot in {}: {reason}", dir.display());
    Ok(None)
}

/// Durably points the manifest in `dir` at `snapshot`.
pub fn write(dir: &Path, snapshot: &Snapshot) -> Result<(), StoreError> {
    let SnapshotFile { path, bytes, checksum, extents, .. } = &snapshot.snapshot;
    let file = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let bytes = *bytes;
    let checksum = *checksum;
    let meta = snapshot.meta.clone();
    let manifest = SnapshotManifest { file, bytes, checksum, meta, extents: extents.to_vec() };
    let content = aspen_core::codec::encode(&manifest);
    files::replace(
        &dir.join(NAME),
        &[&content[..], &seahash::hash(&content).to_le_bytes()].concat(),
    )
}

/// Returns the snapshot in directory `dir`, or the reason why it cannot be used.
pub fn read(dir: &Path) -> Result<Option<Snapshot>, Box<dyn std::error::Error>> {
    let path = dir.join(NAME);
    let Some(stored) = files::read_if_present(&path)? else { return Ok(None) };
    let (content, _) = stored
        .split_last_chunk()
        .filter(|(content, hash)| seahash::hash(content).to_le_bytes() == **hash)
        .ok_or("checksum mismatch in the manifest")?;
    let SnapshotManifest { file, bytes, checksum, meta, extents } =
        aspen_core::codec::decode(content)?;
    let file = SnapshotFile::open(&dir.join(file), bytes, checksum, extents)?;
    Ok(Some(Snapshot { meta, snapshot: file }))
}
