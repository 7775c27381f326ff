//! [`CompileError`]: errors from the trial compilation of an upload.

use std::io;
use std::process::ExitStatus;

use aspen_core::view::HostError;
use snafu::Snafu;

/// Why an upload that passed the upload check was nevertheless not proposed.
#[derive(Debug, Snafu)]
#[snafu(visibility(pub(super)))]
pub enum CompileError {
    /// Compiling takes too long.
    #[snafu(display("component takes more than {seconds} s to compile"))]
    TooSlow {
        /// The CPU time allowed.
        seconds: u64,
    },
    /// Compiling takes too much memory.
    #[snafu(display("component requires more than {mib} MiB of memory to compile"))]
    TooLarge {
        /// The memory allowed.
        mib: u64,
    },
    /// The compiler rejected the component.
    #[snafu(display("component cannot be compiled: {reason}"))]
    Uncompilable {
        /// The error from the compiler.
        reason: String,
    },
    /// The compiler crashed on the component.
    #[snafu(display("the compiler failed while compiling the component ({status})"))]
    Crashed {
        /// The status of the process.
        status: ExitStatus,
    },
    /// Other uploads are being compiled; a retry may succeed.
    #[snafu(display("node is busy compiling other components; try again later"))]
    Busy,
    /// The compiler did not get enough CPU time; a retry may succeed.
    #[snafu(display("node is too busy to compile the component in {seconds} s; try again later"))]
    Starved {
        /// The wall-clock time allowed.
        seconds: u64,
    },
    /// The process was killed, or lacked a resource of the machine; a retry may succeed.
    #[snafu(display("the compiler process was interrupted ({status}); try again later"))]
    Interrupted {
        /// The status of the process.
        status: ExitStatus,
    },
    /// The request was canceled.
    #[snafu(display("upload was canceled"))]
    Canceled,
    /// The process cannot be started; a retry may succeed.
    #[snafu(display("cannot start the compiler process: {source}"))]
    Start {
        /// The OS error.
        source: io::Error,
    },
    /// A failure local to this machine.
    #[snafu(display("{source}"), context(false))]
    Machine { source: HostError },
}

impl CompileError {
    /// Returns true if the component caused the failure, and false if the machine did.
    pub fn is_rejection(&self) -> bool {
        use CompileError::*;
        match self {
            TooSlow { .. } | TooLarge { .. } | Uncompilable { .. } | Crashed { .. } => true,
            Busy | Starved { .. } | Interrupted { .. } => false,
            Canceled | Start { .. } | Machine { .. } => false,
        }
    }
}
