//! [`BuildError`]: the reasons why a function could not be built.

use std::io;
use std::path::PathBuf;

use snafu::Snafu;

use super::module::ModuleError;
use super::toolchain::TARGET;

/// Why a function could not be built.
#[derive(Debug, Snafu)]
#[snafu(visibility(pub(super)))]
pub enum BuildError {
    /// No toolchain can build for the target.
    #[snafu(display(
        "no Rust toolchain found for {TARGET}; run `rustup target add {TARGET}`, or on Debian \
         `apt-get install --no-install-recommends rustc-web rust-web-src cargo-web lld-22`"
    ))]
    NoToolchain,
    /// The path is neither a crate's directory nor a file.
    #[snafu(display(
        "{} is not a function project; specify a Cargo package directory or a directory created \
         by `aspen new NAME`", dir.display()
    ))]
    NoCrate { dir: PathBuf },
    /// A program could not be started.
    #[snafu(display("cannot run {program}: {source}"))]
    Run { program: String, source: io::Error },
    /// An SDK's script failed and printed its own error.
    #[snafu(display("{script} could not build {}", dir.display()))]
    Script { script: &'static str, dir: PathBuf },
    /// Cargo failed and printed its own error.
    #[snafu(display("cargo could not build {}", dir.display()))]
    Cargo { dir: PathBuf },
    /// Cargo succeeded but produced no library for this crate.
    #[snafu(display("{} has no library to build: put the function in src/lib.rs", dir.display()))]
    NoLibrary { dir: PathBuf },
    /// A crate needs a source of randomness that functions do not provide.
    #[snafu(display(
        "{chain} needs system randomness, which is not available in a function; to use the log \
         entry's seed, {remedy}"
    ))]
    Randomness {
        /// The path from a direct dependency to the offending crate.
        chain: String,
        remedy: &'static str,
    },
    /// A crate calls JavaScript.
    #[snafu(display(
        "{chain} calls JavaScript, which is not available in a function; disable the feature that \
         requires it (chrono: `default-features = false`; uuid: `rng-getrandom` instead of `js`)"
    ))]
    JavaScript {
        /// The crates from a direct dependency to `wasm-bindgen`.
        chain: String,
    },
    /// The WIT that contains the routing directives could not be read.
    #[snafu(display("cannot read the routing declarations: {message}"))]
    Declarations { message: String },
    /// The JavaScript engine, its snapshot or the WIT is not what the TypeScript SDK writes.
    #[snafu(display("cannot combine the JavaScript engine with the functions: {message}"))]
    Engine { message: String },
    /// A file could not be read or written.
    #[snafu(display("cannot access {}: {source}", path.display()))]
    File { path: PathBuf, source: io::Error },
    /// The core module does not match its WIT world.
    #[snafu(display("cannot convert {} to a component: {source}", path.display()))]
    Component {
        /// The core module.
        path: PathBuf,
        source: ModuleError,
    },
}
