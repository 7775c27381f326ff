//! Compiles components to executable code. Each machine compiles a component only once.
//!
//! Guarantees that only components that pass the upload check are compiled, and that code compiled
//! on another machine is never run. Out of scope: calls, and trial compilation of expensive uploads
//! in a subprocess (`compile_check.rs`). `compile/engine.rs` starts wasmtime, `compile/compiler.rs`
//! compiles, and `compile/code_cache.rs` and `compile/cache.rs` cache the result on disk and in
//! memory.

pub(crate) mod cache;
pub(crate) mod code_cache;
pub(crate) mod compiler;
pub(crate) mod engine;
