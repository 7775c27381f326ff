//! Requests to the apply worker of a shard.

use openraft::storage::EntryResponder;
use tokio::sync::oneshot;

use crate::buffer::BufferedState;
use crate::snapshot::Snapshot;
use crate::sync::CompletionSender;
use crate::types::{LogId, StoredMembership, TypeConfig};

/// Work for the apply worker.
pub enum ApplyRequest {
    /// Applies entries and replies to their proposers.
    Apply { entries: Vec<EntryResponder<TypeConfig>>, done: CompletionSender },
    /// Flushes all applied entries to the state file.
    Flush { done: CompletionSender },
    /// Reclaims disk space, unless the file is busy.
    Vacuum { done: CompletionSender },
    /// Replaces the state with a snapshot.
    Install { snapshot: Snapshot, done: CompletionSender },
    /// Inspects the state, including its in-memory parts, between two batches.
    Inspect(Inspection),
    /// Returns the last applied entry and the Raft membership.
    Applied { done: oneshot::Sender<(Option<LogId>, StoredMembership)> },
}

/// A closure that inspects the state and sends its own reply. If it returns a receiver, apply
/// pauses until that resolves. The caller must limit the length of the pause.
pub type Inspection = Box<dyn FnOnce(&BufferedState) -> Option<oneshot::Receiver<()>> + Send>;
