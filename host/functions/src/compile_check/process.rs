//! The parent side of the compilation subprocess.
//!
//! Guarantees that the process is killed and reaped on drop, and that it inherits no files or
//! sockets except three pipes.

use std::io::{self, Read, Write};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::thread::{self, JoinHandle};

use super::child::REASON_BYTES_MAX;

/// A running process, which is killed and reaped on drop.
pub(super) struct Process {
    pub child: Child,
    /// The thread that writes the component and then keeps the pipe open.
    writer: Option<JoinHandle<Option<ChildStdin>>>,
}

impl Process {
    /// Starts the process and sends it the component.
    pub(super) fn start(mut command: Command, component: &[u8]) -> io::Result<Process> {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let child = command.spawn()?;
        let mut process = Process { child, writer: None };
        let stdin = process.child.stdin.take();
        let message = [&(component.len() as u64).to_le_bytes()[..], component].concat();
        let write = move || {
            let mut stdin = stdin?;
            // The write fails if the process has exited; its exit status will give the reason.
            stdin.write_all(&message).ok().map(|()| stdin)
        };
        let thread = thread::Builder::new().name("aspen-upload".into());
        process.writer = Some(thread.spawn(write)?);
        Ok(process)
    }

    /// Returns the output that the process wrote before exiting.
    pub(super) fn reason(&mut self) -> String {
        let mut reason = vec![];
        if let Some(stdout) = self.child.stdout.take() {
            // Ignore read errors: a partial message is still useful.
            let _ = stdout.take(REASON_BYTES_MAX).read_to_end(&mut reason);
        }
        String::from_utf8_lossy(&reason).into_owned()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // This fails if the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
        if let Some(writer) = self.writer.take() {
            // The writer cannot block, because the read end of its pipe is closed.
            let _ = writer.join();
        }
    }
}
