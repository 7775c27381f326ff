//! Describes audited requests: changes to permissions, aliases, timers, membership and limits.
//!
//! Guarantees that a change has the same description on every shard, and that the description
//! contains no values or arguments. Out of scope: key writes, whose callers are recorded in the
//! change log.

use crate::request::Request;
use aspen_core::access::AuditKind;
use aspen_core::codec::encode;
use aspen_core::entry::{Command, Upload};
use aspen_core::function::Call;
use aspen_core::ids::ComponentHash;
use aspen_core::limits::NODES_MAX;
use aspen_core::placement::PlacementChange;
use aspen_core::state::{QuotaLimit, Retention};

/// Describes the cluster change that a request makes, if any.
pub fn change_of(request: &Request) -> Option<(AuditKind, String)> {
    let kind = match request {
        Request::Write {
            command: Command::Retain(_) | Command::SetQuota { .. } | Command::Release { .. },
            ..
        } => AuditKind::Change,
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
        Request::SwitchProfile { profile, .. } => format!("functions run with {profile}"),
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
    let points = |name, component| format!("alias {name} points to sha256:{component}");
    Some(match command {
        Command::Upload(Upload { name, bytes }) => points(name, ComponentHash::of(bytes)),
        Command::FinishUpload { name, component } | Command::Point { name, component, .. } => {
            points(name, *component)
        }
        Command::Canary { name, canary: Some((component, percent)), .. } => {
            format!("alias {name} sends {percent}% to sha256:{component}")
        }
        Command::LimitFuel { name, limit: Some(limit) } => {
            format!("alias {name} has a fuel limit of {}", limit.get())
        }
        Command::LimitFuel { name, limit: None } => {
            format!("alias {name} has the default fuel limit")
        }
        Command::Canary { name, canary: None, .. } => format!("alias {name} has no canary"),
        Command::RemoveName { name } => format!("alias {name} removed"),
        Command::SetTimer(new) => {
            let Call { component, key, function, .. } = &new.call;
            let fingerprint = fingerprint(&encode(new));
            format!("timer {key} of {component} calls {function} ({fingerprint})")
        }
        Command::CancelTimer(id) => format!("timer {} of {} canceled", id.name, id.component),
        Command::RetryTimer(id) => format!("timer {} of {} retried", id.name, id.component),
        Command::Release { owner, leases: false } => format!("owner {owner} released"),
        Command::Release { owner, leases: true } => format!("owner {owner} released, with leases"),
        Command::StartJob(spec) if spec.is_valid() => format!("job started: {spec}"),
        Command::CancelJob { id, .. } => format!("job {id} canceled"),
        Command::StartJob(_) | Command::AdvanceJob(_) => return None,
        Command::Unpause => "timers unpaused".into(),
        Command::Retain(Retention { ms, bytes }) => format!("retention {ms} ms, {bytes} bytes"),
        Command::SetQuota { prefix, limit: Some(QuotaLimit { keys, bytes }) } => {
            let text = |limit: &Option<u64>| limit.map_or("any".into(), |limit| limit.to_string());
            format!("quota {prefix}: {} keys, {} bytes", text(keys), text(bytes))
        }
        Command::SetQuota { prefix, limit: None } => format!("quota {prefix} removed"),
        Command::OpenSession | Command::Transact(_) | Command::Call(_) => return None,
        Command::UploadPart(_) | Command::Bind { .. } | Command::Recall => return None,
        // Clients cannot send these; see `Command::is_for_clients`.
        Command::Reserve(_) | Command::Prepare(_) | Command::Decide(_) | Command::Finish(_) => {
            return None;
        }
        Command::SpaceAlarm(_)
        | Command::Reshard(..)
        | Command::DiscardChanges
        | Command::MeterChanges(_) => return None,
        Command::Noop | Command::Conclude(_) | Command::Forget(_) => return None,
        Command::Tick | Command::SwitchProfile(_) | Command::Verify => return None,
        Command::Resume { .. } | Command::Restore(_) | Command::FireTimer(_) => return None,
    })
}
