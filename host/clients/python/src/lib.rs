//! The Rust half of the Python package `aspen`; the other half, in `python/aspen`, has the classes that programs see.
//!
//! Each operation is one future. It runs on threads of this library and is either waited for, with the interpreter free and
//! signals heard, or becomes a future of asyncio. Promises that no operation of a process outlives its interpreter, and that
//! a client is refused in a process that was forked after it connected.

mod failure;
mod run;
mod values;
mod records;
mod client;
mod streams;
mod transaction;

use pyo3::prelude::*;

/// The module `aspen._aspen`.
#[pymodule]
fn _aspen(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add_class::<run::EventLoop>()?;
    module.add_class::<client::Client>()?;
    module.add_class::<streams::Scan>()?;
    module.add_class::<streams::Watch>()?;
    module.add_class::<transaction::Attempts>()?;
    module.add_class::<transaction::Chain>()?;
    module.add_class::<transaction::Transaction>()?;
    module.add_function(wrap_pyfunction!(client::connect, module)?)?;
    module.add_function(wrap_pyfunction!(client::open, module)?)?;
    module.add_function(wrap_pyfunction!(run::running_tasks, module)?)?;
    module.add_function(wrap_pyfunction!(run::end, module)?)
}
