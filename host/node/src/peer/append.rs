//! Sends one append or heartbeat to a follower.
//!
//! If a follower's directory was restored from an older copy, the follower may reject an append
//! because it lacks an entry that it had acknowledged. The leader first instructs the follower not
//! to vote for a candidate without that entry. Only then is the conflict passed to Raft, which
//! resumes replication from an earlier entry. Out of scope: when to send (`pipeline.rs`).

use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::ids::NodeId;
use aspen_net::{NetError, Purpose};
use aspen_store::{LogId, ShardLog, TypeConfig, Vote};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{NetworkError, RPCError, Unreachable};
use openraft::raft::StreamAppendError;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{LogIdOptionExt, RaftMetrics};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::limits::{APPEND_WAIT, ROUND_TRIP_MAX};
use crate::peer::client::{PeerReplica, SendError};
use crate::peer::message::{AppendReply, PeerError, PeerMessage};
use crate::peer::pipeline::{Append, Appended, Follower};

/// Round trips added to [`APPEND_WAIT`]: enough to connect and to retransmit a packet twice.
const APPEND_ROUND_TRIPS: u32 = 8;

/// A timer that is late by more than its duration divided by this indicates a process pause.
const PAUSE_DIVISOR: u32 = 4;

/// Raft's metrics. They are set after construction, because the network must be created before the
/// Raft instance.
pub type Metrics = Arc<OnceLock<WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>>>;

/// A member of a group, as seen from the leader.
pub struct RemoteFollower {
    pub id: u64,
    pub replica: PeerReplica,
    pub metrics: Metrics,
    /// The leader's log.
    pub log: ShardLog,
    /// Appends that begin before this index fail, so that Raft can purge the log.
    pub log_floor: watch::Sender<u64>,
    /// [`Purpose::Raft`] for heartbeats, and [`Purpose::Data`] for entries.
    pub purpose: Purpose,
}

impl RemoteFollower {
    /// Waits until an append that begins at `first` must be canceled.
    async fn floor_passes(&self, first: u64, has_entries: bool) {
        let mut floor = self.log_floor.subscribe();
        // A follower below the floor still gets the commit index, unless a purge is waiting.
        if has_entries {
            floor.mark_changed();
        }
        while floor.changed().await.is_ok() && *floor.borrow_and_update() <= first {}
    }
}

impl Follower for RemoteFollower {
    async fn append(&self, request: Append, is_pipelined: bool) -> Appended {
        // Read the last acknowledged entry before sending. If an entry is acknowledged while the
        // request is in flight, a rejection does not prove that the entry was lost.
        let acknowledged = self.acknowledged(&request.vote);
        let previous = request.prev_log_id;
        let timing = self.replica.timing();
        let has_entries = !request.entries.is_empty();
        let wait = timing.allow(APPEND_WAIT, APPEND_ROUND_TRIPS);
        let message = if is_pipelined { PeerMessage::AppendNext } else { PeerMessage::Append };
        let response = if self.purpose == Purpose::Raft {
            heartbeat(self.replica.clone(), message(request)).await?
        } else {
            let sent = self.replica.send(self.purpose, message(request), wait);
            tokio::select! {
                biased;
                () = self.floor_passes(previous.next_index(), has_entries) => {
                    let error = io::Error::other("the follower is too slow and needs a snapshot");
                    return Err(NetworkError::new(&error).into());
                }
                () = async { sleep(wait).await }, if is_injected(Bug::FixedAppendDeadline) => {
                    return Err(NetworkError::new(&std::fmt::Error).into());
                }
                response = sent => response?,
            }
        };
        if matches!(response, Err(StreamAppendError::Conflict(_))) {
            if is_pipelined {
                // This says nothing about the follower's log. The retry is not pipelined.
                return Err(NetworkError::new(&io::Error::other("append out of order")).into());
            }
            if let Some(acknowledged) = acknowledged.filter(|it| previous <= Some(*it)) {
                if is_injected(Bug::IgnoreRollback) {
                    return Err(Unreachable::new(&std::fmt::Error).into());
                }
                let message = PeerMessage::Reverted { acknowledged };
                self.replica.send::<()>(Purpose::Raft, message, wait).await?;
            }
        }
        Ok(response.map_err(Into::into))
    }

    fn round_trip(&self) -> Option<Duration> {
        self.replica.timing().round_trip_to(NodeId::new(self.id))
    }

    fn acknowledged(&self, vote: &Vote) -> Option<LogId> {
        let metrics = self.metrics.get()?.borrow_watched();
        *metrics.replication.as_ref().filter(|_| metrics.vote == *vote)?.get(&self.id)?
    }

    fn purged(&self) -> Option<LogId> {
        self.log.purged()
    }

    async fn entries_after(&self, last: Option<LogId>) {
        let Some(mut metrics) = self.metrics.get().cloned() else { return };
        while metrics.borrow_watched().last_log_index <= last.index() {
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }
}

/// Sends a heartbeat. A late response extends the timeouts; otherwise, a leader whose link has a
/// long queue would conclude that it has lost its quorum.
async fn heartbeat(
    replica: PeerReplica,
    message: PeerMessage,
) -> Result<AppendReply, RPCError<TypeConfig>> {
    let limit = replica.timing().heartbeat();
    let deadline = limit.max(ROUND_TRIP_MAX);
    let due = Instant::now() + limit;
    let peer = replica.clone();
    let mut sent = Box::pin(async move {
        // A dial lasts until a restarting follower is back, so it does not measure the link.
        peer.connect(Purpose::Raft, deadline).await?;
        let started = Instant::now();
        let response = peer.send(Purpose::Raft, message, deadline).await?;
        Ok::<(AppendReply, Duration), SendError>((response, started.elapsed()))
    });
    // Raft sends the next heartbeat only when this one has returned, so waiting here for a lost
    // message would cause an election.
    let elapsed = match timeout(limit, &mut sent).await {
        Ok(finished) => return Ok(finished?.0),
        Err(elapsed) => elapsed,
    };
    // If the timer is late as well, this process was paused, which says nothing about the link.
    let was_paused = due.elapsed() > limit / PAUSE_DIVISOR;
    aspen_store::spawn(async move {
        if let Ok((_, took)) = sent.await
            && took > limit
            && !was_paused
            && !is_injected(Bug::IgnoreLateHeartbeat)
        {
            replica.timing().record_late_heartbeat(took);
        }
    });
    Err(NetworkError::new(&elapsed).into())
}

impl From<SendError> for RPCError<TypeConfig> {
    fn from(error: SendError) -> Self {
        match &error {
            // The peer is reachable, so retry immediately.
            SendError::Net {
                source: NetError::Deadline { .. } | NetError::ConnectionLost { .. },
            }
            | SendError::Peer { source: PeerError::ApplyLag } => {
                RPCError::Network(NetworkError::new(&error))
            }
            _ => RPCError::Unreachable(Unreachable::new(&error)),
        }
    }
}

#[cfg(test)]
#[cfg(not(madsim))]
mod tests {
    use aspen_core::codec::encode;
    use aspen_core::ids::ShardId;
    use aspen_net::{BoxFuture, PeerAddr, Transport};
    use bytes::Bytes;
    use tokio::time::sleep_until;

    use super::*;
    use crate::config::directory::Identity;
    use crate::config::{Timing, raft_config};
    use crate::peer::client::ShardNetwork;
    use crate::peer::membership::{MemberTransport, Membership};
    use crate::peer::timing::NetworkTiming;

    /// A link to a follower that accepts every heartbeat.
    struct SlowLink {
        established: Instant,
        round_trip: Duration,
    }

    impl Transport for SlowLink {
        fn local(&self) -> PeerAddr {
            format!("{}@127.0.0.1:1", "07".repeat(32)).parse().unwrap()
        }

        fn connect(&self, _: &PeerAddr, _: Purpose) -> BoxFuture<Result<(), NetError>> {
            let established = self.established;
            Box::pin(async move {
                sleep_until(established).await;
                Ok(())
            })
        }

        fn request(
            &self,
            _: &PeerAddr,
            _: Purpose,
            _: Bytes,
            _: Duration,
        ) -> BoxFuture<Result<Bytes, NetError>> {
            let responded = self.established + self.round_trip;
            Box::pin(async move {
                sleep_until(responded).await;
                Ok(encode(&Ok::<_, PeerError>(AppendReply::Ok(None))))
            })
        }
    }

    /// Sends one heartbeat, and returns the round-trip time that the timeouts then allow for. The
    /// process is frozen for `pause` once it has sent the heartbeat.
    async fn allowed_after_heartbeat(
        dial: Duration,
        round_trip: Duration,
        pause: Duration,
    ) -> Duration {
        let wire = Arc::new(SlowLink { established: Instant::now() + dial, round_trip });
        let address = wire.local();
        let membership = Arc::new(Membership::new(&Identity::new(1, NodeId::new(1), 1, address)));
        let network = ShardNetwork {
            transport: Arc::new(MemberTransport { wire, membership }),
            cluster: 1,
            shard: ShardId::SYSTEM,
            generation: Default::default(),
            timing: Arc::new(NetworkTiming::new(&raft_config(&Timing::default(), 1, 1).unwrap())),
        };
        let sent = heartbeat(network.peer(&address.to_string()), PeerMessage::Ping);
        let (response, ()) = futures::future::join(sent, tokio::time::advance(pause)).await;
        assert!(response.is_err(), "a late heartbeat does not delay the next one");
        sleep(dial + round_trip).await;
        network.timing.round_trip()
    }

    #[tokio::test(start_paused = true)]
    async fn slow_response_extends_the_timeouts_but_slow_dial_or_pause_does_not() {
        let ms = Duration::from_millis;
        assert_eq!(allowed_after_heartbeat(ms(0), ms(300), ms(0)).await, ms(300));
        assert_eq!(allowed_after_heartbeat(ms(900), ms(1), ms(0)).await, ms(0));
        assert_eq!(allowed_after_heartbeat(ms(600), ms(300), ms(0)).await, ms(300));
        assert_eq!(allowed_after_heartbeat(ms(0), ms(901), ms(900)).await, ms(0));
    }
}
