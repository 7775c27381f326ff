//! Shares one Raft read index request among concurrent reads.
//!
//! ```text
//! reads     a      b  c     d
//! rounds    |-- 1: a --|-- 2: b, c --|-- 3: d --|
//! ```
//!
//! Guarantees that each read uses a round that started after the read arrived, so the result covers
//! every write acknowledged before the read (Ongaro, "Consensus: Bridging Theory and Practice",
//! section 6.4). Failures are shared too, so no read waits for more than two rounds. Out of scope:
//! the request itself (`read.rs`).

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::sync::Mutex;

/// A replica's rounds of read index requests. Each round yields a `T`.
pub struct ReadRounds<T> {
    /// The number of rounds that have begun.
    begun: AtomicU64,
    /// The sequence number and result of the last completed round. The mutex is held while a round
    /// is in progress.
    last: Mutex<Option<(u64, T)>>,
}

impl<T> Default for ReadRounds<T> {
    fn default() -> Self {
        Self { begun: AtomicU64::new(0), last: Mutex::new(None) }
    }
}

impl<T: Clone> ReadRounds<T> {
    /// Returns the result of a round that starts after this call, running `ask` if necessary.
    pub async fn share<F: Future<Output = T>>(&self, ask: impl FnOnce() -> F) -> T {
        let before = self.begun.load(Ordering::SeqCst);
        let mut last = self.last.lock().await;
        if let Some((round, result)) = &*last
            && *round > before
        {
            return result.clone();
        }
        let round = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
        // Boxed because the future is large and few callers run it.
        let result = Box::pin(ask()).await;
        *last = Some((round, result.clone()));
        result
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::pin::pin;

    use futures::FutureExt;
    use futures::channel::oneshot;

    use super::*;

    #[test]
    fn read_shares_only_a_round_that_began_after_it() {
        let rounds = ReadRounds::default();
        let (end_first, first_ends) = oneshot::channel();
        let mut first = pin!(rounds.share(|| first_ends.map(Result::unwrap)));
        let mut given_up = Box::pin(rounds.share(pending));
        let (mut second, mut third) =
            (pin!(rounds.share(|| ready(2))), pin!(rounds.share(|| ready(3))));
        assert_eq!(((&mut first).now_or_never(), (&mut given_up).now_or_never()), (None, None));
        assert_eq!(((&mut second).now_or_never(), (&mut third).now_or_never()), (None, None));
        end_first.send(1).unwrap();
        assert_eq!((first.now_or_never(), (&mut given_up).now_or_never()), (Some(1), None));
        drop(given_up);
        assert_eq!((second.now_or_never(), third.now_or_never()), (Some(2), Some(2)));
        assert_eq!(rounds.share(|| ready(4)).now_or_never(), Some(4));
    }
}
