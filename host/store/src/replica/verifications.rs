//! The most recent requests to hash a shard's state, and their progress.
//!
//! Guarantees bounded memory by evicting the oldest request. Out of scope: hashing
//! (`apply/verifier.rs`).

use std::collections::VecDeque;

use aspen_core::ids::LogIndex;
use aspen_core::limits::VERIFICATIONS_MAX;
use aspen_core::state::{Header, Resident, Verification};
use aspen_core::sync::Mutex;

use super::read_transaction::ReadTransaction;

/// A request to hash the state.
struct RequestedVerification {
    index: LogIndex,
    progress: Verification,
    /// The state to hash, until the verifier takes it.
    task: Option<VerificationTask>,
}

/// A state as of one entry, to be hashed.
pub struct VerificationTask {
    pub transaction: ReadTransaction,
    pub resident: Resident,
    pub header: Header,
}

/// The most recent verification requests.
#[derive(Default)]
pub struct Verifications(Mutex<VecDeque<RequestedVerification>>);

impl Verifications {
    /// Registers a request to hash the state as of entry `index`. `keys` is the number of keys in
    /// that state. Evicts the oldest request if necessary.
    pub fn begin(&self, index: LogIndex, keys: u64) {
        let progress = Verification::Running { keys: 0, of: keys };
        let mut all = self.0.lock();
        all.push_back(RequestedVerification { index, progress, task: None });
        if all.len() > VERIFICATIONS_MAX {
            all.pop_front();
        }
    }

    /// Supplies the state that the verifier is to hash.
    pub fn give(&self, index: LogIndex, task: VerificationTask) {
        self.with(index, |request| request.task = Some(task));
    }

    /// Records the hashing progress. Returns false if the request has been evicted or abandoned.
    pub fn set(&self, index: LogIndex, progress: Verification) -> bool {
        self.with(index, |request| request.progress = progress).is_some()
    }

    /// Returns the progress of the verification at an entry, if the request is known.
    pub fn find(&self, index: LogIndex) -> Option<Verification> {
        self.with(index, |request| request.progress.clone())
    }

    /// Abandons all requests, because no client will poll for them again.
    pub fn abort(&self) {
        self.0.lock().clear();
    }

    /// Returns the oldest request that has not been started.
    pub fn next(&self) -> Option<(LogIndex, VerificationTask)> {
        self.0.lock().iter_mut().find_map(|request| Some((request.index, request.task.take()?)))
    }

    fn with<T>(&self, at: LogIndex, f: impl FnOnce(&mut RequestedVerification) -> T) -> Option<T> {
        self.0.lock().iter_mut().find(|request| request.index == at).map(f)
    }
}
