//! Helpers for commands that run nodes: out-of-process compilation, readiness and shutdown.

use std::io::{IsTerminal, Write};
use std::path::PathBuf;
use std::time::Duration;

use aspen_functions::CompileCheck;
use rustix::fs::Mode;

use crate::failure::Failure;
use aspen_server::server;

/// How long an interrupted command waits for the reader of its output.
const BLOCKED_WAIT: Duration = Duration::from_secs(1);

/// Returns the path of this binary. On Linux, it works even if the binary has been replaced.
pub fn own_binary() -> std::io::Result<PathBuf> {
    let linux = PathBuf::from("/proc/self/exe");
    if linux.exists() { Ok(linux) } else { std::env::current_exe() }
}

/// Compiles uploads in a child process of this binary.
pub fn compile_in_subprocess() {
    match own_binary() {
        Ok(program) => server::compile_in_subprocess(CompileCheck::new(program, "compile-check")),
        Err(error) => {
            tracing::warn!(%error, "cannot locate the binary; compiling uploads in-process")
        }
    }
}

/// Restricts files created by this process to their owner, because the log and state files contain
/// all the data. Returns the previous umask.
pub fn keep_files_private() -> Mode {
    rustix::process::umask(Mode::RWXG | Mode::RWXO)
}

/// Announces that the node is serving requests. A parent process may wait for this line.
pub fn ready(line: &str) {
    let mut out = std::io::stdout().lock();
    // A closed output is not an error.
    let _ = writeln!(out, "{line}").and_then(|()| out.flush());
}

/// Returns a future that waits for Ctrl-C or a termination signal. Handlers are installed
/// immediately, because a parent may send a signal as soon as it reads `ready`.
pub fn stop_signal() -> impl Future<Output = ()> {
    use tokio_real::signal::unix::{SignalKind, signal};
    let [interrupt, terminate] = [SignalKind::interrupt(), SignalKind::terminate()].map(signal);
    async {
        tokio_real::select! {
            () = received(interrupt) => {}
            () = received(terminate) => {}
        }
    }
}

/// Runs `work`, or fails with `message` if a signal arrives first.
pub async fn interruptible<T>(work: impl Future<Output = T>, message: &str) -> Result<T, Failure> {
    tokio_real::select! {
        done = work => Ok(done),
        () = stop_signal() => Err(Failure::other(message)),
    }
}

/// Makes a signal end the process if the command cannot handle it, because it is blocked on a
/// reader of its output.
pub fn exit_on_signal_if_blocked() {
    if std::io::stdout().is_terminal() {
        return;
    }
    let signal = stop_signal();
    tokio_real::spawn(async {
        signal.await;
        // A writer holds this lock.
        let unlocked = || tokio_real::task::spawn_blocking(|| drop(std::io::stdout().lock()));
        while tokio_real::time::timeout(BLOCKED_WAIT, unlocked()).await.is_ok() {
            tokio_real::time::sleep(BLOCKED_WAIT / 10).await;
        }
        // Standard error may be the same pipe.
        let report = || eprintln!("aspen: interrupted; the output is incomplete");
        let _ =
            tokio_real::time::timeout(BLOCKED_WAIT, tokio_real::task::spawn_blocking(report)).await;
        std::process::exit(1);
    });
}

async fn received(signal: std::io::Result<tokio_real::signal::unix::Signal>) {
    match signal {
        Ok(mut signal) => {
            signal.recv().await;
        }
        // Without a handler, the signal terminates the process immediately, which loses no data.
        Err(_) => std::future::pending().await,
    }
}
