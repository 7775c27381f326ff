//! Compares the same function across languages: component size, compilation cost, and time and fuel
//! per call.
//!
//! Languages whose toolchain is not installed (`make language-toolchains`) are reported and
//! skipped.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use aspen_core::ids::ComponentHash;
use aspen_core::limits::COMPONENT_BYTES_MAX;
use bytes::Bytes;

use crate::failure::Failure;
use crate::{call, dev};

/// Number of calls per round for a large component. Its calls are up to 100 times slower than those
/// of a small component.
const LARGE_CALLS: u64 = 200;

/// For each of the other languages: its name, its example directory, and a path that exists if its
/// toolchain is installed.
const EXAMPLES: [(&str, &str, &str); 3] = [
    ("C", "examples/bank-c", ".clang"),
    ("JavaScript", "examples/bank-js", "node_modules/@bytecodealliance/componentize-js"),
    ("Python", "examples/bank-py", ".venv/bin/componentize-py"),
];

/// Measures the `bank` component in Rust and in every other language that is installed.
pub fn measure(rust: &[u8]) -> Result<(), Failure> {
    println!("\na function in other languages (state in memory, one thread)");
    show("Rust", rust)?;
    for (language, example, toolchain) in EXAMPLES {
        let directory = Path::new(example);
        if !directory.join(toolchain).exists() {
            println!("  {language}: skipped; run `make language-toolchains`");
            continue;
        }
        let temporary = tempfile::tempdir()?;
        let output = temporary.path().join("bank.wasm");
        let mut build = Command::new("sh");
        build.arg(directory.join("build.sh")).arg(&output).env("ASPEN", dev::aspen()?);
        let status = build.status()?;
        if !status.success() {
            return Err(format!("{example}/build.sh failed: {status}").into());
        }
        show(language, &std::fs::read(output)?)?;
    }
    Ok(())
}

fn show(language: &str, component: &[u8]) -> Result<(), Failure> {
    let is_large = component.len() > COMPONENT_BYTES_MAX;
    let calls = if is_large { LARGE_CALLS } else { 100 * LARGE_CALLS };
    let bytes = Bytes::copy_from_slice(component);
    let start = Instant::now();
    let hash = ComponentHash::of(&bytes);
    call::engine(false)?.compile(&hash, &bytes, &|| false)?;
    let compiled = start.elapsed().as_secs_f64();
    println!("{language}: {} kB, compiled or loaded in {compiled:.2} s", component.len() / 1000);
    call::cost(bytes, calls)
}
