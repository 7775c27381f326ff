//! [`GuestThreads`]: threads on which a function can be suspended while it waits for a read.
//!
//! ```text
//! guest thread   run ... get k |      blocked      | ... return
//! async task         waits     | ask k's leader    |    waits    | result
//! ```
//!
//! Guarantees that suspended functions never take all of the runtime's instances, which apply also
//! needs, and that a tenant takes at most half of the threads. In the simulator, the task blocks
//! while its thread runs, so the two alternate deterministically. Out of scope: the reads
//! (`shard_reads.rs`).

use std::collections::BTreeMap;
use std::sync::{Arc, Weak, mpsc};

use aspen_core::ids::Owner;
use aspen_core::sync::Mutex;
use aspen_functions::STACK_BYTES;
use aspen_protocol::ErrorReply;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The number of threads that a large component counts as. The runtime has a quarter as many
/// instances for those.
const LARGE_GUEST_THREAD_WEIGHT: u32 = 4;

type Work = Box<dyn FnOnce() + Send>;

/// A bounded set of threads. An idle thread exits when the set is dropped.
pub struct GuestThreads {
    capacity: usize,
    slots: Arc<Semaphore>,
    tenants: Mutex<BTreeMap<Owner, Weak<Semaphore>>>,
    idle: Mutex<Vec<mpsc::Sender<Work>>>,
}

/// The right to use a thread.
pub struct Slot<'a> {
    threads: &'a GuestThreads,
    permits: Arc<Vec<OwnedSemaphorePermit>>,
}

enum Message<Q, T> {
    Request(Q),
    Done(T),
}

/// The task's end of its connection to a thread.
struct Link<Q, R, T> {
    responses: Option<mpsc::Sender<R>>,
    #[cfg(not(madsim))]
    messages: tokio::sync::mpsc::UnboundedReceiver<Message<Q, T>>,
    #[cfg(madsim)]
    messages: mpsc::Receiver<Message<Q, T>>,
}

impl GuestThreads {
    pub fn new(capacity: usize) -> Self {
        let (tenants, idle) = Default::default();
        Self { capacity, slots: Arc::new(Semaphore::new(capacity)), tenants, idle }
    }

    /// Waits for a thread, in order of arrival.
    pub async fn slot(&self, owner: Owner, is_large: bool) -> Slot<'_> {
        let weight = if is_large { LARGE_GUEST_THREAD_WEIGHT } else { 1 };
        let share = (!owner.is_admin()).then(|| self.share_of(owner));
        let mut permits = vec![];
        for slots in share.into_iter().chain([self.slots.clone()]) {
            permits.push(slots.acquire_many_owned(weight).await.expect("it is never closed"));
        }
        Slot { threads: self, permits: permits.into() }
    }

    /// Makes each idle thread call `task`.
    pub fn broadcast(&self, task: fn()) {
        // A thread has exited only if it panicked.
        self.idle.lock().iter().for_each(|thread| drop(thread.send(Box::new(task))));
    }

    fn share_of(&self, owner: Owner) -> Arc<Semaphore> {
        let mut tenants = self.tenants.lock();
        tenants.retain(|_, share| share.strong_count() > 0);
        let share = tenants.get(&owner).and_then(Weak::upgrade);
        let share = share.unwrap_or_else(|| Arc::new(Semaphore::new(self.capacity / 2)));
        tenants.insert(owner, Arc::downgrade(&share));
        share
    }

    fn thread(&self) -> std::io::Result<mpsc::Sender<Work>> {
        if let Some(idle) = self.idle.lock().pop() {
            return Ok(idle);
        }
        let (sender, queue) = mpsc::channel::<Work>();
        let thread = std::thread::Builder::new().name("aspen-guest".into()).stack_size(STACK_BYTES);
        thread.spawn(move || queue.into_iter().for_each(|work| work()))?;
        Ok(sender)
    }
}

impl Slot<'_> {
    /// Runs `work` on a thread. It may pass requests to `serve`, and is suspended until the
    /// response arrives. It gets no response if this future has been dropped.
    pub async fn run<Q, R, T, F>(
        self,
        work: impl FnOnce(&dyn Fn(Q) -> Option<R>) -> T + Send + 'static,
        mut serve: impl FnMut(Q) -> F,
    ) -> Result<T, ErrorReply>
    where
        Q: Send + 'static,
        R: Send + 'static,
        T: Send + 'static,
        F: Future<Output = R>,
    {
        let failed = |reason| ErrorReply::Failed { reason };
        let thread =
            self.threads.thread().map_err(|it| failed(format!("cannot start a thread: {it}")))?;
        #[cfg(not(madsim))]
        let (sender, messages) = tokio::sync::mpsc::unbounded_channel();
        #[cfg(madsim)]
        let (sender, messages) = mpsc::channel();
        let (responses, resumed) = mpsc::channel();
        let mut link = Link { responses: Some(responses), messages };
        let permits = self.permits.clone();
        // If either end has gone, the other one finds its channel closed.
        let _ = thread.send(Box::new(move || {
            let result = work(&|request| {
                sender.send(Message::Request(request)).ok()?;
                resumed.recv().ok()
            });
            drop(permits);
            let _ = sender.send(Message::Done(result));
        }));
        loop {
            #[cfg(not(madsim))]
            let message = link.messages.recv().await;
            #[cfg(madsim)]
            let message = link.messages.recv().ok();
            match message.ok_or_else(|| failed("panic while running a function".into()))? {
                Message::Request(request) => {
                    let response = serve(request).await;
                    let _ = link.responses.as_mut().map(|it| it.send(response));
                }
                Message::Done(result) => {
                    self.threads.idle.lock().push(thread);
                    return Ok(result);
                }
            }
        }
    }
}

/// A canceled function must end before the simulation continues.
#[cfg(madsim)]
impl<Q, R, T> Drop for Link<Q, R, T> {
    fn drop(&mut self) {
        self.responses = None;
        self.messages.iter().for_each(drop);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn tenant_takes_at_most_half_of_the_guest_threads() {
        let threads = GuestThreads::new(8);
        let take_all = |owner: Owner| {
            Vec::from_iter((0..9).filter_map(|_| threads.slot(owner, false).now_or_never()))
        };
        let held = take_all(Owner::new(1));
        assert_eq!(held.len(), 4);
        // A request that waits for its tenant's share holds no thread.
        let mut waiting = Box::pin(threads.slot(Owner::new(1), false));
        assert!(waiting.as_mut().now_or_never().is_none());
        assert_eq!(take_all(Owner::new(2)).len(), 4);
        drop(held);
        assert!(waiting.now_or_never().is_some());
        assert_eq!(take_all(Owner::ADMIN).len(), 8);
    }
}
