//! [`Follower`]: the one task per shard that matches changed keys against a node's live queries.
//!
//! The keys come from the shard's leader, so the node needs no replica of the shard. Guarantees
//! that a read set is checked against every revision after the one that it reflects. If that is
//! impossible, for example because the change log was compacted, its result is invalidated.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::ids::{Revision, ShardId};
use aspen_core::key::KeyRange;
use aspen_core::sync::{Mutex, MutexGuard};
use aspen_protocol::Consistency;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::limits::{
    CHANGES_PAUSE, CHANGES_READ_BYTES, LIVE_STALE_MS_MAX, LIVE_SWEEP_INTERVAL, PREPARE_WAIT,
};
use crate::live::range_index::RangeIndex;
use crate::peer::{ChangedKeys, LeaderReply, LeaderRequest};
use crate::replica::{Replica, ReplicaError};
use crate::replication::{LocalNode, send_to_leader};

/// How long a leader holds a request for changed keys. Less than `LEADER_ATTEMPT_WAIT`.
const CHANGED_KEYS_WAIT: Duration = Duration::from_secs(1);

/// Follows one shard while any read set is registered.
pub struct Follower {
    shard: ShardId,
    state: Mutex<State>,
    registered: Notify,
}

#[derive(Default)]
struct State {
    /// The task checks all revisions after this one. `None` while the task is idle.
    through: Option<Revision>,
    /// The read sets that are still valid.
    readers: BTreeMap<u64, Reader>,
    index: RangeIndex,
    next_id: u64,
}

/// One evaluation's read set on one shard.
pub struct Reader {
    /// The evaluation reflects all changes up to this revision.
    pub after: Revision,
    pub ranges: Vec<KeyRange>,
    pub staleness: Arc<Staleness>,
    /// The evaluation's number within its series.
    pub number: u64,
}

/// The number up to which the evaluations of a series are stale.
#[derive(Default)]
pub struct Staleness {
    through: AtomicU64,
    pub advanced: Notify,
}

/// Removes a read set when dropped.
pub struct Registration(Arc<Follower>, u64);

impl Staleness {
    pub fn invalidate(&self, number: u64) {
        self.through.fetch_max(number, Ordering::SeqCst);
        self.advanced.notify_waiters();
    }

    pub fn covers(&self, number: u64) -> bool {
        self.through.load(Ordering::SeqCst) >= number
    }
}

impl Follower {
    pub fn start(node: &Arc<LocalNode>, shard: ShardId) -> Arc<Follower> {
        let follower = Arc::new(Self { shard, state: Mutex::default(), registered: Notify::new() });
        node.tasks().spawn(follower.clone().run(Arc::downgrade(node)));
        follower
    }

    /// Adds a read set, and checks it against the revisions that the task has already passed.
    pub async fn register(self: Arc<Self>, node: &LocalNode, reader: Reader) -> Registration {
        let mut after = reader.after;
        let (id, passed) = self.state().insert(reader);
        let registration = Registration(self.clone(), id);
        self.registered.notify_one();
        while after < passed && !is_injected(Bug::LateRegistration) {
            match self.fetch(node, after, false).await {
                Some(changed) if changed.through > after => {
                    self.state().check(&changed);
                    after = changed.through;
                }
                _ => {
                    self.state().invalidate(id);
                    break;
                }
            }
        }
        registration
    }

    async fn run(self: Arc<Self>, node: Weak<LocalNode>) {
        loop {
            let Some(after) = self.state().position() else {
                self.registered.notified().await;
                continue;
            };
            let Some(node) = node.upgrade() else { return };
            let Some(changed) = self.fetch(&node, after, true).await else {
                self.state().reset();
                sleep(LIVE_SWEEP_INTERVAL).await;
                continue;
            };
            let has_matched = {
                let mut state = self.state();
                state.through = Some(changed.through);
                state.check(&changed)
            };
            if !has_matched {
                sleep(CHANGES_PAUSE).await;
            }
        }
    }

    async fn fetch(&self, node: &LocalNode, after: Revision, wait: bool) -> Option<ChangedKeys> {
        let request = LeaderRequest::ChangedKeys { after, wait };
        match send_to_leader(node, self.shard, request, PREPARE_WAIT).await? {
            LeaderReply::ChangedKeys(changed) => changed,
            _ => None,
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    /// Returns the reader's id and the task's position.
    fn insert(&mut self, reader: Reader) -> (u64, Revision) {
        self.next_id += 1;
        let passed = *self.through.get_or_insert(reader.after);
        self.index.insert(self.next_id, &reader.ranges);
        self.readers.insert(self.next_id, reader);
        (self.next_id, passed)
    }

    /// Returns the task's position, or makes the task idle if there are no readers.
    fn position(&mut self) -> Option<Revision> {
        self.through = self.through.filter(|_| !self.readers.is_empty());
        self.through
    }

    /// Invalidates the readers of the keys. Returns true if there were any.
    fn check(&mut self, changed: &ChangedKeys) -> bool {
        let count = self.readers.len();
        for (revision, key) in &changed.keys {
            for id in self.index.find(key.as_bytes()) {
                if self.readers.get(&id).is_some_and(|reader| reader.after < *revision) {
                    self.invalidate(id);
                }
            }
        }
        self.readers.len() < count
    }

    fn invalidate(&mut self, id: u64) {
        if let Some(reader) = self.remove(id) {
            reader.staleness.invalidate(reader.number);
        }
    }

    fn remove(&mut self, id: u64) -> Option<Reader> {
        self.readers.remove(&id).inspect(|reader| self.index.remove(id, &reader.ranges))
    }

    fn reset(&mut self) {
        self.readers.values().for_each(|reader| reader.staleness.invalidate(reader.number));
        *self = State { next_id: self.next_id, ..State::default() };
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.0.state().remove(self.1);
    }
}

/// Serves a follower's request on the shard's leader.
pub async fn changed_keys(
    replica: &Replica,
    after: Revision,
    wait: bool,
) -> Result<Option<ChangedKeys>, ReplicaError> {
    let revision = replica.reader.status().header.revision;
    // A new leader may not have applied `after` yet.
    let max_age_ms = if revision < after { 0 } else { LIVE_STALE_MS_MAX };
    replica.ready(Consistency::Stale { max_age_ms }).await?;
    if wait && revision == after {
        let until = Instant::now() + CHANGED_KEYS_WAIT;
        replica.watchers.wait(&replica.reader, &KeyRange::all(), after, until).await;
    }
    let mut bytes = 0;
    let read = replica.reader.fold_changes(after, Some(Vec::new()), move |keys, set| {
        // A reshard may have moved any key.
        keys.take_if(|_| set.layout().is_some());
        let Some(keys) = keys else { return false };
        if bytes > CHANGES_READ_BYTES {
            return false;
        }
        bytes += set.bytes();
        keys.extend(set.changes.iter().map(|change| (set.revision, change.key.clone())));
        true
    });
    // After an error, the functions run again and report it if it persists.
    let read = read.await.ok().and_then(Result::ok);
    Ok(read.and_then(|(keys, read)| Some(ChangedKeys { keys: keys?, through: read.through })))
}
