//! Proposes one step of a reshard on a shard.

use aspen_core::codec::decode;
use aspen_core::entry::{Command, Outcome, ReshardStep};
use aspen_core::ids::{ComponentHash, ShardId};
use aspen_core::placement::LayoutChange;
use aspen_core::refusal::Refusal;

use crate::cross_shard::propose_on;
use crate::limits::RESHARD_STEP_WAIT;
use crate::peer::ReshardError;
use crate::replication::LocalNode;

/// Returns false if work of the step's kind remains.
pub async fn propose(
    node: &LocalNode,
    change: LayoutChange,
    shard: ShardId,
    step: ReshardStep,
) -> Result<bool, ReshardError> {
    Ok(propose_for_component(node, change, shard, step).await?.0)
}

/// Like [`propose`], but also returns the component that the shard lacks, if any.
pub async fn propose_for_component(
    node: &LocalNode,
    change: LayoutChange,
    shard: ShardId,
    step: ReshardStep,
) -> Result<(bool, Option<ComponentHash>), ReshardError> {
    match send(node, shard, Command::Reshard(change, step.into())).await? {
        Outcome::Resharded { is_done, missing } => Ok((is_done, missing)),
        _ => Err(ReshardError::Outdated),
    }
}

/// Proposes a command, and converts a refusal to an error.
pub async fn send(
    node: &LocalNode,
    shard: ShardId,
    command: Command,
) -> Result<Outcome, ReshardError> {
    let layout = node.router().layout();
    let reply = propose_on(node, (shard, layout), command, RESHARD_STEP_WAIT).await;
    let outcome = reply.and_then(|(outcome, _)| decode(&outcome).ok());
    match outcome.ok_or_else(|| unresponsive(shard))? {
        Outcome::Refused(Refusal::DiskFull) => Err(ReshardError::Blocked(format!(
            "a node of {shard} is low on disk space: see `aspen status`"
        ))),
        Outcome::Refused(Refusal::JobRunning { id }) => Err(ReshardError::Impossible(format!(
            "schema change {id} is running: wait for it, and reshard again; if a tenant started \
             it, a larger budget makes it finish sooner"
        ))),
        Outcome::Refused(refusal @ (Refusal::TooManyLeases | Refusal::TooManyQuotas)) => {
            Err(ReshardError::Impossible(format!("{shard}: {refusal}; use more shards")))
        }
        Outcome::Refused(_) => Err(ReshardError::Outdated),
        outcome => Ok(outcome),
    }
}

pub fn unresponsive(shard: ShardId) -> ReshardError {
    ReshardError::Blocked(format!("{shard} is not responding: see `aspen status`"))
}
