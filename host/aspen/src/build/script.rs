//! Functions in languages whose SDK brings a script that builds them.
//!
//! The script installs its compiler the first time. It prints the component's path, and everything else as
//! errors. `ASPEN_FUNCTIONS` gives it the types of the world's functions as JSON, in the format of
//! docs/design/aspen-test.md, so that the SDK can check results against them.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use aspen_core::function::FunctionSignature;
use snafu::{ResultExt, ensure};

use super::error::{BuildError, RunSnafu, ScriptSnafu};

/// The script in the folder of a function, and the program that runs the script.
const SCRIPTS: [(&str, &str); 2] =
    [("aspen_guest/build.py", "python3"), ("aspen-guest/build.mjs", "node")];

/// Builds the function in `dir` with its own script, and returns the component's file. `None` if the folder has
/// no script.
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
