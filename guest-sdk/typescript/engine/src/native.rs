//! The functions that the SDK calls, other than those of the host. `aspen-guest/native.ts`
//! documents them.

use rquickjs::promise::PromiseState;
use rquickjs::{Exception, Function, Result};

use crate::state::{ENGINE, compiled, is_building};
use crate::types::Type;
use crate::values::{self, Ctx, Object, Value, add_functions};
use crate::{abi, cbor, host, rows};

/// The tag that starts a record: "self-described CBOR" (RFC 8949, section 3.4.6).
const RECORD_PREFIX: [u8; 3] = [0xd9, 0xd9, 0xf7];

/// The size of the buffer in which an encoding starts.
pub const ENCODED_BYTES_MIN: usize = 256;

/// Returns the value of `globalThis.aspenNative`.
pub fn functions(ctx: &Ctx) -> Result<Object> {
    let native = Object::new(ctx.clone())?;
    add_functions!(native, {
        "isInCall" => || !is_building(),
        "compile" => compile,
        "takeArguments" => take_arguments,
        "setResult" => set_result,
        "settle" => settle,
        "unhandledRejections" => unhandled_rejections,
        "encodeItem" => |value| encoded(&[], value, cbor::encode),
        "encodeRecord" => |value| encoded(&RECORD_PREFIX, value, cbor::encode),
        "encodeRow" => encode_row,
        "decodeRecord" => decode_record,
        "decodeRows" => decode_rows,
        "toUtf8" => to_utf8,
        "fromUtf8" => from_utf8,
    });
    host::add_imports(&native)?;
    Ok(native)
}

fn compile(description: Object) -> Result<usize> {
    let ty = Box::leak(Box::new(Type::parse(&description)?));
    ENGINE.with(|engine| {
        let mut types = engine.types.borrow_mut();
        types.push(ty);
        Ok(types.len() - 1)
    })
}

fn take_arguments(ctx: Ctx, ty: usize) -> Result<Value> {
    let flat = ENGINE.with(|engine| engine.flat_params.take());
    abi::lift_arguments(&ctx, compiled(ty), &flat)
}

fn set_result(ctx: Ctx, ty: usize, value: Value) -> bool {
    let Some(flat) = abi::lower_result(compiled(ty), &value) else {
        // If a getter has thrown, it throws again when the SDK checks the value.
        ctx.catch();
        return false;
    };
    ENGINE.with(|engine| engine.flat_result.set(flat));
    true
}

/// Runs all jobs, and then returns a promise's value or throws its reason.
pub fn settle(ctx: Ctx, value: Value) -> Result<Value> {
    if let Err(error) = ctx.drain_jobs() {
        return Err(Exception::throw_message(&ctx, &error.to_string()));
    }
    let Some(promise) = value.as_promise() else { return Ok(value) };
    ENGINE.with(|engine| engine.unhandled.borrow_mut().retain(|(other, _)| *other != value));
    match promise.state() {
        PromiseState::Pending => Ok(value),
        _ => promise.result().expect("the promise has settled"),
    }
}

/// ECMA-262's HostPromiseRejectionTracker.
pub fn track_rejection<'js>(
    _: rquickjs::Ctx<'js>,
    promise: rquickjs::Value<'js>,
    reason: rquickjs::Value<'js>,
    is_handled: bool,
) {
    // SAFETY: the context is never dropped.
    let [promise, reason] = [promise, reason]
        .map(|value| unsafe { std::mem::transmute::<rquickjs::Value<'js>, Value>(value) });
    ENGINE.with(|engine| {
        let mut unhandled = engine.unhandled.borrow_mut();
        if !is_handled {
            unhandled.push((promise, reason));
        } else if let Some(position) = unhandled.iter().rposition(|(other, _)| *other == promise) {
            unhandled.remove(position);
        }
    });
}

fn unhandled_rejections() -> Option<Vec<Value>> {
    let unhandled = ENGINE.with(|engine| engine.unhandled.take());
    if unhandled.is_empty() {
        return None;
    }
    Some(unhandled.into_iter().map(|(_, reason)| reason).collect())
}

/// Returns `prefix` and the encoding of a value, unless `encode` declines it.
fn encoded(
    prefix: &[u8],
    value: Value,
    encode: impl FnOnce(&Value, &mut Vec<u8>) -> Option<()>,
) -> Result<Option<Value>> {
    let mut out = Vec::with_capacity(ENCODED_BYTES_MIN);
    out.extend_from_slice(prefix);
    if encode(&value, &mut out).is_none() {
        value.ctx().catch();
        return Ok(None);
    }
    values::bytes(value.ctx(), &out).map(Some)
}

fn encode_row(ty: usize, values: Value) -> Result<Option<Value>> {
    encoded(&[], values, |values, out| cbor::encode_row(compiled(ty), values, out))
}

fn decode_record(ctx: Ctx, bytes: Value) -> Option<Value> {
    values::with_bytes(&bytes, |bytes| cbor::decode(&ctx, bytes.strip_prefix(&RECORD_PREFIX)?))?
}

fn decode_rows(ctx: Ctx, ty: usize, bytes: Value) -> Result<Value> {
    rows::decode(&ctx, compiled(ty), &mut &host::bytes_of(&bytes)?[..])
}

fn to_utf8(ctx: Ctx, text: Value) -> Result<Option<Value>> {
    values::as_text(&text).map(|text| values::bytes(&ctx, text.as_bytes())).transpose()
}

fn from_utf8(ctx: Ctx, bytes: Value, is_fatal: bool) -> Result<Option<Value>> {
    let text = values::with_bytes(&bytes, |bytes| match str::from_utf8(bytes) {
        Ok(text) => Some(values::string(&ctx, text)),
        Err(_) if is_fatal => None,
        Err(_) => Some(values::string(&ctx, &String::from_utf8_lossy(bytes))),
    });
    text.flatten().transpose()
}
