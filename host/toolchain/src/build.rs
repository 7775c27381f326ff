//! Builds a WebAssembly component from a Rust crate, a TypeScript or Python project created by
//! `aspen new`, or another compiler's core module.
//!
//! Guarantees that a crate needs no special configuration: `build/toolchain.rs` supplies the crate
//! type, profile, target and linker arguments. Errors name the offending import, crate or function
//! and the remedy (`build/module.rs`, `build/crates.rs`). Out of scope: validating the component,
//! which `aspen-functions` does on upload.

use std::fs;
use std::path::{Path, PathBuf};

use aspen_core::function::FunctionSignature;
use snafu::{ResultExt, ensure};

pub use self::error::BuildError;
use self::error::{ComponentSnafu, FileSnafu, JavaScriptSnafu, NoCrateSnafu};
pub use self::module::ModuleError;
use self::module::encode;
use self::target::TargetDirectory;
use self::toolchain::Toolchain;
pub use self::toolchain::{GUEST_HEAP_BYTES, GUEST_STACK_BYTES};
use crate::declarations::{WIT_SECTION, declare};

mod crates;
mod engine;
mod error;
mod module;
mod script;
mod target;
mod toolchain;

/// Build options. The defaults suit both standalone crates and workspace members.
#[derive(Clone, Debug, Default)]
pub struct BuildOptions {
    /// Cargo's target directory; defaults to the workspace's `target/guests`. Crates built in the
    /// same directory share dependencies.
    pub target_dir: Option<PathBuf>,
    /// The functions that the WIT world exports. The SDKs for Python and TypeScript need them; Rust
    /// does not.
    pub functions: Vec<FunctionSignature>,
    /// The WIT that has the routing directives; defaults to the project's `wit` directory.
    pub wit: Option<PathBuf>,
}

/// A component, ready to upload.
#[derive(Clone, Debug)]
pub struct BuiltComponent {
    pub component: Vec<u8>,
    /// The output file, `NAME.component.wasm`, next to the core module.
    pub path: PathBuf,
}

/// Builds the function in `dir`. Output from cargo or the SDK's script goes to standard error.
pub fn build(dir: &Path, options: &BuildOptions) -> Result<BuiltComponent, BuildError> {
    let wit = options.wit.clone().unwrap_or_else(|| dir.join("wit"));
    if let Some(path) = script::run(dir, &options.functions)? {
        let (mut component, path) = if path.extension().is_some_and(|it| it == "snapshot") {
            (engine::link(dir, &path)?, path.with_extension("component.wasm"))
        } else {
            (fs::read(&path).context(FileSnafu { path: &path })?, path)
        };
        // The script lists the declared tables beside the component.
        let tables = path.with_file_name("tables.jsonl");
        if tables.exists() {
            let lines = fs::read_to_string(&tables).context(FileSnafu { path: tables })?;
            aspen_tables::component::append_schemas(&mut component, &lines);
        }
        let derived = path.with_file_name("derived.wit");
        if derived.exists() {
            let text = fs::read_to_string(&derived).context(FileSnafu { path: derived })?;
            aspen_tables::component::append_section(&mut component, WIT_SECTION, &text);
        }
        return finish(component, &wit, path);
    }
    let manifest = fs::read_to_string(dir.join("Cargo.toml")).unwrap_or_default();
    // If the directory contains no Cargo package, cargo would use a crate from a parent directory.
    ensure!(
        manifest.lines().any(|line| line.trim_start().starts_with("[package]")),
        NoCrateSnafu { dir }
    );
    let dir = dir.canonicalize().context(FileSnafu { path: dir })?;
    let toolchain = Toolchain::find(&dir)?;
    let root = toolchain.workspace(&dir)?;
    let target = options.target_dir.clone().unwrap_or_else(|| root.join("target/guests"));
    let crates = toolchain.crates(&dir)?;
    let target = TargetDirectory::open(&target).context(FileSnafu { path: target })?;
    let core = toolchain.compile(&dir, &root, &target, &crates)?;
    let module = fs::read(&core).context(FileSnafu { path: &core })?;
    let component = encode(&module);
    if let Err(error) = &component
        && error.requires_javascript()
        && let Some(chain) = crates.javascript()
    {
        return JavaScriptSnafu { chain }.fail();
    }
    let component = component.context(ComponentSnafu { path: &core })?;
    finish(component, &wit, core.with_extension("component.wasm"))
}

/// Adds the routing declarations to a component and writes it to `path`.
fn finish(mut component: Vec<u8>, wit: &Path, path: PathBuf) -> Result<BuiltComponent, BuildError> {
    declare(&mut component, wit).map_err(|message| BuildError::Declarations { message })?;
    fs::write(&path, &component).context(FileSnafu { path: &path })?;
    Ok(BuiltComponent { component, path })
}

/// Converts a core module file into a component. The module must embed its WIT world in a custom
/// section, as `wit-bindgen` bindings do, including those for C.
pub fn componentize(core: &Path) -> Result<Vec<u8>, BuildError> {
    let module = fs::read(core).context(FileSnafu { path: core })?;
    encode(&module).context(ComponentSnafu { path: core })
}
