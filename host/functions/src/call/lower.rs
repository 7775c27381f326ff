//! [`Params`]: writes the arguments of a call into the guest.
//!
//! Guarantees that NaNs are canonical, and that every write is within a block that the guest has
//! allocated. Out of scope: checking the arguments' types, which `arguments.rs` has done.

#![allow(unsafe_code, reason = "implements wasmtime's conversion traits")]

use std::mem::MaybeUninit;

use aspen_core::function::escape_case;
use aspen_core::val::Val;
use wasmtime::component::__internal::{InstanceType, LowerContext};
use wasmtime::component::{ComponentNamedList, ComponentType, Lower};
use wasmtime::{Result, ValRaw, bail, format_err};

use super::abi::{
    CanonicalAbiInfo, FLAT_PARAMS_MAX, InterfaceType, StringEncoding, UTF16_TAG, canonical_nan_32,
    canonical_nan_64, cases_of,
};

/// The arguments of any function.
pub(super) struct Params<'a>(pub &'a [Val]);

/// A value, reduced to what the canonical ABI distinguishes.
enum Shape<'a> {
    /// The bits of the flat value. In memory, the type's size selects the low bytes.
    Scalar(u64),
    /// The address and the length of a string or a list, which has been written.
    Span(u32, u32),
    Fields(Vec<(&'a Val, InterfaceType)>),
    Case(usize, Option<(&'a Val, InterfaceType)>),
}

// SAFETY: the flat form is initialized in full, and has at least as many values as any function
// takes. Their types come from the function's own, so no type check is needed.
unsafe impl ComponentType for Params<'_> {
    type Lower = [ValRaw; FLAT_PARAMS_MAX];
    const ABI: CanonicalAbiInfo = CanonicalAbiInfo::ZERO;

    fn typecheck(_: &InterfaceType, _: &InstanceType<'_>) -> Result<()> {
        Ok(())
    }
}

// SAFETY: see above.
unsafe impl ComponentNamedList for Params<'_> {}

// SAFETY: see above.
unsafe impl Lower for Params<'_> {
    fn linear_lower_to_flat<T>(
        &self,
        cx: &mut LowerContext<'_, T>,
        ty: InterfaceType,
        flat: &mut MaybeUninit<Self::Lower>,
    ) -> Result<()> {
        let flat = flat.write([ValRaw::u64(0); FLAT_PARAMS_MAX]);
        let InterfaceType::Tuple(index) = ty else { bail!("the parameters are not a tuple") };
        let params = &cx.types[index];
        let shape = Shape::Fields(self.0.iter().zip(params.types.iter().copied()).collect());
        if params.abi.flat_count(FLAT_PARAMS_MAX).is_some() {
            return flatten(cx, shape, flat);
        }
        let at = cx.realloc(0, 0, params.abi.align32, params.abi.size32 as usize)?;
        flat[0] = ValRaw::u64(at as u64);
        store(cx, shape, ty, at)
    }

    fn linear_lower_to_memory<T>(
        &self,
        _: &mut LowerContext<'_, T>,
        _: InterfaceType,
        _: usize,
    ) -> Result<()> {
        bail!("parameters are always lowered as flat values")
    }
}

/// Writes the flat form to the start of `flat`. A narrow value is zero-extended, so it is also
/// valid where the cases of a variant share a wider type.
fn flatten<T>(cx: &mut LowerContext<'_, T>, shape: Shape<'_>, flat: &mut [ValRaw]) -> Result<()> {
    match shape {
        Shape::Scalar(bits) => flat[0] = ValRaw::u64(bits),
        Shape::Span(at, length) => {
            flat[0] = ValRaw::u32(at);
            flat[1] = ValRaw::u32(length);
        }
        Shape::Fields(fields) => {
            let mut next = 0;
            for (val, ty) in fields {
                let shape = shape_of(cx, val, ty)?;
                flatten(cx, shape, &mut flat[next..])?;
                next += cx.types.canonical_abi(&ty).flat_count(FLAT_PARAMS_MAX).unwrap_or_default();
            }
        }
        Shape::Case(number, payload) => {
            flat[0] = ValRaw::u64(number as u64);
            if let Some((val, ty)) = payload {
                let shape = shape_of(cx, val, ty)?;
                flatten(cx, shape, &mut flat[1..])?;
            }
        }
    }
    Ok(())
}

fn store<T>(
    cx: &mut LowerContext<'_, T>,
    shape: Shape<'_>,
    ty: InterfaceType,
    at: usize,
) -> Result<()> {
    match shape {
        Shape::Scalar(bits) => {
            let size = cx.types.canonical_abi(&ty).size32 as usize;
            write(cx, at, &bits.to_le_bytes()[..size]);
        }
        Shape::Span(start, length) => {
            write(cx, at, &start.to_le_bytes());
            write(cx, at + 4, &length.to_le_bytes());
        }
        Shape::Fields(fields) => {
            let mut next = at;
            for (val, ty) in fields {
                let at = cx.types.canonical_abi(&ty).next_field32_size(&mut next);
                store_val(cx, val, ty, at)?;
            }
        }
        Shape::Case(number, payload) => {
            let cases = cases_of(cx.types, ty).ok_or_else(mismatch)?;
            write(cx, at, &number.to_le_bytes()[..cases.size.into()]);
            if let Some((val, ty)) = payload {
                store_val(cx, val, ty, at + cases.payload_offset32 as usize)?;
            }
        }
    }
    Ok(())
}

fn store_val<T>(
    cx: &mut LowerContext<'_, T>,
    val: &Val,
    ty: InterfaceType,
    at: usize,
) -> Result<()> {
    let shape = shape_of(cx, val, ty)?;
    store(cx, shape, ty, at)
}

/// Writes to a block whose bounds `realloc` has checked. A memory never shrinks.
fn write<T>(cx: &mut LowerContext<'_, T>, at: usize, bytes: &[u8]) {
    cx.as_slice_mut()[at..][..bytes.len()].copy_from_slice(bytes);
}

/// Returns the shape of a value, after writing what it refers to.
fn shape_of<'a, T>(
    cx: &mut LowerContext<'_, T>,
    val: &'a Val,
    ty: InterfaceType,
) -> Result<Shape<'a>> {
    let types = cx.types;
    Ok(match (val, ty) {
        (Val::String(text), _) => write_string(cx, text)?,
        (Val::Bytes(bytes), _) => Shape::Span(write_block(cx, bytes, 1)?, bytes.len() as u32),
        // A record of one field has the layout of that field.
        (Val::Decimal(number), _) => write_string(cx, &number.to_string())?,
        (Val::Date(date), _) => write_string(cx, &date.to_string())?,
        (Val::Uuid(id), _) => write_string(cx, &id.to_string())?,
        (Val::List(items), InterfaceType::List(index)) => {
            let ty = types[index].element;
            let abi = types.canonical_abi(&ty);
            let size = abi.size32 as usize;
            let start = cx.realloc(0, 0, abi.align32, size * items.len())?;
            for (position, item) in items.iter().enumerate() {
                store_val(cx, item, ty, start + position * size)?;
            }
            Shape::Span(start as u32, items.len() as u32)
        }
        (Val::Record(fields), InterfaceType::Record(index)) => {
            let pairs = fields.iter().zip(&types[index].fields);
            Shape::Fields(pairs.map(|((_, val), field)| (val, field.ty)).collect())
        }
        (Val::Tuple(items), InterfaceType::Tuple(index)) => {
            Shape::Fields(items.iter().zip(types[index].types.iter().copied()).collect())
        }
        (Val::Enum(case), InterfaceType::Enum(index)) => {
            let labels = &types[index].names;
            let number = labels.get_index_of(&escape_case(case)).or(labels.get_index_of(case));
            Shape::Case(number.ok_or_else(mismatch)?, None)
        }
        (Val::Variant(case, payload), InterfaceType::Variant(index)) => {
            let cases = &types[index].cases;
            let found = cases.get_full(&escape_case(case)).or(cases.get_full(case));
            let (number, _, ty) = found.ok_or_else(mismatch)?;
            Shape::Case(number, payload.as_deref().zip(*ty))
        }
        (Val::Option(some), InterfaceType::Option(index)) => {
            Shape::Case(some.is_some().into(), some.as_deref().zip(Some(types[index].ty)))
        }
        (Val::Result(Ok(payload)), InterfaceType::Result(index)) => {
            Shape::Case(0, payload.as_deref().zip(types[index].ok))
        }
        (Val::Result(Err(payload)), InterfaceType::Result(index)) => {
            Shape::Case(1, payload.as_deref().zip(types[index].err))
        }
        (Val::Flags(set), InterfaceType::Flags(index)) => {
            let mut bits = 0;
            for flag in set {
                bits |= 1 << types[index].names.get_index_of(flag).ok_or_else(mismatch)?;
            }
            Shape::Scalar(bits)
        }
        _ => Shape::Scalar(scalar_bits(val).ok_or_else(mismatch)?),
    })
}

fn scalar_bits(val: &Val) -> Option<u64> {
    let narrow = match *val {
        Val::U64(number) => return Some(number),
        Val::S64(number) => return Some(number.cast_unsigned()),
        Val::Timestamp(time) => return Some(time.timestamp_micros().cast_unsigned()),
        Val::F64(bits) => return Some(canonical_nan_64(bits)),
        Val::Bool(truth) => truth.into(),
        Val::U8(number) => number.into(),
        Val::U16(number) => number.into(),
        Val::U32(number) => number,
        Val::S8(number) => i32::from(number).cast_unsigned(),
        Val::S16(number) => i32::from(number).cast_unsigned(),
        Val::S32(number) => number.cast_unsigned(),
        Val::F32(bits) => canonical_nan_32(bits),
        Val::Char(character) => character.into(),
        _ => return None,
    };
    Some(narrow.into())
}

fn write_string<T>(cx: &mut LowerContext<'_, T>, text: &str) -> Result<Shape<'static>> {
    let tag = match cx.options().string_encoding {
        StringEncoding::Utf8 => {
            return Ok(Shape::Span(write_block(cx, text.as_bytes(), 1)?, text.len() as u32));
        }
        StringEncoding::Utf16 => 0,
        StringEncoding::CompactUtf16 => {
            if let Ok(latin1) = text.chars().map(u8::try_from).collect::<Result<Vec<u8>, _>>() {
                return Ok(Shape::Span(write_block(cx, &latin1, 2)?, latin1.len() as u32));
            }
            UTF16_TAG
        }
    };
    let bytes = Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes));
    Ok(Shape::Span(write_block(cx, &bytes, 2)?, (bytes.len() / 2) as u32 | tag))
}

/// Copies bytes to a new block, and returns its address.
fn write_block<T>(cx: &mut LowerContext<'_, T>, bytes: &[u8], alignment: u32) -> Result<u32> {
    let at = cx.realloc(0, 0, alignment, bytes.len())?;
    write(cx, at, bytes);
    Ok(at as u32)
}

fn mismatch() -> wasmtime::Error {
    format_err!("an argument does not have the type that was checked")
}
