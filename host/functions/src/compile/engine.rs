//! The wasmtime engines, one per component class, and their optimization level.
//!
//! Guarantees that the level affects only speed and memory use, never outcomes. The settings are in
//! `profile/engine.rs`.

use snafu::Snafu;
use wasmtime::{Engine, OptLevel};

use crate::profile::class::Class;
use crate::profile::engine::{config, portable};

/// The optimization level. A component's first call waits for compilation. On a loaded machine,
/// compiling 1.5 MB of nested loops that pass the upload check took 140 s at `Speed` and 21 s at
/// `None`. `None` is therefore the default; use `Speed` only for trusted components.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Level {
    /// Up to 1.4 times faster for compute-heavy functions.
    Speed,
    /// Compiles twice as fast as `Speed`, and its worst-case compile time is bounded.
    #[default]
    None,
    /// Interpreted bytecode, which runs 20 times slower than native code. Tests use it to show that
    /// outcomes are machine-independent. Requires the `interpreter` feature.
    #[doc(hidden)]
    Portable,
}

/// The engine cannot start on this machine.
#[derive(Debug, Snafu)]
#[snafu(visibility(pub(crate)))]
pub enum EngineError {
    /// Wasmtime rejected the configuration.
    #[snafu(display("cannot start the WebAssembly engine"))]
    Engine {
        /// The error from wasmtime.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The compilation thread could not be spawned.
    #[snafu(display("cannot start the compile thread"))]
    Thread {
        /// The OS error.
        source: std::io::Error,
    },
}

impl Level {
    /// Returns the level for a component class. Optimizing a large component would take a minute.
    pub(crate) fn of(self, class: Class) -> OptLevel {
        match (self, class) {
            (Level::Speed, Class::Small) => OptLevel::Speed,
            _ => OptLevel::None,
        }
    }
}

/// Starts the engine for a class.
pub(super) fn engine(class: Class, level: Level) -> wasmtime::Result<Engine> {
    if level == Level::Portable {
        return Engine::new(&portable(class)?);
    }
    let level = level.of(class);
    // The instance pool may not fit in a limited address space. In that case, run without the pool;
    // calls are slower but behave the same.
    Engine::new(&config(class, level, true)).or_else(|error| {
        tracing::warn!(%error, "cannot allocate the memory pool; calls will be slower");
        Engine::new(&config(class, level, false))
    })
}
