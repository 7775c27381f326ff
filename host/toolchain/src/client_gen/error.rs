//! Errors from generating a client from a component or WIT.

use std::io;
use std::path::PathBuf;

use aspen_functions::ComponentError;
use aspen_tables::TableError;
use snafu::Snafu;

/// A client could not be generated.
#[derive(Debug, Snafu)]
#[snafu(visibility(pub(super)))]
pub enum ClientGenError {
    /// A file could not be read.
    #[snafu(display("cannot read {}: {source}", path.display()))]
    Read { path: PathBuf, source: io::Error },
    /// The file is not a valid component for upload.
    #[snafu(display("{}: {source}", path.display()))]
    Component { path: PathBuf, source: ComponentError },
    /// The WIT is invalid, does not contain the requested world, or contains several worlds and
    /// none was selected.
    #[snafu(display("{message}"))]
    Wit {
        /// A description of the problem and its location. It is plain text because `wit-parser`
        /// does not classify its errors.
        message: String,
    },
    /// A world was specified, but the input is a component, which always has exactly one world.
    #[snafu(display("--world applies only to WIT sources, but {} is a component", path.display()))]
    WorldOfComponent { path: PathBuf },
    /// A crate has no hand-written WIT.
    #[snafu(display(
        "{} has no wit directory; run `aspen build` and specify the component", path.display()
    ))]
    NoWit { path: PathBuf },
    /// The world exports an interface.
    #[snafu(display(
        "the world exports interface {interface}; export functions directly from the world"
    ))]
    InterfaceExport {
        /// The name of the interface.
        interface: String,
    },
    /// The world exports no function.
    #[snafu(display("world {world} exports no functions"))]
    NoFunction { world: String },
    /// A function uses a type that Aspen does not support.
    #[snafu(display("function {function:?} cannot be called: {reason}"))]
    Unsupported { function: String, reason: &'static str },
    /// The cluster's description of a component contains an invalid table schema.
    #[snafu(context(false), display("{source}"))]
    Table { source: TableError },
    /// Two WIT names map to the same Rust name.
    #[snafu(display(
        "{first} and {second} would both be named {rust} in Rust; choose a different client name \
         with --name, or rename the type"
    ))]
    SameName {
        first: String,
        second: String,
        /// The name in Rust.
        rust: String,
    },
    /// The alias is invalid or has no letters from which to form a Rust name.
    #[snafu(display(
        "invalid client name {name:?}; use --name with a name consisting of a-z, 0-9 and '-'"
    ))]
    BadName { name: String },
}
