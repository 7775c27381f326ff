//! Creates and inspects JavaScript values.
//!
//! The inspections return `None` for a value of another type, and never convert it. They avoid
//! rquickjs's `as_*` methods, which test an object for every class that it could have.

use rquickjs::object::{Filter, Property};
use rquickjs::{Atom, BigInt, CString, Result, TypedArray, Utf8, qjs};

/// The context is never dropped, so all values live for as long as they are referenced.
pub type Ctx = rquickjs::Ctx<'static>;
pub type Value = rquickjs::Value<'static>;
pub type Object = rquickjs::Object<'static>;
pub type Array = rquickjs::Array<'static>;
pub type Key = Atom<'static>;

/// `JS_CLASS_OBJECT`: the class of object literals and of the instances of ordinary classes.
const ORDINARY_CLASS: qjs::JSClassID = 1;

pub fn string(ctx: &Ctx, text: &str) -> Result<Value> {
    Ok(rquickjs::String::from_str(ctx.clone(), text)?.into_value())
}

/// Like [`string`], for text that the host has validated.
pub fn valid_string(ctx: &Ctx, utf8: &[u8]) -> Result<Value> {
    // SAFETY: QuickJS decodes the bytes itself, and replaces invalid ones.
    string(ctx, unsafe { str::from_utf8_unchecked(utf8) })
}

pub fn bytes(ctx: &Ctx, bytes: &[u8]) -> Result<Value> {
    Ok(TypedArray::<u8>::new_copy(ctx.clone(), bytes)?.into_value())
}

/// Returns a bigint, from -2^63 to 2^64 - 1.
pub fn bigint(ctx: &Ctx, number: i128) -> Result<Value> {
    let bigint = match u64::try_from(number) {
        Ok(number) => BigInt::from_u64(ctx.clone(), number),
        Err(_) => BigInt::from_i64(ctx.clone(), number as i64),
    };
    Ok(bigint?.into_value())
}

pub fn number(ctx: &Ctx, number: f64) -> Value {
    Value::new_number(ctx.clone(), number)
}

/// Returns an array with `length` items.
pub fn array(
    ctx: &Ctx,
    length: usize,
    mut item: impl FnMut(usize) -> Result<Value>,
) -> Result<Value> {
    let mut items = Vec::with_capacity(length);
    for index in 0..length {
        let value = item(index)?;
        // SAFETY: the value is live.
        items.push(unsafe { qjs::JS_DupValue(ctx.as_raw().as_ptr(), value.as_raw()) });
    }
    // SAFETY: the array takes over the references. It fails only if an allocation does.
    unsafe {
        let array = qjs::JS_NewArrayFrom(ctx.as_raw().as_ptr(), length as i32, items.as_ptr());
        Ok(Value::from_raw(ctx.clone(), array))
    }
}

/// Adds a property with an arbitrary name. An assignment to `__proto__` would not.
pub fn define(object: &Object, name: Value, value: Value) -> Result<()> {
    object.prop(name, Property::from(value).writable().enumerable().configurable())
}

/// Returns the UTF-8 of a string, unless it has an unpaired surrogate.
pub fn as_text(value: &Value) -> Option<CString<'static, Utf8>> {
    if !value.is_string() {
        return None;
    }
    // SAFETY: the value is a string.
    unsafe { value.ref_string() }.clone().to_cstring().ok()?.validate().ok()
}

/// Passes the content of a `Uint8Array` to `read`, which must not run JavaScript.
pub fn with_bytes<T>(value: &Value, read: impl FnOnce(&[u8]) -> T) -> Option<T> {
    // SAFETY: the value is live.
    let class = unsafe { qjs::JS_GetTypedArrayType(value.as_raw()) };
    if class != qjs::JSTypedArrayEnum_JS_TYPED_ARRAY_UINT8 as i32 {
        return None;
    }
    // SAFETY: the value has this type, and nothing changes it meanwhile.
    unsafe { value.ref_object().ref_typed_array::<u8>().as_bytes().map(read) }
}

/// Returns a bigint from -2^63 to 2^64 - 1.
pub fn as_bigint(value: &Value) -> Option<i128> {
    if !value.is_big_int() {
        return None;
    }
    let mut low = 0;
    // SAFETY: the value is a bigint, so the conversion cannot fail.
    unsafe { qjs::JS_ToBigInt64(value.ctx().as_raw().as_ptr(), &mut low, value.as_raw()) };
    // SAFETY: this only reads the tag.
    if unsafe { qjs::JS_VALUE_GET_TAG(value.as_raw()) } == qjs::JS_TAG_SHORT_BIG_INT {
        return Some(low.into());
    }
    // QuickJS returns only the low 64 bits.
    let candidates = [i128::from(low), i128::from(low as u64)];
    let is_equal = |number: &i128| bigint(value.ctx(), *number).is_ok_and(|it| it.strict_eq(value));
    candidates.into_iter().find(is_equal)
}

/// Returns a whole number that a float represents exactly.
pub fn as_whole_number(value: &Value) -> Option<i64> {
    if let Some(number) = value.as_int() {
        return Some(number.into());
    }
    let number = value.as_float()?;
    let is_safe = number.fract() == 0.0 && number.abs() < (1_u64 << 53) as f64;
    is_safe.then_some(number as i64)
}

/// Returns an array and its length.
pub fn as_array(value: &Value) -> Option<(&Array, usize)> {
    if !value.is_array() {
        return None;
    }
    let mut length = 0;
    // SAFETY: the value is an array, so it has a length.
    unsafe {
        qjs::JS_GetLength(value.ctx().as_raw().as_ptr(), value.as_raw(), &mut length);
        Some((value.ref_array(), usize::try_from(length).ok()?))
    }
}

/// Returns an object that is not an array, a promise, an error or of another built-in class.
pub fn as_ordinary(value: &Value) -> Option<&Object> {
    // SAFETY: the value is live, and only an object has a class.
    unsafe { (qjs::JS_GetClassID(value.as_raw()) == ORDINARY_CLASS).then(|| value.ref_object()) }
}

/// Returns an object literal, whose string-keyed properties are all of its state.
pub fn as_plain(value: &Value) -> Option<&Object> {
    let object = as_ordinary(value)?;
    let ctx = value.ctx();
    // SAFETY: the class exists, and the result is a new reference.
    let usual = unsafe {
        Value::from_raw(ctx.clone(), qjs::JS_GetClassProto(ctx.as_raw().as_ptr(), ORDINARY_CLASS))
    };
    let is_literal = object.get_prototype().is_none_or(|prototype| *prototype.as_value() == usual);
    let has_symbols = object.own_keys::<Key>(Filter::new().symbol()).next().is_some();
    (is_literal && !has_symbols).then_some(object)
}

/// Adds Rust functions to an object. They run in the only context, which lives forever.
macro_rules! add_functions {
    ($object:expr, { $($name:literal => $function:expr,)+ }) => {
        $($object.set($name, Function::new($object.ctx().clone(), $function)?)?;)+
    };
}

pub(crate) use add_functions;
