//! The components that workloads upload, built and compiled once for all runs of a sweep.
//!
//! Guarantees that every run starts with the same code cache, which its nodes share. Compilation
//! changes the hash seeds of its thread, so a cache that outlived a run would affect later runs.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use aspen_core::ids::ComponentHash;
use aspen_functions::{CodeCache, Options, WasmFunctions};
use aspen_store::sim_files::copy_directory;
use bytes::Bytes;

use crate::guests::component;

const NAMES: [&str; 4] = ["bank", "purchases", "echo", "probe"];

/// The name of the code cache, which is next to the nodes' directories.
pub(super) const CODE: &str = "modules";

/// Writes the components and their compiled code to `directory`.
pub fn prepare(directory: &Path) -> io::Result<()> {
    let code = directory.join(CODE);
    if code.exists() {
        fs::remove_dir_all(&code)?;
    }
    fs::create_dir_all(directory)?;
    let options = Options { cache: Some(CodeCache::at(code)), ..Options::default() };
    let functions = WasmFunctions::new(options).expect("the engine starts");
    for name in NAMES {
        let bytes = Bytes::from(component(name));
        functions.compile(&ComponentHash::of(&bytes), &bytes, &|| false).expect(name);
        fs::write(directory.join(name), bytes)?;
    }
    Ok(())
}

/// Reads the `prepared` components, and copies their code to the directory of a `run`.
pub fn load(prepared: &Path, run: &Path) -> io::Result<BTreeMap<String, Bytes>> {
    let code = run.join("states").join(CODE);
    DirBuilder::new().recursive(true).mode(0o700).create(&code)?;
    copy_directory(&prepared.join(CODE), &code)?;
    let read = |name: &str| Ok((name.to_string(), fs::read(prepared.join(name))?.into()));
    NAMES.into_iter().map(read).collect()
}
