//! Small guests written in WebAssembly text format, and a shard to call them on.
//!
//! Out of scope: guests written in Rust, which the workspace tests cover.

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use aspen_core::function::{CallEnd, CallInput, CallResult, Functions, GuestFault};
use aspen_core::ids::{
    Caller, ComponentHash, Fuel, LeaseId, Revision, ShardId, Timestamp, Version,
};
use aspen_core::key::{Key, Value};
use aspen_core::limits::COMPONENT_BYTES_MAX;
use aspen_core::placement::ShardRouter;
use aspen_core::state::{Model, State};
use aspen_core::val::{Val, encode_vals};
use aspen_core::view::{HostError, Record};
use aspen_functions::{Level, Options, STACK_BYTES, WasmFunctions};
use bytes::Bytes;

/// Builds a component that exports `run` from a core module with the given body.
pub fn plain(body: &str) -> Bytes {
    typed(body, "", "")
}

/// Like `plain`, with parameters such as `(param "a" string)`, a result, and memory for them.
pub fn typed(body: &str, ty: &str, options: &str) -> Bytes {
    wasm(&format!(
        r#"(component
            (core module $m {body})
            (core instance $i (instantiate $m))
            (func (export "run") {ty} (canon lift (core func $i "run") {options})))"#
    ))
}

/// Builds a component whose core module has a memory and imports the store functions as `$put`,
/// `$get` and so on. Returned lists are allocated starting at address 4096.
pub fn with_store(body: &str) -> Bytes {
    with_store_and(body, "")
}

/// Like `with_store`, with parameters such as `(param "n" u32)`.
pub fn with_store_and(body: &str, params: &str) -> Bytes {
    wasm(&format!(include_str!("store.wat"), body = body, params = params))
}

/// Pads the component with a custom section of zeros so that it counts as a large component.
pub fn padded(component: &Bytes) -> Bytes {
    let mut bytes = component.to_vec();
    let mut size = COMPONENT_BYTES_MAX as u32 + 2;
    // Encode a custom section (ID 0): size, name length, name and content.
    bytes.push(0);
    while size > 0x7f {
        bytes.push((size & 0x7f) as u8 | 0x80);
        size >>= 7;
    }
    bytes.extend([size as u8, 1, b'p']);
    bytes.resize(bytes.len() + COMPONENT_BYTES_MAX, 0);
    bytes.into()
}

/// Assembles WebAssembly text.
pub fn wasm(text: &str) -> Bytes {
    wat::parse_str(text).unwrap_or_else(|error| panic!("{error}\n{text}")).into()
}

/// The fuel limit of most tests. It is a tenth of the default, because many of them exhaust it.
pub const FUEL_LIMIT: u64 = 100_000_000;

/// A test shard that can run WebAssembly functions.
pub struct Shard {
    pub functions: WasmFunctions,
    pub model: Model,
    pub router: ShardRouter,
    pub shard: ShardId,
    pub fuel_limit: Option<Fuel>,
    /// The number of calls that have reused an instance.
    pub reused: AtomicU64,
}

impl Shard {
    pub fn new() -> Self {
        Self::with(Options::default())
    }

    pub fn with(options: Options) -> Self {
        let functions = WasmFunctions::new(options).unwrap();
        let (router, shard) = (ShardRouter::new(1).unwrap(), ShardId::new(0));
        let fuel_limit = Some(Fuel::new(FUEL_LIMIT));
        Self {
            functions,
            model: Model::new(),
            router,
            shard,
            fuel_limit,
            reused: AtomicU64::new(0),
        }
    }

    /// Returns one shard per optimization level.
    pub fn levels() -> [Self; 2] {
        [Level::Speed, Level::None].map(|level| Self::with(Options { level, ..Options::default() }))
    }

    pub fn upload(&mut self, bytes: &Bytes) -> ComponentHash {
        let hash = ComponentHash::of(bytes);
        self.model.set_component(&hash, bytes);
        hash
    }

    pub fn set(&mut self, key: &str, value: &str, version: u64) {
        let record = Record {
            value: Value::try_from(value).unwrap(),
            version: Version::new(version),
            create_revision: Revision::new(3),
            mod_revision: Revision::new(4),
            lease: LeaseId::NONE,
        };
        self.model.set(&Key::try_from(key).unwrap(), record);
    }

    pub fn try_call(
        &self,
        component: ComponentHash,
        function: &str,
        args: &[Val],
    ) -> Result<CallResult, HostError> {
        let args = encode_vals(args).unwrap();
        let input = CallInput {
            cross_shard: false,
            component,
            function,
            args: &args,
            key: b"",
            shard: Some(self.shard),
            router: self.router,
            revision: Some(Revision::new(7)),
            time: Timestamp::new(1_000),
            seed: 42,
            caller: Caller::LOCAL,
            principal: None,
            profile: aspen_core::ids::ProfileId::FIRST,
            fuel_limit: self.fuel_limit,
            quantum: None,
        };
        // Borrow the concrete model, which is Sync, because `dyn View` is not guaranteed to be.
        let (functions, model) = (&self.functions, &self.model);
        thread::scope(|scope| {
            let thread = thread::Builder::new().stack_size(STACK_BYTES);
            let call = || functions.call(model, &input);
            thread.spawn_scoped(scope, call).unwrap().join().unwrap()
        })
    }

    pub fn call(&self, component: ComponentHash, function: &str, args: &[Val]) -> CallResult {
        let result = self.try_call(component, function, args).unwrap();
        let has_run = !matches!(result.end, CallEnd::Refused(_));
        self.reused.fetch_add(u64::from(has_run && !result.is_new_instance), Ordering::Relaxed);
        // Nothing else may depend on reuse, so tests can compare whole results.
        CallResult { is_new_instance: false, ..result }
    }

    /// Uploads and calls `run` without arguments.
    pub fn run(&mut self, bytes: &Bytes) -> CallResult {
        let component = self.upload(bytes);
        self.call(component, "run", &[])
    }
}

/// Asserts that the call failed with this fault, consumed all its fuel, and wrote nothing.
pub fn assert_fault(result: &CallResult, fault: GuestFault) {
    assert_eq!(result.end, CallEnd::Faulted(fault));
    assert_eq!(result.fuel.get(), FUEL_LIMIT);
    assert_eq!(result.writes, []);
}

/// The encoded result of a call that returned these values.
pub fn returned(vals: &[Val]) -> CallEnd {
    CallEnd::Returned(encode_vals(vals).unwrap())
}
