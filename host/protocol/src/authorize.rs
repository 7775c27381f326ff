//! The permissions that a request needs.
//!
//! Guarantees that every key, range, name and function in a request is checked, including both
//! branches of a transaction. A new request type does not compile until it is handled here. Out of
//! scope: lease ownership (`apply/transact.rs`), response filtering (`redact.rs`), and nodes, which
//! have full access (`aspen-node`).

use crate::parameters::{ChangesRequest, ScanRequest};
use crate::request::Request;
use aspen_core::access::{Grant, Permission, RunMode};
use aspen_core::entry::{CatalogChange, Command};
use aspen_core::function::Call;
use aspen_core::ids::{ComponentRef, ShardId};
use aspen_core::key::{Key, KeyRange, Pattern};
use aspen_core::placement::key_of;
use aspen_core::state::{JobSpec, Timer, is_identifier};
use aspen_core::transaction::{Operation, Read, Transact};

/// Checks a request against a grant. The error is the first missing permission.
pub fn authorize(grant: &Grant, request: &Request) -> Result<(), Permission> {
    if grant.is_admin() {
        return Ok(());
    }
    match request {
        // Every client needs the node addresses and its own session, so these requests require no
        // permission. `redact` removes anything that the client may not see.
        Request::Cluster | Request::Access | Request::CallLog { .. } | Request::Lease { .. } => {
            Ok(())
        }
        Request::Components | Request::Quotas { .. } | Request::Time { .. } => Ok(()),
        Request::Jobs { .. } | Request::Tables { name: None, .. } => Ok(()),
        Request::Tables { name: Some(table), .. } if is_identifier(table) => {
            grant.describe_table(table)
        }
        Request::Tables { .. } => grant.read_range(&KeyRange::all()),
        Request::ChangeCatalog { change, .. } => change_catalog(grant, change),
        Request::AwaitCatalog { .. } => either(grant.deploy_any(), grant.write_any()),
        Request::AddSignature { name, .. } => grant.deploy(name),
        Request::Audit { .. } | Request::SetBudget { .. } => grant.require(Permission::Admin),
        // View ids are random, so only the client that opened the view knows its id.
        Request::CloseView { .. } => Ok(()),
        // The node reserves only the keys that the client may write, and checks who releases them.
        // A denial would fail a transaction that reads other keys too.
        Request::ReserveKeys { .. } | Request::ReleaseKeys { .. } => Ok(()),
        Request::Status
        | Request::Disk
        | Request::Resharding { .. }
        | Request::Statistics { .. }
        | Request::Usage
        | Request::Budgets
        | Request::Metrics => grant.require(Permission::Observe),
        Request::ChangeLog { .. } => {
            either(grant.require(Permission::Observe), grant.require(Permission::Backup))
        }
        Request::Leases { .. }
        | Request::Component { .. }
        | Request::StoredComponents
        | Request::Policy => grant.require(Permission::Backup),
        Request::Timers { filter, .. } => either(
            manage_timers(grant, filter.component.as_ref()),
            grant.require(Permission::Backup),
        ),
        Request::Join { address, proof: Some(_), .. } => join(grant, address),
        Request::Join { .. } | Request::Holdings { .. } => grant.require(Permission::Admin),
        Request::Place(_) | Request::RaiseProtocol | Request::ChangeAccess(_) => {
            grant.require(Permission::Admin)
        }
        Request::Verify { .. } | Request::Verified { .. } => grant.require(Permission::Admin),
        Request::Write { command, .. } => write(grant, command),
        Request::Idempotent { command, .. } => write(grant, command),
        Request::CrossShard { transact: it, .. } => transact(grant, it),
        Request::CrossShardCall { call, .. } => run(grant, RunMode::Call, call),
        Request::Subscribe { query, .. } => run(grant, RunMode::Query, &query.call),
        Request::Query(query) if !query.dry_run => run(grant, RunMode::Query, &query.call),
        Request::Query(query) | Request::QueryHistorical { query, .. } => {
            run(grant, RunMode::DryRun, &query.call)
        }
        Request::Get { keys, reads, .. } => get(grant, keys, reads),
        Request::LeaseOfKey { key, .. } => grant.read(key),
        Request::Scan(it) => scan(grant, it),
        Request::OpenView { range, .. } | Request::OpenHistorical { range, .. } => {
            grant.read_range(range)
        }
        Request::Watermark { range, .. } => grant.read_range(range),
        Request::Changes(it) => changes(grant, it),
        // The response contains the results of other clients' calls.
        Request::ReplayCall { .. } => grant.read_range(&KeyRange::all()),
        Request::Describe { component } => grant.describe(component),
        Request::History { name } => grant.describe(&ComponentRef::Name(name.clone())),
        Request::CallLogs { of, .. } => match of.as_ref().and_then(ComponentRef::name) {
            Some(name) => grant.deploy(name),
            None => grant.deploy_any(),
        },
    }
}

fn get(grant: &Grant, keys: &[Key], read_set: &[Read]) -> Result<(), Permission> {
    keys.iter().try_for_each(|key| grant.read(key))?;
    reads(grant, read_set)
}

/// A scan of the system group reads the audit log.
fn scan(grant: &Grant, scan: &ScanRequest) -> Result<(), Permission> {
    if scan.shard == ShardId::SYSTEM {
        return grant.require(Permission::Admin);
    }
    grant.read_range(&scan.range)?;
    reads(grant, &scan.reads)
}

/// A watch on the system group reads the audit log.
fn changes(grant: &Grant, changes: &ChangesRequest) -> Result<(), Permission> {
    if changes.shard == ShardId::SYSTEM {
        return grant.require(Permission::Admin);
    }
    grant.read_range(&changes.range)
}

fn join(grant: &Grant, address: &str) -> Result<(), Permission> {
    let key = key_of(address).map(|key| Pattern::of_name(&key.to_ascii_lowercase()));
    grant.require(Permission::Join(key.unwrap_or_else(Pattern::all)))
}

/// Succeeds if either check passed. Otherwise returns the first check's missing permission.
fn either(first: Result<(), Permission>, second: Result<(), Permission>) -> Result<(), Permission> {
    if second.is_ok() { Ok(()) } else { first }
}

fn write(grant: &Grant, command: &Command) -> Result<(), Permission> {
    match command {
        Command::OpenSession => Ok(()),
        Command::Bind { .. } | Command::Recall => grant.write_or_call_any(),
        Command::Transact(it) => transact(grant, it),
        Command::Call(call) => run(grant, RunMode::Call, call),
        Command::UploadPart(_) | Command::AbortUpload(_) => grant.deploy_any(),
        Command::SetTimer(new) => {
            manage_timers(grant, Some(&new.call.component))?;
            run(grant, RunMode::Call, &new.call)
        }
        Command::CancelTimer(id) | Command::RetryTimer(id) => {
            manage_timers(grant, Some(&id.component))
        }
        Command::CancelJob { spec, .. } => authorize_job(grant, spec),
        Command::Unpause | Command::Release { .. } => grant.require(Permission::Admin),
        // Clients cannot send these; see `Command::senders`.
        Command::AdvanceJob(_) | Command::WriteForJob(_) => grant.require(Permission::Admin),
        Command::ChangeCatalog(_) | Command::InstallCatalog(_) => grant.require(Permission::Admin),
        Command::StoreComponent { .. } | Command::RestoreCatalog => {
            grant.require(Permission::Admin)
        }
        Command::Reserve(_) | Command::Prepare(_) | Command::Decide(_) | Command::Finish(_) => {
            grant.require(Permission::Admin)
        }
        Command::Noop | Command::Conclude(_) | Command::Forget(_) | Command::SpaceAlarm(_) => {
            grant.require(Permission::Admin)
        }
        Command::Reshard(..) | Command::DiscardChanges | Command::MeterChanges(_) => {
            grant.require(Permission::Admin)
        }
        Command::Tick | Command::Verify => grant.require(Permission::Admin),
        Command::Resume { .. } | Command::Restore(_) | Command::FireTimer(_) => {
            grant.require(Permission::Admin)
        }
    }
}

/// A deployment also needs permissions on its component's tables, which the node checks once it has
/// read the component.
fn change_catalog(grant: &Grant, change: &CatalogChange) -> Result<(), Permission> {
    match change {
        CatalogChange::Deploy(deployment) => grant.deploy(&deployment.alias),
        CatalogChange::EndCanary { alias, .. } | CatalogChange::RemoveAlias { alias, .. } => {
            grant.deploy(alias)
        }
        // A permission with an invalid name could not be reported.
        _ if !change.has_valid_names() => grant.require(Permission::Admin),
        CatalogChange::DropTable { table }
        | CatalogChange::DropIndex { table, .. }
        | CatalogChange::RegisterTable { table, .. }
        | CatalogChange::RepairTable { table } => grant.change_table(table),
        CatalogChange::LimitFuel { .. }
        | CatalogChange::SetQuota { .. }
        | CatalogChange::SetRetention(_)
        | CatalogChange::SwitchProfile(_) => grant.require(Permission::Admin),
    }
}

/// Checks that the grant allows a job. Called when it starts, while it runs, and when it commits.
pub fn authorize_job(grant: &Grant, spec: &JobSpec) -> Result<(), Permission> {
    if let Some(alias) = spec.alias() {
        grant.deploy(alias)?;
    }
    spec.keys().into_iter().try_for_each(|keys| {
        grant.require(Permission::Read(keys.clone()))?;
        grant.require(Permission::Write(keys))
    })
}

/// Checks that the grant still allows the request that led to a timer. Called before each run.
pub fn authorize_timer(grant: &Grant, timer: &Timer) -> Result<(), Permission> {
    if timer.authority.is_direct {
        manage_timers(grant, Some(&timer.call.component))?;
    }
    grant.run(RunMode::Call, &timer.call.component, &timer.authority.function)
}

/// A client that may deploy to an alias could also change its timers through a function.
fn manage_timers(grant: &Grant, component: Option<&ComponentRef>) -> Result<(), Permission> {
    match component {
        Some(ComponentRef::Name(name)) => grant.deploy(name),
        Some(ComponentRef::Hash(_)) | None => grant.require(Permission::Admin),
    }
}

fn run(grant: &Grant, mode: RunMode, call: &Call) -> Result<(), Permission> {
    grant.run(mode, &call.component, &call.function)?;
    reads(grant, &call.reads)
}

/// An expectation counts as a read, because repeated comparisons reveal the value.
fn reads(grant: &Grant, reads: &[Read]) -> Result<(), Permission> {
    reads.iter().try_for_each(|read| match read {
        Read::Key { key, .. } => grant.read(key),
        Read::Range { range, .. } => grant.read_range(range),
    })
}

fn transact(grant: &Grant, transact: &Transact) -> Result<(), Permission> {
    reads(grant, &transact.reads)?;
    transact.operations().try_for_each(|operation| match operation {
        Operation::Get(key) => grant.read(key),
        Operation::Write(write) => grant.write(write.key()),
        Operation::Grant { .. } => grant.write_any(),
        // Lease ownership is checked when the entry is applied.
        Operation::KeepAlive(_) | Operation::Revoke(_) => grant.write_any(),
    })
}
