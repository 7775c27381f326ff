//! Helpers for locking and for signaling completion to another task.

use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;

/// Reports a request's result to its sender.
pub type CompletionSender = oneshot::Sender<io::Result<()>>;

/// Locks a mutex, ignoring poisoning. This is safe because a panic in the thread that held the lock
/// already stops the replica.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
