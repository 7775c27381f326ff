//! Validates and proposes client writes, retrying while a cross-shard transaction blocks them.
//!
//! Guarantees that only the leader proposes, that entries respect the size limit, and that a
//! component is compiled before it is proposed. Out of scope: cross-shard transactions
//! (`cross_shard`).

use std::sync::Arc;

use aspen_core::codec::encode;
use aspen_core::entry::{Command, Entry, Outcome, Upload};
use aspen_core::ids::Caller;
use aspen_core::limits::{COMPONENT_BYTES_MAX, ENTRY_BYTES_MAX};
use aspen_core::refusal::Refusal;
use aspen_protocol::ErrorReply;
use aspen_protocol::request::Write;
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

/// Proposes a client's command and returns the outcome.
pub async fn write(
    runner: &FunctionRunner,
    from: &Sender<'_>,
    Write { shard, request, command }: Write,

    waits: &mut Waits,
) -> Result<Bytes, ErrorReply> {
    let node = &runner.node;
    let mut since = Instant::now();
    // This only avoids needless validation and compilation. Raft decides who may propose.
    let replica = local_leader(node, shard)?;
    if !command.is_for_clients() || (request.is_none() && command != Command::OpenSession) {
        let reason = "a write requires a request id from an open session".into();
        return Err(ErrorReply::Invalid { reason });
    }
    let caller = from.caller();
    let checked = match command {
        // Boxed because the future is large and rarely needed.
        Command::Upload(_) | Command::FinishUpload { .. } => {
            let _guard = from.lock_uploads().await;
            Box::pin(check_upload(node, &replica, caller, &command)).await
        }
        Command::Release { owner, .. } if !owner.is_admin() => {
            replica.views.release(owner);
            Ok(None)
        }
        _ => Ok(check_size(&command).err()),
    };
    add_elapsed(&mut waits.checks, &mut since);
    if let Some(refusal) = checked? {
        return Ok(encode(&Outcome::Refused(refusal)));
    }
    if matches!(command, Command::Upload(_) | Command::FinishUpload { .. }) {
        // Check again, since the publisher may have been removed during compilation.
        Box::pin(check_signature(&runner.access, &command)).await?;
    }
    let tenant = from.tenant(&command);
    let written = Entry { tenant, ..replica.entry(caller, request, command) };
    let entry = encode(&written);
    if entry.len() > ENTRY_BYTES_MAX {
        let reason = format!("entry is {} bytes; the limit is {ENTRY_BYTES_MAX}", entry.len());
        return Err(ErrorReply::Invalid { reason });
    }
    add_elapsed(&mut waits.checks, &mut since);
    let until = since + LOCKED_WAIT;
    tracing::trace!(target: "aspen::timeline", "proposing");
    loop {
        let pass = match &written.command {
            Command::Call(call) => {
                runner
                    .admission
                    .admit(caller, from.owner(), Executor::apply(replica.id), call)
                    .await
            }
            _ => Ok(None),
        };
        add_elapsed(&mut waits.turn, &mut since);
        let outcome = match pass? {
            None => replica.propose_batched(entry.clone()).await,
            Some(pass) => propose_heavy(&replica, entry.clone(), pass).await,
        };
        add_elapsed(&mut waits.log, &mut since);
        tracing::trace!(target: "aspen::timeline", "outcome received");
        let outcome = outcome?;
        let Some(by) = locked_by(&outcome) else { return Ok(outcome) };
        let freed = Box::pin(wait_for(node, &replica, by, until)).await;
        add_elapsed(&mut waits.locks, &mut since);
        freed?;
    }
}

/// Checks the limits that depend only on the command. A retry would fail the same check, so the
/// rejection does not need to be recorded in the log.
fn check_size(command: &Command) -> Result<(), Refusal> {
    match command {
        Command::Transact(transact) => transact.check(),
        Command::Call(call) => call.check(),
        Command::Schedule(schedule) => schedule.check(),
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

/// Proposes a heavy call. It counts as running until its outcome is known, even if the client
/// disconnects.
async fn propose_heavy(
    replica: &Arc<Replica>,
    entry: Bytes,
    pass: Pass,
) -> Result<Bytes, ReplicaError> {
    let replica = replica.clone();
    let proposed = tokio::spawn(async move {
        let outcome = replica.propose_batched(entry).await;
        drop(pass);
        outcome
    });
    // The task exits without a result only when the runtime shuts down.
    proposed.await.unwrap_or(Err(ReplicaError::Unknown))
}
