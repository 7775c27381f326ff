//! The filter through which every response and error passes before it leaves a node.
//!
//! Guarantees that a client sees only the keys that it may read or write, and only the logs of
//! functions that it may deploy or dry-run. A client that may deploy a function also sees the keys
//! in that function's faults, since it could deploy code that logs them. A new response, error or
//! fault variant does not compile until it is handled here. Out of scope: function return values.

use crate::error::ErrorReply;
use crate::metrics::NodeMetrics;
use crate::request::{Request, Response};
use aspen_core::access::{Grant, Permission, RunMode};
use aspen_core::bug::{Bug, is_injected};
use aspen_core::change::{Cause, ChangeSet};
use aspen_core::codec::{decode, encode};
use aspen_core::entry::{Outcome, QueryReply};
use aspen_core::function::{CallEndKind, CallRecord, FunctionStatistics, GuestFault};
use aspen_core::ids::{Caller, ComponentRef, Owner};
use aspen_core::key::{Key, KeyRange, Pattern};
use aspen_core::placement::Reshard;
use aspen_core::refusal::Refusal;
use aspen_core::state::{Job, JobFailure, Quota, Timer, TimerId};

/// The placeholder for a key that the client may not see.
pub const HIDDEN: &str = "<hidden>";

/// The filter for the response to one request.
#[derive(Clone, Copy, Debug)]
pub struct Redactor<'a> {
    grant: &'a Grant,
    caller: Caller,
    owner: Owner,
    /// True if the client may deploy the component that the request runs.
    deploys: bool,
    /// True if the client may dry-run the function that the request runs.
    dry_runs: bool,
}

impl<'a> Redactor<'a> {
    pub fn new(grant: &'a Grant, caller: Caller, owner: Owner, request: &Request) -> Self {
        let call = request.call().filter(|_| !grant.is_admin());
        let deploys = call.is_some_and(|call| deploys(grant, &call.component));
        let dry_runs =
            call.is_some_and(|it| grant.run(RunMode::DryRun, &it.component, &it.function).is_ok());
        Self { grant, caller, owner, deploys, dry_runs }
    }

    /// Redacts everything in a response that the client may not see.
    pub fn response(&self, response: &mut Response) {
        let grant = self.grant;
        if grant.is_admin() {
            return;
        }
        match response {
            Response::Error(error) => self.error(error),
            Response::Outcome(encoded) if Outcome::is_result(encoded) => {}
            Response::Outcome(encoded) => {
                if let Ok(mut outcome) = decode(encoded) {
                    self.outcome(&mut outcome);
                    *encoded = encode(&outcome);
                }
            }
            Response::Query(reply) => self.query(reply),
            Response::Live(update) => update.reply.iter_mut().for_each(|it| self.query(it)),
            Response::Components(all) => {
                all.retain(|info| grant.describe(&ComponentRef::Name(info.name.clone())).is_ok());
            }
            Response::History(alias) if !grant.allows(&Permission::Backup) => {
                let canary = alias.canary.iter_mut().map(|canary| &mut canary.target);
                alias.history.iter_mut().chain(canary).for_each(|it| it.deployer = None);
            }
            Response::Timers(page) if !grant.allows(&Permission::Backup) => {
                page.timers.iter_mut().for_each(|timer| self.timer(timer));
            }
            Response::Jobs(all) => all.retain_mut(|job| self.job(job)),
            Response::Tables(all) => all.retain(|(table, _)| grant.describe_table(table).is_ok()),
            Response::Quotas(all) => self.quotas(all),
            Response::Metrics(metrics) => self.metrics(metrics),
            Response::Statistics(all) => self.statistics(all),
            Response::CallLogs(records) => records.retain_mut(|record| self.call_record(record)),
            Response::Lease(lease) => {
                lease.iter_mut().for_each(|it| it.keys.retain(|key| grant.read(key).is_ok()));
                lease.take_if(|it| it.owner != self.owner && it.keys.is_empty());
            }
            Response::Changes(page) => page.sets.iter_mut().for_each(|set| self.change_set(set)),
            Response::ReplayedCall(both) => {
                [&mut both.was, &mut both.now].into_iter().for_each(|it| self.query(it))
            }
            // The problem of a reshard may name another tenant's quota.
            Response::Cluster(cluster) if !grant.allows(&Permission::Observe) => {
                if let Some(Reshard { problem: Some(problem), .. }) = &mut cluster.placement.reshard
                {
                    *problem = HIDDEN.into();
                }
            }
            // A client that was authorized to send the request may see these responses in full.
            Response::Records { .. } | Response::Page(_) => {}
            Response::Timers(_) | Response::History(_) | Response::Leases(_) => {}
            Response::StoredComponents(_) | Response::Policy(_) | Response::ComponentPart(_) => {}
            Response::Access { .. } | Response::Audit(_) | Response::Holdings(_) => {}
            Response::Usage(_) | Response::Budgets(_) | Response::Verified(_) => {}
            // These responses contain no keys.
            Response::Cluster(_) | Response::Status(_) | Response::Disk(_) => {}
            Response::Placed { .. } | Response::Joined { .. } | Response::AccessChanged { .. } => {}
            Response::KeysReserved(_) | Response::KeysReleased { .. } => {}
            Response::Resharding(_) | Response::LaggingShards(_) => {}
            Response::View(_) | Response::ViewClosed | Response::Manifest(_) => {}
            Response::ProtocolRaised | Response::Verifying { .. } | Response::SignatureAdded => {}
            Response::ChangeLog(_) | Response::Watermark { .. } | Response::Time(_) => {}
        }
    }

    /// Redacts everything in an error that the client may not see.
    pub fn error(&self, error: &mut ErrorReply) {
        use ErrorReply::*;
        if self.grant.is_admin() || is_injected(Bug::RawErrors) {
            return;
        }
        match error {
            QueryWrites { key } if !self.deploys => self.key(key),
            ValueNotKept { key } => self.key(key),
            // The text comes from the storage engine, and may quote a row.
            Failed { reason } => {
                *reason = "an operator can find the cause with `aspen status`".into()
            }
            // These errors only echo the request or describe the cluster.
            QueryWrites { .. } | Invalid { .. } | NotFound { .. } | Malformed { .. } => {}
            BadComponent { .. } | Denied { .. } | Unsigned { .. } | Unavailable { .. } => {}
            NotLeader { .. } | NotHere { .. } | OutcomeUnknown | ViewLost | Compacted { .. } => {}
            WrongLayout { .. } | WrongShard { .. } | Resharded { .. } => {}
            OverBudget { .. } | NoPermission | JoinUsed | Deferred | TooManyLiveQueries => {}
        }
    }

    fn outcome(&self, outcome: &mut Outcome) {
        match outcome {
            Outcome::Refused(refusal) => self.refusal(refusal),
            Outcome::Faulted { fault, .. } if !self.deploys => self.fault(fault),
            Outcome::Conflict { conflicts, .. } => {
                conflicts.retain(|conflict| self.grant.read(&conflict.key).is_ok());
            }
            _ => {}
        }
    }

    fn refusal(&self, refusal: &mut Refusal) {
        match refusal {
            Refusal::OverQuota { prefix, .. } => self.pattern(prefix),
            Refusal::GetAfterWrite { key } => self.key(key),
            _ => {}
        }
    }

    fn fault(&self, fault: &mut GuestFault) {
        use GuestFault::*;
        match fault {
            OutOfScope { keys } | OtherTag { keys } => self.pattern(keys),
            OutOfFuel | Unreachable | OutOfMemory | OutOfBounds | Arithmetic | Trap => {}
            BadIndirectCall
            | BadInterface
            | TooManyWrites
            | KeyOrValueLength
            | GuestFault::Timer
            | Exception
            | ReadOnly => {}
            ResultTooLarge | RevisionUnknown | TableKey | Table | SchemaChanging | TooManyReads => {
            }
        }
    }

    fn query(&self, reply: &mut QueryReply) {
        self.outcome(&mut reply.outcome);
        let Some(run) = &mut reply.dry_run else { return };
        run.reads.retain(|(key, _)| self.grant.read(key).is_ok());
        run.writes.retain(|write| match TimerId::of(write.key()) {
            // A timer's arguments may contain anything that the function read.
            Some(_) => self.deploys || self.grant.read_range(&KeyRange::all()).is_ok(),
            None => self.grant.read(write.key()).is_ok(),
        });
        if !self.deploys && !self.dry_runs {
            run.log.clear();
        }
    }

    /// Returns false if the client may not see the call log at all.
    fn call_record(&self, record: &mut CallRecord) -> bool {
        if deploys(self.grant, &record.named) {
            return true;
        }
        record.lines.clear();
        if let CallEndKind::Faulted(fault) = &mut record.ended {
            self.fault(fault);
        }
        record.caller == self.caller
    }

    /// The client may deploy the timer's component, so it sees the timer's name and fault.
    fn timer(&self, timer: &mut Timer) {
        if timer.owner() != self.owner {
            timer.call.args.clear();
        }
        timer.authority.keys = None;
        if let Some(Err(refusal)) = timer.last.as_mut().map(|last| &mut last.ended) {
            self.refusal(refusal);
        }
    }

    /// Returns false if the client may not see the job at all. Its messages may quote rows.
    fn job(&self, job: &mut Job) -> bool {
        let grant = self.grant;
        if let Some(pending) = job.pending.as_mut().filter(|_| !grant.allows(&Permission::Backup)) {
            pending.deployer = None;
        }
        if job.spec.keys().into_iter().all(|keys| grant.allows(&Permission::Read(keys))) {
            return true;
        }
        job.cursor = None;
        job.error.iter_mut().for_each(|error| *error = HIDDEN.into());
        if let Some(JobFailure::Rejected(reason)) = &mut job.failure {
            *reason = HIDDEN.into();
        }
        grant.allows(&Permission::Observe)
            || job.spec.alias().is_some_and(|alias| grant.deploy(alias).is_ok())
    }

    fn change_set(&self, set: &mut ChangeSet) {
        if self.grant.read_range(&KeyRange::all()).is_err() {
            self.cause(&mut set.cause);
        }
        // The terms of a lease identify its owner.
        if !self.grant.allows(&Permission::Backup) {
            set.changes.iter_mut().for_each(|change| change.terms = None);
        }
    }

    /// Removes the parts of a cause that may concern keys that the watcher may not read.
    fn cause(&self, cause: &mut Cause) {
        match cause {
            Cause::Timer { name, .. } => self.key(name),
            _ => hide_arguments(cause),
        }
    }

    fn quotas(&self, all: &mut Vec<Quota>) {
        let grant = self.grant;
        let observes = grant.allows(&Permission::Observe);
        let has = |may: fn(Pattern) -> Permission, keys: &Pattern| grant.allows(&may(keys.clone()));
        all.retain(|it| {
            observes || has(Permission::Read, &it.prefix) || has(Permission::Write, &it.prefix)
        });
        // The cursor used to compute a quota's initial usage is a key, so it must be redacted too.
        all.iter_mut().filter_map(|it| it.cursor.as_mut()).for_each(|cursor| cursor.clear());
    }

    fn metrics(&self, metrics: &mut NodeMetrics) {
        metrics.activity.hot_keys.retain(|(key, _)| self.grant.read(key).is_ok());
        self.statistics(&mut metrics.functions);
    }

    fn statistics(&self, all: &mut [FunctionStatistics]) {
        all.iter_mut().flat_map(|it| &mut it.faulted).for_each(|(fault, _)| self.fault(fault));
        for of in all {
            of.contention.hot_keys.retain(|(key, _)| self.grant.read(key).is_ok());
        }
    }

    fn key(&self, key: &mut Key) {
        if !self.grant.knows(&Pattern::of_key(key)) {
            *key = Key::try_from(HIDDEN).expect("the text is within the limit of a key");
        }
    }

    fn pattern(&self, keys: &mut Pattern) {
        if !self.grant.knows(keys) {
            *keys = Pattern::of_name(HIDDEN);
        }
    }
}

fn deploys(grant: &Grant, component: &ComponentRef) -> bool {
    match component.name() {
        Some(name) => grant.deploy(name).is_ok(),
        None => grant.allows(&Permission::Deploy(Pattern::all())),
    }
}

/// Removes the arguments of a call, which may concern keys that the watcher may not read.
fn hide_arguments(cause: &mut Cause) {
    if let Cause::CallWithArguments { caller, component, function, .. } = cause {
        let caller = *caller;
        let component = *component;
        let function = function.clone();
        *cause = Cause::Call { caller, component, function };
    }
}
