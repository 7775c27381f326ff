//! Trial compilation of a component in a subprocess, before the upload is proposed.
//!
//! A component that passes the upload check can still take minutes of CPU time or gigabytes of
//! memory to compile. The subprocess limits its own CPU time and address space, so such a component
//! is rejected while the node keeps serving. The result is machine-dependent: it determines whether
//! the leader proposes an upload, but never the outcome of an entry.
//!
//! ```text
//! node                               aspen compile-check LEVEL SECONDS MIB [DIRECTORY]
//!   8-byte length, the component  ->   sets limits, reads, compiles, saves code in DIRECTORY
//!   (holds the pipe open)              exits when the pipe closes, so it is never orphaned
//!   waits, with a timeout         <-   exit code; on rejection, the reason on stdout
//! ```
//!
//! Guarantees that the subprocess has exited and been reaped when [`CompileCheck::run`] returns,
//! even on error. The saved code comes from the same binary and machine, so the node can load it.
//! Out of scope: locating the binary; if the caller that starts the node specifies none, no
//! subprocess is used. `compile_check/child.rs` implements the child side.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use aspen_core::sync::{Mutex, MutexGuard};
use libc::{SIGABRT, SIGBUS, SIGILL, SIGSEGV, SIGXCPU};
use snafu::ResultExt;

pub use self::child::compile_check;
use self::child::{EXIT_TOO_LARGE, EXIT_UNFIT};
pub use self::error::CompileError;
use self::error::{
    BusySnafu, CanceledSnafu, CrashedSnafu, InterruptedSnafu, StartSnafu, StarvedSnafu,
    TooLargeSnafu, TooSlowSnafu, UncompilableSnafu,
};
use self::process::Process;
use crate::compile::engine::Level;
use crate::profile::class::Class;

mod child;
mod error;
mod process;

/// The address space that the allocator reserves at a time, in KiB.
const ALLOCATED_AT_ONCE_KIB: u64 = 32 << 10;

/// Maximum CPU time for compiling one component. The largest real-world guests take 3 s.
pub const COMPILE_CPU_SECONDS: u64 = 10;

/// The memory limit for one compilation, including the binary: 1 GiB. Compiling a real-world guest
/// uses less than a tenth of this limit.
pub const COMPILE_MEMORY_MIB: u64 = 1024;

/// The wall-clock timeout as a multiple of the CPU limit, to allow for other load. Exceeding it
/// says nothing about the component. The client's timeout is longer.
const WAIT_FACTOR: u64 = 6;

/// The minimum timeout, which allows for process startup.
const WAIT_MIN: Duration = Duration::from_secs(20);

/// A large component gets 9 times the CPU time and 3 times the memory: 90 s and 3 GiB. JavaScript
/// and Python components take about 20 s to compile in an optimized build. The timeout is six
/// minutes because the process runs at low priority.
const LARGE_COMPILE_TIME_FACTOR: u64 = 9;
const LARGE_WAIT_FACTOR: u64 = 4;
const LARGE_COMPILE_MEMORY_FACTOR: u64 = 3;

/// The number of threads that compile a large component. Each thread uses additional address space.
const THREADS: u32 = 4;

/// The interval at which the subprocess is polled. It is short compared with an upload, which takes
/// at least 50 ms.
const POLL: Duration = Duration::from_millis(5);

/// The exit code of a Rust program that panics.
const EXIT_PANIC: i32 = 101;

/// The binary and resource limits used to compile uploads in a subprocess.
#[derive(Clone, Debug)]
pub struct CompileCheck {
    program: PathBuf,
    command: String,
    seconds: u64,
    mib: u64,
    /// Allows one subprocess per class at a time, so that concurrent uploads do not multiply memory
    /// usage.
    permits: Arc<[Mutex<()>; 2]>,
}

/// A permit to start a subprocess, released on drop.
#[derive(Debug)]
pub struct CompilePermit<'a>(#[expect(dead_code, reason = "held, not read")] MutexGuard<'a, ()>);

impl CompileCheck {
    /// Creates a check that runs `program command`, which must pass its remaining arguments to
    /// [`compile_check`].
    pub fn new(program: impl Into<PathBuf>, command: &str) -> Self {
        let program = program.into();
        let command = command.to_string();
        let seconds = COMPILE_CPU_SECONDS;
        let mib = COMPILE_MEMORY_MIB;
        Self { program, command, seconds, mib, permits: Arc::default() }
    }

    /// Sets the CPU time and memory limits.
    pub fn with_limits(self, seconds: u64, mib: u64) -> Self {
        Self { seconds, mib, ..self }
    }

    /// Waits for a permit to compile a component, for up to one compilation
    /// timeout. Polls `is_canceled` for cancellation.
    pub fn permit(
        &self,
        component: &[u8],
        is_canceled: &dyn Fn() -> bool,
    ) -> Result<CompilePermit<'_>, CompileError> {
        let class = Class::of(component);
        let until = Instant::now() + self.of(class).wait_max(class);
        loop {
            match self.permits[class as usize].try_lock() {
                Some(guard) => return Ok(CompilePermit(guard)),
                None if is_canceled() => return CanceledSnafu.fail(),
                None if Instant::now() >= until => return BusySnafu.fail(),
                None => thread::sleep(POLL),
            }
        }
    }

    /// Compiles `component` and saves the code in the directory `keep`. Blocks, polling
    /// `is_canceled` for cancellation.
    pub fn run(
        &self,
        _permit: &CompilePermit<'_>,
        level: Level,
        component: &[u8],
        keep: Option<&Path>,
        is_canceled: &dyn Fn() -> bool,
    ) -> Result<(), CompileError> {
        let class = Class::of(component);
        let this = self.of(class);
        let command = this.command(level, keep);
        let mut process = Process::start(command, component).context(StartSnafu)?;
        let until = Instant::now() + this.wait_max(class);
        let status = loop {
            if let Some(status) = process.child.try_wait().context(StartSnafu)? {
                break status;
            }
            if is_canceled() {
                return CanceledSnafu.fail();
            }
            if Instant::now() >= until {
                return StarvedSnafu { seconds: this.wait_max(class).as_secs() }.fail();
            }
            thread::sleep(POLL);
        };
        this.verdict(status, &mut process)
    }

    /// Returns the wall-clock timeout for a class under these limits.
    fn wait_max(&self, class: Class) -> Duration {
        let factor = if class == Class::Large { LARGE_WAIT_FACTOR } else { WAIT_FACTOR };
        Duration::from_secs(factor * self.seconds).max(WAIT_MIN)
    }

    /// Returns a copy of the check with its limits scaled for a class.
    fn of(&self, class: Class) -> Self {
        match class {
            Class::Small => self.clone(),
            Class::Large => {
                let seconds = LARGE_COMPILE_TIME_FACTOR * self.seconds;
                self.clone().with_limits(seconds, LARGE_COMPILE_MEMORY_FACTOR * self.mib)
            }
        }
    }

    /// Returns the command that starts a process with these limits.
    fn command(&self, level: Level, keep: Option<&Path>) -> Command {
        let level = if level == Level::Speed { "speed" } else { "none" };
        let mut command = Command::new(&self.program);
        command.args([&self.command, level]).args([self.seconds, self.mib].map(|n| n.to_string()));
        // Use an absolute path, because the subprocess has a different working directory.
        command.args(keep.and_then(|keep| std::path::absolute(keep).ok()));
        // Do not inherit the node's working directory or environment. The node's file descriptors
        // are closed on exec.
        command.env_clear().current_dir("/");
        // An instrumented binary (`release/build`) would otherwise write its profile to `/`.
        command.envs(std::env::vars_os().filter(|(name, _)| name == "LLVM_PROFILE_FILE"));
        command.env("RAYON_NUM_THREADS", THREADS.to_string());
        // By default, mimalloc reserves a GiB of address space at startup, which would use up the
        // whole memory limit.
        command.env("MIMALLOC_ARENA_RESERVE", ALLOCATED_AT_ONCE_KIB.to_string());
        command
    }

    /// Interprets the exit status of the subprocess.
    fn verdict(&self, status: ExitStatus, process: &mut Process) -> Result<(), CompileError> {
        use std::os::unix::process::ExitStatusExt;
        if status.success() {
            return Ok(());
        }
        match (status.code(), status.signal()) {
            (Some(code), _) if code == i32::from(EXIT_UNFIT) => {
                UncompilableSnafu { reason: process.reason() }.fail()
            }
            (Some(code), _) if code == i32::from(EXIT_TOO_LARGE) => {
                TooLargeSnafu { mib: self.mib }.fail()
            }
            (_, Some(SIGXCPU)) => TooSlowSnafu { seconds: self.seconds }.fail(),
            // Rust aborts when an allocation fails.
            (_, Some(SIGABRT)) => TooLargeSnafu { mib: self.mib }.fail(),
            (Some(EXIT_PANIC), _) | (_, Some(SIGSEGV | SIGBUS | SIGILL)) => {
                CrashedSnafu { status }.fail()
            }
            // For example, the machine ran out of memory or threads.
            _ => InterruptedSnafu { status }.fail(),
        }
    }
}
