//! Validates and proposes client writes, retrying while a cross-shard transaction blocks them.
//!
//! Guarantees that only the leader proposes, that entries respect the size limit, and that a
//! component is compiled before it is proposed. Out of scope: cross-shard transactions
//! (`cross_shard`).

use std::sync::Arc;

use aspen_core::codec::encode;
use aspen_core::ids::{Caller, RequestId, ShardId};
use aspen_core::limits::{COMPONENT_BYTES_MAX, ENTRY_BYTES_MAX};
use aspen_core::protocol::{Command, Entry, ErrorReply, Outcome, Response, Upload};
use aspen_core::refusal::Refusal;
use bytes::Bytes;
use tokio::time::Instant;

use crate::admission::{Executor, Pass};
use crate::authorization::check_signature;
use crate::context::{NodeContext, led};
use crate::cross_shard::{locked_by, wait_for};
use crate::functions::{check_staged, compile_everywhere};
use crate::limits::LOCKED_WAIT;
use crate::peer::ComponentSource;
use crate::replica::{Replica, ReplicaError};
use crate::requests::sender::Sender;
use crate::requests::slow::{Waits, note};

/// Proposes a client's command and returns the outcome.
pub async fn write(
    node: &NodeContext,
    from: &Sender<'_>,
    shard: ShardId,
    request: Option<RequestId>,
    command: Command,
    waits: &mut Waits,
) -> Result<Response, ErrorReply> {
    let mut since = Instant::now();
    // This only avoids needless validation and compilation. Raft decides who may propose.
    let replica = led(node, shard)?;
    if !command.is_for_clients() || (request.is_none() && command != Command::OpenSession) {
        let reason = "a write needs a request id of an open session".into();
        return Err(ErrorReply::Invalid { reason });
    }
    let caller = from.caller();
    let checked = match command {
        // Boxed: large, and rarely needed.
        Command::Upload(_) | Command::FinishUpload { .. } => {
            let _turn = from.upload_turn().await;
            Box::pin(check_upload(node, &replica, caller, &command)).await
        }
        Command::Release { owner, .. } if !owner.is_admin() => {
            replica.views.release(owner);
            Ok(None)
        }
        _ => Ok(check_size(&command).err()),
    };
    note(&mut waits.checks, &mut since);
    if let Some(refusal) = checked? {
        return Ok(Response::Outcome(encode(&Outcome::Refused(refusal))));
    }
    if matches!(command, Command::Upload(_) | Command::FinishUpload { .. }) {
        // Check again, since the publisher may have been removed during compilation.
        Box::pin(check_signature(node, &command)).await?;
    }
    let tenant = from.tenant(&command);
    let written = Entry { tenant, ..replica.entry(caller, request, command) };
    let entry = encode(&written);
    if entry.len() > ENTRY_BYTES_MAX {
        let reason = format!("entry is {} bytes, limit is {ENTRY_BYTES_MAX}", entry.len());
        return Err(ErrorReply::Invalid { reason });
    }
    note(&mut waits.checks, &mut since);
    let until = since + LOCKED_WAIT;
    tracing::trace!(target: "aspen::timeline", "proposes");
    loop {
        let pass = match &written.command {
            Command::Call(call) => {
                node.admission()
                    .admit(caller, from.owner(), Executor::apply(replica.id), call)
                    .await
            }
            _ => Ok(None),
        };
        note(&mut waits.turn, &mut since);
        let outcome = match pass? {
            None => replica.propose_batched(entry.clone()).await,
            Some(pass) => propose_inside(&replica, entry.clone(), pass).await,
        };
        note(&mut waits.log, &mut since);
        tracing::trace!(target: "aspen::timeline", "has the outcome");
        let outcome = outcome?;
        let Some(by) = locked_by(&outcome) else { return Ok(Response::Outcome(outcome)) };
        let freed = Box::pin(wait_for(node, &replica, by, until)).await;
        note(&mut waits.locks, &mut since);
        freed?;
    }
}

/// Checks the limits that depend only on the command. Every attempt is rejected the same way, so no
/// log entry is needed.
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
    node: &NodeContext,
    replica: &Replica,
    caller: Caller,
    command: &Command,
) -> Result<Option<Refusal>, ErrorReply> {
    match command {
        Command::Upload(Upload { bytes, .. }) => {
            if bytes.len() > COMPONENT_BYTES_MAX {
                let reason = format!("{} bytes need an upload in parts", bytes.len());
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
async fn propose_inside(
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
