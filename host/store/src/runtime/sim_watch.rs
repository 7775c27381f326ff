//! A watch channel that wakes its receivers in the order in which they began to wait.
//!
//! tokio's channel picks one of eight queues using unseeded randomness, so two runs with the same
//! seed would differ. This channel therefore uses tokio's only to hold the value, and receivers
//! wait on a single queue.

use std::sync::Arc;

use openraft_rt::{OptionalSend, OptionalSync, watch};
use tokio::sync::Notify;
use tokio::sync::watch::Ref;

/// The watch channel implementation for the simulated runtime.
pub struct SimWatch;

/// The sending half of the channel.
pub struct Sender<T> {
    value: tokio::sync::watch::Sender<T>,
    waiters: Arc<Notify>,
}

/// The receiving half of the channel.
pub struct Receiver<T> {
    value: tokio::sync::watch::Receiver<T>,
    waiters: Arc<Notify>,
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Self { value: self.value.clone(), waiters: self.waiters.clone() }
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        // The simulation has one thread, so `value` is dropped before the receivers run.
        if self.value.sender_count() == 1 {
            self.waiters.notify_waiters();
        }
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self { value: self.value.clone(), waiters: self.waiters.clone() }
    }
}

impl watch::Watch for SimWatch {
    type Sender<T: OptionalSend + OptionalSync> = Sender<T>;
    type Receiver<T: OptionalSend + OptionalSync> = Receiver<T>;
    type Ref<'a, T: OptionalSend + 'a> = Ref<'a, T>;

    fn channel<T: OptionalSend + OptionalSync>(init: T) -> (Sender<T>, Receiver<T>) {
        let sender =
            Sender { value: tokio::sync::watch::Sender::new(init), waiters: Arc::default() };
        let receiver = watch::WatchSender::subscribe(&sender);
        (sender, receiver)
    }
}

impl<T: OptionalSend + OptionalSync> watch::WatchSender<SimWatch, T> for Sender<T> {
    fn send(&self, value: T) -> Result<(), watch::SendError<T>> {
        self.value.send(value).map_err(|error| watch::SendError(error.0))?;
        self.waiters.notify_waiters();
        Ok(())
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        let modified = self.value.send_if_modified(modify);
        if modified {
            self.waiters.notify_waiters();
        }
        modified
    }

    fn borrow_watched(&self) -> Ref<'_, T> {
        self.value.borrow()
    }

    fn subscribe(&self) -> Receiver<T> {
        Receiver { value: self.value.subscribe(), waiters: self.waiters.clone() }
    }
}

impl<T: OptionalSend + OptionalSync> watch::WatchReceiver<SimWatch, T> for Receiver<T> {
    async fn changed(&mut self) -> Result<(), watch::RecvError> {
        while !self.value.borrow_and_update().has_changed() {
            // This fails once all senders are gone.
            self.value.has_changed().map_err(|_| watch::RecvError(()))?;
            self.waiters.notified().await;
        }
        Ok(())
    }

    fn borrow_watched(&self) -> Ref<'_, T> {
        self.value.borrow()
    }

    fn borrow_and_update(&mut self) -> Ref<'_, T> {
        self.value.borrow_and_update()
    }
}
