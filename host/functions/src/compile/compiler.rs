//! Compiles components and links them with the host functions.
//!
//! Guarantees that a component is checked, instrumented and compiled, in that order, and that all
//! replicas agree on whether it can run. Compilation is skipped if the code is cached on disk.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;

use aspen_core::function::{FunctionSignature, Manifest, Type};
use aspen_core::ids::ComponentHash;
use aspen_core::view::HostError;
use wasmtime::Engine;
use wasmtime::component::{Component, ComponentExportIndex, InstancePre, Linker};

use super::code_file;
use super::engine::{Level, engine};
use crate::check::{Findings, examine};
use crate::host::call_data::CallData;
use crate::host::declared_table::DeclaredTable;
use crate::host::imports::linker;
use crate::instrument;
use crate::profile::class::Class;
use crate::reuse::Reusable;

/// A component that is ready for calls.
pub(crate) struct ReadyComponent {
    pub class: Class,
    /// The linked component, ready to instantiate.
    pub instance: InstancePre<CallData>,
    /// The fuel cost of instantiation, excluding executed instructions.
    pub instance_fuel: u64,
    /// `None` if every call needs a new instance.
    pub reusable: Option<Arc<Reusable>>,
    /// The exported functions, by name.
    pub functions: BTreeMap<String, Function>,
    pub manifest: Manifest,
    /// The declared tables, if there are any.
    pub tables: Option<Arc<[DeclaredTable]>>,
}

/// An exported function.
pub(crate) struct Function {
    /// The function's export index.
    pub index: ComponentExportIndex,
    pub signature: FunctionSignature,
    /// True for `func(list<u8>) -> result<list<u8>, string>`, which has a fast path.
    pub is_raw: bool,
}

/// One compiler for each component class.
pub(crate) struct Compilers {
    small: Compiler,
    large: Compiler,
}

/// Compiles and links components of one class.
pub(crate) struct Compiler {
    class: Class,
    /// The engine, configured according to the profile.
    engine: Engine,
    /// The host functions.
    linker: Linker<CallData>,
    /// The directory in which compiled code is cached across restarts.
    pub dir: Option<PathBuf>,
}

impl Compilers {
    /// Starts the engines. Compiled code is kept in `dir`.
    pub(crate) fn new(level: Level, dir: Option<PathBuf>) -> wasmtime::Result<Compilers> {
        let small = Compiler::new(Class::Small, level, dir.clone())?;
        Ok(Compilers { small, large: Compiler::new(Class::Large, level, dir)? })
    }

    /// Returns the compiler for a class.
    pub(crate) fn of(&self, class: Class) -> &Compiler {
        match class {
            Class::Small => &self.small,
            Class::Large => &self.large,
        }
    }

    /// Returns true if a component's code is on disk. Corrupt code is recompiled.
    pub(crate) fn has_code(&self, hash: &ComponentHash) -> bool {
        let has =
            |of: &Compiler| Some(code_file::path(&of.engine, of.dir.as_deref()?, hash).exists());
        [&self.small, &self.large].iter().any(|of| has(of) == Some(true))
    }
}

impl Compiler {
    /// Starts the engine for a class and links the host functions.
    fn new(class: Class, level: Level, dir: Option<PathBuf>) -> wasmtime::Result<Compiler> {
        let engine = engine(class, level)?;
        let linker = linker(&engine)?;
        Ok(Compiler { class, engine, linker, dir })
    }

    /// Returns a runnable component, or `None` if it cannot run. All replicas reach the same
    /// result.
    pub(super) fn prepare(
        &self,
        hash: &ComponentHash,
        bytes: &[u8],
    ) -> Result<Option<ReadyComponent>, HostError> {
        // These errors depend only on the bytes, so all replicas reject the component.
        let Findings { manifest, tables, migrations, exports, instance_fuel } = match examine(bytes)
        {
            Ok(findings) => findings,
            Err(error) => return Ok(unfit(hash, &error)),
        };
        let loaded = self.dir.as_deref().and_then(|dir| code_file::load(&self.engine, dir, hash));
        let component = match loaded {
            Some(component) => component,
            None => match self.compile(hash, bytes)? {
                Some(component) => component,
                None => return Ok(None),
            },
        };
        let instance = match self.linker.instantiate_pre(&component) {
            Ok(instance) => instance,
            Err(error) => return Ok(unfit(hash, &error)),
        };
        let function = |signature: FunctionSignature| {
            let index = component.get_export_index(None, &signature.name)?;
            let name = signature.name.clone();
            Some((name, Function { index, is_raw: is_raw(&signature), signature }))
        };
        let reusable = Reusable::new(self.class, &component, &exports).map(Arc::new);
        let functions = manifest.functions.iter().cloned().chain(migrations);
        let (class, functions) = (self.class, functions.filter_map(function).collect());
        let tables =
            (!tables.is_empty()).then(|| tables.into_iter().map(DeclaredTable::new).collect());
        Ok(Some(ReadyComponent {
            class,
            instance,
            instance_fuel,
            reusable,
            functions,
            manifest,
            tables,
        }))
    }

    fn compile(&self, hash: &ComponentHash, bytes: &[u8]) -> Result<Option<Component>, HostError> {
        let instrumented = match instrument::component(bytes) {
            Ok(instrumented) => instrumented,
            Err(error) => return Ok(unfit(hash, &error)),
        };
        let code = match self.engine.precompile_component(&instrumented) {
            Ok(code) => code,
            Err(error) => return Ok(unfit(hash, &error)),
        };
        if let Some(dir) = &self.dir {
            code_file::store(&self.engine, dir, hash, &code);
        }
        // SAFETY: this process has just compiled the code.
        let component = unsafe { Component::deserialize(&self.engine, &code) };
        let fault = |error: wasmtime::Error| {
            HostError::new("loading compiled code", error.into_boxed_dyn_error())
        };
        component.map(Some).map_err(fault)
    }
}

fn is_raw(signature: &FunctionSignature) -> bool {
    let [param] = &signature.params[..] else { return false };
    let Some(Type::Result(Some(ok), Some(err))) = &signature.result else { return false };
    param.ty.is_bytes() && ok.is_bytes() && **err == Type::String
}

/// Logs the reason why a component cannot run.
fn unfit<T>(component: &ComponentHash, error: &dyn Display) -> Option<T> {
    tracing::warn!(%component, %error, "component cannot run");
    None
}
