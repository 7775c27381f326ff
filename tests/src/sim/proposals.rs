//! Holds back and replays the entries that nodes propose on each other's shards.
//!
//! A node's proposals on the shards that it leads do not use the network, and are not affected.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use aspen_core::entry::Command;
use aspen_core::ids::ShardId;
use aspen_net::{BoxFuture, Purpose};
use bytes::Bytes;
use madsim::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Selects proposals by their shard and their command.
pub type Filter = fn(ShardId, &Command) -> bool;

/// Sends a request again, to the node with this number.
pub type Resend = Arc<dyn Fn(u8) -> BoxFuture<()> + Send + Sync>;

/// The proposals of all nodes.
#[derive(Default)]
pub struct Proposals(Mutex<State>);

#[derive(Default)]
struct State {
    filter: Option<Filter>,
    has_held: bool,
    /// The steps of all reshards, in the order in which they were sent.
    steps: Vec<Resend>,
}

impl Proposals {
    /// Holds back the selected proposals, and releases all others.
    pub fn hold(&self, filter: Option<Filter>) {
        let mut state = self.lock();
        state.filter = filter;
        state.has_held = false;
    }

    /// Waits until the current filter has held a proposal.
    pub async fn await_held(&self) {
        let started = Instant::now();
        while !self.lock().has_held {
            assert!(started.elapsed().as_secs() < 60, "liveness: a step is never proposed");
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the reshard steps that have been sent, oldest first.
    pub fn steps(&self) -> Vec<Resend> {
        self.lock().steps.clone()
    }

    /// Waits while a request is held. Returns false if that outlasts its deadline.
    pub async fn pass(
        &self,
        purpose: Purpose,
        body: &Bytes,
        deadline: Duration,
        resend: impl FnOnce() -> Resend,
    ) -> bool {
        let proposed = (purpose == Purpose::Data).then(|| aspen_node::proposed_command(body));
        let Some((shard, command)) = proposed.flatten() else { return true };
        let started = Instant::now();
        while self.lock().filter.is_some_and(|is_held| is_held(shard, &command)) {
            self.lock().has_held = true;
            if started.elapsed() >= deadline {
                return false;
            }
            sleep(POLL_INTERVAL).await;
        }
        if matches!(command, Command::Reshard(..)) {
            self.lock().steps.push(resend());
        }
        true
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
