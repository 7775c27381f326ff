//! Proposes time-driven entries for expired leases and due schedules.
//!
//! Guarantees that the leader keeps proposing entries until, according to its clock, no lease
//! expiry or schedule is due. Shards are independent, so one without a quorum does not delay the
//! others. Leases expire and schedules run only through log entries, based on entry time, so
//! competing leaders at worst propose no-ops. After a service gap, leases first get a grace period
//! (`replica/service.rs`).
//!
//! A schedule runs with its author's current permissions and is charged to the author's budget.
//! Authors are served round-robin, so one author's backlog does not delay the others.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::{Arc, Weak};

use aspen_core::access::AccessList;
use aspen_core::bug::{Bug, is_injected};
use aspen_core::codec::decode;
use aspen_core::entry::{Command, Outcome};
use aspen_core::ids::{Caller, Name, Owner, ShardId};
use aspen_core::state::{Header, Resident, Schedule, ScheduledRun};
use aspen_core::view::View;
use aspen_net::PeerId;
use aspen_protocol::authorize::authorize_schedule;
use aspen_protocol::{ErrorReply, cost};
use tokio::time::Instant;

use crate::access;
use crate::access::{KnownClient, Meter, budgets};
use crate::cross_shard::{locked_by, unlocked};
use crate::functions::admission::Executor;
use crate::functions::runner::FunctionRunner;
use crate::limits::{EXPIRY_CHECK_INTERVAL, EXPIRY_CHECK_SHARE, LOCKED_WAIT};
use crate::replica::{Replica, failed};
use crate::replication::{LocalNode, ShardJobs, synced_leader};

/// Polls every shard until the node is dropped.
pub async fn tick(runner: Weak<FunctionRunner>) {
    let mut jobs = ShardJobs::default();
    let mut next = Instant::now() + EXPIRY_CHECK_INTERVAL;
    loop {
        tokio::select! {
            biased;
            Some((_, ())) = jobs.next() => continue,
            () = tokio::time::sleep_until(next) => {}
        }
        let Some(runner) = runner.upgrade() else { return };
        let node = &runner.node;
        let shards = node.router().all().count() as u32;
        next = Instant::now() + EXPIRY_CHECK_INTERVAL.max(EXPIRY_CHECK_SHARE * shards);
        for replica in node.replicas().filter(|replica| node.serves(replica.id)) {
            let has_work = replica.must_resume() || is_due(&replica);
            if has_work && !jobs.is_busy(replica.id) {
                jobs.start(replica.id, propose_due(Arc::downgrade(&runner), replica));
            }
        }
    }
}

/// Returns true if a lease expiry or schedule is due and a quorum is available. Entries queued
/// without a quorum would expire leases that clients were unable to renew.
fn is_due(replica: &Replica) -> bool {
    replica.reader.next_due().is_some_and(|due| due <= replica.now()) && replica.has_quorum()
}

/// Keeps proposing entries as long as work is due and each entry makes progress. A failed step is
/// retried later, by this leader or the next.
async fn propose_due(runner: Weak<FunctionRunner>, replica: Arc<Replica>) {
    if replica.resume().await.is_err() {
        return;
    }
    let has_work = |runner: &Arc<FunctionRunner>| runner.node.leads(replica.id) && is_due(&replica);
    let mut leases = usize::MAX;
    while let Some(runner) = runner.upgrade().filter(has_work) {
        let clock = replica.now();
        let inspect = move |_: &dyn View, resident: &Resident, header: Header| {
            let now = header.clock.max(clock);
            let mut due = BTreeMap::new();
            for (name, schedule) in resident.schedules.due(now) {
                due.entry(schedule.owner()).or_insert_with(|| (name.clone(), schedule.clone()));
            }
            let needs_tick = resident.next_tick().is_some_and(|due| due <= now);
            Ok((due, needs_tick.then_some(resident.leases.len())))
        };
        let Ok((due, left)) = replica.reader.inspect(inspect).await else { return };
        let due: BTreeMap<Owner, (Name, Schedule)> = due;
        // A lease with a locked key cannot expire yet.
        let mut has_progress = left.is_some_and(|left| left < mem::replace(&mut leases, left));
        let tick = || replica.encoded_entry(Caller::LOCAL, None, Command::Tick);
        if has_progress && replica.propose(tick()).await.is_err() {
            return;
        }
        for (name, schedule) in due.into_values() {
            has_progress |= run_schedule(&runner, &replica, name, schedule).await.is_some();
        }
        if !has_progress {
            return;
        }
    }
}

/// Runs or pauses a schedule. Returns `None` if the schedule is still due.
async fn run_schedule(
    runner: &FunctionRunner,
    replica: &Replica,
    name: Name,
    mut schedule: Schedule,
) -> Option<()> {
    access::ensure_current(&runner.access).await.ok()?;
    let mut run = ScheduledRun::new(&name, &schedule, None);
    // Keep this until the run finishes, so that access list changes wait for the run.
    let author = author_of(runner, &name, &schedule);
    let (mut pass, mut prefixes) = (None, vec![]);
    let client = author.as_ref().and_then(Option::as_deref);
    if author.is_some() {
        let principal = client.and_then(|client| client.principal.get());
        schedule.call.scope = access::scope_of(&runner.access, principal, &schedule.call);
        prefixes = budgets::of_call(&runner.access, &schedule.call);
    }
    let own = client.map(|client| &client.account.meter);
    let meters: Vec<&Meter> = own.into_iter().chain(prefixes.iter().map(Arc::as_ref)).collect();
    if author.is_some() {
        meters.iter().all(|meter| meter.has_units()).then_some(())?;
        // Scheduled calls are also subject to admission control.
        let executor = Executor::apply(replica.id);
        let owner = client.map_or(Owner::ADMIN, |client| client.owner);
        let admitted = runner.admission.admit(schedule.caller, owner, executor, &schedule.call);
        pass = admitted.await.ok()?;
        run.scope = Some(schedule.call.scope);
    }
    let entry = replica.encoded_entry(Caller::LOCAL, None, Command::RunSchedule(run));
    let outcome = replica.propose(entry).await;
    // Release the slot so that other calls can run while this one waits for a lock.
    drop(pass);
    let outcome = outcome.ok()?;
    if let Some(by) = locked_by(&outcome) {
        drop(author);
        unlocked(&runner.node, replica, by, Instant::now() + LOCKED_WAIT).await;
        return Some(());
    }
    let outcome: Outcome = decode(&outcome).ok()?;
    meters.iter().for_each(|meter| meter.charge(1 + cost::of_outcome(&outcome)));
    (outcome != Outcome::Ticked).then_some(())
}

/// Returns a schedule's author, if still authorized. Returns `Some(None)` if the author is not a
/// principal, which happens when the schedule was created with a member's ticket or in a cluster
/// without an access list.
fn author_of(
    runner: &FunctionRunner,
    name: &Name,
    schedule: &Schedule,
) -> Option<Option<Arc<KnownClient>>> {
    if is_injected(Bug::OrphanSchedule) {
        return Some(None);
    }
    let principal = schedule.call.scope.principal.as_ref().map(|it| it.name.clone());
    let Some(principal) = principal.or_else(|| initial_name(runner, schedule.caller)) else {
        let of_node =
            runner.node.membership().operated_by(PeerId::from_bytes(*schedule.caller.as_bytes()));
        return of_node.is_none_or(|(_, is_member)| is_member).then_some(None);
    };
    let client = runner.access.grants.find_named(&principal)?;
    access::check_not_expired(&runner.node, &client).ok()?;
    authorize_schedule(&client.grant, name, &schedule.call).ok()?;
    Some(Some(client))
}

/// For a client that existed before the access list was created, returns the name that it was
/// assigned in the list.
fn initial_name(runner: &FunctionRunner, key: Caller) -> Option<Name> {
    if runner.access.grants.epoch() == 0 {
        return None;
    }
    let keys = runner.node.opener().identity.clients.iter().map(|key| Caller::new(*key.as_bytes()));
    AccessList::bootstrap(keys.collect::<BTreeSet<_>>()).find(key).cloned()
}

/// Returns the schedules of a shard.
pub async fn schedules(
    node: &LocalNode,
    shard: ShardId,
) -> Result<Vec<(Name, Schedule)>, ErrorReply> {
    let replica = synced_leader(node, shard).await?;
    let all = |resident: &Resident| {
        let all = resident.schedules.iter();
        all.map(|(name, schedule)| (name.clone(), schedule.clone())).collect()
    };
    let found = replica.reader.inspect(move |_, resident, _| Ok(all(resident))).await;
    found.map_err(failed)
}
