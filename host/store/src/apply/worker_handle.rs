//! The handle to a shard's apply worker.
//!
//! Guarantees that dropping the last handle stops the worker and, in production, joins it. A
//! snapshot awaiting confirmation does not hold a handle.

use std::io;
use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};

use crate::replica::{ApplyRequest, Shared};
use crate::runtime::Worker;

/// A handle to a running apply worker.
pub struct WorkerHandle {
    // Drop order matters: dropping the senders stops the worker, which is then joined.
    requests: mpsc::Sender<ApplyRequest>,
    _worker: Worker,
    pub shared: Arc<Shared>,
}

impl Drop for WorkerHandle {
    fn drop(&mut self) {
        // Wake any snapshot that is waiting for confirmation, so that it detects that the worker
        // has stopped.
        self.shared.confirmation.confirm(u64::MAX);
    }
}

impl WorkerHandle {
    /// Creates a handle to `worker`, which receives `requests`.
    pub fn new(requests: mpsc::Sender<ApplyRequest>, worker: Worker, shared: Arc<Shared>) -> Self {
        Self { requests, _worker: worker, shared }
    }

    /// Sends a request and waits for completion. If the worker has exited, it must have panicked,
    /// and this is recorded like any other failure.
    pub async fn request<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<T>) -> ApplyRequest,
    ) -> io::Result<T> {
        let (done, response) = oneshot::channel();
        let sent = self.requests.send(request(done)).await;
        if sent.is_ok()
            && let Ok(response) = response.await
        {
            return Ok(response);
        }
        let failed = || "the apply worker panicked".to_string();
        let failed = self.shared.live.lock().status.failed.get_or_insert_with(failed).clone();
        Err(io::Error::other(failed))
    }
}
