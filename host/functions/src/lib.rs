//! WebAssembly functions: executes a call and returns its result, writes and fuel usage.
//!
//! [`WasmFunctions`] implements [`aspen_core::function::Functions`] on wasmtime, using the settings
//! in `profile` so that every replica computes the same result for a log entry. [`check()`] decides
//! whether a component may be uploaded, based only on its bytes.
//!
//! Checks run in this order: size, item counts, validity under the profile's WebAssembly features,
//! per-module limits, imports, exports, compilation. Every core module is instrumented with a call
//! depth counter, so the recursion limit is independent of the compiler. Each call gets a new or
//! reset instance. Host calls are charged before they run. A trap consumes all fuel, because the
//! engine's fuel counter is stale at that point.
//!
//! Out of scope: storage and replication. A call reads state through [`aspen_core::view::View`],
//! and its writes are returned rather than applied. `wit/aspen.wit` defines what a guest can
//! access. Start reading at `functions.rs`.
//!
//! Modules in dependency order; each may import only earlier ones:
//! - `profile`: the settings that affect the outcome of a call: limits, prices, classes, engine
//!   settings
//! - `interface`: the names and types of the host functions
//! - `reset_bug`: injected bugs for the tests of instance reuse
//! - `instrument`: the call depth counter, and the exports that reset an instance
//! - `check`: the upload check
//! - `warnings`: known bugs in the toolchain that built a component
//! - `host`: the host's side of a call: its writes, its limits, the host functions
//! - `reuse`: resetting an instance after a call
//! - `compile`: compilation, and caching on disk and in memory
//! - `compile_check`: the process that tries to compile an upload
//! - `call`: one call, from its arguments to its result
//! - `injected`: injected bugs for the simulator
//! - `functions`: [`WasmFunctions`], the entry point

mod profile;

mod interface;

mod reset_bug;

mod instrument;

mod check;

mod warnings;

mod host;

mod reuse;

mod compile;

mod compile_check;

mod call;

#[cfg(madsim)]
pub mod injected;

mod functions;

#[cfg(test)]
mod tests;

pub use check::{ComponentError, check, unsupported};
pub use compile::cache::COMPONENTS_READY_MAX;
pub use compile::code_cache::CodeCache;
pub use compile::engine::{EngineError, Level};
pub use compile_check::{
    COMPILE_CPU_SECONDS, COMPILE_MEMORY_MIB, CompileCheck, CompileError, CompilePermit,
    compile_check,
};
pub use functions::{Options, WasmFunctions};
pub use host::timer_call::timer_call;
pub use profile::class::INTERPRETER_SECTION;
pub use profile::limits::{CONCURRENT_CALLS_MAX, LOG_LINE_BYTES_MAX, LOG_LINES_MAX, STACK_BYTES};
pub use profile::{PROFILE_VERSION, WASMTIME_VERSION, limits, prices};
pub use warnings::warnings;
