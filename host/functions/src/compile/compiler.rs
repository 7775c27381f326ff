//! Compiles components and links them with the host functions.
//!
//! Guarantees that a component is checked, instrumented and compiled, in that order, and that all
//! replicas agree on whether it can run. Compilation is skipped if the code is cached on disk.

#![allow(unsafe_code, reason = "loads compiled code")]

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use aspen_core::function::{FunctionSignature, Manifest};
use aspen_core::ids::ComponentHash;
use aspen_core::view::HostError;
use wasmtime::Engine;
use wasmtime::component::{Component, ComponentExportIndex, InstancePre, Linker};

use super::code_cache::{CodeCache, Entry};
use super::engine::{Level, engine};
use crate::check::{Findings, examine};
use crate::host::call_data::CallData;
use crate::host::declared_table::DeclaredTable;
use crate::host::imports::linker;
use crate::instrument;
use crate::profile::class::Class;
use crate::reuse::Reusable;

/// How long to wait for another process that is compiling the same component, by class. This is
/// longer than real-world components take.
const LOCK_WAIT: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(90)];

/// A component that is ready for calls.
pub(crate) struct ReadyComponent {
    pub class: Class,
    /// The size of the compiled code and its data.
    pub code_bytes: usize,
    /// The linked component, ready to instantiate.
    pub instance: InstancePre<CallData>,
    /// The fuel cost of instantiation, excluding executed instructions.
    pub instance_fuel: u64,
    /// `None` if every call needs a new instance.
    pub reusable: Option<Arc<Reusable>>,
    /// The exported functions, by name.
    pub functions: BTreeMap<String, Function>,
    pub manifest: Arc<Manifest>,
    /// The declared tables, if there are any.
    pub tables: Option<Arc<[DeclaredTable]>>,
}

/// An exported function.
pub(crate) struct Function {
    /// The function's export index.
    pub index: ComponentExportIndex,
    pub signature: FunctionSignature,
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
    pub cache: Option<CodeCache>,
}

/// The result of a search in the code cache.
pub(crate) enum Lookup {
    Hit(Vec<u8>),
    /// Other processes wait for the code until the entry is dropped.
    Miss(Option<Entry>),
}

impl Compilers {
    /// Starts the engines. Compiled code is kept in `cache`.
    pub(crate) fn new(level: Level, cache: Option<CodeCache>) -> wasmtime::Result<Compilers> {
        let small = Compiler::new(Class::Small, level, cache.clone())?;
        Ok(Compilers { small, large: Compiler::new(Class::Large, level, cache)? })
    }

    /// Returns the compiler for a class.
    pub(crate) fn of(&self, class: Class) -> &Compiler {
        match class {
            Class::Small => &self.small,
            Class::Large => &self.large,
        }
    }
}

impl Compiler {
    /// Starts the engine for a class and links the host functions.
    fn new(class: Class, level: Level, cache: Option<CodeCache>) -> wasmtime::Result<Compiler> {
        let engine = engine(class, level)?;
        let linker = linker(&engine)?;
        Ok(Compiler { class, engine, linker, cache })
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
        let Some(component) = self.compile(hash, bytes)? else { return Ok(None) };
        let instance = match self.linker.instantiate_pre(&component) {
            Ok(instance) => instance,
            Err(error) => return Ok(unfit(hash, &error)),
        };
        let function = |signature: FunctionSignature| {
            let index = component.get_export_index(None, &signature.name)?;
            let name = signature.name.clone();
            Some((name, Function { index, signature }))
        };
        let reusable = Reusable::new(self.class, &component, &exports).map(Arc::new);
        let functions = manifest.functions.iter().cloned().chain(migrations);
        let class = self.class;
        let functions = functions.filter_map(function).collect();
        let tables =
            (!tables.is_empty()).then(|| tables.into_iter().map(DeclaredTable::new).collect());
        let image = component.image_range();
        Ok(Some(ReadyComponent {
            class,
            code_bytes: image.end.addr() - image.start.addr(),
            instance,
            instance_fuel,
            reusable,
            functions,
            manifest: Arc::new(manifest),
            tables,
        }))
    }

    /// Searches the code cache, and waits if another process is compiling the component.
    pub(crate) fn lookup(&self, instrumented: &[u8], is_given_up: &dyn Fn() -> bool) -> Lookup {
        let mut entry = self.cache.as_ref().and_then(|it| it.entry(&self.engine, instrumented));
        let wait = LOCK_WAIT[self.class as usize];
        let code = entry.as_mut().and_then(|entry| entry.load_or_lock(wait, is_given_up));
        code.map_or(Lookup::Miss(entry), Lookup::Hit)
    }

    fn compile(&self, hash: &ComponentHash, bytes: &[u8]) -> Result<Option<Component>, HostError> {
        let instrumented = match instrument::component(bytes) {
            Ok(instrumented) => instrumented,
            Err(error) => return Ok(unfit(hash, &error)),
        };
        let entry = match self.lookup(&instrumented, &|| false) {
            // SAFETY: the cache returns only intact code that this user compiled for this engine.
            Lookup::Hit(code) => match unsafe { Component::deserialize(&self.engine, code) } {
                Ok(component) => return Ok(Some(component)),
                Err(error) => {
                    tracing::warn!(component = %hash, %error, "cannot load cached code");
                    None
                }
            },
            Lookup::Miss(entry) => entry,
        };
        let code = match self.engine.precompile_component(&instrumented) {
            Ok(code) => code,
            // This depends on the machine, so it must not become the outcome of an entry.
            Err(error) if error.is::<wasmtime::OutOfMemory>() => {
                return Err(HostError::new("compiling a component", error.into_boxed_dyn_error()));
            }
            Err(error) => return Ok(unfit(hash, &error)),
        };
        if let Some(entry) = entry {
            entry.store(&code);
        }
        // SAFETY: this process has just compiled the code.
        let component = unsafe { Component::deserialize(&self.engine, &code) };
        let fault = |error: wasmtime::Error| {
            HostError::new("loading compiled code", error.into_boxed_dyn_error())
        };
        component.map(Some).map_err(fault)
    }
}

/// Logs the reason why a component cannot run.
fn unfit<T>(component: &ComponentHash, error: &dyn Display) -> Option<T> {
    tracing::warn!(%component, %error, "component cannot run");
    None
}
