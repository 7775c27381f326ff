//! Ends the process when any of its threads or tasks panics.
//!
//! Guarantees that a node never continues without one of its tasks, or with half-updated state. The
//! exit is equivalent to a crash, so no acknowledged write is lost. Out of scope: embedded stores,
//! which close instead.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::panic::{set_hook, take_hook};
use std::process::exit;
use std::thread;
use std::time::Duration;

use aspen_core::panic::is_contained;

/// The exit code of a Rust program whose main thread panics.
const EXIT_PANIC: i32 = 101;

/// The time allowed for reporting the panic, because standard error may be blocked.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Installs the hook for the whole process.
pub fn exit_on_panic(flush_log: impl Fn() + Send + Sync + 'static) {
    let print = take_hook();
    set_hook(Box::new(move |panic| {
        if is_contained() {
            // The code that catches the panic gets only its message.
            tracing::warn!("a step {panic}");
            let backtrace = Backtrace::capture();
            if backtrace.status() == BacktraceStatus::Captured {
                tracing::warn!("{backtrace}");
            }
            return;
        }
        let _ = thread::Builder::new().spawn(|| {
            thread::sleep(REPORT_TIMEOUT);
            exit(EXIT_PANIC);
        });
        tracing::error!("exiting after an internal error; please report it: {panic}");
        flush_log();
        print(panic);
        exit(EXIT_PANIC);
    }));
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// The test runs itself in a second process, in which this variable is set.
    const CHILD: &str = "ASPEN_TEST_PANIC";

    #[tokio::test]
    async fn panic_in_a_task_ends_the_process_unless_it_is_contained() {
        if std::env::var_os(CHILD).is_some() {
            exit_on_panic(|| ());
            aspen_core::panic::contain(|| panic!("malformed input"));
            let _ = tokio::spawn(async { panic!("broken invariant") }).await;
            exit(0);
        }
        let mut child = Command::new(std::env::current_exe().unwrap());
        let output = child.args(["--nocapture", "panic_hook::"]).env(CHILD, "1").output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(EXIT_PANIC), "{errors}");
        assert!(errors.contains("broken invariant"), "{errors}");
    }
}
