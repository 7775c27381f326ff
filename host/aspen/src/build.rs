//! Builds a function: from a Rust crate, from a folder in TypeScript or Python that `aspen new` made, or from
//! a core module of another compiler, to a WebAssembly component.
//!
//! Promises that a crate needs no settings of its own: crate type, profile, target and linker
//! arguments are given here (`build/toolchain.rs`). A refusal names the import, the crate or the function,
//! and the remedy (`build/module.rs`, `build/crates.rs`).
//! Leaves out the check of the component: `aspen-functions` checks an upload.

use std::fs;
use std::path::{Path, PathBuf};

use aspen_core::function::FunctionSignature;
use snafu::{ResultExt, ensure};

pub use self::error::BuildError;
use self::error::{ComponentSnafu, FileSnafu, JavaScriptSnafu, NoCrateSnafu};
pub use self::module::ModuleError;
use self::module::encode;
use self::target::TargetFolder;
use self::toolchain::Toolchain;
pub use self::toolchain::{GUEST_HEAP_BYTES, GUEST_STACK_BYTES};

mod crates;
mod error;
mod module;
mod script;
mod target;
mod toolchain;

/// The options of a build. The default fits a crate of its own and a member of a workspace alike.
#[derive(Clone, Debug, Default)]
pub struct BuildOptions {
    /// Cargo's target folder; `target/guests` of the workspace if not given. Crates that are built in one
    /// folder share their dependencies.
    pub target_dir: Option<PathBuf>,
    /// The exports of the world. The SDKs for Python and TypeScript need them; Rust does not.
    pub functions: Vec<FunctionSignature>,
}

/// A component, ready to upload.
#[derive(Clone, Debug)]
pub struct BuiltComponent {
    pub component: Vec<u8>,
    /// Its file: in the folder of the core module, as `NAME.component.wasm`.
    pub path: PathBuf,
}

/// Builds the function in `dir`. The messages of cargo, or of the SDK's script, go to this process's error
/// output.
pub fn build(dir: &Path, options: &BuildOptions) -> Result<BuiltComponent, BuildError> {
    if let Some(path) = script::run(dir, &options.functions)? {
        let component = fs::read(&path).context(FileSnafu { path: &path })?;
        return Ok(BuiltComponent { component, path });
    }
    let manifest = fs::read_to_string(dir.join("Cargo.toml")).unwrap_or_default();
    // Without a package, cargo would take the crate of a folder above.
    ensure!(
        manifest.lines().any(|line| line.trim_start().starts_with("[package]")),
        NoCrateSnafu { dir }
    );
    let dir = dir.canonicalize().context(FileSnafu { path: dir })?;
    let toolchain = Toolchain::find(&dir)?;
    let root = toolchain.workspace(&dir)?;
    let target = options.target_dir.clone().unwrap_or_else(|| root.join("target/guests"));
    let crates = toolchain.crates(&dir)?;
    let target = TargetFolder::open(&target).context(FileSnafu { path: target })?;
    let core = toolchain.compile(&dir, &root, &target, &crates)?;
    let module = fs::read(&core).context(FileSnafu { path: &core })?;
    let component = encode(&module);
    if let Err(error) = &component
        && error.is_of_javascript()
        && let Some(way) = crates.javascript()
    {
        return JavaScriptSnafu { way }.fail();
    }
    let component = component.context(ComponentSnafu { path: &core })?;
    let path = core.with_extension("component.wasm");
    fs::write(&path, &component).context(FileSnafu { path: &path })?;
    Ok(BuiltComponent { component, path })
}

/// Makes a component of the core module in a file. Its world must be in a section of it, where
/// bindings that `wit-bindgen` made put it, those for C too.
pub fn componentize(core: &Path) -> Result<Vec<u8>, BuildError> {
    let module = fs::read(core).context(FileSnafu { path: core })?;
    encode(&module).context(ComponentSnafu { path: core })
}
