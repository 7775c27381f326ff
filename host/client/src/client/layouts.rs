//! Rerouting after the cluster's shard count has changed.
//!
//! An operation routes all of its requests by one layout, to which its client handle is *pinned*.
//! If a shard rejects that layout, the operation starts again with the current one. Guarantees that
//! a write is rerouted only if its shard has not received it, or has recorded that it will never
//! be applied there.

use std::time::Duration;

use aspen_core::ids::{LayoutId, Revision, Timestamp};
use aspen_core::placement::{ShardLayout, ShardRouter};
use tokio::time::{Instant, sleep};

use crate::client::Client;
use crate::error::Error;

/// The pause before asking another node for a layout that the last one did not have yet.
const PAUSE: Duration = Duration::from_millis(10);

/// Counts the restarts of one operation.
#[derive(Default)]
pub(crate) struct Reroutes {
    /// The latest known layout, and when the operation was first rerouted by it.
    since: Option<(LayoutId, Instant)>,
    /// True if an abandoned attempt has had an effect.
    is_partial: bool,
}

impl Reroutes {
    /// Returns true if the operation of `client` must start again because of `error`. The owner of
    /// a pinned client does that itself.
    pub fn retries(&mut self, client: &Client, error: &Error) -> bool {
        if !error.is_resharded() || client.pinned.is_some() {
            return false;
        }
        self.is_partial |= error.is_partial();
        let layout = client.router().layout();
        self.since.take_if(|(known, _)| *known != layout);
        self.since.get_or_insert((layout, Instant::now())).1.elapsed() < client.link().timeout()
    }
}

impl Client {
    /// Returns the router that maps keys to shards. It changes when the client learns of a reshard.
    pub fn router(&self) -> ShardRouter {
        self.pinned.unwrap_or_else(|| self.link().router())
    }

    /// Returns a client on the same connection that keeps the current [`Self::router`]. After a
    /// reshard, its requests fail with an error for which [`Error::is_resharded`] is true. Use it
    /// for work that visits the shards one by one.
    #[must_use]
    pub fn pinned(&self) -> Client {
        Client { pinned: Some(self.router()), ..self.clone() }
    }

    /// Runs `attempt` with a [pinned](Self::pinned) client, and again after each reshard that
    /// interrupts it.
    pub async fn rerouting<T, F: Future<Output = Result<T, Error>>>(
        &self,
        mut attempt: impl FnMut(Client) -> F,
    ) -> Result<T, Error> {
        let mut reroutes = Reroutes::default();
        loop {
            match attempt(self.pinned()).await {
                Err(error) if reroutes.retries(self, &error) => {}
                result => return result.map_err(|error| error.partial_if(reroutes.is_partial)),
            }
        }
    }

    /// Returns a client for reading the change logs of a given layout.
    pub(crate) fn pinned_to(&self, layout: &ShardLayout) -> Client {
        Client { pinned: Some(layout.router), ..self.clone() }
    }

    /// Returns the known layouts, oldest first.
    pub fn layouts(&self) -> Vec<ShardLayout> {
        self.link().layouts()
    }

    /// Returns the latest known layout that began at or before `revision`.
    pub(crate) fn layout_at_revision(&self, revision: Revision) -> ShardLayout {
        self.layouts().into_iter().rfind(|it| it.revision <= revision).unwrap_or_default()
    }

    /// Returns the latest known layout that began at or before `time`.
    pub(crate) fn layout_at_time(&self, time: Timestamp) -> ShardLayout {
        self.layouts().into_iter().rfind(|it| it.time <= time).unwrap_or_default()
    }

    /// Learns the layout that `error` reports, if it rejects the layout `used`. Returns the error,
    /// or the reason that the layout is unavailable.
    pub(crate) async fn learn_layout(&self, used: LayoutId, error: Error) -> Error {
        let Some(current) = error.current_layout() else { return error };
        let link = self.link();
        let started = Instant::now();
        // Either the shard is behind, or the position of a watch belongs to a later layout.
        if current <= used {
            sleep(PAUSE).await;
            link.rotate();
            return link.cluster().await.err().unwrap_or(error);
        }
        let _guard = link.layout_lookup.lock().await;
        while link.router().layout() < current {
            if started.elapsed() >= link.timeout() {
                return Error::timed_out(link.timeout(), &format!("no node has shard {current}"));
            }
            if let Err(unavailable) = link.cluster().await {
                return unavailable;
            }
            if link.router().layout() < current {
                link.rotate();
                sleep(PAUSE).await;
            }
        }
        error
    }
}
