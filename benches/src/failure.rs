//! Benchmark errors. Any error is printed and terminates the process.

/// Anything that stops a benchmark.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;
