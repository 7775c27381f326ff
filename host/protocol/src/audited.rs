//! Describes audited requests: changes to permissions, aliases, timers, membership and limits.
//!
//! Guarantees that a change has the same description on every shard, and that the description
//! contains no values or arguments. Out of scope: key writes, whose callers are recorded in the
//! change log.

use crate::request::Request;
use aspen_core::access::AuditKind;
use aspen_core::codec::encode;
use aspen_core::entry::{CatalogChange, Command};
use aspen_core::function::Call;
use aspen_core::ids::ComponentHash;
use aspen_core::limits::NODES_MAX;
use aspen_core::placement::PlacementChange;

/// Describes the cluster change that a request makes, if any.
pub fn change_of(request: &Request) -> Option<(AuditKind, String)> {
    let kind = match request {
        Request::Write { command: Command::Release { .. }, .. } => AuditKind::Change,
        Request::ChangeCatalog { change, .. } if change.alias().is_some() => AuditKind::Deploy,
        Request::ChangeCatalog { change, .. } if change.table().is_some() => AuditKind::Deploy,
        Request::Write { .. } | Request::AddSignature { .. } => AuditKind::Deploy,
        _ => AuditKind::Change,
    };
    Some((kind, of_request(request)?))
}

/// Returns a 16-digit hex hash of bytes omitted from an event, to keep different events distinct.
pub fn fingerprint(bytes: &[u8]) -> String {
    format!("{:.16}", ComponentHash::of(bytes).to_string())
}

fn of_request(request: &Request) -> Option<String> {
    Some(match request {
        Request::Write { command, .. } => of_command(command)?,
        Request::ChangeCatalog { change, .. } => match &**change {
            CatalogChange::Deploy(deployment) if deployment.is_dry_run => return None,
            // The names may be of any length. The node rejects the change.
            change if !change.has_valid_names() => return None,
            change => change.to_string(),
        },
        Request::ChangeAccess(change) => change.to_string(),
        Request::Place(PlacementChange::AddNode { address }) | Request::Join { address, .. } => {
            format!("node {address} joins")
        }
        Request::Place(PlacementChange::RemoveNode { node, .. }) => format!("node {node} removed"),
        Request::Place(PlacementChange::Move { shard, to, .. }) => format!("{shard} moves to {to}"),
        Request::Place(PlacementChange::Rebalance) => "replicas rebalanced".into(),
        Request::Place(PlacementChange::Reshard { shards }) => {
            format!("reshard to {shards} shards")
        }
        Request::Place(PlacementChange::CancelReshard) => "reshard canceled".into(),
        Request::Place(PlacementChange::Factor { factor, .. }) => {
            format!("replication factor set to {factor}")
        }
        Request::Place(PlacementChange::LeaderZones { zones }) => {
            let zones: Vec<&str> = zones.iter().take(NODES_MAX).map(|it| it.as_str()).collect();
            format!("leader zones set to [{}]", zones.join(", "))
        }
        Request::SetBudget { prefix, units: Some(units) } => {
            format!("budget {prefix}: {units} units per second")
        }
        Request::SetBudget { prefix, units: None } => format!("budget {prefix} removed"),
        Request::RaiseProtocol => "protocol version raised".into(),
        Request::AddSignature { name, signature } => {
            format!(
                "alias {name}: sha256:{} signed by {}",
                signature.component, signature.publisher
            )
        }
        _ => return None,
    })
}

fn of_command(command: &Command) -> Option<String> {
    Some(match command {
        Command::SetTimer(new) => {
            let Call { component, key, function, .. } = &new.call;
            let fingerprint = fingerprint(&encode(new));
            format!("timer {key} of {component} calls {function} ({fingerprint})")
        }
        Command::CancelTimer(id) => format!("timer {} of {} canceled", id.name, id.component),
        Command::RetryTimer(id) => format!("timer {} of {} retried", id.name, id.component),
        Command::Release { owner, leases: false } => format!("owner {owner} released"),
        Command::Release { owner, leases: true } => format!("owner {owner} released, with leases"),
        Command::CancelJob { id, .. } => format!("job {id} canceled"),
        Command::Unpause => "timers unpaused".into(),
        Command::OpenSession | Command::Transact(_) | Command::Call(_) => return None,
        Command::UploadPart(_) | Command::AbortUpload(_) => return None,
        Command::Bind { .. } | Command::Recall => return None,
        // Clients cannot send these; see `Command::senders`.
        Command::AdvanceJob(_) | Command::WriteForJob(_) => return None,
        Command::ChangeCatalog(_) | Command::InstallCatalog(_) => return None,
        Command::StoreComponent { .. } | Command::RestoreCatalog => return None,
        Command::Reserve(_) | Command::Prepare(_) | Command::Decide(_) | Command::Finish(_) => {
            return None;
        }
        Command::SpaceAlarm(_)
        | Command::Reshard(..)
        | Command::DiscardChanges
        | Command::MeterChanges(_) => return None,
        Command::Noop | Command::Conclude(_) | Command::Forget(_) => return None,
        Command::Tick | Command::Verify => return None,
        Command::Resume { .. } | Command::Restore(_) | Command::FireTimer(_) => return None,
    })
}
