//! A node's data directory: the node's identity and its files.
//!
//! ```text
//! DIR/node.json       identity: cluster, node, shards, address, authorized clients
//! DIR/node.key        secret key, 64 hex digits, mode 0600
//! DIR/lock            held while a process uses the directory
//! DIR/log/            Raft log of all shards: segments and journal
//! DIR/system/         state and snapshots of the system group, which holds the placement map
//! DIR/shard-N/        state and snapshots of one shard
//! DIR/modules/        compiled functions, if there is no shared code cache; safe to delete
//! DIR/no-access-list  marker file: the node need not fetch an access list at startup
//! ```
//!
//! Guarantees that files are replaced atomically (temporary file, fsync, rename) and that only one
//! process uses a directory at a time. A node is never created in an occupied directory, and a
//! directory is left unchanged if no node was created in it. An incomplete directory is rejected:
//! with a new log the node could vote twice in one term, and with a new key its peers would not
//! recognize it.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use aspen_core::ids::{NodeId, ShardId};
use aspen_core::limits::REPLICATION_FACTOR_DEFAULT;
use aspen_net::{PeerAddr, PeerId, Relay, Secret};
use aspen_store::{Log, directory_of};
use serde::{Deserialize, Serialize};
use snafu::{IntoError, OptionExt, ResultExt, ensure};

use crate::error::{
    BadKeySnafu, CorruptSnafu, DirectoryError, EmptySnafu, FormatSnafu, HalfRestoredSnafu,
    InUseSnafu, IoSnafu, LostSnafu, NoDirectorySnafu, NodeError, OccupiedSnafu,
};

/// The format version of the directory as a whole. It is checked before the log or any state file
/// is opened, so every incompatible change to those files must increment it.
const FORMAT: u32 = 11;

/// The identity of a node. Only its address ever changes. Cluster membership is replicated data and
/// is not stored here.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The format version of the data directory.
    pub format: u32,
    /// The cluster id, as 32 hex digits.
    #[serde(with = "hex_cluster")]
    pub cluster: u128,
    /// The node's id.
    pub node: NodeId,
    /// The number of shards in the cluster's first layout.
    pub shards: u16,
    /// The initial replication factor. After bootstrap, the placement map is authoritative.
    pub factor: u8,
    /// The node's public key and advertised address.
    pub address: PeerAddr,
    /// The listen address, if it differs from the advertised address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listen: Option<SocketAddr>,
    /// The relay that the node uses for NAT traversal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub relay: Option<Relay>,
    /// True once the node has a log. From then on, a missing log indicates data loss.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_log: bool,
    /// True until a restore from backup completes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_restoring: bool,
    /// The peers known when this node was created. The node trusts these peers even before it has a
    /// log.
    pub peers: Vec<PeerAddr>,
    /// The nodes that bootstrapped the cluster together, in the order of their IDs, if this node is
    /// one of them. Each of them creates the cluster's groups, so none depends on another's disk.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bootstrap_nodes: Vec<PeerAddr>,
    /// Client keys that have full access until the cluster has an access list.
    pub clients: Vec<PeerId>,
    /// An operator key that has full access to this node until its next restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rescuer: Option<PeerId>,
    /// The key of the ticket stored in the directory, if this node joined an existing cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operator: Option<PeerId>,
}

/// The fields of the identity file that every version of Aspen can read.
#[derive(Deserialize)]
struct Format {
    format: u32,
}

mod hex_cluster {
    use serde::{Deserialize, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(cluster: &u128, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&format!("{cluster:032x}"))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u128, D::Error> {
        let text = String::deserialize(deserializer)?;
        u128::from_str_radix(&text, 16).map_err(serde::de::Error::custom)
    }
}

impl Identity {
    /// The identity of a new node.
    pub fn new(cluster: u128, node: NodeId, shards: u16, address: PeerAddr) -> Self {
        let factor = REPLICATION_FACTOR_DEFAULT;
        let peers = vec![];
        let clients = vec![];
        let format = FORMAT;
        let listen = None;
        let has_log = false;
        let is_restoring = false;
        Self {
            format,
            cluster,
            node,
            shards,
            factor,
            address,
            listen,
            relay: None,
            has_log,
            is_restoring,
            peers,
            bootstrap_nodes: vec![],
            clients,
            rescuer: None,
            operator: None,
        }
    }

    /// Returns the ID and the address of each of [`Self::bootstrap_nodes`].
    pub(crate) fn bootstrap_members(&self) -> Vec<(NodeId, String)> {
        let addresses = self.bootstrap_nodes.iter().map(PeerAddr::to_string);
        (1..).map(NodeId::new).zip(addresses).collect()
    }

    /// Returns the identity that is recorded in the storage files.
    pub fn store(&self) -> aspen_store::Identity {
        aspen_store::Identity { cluster: self.cluster, node: self.node }
    }
}

/// A data directory, locked for this process until it is dropped.
pub struct Directory {
    path: PathBuf,
    /// Newly created files and directories, innermost first.
    made: Vec<PathBuf>,
    is_kept: AtomicBool,
    lock: File,
}

impl Directory {
    /// Opens a directory, creating it if it does not exist, and locks it.
    pub fn open(path: impl Into<PathBuf>) -> Result<Directory, DirectoryError> {
        let path = path.into();
        ensure!(path.is_dir() || !path.exists(), NoDirectorySnafu { path });
        let lock = path.join("lock");
        let files = [lock.clone(), path.join("node.key")].into_iter();
        let directories = path.ancestors().map(Path::to_path_buf);
        let is_new = |path: &PathBuf| !path.as_os_str().is_empty() && !path.exists();
        let made = files.chain(directories).filter(is_new).collect();
        let mut builder = DirBuilder::new();
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        let created = builder.recursive(true).create(&path);
        created.context(IoSnafu { what: "create", path: &path })?;
        let file = private(OpenOptions::new().create(true).truncate(false)).open(&lock);
        let file = file.context(IoSnafu { what: "create", path: &lock })?;
        match file.try_lock() {
            Ok(()) => Ok(Directory { path, made, is_kept: AtomicBool::new(false), lock: file }),
            Err(std::fs::TryLockError::WouldBlock) => InUseSnafu { path }.fail(),
            Err(std::fs::TryLockError::Error(source)) => {
                Err(IoSnafu { what: "lock", path: lock }.into_error(source))
            }
        }
    }

    /// Opens the directory of a node, which must exist, and locks it.
    pub fn open_existing(path: impl Into<PathBuf>) -> Result<Directory, DirectoryError> {
        let path = path.into();
        let is_there = path.join("node.json").try_exists();
        ensure!(is_there.context(IoSnafu { what: "read", path: &path })?, EmptySnafu { path });
        Self::open(path)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the directory of a shard's replica.
    pub fn shard(&self, shard: ShardId) -> PathBuf {
        shard_directory(&self.path, shard)
    }

    /// Returns true if the directory holds a node.
    pub fn is_occupied(&self) -> bool {
        self.path.join("node.json").exists()
    }

    /// Keeps the files even though no node exists yet, because peers may already know the node's
    /// public key.
    pub fn keep(&self) {
        self.is_kept.store(true, Ordering::Relaxed);
    }

    /// Checks that the directory contains neither a node nor files left over from one.
    pub fn ensure_unused(&self) -> Result<(), DirectoryError> {
        let is_half_restored = self.identity().is_ok_and(|identity| identity.is_restoring);
        ensure!(!is_half_restored, HalfRestoredSnafu { path: &self.path });
        ensure!(!self.is_occupied(), OccupiedSnafu { path: &self.path });
        let has_data = ["log", "system"].iter().any(|part| self.path.join(part).exists());
        ensure!(!has_data, LostSnafu { path: self.path.join("node.json") });
        Ok(())
    }

    /// Removes the node left by an interrupted restore, if any. Other files are preserved.
    pub fn clear_half_restored(&self) -> Result<(), DirectoryError> {
        let Ok(Identity { is_restoring: true, shards, .. }) = self.identity() else {
            return Ok(());
        };
        let states =
            (0..shards).map(ShardId::new).chain([ShardId::SYSTEM]).map(|shard| self.shard(shard));
        // Remove the identity last, because it marks the directory as partially restored.
        let files = ["log", "node.json"].map(|name| self.path.join(name));
        states.chain(files).filter(|path| path.exists()).try_for_each(|path| {
            let removed = if path.is_dir() {
                std::fs::remove_dir_all(&path)
            } else {
                std::fs::remove_file(&path)
            };
            removed.context(IoSnafu { what: "remove", path })
        })
    }

    /// Initializes the directory for a new node. The key must be written first, because peers
    /// cannot recognize a node without it.
    pub fn create(&self, identity: &Identity) -> Result<(), DirectoryError> {
        self.ensure_unused()?;
        self.save(identity)
    }

    /// Replaces the identity.
    pub fn save(&self, identity: &Identity) -> Result<(), DirectoryError> {
        let text = serde_json::to_vec_pretty(identity).expect("an identity serializes to JSON");
        replace(&self.path.join("node.json"), &text)
    }

    /// Reads the identity.
    pub fn identity(&self) -> Result<Identity, DirectoryError> {
        let path = self.path.join("node.json");
        ensure!(path.exists(), EmptySnafu { path: &self.path });
        let text = std::fs::read(&path).context(IoSnafu { what: "read", path: &path })?;
        // Check the format first, because other formats may have different fields.
        let Format { format } =
            serde_json::from_slice(&text).context(CorruptSnafu { path: &path })?;
        ensure!(format == FORMAT, FormatSnafu { path, format, expected: FORMAT });
        serde_json::from_slice(&text).context(CorruptSnafu { path })
    }

    /// Returns the path of the Raft log, which must exist if the node has run before.
    pub fn log_path(&self) -> Result<PathBuf, DirectoryError> {
        let path = self.path.join("log");
        let had_log = self.identity()?.has_log;
        // An empty directory does not count, because opening it would create a new log.
        let is_there = Log::exists(&path).context(IoSnafu { what: "read", path: &path })?;
        ensure!(is_there || !had_log, LostSnafu { path });
        Ok(path)
    }

    /// Opens the Raft log, creating it on first start. Fails if a restore from backup did not
    /// complete.
    pub fn open_log(&self) -> Result<Log, NodeError> {
        ensure!(!self.identity()?.is_restoring, HalfRestoredSnafu { path: &self.path });
        self.open_log_to_restore()
    }

    /// Like [`Self::open_log`], but for use during a restore.
    pub fn open_log_to_restore(&self) -> Result<Log, NodeError> {
        let mut identity = self.identity()?;
        let log = Log::open(self.log_path()?, identity.store())?;
        if !identity.has_log {
            identity.has_log = true;
            self.save(&identity)?;
        }
        Ok(log)
    }

    /// Returns the directory's secret key, generating it on first use.
    pub fn secret(&self) -> Result<Secret, DirectoryError> {
        let path = self.path.join("node.key");
        if !self.is_occupied() {
            return secret_file(&path);
        }
        ensure!(path.exists(), LostSnafu { path });
        let secret = secret_file(&path)?;
        ensure!(secret.public() == self.identity()?.address.id, BadKeySnafu { path });
        Ok(secret)
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        if self.is_occupied() || self.is_kept.load(Ordering::Relaxed) {
            self.made.clear();
        }
        for path in &self.made {
            // Ignore errors: the path may be missing, or may contain unrelated files.
            let _ =
                if path.is_dir() { std::fs::remove_dir(path) } else { std::fs::remove_file(path) };
        }
        // Closing the file would not release the lock while a forked child has a copy of it.
        let _ = self.lock.unlock();
    }
}

/// Makes a new file readable and writable only by its owner.
fn private(options: &mut OpenOptions) -> &mut OpenOptions {
    options.write(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(options, 0o600);
    options
}

/// Reads a secret key file, or creates one that only its owner can read.
pub fn secret_file(path: &Path) -> Result<Secret, DirectoryError> {
    if !path.exists() {
        let secret = Secret::generate();
        let text: String = secret.to_bytes().iter().map(|byte| format!("{byte:02x}")).collect();
        replace(path, text.as_bytes())?;
        return Ok(secret);
    }
    let text = std::fs::read_to_string(path).context(IoSnafu { what: "read", path })?;
    let id: PeerId = text.trim().parse().ok().context(BadKeySnafu { path })?;
    Ok(Secret::from_bytes(*id.as_bytes()))
}

/// Returns the directory of a shard's replica in the data directory of a node.
pub fn shard_directory(data: &Path, shard: ShardId) -> PathBuf {
    match shard {
        ShardId::SYSTEM => data.join("system"),
        shard => data.join(format!("shard-{}", shard.get())),
    }
}

/// Durably removes a file if it exists.
pub fn remove_file(path: &Path) -> Result<(), DirectoryError> {
    let removed = match std::fs::remove_file(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    };
    let removed = removed.and_then(|()| File::open(directory_of(path))?.sync_all());
    removed.context(IoSnafu { what: "remove", path })
}

/// Replaces a file atomically. Readers see either the old or the new contents, even after a power
/// failure.
pub fn replace(path: &Path, bytes: &[u8]) -> Result<(), DirectoryError> {
    let temporary = path.with_extension("new");
    let write = || {
        let mut file = private(OpenOptions::new().create(true).truncate(true)).open(&temporary)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        std::fs::rename(&temporary, path)?;
        File::open(directory_of(path))?.sync_all()
    };
    let written = write();
    if written.is_err() {
        // The write's error is the one to report.
        let _ = std::fs::remove_file(&temporary);
    }
    written.context(IoSnafu { what: "write", path })
}
