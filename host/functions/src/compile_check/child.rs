//! The child side of the resource-limited compilation subprocess.
//!
//! Guarantees that limits are set before any input is read, and that the subprocess does not
//! outlive the node. It detects the node's exit when its standard input closes.

use std::any::Any;
use std::io::{self, Read, Write};
use std::panic::{catch_unwind, resume_unwind};
use std::path::Path;
use std::process::ExitCode;
use std::thread;

use aspen_core::limits::LARGE_COMPONENT_BYTES_MAX;
use rustix::process::{Resource, Rlimit, nice, setrlimit};
use wasmtime::{Engine, OutOfMemory};

use crate::compile::code_cache::CodeCache;
use crate::compile::engine::Level;
use crate::instrument;
use crate::profile::class::Class;
use crate::profile::engine::config_to_compile;

/// The maximum length of a rejection reason, in bytes.
pub(super) const REASON_BYTES_MAX: u64 = 1024;

/// The exit code if the component cannot run.
pub(super) const EXIT_UNFIT: u8 = 3;

/// The exit code used when the compiler reports that it is out of memory. A failed Rust allocation
/// aborts the process instead.
pub(super) const EXIT_TOO_LARGE: u8 = 4;

/// The subprocess entry point: sets limits, then reads and compiles a component from standard
/// input. `level` is `speed` or `none`; the code is saved in the directory `keep`.
pub fn compile_check(level: &str, seconds: u64, mib: u64, keep: Option<&Path>) -> ExitCode {
    let checked = limit(seconds, mib).and_then(|()| read());
    let Ok(component) = checked else { return ExitCode::FAILURE };
    // A large component occupies several cores for a long time. A small one needs one core briefly,
    // and would starve on a busy machine at a lower priority.
    if Class::of(&component) == Class::Large && nice(10).is_err() {
        return ExitCode::FAILURE;
    }
    if exit_on_stdin_close().is_err() {
        return ExitCode::FAILURE;
    }
    let level = if level == "speed" { Level::Speed } else { Level::None };
    match catch_unwind(|| try_compile(level, &component, keep)) {
        Ok(Ok(())) => ExitCode::SUCCESS,
        Ok(Err(NoCode::NoMemory)) => ExitCode::from(EXIT_TOO_LARGE),
        Err(panic) if is_without_memory(&*panic) => ExitCode::from(EXIT_TOO_LARGE),
        // The machine has no threads to spare.
        Err(panic) if message(&*panic).contains("ThreadPoolBuildError") => ExitCode::FAILURE,
        Err(panic) => resume_unwind(panic),
        Ok(Err(NoCode::Uncompilable(mut reason))) => {
            reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX as usize));
            // The node may already have exited.
            let _ = io::stdout().write_all(reason.as_bytes());
            ExitCode::from(EXIT_UNFIT)
        }
    }
}

/// Returns true if a panic came from an allocator, such as bumpalo's or wasmtime's. Which
/// allocation fails first is unpredictable.
fn is_without_memory(panic: &(dyn Any + Send)) -> bool {
    ["out of memory", "out-of-memory"].iter().any(|text| message(panic).contains(text))
}

fn message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or_default()
}

/// Sets hard resource limits.
fn limit(seconds: u64, mib: u64) -> io::Result<()> {
    let at_most = |soft: u64, hard: u64| Rlimit { current: Some(soft), maximum: Some(hard) };
    // The soft limit sends a signal. If the process survives it, the hard limit kills the process a
    // second later.
    setrlimit(Resource::Cpu, at_most(seconds, seconds + 1))?;
    // A new macOS process has already reserved more address space than any useful limit, which the
    // kernel therefore rejects.
    if !cfg!(target_os = "macos") {
        setrlimit(Resource::As, at_most(mib << 20, mib << 20))?;
    }
    setrlimit(Resource::Core, at_most(0, 0))?;
    Ok(())
}

/// Reads a length-prefixed component.
fn read() -> io::Result<Vec<u8>> {
    let mut stdin = io::stdin().lock();
    let mut length = [0; 8];
    stdin.read_exact(&mut length)?;
    let length = u64::from_le_bytes(length).min(LARGE_COMPONENT_BYTES_MAX as u64);
    let mut component = vec![0; length as usize];
    stdin.read_exact(&mut component)?;
    Ok(component)
}

/// Exits the process when its standard input closes.
fn exit_on_stdin_close() -> io::Result<()> {
    let watch = || {
        // No input follows the component, so this read blocks until the pipe is closed.
        let _ = io::stdin().lock().read(&mut [0]);
        std::process::exit(1);
    };
    thread::Builder::new().stack_size(64 << 10).spawn(watch).map(drop)
}

/// Why compilation produced no code.
enum NoCode {
    Uncompilable(String),
    NoMemory,
}

fn try_compile(level: Level, component: &[u8], keep: Option<&Path>) -> Result<(), NoCode> {
    let instrumented = instrument::component(component);
    let instrumented = instrumented.map_err(|error| NoCode::Uncompilable(error.to_string()))?;
    let class = Class::of(component);
    let config = config_to_compile(class, level.of(class));
    let engine = Engine::new(&config).map_err(|error| NoCode::Uncompilable(error.to_string()))?;
    match engine.precompile_component(&instrumented) {
        Ok(code) => {
            let entry = keep.and_then(|keep| CodeCache::at(keep).entry(&engine, &instrumented));
            if let Some(entry) = entry {
                entry.store(&code);
            }
            Ok(())
        }
        Err(error) if error.is::<OutOfMemory>() => Err(NoCode::NoMemory),
        Err(error) => Err(NoCode::Uncompilable(format!("{error:#}"))),
    }
}
