//! [`Reservation`]: keeps other writers off the keys of a transaction that keeps conflicting.
//!
//! ```text
//! client   reserve a | get a | reserve a, b | get b | commit | release
//! rival                  put a ....................................... applied
//! ```
//!
//! The transaction reserves each key before it reads it, so it need not predict its keys. Its
//! commit names the reservation, which then does not block it.
//!
//! Guarantees that dropping or releasing a reservation notifies the shards. If that message is
//! lost, the reservation expires. Reservations are advisory: a node may refuse or drop one, and the
//! commit validates every read regardless. Out of scope: queuing and limits (`aspen-node`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aspen_core::ids::{ShardId, TxnId};
use aspen_core::sync::Mutex;
use aspen_core::two_phase::LockSet;
use aspen_protocol::request::{ReleaseKeys, ReserveKeys};
use futures::future::{join_all, try_join_all};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::client::Client;
use crate::error::Error;

/// How long a release waits for the shards. A reservation expires in about this time anyway.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// The reservation of one attempt at a transaction.
pub struct Reservation {
    keys: Arc<ReservedKeys>,
    /// Dropped when the attempt ends.
    in_use: oneshot::Sender<()>,
    released: JoinHandle<ReservationEnd>,
}

/// How a reservation ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ReservationEnd {
    Released,
    /// The attempt took longer than a reservation lasts.
    Expired,
}

/// The keys of a [`Reservation`], which the reads of its attempt share.
pub struct ReservedKeys {
    /// The client, pinned to the layout of the attempt.
    client: Client,
    state: Mutex<State>,
    /// Held while keys are being reserved, so that concurrent reads share the next request.
    turn: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    /// The id that the first shard assigned. It also is the reservation's priority on all shards.
    id: Option<TxnId>,
    /// The keys for the next request.
    wanted: LockSet,
    /// The keys that each shard has been asked for.
    sent: BTreeMap<ShardId, LockSet>,
    /// True once the reservation has been refused or released.
    is_over: bool,
}

impl Reservation {
    /// Returns a reservation that takes effect with the first read. That read also reserves
    /// `expected`, which saves a request for each of those keys.
    pub fn new(client: &Client, expected: LockSet) -> Reservation {
        let state = Mutex::new(State { wanted: expected, ..State::default() });
        let turn = tokio::sync::Mutex::new(());
        let keys = Arc::new(ReservedKeys { client: client.pinned(), state, turn });
        let to_release = keys.clone();
        let (in_use, over) = oneshot::channel::<()>();
        let released = tokio::spawn(async move {
            // Nothing is ever sent: dropping the sender is the signal.
            let _: Result<(), _> = over.await;
            to_release.release().await
        });
        Reservation { keys, in_use, released }
    }

    pub fn keys(&self) -> Arc<ReservedKeys> {
        self.keys.clone()
    }

    /// Releases the keys, and waits until the shards are notified.
    pub async fn release(self) -> ReservationEnd {
        drop(self.in_use);
        // The task fails only when the runtime ends.
        self.released.await.unwrap_or(ReservationEnd::Released)
    }
}

impl ReservedKeys {
    /// Returns the id for [`aspen_core::transaction::Transact::reservation`], if keys are reserved.
    pub fn id(&self) -> Option<TxnId> {
        self.state.lock().id
    }

    /// Reserves more keys, and waits for the older requests that use them.
    pub async fn add(&self, locks: LockSet) -> Result<(), Error> {
        self.state.lock().wanted.merge(locks);
        let _turn = self.turn.lock().await;
        let mut requests = self.take_requests();

        if self.id().is_none()
            && let Some(first) = requests.pop()
        {
            let Some(id) = self.client.send(first.shard, first).await? else {
                // The attempt runs without a reservation, and the next one queues again.
                self.state.lock().is_over = true;
                return Ok(());
            };
            // A shard refuses a reservation that began in its future.
            self.client.link().observe_time(id.started);
            self.state.lock().id = Some(id);
        }

        let reservation = self.id();
        let mut replies = vec![];
        for request in requests {
            replies.push(self.client.send(request.shard, ReserveKeys { reservation, ..request }));
        }
        try_join_all(replies).await.map(drop)
    }

    /// Returns a request for each shard whose keys have grown. It lists all keys of that shard.
    fn take_requests(&self) -> Vec<ReserveKeys> {
        let mut state = self.state.lock();
        let wanted = std::mem::take(&mut state.wanted);
        if state.is_over {
            return vec![];
        }

        let router = self.client.router();
        let mut parts: BTreeMap<ShardId, LockSet> = BTreeMap::new();
        for key in wanted.reads {
            parts.entry(router.shard(key.as_bytes())).or_default().reads.insert(key);
        }
        for key in wanted.writes {
            parts.entry(router.shard(key.as_bytes())).or_default().writes.insert(key);
        }
        for range in wanted.ranges.iter() {
            for shard in router.range_shards(&range) {
                parts.entry(shard).or_default().ranges.insert(&range);
            }
        }

        let mut requests = vec![];
        for (shard, part) in parts {
            let locks = state.sent.entry(shard).or_default();
            if locks.merge(part) {
                requests.push(ReserveKeys {
                    shard,
                    reservation: None,
                    reads: locks.reads.iter().cloned().collect(),
                    ranges: locks.ranges.iter().collect(),
                    writes: locks.writes.iter().cloned().collect(),
                });
            }
        }
        requests
    }

    async fn release(&self) -> ReservationEnd {
        let over = State { is_over: true, ..State::default() };
        let State { id, sent, .. } = std::mem::replace(&mut *self.state.lock(), over);
        let Some(reservation) = id else { return ReservationEnd::Released };

        let mut replies = vec![];
        for shard in sent.into_keys() {
            replies.push(self.client.send(shard, ReleaseKeys { shard, reservation }));
        }
        let replies = timeout(RELEASE_TIMEOUT, join_all(replies)).await.unwrap_or_default();
        let has_expired = replies.into_iter().flatten().any(|has_expired| has_expired);
        if has_expired { ReservationEnd::Expired } else { ReservationEnd::Released }
    }
}
