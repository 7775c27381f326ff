//! The JavaScript engine of TypeScript functions: QuickJS, and the loops that convert values.
//!
//! ```text
//! aspen build   aspen_initialize(bundle)    evaluates the application, in Node.js
//!               the memory is saved, and gets one stub for each WIT function
//! a call        stub: aspen_push(value)...  the flat arguments of the canonical ABI
//!               stub: aspen_call(index)     runs the SDK's wrapper, and returns the flat result
//! ```
//!
//! The host resets the memory after each call, so whatever a call leaks is freed then. Native code
//! converts only well-formed values. It declines all others, and the SDK then explains the error.
//! `aspen-guest/native.ts` lists what the SDK may call. See `docs/design/javascript-engine.md`.

mod abi;
mod allocator;
mod cbor;
mod host;
mod native;
mod rows;
mod state;
mod types;
mod values;

use std::ffi::{CString, c_char};

use rquickjs::{Array, Context, Ctx, Function, Module, Object, Runtime, qjs};

use crate::abi::FLAT_PARAMS_MAX;
use crate::state::ENGINE;
use crate::values::Value;

/// The size of the stack in linear memory, as `build.sh` sets it.
const STACK_BYTES: usize = 1 << 20;

/// The part of the stack that remains when QuickJS throws a `RangeError`.
const STACK_MARGIN_BYTES: usize = 32 << 10;

/// The free memory with which a call starts. The host cannot reuse an instance whose memory has
/// grown, but it charges fuel for each page. A page of 1,000 rows of ten fields needs 1 MiB.
const HEAP_RESERVE_BYTES: usize = 3 << 20;

/// How much a call allocates before cycles are first collected. A collection writes to every
/// object, and the host then has to restore all of their pages.
const COLLECTION_BYTES: usize = 8 << 20;

/// Evaluates the bundle, whose default export is `{ functions, description }`. Returns the
/// description, or else JSON with the exception's `error` and `stack`. It is terminated by a NUL.
///
/// # Safety
/// `bundle` must come from `cabi_realloc`, with a size of `length` and an alignment of 1.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn aspen_initialize(bundle: *mut u8, length: usize) -> *const c_char {
    // SAFETY: see above.
    let bundle = unsafe { Vec::from_raw_parts(bundle, length, length) };
    let runtime = Runtime::new_with_alloc(allocator::Heap).expect("allocation traps on failure");
    let context = Context::full(&runtime).expect("allocation traps on failure");
    runtime.set_max_stack_size(STACK_BYTES - STACK_MARGIN_BYTES);
    runtime.set_host_promise_rejection_tracker(Some(Box::new(native::track_rejection)));
    // SAFETY: the context is never dropped, and nothing else uses it at the same time.
    let ctx = unsafe { Ctx::from_raw(context.as_raw()) };
    // SAFETY: the runtime is live. A call starts at about the same depth as this function.
    unsafe { qjs::JS_UpdateStackTop(context.get_runtime_ptr()) };

    let (functions, description) = match evaluate(&ctx, bundle) {
        Ok(evaluated) => evaluated,
        Err(error) => (vec![], describe_failure(&ctx, &error)),
    };
    runtime.run_gc();
    runtime.set_gc_threshold(runtime.memory_usage().malloc_size as usize + COLLECTION_BYTES);
    let description = CString::new(description).expect("JSON escapes NUL").into_raw();
    ENGINE.with(|engine| {
        engine.flat_params.borrow_mut().reserve(FLAT_PARAMS_MAX);
        engine.functions.get_or_init(|| functions);
    });
    allocator::prepare_snapshot(HEAP_RESERVE_BYTES);
    std::mem::forget((context, runtime));
    description
}

fn evaluate(
    ctx: &Ctx<'static>,
    bundle: Vec<u8>,
) -> rquickjs::Result<(Vec<Function<'static>>, String)> {
    ctx.globals().set("aspenNative", native::functions(ctx)?)?;
    let (module, evaluated) = Module::declare(ctx.clone(), "bundle.js", bundle)?.eval()?;
    evaluated.finish::<()>()?;
    // Otherwise every call would run the remaining jobs, and report their rejections.
    native::settle(ctx.clone(), Value::new_undefined(ctx.clone()))?;
    if let Some((_, reason)) = ENGINE.with(|engine| engine.unhandled.borrow_mut().pop()) {
        return Err(ctx.throw(reason));
    }

    let exports: Object = module.get("default")?;
    let functions = exports.get::<_, Array>("functions")?.iter().collect::<Result<_, _>>()?;
    Ok((functions, exports.get("description")?))
}

fn describe_failure(ctx: &Ctx<'static>, error: &rquickjs::Error) -> String {
    let describe = || -> rquickjs::Result<String> {
        let thrown = match error {
            rquickjs::Error::Exception => ctx.catch(),
            rquickjs::Error::WouldBlock => values::string(ctx, "a top-level await never ends")?,
            other => values::string(ctx, &other.to_string())?,
        };
        let to_json = "(thrown) => JSON.stringify({ error: `${thrown}`, stack: thrown?.stack })";
        ctx.eval::<Function, _>(to_json)?.call((thrown,))
    };
    describe().unwrap_or_else(|_| r#"{"error":"an exception that cannot be printed"}"#.into())
}

/// Receives the bits of the next flat parameter.
#[unsafe(no_mangle)]
pub extern "C" fn aspen_push(bits: u64) {
    ENGINE.with(|engine| engine.flat_params.borrow_mut().push(bits));
}

/// Runs an exported function, and returns the bits of its flat result.
#[unsafe(no_mangle)]
pub extern "C" fn aspen_call(index: usize) -> u64 {
    ENGINE.with(|engine| {
        let function = &engine.functions.get().expect("the engine is initialized")[index];
        if function.call::<_, ()>(()).is_err() {
            // The wrapper has logged the exception.
            core::arch::wasm32::unreachable();
        }
        engine.flat_result.get()
    })
}
