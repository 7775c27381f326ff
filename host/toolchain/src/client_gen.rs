//! Generates a typed Rust, TypeScript or Python client module for a component.
//!
//! The input is a component, WIT, or a cluster's description of an uploaded component. The
//! generated module's only dependency is the client library for its language. `aspen_client::typed`
//! provides the code shared by Rust modules: conversions, and errors for functions that have
//! changed since the module was generated. `tests/src/typed` holds checked-in modules that tests
//! call and compare with the current output. Guarantees identical, rustfmt-formatted output on
//! every machine. WIT provides both names and comments, whereas a component provides only names. An
//! uploaded component has no type names, so types are named after where they are used. The command
//! is in `commands/function/client_gen.rs`.

pub mod error;

pub(crate) mod names;

mod model;

mod uploaded;
mod wit;
pub mod interface;
mod write;
pub(crate) mod typescript;
pub(crate) mod python;
mod tables;

use std::path::Path;

use aspen_client::Manifest;
use aspen_core::function::FunctionSignature;
use aspen_functions::check;
use snafu::{ResultExt, ensure};

use crate::client_gen::error::{
    ClientGenError, ComponentSnafu, NoWitSnafu, ReadSnafu, WorldOfComponentSnafu,
};
use crate::client_gen::model::Module;
pub use crate::language::Language;

fn write_in(language: Language, module: &Module) -> String {
    let functions = match language {
        Language::Rust => write::module(module),
        Language::Typescript => typescript::module(module),
        Language::Python => python::module(module),
    };
    functions + &tables::write(language, module)
}

/// The source, the name and the language of a client.
#[derive(Clone, Debug, Default)]
pub struct Options {
    pub language: Language,
    /// The WIT world; optional if there is only one.
    pub world: Option<String>,
    /// The alias to call; defaults to the world or file name.
    pub name: Option<String>,
}

/// Generates a client module from a component file, a WIT file or directory, or a crate directory
/// with a `wit` subdirectory.
pub fn from_path(path: &Path, options: &Options) -> Result<String, ClientGenError> {
    let inside = path.join("wit");
    let path = if inside.is_dir() { &inside } else { path };
    let manifests = ["Cargo.toml", "package.json", "pyproject.toml"];
    let is_project = manifests.iter().any(|name| path.join(name).exists());
    ensure!(!is_project, NoWitSnafu { path });
    let is_wit = path.is_dir() || path.extension().is_some_and(|extension| extension == "wit");
    if is_wit {
        // Check that the file exists first, because wit-parser's error for a missing file spans
        // many lines.
        std::fs::metadata(path).context(ReadSnafu { path })?;
        let world = options.world.as_deref();
        let name = options.name.as_deref();
        return Ok(write_in(options.language, &wit::from_wit(path, world, name)?));
    }
    let bytes = std::fs::read(path).context(ReadSnafu { path })?;
    let manifest = check(&bytes).context(ComponentSnafu { path })?;
    ensure!(options.world.is_none(), WorldOfComponentSnafu { path });
    let stem = path.file_stem().unwrap_or_default().to_string_lossy().replace('_', "-");
    let name = options.name.clone().unwrap_or(stem);
    let module = wit::from_component(&bytes, &manifest, name)?;
    Ok(write_in(options.language, &wit::documented(&bytes, &module).unwrap_or(module)))
}

/// Returns the exported functions of the only world in a WIT directory.
pub fn signatures(wit: &Path) -> Result<Vec<FunctionSignature>, ClientGenError> {
    // No client is generated, so use a placeholder name. The world's own name could collide with a
    // type name.
    let module = wit::from_wit(wit, None, Some("unnamed-client"))?;
    Ok(module.functions.iter().map(|function| module.signature(function)).collect())
}

/// Generates a client module from a cluster's description of a component.
pub fn from_manifest(
    manifest: &Manifest,
    name: &str,
    language: Language,
) -> Result<String, ClientGenError> {
    Ok(write_in(language, &uploaded::from_manifest(manifest, name)?))
}
