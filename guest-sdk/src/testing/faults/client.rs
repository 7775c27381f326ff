//! [`Client`]: a client whose requests are subject to injected faults.

use std::cell::RefCell;
use std::fmt::Debug;
use std::future::poll_fn;
use std::mem;
use std::rc::Rc;
use std::task::Poll;

use super::world::{Fault, World};

/// Maximum attempts per request. The last attempt is fault-free.
const ATTEMPTS_MAX: u32 = 6;

/// An error from a simulated call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallError<E> {
    /// The function returned its error; it wrote nothing.
    Aborted(E),
    /// The request timed out. The call may have been applied, may be applied later, or may never
    /// be.
    Unknown,
}

/// A simulated client.
#[derive(Clone)]
pub struct Client {
    world: Rc<RefCell<World>>,
    id: u8,
}

impl Client {
    pub(super) fn new(world: Rc<RefCell<World>>, id: u8) -> Self {
        Self { world, id }
    }

    /// Calls a function as a cluster client would. The closure may run several times, so it must
    /// not consume its arguments; its writes are applied at most once.
    pub async fn call<T, E>(
        &self,
        function: impl Fn() -> Result<T, E> + 'static,
    ) -> Result<T, CallError<E>>
    where
        T: Debug + 'static,
        E: Debug + 'static,
    {
        let function = Rc::new(function);
        // The outcome that the shard has recorded for this request.
        let mut applied = None;
        let mut attempt = 0;
        loop {
            attempt += 1;
            turn().await;
            if let Some(answer) = self.send_once(attempt, &function, &mut applied) {
                turn().await;
                return answer;
            }
        }
    }

    /// Makes one attempt. Returns `None` if there is no response and the client should retry.
    fn send_once<T: Debug + 'static, E: Debug + 'static>(
        &self,
        attempt: u32,
        function: &Rc<impl Fn() -> Result<T, E> + 'static>,
        applied: &mut Option<Result<T, E>>,
    ) -> Option<Result<T, CallError<E>>> {
        let mut world = self.world.borrow_mut();
        let fault = if attempt < ATTEMPTS_MAX { world.draw_fault() } else { Fault::None };
        match fault {
            Fault::RequestLost => world.record_step(self.id, "request lost"),
            Fault::Crash if applied.is_none() => world.crash_in(self.id, &**function),
            Fault::Crash => world.record_step(self.id, "crash and restart"),
            Fault::Unknown => {
                world.record_step(self.id, "gave up; outcome unknown");
                // The request is already applied, still in flight, or lost.
                if applied.is_none() && world.random.below(2) == 0 {
                    world.late.push(Box::pin(self.clone().apply_late(function.clone())));
                }
                return Some(Err(CallError::Unknown));
            }
            Fault::ReplyLost | Fault::None => {
                let outcome = applied.take().unwrap_or_else(|| world.apply(self.id, &**function));
                if matches!(fault, Fault::None) {
                    return Some(outcome.map_err(CallError::Aborted));
                }
                world.record_step(self.id, "reply lost");
                *applied = Some(outcome);
            }
        }
        None
    }

    /// Returns a seeded random number below `bound`, for use in client decisions.
    pub fn pick(&self, bound: u64) -> u64 {
        self.world.borrow_mut().random.below(bound)
    }

    async fn apply_late<T: Debug, E: Debug>(self, function: Rc<impl Fn() -> Result<T, E>>) {
        for _ in 0..=self.pick(8) {
            turn().await;
        }
        let _ = self.world.borrow_mut().apply(self.id, &*function);
    }
}

/// Yields to the other clients.
async fn turn() {
    let mut has_waited = false;
    poll_fn(|_| if mem::replace(&mut has_waited, true) { Poll::Ready(()) } else { Poll::Pending })
        .await;
}
