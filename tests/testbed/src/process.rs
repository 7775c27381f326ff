//! One server process, such as `aspen node` or `aspen dev`.
//!
//! Guarantees that the process is killed on drop, and that it never blocks on its output, which
//! goes to files.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

/// The longest wait for anything that must happen eventually, even on a slow machine.
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(5);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub struct Process {
    child: Child,
    log: PathBuf,
    /// Holds the standard output, and the log unless the caller chose its path.
    files: TempDir,
}

impl Process {
    /// Starts a server and waits until it is ready.
    pub fn start(command: &mut Command) -> io::Result<Process> {
        let mut process = Process::spawn(command, None)?;
        process.wait_until_ready()?;
        Ok(process)
    }

    /// Starts a process without waiting for it. Its standard error is appended to `log`.
    pub fn spawn(command: &mut Command, log: Option<&Path>) -> io::Result<Process> {
        let files = tempfile::tempdir()?;
        let log = log.map_or_else(|| files.path().join("log"), Path::to_path_buf);
        command.stdin(Stdio::null()).stdout(File::create(files.path().join("output"))?);
        command.stderr(File::options().create(true).append(true).open(&log)?);
        let child = command.spawn().map_err(|error| cannot_run(command, &error))?;
        Ok(Process { child, log, files })
    }

    /// Waits for the `ready` line. Fails with the log if the process exits first.
    pub fn wait_until_ready(&mut self) -> io::Result<()> {
        wait_for("a server to become ready", || {
            self.check_running()?;
            Ok(self.output().split_once('\n').is_some_and(|(line, _)| line.starts_with("ready")))
        })
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns the standard output so far.
    pub fn output(&self) -> String {
        read_text(&self.files.path().join("output"))
    }

    /// Returns the standard error so far.
    pub fn log(&self) -> String {
        read_text(&self.log)
    }

    /// Returns `None` while the process runs.
    pub fn status(&mut self) -> io::Result<Option<ExitStatus>> {
        self.child.try_wait()
    }

    /// Fails with the log if the process has exited.
    pub fn check_running(&mut self) -> io::Result<()> {
        self.status()?.map_or(Ok(()), |status| Err(self.exited(status)))
    }

    /// Sends a signal. Fails if the process has exited.
    pub fn signal(&mut self, signal: Signal) -> io::Result<()> {
        self.check_running()?;
        Ok(kill_process(Pid::from_child(&self.child), signal)?)
    }

    /// Interrupts the process, as Ctrl-C does. Fails unless it then exits successfully.
    pub fn stop(&mut self) -> io::Result<()> {
        self.signal(Signal::INT)?;
        wait_for("a server to exit", || Ok(self.status()?.is_some()))?;
        let status = self.child.wait()?;
        if status.success() { Ok(()) } else { Err(self.exited(status)) }
    }

    fn exited(&self, status: ExitStatus) -> io::Error {
        io::Error::other(format!("{}the server exited ({status})", self.log()))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may already have exited. SIGKILL also ends a paused process.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns a command's standard output, without surrounding whitespace. A nonzero exit code is an
/// error.
pub fn output(command: &mut Command) -> io::Result<String> {
    let output = command.output().map_err(|error| cannot_run(command, &error))?;
    let text = String::from_utf8_lossy(&output.stdout);
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        return Err(io::Error::other(format!("{command:?} failed\n{text}{errors}")));
    }
    Ok(text.trim().into())
}

/// Polls until `condition` holds. Fails with `TimedOut` after two minutes.
pub fn wait_for(subject: &str, mut condition: impl FnMut() -> io::Result<bool>) -> io::Result<()> {
    let started = Instant::now();
    while !condition()? {
        if started.elapsed() >= TIMEOUT {
            let message = format!("timed out waiting for {subject}");
            return Err(io::Error::new(io::ErrorKind::TimedOut, message));
        }
        std::thread::sleep((started.elapsed() / 8).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX));
    }
    Ok(())
}

pub(crate) fn read_text(path: &Path) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

fn cannot_run(command: &Command, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot run {command:?}: {error}"))
}
