//! Validates and proposes client writes, retrying while a cross-shard transaction blocks them.
//!
//! Guarantees that only the leader proposes, that entries respect the size limit, and that a
//! component is compiled before it is proposed. Out of scope: cross-shard transactions
//! (`cross_shard`).

use std::sync::Arc;

use aspen_core::codec::encode;
use aspen_core::entry::{Command, Entry, EntryBatch, Outcome, Upload};
use aspen_core::ids::{Caller, RequestId, ShardId};
use aspen_core::limits::{COMPONENT_BYTES_MAX, ENTRY_BYTES_MAX};
use aspen_core::refusal::Refusal;
use aspen_protocol::{ErrorReply, Request};
use bytes::Bytes;
use tokio::time::Instant;

use crate::access::{Sender, check_signature};
use crate::cross_shard::{locked_by, wait_for};
use crate::functions::{Executor, FunctionRunner, Pass, check_staged, compile_everywhere};
use crate::limits::LOCKED_WAIT;
use crate::monitoring::{Waits, add_elapsed};
use crate::peer::ComponentSource;
use crate::replica::{Replica, ReplicaError};
use crate::replication::{LocalNode, local_leader};

/// Proposes a client's commands together and returns the result of each command.
///
/// A write that was sent on its own (`may_wait` is true) waits for admission and for locks. A write
/// that is part of a batch is deferred instead.
pub async fn write(
    runner: &FunctionRunner,
    from: &Sender<'_>,
    (shard, writes): (ShardId, Vec<Request>),
    may_wait: bool,
    waits: &mut Waits,
) -> Result<Vec<Result<Bytes, ErrorReply>>, ErrorReply> {
    let mut since = Instant::now();
    // This check only avoids needless validation and compilation. Raft decides who may propose.
    let replica = local_leader(&runner.node, shard)?;
    let mut entries = EntryBatch::default();
    let mut rejections = Vec::with_capacity(writes.len());
    let caller = from.caller();
    let mut stamp = None;
    let mut lone_call = None;
    for write in writes {
        let Request::Write { request, command, .. } = write else {
            return Err(ErrorReply::Malformed { reason: "expected only writes".into() });
        };
        let rejection =
            check(runner, from, &replica, request, &command, may_wait).await.transpose();
        if rejection.is_none() {
            let stamp = *stamp.get_or_insert_with(|| replica.now());
            // Only functions use the seed, and 0 has the shortest encoding.
            let seed = if matches!(command, Command::Transact(_)) { 0 } else { rand::random() };
            let tenant = from.tenant(&command);
            let claim = from.claim.as_deref().cloned().map(Box::new);
            let layout = from.layout;
            let entry = Entry { stamp, seed, caller, tenant, request, command, claim, layout };
            entries.push(&entry);
            if may_wait && let Command::Call(call) = entry.command {
                lone_call = Some(call);
            }
        }
        rejections.push(rejection.map(|it| it.map(|refusal| encode(&Outcome::Refused(refusal)))));
    }
    add_elapsed(&mut waits.checks, &mut since);
    // Only a write that was sent on its own can be this large.
    if entries.bytes() > ENTRY_BYTES_MAX {
        let reason = format!("entry is {} bytes; the limit is {ENTRY_BYTES_MAX}", entries.bytes());
        return Err(ErrorReply::Invalid { reason });
    }
    let until = since + LOCKED_WAIT;
    let mut outcomes = vec![];
    while entries.count() > 0 {
        let pass = match &lone_call {
            Some(call) => {
                runner.admission.admit(caller, from.owner(), Executor::apply(shard), call).await
            }
            None => Ok(None),
        };
        add_elapsed(&mut waits.queue_wait, &mut since);
        let proposed = match pass? {
            None => replica.propose_batched(&entries).await,
            Some(pass) => propose_heavy(&replica, entries.clone(), pass).await,
        };
        add_elapsed(&mut waits.log, &mut since);
        outcomes = proposed?;
        let lone = outcomes.first().filter(|_| may_wait);
        let Some(by) = lone.and_then(|outcome| locked_by(outcome)) else { break };
        let freed = Box::pin(wait_for(&runner.node, &replica, by, until)).await;
        add_elapsed(&mut waits.locks, &mut since);
        freed?;
    }
    let mut outcomes = outcomes.into_iter();
    let mut next = || match outcomes.next() {
        Some(outcome) if locked_by(&outcome).is_some() => Err(ErrorReply::Deferred),
        outcome => outcome.ok_or(ErrorReply::OutcomeUnknown),
    };
    Ok(rejections.into_iter().map(|rejection| rejection.unwrap_or_else(&mut next)).collect())
}

/// Returns a refusal or an error if the write must not be proposed.
async fn check(
    runner: &FunctionRunner,
    from: &Sender<'_>,
    replica: &Replica,
    request: Option<RequestId>,
    command: &Command,
    may_wait: bool,
) -> Result<Option<Refusal>, ErrorReply> {
    if !command.is_for_clients() || (request.is_none() && *command != Command::OpenSession) {
        let reason = "a write requires a request id from an open session".into();
        return Err(ErrorReply::Invalid { reason });
    }
    match command {
        // The futures are boxed because they are large and rarely needed.
        Command::Upload(_) | Command::FinishUpload { .. } => {
            let _guard = from.lock_uploads().await;
            let checked = Box::pin(check_upload(&runner.node, replica, from.caller(), command));
            let refusal = checked.await?;
            // Check again, since the publisher may have been removed during compilation.
            Box::pin(check_signature(&runner.access, command)).await?;
            Ok(refusal)
        }
        Command::Release { owner, .. } if !owner.is_admin() => {
            replica.views.release(*owner);
            Ok(None)
        }
        Command::Call(call)
            if !may_wait && !runner.admission.admit_light(Executor::apply(replica.id), call) =>
        {
            Err(ErrorReply::Deferred)
        }
        _ => Ok(check_size(command).err()),
    }
}

/// Checks the limits that depend only on the command. A retry would fail the same check, so the
/// rejection does not need to be recorded in the log.
fn check_size(command: &Command) -> Result<(), Refusal> {
    match command {
        Command::Transact(transact) => transact.check(),
        Command::Call(call) => call.check(),
        Command::SetTimer(timer) => timer.check(),
        _ => Ok(()),
    }
}

/// Checks and compiles an upload on all replicas before it is proposed. Returns a refusal if the
/// parts of an upload are not complete.
async fn check_upload(
    node: &LocalNode,
    replica: &Replica,
    caller: Caller,
    command: &Command,
) -> Result<Option<Refusal>, ErrorReply> {
    match command {
        Command::Upload(Upload { bytes, .. }) => {
            if bytes.len() > COMPONENT_BYTES_MAX {
                let reason =
                    format!("a component of {} bytes requires a multipart upload", bytes.len());
                return Err(ErrorReply::Invalid { reason });
            }
            let source = ComponentSource::Bytes(bytes.clone());
            Box::pin(compile_everywhere(node, replica, bytes.clone(), source)).await?;
            Ok(None)
        }
        Command::FinishUpload { component, .. } => {
            let complete = Box::pin(check_staged(node, replica, caller, *component)).await?;
            Ok((!complete).then_some(Refusal::UploadIncomplete))
        }
        _ => Ok(None),
    }
}

/// Proposes a heavy call. For admission control, the call counts as running until its outcome is
/// known, even if the client disconnects.
async fn propose_heavy(
    replica: &Arc<Replica>,
    entries: EntryBatch,
    pass: Pass,
) -> Result<Vec<Bytes>, ReplicaError> {
    let replica = replica.clone();
    let proposed = aspen_store::spawn(async move {
        let outcome = replica.propose_batched(&entries).await;
        drop(pass);
        outcome
    });
    // The task exits without a result only when the runtime shuts down.
    proposed.await.unwrap_or(Err(ReplicaError::Unknown))
}
