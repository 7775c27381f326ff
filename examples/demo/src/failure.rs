//! Demo errors. Any error is printed and terminates the process.

/// An error that stops the demonstration.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;
