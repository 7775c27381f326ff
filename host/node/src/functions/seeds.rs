//! [`Seeds`]: the random seeds of calls.
//!
//! Guarantees that a node gives every attempt of a call the same seed. Otherwise, a random branch
//! that is preempted or conflicts more often than the others would commit less often than it is
//! drawn.

use std::hash::{DefaultHasher, Hash, Hasher};

use aspen_core::function::Call;
use aspen_core::ids::{RequestId, ShardId};
use aspen_core::state::TimerRun;

/// A secret from which seeds are derived with SipHash, so that one seed does not reveal the next.
pub struct Seeds(u128);

impl Seeds {
    pub fn random() -> Self {
        Self(rand::random())
    }

    /// Returns the seed of a client's call. `shard` is the shard of its session.
    pub fn of_call(&self, shard: ShardId, request: RequestId, call: &Call) -> u64 {
        // A client must not be able to probe a seed by sending another call with the same ID.
        self.derive((
            shard,
            request.session,
            request.sequence,
            &call.component,
            &call.function,
            &call.args,
        ))
    }

    /// Returns the seed of a timer's run.
    pub fn of_timer(&self, run: &TimerRun) -> u64 {
        self.derive((run.key.as_bytes(), run.revision))
    }

    fn derive(&self, identity: impl Hash) -> u64 {
        let mut hasher = DefaultHasher::new();
        (self.0, identity).hash(&mut hasher);
        hasher.finish()
    }
}
