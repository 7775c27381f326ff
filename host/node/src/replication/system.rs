//! Values stored in the system group, such as the placement map and the access list.
//!
//! Each value is stored under one key, whose version is the value's *epoch*. Every node is a voter
//! or learner in the group, so each has a slightly stale copy. An update is a transaction
//! conditioned on the epoch it read. Concurrent updates therefore never overwrite each other: the
//! one that loses the race is retried against the new value.
//!
//! Guarantees that an acknowledged change is committed. Out of scope: the values themselves
//! (`placement`, `access`).

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use aspen_core::codec::{decode, encode};
use aspen_core::entry::{Command, Outcome};
use aspen_core::ids::{ShardId, Version};
use aspen_core::key::{Key, Value};
use aspen_core::transaction::{Expectation, Read, Transact, WriteOp};
use aspen_core::view::{HostError, Record};
use aspen_protocol::{Consistency, ErrorReply};
use openraft::async_runtime::WatchReceiver;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use crate::limits::POLL_INTERVAL;
use crate::peer::{LeaderReply, LeaderRequest};
use crate::replica::Replica;
use crate::replication::local_node::LocalNode;
use crate::replication::routing::send_to_leader;

/// Timeout for a placement map update. It allows time for an election in which a message is lost.
const MAP_WAIT: Duration = Duration::from_secs(4);

/// How long a node waits for a newer placement map before requesting it or retrying.
const MAP_RETRY: Duration = Duration::from_millis(200);

/// A value with its epoch, which is 0 if the value has never been set.
pub struct SystemValue<T> {
    pub epoch: u64,
    pub value: T,
}

/// Several values as of one revision.
pub struct SystemValues(BTreeMap<Key, Option<Record>>);

impl SystemValues {
    /// Reads from the local system group replica. Returns `None` if there is no replica yet.
    pub async fn fetch(node: &LocalNode, names: &[&str]) -> Result<Option<Self>, HostError> {
        let Some(system) = node.replica(ShardId::SYSTEM) else { return Ok(None) };
        let keys = Vec::from_iter(names.iter().copied().map(key_of));
        let values = system.reader.fetch(move |view, _| {
            let mut records = BTreeMap::new();
            for key in &keys {
                records.insert(key.clone(), view.get(key)?);
            }
            Ok(Self(records))
        });
        values.await.map(Some)
    }

    /// Decodes a value, which must be among those that were fetched.
    pub fn get<T: Default + DeserializeOwned>(
        &self,
        name: &str,
    ) -> Result<SystemValue<T>, HostError> {
        let Some(record) = &self.0[&key_of(name)] else {
            return Ok(SystemValue { epoch: 0, value: T::default() });
        };
        let value = decode(record.value.as_bytes());
        let value = value.map_err(|error| HostError::new("reading a system group value", error))?;
        Ok(SystemValue { epoch: record.version.get(), value })
    }

    /// Like [`Self::get`], but adds the value to the read set `reads`.
    pub fn read<T: Default + DeserializeOwned>(
        &self,
        name: &str,
        reads: &mut Vec<Read>,
    ) -> Result<T, ErrorReply> {
        let found = self.get::<T>(name).map_err(|_| unresponsive())?;
        reads.push(unchanged(name, found.epoch));
        Ok(found.value)
    }
}

/// Returns the system group key under which the named value is stored.
pub fn key_of(name: &str) -> Key {
    Key::try_from(name).expect("system keys are within the size limit")
}

/// Reads a value from the local system group replica. Returns `None` if there is no replica yet.
pub async fn stored<T: Default + DeserializeOwned>(
    node: &LocalNode,
    name: &str,
) -> Result<Option<SystemValue<T>>, HostError> {
    SystemValues::fetch(node, &[name]).await?.map(|values| values.get(name)).transpose()
}

/// Returns the local system group replica once it has applied every acknowledged change.
pub async fn caught_up(node: &LocalNode) -> Result<Arc<Replica>, ErrorReply> {
    let system = node.replica(ShardId::SYSTEM).ok_or_else(unresponsive)?;
    system.ready(Consistency::Stale { max_age_ms: 0 }).await.map_err(|_| unresponsive())?;
    Ok(system)
}

/// Reads the latest version of a value, which includes every acknowledged change.
pub async fn latest<T: Default + DeserializeOwned>(
    node: &LocalNode,
    name: &str,
) -> Result<SystemValue<T>, ErrorReply> {
    caught_up(node).await?;
    stored(node, name).await.ok().flatten().ok_or_else(unresponsive)
}

/// Returns the error for an unavailable system group.
pub fn unresponsive() -> ErrorReply {
    ErrorReply::Unavailable { reason: "the system group is not responding".into() }
}

/// Calls `on_change` whenever the system group's state may have changed, until the node is dropped.
pub async fn follow<F: Future<Output = ()>>(
    node: Weak<LocalNode>,
    on_change: impl Fn(Arc<LocalNode>) -> F,
) {
    loop {
        let Some(now) = node.upgrade() else { return };
        let Some(system) = now.replica(ShardId::SYSTEM) else {
            // The replica is waiting for a snapshot.
            drop(now);
            sleep(MAP_RETRY).await;
            continue;
        };
        let mut metrics = system.raft.metrics();
        drop((now, system));
        loop {
            // Mark the current value as seen, so that any later change triggers a wakeup.
            drop(metrics.borrow_watched());
            let Some(now) = node.upgrade() else { return };
            on_change(now).await;
            if metrics.changed().await.is_err() {
                // A repair closes the replica and opens a new one.
                sleep(MAP_RETRY).await;
                break;
            }
        }
    }
}

/// Retries an update until it commits, or until `change` fails or has nothing to do. Returns the
/// resulting value. `change` may run more than once, each time on a newer value.
pub async fn update<T: Default + Clone + Serialize + DeserializeOwned>(
    node: &LocalNode,
    name: &str,
    change: impl Fn(&mut T) -> Result<bool, ErrorReply>,
) -> Result<SystemValue<T>, ErrorReply> {
    update_with(node, name, |value, _| change(value)).await
}

/// Like [`update`], but `change` may write other keys in the same commit.
pub async fn update_with<T: Default + Clone + Serialize + DeserializeOwned>(
    node: &LocalNode,
    name: &str,
    change: impl Fn(&mut T, &mut Vec<WriteOp>) -> Result<bool, ErrorReply>,
) -> Result<SystemValue<T>, ErrorReply> {
    update_reading(node, name, &[], |value, writes, _, _| change(value, writes)).await
}

/// Like [`update_with`], but `change` also gets the values named in `others`. The commit succeeds
/// only if those that it passes through [`SystemValues::read`] are also unchanged.
pub async fn update_reading<T: Default + Clone + Serialize + DeserializeOwned>(
    node: &LocalNode,
    name: &str,
    others: &[&str],
    change: impl Fn(
        &mut T,
        &mut Vec<WriteOp>,
        &SystemValues,
        &mut Vec<Read>,
    ) -> Result<bool, ErrorReply>,
) -> Result<SystemValue<T>, ErrorReply> {
    let until = Instant::now() + MAP_WAIT;
    let mut newest = 0;
    let mut has_proposed = false;
    // A proposal may have committed even if its reply was lost or reported a conflict.
    let failed =
        |error, has_proposed| if has_proposed { ErrorReply::OutcomeUnknown } else { error };
    loop {
        let found = stored_since::<T>(node, name, others, newest).await;
        if let Some((SystemValue { epoch, value }, values)) = found {
            let mut next = value.clone();
            let mut writes = vec![];
            let mut reads = vec![unchanged(name, epoch)];
            let is_changed = change(&mut next, &mut writes, &values, &mut reads);
            if !is_changed.map_err(|error| failed(error, has_proposed))? {
                return Ok(SystemValue { epoch, value });
            }
            writes.push(write_of(name, &next).map_err(|error| failed(error, has_proposed))?);
            has_proposed = true;
            let transact = Transact { reads, ..Transact::writes(writes) };
            let propose = LeaderRequest::Propose(Command::Transact(transact));
            let left = until.saturating_duration_since(Instant::now());
            let outcome = match send_to_leader(node, ShardId::SYSTEM, propose, left).await {
                Some(LeaderReply::Outcome(outcome, _)) => decode(&outcome).ok(),
                _ => None,
            };
            match outcome {
                Some(Outcome::Committed { .. }) => {
                    return Ok(SystemValue { epoch: epoch + 1, value: next });
                }
                // Another update committed first, possibly a duplicate of this one.
                Some(Outcome::Conflict { .. }) => newest = epoch + 1,
                _ => {}
            }
        }
        if Instant::now() >= until || node.is_stopping() {
            return Err(failed(unresponsive(), has_proposed));
        }
    }
}

/// Waits briefly for a value to reach `epoch`. Returns the current value and `others`, even if the
/// wait times out.
async fn stored_since<T: Default + DeserializeOwned>(
    node: &LocalNode,
    name: &str,
    others: &[&str],
    epoch: u64,
) -> Option<(SystemValue<T>, SystemValues)> {
    let until = Instant::now() + MAP_RETRY;
    let mut names = vec![name];
    names.extend_from_slice(others);
    loop {
        let values = SystemValues::fetch(node, &names).await.ok().flatten();
        let found = values.and_then(|values| Some((values.get::<T>(name).ok()?, values)));
        if found.as_ref().is_some_and(|found| found.0.epoch >= epoch) || Instant::now() >= until {
            return found;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns the operation that writes a value.
pub fn write_of<T: Serialize>(name: &str, value: &T) -> Result<WriteOp, ErrorReply> {
    let value = Value::new(encode(value));
    let value = value
        .map_err(|error| ErrorReply::Invalid { reason: format!("{name} is too large: {error}") })?;
    Ok(WriteOp::set(key_of(name), value))
}

/// Returns a precondition that a value is still at `epoch`.
fn unchanged(name: &str, epoch: u64) -> Read {
    let expected = match epoch {
        0 => Expectation::Absent,
        epoch => Expectation::Version(Version::new(epoch)),
    };
    Read::Key { key: key_of(name), expected }
}
