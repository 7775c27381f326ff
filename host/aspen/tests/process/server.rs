//! Test-scoped servers, and helpers that run commands against them.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc;
use std::time::Duration;

pub const ASPEN: &str = env!("CARGO_BIN_EXE_aspen");

/// Returns the target directory shared by all crates that tests create.
pub fn guests() -> &'static str {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/new-guests");
    aspen_tests::guests::copy_macros(Path::new(directory));
    directory
}

/// Server timeout, generous even for a slow machine.
const PATIENCE: Duration = Duration::from_secs(60);

/// A running server process, killed when it goes out of scope.
pub struct Server {
    child: Child,
    /// The process's error output, line by line.
    errors: mpsc::Receiver<String>,
}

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
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let (said, errors) = mpsc::channel();
        let stderr = BufReader::new(child.stderr.take().unwrap());
        // The thread exits with the process. Tests are free to ignore its output.
        std::thread::spawn(move || {
            stderr.lines().map_while(Result::ok).try_for_each(|line| said.send(line))
        });
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let server = Server { child, errors };
        if line.starts_with("ready") { Ok(server) } else { Err(server.errors()) }
    }

    /// Waits for a line on stderr that contains `text`.
    pub fn says(&self, text: &str) {
        while !self.errors.recv_timeout(PATIENCE).expect(text).contains(text) {}
    }

    /// Returns the process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends SIGKILL, so the process cannot clean up.
    pub fn kill(mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Sends SIGINT, as Ctrl-C does, and expects a clean exit.
    pub fn interrupt(self) {
        self.end();
    }

    /// Like [`Server::interrupt`], but returns the process's stderr.
    pub fn end(mut self) -> String {
        let id = self.child.id().to_string();
        assert!(Command::new("kill").args(["-INT", &id]).status().unwrap().success());
        assert!(self.child.wait().unwrap().success());
        self.errors()
    }

    /// Collects stderr until the process exits.
    fn errors(&self) -> String {
        self.errors.iter().collect::<Vec<_>>().join("\n")
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The process has usually exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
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

/// Returns whether a tool is installed. If not, prints a skip notice, or fails if `CI` is set.
pub fn is_here(found: bool, tool: &str) -> bool {
    let reported = format!("left out without {tool}");
    assert!(found || std::env::var_os("CI").is_none(), "{reported}");
    if !found {
        println!("{reported}");
    }
    found
}

/// Converts a path to a command-line argument.
pub fn path(dir: &Path) -> &str {
    dir.to_str().unwrap()
}
