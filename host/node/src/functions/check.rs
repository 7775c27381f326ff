//! Validates and compiles a component on this node, off the async threads.
//!
//! Guarantees that compilation is canceled when nothing is waiting for it. The compiler process
//! caches the code in the data directory, so each node compiles only once. Out of scope: compiler
//! limits (`aspen-functions`).

use std::sync::Arc;

use aspen_core::protocol::ErrorReply;
use aspen_functions::CompileError;
use bytes::Bytes;
use tokio::task::JoinHandle;

use crate::context::NodeContext;

/// Validates and compiles a component locally. Compilation is canceled if the client disconnects or
/// the node stops.
pub async fn check(node: &NodeContext, bytes: Bytes) -> Result<(), ErrorReply> {
    let functions = node.functions().clone();
    let waiting = Arc::new(());
    let is_awaited = Arc::downgrade(&waiting);
    let check = move || {
        let bad = |reason: String| ErrorReply::BadComponent { reason };
        let manifest = aspen_functions::check(&bytes).map_err(|error| bad(error.to_string()))?;
        let is_given_up = || is_awaited.strong_count() == 0;
        let compiled = functions.compile(&manifest.component, &bytes, &is_given_up);
        compiled.map_err(|error| match error {
            CompileError::Busy | CompileError::Start { .. } => {
                ErrorReply::Unavailable { reason: error.to_string() }
            }
            _ => bad(error.to_string()),
        })
    };
    let checked = off_async(check).await;
    drop(waiting);
    let failed = |_| ErrorReply::BadComponent { reason: "the compiler failed on it".into() };
    checked.map_err(failed)?
}

/// Runs `work` off the async threads, or inline in the single-threaded simulator.
#[cfg_attr(madsim, expect(deprecated, reason = "madsim warns that it does not block"))]
pub fn off_async<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    tokio::task::spawn_blocking(work)
}
