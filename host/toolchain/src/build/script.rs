//! Builds functions in languages whose SDK provides a build script.
//!
//! The script installs its compiler on first use. It prints the path of its result to standard
//! output and everything else to standard error. The `ASPEN_FUNCTIONS` environment variable gives
//! the script the WIT world's function types as JSON (see docs/design/aspen-test.md), so that the
//! SDK can check results against those types.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use aspen_core::function::FunctionSignature;
use snafu::{ResultExt, ensure};

use super::error::{BuildError, RunSnafu, ScriptSnafu};

/// The supported build script names, each paired with its interpreter.
const SCRIPTS: [(&str, &str); 2] =
    [("aspen_guest/build.py", "python3"), ("aspen-guest/build.mjs", "node")];

/// Builds the function in `dir` by running its build script. Returns the path to the component
/// or to a snapshot of the JavaScript engine, or `None` if the directory has no script.
pub(super) fn run(
    dir: &Path,
    functions: &[FunctionSignature],
) -> Result<Option<PathBuf>, BuildError> {
    let Some((script, program)) = SCRIPTS.into_iter().find(|(it, _)| dir.join(it).is_file()) else {
        return Ok(None);
    };
    let mut command = Command::new(program);
    command.arg(dir.join(script)).stderr(Stdio::inherit());
    command.env("ASPEN_FUNCTIONS", serde_json::json!(functions).to_string());
    let output = command.output().context(RunSnafu { program })?;
    ensure!(output.status.success(), ScriptSnafu { script, dir });
    let path = String::from_utf8_lossy(&output.stdout).trim_end().to_string();
    Ok(Some(path.into()))
}
