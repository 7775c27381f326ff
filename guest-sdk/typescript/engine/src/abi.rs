//! Converts arguments and results between JavaScript values and the canonical ABI.
//!
//! Guarantees that a result is stored only if `checked` of `aspen-guest/types.ts` would accept it,
//! and that everything which `checked` returns is stored. The host has validated the arguments.

use std::mem::MaybeUninit;

use rquickjs::Result;
use rquickjs::atom::PredefinedAtom;

use crate::types::{Integer, Kind, Member, Type};
use crate::values::{self, Ctx, Key, Object, Value};

/// The most parameters that the canonical ABI passes outside of memory (`MAX_FLAT_PARAMS`).
pub const FLAT_PARAMS_MAX: usize = 16;

/// A position in linear memory, at which a value of a known type is or will be.
#[derive(Clone, Copy)]
struct Address(usize);

/// Converts the flat parameters of a call. `ty` is a tuple or a record of their types.
pub fn lift_arguments(ctx: &Ctx, ty: &Type, flat: &[u64]) -> Result<Value> {
    if ty.flat > FLAT_PARAMS_MAX {
        return load(ctx, ty, Address(flat[0] as usize));
    }
    let at = Address::allocate(ty.size);
    unflatten(ty, flat, at);
    load(ctx, ty, at)
}

/// Returns the flat form of a result, or `None` if the value needs to be checked first.
pub fn lower_result(ty: &Type, value: &Value) -> Option<u64> {
    let at = Address::allocate(ty.size);
    store(ty, value, at)?;
    // A single flat value has the same bits in memory.
    Some(if ty.flat > 1 { at.0 as u64 } else { at.read(ty.size) })
}

/// Stores the flat form of a value in memory.
fn unflatten(ty: &Type, mut flat: &[u64], at: Address) {
    match ty.kind {
        Kind::Tuple | Kind::Record | Kind::Row => {
            for member in &ty.members {
                unflatten(member.required(), flat, at.of(member));
                flat = &flat[member.required().flat..];
            }
        }
        Kind::Enum | Kind::Option | Kind::Variant => {
            at.write(flat[0], ty.discriminant_bytes());
            let case = &ty.members[flat[0] as usize];
            if let Some(payload) = &case.ty {
                unflatten(payload, &flat[1..], at.of(case));
            }
        }
        _ if ty.flat == 2 => at.write_span(Address(flat[0] as usize), flat[1] as usize),
        _ => at.write(flat[0], ty.size),
    }
}

fn load(ctx: &Ctx, ty: &Type, at: Address) -> Result<Value> {
    match ty.kind {
        Kind::Bool => Ok(Value::new_bool(ctx.clone(), at.read(1) != 0)),
        Kind::Integer(integer) => load_integer(ctx, integer, at),
        Kind::F32 => Ok(values::number(ctx, f32::from_bits(at.read(4) as u32).into())),
        Kind::F64 => Ok(values::number(ctx, f64::from_bits(at.read(8)))),
        Kind::Char => {
            let character = char::from_u32(at.read(4) as u32).unwrap_or_default();
            values::string(ctx, character.encode_utf8(&mut [0; 4]))
        }
        Kind::String | Kind::Decimal | Kind::Uuid => values::valid_string(ctx, at.read_bytes()),
        Kind::Bytes => values::bytes(ctx, at.read_bytes()),
        Kind::List => {
            let (first, length) = at.read_span();
            let item = ty.inner();
            values::array(ctx, length, |index| load(ctx, item, first.plus(index * item.size)))
        }
        Kind::Map => load_map(ctx, ty.inner(), at),
        Kind::Tuple => values::array(ctx, ty.members.len(), |index| {
            let member = &ty.members[index];
            load(ctx, member.required(), at.of(member))
        }),
        Kind::Record | Kind::Row => {
            let object = Object::new(ctx.clone())?;
            for member in &ty.members {
                let value = load(ctx, member.required(), at.of(member))?;
                // In `{ ...row, ...change }`, a property that is `undefined` would erase a field.
                if !value.is_undefined() {
                    object.set(member.key.clone(), value)?;
                }
            }
            Ok(object.into_value())
        }
        Kind::Flags => {
            let bits = at.read(ty.size);
            let object = Object::new(ctx.clone())?;
            for (bit, flag) in ty.members.iter().enumerate() {
                object.set(flag.key.clone(), bits >> bit & 1 == 1)?;
            }
            Ok(object.into_value())
        }
        Kind::Enum | Kind::Option | Kind::Variant => {
            let case = &ty.members[at.read(ty.discriminant_bytes()) as usize];
            let payload = case.ty.as_ref().map(|it| load(ctx, it, at.of(case))).transpose()?;
            match ty.kind {
                Kind::Enum => Ok(case.label.clone()),
                Kind::Option => Ok(payload.unwrap_or_else(|| Value::new_undefined(ctx.clone()))),
                _ => tagged(ctx, case, payload),
            }
        }
    }
}

fn load_integer(ctx: &Ctx, integer: Integer, at: Address) -> Result<Value> {
    let bits = at.read(integer.bytes);
    let unused = 64 - 8 * integer.bytes;
    let signed = (bits as i64) << unused >> unused;
    match (integer.bytes, integer.is_signed) {
        (8, true) => values::bigint(ctx, signed.into()),
        (8, false) => values::bigint(ctx, bits.into()),
        (_, true) => Ok(values::number(ctx, signed as f64)),
        (_, false) => Ok(values::number(ctx, bits as f64)),
    }
}

fn load_map(ctx: &Ctx, entry: &Type, at: Address) -> Result<Value> {
    let (first, length) = at.read_span();
    let object = Object::new(ctx.clone())?;
    for index in 0..length {
        let at = first.plus(index * entry.size);
        let name = values::valid_string(ctx, at.read_bytes())?;
        values::define(&object, name, load(ctx, entry.inner(), at.of(&entry.members[1]))?)?;
    }
    Ok(object.into_value())
}

/// Returns `{ tag, val }`, or `{ tag }` for a case without a payload.
pub fn tagged(ctx: &Ctx, case: &Member, payload: Option<Value>) -> Result<Value> {
    let object = Object::new(ctx.clone())?;
    object.set("tag", case.label.clone())?;
    if let Some(payload) = payload {
        object.set("val", payload)?;
    }
    Ok(object.into_value())
}

fn store(ty: &Type, value: &Value, at: Address) -> Option<()> {
    match ty.kind {
        Kind::Bool => at.write(value.as_bool()?.into(), 1),
        Kind::Integer(integer) => {
            let number = match integer.bytes {
                8 => values::as_bigint(value)?,
                _ => values::as_whole_number(value)?.into(),
            };
            at.write(integer.contains(number).then_some(number as u64)?, integer.bytes);
        }
        Kind::F32 => {
            let number = value.as_number()?;
            let narrow = Some(number as f32).filter(|it| it.is_finite() == number.is_finite())?;
            at.write(narrow.to_bits().into(), 4);
        }
        Kind::F64 => at.write(value.as_number()?.to_bits(), 8),
        Kind::Char => at.write(values::as_text(value)?.as_str().parse::<char>().ok()?.into(), 4),
        Kind::String | Kind::Decimal | Kind::Uuid => store_text(value, at)?,
        Kind::Bytes => {
            // A getter could still change the array.
            let copy = values::with_bytes(value, |bytes| bytes.to_vec().leak())?;
            at.write_span(Address(copy.as_ptr().expose_provenance()), copy.len());
        }
        Kind::List => {
            let (array, length) = values::as_array(value)?;
            let item = ty.inner();
            let first = Address::allocate(length.checked_mul(item.size)?);
            for index in 0..length {
                store(item, &array.get(index).ok()?, first.plus(index * item.size))?;
            }
            at.write_span(first, length);
        }
        Kind::Map => store_map(ty.inner(), values::as_plain(value)?, at)?,
        Kind::Tuple => {
            let (array, _) = values::as_array(value).filter(|it| it.1 == ty.members.len())?;
            for (index, member) in ty.members.iter().enumerate() {
                store(member.required(), &array.get(index).ok()?, at.of(member))?;
            }
        }
        Kind::Record | Kind::Row => store_record(ty, values::as_ordinary(value)?, at)?,
        Kind::Flags => {
            let object = values::as_ordinary(value).filter(|it| has_only_members(ty, it))?;
            let mut bits = 0;
            for (bit, flag) in ty.members.iter().enumerate() {
                let value: Value = object.get(flag.key.clone()).ok()?;
                bits |= u64::from(!value.is_undefined() && value.as_bool()?) << bit;
            }
            at.write(bits, ty.size);
        }
        Kind::Enum => at.write(case_named(ty, value)? as u64, ty.size),
        Kind::Option if value.is_undefined() || value.is_null() => at.write(0, 1),
        Kind::Option => {
            at.write(1, 1);
            store(ty.inner(), value, at.of(&ty.members[1]))?;
        }
        Kind::Variant => store_variant(ty, values::as_ordinary(value)?, at)?,
    }
    Some(())
}

fn store_text(value: &Value, at: Address) -> Option<()> {
    let text = values::as_text(value)?;
    at.write_span(Address(text.as_ptr().expose_provenance()), text.len());
    // The host reads the text after the call has returned.
    std::mem::forget(text);
    Some(())
}

fn store_map(entry: &Type, object: &Object, at: Address) -> Option<()> {
    let entries = object.props::<Key, Value>().collect::<Result<Vec<_>>>().ok()?;
    let first = Address::allocate(entries.len().checked_mul(entry.size)?);
    for (index, (key, value)) in entries.iter().enumerate() {
        let at = first.plus(index * entry.size);
        store_text(key.to_js_string().ok()?.as_value(), at)?;
        store(entry.inner(), value, at.of(&entry.members[1]))?;
    }
    at.write_span(first, entries.len());
    Some(())
}

fn store_record(ty: &Type, object: &Object, at: Address) -> Option<()> {
    let mut has_omissions = false;
    for member in &ty.members {
        let value: Value = object.get(member.key.clone()).ok()?;
        has_omissions |= value.is_undefined() && !object.contains_key(member.key.clone()).ok()?;
        store(member.required(), &value, at.of(member))?;
    }
    // An omitted option and a surplus field together suggest a typo. An iterable has no fields.
    let is_suspect = has_omissions
        && (!has_only_members(ty, object)
            || object.contains_key(PredefinedAtom::SymbolIterator).ok()?);
    (!is_suspect).then_some(())
}

fn store_variant(ty: &Type, object: &Object, at: Address) -> Option<()> {
    let position = case_named(ty, &object.get("tag").ok()?)?;
    let payload: Value = object.get("val").ok()?;
    if payload.is_undefined() && object.len() > 1 + usize::from(object.contains_key("val").ok()?) {
        // The surplus field may be a misspelled `val`.
        return None;
    }

    at.write(position as u64, ty.discriminant_bytes());
    let case = &ty.members[position];
    match &case.ty {
        Some(ty) => store(ty, &payload, at.of(case)),
        None => payload.is_undefined().then_some(()),
    }
}

fn case_named(ty: &Type, label: &Value) -> Option<usize> {
    ty.members.iter().position(|case| case.label.strict_eq(label))
}

fn has_only_members(ty: &Type, object: &Object) -> bool {
    let is_member = |key: Key| ty.members.iter().any(|member| member.key == key);
    object.keys().all(|key| key.is_ok_and(is_member))
}

// SAFETY, for all methods: an address comes from the host or from `allocate`, and the layout of its
// type selects each offset and size. WebAssembly is little-endian, and allows unaligned access.
impl Address {
    /// Returns memory that stays allocated until the host resets the instance.
    fn allocate(bytes: usize) -> Address {
        let words: Box<[MaybeUninit<u64>]> = Box::new_uninit_slice(bytes.div_ceil(8));
        Address(Box::leak(words).as_mut_ptr().expose_provenance())
    }

    fn plus(self, bytes: usize) -> Address {
        Address(self.0 + bytes)
    }

    fn of(self, member: &Member) -> Address {
        self.plus(member.offset)
    }

    fn pointer<T>(self) -> *mut T {
        std::ptr::with_exposed_provenance_mut(self.0)
    }

    /// Reads an unsigned integer of 1, 2, 4 or 8 bytes.
    fn read(self, bytes: usize) -> u64 {
        unsafe {
            match bytes {
                1 => self.pointer::<u8>().read().into(),
                2 => self.pointer::<u16>().read_unaligned().into(),
                4 => self.pointer::<u32>().read_unaligned().into(),
                _ => self.pointer::<u64>().read_unaligned(),
            }
        }
    }

    /// Writes the low 1, 2, 4 or 8 bytes of an integer.
    fn write(self, bits: u64, bytes: usize) {
        unsafe {
            match bytes {
                1 => self.pointer::<u8>().write(bits as u8),
                2 => self.pointer::<u16>().write_unaligned(bits as u16),
                4 => self.pointer::<u32>().write_unaligned(bits as u32),
                _ => self.pointer::<u64>().write_unaligned(bits),
            }
        }
    }

    /// Reads the first item's address and the length of a list or a string.
    fn read_span(self) -> (Address, usize) {
        (Address(self.read(4) as usize), self.plus(4).read(4) as usize)
    }

    fn write_span(self, first: Address, length: usize) {
        self.write(first.0 as u64, 4);
        self.plus(4).write(length as u64, 4);
    }

    fn read_bytes(self) -> &'static [u8] {
        match self.read_span() {
            (_, 0) => &[],
            (first, length) => unsafe { std::slice::from_raw_parts(first.pointer(), length) },
        }
    }
}
