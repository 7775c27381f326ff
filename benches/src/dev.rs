//! Runs `aspen dev --nodes 3` in a separate process to isolate its memory usage.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::failure::Failure;

/// Cluster shutdown timeout.
const STOP_WAIT: Duration = Duration::from_secs(60);

/// A development cluster, killed on drop.
pub struct Dev {
    child: Child,
    directory: PathBuf,
    /// Time from startup until the cluster's first response.
    pub ready: Duration,
}

impl Drop for Dev {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns the path of the `aspen` binary next to this one.
pub fn aspen() -> Result<PathBuf, Failure> {
    Ok(std::env::current_exe()?.with_file_name("aspen"))
}

impl Dev {
    /// Starts three nodes with `shards` shards in `directory`, or restarts the nodes already there.
    pub fn start(directory: &Path, shards: u16) -> Result<Dev, Failure> {
        let mut command = Command::new(aspen()?);
        command.arg("dev").arg(directory).args(["--nodes", "3", "--shards", &shards.to_string()]);
        command.stdout(Stdio::piped());
        let start = Instant::now();
        let (child, directory) = (command.spawn()?, directory.to_path_buf());
        let mut dev = Dev { child, directory, ready: Duration::ZERO };
        let output = dev.child.stdout.take().ok_or("no output")?;
        let mut line = String::new();
        BufReader::new(output).read_line(&mut line)?;
        if !line.starts_with("ready") {
            return Err("the cluster did not become ready".into());
        }
        dev.ready = start.elapsed();
        Ok(dev)
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns the cluster's ticket.
    pub fn ticket(&self) -> Result<String, Failure> {
        Ok(std::fs::read_to_string(self.directory.join("ticket"))?)
    }

    /// Stops the cluster gracefully.
    pub fn stop(mut self) -> Result<(), Failure> {
        Command::new("kill").arg("-TERM").arg(self.id().to_string()).status()?;
        let end = Instant::now() + STOP_WAIT;
        while self.child.try_wait()?.is_none() {
            if Instant::now() >= end {
                return Err("the cluster did not stop".into());
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }
}

/// Reads a process metric such as `VmRSS` or `VmHWM` from `/proc`, in megabytes. Returns `None` if
/// the process has exited.
pub fn megabytes(id: u32, what: &str) -> Option<f64> {
    let status = std::fs::read_to_string(format!("/proc/{id}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix(what)?.strip_prefix(':'))?;
    let kilobytes: f64 = line.trim().strip_suffix(" kB")?.trim().parse().ok()?;
    Some(kilobytes / 1e3)
}

/// Processes that are killed on drop.
pub struct Servers(pub Vec<Child>);

impl Drop for Servers {
    fn drop(&mut self) {
        for member in &mut self.0 {
            // The process may already have exited.
            let _ = member.kill().and_then(|()| member.wait());
        }
    }
}
