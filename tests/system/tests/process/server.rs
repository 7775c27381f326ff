//! Test-scoped servers, and helpers that run commands against them.

use std::path::Path;
use std::process::{Command, Output};

use aspen_testbed::{Process, Signal, wait_for};

pub const ASPEN: &str = env!("ASPEN");

/// Returns the target directory shared by all crates that tests create.
pub fn guests() -> &'static str {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/new-guests");
    aspen_tests::guests::copy_macros(Path::new(directory));
    directory
}

/// A [`Process`] whose errors fail the test.
pub struct Server(Process);

impl Server {
    /// Starts `aspen` with these arguments and waits for it to print `ready`.
    pub fn start(args: &[&str]) -> Server {
        Self::try_start(args).expect("the server becomes ready")
    }

    /// Like [`Server::start`], but returns stderr if the server fails to start.
    pub fn try_start(args: &[&str]) -> Result<Server, String> {
        let mut command = Command::new(ASPEN);
        command.args(args);
        Self::start_by(command)
    }

    /// Like [`Server::try_start`], using a command that execs `aspen`.
    pub fn start_by(mut command: Command) -> Result<Server, String> {
        let mut process = Process::spawn(&mut command, None).unwrap();
        process.wait_until_ready().map_err(|_| process.log().trim_end().to_string())?;
        Ok(Server(process))
    }

    /// Waits until stderr contains `text`.
    pub fn says(&self, text: &str) {
        let found = wait_for(text, || Ok(self.0.log().contains(text)));
        found.unwrap_or_else(|error| panic!("{error}: {}", self.0.log()));
    }

    /// Returns the process id.
    pub fn id(&self) -> u32 {
        self.0.id()
    }

    /// Sends SIGKILL, so the process cannot clean up.
    pub fn kill(mut self) {
        self.0.signal(Signal::KILL).unwrap();
    }

    /// Sends SIGINT, as Ctrl-C does, and expects a clean exit.
    pub fn interrupt(self) {
        self.end();
    }

    /// Like [`Server::interrupt`], but returns the process's stderr.
    pub fn end(mut self) -> String {
        self.0.stop().unwrap();
        self.0.log().trim_end().to_string()
    }
}

/// Returns an `aspen` command for the cluster in `dir`.
pub fn aspen(dir: &Path) -> Command {
    let mut command = Command::new(ASPEN);
    command.arg("--connect").arg(dir);
    command
}

/// Returns the exit code, stdout and stderr.
pub fn reported(output: Output) -> (i32, String, String) {
    let text = |bytes| String::from_utf8(bytes).unwrap().trim_end().to_string();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

/// Runs a command against the cluster in `dir`. Returns the exit code, stdout and stderr.
pub fn run(dir: &Path, args: &[&str]) -> (i32, String, String) {
    reported(aspen(dir).args(args).output().unwrap())
}

/// Fails the test if a prerequisite is missing.
#[track_caller]
pub fn require(found: bool, prerequisite: &str) {
    assert!(found, "this test needs {prerequisite}; run `make setup` and the tests as root");
}

#[track_caller]
pub fn require_program(program: &str) {
    require(Command::new(program).arg("--version").output().is_ok(), program);
}

/// Converts a path to a command-line argument.
pub fn path(dir: &Path) -> &str {
    dir.to_str().unwrap()
}
