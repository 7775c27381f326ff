//! [`ComponentError`]: why the upload check rejected a component.
//!
//! Each message gives the uploader the problem and either the limit or the remedy.

use snafu::{Snafu, ensure};
use wasmparser::BinaryReaderError;

/// The reason why a component cannot be uploaded.
#[derive(Debug, Snafu)]
#[snafu(visibility(pub(super)))]
pub enum ComponentError {
    /// The input is not WebAssembly.
    #[snafu(display("file is not a WebAssembly component: build one with `aspen build`"))]
    NotWasm,
    /// The bytes are a core module, which has no types.
    #[snafu(display(
        "this is a core WebAssembly module, not a component: build it with `aspen build`"
    ))]
    CoreModule,
    /// A limit was exceeded.
    #[snafu(display("component has {found} {what}; the limit is {limit}"))]
    TooMuch {
        /// The resource that exceeds its limit.
        what: &'static str,
        /// The actual count.
        found: u64,
        /// The maximum count allowed.
        limit: u64,
    },
    /// The initial memory exceeds the per-call limit.
    #[snafu(display(
        "component requires {found} bytes of initial memory; the limit is {limit}. The usual \
         cause is a large stack: link with -z stack-size=65536 (zig: --stack 65536)"
    ))]
    Memory {
        /// The initial size in bytes.
        found: u64,
        /// The maximum size allowed, in bytes.
        limit: u64,
    },
    /// The component is not valid.
    #[snafu(display("component is not valid: {source}"))]
    Invalid {
        /// The error from wasmparser, with the offset.
        source: BinaryReaderError,
    },
    /// The component requires WebAssembly proposals that are disabled.
    #[snafu(display(
        "component uses an unsupported WebAssembly feature: {source}{}; {remedy}",
        function.as_ref().map(|name| format!(", in function {name:?}")).unwrap_or_default()
    ))]
    Feature {
        /// The error from wasmparser, with the offset.
        source: BinaryReaderError,
        /// The name of the function at that offset, if the component includes debug names.
        function: Option<String>,
        remedy: &'static str,
    },
    /// A nested component contains code.
    #[snafu(display(
        "component contains a nested component with its own code, as produced by `wac plug`, \
         `wasm-tools compose` and componentize-qjs: upload a single component that targets only \
         aspen:function"
    ))]
    Composition,
    /// The component contains a nested component.
    #[snafu(display(
        "component contains a nested component: export functions from the world itself, not from \
         an interface"
    ))]
    Nested,
    /// A large component runs code during instantiation.
    #[snafu(display("components larger than 2 MiB cannot have a start function"))]
    Start,
    /// An import that Aspen does not provide.
    #[snafu(display("component imports {name:?}, which Aspen does not provide; {remedy}"))]
    ForeignImport {
        /// The name of the import.
        name: String,
        remedy: String,
    },
    /// An import has a known name but the wrong type.
    #[snafu(display(
        "component imports {function:?} from {name}, which does not match \
        wit/aspen.wit"
    ))]
    ImportType {
        /// The name of the imported interface.
        name: String,
        /// The signature that the component expects, or the function's name.
        function: String,
    },
    /// A table's declaration is invalid.
    #[snafu(display("{source}"), context(false))]
    Table { source: aspen_tables::TableError },
    /// The component exports no function.
    #[snafu(display("component exports no functions"))]
    NoFunction,
    /// A function that cannot be called.
    #[snafu(display("function {function:?} cannot be called: {reason}"))]
    Unsupported { function: String, reason: &'static str },
}

/// Returns `TooMuch` if `found` is above `limit`.
pub(super) fn at_most(what: &'static str, found: u64, limit: usize) -> Result<(), ComponentError> {
    let limit = limit as u64;
    ensure!(found <= limit, TooMuchSnafu { what, found, limit });
    Ok(())
}
