//! openraft's runtime, with timeouts that can change while a group is running.
//!
//! openraft's configuration is immutable, but openraft applies every configured duration through
//! its runtime: it sleeps, sets a timeout, or does arithmetic on an instant. [`Runtime`] multiplies
//! these durations by the [`TimeScale`] of the current task, which spawned tasks inherit.
//!
//! ```text
//! at 400%:  sleep(150 ms)       takes 600 ms
//!           instant + 500 ms    is 2 s after `instant`
//!           later - earlier     is a quarter of the time between them
//! ```
//!
//! Guarantees that instants are real time, so the scale never affects their order or `elapsed`,
//! on which reads depend. Nodes in one process have independent scales. Out of scope: choosing the
//! scale (`aspen-node`).

use std::cell::RefCell;
use std::future::poll_fn;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use std::{io, mem};

use openraft_rt::{AsyncRuntime, Instant, OptionalSend};
#[cfg(not(madsim))]
use openraft_rt_tokio::TokioRuntime as Base;

#[cfg(madsim)]
use super::sim_runtime::SimRuntime as Base;
use super::supervisor::{supervised, supervised_blocking};

/// The scale, in percent, that leaves durations unchanged.
const UNSCALED: u32 = 100;

/// The factor by which a node's Raft timeouts exceed their configured values. Clones share it.
#[derive(Clone, Debug)]
pub struct TimeScale(Arc<AtomicU32>);

impl Default for TimeScale {
    fn default() -> Self {
        Self(Arc::new(AtomicU32::new(UNSCALED)))
    }
}

impl TimeScale {
    /// Sets the factor so that `configured` lasts `wanted`. The factor is at least 1.
    pub fn set(&self, configured: Duration, wanted: Duration) {
        let percent = (wanted * UNSCALED).as_micros().div_ceil(configured.as_micros().max(1));
        self.0.store(u32::try_from(percent).unwrap_or(u32::MAX).max(UNSCALED), Ordering::Relaxed);
    }

    /// Returns how long `configured` currently lasts.
    pub fn apply(&self, configured: Duration) -> Duration {
        ratio(configured, self.0.load(Ordering::Relaxed), UNSCALED)
    }

    /// Runs `future`, and every task that it spawns on [`Runtime`], at this scale.
    pub fn scope<F: Future>(self, future: F) -> impl Future<Output = F::Output> {
        let mut future = Box::pin(future);
        let mut scope = Scope { scale: Some(self), ..NO_SCOPE };
        poll_fn(move |context| {
            let _entered = scope.enter();
            future.as_mut().poll(context)
        })
    }
}

/// The scale of a task.
struct Scope {
    scale: Option<TimeScale>,
    /// The factor for one poll. It is fixed, so that the steps of one calculation agree.
    percent: u32,
}

const NO_SCOPE: Scope = Scope { scale: None, percent: UNSCALED };

thread_local! {
    /// The scope of the task that this thread is polling.
    static CURRENT: RefCell<Scope> = const { RefCell::new(NO_SCOPE) };
}

/// Restores the thread's previous scope when dropped.
struct Entered<'a>(&'a mut Scope);

impl Scope {
    fn enter(&mut self) -> Entered<'_> {
        self.percent = self.scale.as_ref().map_or(UNSCALED, |it| it.0.load(Ordering::Relaxed));
        CURRENT.with_borrow_mut(|current| mem::swap(current, self));
        Entered(self)
    }
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        CURRENT.with_borrow_mut(|current| mem::swap(current, self.0));
    }
}

fn ratio(duration: Duration, times: u32, over: u32) -> Duration {
    if times == over { duration } else { duration.saturating_mul(times) / over }
}

fn scaled(configured: Duration) -> Duration {
    ratio(configured, CURRENT.with_borrow(|current| current.percent), UNSCALED)
}

/// A point in real time, whose arithmetic uses scaled durations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ScaledInstant(<Base as AsyncRuntime>::Instant);

impl Instant for ScaledInstant {
    fn now() -> Self {
        Self(Instant::now())
    }

    fn checked_add(&self, duration: Duration) -> Option<Self> {
        Instant::checked_add(&self.0, scaled(duration)).map(Self)
    }

    fn checked_sub(&self, duration: Duration) -> Option<Self> {
        Instant::checked_sub(&self.0, scaled(duration)).map(Self)
    }

    fn elapsed(&self) -> Duration {
        Instant::elapsed(&self.0)
    }
}

impl Add<Duration> for ScaledInstant {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0 + scaled(duration))
    }
}

impl Sub<Duration> for ScaledInstant {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self(self.0 - scaled(duration))
    }
}

impl Sub for ScaledInstant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        ratio(self.0 - earlier.0, UNSCALED, CURRENT.with_borrow(|current| current.percent))
    }
}

impl AddAssign<Duration> for ScaledInstant {
    fn add_assign(&mut self, duration: Duration) {
        *self = *self + duration;
    }
}

impl SubAssign<Duration> for ScaledInstant {
    fn sub_assign(&mut self, duration: Duration) {
        *self = *self - duration;
    }
}

/// The runtime that openraft uses: tokio's or the simulator's, at the task's [`TimeScale`].
#[derive(Debug)]
pub struct Runtime(Base);

impl AsyncRuntime for Runtime {
    type JoinError = <Base as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <Base as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <Base as AsyncRuntime>::Sleep;
    type Instant = ScaledInstant;
    type TimeoutError = <Base as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <Base as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = <Base as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <Base as AsyncRuntime>::Mpsc;
    type Watch = <Base as AsyncRuntime>::Watch;
    type Oneshot = <Base as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <Base as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        let scale = CURRENT.with_borrow(|current| current.scale.clone());
        Base::spawn(supervised(scale.unwrap_or_default().scope(future)))
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        Base::sleep(scaled(duration))
    }

    fn sleep_until(deadline: ScaledInstant) -> Self::Sleep {
        Base::sleep_until(deadline.0)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        Base::timeout(scaled(duration), future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: ScaledInstant,
        future: F,
    ) -> Self::Timeout<R, F> {
        Base::timeout_at(deadline.0, future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        Base::is_panic(error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        Base::thread_rng()
    }

    fn new(threads: usize) -> Self {
        Self(Base::new(threads))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }

    fn spawn_blocking<F, T>(work: F) -> impl Future<Output = Result<T, io::Error>> + Send
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        Base::spawn_blocking(supervised_blocking(work))
    }
}

#[cfg(test)]
#[cfg(not(madsim))]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Returns the real time that three waits of one second take in a new task.
    async fn three_waits() -> Duration {
        let waits = async {
            let started = ScaledInstant::now();
            Runtime::sleep_until(started + SECOND).await;
            Runtime::sleep(SECOND).await;
            Runtime::timeout(SECOND, std::future::pending::<()>()).await.unwrap_err();
            assert_eq!(ScaledInstant::now() - started, 3 * SECOND);
            started.elapsed()
        };
        Runtime::spawn(waits).await.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn scale_applies_only_to_tasks_spawned_in_its_scope() {
        let scale = TimeScale::default();
        scale.set(SECOND, 4 * SECOND);
        let took = tokio::join!(scale.scope(three_waits()), three_waits());
        assert_eq!(took, (12 * SECOND, 3 * SECOND));
    }

    #[tokio::test]
    async fn scale_changes_only_between_polls() {
        let scale = TimeScale::default();
        let task = async {
            scale.set(SECOND, 2 * SECOND);
            assert_eq!(scaled(SECOND), SECOND);
            tokio::task::yield_now().await;
            assert_eq!(scaled(SECOND), 2 * SECOND);
        };
        scale.clone().scope(task).await;
    }
}
