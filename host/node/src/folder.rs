//! A node's data folder: the node's identity and its files.
//!
//! ```text
//! DIR/node.json     identity: cluster, node, shards, address, clients that may connect
//! DIR/node.key      the secret key, 64 hex digits, mode 0600
//! DIR/lock          held while a process uses the folder
//! DIR/log.redb      the Raft log of all shards
//! DIR/log.journal   its latest entries; gone after a clean stop
//! DIR/system/       state and snapshots of the system group, which holds the placement map
//! DIR/shard-N/      the same of one shard
//! DIR/modules/      compiled functions; may be deleted
//! DIR/no-access-list  the node need not ask who its clients are when it starts (`authorization/mark.rs`)
//! ```
//!
//! Promises that files are replaced whole (temporary file, fsync, rename), that one process at a
//! time uses a folder, that nothing is created in a folder that holds a node already, and that a folder in
//! which no node came to live is left as it was found. A folder of which only a part is left is refused:
//! with a new log the node could vote twice in one term, with a new key no other node knows it.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use aspen_core::ids::{NodeId, ShardId};
use aspen_core::limits::REPLICATION_FACTOR_DEFAULT;
use aspen_net::{PeerAddr, PeerId, Secret};
use aspen_store::{Log, folder_of};
use serde::{Deserialize, Serialize};
use snafu::{IntoError, OptionExt, ResultExt, ensure};

use crate::error::{
    BadKeySnafu, DamagedSnafu, EmptySnafu, FolderError, FormSnafu, HalfRestoredSnafu, InUseSnafu,
    IoSnafu, LostSnafu, NoFolderSnafu, NodeError, OccupiedSnafu, PreReleaseSnafu,
};

const FORMAT: u32 = 1;

/// Identifies the stored types while format 1 may still change, so that a directory of another
/// development build is refused. It is a hash of `tests/golden/names-1.txt`; a test checks that.
pub const SCHEMA: u32 = 0x113b_c4c4;

/// The identity of a node. Only its address ever changes; the members of the cluster are replicated data
/// and not in here.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The format version of the data directory.
    pub format: u32,
    /// The [`SCHEMA`] of the binary that created the directory.
    pub schema: u32,
    /// The cluster, as 32 hex digits.
    #[serde(with = "hex_cluster")]
    pub cluster: u128,
    /// The node's id.
    pub node: NodeId,
    /// Number of shards, fixed at creation.
    pub shards: u16,
    /// Replicas of each shard, as the cluster was founded; later the placement map counts.
    pub factor: u8,
    /// The node's own key, and the address at which others reach the node.
    pub address: PeerAddr,
    /// The address of the node's socket, if others reach the node at another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listen: Option<SocketAddr>,
    /// True once the node has a log: without the file, the folder has lost a part.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_log: bool,
    /// True until the node has all of the backup that it is restored from.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_restoring: bool,
    /// Nodes known when this one was made: the node believes them before it has a log.
    pub peers: Vec<PeerAddr>,
    /// Keys of clients that may do everything until the cluster has an access list.
    pub clients: Vec<PeerId>,
    /// The key of an operator who may do everything on this node, until it starts the next time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rescuer: Option<PeerId>,
    /// The key of the ticket in the directory of a node that joined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operator: Option<PeerId>,
}

/// The fields of the file that every version of the program reads.
#[derive(Deserialize)]
struct Format {
    /// `None` in directories of development builds that predate format 1.
    format: Option<u32>,
    schema: Option<u32>,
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
        let (factor, peers, clients) = (REPLICATION_FACTOR_DEFAULT, vec![], vec![]);
        let (format, listen, has_log, is_restoring) = (FORMAT, None, false, false);
        Self {
            format,
            schema: SCHEMA,
            cluster,
            node,
            shards,
            factor,
            address,
            listen,
            has_log,
            is_restoring,
            peers,
            clients,
            rescuer: None,
            operator: None,
        }
    }

    /// Returns the identity as the storage's files carry it.
    pub fn store(&self) -> aspen_store::Identity {
        aspen_store::Identity { cluster: self.cluster, node: self.node }
    }
}

/// A data folder, locked for this process until it is dropped.
pub struct Folder {
    path: PathBuf,
    /// Files and folders that did not exist before, the innermost first.
    made: Vec<PathBuf>,
    is_kept: AtomicBool,
    _lock: File,
}

impl Folder {
    /// Opens a folder, creating it if it does not exist, and locks it.
    pub fn open(path: impl Into<PathBuf>) -> Result<Folder, FolderError> {
        let path = path.into();
        ensure!(path.is_dir() || !path.exists(), NoFolderSnafu { path });
        let lock = path.join("lock");
        let files = [lock.clone(), path.join("node.key")].into_iter();
        let folders = path.ancestors().map(Path::to_path_buf);
        let is_new = |path: &PathBuf| !path.as_os_str().is_empty() && !path.exists();
        let made = files.chain(folders).filter(is_new).collect();
        let mut builder = DirBuilder::new();
        #[cfg(unix)]
        std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
        let created = builder.recursive(true).create(&path);
        created.context(IoSnafu { what: "create", path: &path })?;
        let file = private(OpenOptions::new().create(true).truncate(false)).open(&lock);
        let file = file.context(IoSnafu { what: "create", path: &lock })?;
        match file.try_lock() {
            Ok(()) => Ok(Folder { path, made, is_kept: AtomicBool::new(false), _lock: file }),
            Err(std::fs::TryLockError::WouldBlock) => InUseSnafu { path }.fail(),
            Err(std::fs::TryLockError::Error(source)) => {
                Err(IoSnafu { what: "lock", path: lock }.into_error(source))
            }
        }
    }

    /// Opens the folder of a node, which must exist, and locks it.
    pub fn open_existing(path: impl Into<PathBuf>) -> Result<Folder, FolderError> {
        let path = path.into();
        let is_there = path.join("node.json").try_exists();
        ensure!(is_there.context(IoSnafu { what: "read", path: &path })?, EmptySnafu { path });
        Self::open(path)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the folder of a shard's replica.
    pub fn shard(&self, shard: ShardId) -> PathBuf {
        shard_folder(&self.path, shard)
    }

    /// Returns true if the folder holds a node.
    pub fn is_occupied(&self) -> bool {
        self.path.join("node.json").exists()
    }

    /// Keeps what is here though no node lives here yet: others may know the key already.
    pub fn keep(&self) {
        self.is_kept.store(true, Ordering::Relaxed);
    }

    /// Checks that no node lives here, nor did.
    pub fn must_be_free(&self) -> Result<(), FolderError> {
        let is_half_restored = self.identity().is_ok_and(|identity| identity.is_restoring);
        ensure!(!is_half_restored, HalfRestoredSnafu { path: &self.path });
        ensure!(!self.is_occupied(), OccupiedSnafu { path: &self.path });
        let has_data = ["log.redb", "system"].iter().any(|part| self.path.join(part).exists());
        ensure!(!has_data, LostSnafu { path: self.path.join("node.json") });
        Ok(())
    }

    /// Removes the node of an interrupted restore, if the folder has one. Other files stay.
    pub fn clear_half_restored(&self) -> Result<(), FolderError> {
        let Ok(Identity { is_restoring: true, shards, .. }) = self.identity() else {
            return Ok(());
        };
        let states =
            (0..shards).map(ShardId::new).chain([ShardId::SYSTEM]).map(|shard| self.shard(shard));
        // The identity last: until then the folder counts as half restored.
        let files = ["log.redb", "log.journal", "node.json"].map(|name| self.path.join(name));
        states.chain(files).filter(|path| path.exists()).try_for_each(|path| {
            let removed = if path.is_dir() {
                std::fs::remove_dir_all(&path)
            } else {
                std::fs::remove_file(&path)
            };
            removed.context(IoSnafu { what: "remove", path })
        })
    }

    /// Makes this the folder of a new node. Its key must be written first: an identity without its
    /// key would be a node that no other node knows.
    pub fn create(&self, identity: &Identity) -> Result<(), FolderError> {
        self.must_be_free()?;
        self.save(identity)
    }

    /// Replaces the identity.
    pub fn save(&self, identity: &Identity) -> Result<(), FolderError> {
        let text = serde_json::to_vec_pretty(identity).expect("an identity has a JSON form");
        replace(&self.path.join("node.json"), &text)
    }

    /// Reads the identity.
    pub fn identity(&self) -> Result<Identity, FolderError> {
        let path = self.path.join("node.json");
        ensure!(path.exists(), EmptySnafu { path: &self.path });
        let text = std::fs::read(&path).context(IoSnafu { what: "read", path: &path })?;
        // The format first: a file of another format may have other fields.
        let Format { format, schema } =
            serde_json::from_slice(&text).context(DamagedSnafu { path: &path })?;
        let form = format.context(PreReleaseSnafu { path: &self.path })?;
        ensure!(form == FORMAT, FormSnafu { path, form, expected: FORMAT });
        ensure!(schema == Some(SCHEMA), PreReleaseSnafu { path: &self.path });
        serde_json::from_slice(&text).context(DamagedSnafu { path })
    }

    /// Returns the file of the Raft log, which a node that ran before must have.
    pub fn log_file(&self) -> Result<PathBuf, FolderError> {
        let path = self.path.join("log.redb");
        let had_log = self.identity()?.has_log;
        // An empty file would become a new log.
        let is_there = std::fs::metadata(&path).is_ok_and(|file| file.len() > 0);
        ensure!(is_there || !had_log, LostSnafu { path });
        Ok(path)
    }

    /// Opens the Raft log; a node that never ran gets a new one. Refused if the node was to be restored from a backup,
    /// and that did not come to its end.
    pub fn open_log(&self) -> Result<Log, NodeError> {
        ensure!(!self.identity()?.is_restoring, HalfRestoredSnafu { path: &self.path });
        self.open_log_to_restore()
    }

    /// Opens the Raft log as [`Self::open_log`], for the one who restores the node.
    pub fn open_log_to_restore(&self) -> Result<Log, NodeError> {
        let mut identity = self.identity()?;
        let log = Log::open(self.log_file()?, identity.store())?;
        if !identity.has_log {
            identity.has_log = true;
            self.save(&identity)?;
        }
        Ok(log)
    }

    /// Returns the folder's secret key, made at the first use.
    pub fn secret(&self) -> Result<Secret, FolderError> {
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

impl Drop for Folder {
    fn drop(&mut self) {
        if self.is_occupied() || self.is_kept.load(Ordering::Relaxed) {
            return;
        }
        for path in &self.made {
            // What is not there needs no removal, and a folder with files of others stays.
            let _ = match path.is_dir() {
                true => std::fs::remove_dir(path),
                false => std::fs::remove_file(path),
            };
        }
    }
}

/// Lets a file that is made be read and written by its owner alone.
fn private(options: &mut OpenOptions) -> &mut OpenOptions {
    options.write(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(options, 0o600);
    options
}

/// Reads a secret key file, or makes one that only its owner may read.
pub fn secret_file(path: &Path) -> Result<Secret, FolderError> {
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

/// Returns the folder of a shard's replica in the data folder of a node.
pub fn shard_folder(data: &Path, shard: ShardId) -> PathBuf {
    match shard {
        ShardId::SYSTEM => data.join("system"),
        shard => data.join(format!("shard-{}", shard.get())),
    }
}

/// Removes a file, durably, if there is one.
pub fn remove_file(path: &Path) -> Result<(), FolderError> {
    let removed = match std::fs::remove_file(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    };
    let removed = removed.and_then(|()| File::open(folder_of(path))?.sync_all());
    removed.context(IoSnafu { what: "remove", path })
}

/// Replaces a file whole: readers see the old or the new one, also after a power failure.
pub fn replace(path: &Path, bytes: &[u8]) -> Result<(), FolderError> {
    let temporary = path.with_extension("new");
    let write = || {
        let mut file = private(OpenOptions::new().create(true).truncate(true)).open(&temporary)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        std::fs::rename(&temporary, path)?;
        File::open(folder_of(path))?.sync_all()
    };
    write().context(IoSnafu { what: "write", path })
}
