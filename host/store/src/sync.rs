//! Signals completion to another task.

use std::io;

use tokio::sync::oneshot;

/// Reports a request's result to its sender.
pub type CompletionSender = oneshot::Sender<io::Result<()>>;
