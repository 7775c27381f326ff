//! The most recent requests to hash a shard's state, and their progress.
//!
//! Guarantees bounded memory by evicting the oldest request. Out of scope: hashing
//! (`apply/verifier.rs`).

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use aspen_core::ids::LogIndex;
use aspen_core::limits::VERIFICATIONS_MAX;
use aspen_core::state::{Header, Resident, Verification};

use super::read_transaction::ReadTransaction;
use crate::sync::lock;

/// A request to hash the state.
pub struct RequestedVerification {
    index: LogIndex,
    progress: Mutex<Verification>,
    /// The state to hash, until the verifier takes it.
    task: Mutex<Option<VerificationTask>>,
    /// True while a client may still ask for the result.
    is_wanted: AtomicBool,
}

/// A state as of one entry, to be hashed.
pub struct VerificationTask {
    pub transaction: ReadTransaction,
    pub resident: Resident,
    pub header: Header,
}

/// The most recent verification requests.
#[derive(Default)]
pub struct Verifications(Mutex<VecDeque<Arc<RequestedVerification>>>);

impl RequestedVerification {
    /// Supplies the state that the verifier is to hash.
    pub fn give(&self, task: VerificationTask) {
        *lock(&self.task) = Some(task);
    }

    /// Records the hashing progress.
    pub fn set(&self, progress: Verification) {
        *lock(&self.progress) = progress;
    }

    /// Returns true while a client may still ask for the result.
    pub fn is_wanted(&self) -> bool {
        self.is_wanted.load(Ordering::Relaxed)
    }
}

impl Verifications {
    /// Registers a request to hash the state as of entry `index`. `keys` is the number of keys in
    /// that state. Evicts the oldest request if necessary.
    pub fn begin(&self, index: LogIndex, keys: u64) -> Arc<RequestedVerification> {
        let progress = Mutex::new(Verification::Running { keys: 0, of: keys });
        let (task, is_wanted) = (Mutex::default(), AtomicBool::new(true));
        let begun = Arc::new(RequestedVerification { index, progress, task, is_wanted });
        let mut all = lock(&self.0);
        all.push_back(begun.clone());
        if all.len() > VERIFICATIONS_MAX
            && let Some(oldest) = all.pop_front()
        {
            oldest.is_wanted.store(false, Ordering::Relaxed);
        }
        begun
    }

    /// Returns the progress of the verification at an entry, if the request is known.
    pub fn find(&self, index: LogIndex) -> Option<Verification> {
        let all = lock(&self.0);
        let found = all.iter().find(|verification| verification.index == index)?;
        Some(lock(&found.progress).clone())
    }

    /// Abandons all requests, because no client will poll for them again.
    pub fn abort(&self) {
        lock(&self.0).drain(..).for_each(|one| one.is_wanted.store(false, Ordering::Relaxed));
    }

    /// Returns the oldest request that has not been started.
    pub fn next(&self) -> Option<(Arc<RequestedVerification>, VerificationTask)> {
        let all = lock(&self.0);
        all.iter().find_map(|one| Some((one.clone(), lock(&one.task).take()?)))
    }
}
