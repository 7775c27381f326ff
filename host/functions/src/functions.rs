//! [`WasmFunctions`]: runs functions in wasmtime.
//!
//! Implements the [`Functions`] contract. Resolves a call's component and function, and rejects
//! unknown ones. Out of scope: aliases, sessions and committing writes (`apply`). `call.rs` runs
//! calls, and `compile.rs` prepares components.

use aspen_core::function::{CallInput, CallResult, Functions, Manifest};
use aspen_core::ids::{ComponentHash, ProfileId};
use aspen_core::refusal::Refusal;
use aspen_core::view::{HostError, View};
use bytes::Bytes;
use snafu::ResultExt;
use std::sync::Arc;

use crate::call::arguments::arguments;
use crate::call::pool::InstancePool;
use crate::call::run;
use crate::check::{ComponentError, check};
use crate::compile::cache::Cache;
use crate::compile::code_cache::CodeCache;
use crate::compile::compiler::{Compilers, Lookup};
use crate::compile::engine::{EngineError, EngineSnafu, Level, ThreadSnafu};
use crate::compile_check::{CompileCheck, CompileError};
use crate::instrument;
use crate::profile::PROFILE;
use crate::profile::class::Class;

/// Per-node options. None of them affects outcomes.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Avoids recompilation in other processes and after a restart.
    pub cache: Option<CodeCache>,
    /// The level of optimization.
    pub level: Level,
    /// The subprocess for trial compilation of uploads. If `None`, uploads are compiled in-process
    /// with no time or memory limit, which is suitable only for tests and for embedded stores with
    /// trusted components.
    pub check: Option<CompileCheck>,
    /// If true, every call gets a new instance. This is slower, and is the reference for tests.
    pub fresh_instances: bool,
}

impl Options {
    /// Returns the default options with the user's [shared code cache](CodeCache::shared).
    pub fn cached() -> Options {
        Options { cache: CodeCache::shared(), ..Options::default() }
    }
}

/// Runs functions in wasmtime.
///
/// [`Functions::call`] must run on a thread with a stack of [`crate::STACK_BYTES`].
pub struct WasmFunctions {
    cache: Cache,
    /// The instance pools, indexed by component class.
    pools: [InstancePool; 2],
    fresh_instances: bool,
    level: Level,
    check: Option<CompileCheck>,
    #[cfg(madsim)]
    injected: crate::injected::InjectedBugs,
}

impl WasmFunctions {
    /// Starts the engines and the background compilation thread.
    pub fn new(options: Options) -> Result<Self, EngineError> {
        let boxed = wasmtime::Error::into_boxed_dyn_error;
        let compilers = Compilers::new(options.level, options.cache).map_err(boxed);
        let cache = Cache::new(compilers.context(EngineSnafu)?).context(ThreadSnafu)?;
        Ok(Self {
            cache,
            pools: [Class::Small, Class::Large].map(InstancePool::new),
            fresh_instances: options.fresh_instances,
            level: options.level,
            check: options.check,
            #[cfg(madsim)]
            injected: Default::default(),
        })
    }

    /// Returns the bugs injected in this engine.
    #[cfg(madsim)]
    pub fn injected(&self) -> &crate::injected::InjectedBugs {
        &self.injected
    }

    /// Returns whether a component can run, or `None` if it is not loaded.
    pub fn is_compiled(&self, hash: &ComponentHash) -> Option<bool> {
        self.cache.peek(hash).map(|ready| ready.is_some())
    }

    /// Returns true unless a component is loaded and small.
    pub fn may_be_large(&self, hash: &ComponentHash) -> bool {
        self.cache.peek(hash).flatten().is_none_or(|ready| ready.class == Class::Large)
    }

    /// Returns the size of the compiled code that is loaded, in bytes.
    pub fn code_bytes(&self) -> u64 {
        self.cache.code_bytes() as u64
    }

    /// Returns the supported profiles.
    pub fn profiles(&self) -> Vec<ProfileId> {
        #[cfg(madsim)]
        let all = [PROFILE, crate::injected::NEXT_PROFILE];
        #[cfg(not(madsim))]
        let all = [PROFILE];
        all.into_iter().filter(|profile| self.runs(*profile)).collect()
    }

    /// Returns an uploaded component's functions. Skips the upload check if the component is
    /// already compiled.
    pub fn describe(&self, bytes: &Bytes) -> Result<Manifest, ComponentError> {
        let component = ComponentHash::of(bytes);
        let Some(ready) = self.cache.peek(&component).flatten() else { return check(bytes) };
        Ok(Manifest::clone(&ready.manifest))
    }

    /// Compiles a component that passed the upload check before an entry needs it, unless it is in
    /// the code cache. A subprocess compiles; this process then loads the code, or recompiles it if
    /// there is no cache. Blocks, polling `is_canceled` for cancellation.
    pub fn compile(
        &self,
        hash: &ComponentHash,
        bytes: &Bytes,
        is_canceled: &dyn Fn() -> bool,
    ) -> Result<(), CompileError> {
        let mut permit = None;
        if let Some(check) = &self.check
            && self.is_compiled(hash).is_none()
        {
            let permit = permit.insert(check.permit(bytes, is_canceled)?);
            // A request from another shard or node may already have compiled the component.
            if self.is_compiled(hash).is_none() {
                let compiler = self.cache.compilers().of(Class::of(bytes));
                let instrumented = instrument::component(bytes)
                    .map_err(|error| CompileError::Uncompilable { reason: error.to_string() })?;
                if let Lookup::Miss(_locked) = compiler.lookup(&instrumented, is_canceled) {
                    let keep = compiler.cache.as_ref().map(CodeCache::dir);
                    check.run(permit, self.level, bytes, keep, is_canceled)?;
                }
            }
        }
        let ready = self.cache.get(hash, || Ok(Some(bytes.clone())))?;
        drop(permit);
        match ready {
            Some(_) => Ok(()),
            None => {
                let reason = "its imports or code are incompatible with this version".into();
                Err(CompileError::Uncompilable { reason })
            }
        }
    }
}

impl Functions for WasmFunctions {
    fn call(&self, view: &dyn View, input: &CallInput<'_>) -> Result<CallResult, HostError> {
        if !self.runs(input.profile) {
            let what = format!("this binary does not support {}", input.profile);
            return Err(HostError::new("running a function", what));
        }
        let ready =
            self.cache.get(&input.component, || view.components().component(&input.component))?;
        let Some(ready) = ready else { return Ok(CallResult::refused(Refusal::ComponentUnknown)) };
        let Some(function) = ready.functions.get(input.function) else {
            return Ok(CallResult::refused(Refusal::FunctionUnknown));
        };
        let args = match arguments(function, input) {
            Ok(args) => args,
            Err(refusal) => return Ok(CallResult::refused(refusal)),
        };
        let mut slot = self.pools[ready.class as usize].take(&ready);
        let result = run(&mut slot, !self.fresh_instances, function, &args, view, input);
        #[cfg(madsim)]
        let result = result.map(|result| self.injected.apply_to(result, input.profile));
        result
    }

    fn manifest(
        &self,
        view: &dyn View,
        component: &ComponentHash,
    ) -> Result<Option<Arc<Manifest>>, HostError> {
        let ready = self.cache.get(component, || view.components().component(component))?;
        Ok(ready.map(|ready| ready.manifest.clone()))
    }

    fn runs(&self, profile: ProfileId) -> bool {
        // This method is called for every log entry, so it must be cheap.
        #[cfg(madsim)]
        if profile == crate::injected::NEXT_PROFILE {
            return self.injected.is_newer();
        }
        profile == PROFILE
    }

    fn prepare(&self, component: &ComponentHash, bytes: &Bytes) {
        self.cache.prepare(component, bytes);
    }
}
