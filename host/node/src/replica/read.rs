//! Waits until a replica's state is fresh enough for a read.
//!
//! Guarantees that a read after [`Replica::ready`] sees every write acknowledged before the call
//! or, for a stale read, a state within its staleness bound. Staleness is measured on the local
//! clock, so clock skew does not matter.

use std::sync::atomic::Ordering;
use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::cross_shard::Fetch;
use aspen_core::ids::NodeId;
use aspen_core::state::Header;
use aspen_core::view::{HostError, View};
use aspen_protocol::Consistency;
use aspen_store::{LogId, TypeConfig, Vote};
use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::linearizable_read::Linearizer;
use tokio::time::Instant;

use crate::limits::READ_WAIT;
use crate::replica::error::ReplicaError;
use crate::replica::parts::Replica;

impl Replica {
    /// Waits until the state is as fresh as `consistency` requires.
    pub async fn ready(&self, consistency: Consistency) -> Result<(), ReplicaError> {
        let started = Instant::now();
        let ready = async {
            match consistency {
                Consistency::Linearizable => match self.read_by_lease().await {
                    Some(linearizer) => {
                        self.await_applied(linearizer).await?;
                        self.reads_by_lease.fetch_add(1, Ordering::Relaxed);
                    }
                    None => self.linearize().await?,
                },
                Consistency::Stale { max_age_ms } if self.is_fresh(started, max_age_ms) => {
                    return Ok(());
                }
                Consistency::Stale { .. } => Box::pin(self.catch_up()).await?,
            }
            self.set_fresh(started);
            Ok(())
        };
        let ready = tokio::time::timeout(READ_WAIT, ready).await;
        let ready = ready.unwrap_or(Err(ReplicaError::NoQuorum));
        self.unless_failed(match (ready, consistency) {
            (
                Err(ReplicaError::NoQuorum | ReplicaError::NotLeader(_)),
                Consistency::Stale { max_age_ms },
            ) => Err(ReplicaError::TooOld { max_age_ms }),
            (ready, _) => ready,
        })
    }

    /// Serves `fetch` from the current state with `read`, which may run twice. Keys that are not
    /// in memory are read concurrently.
    pub async fn fetch<R: Send + 'static>(
        &self,
        fetch: &Fetch,
        read: impl Fn(&Fetch, &dyn View, Header) -> Result<R, HostError> + Send + Sync + 'static,
    ) -> Result<R, HostError> {
        let owned = fetch.clone();
        let read = move |view: &dyn View, header: Header| read(&owned, view, header);
        match fetch {
            Fetch::Keys(keys) => self.reader.fetch_keys(keys, read).await,
            Fetch::Page { .. } => self.reader.fetch(read).await,
        }
    }

    /// Returns a time within the last `age_max` at which this replica was up to date.
    pub async fn up_to_date_at(&self, age_max: Duration) -> Result<Instant, ReplicaError> {
        let now = Instant::now();
        if let Some(age) = self.age(now).filter(|age| *age < age_max) {
            return Ok(now.checked_sub(age).unwrap_or(now));
        }
        self.ready(Consistency::Stale { max_age_ms: 0 }).await.map(|()| now)
    }

    /// Waits up to `limit` for `index` to be applied, then marks the replica as up to date as of
    /// `as_of`.
    pub async fn mark_fresh(&self, index: u64, as_of: Instant, limit: Duration) {
        let wait = self.raft.wait(Some(limit));
        if wait.applied_index_at_least(Some(index), "freshness").await.is_ok() {
            self.set_fresh(as_of);
        }
    }

    fn set_fresh(&self, as_of: Instant) {
        let mut fresh = self.fresh.lock();
        *fresh = (*fresh).max(Some(as_of));
    }

    /// Replaces a result with an error if the replica has failed in the meantime.
    pub fn unless_failed<T>(&self, result: Result<T, ReplicaError>) -> Result<T, ReplicaError> {
        match self.reader.failed() {
            Some(reason) => Err(ReplicaError::Stopped(reason)),
            None => result,
        }
    }

    /// Returns true if this replica was up to date at most `max_age_ms` before `now`.
    fn is_fresh(&self, now: Instant, max_age_ms: u64) -> bool {
        // After a restart, staleness is unknown until a leader responds, so only reads with no
        // staleness bound can be served.
        max_age_ms == u64::MAX
            || self.age(now).is_some_and(|age| age <= Duration::from_millis(max_age_ms))
    }

    /// Returns the time since this replica was up to date, or `None` if it never was or has
    /// stopped.
    fn age(&self, now: Instant) -> Option<Duration> {
        let fresh = *self.fresh.lock();
        let noted = fresh.map(|fresh| now.saturating_duration_since(fresh));
        // A leader can determine its freshness locally.
        let applied = self.reader.status().applied.map(|log_id| log_id.index);
        let own = self.confirmed().filter(|(index, _)| applied >= Some(*index)).map(|(_, ago)| ago);
        let age = noted.into_iter().chain(own).min();
        // A stopped replica must stop serving reads immediately, even if it is still within the
        // staleness bound.
        let is_running = self.raft.metrics().borrow_watched().running_state.is_ok();
        age.filter(|_| is_running)
    }

    /// Waits until a read of the state sees every write acknowledged before this was called.
    pub(super) async fn linearize(&self) -> Result<(), ReplicaError> {
        if is_injected(Bug::StaleRead) && self.leader() == Some(NodeId::new(*self.raft.node_id())) {
            return Ok(());
        }
        // A write is acknowledged only once readers see it. So after one read has waited for the
        // entries of earlier terms and processes, a group's only member is always up to date.
        let sole = self.vote_as_sole_member();
        if sole.is_some() && sole == *self.linearized.lock() {
            return Ok(());
        }
        let linearizer = self.read_rounds.share(|| self.read_round()).await?;
        self.await_applied(linearizer).await?;
        *self.linearized.lock() = sole;
        Ok(())
    }

    async fn await_applied(&self, linearizer: Linearizer<TypeConfig>) -> Result<(), ReplicaError> {
        if self.reader.applied() < linearizer.read_log_id().index() {
            let ready = Box::pin(linearizer.await_ready(&self.raft)).await;
            ready.map_err(|fatal| ReplicaError::Stopped(fatal.to_string()))?;
        }
        Ok(())
    }

    /// Returns this replica's vote if it leads a group without other voters or learners.
    ///
    /// The metrics may be one membership change behind. Another node can lead only after it has
    /// been added as a learner and then as a voter.
    fn vote_as_sole_member(&self) -> Option<Vote> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let is_alone = metrics.membership_config.nodes().count() == 1;
        (is_alone && metrics.state.is_leader()).then_some(metrics.vote)
    }

    /// Returns the index that a follower must apply before a linearizable read.
    pub async fn read_index(&self) -> Result<u64, ReplicaError> {
        Ok(self.read_rounds.share(|| self.read_round()).await?.read_log_id().index())
    }

    /// Like [`Self::linearizer`], but takes one round trip even if other rounds are in flight.
    /// Raft's own confirmation waits for the previous heartbeat and for the followers' disks.
    async fn read_round(&self) -> Result<Linearizer<TypeConfig>, ReplicaError> {
        // The lease only makes Raft return the position at once. The read does not rely on it.
        if let Some(linearizer) = self.read_position(Bug::ConfirmOldLeader).await
            && self.is_confirmed(*linearizer.read_log_id().log_id()).await
        {
            return Ok(linearizer);
        }
        // Raft retries lost messages and discovers a new leader.
        self.linearizer().await
    }

    /// Returns the log position that a read must wait for. Call only on the leader.
    async fn linearizer(&self) -> Result<Linearizer<TypeConfig>, ReplicaError> {
        Ok(self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await?)
    }

    /// Confirms that this replica was the leader at some point during the call. Returns an entry
    /// from its term that covers every write acknowledged before the call.
    pub async fn leads(&self) -> Result<LogId, ReplicaError> {
        Ok(*self.linearizer().await?.read_log_id().log_id())
    }

    /// Like [`Self::leads`], but also waits for that entry to be applied locally.
    pub async fn confirm_and_apply(&self) -> Result<LogId, ReplicaError> {
        let has_all = Box::pin(async {
            let linearizer = self.linearizer().await?;
            let at = *linearizer.read_log_id().log_id();
            let ready = linearizer.await_ready(&self.raft).await;
            ready.map(|_| at).map_err(|fatal| ReplicaError::Stopped(fatal.to_string()))
        });
        let has_all = tokio::time::timeout(READ_WAIT, has_all).await;
        self.unless_failed(has_all.unwrap_or(Err(ReplicaError::NoQuorum)))
    }

    /// Like [`Self::linearize`], but also works on a follower.
    async fn catch_up(&self) -> Result<(), ReplicaError> {
        let me = NodeId::new(*self.raft.node_id());
        let index = match self.leader_address() {
            Some((leader, _)) if leader == me => return self.linearize().await,
            Some((_, address)) => self.net.peer(&address).read_index(READ_WAIT).await,
            None => None,
        };
        let index = index.ok_or(ReplicaError::NoQuorum)?;
        let wait = self.raft.wait(Some(READ_WAIT));
        let applied = wait.applied_index_at_least(Some(index), "a read").await;
        applied.map(|_| ()).map_err(|_| ReplicaError::NoQuorum)
    }
}
