//! Shares one Raft read index request among concurrent reads.
//!
//! ```text
//! reads     a  b c   d
//! rounds    |------- 1: a -------|
//!                  |------ 2: b, c ------|
//!                         |------- 3: d -------|
//! ```
//!
//! Guarantees that each read uses a round that started after the read arrived, so the result covers
//! every write acknowledged before the read (Ongaro, "Consensus: Bridging Theory and Practice",
//! section 6.4). A round begins when the previous one ends or has run for [`PIPELINE_DELAY`].
//! Failures are shared too. Out of scope: the request itself (`read.rs`).

use std::sync::Arc;

use aspen_core::bug::{Bug, is_injected};
use aspen_core::sync::Mutex;
use tokio::sync::OnceCell;
use tokio::time::timeout;

use crate::limits::PIPELINE_DELAY;

/// A replica's rounds of read index requests. Each round yields a `T`.
pub struct ReadRounds<T> {
    /// The round that has not begun yet.
    next: Mutex<Arc<OnceCell<T>>>,
    /// Held by the latest round until the next one may begin.
    gate: tokio::sync::Mutex<()>,
}

impl<T> Default for ReadRounds<T> {
    fn default() -> Self {
        Self { next: Mutex::default(), gate: tokio::sync::Mutex::default() }
    }
}

impl<T: Clone> ReadRounds<T> {
    /// Returns the result of a round that starts after this call, running `ask` if necessary. If
    /// the caller that runs a round is canceled, another caller restarts it.
    pub async fn share<F: Future<Output = T>>(&self, ask: impl FnOnce() -> F) -> T {
        let round = self.next.lock().clone();
        // Boxed because the future is large and few callers run it.
        round.get_or_init(|| Box::pin(self.run(ask))).await.clone()
    }

    async fn run<F: Future<Output = T>>(&self, ask: impl FnOnce() -> F) -> T {
        let gate = self.gate.lock().await;
        let close = || *self.next.lock() = Arc::default();
        let mut asking = Box::pin(ask());
        if is_injected(Bug::LateReadRound) {
            let result = asking.await;
            close();
            return result;
        }
        close();
        if let Ok(result) = timeout(PIPELINE_DELAY, &mut asking).await {
            return result;
        }
        drop(gate);
        asking.await
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::pin::pin;

    use futures::FutureExt;
    use futures::channel::oneshot;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn read_shares_only_a_round_that_began_after_it() {
        let rounds = ReadRounds::default();
        let (end_first, first_ends) = oneshot::channel();
        let mut first = pin!(rounds.share(|| first_ends.map(Result::unwrap)));
        let mut given_up = Box::pin(rounds.share(pending));
        let mut second = pin!(rounds.share(|| ready(2)));
        let mut third = pin!(rounds.share(|| ready(3)));
        assert_eq!(((&mut first).now_or_never(), (&mut given_up).now_or_never()), (None, None));
        assert_eq!(((&mut second).now_or_never(), (&mut third).now_or_never()), (None, None));
        end_first.send(1).unwrap();
        assert_eq!((first.now_or_never(), (&mut given_up).now_or_never()), (Some(1), None));
        drop(given_up);
        assert_eq!((second.now_or_never(), third.now_or_never()), (Some(2), Some(2)));
        assert_eq!(rounds.share(|| ready(4)).now_or_never(), Some(4));
    }

    #[tokio::test(start_paused = true)]
    async fn slow_round_delays_the_next_only_briefly() {
        let rounds = ReadRounds::default();
        let started = tokio::time::Instant::now();
        let ask = || tokio::time::sleep(16 * PIPELINE_DELAY);
        futures::future::join(rounds.share(ask), rounds.share(ask)).await;
        assert_eq!(started.elapsed(), 17 * PIPELINE_DELAY);
    }
}
