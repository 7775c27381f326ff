//! Tasks tied to the node's lifetime.
//!
//! Guarantees that no task runs after [`NodeTasks::stop`] returns. Dropping a node without stopping
//! it detaches its tasks; most hold a weak reference and exit on their own.

use std::sync::Mutex;

use tokio::task::JoinHandle;

/// The tasks of a node.
#[derive(Default)]
pub struct NodeTasks(Mutex<Vec<JoinHandle<()>>>);

impl NodeTasks {
    /// Runs a task until it completes or the node stops.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let task = tokio::spawn(task);
        self.0.lock().expect("no panic under the lock").push(task);
    }

    /// Stops all tasks, one at a time.
    pub async fn stop(&self) {
        let tasks = std::mem::take(&mut *self.0.lock().expect("no panic under the lock"));
        for task in tasks {
            task.abort();
            // An aborted task is expected to return an error.
            let _ = task.await;
        }
    }
}
