//! The values of the system group: the placement map, the access list, and smaller ones.
//!
//! Each is the value of one key in the group's state; the version of the key is the value's *epoch*. Every node has a
//! replica of the group, as a voter or a learner, so every node has a copy, a moment old. A change is a transaction that
//! expects the epoch from which the change was made: two changes at once never overwrite each other, the later one is made
//! again from the result of the other.
//!
//! Promises that a change which was reported is committed. Leaves out the values themselves (`placement`,
//! `authorization`).

use std::sync::{Arc, Weak};

use aspen_core::codec::{decode, encode};
use aspen_core::ids::{ShardId, Version};
use aspen_core::key::{Key, Value};
use aspen_core::protocol::{Command, Consistency, ErrorReply, Outcome};
use aspen_core::transaction::{Expectation, Read, Transact, WriteOp};
use aspen_core::view::HostError;
use openraft::async_runtime::WatchReceiver;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use crate::ask::ask;
use crate::context::NodeContext;
use crate::limits::{MAP_AGAIN, MAP_WAIT, SERVED_AGAIN};
use crate::peer::{LeaderReply, LeaderRequest};
use crate::replica::Replica;

/// A value with its epoch. Epoch 0: there is none yet.
pub struct SystemValue<T> {
    pub epoch: u64,
    pub value: T,
}

/// Returns the key of a value.
pub fn key_of(name: &str) -> Key {
    Key::try_from(name).expect("it is a key")
}

/// Returns the value as this node's replica of the system group has it; `None`: there is no replica yet.
pub fn stored<T: Default + DeserializeOwned>(
    node: &NodeContext,
    name: &str,
) -> Result<Option<SystemValue<T>>, HostError> {
    let Some(system) = node.replica(ShardId::SYSTEM) else { return Ok(None) };
    let Some(record) = system.reader.read(|view, _| view.get(&key_of(name)))? else {
        return Ok(Some(SystemValue { epoch: 0, value: T::default() }));
    };
    let value = decode(record.value.as_bytes());
    let value =
        value.map_err(|error| HostError::new("reading a value of the system group", error))?;
    Ok(Some(SystemValue { epoch: record.version.get(), value }))
}

/// Returns this node's replica of the system group, once it has every change that was reported.
pub async fn caught_up(node: &NodeContext) -> Result<Arc<Replica>, ErrorReply> {
    let system = node.replica(ShardId::SYSTEM).ok_or_else(silent)?;
    system.ready(Consistency::Stale { max_age_ms: 0 }).await.map_err(|_| silent())?;
    Ok(system)
}

/// Returns a value with every change that was reported.
pub async fn latest<T: Default + DeserializeOwned>(
    node: &NodeContext,
    name: &str,
) -> Result<SystemValue<T>, ErrorReply> {
    caught_up(node).await?;
    stored(node, name).ok().flatten().ok_or_else(silent)
}

fn silent() -> ErrorReply {
    ErrorReply::Unavailable { reason: "the system group does not answer".into() }
}

/// Calls `look` whenever the state of the system group may have changed, until the node is gone.
pub async fn follow(node: Weak<NodeContext>, look: impl Fn(&NodeContext)) {
    loop {
        let Some(now) = node.upgrade() else { return };
        let Some(system) = now.replica(ShardId::SYSTEM) else {
            // The replica waits for a snapshot.
            drop(now);
            sleep(MAP_AGAIN).await;
            continue;
        };
        let mut metrics = system.raft.metrics();
        drop((now, system));
        loop {
            // Marks the present value as seen: a change after this wakes the next wait.
            drop(metrics.borrow_watched());
            let Some(now) = node.upgrade() else { return };
            look(&now);
            drop(now);
            if metrics.changed().await.is_err() {
                return;
            }
        }
    }
}

/// Changes a value until the change is committed, or `change` refuses or finds nothing to do; returns the value after it.
/// `change` may run more than once, each time on a newer value.
pub async fn update<T: Default + Clone + Serialize + DeserializeOwned>(
    node: &NodeContext,
    name: &str,
    change: impl Fn(&mut T) -> Result<bool, ErrorReply>,
) -> Result<SystemValue<T>, ErrorReply> {
    update_with(node, name, |value, _| change(value)).await
}

/// Changes a value as [`update`] does; `change` may add writes of other keys to the same commit.
pub async fn update_with<T: Default + Clone + Serialize + DeserializeOwned>(
    node: &NodeContext,
    name: &str,
    change: impl Fn(&mut T, &mut Vec<WriteOp>) -> Result<bool, ErrorReply>,
) -> Result<SystemValue<T>, ErrorReply> {
    update_reading(node, name, |value, writes, _| change(value, writes)).await
}

/// Changes a value as [`update_with`] does; `change` may depend on other values, which it gets from [`read`]. The commit
/// expects these values unchanged too.
pub async fn update_reading<T: Default + Clone + Serialize + DeserializeOwned>(
    node: &NodeContext,
    name: &str,
    change: impl Fn(&mut T, &mut Vec<WriteOp>, &mut Vec<Read>) -> Result<bool, ErrorReply>,
) -> Result<SystemValue<T>, ErrorReply> {
    let until = Instant::now() + MAP_WAIT;
    let mut newest = 0;
    loop {
        if let Some(SystemValue { epoch, value }) = stored_since::<T>(node, name, newest).await {
            let (mut next, mut writes) = (value.clone(), vec![]);
            let mut reads = vec![unchanged(name, epoch)];
            if !change(&mut next, &mut writes, &mut reads)? {
                return Ok(SystemValue { epoch, value });
            }
            writes.push(write_of(name, &next)?);
            let transact = Transact { reads, ..Transact::writes(writes) };
            let propose = LeaderRequest::Propose(Command::Transact(transact));
            let left = until.saturating_duration_since(Instant::now());
            let outcome = match ask(node, ShardId::SYSTEM, propose, left).await {
                Some(LeaderReply::Outcome(outcome, _)) => decode(&outcome).ok(),
                _ => None,
            };
            match outcome {
                Some(Outcome::Committed { .. }) => {
                    return Ok(SystemValue { epoch: epoch + 1, value: next });
                }
                // Another change was faster, perhaps this very one.
                Some(Outcome::Conflict { .. }) => newest = epoch + 1,
                _ => {}
            }
        }
        if Instant::now() >= until || node.is_stopping() {
            return Err(silent());
        }
    }
}

/// Returns a value as this node has it, and adds to `reads` that the value is still the same.
pub fn read<T: Default + DeserializeOwned>(
    node: &NodeContext,
    name: &str,
    reads: &mut Vec<Read>,
) -> Result<T, ErrorReply> {
    let found = stored::<T>(node, name).ok().flatten().ok_or_else(silent)?;
    reads.push(unchanged(name, found.epoch));
    Ok(found.value)
}

/// Returns the value once it is of `epoch`, or as it is after a moment.
async fn stored_since<T: Default + DeserializeOwned>(
    node: &NodeContext,
    name: &str,
    epoch: u64,
) -> Option<SystemValue<T>> {
    let until = Instant::now() + MAP_AGAIN;
    loop {
        let found = stored::<T>(node, name).ok().flatten();
        if found.as_ref().is_some_and(|found| found.epoch >= epoch) || Instant::now() >= until {
            return found;
        }
        sleep(SERVED_AGAIN).await;
    }
}

/// Returns the write of a value.
pub fn write_of<T: Serialize>(name: &str, value: &T) -> Result<WriteOp, ErrorReply> {
    let value = Value::new(encode(value));
    let value = value
        .map_err(|error| ErrorReply::Invalid { reason: format!("{name} is too large: {error}") })?;
    Ok(WriteOp::set(key_of(name), value))
}

/// Returns the expectation that a value is still of `epoch`.
fn unchanged(name: &str, epoch: u64) -> Read {
    let expected = match epoch {
        0 => Expectation::Absent,
        epoch => Expectation::Version(Version::new(epoch)),
    };
    Read::Key { key: key_of(name), expected }
}
