//! Node startup and data directory errors.
//!
//! As with client errors, `Debug` prints the message. Out of scope: rejected requests
//! (`replica/error.rs`).

use std::path::PathBuf;

use aspen_core::codec::FORMAT_REMEDY;
use aspen_core::error_text::debug_is_text;
use aspen_store::StoreError;
use snafu::Snafu;

/// A data directory cannot be used.
#[derive(Snafu)]
#[snafu(visibility(pub(crate)))]
pub enum DirectoryError {
    /// Reading or writing failed.
    #[snafu(display("cannot {what} {}", path.display()))]
    Io {
        /// The action that failed.
        what: &'static str,
        path: PathBuf,
        source: std::io::Error,
    },
    /// The path exists but is not a directory.
    #[snafu(display("{} is not a directory", path.display()))]
    NoDirectory { path: PathBuf },
    /// The directory holds no node.
    #[snafu(display(
        "{} does not contain an Aspen node; create one with `aspen node --data {} --init`, or \
        replace a member that has lost its data with `--join TICKET --replace \
        ID`",
        path.display(), path.display()
    ))]
    Empty { path: PathBuf },
    /// The directory already contains a node.
    #[snafu(display("{} already contains an Aspen node", path.display()))]
    Occupied { path: PathBuf },
    /// The identity file is corrupt.
    #[snafu(display(
        "{} is corrupt; restore it from a backup, or remove the node and rejoin",
        path.display()
    ))]
    Corrupt { path: PathBuf, source: serde_json::Error },
    /// The key file is corrupt or belongs to another node.
    #[snafu(display("{} does not contain the expected secret key (64 hex digits)", path.display()))]
    BadKey { path: PathBuf },
    /// A different version of Aspen wrote the file.
    #[snafu(display(
        "{} has format {format}, but this binary supports format {expected}: {FORMAT_REMEDY}",
        path.display()
    ))]
    Format { path: PathBuf, format: u32, expected: u32 },
    /// Part of the directory is missing.
    #[snafu(display(
        "{} is missing; remove the node from the cluster and rejoin with an empty \
        directory",
        path.display()
    ))]
    Lost { path: PathBuf },
    /// The directory contains a partially restored backup.
    #[snafu(display(
        "{} contains an incomplete restore; rerun `aspen backup restore` or `aspen data import \
         --data`",
        path.display()
    ))]
    HalfRestored { path: PathBuf },
    /// The directory is already open in this or another process.
    #[snafu(display("{} is in use by this or another process", path.display()))]
    InUse { path: PathBuf },
}

/// A node failed to start, or an operation on it failed.
#[derive(Snafu)]
#[snafu(visibility(pub(crate)))]
pub enum NodeError {
    /// The node's directory cannot be used.
    #[snafu(display("{source}"), context(false))]
    Directory { source: DirectoryError },
    /// The node's storage failed.
    #[snafu(display("{source}"), context(false))]
    Store { source: StoreError },
    /// The function engine failed to start.
    #[snafu(display("cannot start the function engine"))]
    Engine { source: aspen_functions::EngineError },
    /// Raft rejected an operation.
    #[snafu(display("{what}"))]
    Raft { what: &'static str, source: Box<dyn std::error::Error + Send + Sync> },
    /// The shard count is invalid.
    #[snafu(display("a cluster must have 1 to 256 shards, not {shards}"))]
    Shards { shards: u16 },
    /// The identity file contradicts the replicated state.
    #[snafu(display(
        "node.json specifies {found} shards, but the cluster was created with {shards}; restore \
         the original value"
    ))]
    FirstLayout { found: u16, shards: u16 },
    /// Data directories cannot be recovered together.
    #[snafu(display("cannot recover from these directories: {reason}"))]
    Sources { reason: String },
    /// The embedded store did not become ready.
    #[snafu(display("the embedded store is not responding"))]
    NotReady { source: aspen_client::Error },
    /// Aspen has a bug, which the panic hook has reported.
    #[snafu(display("an internal error (a panic) occurred while opening the store"))]
    Panicked,
    /// The combination of nodes and replicas is invalid.
    #[snafu(display("{source}"))]
    Placement { source: aspen_core::placement::PlacementError },
}

debug_is_text!(DirectoryError, NodeError);
