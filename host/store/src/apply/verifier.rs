//! Hashes a shard's entire state as of one entry, concurrently with apply.
//!
//! ```text
//! apply      ... entries, Verify | view, copy of the resident parts | entries ...
//! verifier                         ----- reads the whole view and hashes it ----- result
//! ```
//!
//! The resident parts are those held entirely in memory, such as sessions, leases and locks.
//! Guarantees that the hash covers exactly the state after the entry, read through a separate
//! connection to bypass cached pages. A corrupt page stops the replica, as it would while applying
//! an entry. Copying the resident parts blocks apply for a few milliseconds, or a few hundred
//! milliseconds with the maximum number of leases. Their rows on disk lag behind memory and are not
//! loaded until the next startup, so only the page checksums are verified. Likewise, only the
//! checksums of the change log's blocks are verified. Out of scope: comparing hashes
//! (`aspen-client`).

use std::sync::Arc;

use aspen_core::ids::{LogIndex, Revision};
use aspen_core::state::{State, Verification, hash_state};
use aspen_core::view::HostError;
use tokio::sync::mpsc;

use crate::buffer::BufferedState;
use crate::error::chain;
use crate::replica::{Shared, VerificationTask};
use crate::runtime::{Pool, Worker, using_disk};
use crate::state::{ResidentStore, read_changes, to_io_error};

/// A worker that hashes states one at a time. Started on first use.
#[derive(Default)]
pub struct Verifier {
    // Drop order matters: dropping the senders stops the worker, which is then joined.
    wake: Option<mpsc::Sender<()>>,
    worker: Option<Worker>,
}

impl Verifier {
    /// Pins the state between batches and starts hashing it. A failure is reported as the result of
    /// the verification.
    pub fn hash(&mut self, shared: &Arc<Shared>, state: &BufferedState, index: LogIndex) {
        let started = shared.begin_dedicated_read().map_err(|fault| chain(&fault));
        let started = started.and_then(|transaction| {
            let resident = state.resident().clone();
            let header = state.header();
            shared.verifications.give(index, VerificationTask { transaction, resident, header });
            self.wake(shared).map_err(|error| format!("cannot start a worker: {error}"))
        });
        if let Err(reason) = started {
            shared.verifications.set(index, Verification::Failed { reason });
        }
    }

    fn wake(&mut self, shared: &Arc<Shared>) -> std::io::Result<()> {
        if self.wake.is_none() {
            let (wake, woken) = mpsc::channel(1);
            self.worker = Some(Pool::Background.spawn(work(shared.clone(), woken))?);
            self.wake = Some(wake);
        }
        // A full channel means that a wakeup is already pending.
        let _: Option<Result<(), _>> = self.wake.as_ref().map(|wake| wake.try_send(()));
        Ok(())
    }

    /// Stops the worker. The caller must cancel its work first (`Verifications::abort`).
    pub async fn stop(self) {
        drop(self.wake);
        if let Some(worker) = self.worker {
            worker.join().await;
        }
    }
}

async fn work(shared: Arc<Shared>, mut woken: mpsc::Receiver<()>) {
    while let Some(()) = woken.recv().await {
        while let Some((index, task)) = shared.verifications.next() {
            // `verify` releases the state before the result is published, because the client may
            // close the state as soon as it sees the result.
            let result = using_disk(true, || verify(task, &shared, index));
            let Some(result) = result.transpose() else { continue };
            let result = result.unwrap_or_else(|fault| {
                let reason = format!("verifying: {}", chain(&fault));
                shared.fail(&to_io_error("verifying: ", &fault));
                Verification::Failed { reason }
            });
            shared.verifications.set(index, result);
        }
    }
}

/// Hashes a state, recounts quota usage and checks the change log. Returns `None` if the result is
/// no longer needed.
fn verify(
    task: VerificationTask,
    shared: &Shared,
    index: LogIndex,
) -> Result<Option<Verification>, HostError> {
    let VerificationTask { transaction, resident, header } = &task;
    let requests = &shared.verifications;
    let of = header.keys;
    let continues = |keys| requests.set(index, Verification::Running { keys, of });
    let is_wanted = || requests.find(index).is_some();
    let view = transaction.view();
    let Some(hash) = hash_state(&view, resident, header, &continues)? else { return Ok(None) };
    let stored = ResidentStore::load(transaction.db());
    stored.map_err(|error| HostError::new("loading the memory-resident state", error))?;
    let miscounted = resident.quotas.first_miscounted(&view, &is_wanted)?;
    let miscounted = miscounted.map(|quota| quota.prefix.to_string());
    drop(task);
    // Reading the change log on disk verifies each block.
    let _all = shared.snapshots.pins().pin_all();
    let spilled = shared.live.lock().spilled.clone();
    let transaction = shared.begin_dedicated_read()?;
    read_changes(transaction.db(), &shared.dir, &spilled, Revision::new(0), &mut |_| is_wanted())
        .map_err(|error| HostError::new("reading the change log", error))?;
    // Keep the replica running even if a quota usage count is wrong. All replicas may have the same
    // wrong count, and the data itself is intact.
    let Some(prefix) = miscounted else { return Ok(Some(Verification::Done(hash))) };
    let reason =
        format!("usage count for quota {prefix} is incorrect; remove the quota and set it again");
    Ok(Some(Verification::Failed { reason }))
}
