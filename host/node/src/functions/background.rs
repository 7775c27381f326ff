//! Runs functions outside apply, on background threads with a sufficiently large stack.
//!
//! Guarantees that these functions delay only each other, and that heavy ones are subject to
//! admission control.

use std::time::Instant;

use aspen_core::function::Call;
use aspen_core::ids::{Caller, Fuel, ShardId};
use aspen_core::protocol::ErrorReply;
use aspen_net::PeerId;
use aspen_store::Pool;
use tokio::sync::oneshot;

use crate::admission::Executor;
use crate::context::NodeContext;

/// Runs `work` on a thread with a stack sized for functions, or as a task in the simulator. `work`
/// executes `call` for a key in `shard` and returns the result and the fuel used.
pub async fn run_in_background<T: Send + 'static>(
    node: &NodeContext,
    caller: Caller,
    shard: ShardId,
    call: &Call,
    work: impl FnOnce() -> (T, Option<Fuel>) + Send + 'static,
) -> Result<T, ErrorReply> {
    let failed = |reason: String| ErrorReply::Failed { reason };
    let admission = node.admission();
    let executor = Executor::background(shard);
    let owner = node.access().grants().owner(PeerId::from_bytes(*caller.as_bytes()));
    let pass = admission.admit(caller, owner, executor, call).await?;
    let (admission, call) = (admission.clone(), call.clone());
    let (sender, done) = oneshot::channel();
    let job = async move {
        let begun = Instant::now();
        let (result, fuel) = work();
        admission.note_run(executor, &call, begun.elapsed(), fuel);
        drop(pass);
        // The receiver may have been dropped.
        let _: Result<(), T> = sender.send(result);
    };
    let worker = Pool::Background.spawn(job);
    let worker = worker.map_err(|error| failed(format!("starting a thread: {error}")))?;
    let done = done.await;
    worker.join().await;
    done.map_err(|_| failed("running a function panicked".into()))
}
