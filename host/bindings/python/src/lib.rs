//! The native part of the `aspen` Python package. The public classes are in `python/aspen`.
//!
//! Each operation is a future that runs on this library's threads. The caller either blocks on it,
//! with the GIL released and signals handled, or gets an asyncio future. Guarantees that no
//! operation outlives the interpreter, and that using a client inherited through a fork is an
//! error.

mod caller_runtime;
mod greenlet;
mod run;
mod arguments;
mod records;
mod values;
mod transaction;
mod streams;
mod frames;
mod tables;
mod client;

use pyo3::prelude::*;

/// The module `aspen._aspen`.
#[pymodule]
fn _aspen(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_class::<run::EventLoop>()?;
    module.add_class::<client::Client>()?;
    module.add_function(wrap_pyfunction!(client::connect, module)?)?;
    module.add_function(wrap_pyfunction!(client::open, module)?)?;
    module.add_function(wrap_pyfunction!(run::running_tasks, module)?)?;
    module.add_function(wrap_pyfunction!(run::shutdown, module)?)
}
