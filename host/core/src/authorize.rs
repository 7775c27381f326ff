//! The permissions that a request needs, and the part of an answer that its client may see.
//!
//! Promises that each key, range, name and function of a request is asked for, in both branches of a transaction, and that
//! a kind of request without a line here does not compile. Leaves out the keys of a lease, which only the state knows:
//! [`leases_of`] names the leases. Leaves out nodes, which may do everything (`aspen-node`).

use crate::access::{Grant, Permission};
use crate::change::Cause;
use crate::function::{Call, CallNote};
use crate::ids::{Caller, ComponentRef, LeaseId, ShardId};
use crate::key::{KeyRange, Pattern};
use crate::placement::{PlacementChange, key_of};
use crate::protocol::{ChangesRequest, Command, QueryReply, Request, Response, ScanRequest};
use crate::state::NewSchedule;
use crate::transaction::{Expiry, Operation, Read, Transact};

/// Fails with the first permission that a request needs and the grant lacks.
pub fn authorize(grant: &Grant, request: &Request) -> Result<(), Permission> {
    if grant.is_admin() {
        return Ok(());
    }
    match request {
        // Every client needs the addresses and its own session. Of the others `shown` leaves what is the client's.
        Request::Cluster | Request::Access | Request::Note { .. } | Request::Lease { .. } => Ok(()),
        Request::Components | Request::Quotas { .. } | Request::Time { .. } => Ok(()),
        Request::AddSignature { name, .. } => grant.deploy(name),
        Request::Audit { .. } | Request::SetBudget { .. } => grant.must(Permission::Admin),
        // The audit log, as a range of keys.
        Request::Scan(ScanRequest { shard: ShardId::SYSTEM, .. })
        | Request::Changes(ChangesRequest { shard: ShardId::SYSTEM, .. }) => {
            grant.must(Permission::Admin)
        }
        // Whoever knows the id has opened the view: ids are random.
        Request::CloseView { .. } => Ok(()),
        Request::Status
        | Request::Disk
        | Request::Statistics { .. }
        | Request::Usage
        | Request::Budgets
        | Request::Metrics => grant.must(Permission::Observe),
        Request::ChangeLog { .. } => {
            either(grant.must(Permission::Observe), grant.must(Permission::Backup))
        }
        Request::Leases { .. }
        | Request::Component { .. }
        | Request::CatalogLog { .. }
        | Request::Policy => grant.must(Permission::Backup),
        Request::Schedules { .. } => either(grant.deploy_any(), grant.must(Permission::Backup)),
        Request::Place(PlacementChange::AddNode { address }) | Request::Join { address, .. } => {
            let key = key_of(address).map(|key| Pattern::of_name(&key.to_ascii_lowercase()));
            grant.must(Permission::Join(key.unwrap_or_else(Pattern::all)))
        }
        Request::Place(_) | Request::SwitchProfile { .. } | Request::ChangeAccess(_) => {
            grant.must(Permission::Admin)
        }
        Request::Verify { .. } | Request::Verified { .. } => grant.must(Permission::Admin),
        Request::Write { command, .. } => write(grant, command),
        Request::Across { transact: it, .. } => transact(grant, it),
        Request::CallAcross { call: it, .. } => call(grant, it),
        Request::Query(query) | Request::QueryPast { query, .. } => call(grant, &query.call),
        Request::Get { keys, reads: depends, .. } => {
            keys.iter().try_for_each(|key| grant.read(key))?;
            reads(grant, depends)
        }
        Request::Scan(scan) => {
            grant.read_range(&scan.range)?;
            reads(grant, &scan.reads)
        }
        Request::OpenView { range, .. } | Request::OpenPast { range, .. } => {
            grant.read_range(range)
        }
        Request::Passed { range, .. } => grant.read_range(range),
        Request::Changes(changes) => grant.read_range(&changes.range),
        // The answer has the results of others' calls.
        Request::Rehearse { .. } => grant.read_range(&KeyRange::all()),
        Request::Describe { component } => grant.describe(component),
        Request::History { name } => grant.describe(&ComponentRef::Name(name.clone())),
        Request::Notes { of, .. } => match of.as_ref().and_then(ComponentRef::name) {
            Some(name) => grant.deploy(name),
            None => grant.deploy_any(),
        },
    }
}

/// Fails with the first permission if the grant has neither.
fn either(first: Result<(), Permission>, second: Result<(), Permission>) -> Result<(), Permission> {
    if second.is_ok() { Ok(()) } else { first }
}

fn write(grant: &Grant, command: &Command) -> Result<(), Permission> {
    match command {
        Command::OpenSession => Ok(()),
        Command::Transact(it) => transact(grant, it),
        Command::Call(it) => call(grant, it),
        Command::Upload(upload) => grant.deploy(&upload.name),
        Command::UploadPart(_) => grant.deploy_any(),
        Command::FinishUpload { name, .. } | Command::RemoveName { name } => grant.deploy(name),
        Command::Point { name, .. } | Command::Canary { name, .. } => grant.deploy(name),
        Command::Schedule(NewSchedule { name, call: it, .. }) => {
            grant.deploy(name)?;
            call(grant, it)
        }
        Command::Unschedule { name } => grant.deploy(name),
        Command::Retain(_) | Command::SetQuota { .. } | Command::Unpause => {
            grant.must(Permission::Admin)
        }
        // No client may ask for these: see `Command::is_for_clients`.
        Command::Prepare(_) | Command::Decide(_) | Command::Finish(_) => {
            grant.must(Permission::Admin)
        }
        Command::Noop | Command::Conclude(_) | Command::Forget(_) => grant.must(Permission::Admin),
        Command::Tick | Command::SwitchProfile(_) | Command::Verify => {
            grant.must(Permission::Admin)
        }
        Command::Resume { .. } | Command::Restore(_) => grant.must(Permission::Admin),
    }
}

fn call(grant: &Grant, call: &Call) -> Result<(), Permission> {
    grant.call(&call.component, &call.function)?;
    reads(grant, &call.reads)
}

/// An expectation tells whether it holds, and so by and by the value: it is a read.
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
        Operation::Grant { .. } | Operation::GrantNamed { .. } => grant.write_any(),
        // With the keys of the lease: see `leases_of`.
        Operation::KeepAlive(_) | Operation::Revoke(_) => grant.write_any(),
    })
}

/// A use of a lease that exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseUse {
    pub lease: LeaseId,
    /// True if the lease ends: then keys are removed that may be attached in this moment.
    pub ends: bool,
}

/// Returns the leases that a request keeps alive, ends, or attaches keys to. Its client must be able to write every key
/// that they have; to end a lease without keys takes the permission to write every key.
pub fn leases_of(request: &Request) -> Vec<LeaseUse> {
    let (Request::Write { command: Command::Transact(transact), .. }
    | Request::Across { transact, .. }) = request
    else {
        return vec![];
    };
    let used = |operation: &Operation| match operation {
        Operation::KeepAlive(lease) => Some(LeaseUse { lease: *lease, ends: false }),
        Operation::Revoke(lease) => Some(LeaseUse { lease: *lease, ends: true }),
        Operation::Write(write) => match write.expiry() {
            Expiry::Lease(lease) => Some(LeaseUse { lease, ends: false }),
            _ => None,
        },
        _ => None,
    };
    transact.operations().filter_map(used).collect()
}

/// Returns the part of an answer that the client with the key `caller` may see.
pub fn shown(grant: &Grant, caller: Caller, mut response: Response) -> Response {
    if grant.is_admin() {
        return response;
    }
    match &mut response {
        Response::Components(all) => {
            all.retain(|info| grant.describe(&ComponentRef::Name(info.name.clone())).is_ok());
        }
        Response::Schedules(all) if grant.must(Permission::Backup).is_err() => {
            all.retain(|(name, _)| grant.deploy(name).is_ok());
        }
        Response::Quotas(all) if !grant.allows(&Permission::Observe) => {
            all.retain(|quota| {
                [Permission::Read, Permission::Write]
                    .iter()
                    .any(|may| grant.allows(&may(quota.prefix.clone())))
            });
        }
        Response::Metrics(it) => it.activity.hot_keys.retain(|(key, _)| grant.read(key).is_ok()),
        Response::Notes(notes) => notes.retain(|note| is_shown(grant, caller, note)),
        Response::Lease(Some(lease)) => lease.keys.retain(|key| grant.read(key).is_ok()),
        Response::Query(reply) => hide_keys(grant, reply),
        Response::Changes(page) if grant.read_range(&KeyRange::all()).is_err() => {
            page.sets.iter_mut().for_each(|set| hide_arguments(&mut set.cause));
        }
        _ => {}
    }
    response
}

/// Returns true if a note is of the client's own call, or of a component that the client looks after.
fn is_shown(grant: &Grant, caller: Caller, note: &CallNote) -> bool {
    let looked_after = match note.named.name() {
        Some(name) => grant.deploy(name),
        None => grant.must(Permission::Deploy(Pattern::all())),
    };
    note.caller == caller || looked_after.is_ok()
}

/// Leaves out the keys that a function touched and its caller may not read.
fn hide_keys(grant: &Grant, reply: &mut QueryReply) {
    if let Some(run) = &mut reply.dry_run {
        run.reads.retain(|(key, _)| grant.read(key).is_ok());
        run.writes.retain(|write| grant.read(write.key()).is_ok());
    }
}

/// Leaves out the arguments of a call, which may be about keys that the reader of its changes may not read.
fn hide_arguments(cause: &mut Cause) {
    if let Cause::CallWithArguments { caller, component, function, .. } = cause {
        let (caller, component, function) = (*caller, *component, function.clone());
        *cause = Cause::Call { caller, component, function };
    }
}
