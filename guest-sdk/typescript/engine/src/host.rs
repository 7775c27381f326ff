//! The functions of `wit/aspen.wit`, for JavaScript. The SDK has checked their arguments.

use rquickjs::{Error, Exception, Function, Result};

use self::aspen::function::{context, store, tables, timers};
use crate::native::ENCODED_BYTES_MIN;
use crate::state::{compiled, is_building};
use crate::values::{self, Ctx, Object, Value, add_functions};
use crate::{cbor, rows};

wit_bindgen::generate!({ world: "imports", path: "../../../wit" });

/// The operations on tables, by their numbers in WIT.
const OPERATIONS: [tables::Operation; 13] = {
    use tables::Operation::*;
    [
        Get, Insert, Update, Upsert, Delete, Scan, Total, NextId, GetMany, Count, Groups,
        DeleteMany, Patch,
    ]
};

/// Wraps a function that throws at build time, when there is no host.
macro_rules! import {
    (|$ctx:ident $(, $parameter:ident: $ty:ty)*| $body:expr) => {
        |$ctx: Ctx $(, $parameter: $ty)*| -> Result<_> {
            if is_building() {
                let message =
                    "tables, store and context are not available at the top level of a module";
                return Err(Exception::throw_message(&$ctx, message));
            }
            Ok($body)
        }
    };
}

pub fn add_imports(native: &Object) -> Result<()> {
    add_functions!(native, {
        "get" => import!(|ctx, key: Value| versioned(&ctx, store::get(&bytes_of(&key)?))?),
        "getValue" => import!(|ctx, key: Value| {
            let value = store::get_value(&bytes_of(&key)?);
            value.map(|value| values::bytes(&ctx, &value)).transpose()?
        }),
        "getMany" => import!(|ctx, keys: Vec<Value>| get_many(&ctx, &keys)?),
        "exists" => import!(|ctx, key: Value| store::exists(&bytes_of(&key)?)),
        "scan" => import!(|ctx, start: Value, end: Option<Value>, reverse: bool, limit: u32| {
            let end = end.as_ref().map(bytes_of).transpose()?;
            page(&ctx, store::scan(&bytes_of(&start)?, end.as_deref(), reverse, limit))?
        }),
        "put" => import!(|ctx, key: Value, value: Value| {
            store::put(&bytes_of(&key)?, &bytes_of(&value)?)
        }),
        "delete" => import!(|ctx, key: Value| store::delete(&bytes_of(&key)?)),
        "expire" => import!(|ctx, key: Value, ttl_ms: u64| store::expire(&bytes_of(&key)?, ttl_ms)),
        "setTimer" => import!(
            |ctx, name: Value, at_ms: u64, every_ms: Option<u64>, target: String, args: Value| {
                timers::set(&bytes_of(&name)?, at_ms, every_ms, &target, &bytes_of(&args)?)
            }
        ),
        "cancelTimer" => import!(|ctx, name: Value| timers::cancel(&bytes_of(&name)?)),
        "execute" => import!(
            |ctx, table: Value, operation: usize, input: Value, output: Option<usize>| {
                execute(&ctx, &table, OPERATIONS[operation], &input, output)?
            }
        ),
        "revision" => import!(|ctx| values::bigint(&ctx, context::revision().into())?),
        "timeMs" => import!(|ctx| context::time_ms() as f64),
        "seed" => import!(|ctx| values::bigint(&ctx, context::seed().into())?),
        "caller" => import!(|ctx| values::bytes(&ctx, &context::caller())?),
        "principal" => import!(|ctx| context::principal()),
        "roles" => import!(|ctx| context::roles()),
        "log" => import!(|ctx, line: rquickjs::String<'static>| {
            context::log(&line.to_string_lossy()?)
        }),
    });
    Ok(())
}

/// The clock of QuickJS's `Date`, in microseconds since 1970. It is 0 at build time.
#[unsafe(no_mangle)]
extern "C" fn __rquickjs_host_now_us() -> f64 {
    if is_building() { 0.0 } else { 1000.0 * context::time_ms() as f64 }
}

/// Returns a copy of a `Uint8Array`.
pub fn bytes_of(value: &Value) -> Result<Vec<u8>> {
    let bytes = values::with_bytes(value, <[u8]>::to_vec);
    bytes.ok_or_else(|| Error::new_from_js(value.type_name(), "Uint8Array"))
}

/// Decodes the output as the type with this number, if there is one. Throws `{ rejected, message }`
/// for a `table-error`, with `index` and `fields` for a duplicate. The input is CBOR, or an array
/// to encode. Throws null if the encoder declines that array.
fn execute(
    ctx: &Ctx,
    table: &Value,
    operation: tables::Operation,
    input: &Value,
    output: Option<usize>,
) -> Result<Option<Value>> {
    let table = values::as_text(table).ok_or_else(|| Error::new_from_js("value", "table name"))?;
    let mut encoded = vec![];
    if input.is_array() {
        encoded.reserve(ENCODED_BYTES_MIN);
        if cbor::encode(input, &mut encoded).is_none() {
            ctx.catch();
            return Err(ctx.throw(Value::new_null(ctx.clone())));
        }
    } else {
        encoded = bytes_of(input)?;
    }
    let error = match tables::execute(table.as_str(), operation, &encoded) {
        Ok(bytes) => {
            return output.map(|ty| rows::decode(ctx, compiled(ty), &mut &*bytes)).transpose();
        }
        Err(error) => error,
    };
    let rejection = Object::new(ctx.clone())?;
    let (kind, message) = match error {
        tables::TableError::Invalid(message) => ("invalid", message),
        tables::TableError::NotFound(message) => ("not-found", message),
        tables::TableError::Duplicate(violation) => {
            rejection.set("index", violation.index)?;
            rejection.set("fields", violation.fields)?;
            ("duplicate", violation.message)
        }
    };
    rejection.set("rejected", kind)?;
    rejection.set("message", message)?;
    Err(ctx.throw(rejection.into_value()))
}

fn get_many(ctx: &Ctx, keys: &[Value]) -> Result<Vec<Option<Object>>> {
    let keys = keys.iter().map(bytes_of).collect::<Result<Vec<_>>>()?;
    store::get_many(&keys).into_iter().map(|found| versioned(ctx, found)).collect()
}

fn versioned(ctx: &Ctx, found: Option<store::Versioned>) -> Result<Option<Object>> {
    let Some(found) = found else { return Ok(None) };
    let object = Object::new(ctx.clone())?;
    object.set("value", values::bytes(ctx, &found.value)?)?;
    object.set("version", values::bigint(ctx, found.version.into())?)?;
    object.set("createRevision", values::bigint(ctx, found.create_revision.into())?)?;
    object.set("modRevision", values::bigint(ctx, found.mod_revision.into())?)?;
    Ok(Some(object))
}

fn page(ctx: &Ctx, page: store::Page) -> Result<Object> {
    let mut entries = vec![];
    for store::Entry { key, item } in page.entries {
        let entry = Object::new(ctx.clone())?;
        entry.set("key", values::bytes(ctx, &key)?)?;
        entry.set("item", versioned(ctx, Some(item))?)?;
        entries.push(entry);
    }
    let object = Object::new(ctx.clone())?;
    object.set("entries", entries)?;
    object.set("more", page.more)?;
    Ok(object)
}
