//! [`Series`]: the successive evaluations of one live query on one node.
//!
//! Guarantees that evaluations do not overlap, so that each sees a state at least as recent as the
//! previous one did, and that an invalidation wakes only one poll. The others wake if the result
//! changes. Out of scope: running the function (`queries.rs`).

use std::sync::Arc;
use std::time::Duration;

use aspen_core::entry::QueryReply;
use aspen_core::ids::{ComponentRef, ProfileId, ShardId};
use aspen_core::sync::{Mutex, MutexGuard};
use aspen_core::view::Alias;
use aspen_net::PoolSlot;
use aspen_protocol::{ErrorReply, LiveCursor};
use tokio::sync::{Mutex as AsyncMutex, MutexGuard as AsyncGuard, Notify};
use tokio::time::{Instant, sleep};

use crate::live::follower::{Registration, Staleness};
use crate::replica::failed;
use crate::replication::{LocalNode, local_leader};

/// One live query, shared by all its polls.
pub struct Series {
    pub id: u64,
    /// True if the series belongs to one caller.
    pub is_private: bool,
    pub staleness: Arc<Staleness>,
    /// Held while the function runs.
    pub evaluating: AsyncMutex<()>,
    /// Notified when the result changes or turns out to depend on the caller.
    pub changed: Notify,
    /// Held by the poll that will handle the next invalidation.
    running: AsyncMutex<()>,
    state: Mutex<State>,
}

#[derive(Default)]
pub struct State {
    /// The number of evaluations that have started.
    pub started: u64,
    pub latest: Option<Evaluation>,
    /// True if the function read the caller, so that each caller needs a private series.
    pub is_split: bool,
    /// When a sweep first found the series without a poll.
    pub idle_since: Option<Instant>,
    /// The memory of the latest evaluation, charged to the principal that ran it.
    pub slots: Vec<PoolSlot>,
}

/// A result, and the conditions under which it stays valid.
pub struct Evaluation {
    pub number: u64,
    pub reply: QueryReply,
    pub digest: [u8; 32],
    pub component: (ShardId, ComponentRef),
    /// The deployment before the function ran.
    pub deployment: Deployment,
    pub expires: Option<Instant>,
    pub _registrations: Vec<Registration>,
}

/// The state that selects a query's code. The change log does not cover it.
#[derive(PartialEq)]
pub struct Deployment {
    pub exists: bool,
    alias: Option<Arc<Alias>>,
    profile: ProfileId,
}

impl Series {
    pub fn new(is_private: bool) -> Series {
        let (staleness, evaluating, changed, running, state) = Default::default();
        Series { id: rand::random(), is_private, staleness, evaluating, changed, running, state }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Returns the number of the latest evaluation, or 0 if there is none.
    pub fn number(&self) -> u64 {
        self.state().latest.as_ref().map_or(0, |latest| latest.number)
    }

    /// Waits up to `wait` for a result other than `seen`. If it is this poll's turn to run the
    /// function, returns the number of the stale evaluation and a guard to hold meanwhile.
    pub async fn wait(
        &self,
        seen: &LiveCursor,
        wait: Duration,
    ) -> Option<(u64, AsyncGuard<'_, ()>)> {
        let changed = self.changed.notified();
        self.state().latest.as_ref().filter(|latest| latest.digest == seen.digest)?;
        let invalidated = async {
            let running = self.running.lock().await;
            loop {
                let advanced = self.staleness.advanced.notified();
                let number = self.number();
                if self.staleness.covers(number) {
                    return (number, running);
                }
                advanced.await;
            }
        };
        tokio::select! {
            biased;
            () = changed => None,
            running = invalidated => Some(running),
            () = sleep(wait) => None,
        }
    }

    pub fn publish(&self, evaluation: Evaluation) {
        let digest = evaluation.digest;
        let previous = self.state().latest.replace(evaluation);
        if previous.is_some_and(|previous| previous.digest != digest) {
            self.changed.notify_waiters();
        }
    }

    /// Sends all polls to private series.
    pub fn split(&self) {
        *self.state() = State { is_split: true, ..State::default() };
        self.changed.notify_waiters();
    }
}

impl Deployment {
    /// Reads the deployment. Fails unless this node can serve live queries for the shard.
    pub async fn read(
        node: &LocalNode,
        (shard, component): &(ShardId, ComponentRef),
    ) -> Result<Deployment, ErrorReply> {
        if node.is_stopping() {
            return Err(ErrorReply::Unavailable { reason: "the node is shutting down".into() });
        }
        let replica = local_leader(node, *shard)?;
        if !replica.reader.status().change_log.retention.is_on() {
            return Err(ErrorReply::Compacted { shard: *shard, horizon: None });
        }
        let component = component.clone();
        let found = replica.reader.fetch(move |view, header| {
            let (alias, is_stored) = match &component {
                ComponentRef::Name(name) => (view.components().alias(name)?, false),
                ComponentRef::Hash(hash) => (None, view.components().has_component(hash)?),
            };
            Ok(Deployment { exists: is_stored || alias.is_some(), alias, profile: header.profile })
        });
        found.await.map_err(failed)
    }
}
