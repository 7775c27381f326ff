//! Runs functions outside apply, on background threads with a sufficiently large stack.
//!
//! Guarantees that these functions delay only each other, and that heavy ones are subject to
//! admission control.

use std::sync::Arc;
use std::time::Instant;

use aspen_core::function::Call;
use aspen_core::ids::{Caller, Fuel, ShardId};
use aspen_net::PeerId;
use aspen_protocol::ErrorReply;
use aspen_store::Pool;
use tokio::sync::oneshot;

use crate::access::AccessControl;
use crate::functions::admission::{AdmissionControl, Executor};
use crate::replication::LocalNode;

/// Everything needed to authorize, admit and run a function call.
pub struct FunctionRunner {
    pub node: Arc<LocalNode>,
    pub access: Arc<AccessControl>,
    pub admission: Arc<AdmissionControl>,
}

/// Runs `work` on a thread with a stack sized for functions, or as a task in the simulator. `work`
/// executes `call` for a key in `shard` and returns the result and the fuel used.
pub async fn run_in_background<T: Send + 'static>(
    runner: &FunctionRunner,
    caller: Caller,
    shard: ShardId,
    call: &Call,
    work: impl FnOnce() -> (T, Option<Fuel>) + Send + 'static,
) -> Result<T, ErrorReply> {
    let failed = |reason: String| ErrorReply::Failed { reason };
    let admission = &runner.admission;
    let executor = Executor::background(shard);
    let owner = runner.access.grants.owner(PeerId::from_bytes(*caller.as_bytes()));
    let pass = admission.admit(caller, owner, executor, call).await?;
    let admission = admission.clone();
    let call = call.clone();
    let (sender, done) = oneshot::channel();
    let job = async move {
        let started = Instant::now();
        let (result, fuel) = work();
        admission.record_run(executor, &call, started.elapsed(), fuel);
        drop(pass);
        // The receiver may have been dropped.
        let _: Result<(), T> = sender.send(result);
    };
    let worker = Pool::Background.spawn(job);
    let worker = worker.map_err(|error| failed(format!("cannot start a thread: {error}")))?;
    let done = done.await;
    worker.join().await;
    done.map_err(|_| failed("panic while running a function".into()))
}
