//! `aspen compile-check`: compiles a component within limits, for a node that got an upload.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;

/// `aspen compile-check`
#[derive(Debug, Args)]
pub struct CompileCheck {
    /// Compiler optimization level: none or speed.
    pub level: String,
    /// CPU time limit in seconds.
    pub seconds: u64,
    /// Memory limit in MiB.
    pub mib: u64,
    /// The file for the compiled code.
    pub keep: Option<PathBuf>,
}

/// Compiles a component from standard input. The exit code reports the result to the node.
pub fn run(options: &CompileCheck) -> ExitCode {
    let CompileCheck { level, seconds, mib, keep } = options;
    aspen_functions::compile_check(level, *seconds, *mib, keep.as_deref())
}
