//! Proposes one step of a reshard on a shard.

use aspen_core::codec::decode;
use aspen_core::entry::{Command, Outcome, ReshardStep};
use aspen_core::ids::{CatalogVersion, NodeId, ShardId};
use aspen_core::placement::LayoutChange;
use aspen_core::refusal::Refusal;

use crate::cross_shard::propose_on;
use crate::limits::RESHARD_STEP_WAIT;
use crate::peer::ReshardError;
use crate::replication::LocalNode;

/// The result of a step.
pub struct Applied {
    /// False if work of the step's kind remains.
    pub is_done: bool,
    /// The version of the catalog that the shard has installed.
    pub catalog: CatalogVersion,
}

/// Proposes a step, and converts a refusal to an error.
pub async fn propose(
    node: &LocalNode,
    change: LayoutChange,
    shard: ShardId,
    step: ReshardStep,
) -> Result<Applied, ReshardError> {
    // The target would refuse the records, but only after each attempt has added them to its log.
    if matches!(step, ReshardStep::Import(_)) && alarmed_host(node, shard).is_some() {
        return Err(low_on_space(node, shard));
    }
    let command = Command::Reshard(change, step.into());
    let layout = node.router().layout();
    let reply = propose_on(node, (shard, layout), command, RESHARD_STEP_WAIT).await;
    let outcome = reply.and_then(|(outcome, _)| decode(&outcome).ok());
    match outcome.ok_or_else(|| unresponsive(shard))? {
        Outcome::Refused(Refusal::DiskFull { .. }) => Err(low_on_space(node, shard)),
        Outcome::Refused(Refusal::JobRunning { id }) => Err(ReshardError::Impossible(format!(
            "schema change {id} is running: wait for it, and reshard again; if a tenant started \
             it, a larger budget makes it finish sooner"
        ))),
        Outcome::Refused(refusal @ Refusal::TooManyLeases) => {
            Err(ReshardError::Impossible(format!("{shard}: {refusal}; use more shards")))
        }
        Outcome::Resharded { is_done, catalog } => Ok(Applied { is_done, catalog }),
        _ => Err(ReshardError::Outdated),
    }
}

/// Returns a node of `shard` that has raised the space alarm.
fn alarmed_host(node: &LocalNode, shard: ShardId) -> Option<NodeId> {
    let map = node.map();
    node.space.alarmed().into_iter().find(|id| map.placement.hosts(*id, shard))
}

fn low_on_space(node: &LocalNode, shard: ShardId) -> ReshardError {
    let alarmed = alarmed_host(node, shard);
    let name = alarmed.map_or_else(|| format!("a node of {shard}"), |id| id.to_string());
    ReshardError::Blocked(format!("{name} is low on disk space: see `aspen status`"))
}

pub fn unresponsive(shard: ShardId) -> ReshardError {
    ReshardError::Blocked(format!("{shard} is not responding: see `aspen status`"))
}
