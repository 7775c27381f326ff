//! Keeps rare events off the path of each request.

use futures::stream::{FuturesUnordered, StreamExt};

/// Runs a future, but polls it only after its own waker has fired. `select!` would otherwise poll
/// it for every frame, and with many connections each such poll misses the CPU cache.
pub(super) async fn when_woken<F: Future>(future: F) -> F::Output {
    FuturesUnordered::from_iter([future]).select_next_some().await
}
