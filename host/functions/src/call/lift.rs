//! [`Returned`]: encodes the result of a call straight from the guest's memory.
//!
//! Guarantees that every address, length, case and character is checked, and that NaNs are
//! canonical. The limits of the encoding bound the work, even if many values share their bytes.

#![allow(unsafe_code, reason = "implements wasmtime's conversion traits")]

use std::borrow::Cow;

use aspen_core::function::{CallEnd, GuestFault, Type, unescape_case};
use aspen_core::limits::VALS_BYTES_MAX;
use aspen_core::val::{Compound, Val, ValEncoder, ValError};
use aspen_tables::scalar;
use wasmtime::component::__internal::{InstanceType, LiftContext};
use wasmtime::component::{ComponentNamedList, ComponentType, Lift};
use wasmtime::{Result, ValRaw, bail, format_err};

use super::abi::{
    CanonicalAbiInfo, ComponentTypes, InterfaceType, StringEncoding, UTF16_TAG, canonical_nan_32,
    canonical_nan_64, carried_type, cases_of,
};
use crate::host::call_stop::CallStop;

/// The result of any function that has one.
pub(super) struct Returned {
    /// `Aborted` for the `err` of a `result`. Either has only the payload of a `result`.
    pub end: CallEnd,
    /// The number of values, including nested ones.
    pub values: usize,
}

// SAFETY: every function with a result returns one flat value: the result itself, or its address.
// Its type comes from the function's own, so no type check is needed.
unsafe impl ComponentType for Returned {
    type Lower = ValRaw;
    const ABI: CanonicalAbiInfo = CanonicalAbiInfo::SCALAR8;

    fn typecheck(_: &InterfaceType, _: &InstanceType<'_>) -> Result<()> {
        Ok(())
    }
}

// SAFETY: see above.
unsafe impl ComponentNamedList for Returned {}

// SAFETY: see above.
unsafe impl Lift for Returned {
    fn linear_lift_from_flat(
        cx: &mut LiftContext<'_>,
        results: InterfaceType,
        flat: &ValRaw,
    ) -> Result<Returned> {
        let types: &ComponentTypes = cx.types;
        let InterfaceType::Tuple(index) = results else { bail!("the results are not a tuple") };
        let [ty] = *types[index].types else { bail!("the function does not have one result") };
        let abi = types.canonical_abi(&ty);
        let encoding = cx.options().string_encoding;
        if abi.flat_count(1).is_none() {
            let memory = cx.memory();
            let bytes = span(memory, flat.get_u32(), abi, 1, "result")?;
            return Reader { types, memory, encoding }.result(ty, bytes);
        }

        // A single flat value has the same low bytes as it would have in memory.
        let bits = if abi.size32 == 8 { flat.get_u64() } else { flat.get_u32().into() };
        let bits = match innermost(types, ty) {
            InterfaceType::Bool => (bits != 0).into(),
            ty if cases_of(types, ty).is_some() && bits >> (8 * abi.size32) != 0 => {
                bail!("discriminant {bits} is out of range")
            }
            _ => bits,
        };
        Reader { types, memory: &[], encoding }
            .result(ty, &bits.to_le_bytes()[..abi.size32 as usize])
    }

    fn linear_lift_from_memory(
        _: &mut LiftContext<'_>,
        _: InterfaceType,
        _: &[u8],
    ) -> Result<Self> {
        bail!("a result is always lifted from its flat value")
    }
}

/// Reads values. Each method takes the bytes of a value, which are exactly the size of its type.
struct Reader<'a> {
    types: &'a ComponentTypes,
    memory: &'a [u8],
    encoding: StringEncoding,
}

/// The selected case of a variant, an enum, an option or a result.
struct Case<'a> {
    start: Compound<'a>,
    payload: Option<(InterfaceType, &'a [u8])>,
}

impl<'a> Reader<'a> {
    fn result(&self, ty: InterfaceType, bytes: &'a [u8]) -> Result<Returned> {
        let mut value = Some((ty, bytes));
        let mut is_aborted = false;
        let is_result = matches!(ty, InterfaceType::Result(_));
        if is_result {
            let case = self.case(ty, bytes)?;
            is_aborted = matches!(case.start, Compound::Result { is_ok: false, .. });
            value = case.payload;
        }

        let mut out = ValEncoder::new(value.iter().len());
        if let Some((ty, bytes)) = value {
            self.value(ty, bytes, &mut out, 0)?;
        }
        let values = out.values() + usize::from(is_result);
        let encoded = fitting(out.finish())?;
        let end = if is_aborted { CallEnd::Aborted(encoded) } else { CallEnd::Returned(encoded) };
        Ok(Returned { end, values })
    }

    fn value(
        &self,
        ty: InterfaceType,
        bytes: &'a [u8],
        out: &mut ValEncoder,
        depth: usize,
    ) -> Result<()> {
        match ty {
            InterfaceType::String => fitting(out.string(&self.string(bytes)?, depth)),
            InterfaceType::List(index) => self.list(self.types[index].element, bytes, out, depth),
            InterfaceType::Record(index) => {
                let record = &self.types[index];
                if let Some(carried) = carried_type(record) {
                    return fitting(out.val(&self.exact(&carried, bytes)?, depth));
                }
                fitting(out.start(Compound::Record(record.fields.len()), depth))?;
                let mut next = 0;
                for field in &record.fields {
                    fitting(out.name(&field.name))?;
                    self.value(field.ty, self.field(field.ty, bytes, &mut next), out, depth + 1)?;
                }
                Ok(())
            }
            InterfaceType::Tuple(index) => {
                let items = &self.types[index].types;
                fitting(out.start(Compound::Tuple(items.len()), depth))?;
                let mut next = 0;
                for ty in items {
                    self.value(*ty, self.field(*ty, bytes, &mut next), out, depth + 1)?;
                }
                Ok(())
            }
            InterfaceType::Flags(index) => {
                let bits = number(bytes);
                let all = self.types[index].names.iter().enumerate();
                let mut set = all.filter(|(bit, _)| bits >> bit & 1 == 1);
                fitting(out.start(Compound::Flags(set.clone().count()), depth))?;
                fitting(set.try_for_each(|(_, name)| out.name(name)))
            }
            InterfaceType::Variant(_)
            | InterfaceType::Enum(_)
            | InterfaceType::Option(_)
            | InterfaceType::Result(_) => {
                let Case { start, payload } = self.case(ty, bytes)?;
                let started = match start {
                    Compound::Enum(label) => {
                        out.start(Compound::Enum(&unescape_case(label)), depth)
                    }
                    Compound::Variant { case, has_payload } => {
                        let case = &unescape_case(case);
                        out.start(Compound::Variant { case, has_payload }, depth)
                    }
                    other => out.start(other, depth),
                };
                fitting(started)?;
                payload.map_or(Ok(()), |(ty, bytes)| self.value(ty, bytes, out, depth + 1))
            }
            _ => fitting(out.val(&scalar_of(ty, number(bytes))?, depth)),
        }
    }

    fn list(
        &self,
        ty: InterfaceType,
        bytes: &[u8],
        out: &mut ValEncoder,
        depth: usize,
    ) -> Result<()> {
        let abi = self.types.canonical_abi(&ty);
        let (start, length) = address_and_length(bytes);
        let items = span(self.memory, start, abi, length, "list")?;
        if ty == InterfaceType::U8 {
            return fitting(out.bytes(items, depth));
        }
        fitting(out.start(Compound::List(length), depth))?;
        let size = abi.size32 as usize;
        for position in 0..length {
            self.value(ty, &items[position * size..][..size], out, depth + 1)?;
        }
        Ok(())
    }

    fn string(&self, bytes: &[u8]) -> Result<Cow<'a, str>> {
        let (start, length) = address_and_length(bytes);
        // Refuses a long string before it is validated or transcoded.
        let code_units = |unit, count| -> Result<&'a [u8]> {
            let text = span(self.memory, start, unit, count, "string")?;
            if count > VALS_BYTES_MAX {
                return Err(CallStop::Guest(GuestFault::ResultTooLarge).into());
            }
            Ok(text)
        };
        let units = match self.encoding {
            StringEncoding::Utf8 => {
                let text = code_units(&CanonicalAbiInfo::SCALAR1, length)?;
                return Ok(str::from_utf8(text)?.into());
            }
            StringEncoding::CompactUtf16 if length & UTF16_TAG as usize == 0 => {
                // Latin-1 has the alignment of UTF-16.
                code_units(&CanonicalAbiInfo::SCALAR2, 0)?;
                let text = code_units(&CanonicalAbiInfo::SCALAR1, length)?;
                return Ok(text.iter().copied().map(char::from).collect());
            }
            StringEncoding::CompactUtf16 => length ^ UTF16_TAG as usize,
            StringEncoding::Utf16 => length,
        };
        let text = code_units(&CanonicalAbiInfo::SCALAR2, units)?;
        let units = text.as_chunks().0.iter().map(|unit| u16::from_le_bytes(*unit));
        Ok(char::decode_utf16(units).collect::<Result<_, _>>()?)
    }

    /// Reads a decimal, a date, a timestamp or a UUID.
    fn exact(&self, ty: &Type, bytes: &[u8]) -> Result<Val> {
        let val = match ty {
            Type::Decimal => scalar::parse_decimal(&self.string(bytes)?).ok().map(Val::from),
            Type::Date => scalar::date_of(&self.string(bytes)?).map(Val::from),
            Type::Uuid => scalar::parse_uuid(&self.string(bytes)?).ok().map(Val::from),
            _ => scalar::from_micros(number(bytes).cast_signed()).map(Val::from),
        };
        val.ok_or_else(|| format_err!("the result has an invalid {ty}"))
    }

    /// Returns the bytes of the field that follows the offset `next`, and advances that.
    fn field(&self, ty: InterfaceType, bytes: &'a [u8], next: &mut usize) -> &'a [u8] {
        let start = self.types.canonical_abi(&ty).next_field32_size(next);
        &bytes[start..*next]
    }

    fn case(&self, ty: InterfaceType, bytes: &'a [u8]) -> Result<Case<'a>> {
        let layout =
            cases_of(self.types, ty).ok_or_else(|| format_err!("the type has no cases"))?;
        let selected = number(&bytes[..layout.size.into()]) as usize;
        let found = match ty {
            InterfaceType::Variant(index) => {
                let case = self.types[index].cases.get_index(selected);
                case.map(|(case, ty)| (Compound::Variant { case, has_payload: ty.is_some() }, *ty))
            }
            InterfaceType::Enum(index) => {
                let names = &self.types[index].names;
                (selected < names.len()).then(|| (Compound::Enum(&names[selected]), None))
            }
            InterfaceType::Option(index) if selected <= 1 => {
                let is_some = selected == 1;
                Some((Compound::Option { is_some }, is_some.then_some(self.types[index].ty)))
            }
            InterfaceType::Result(index) if selected <= 1 => {
                let is_ok = selected == 0;
                let ty = if is_ok { self.types[index].ok } else { self.types[index].err };
                Some((Compound::Result { is_ok, has_payload: ty.is_some() }, ty))
            }
            _ => None,
        };
        let Some((start, ty)) = found else { bail!("discriminant {selected} is out of range") };
        let mut next = layout.payload_offset32 as usize;
        Ok(Case { start, payload: ty.map(|ty| (ty, self.field(ty, bytes, &mut next))) })
    }
}

/// Returns the only part of a type that has one flat value.
fn innermost(types: &ComponentTypes, ty: InterfaceType) -> InterfaceType {
    let inner = match ty {
        InterfaceType::Record(index) => types[index].fields.first().map(|field| field.ty),
        InterfaceType::Tuple(index) => types[index].types.first().copied(),
        _ => None,
    };
    inner.map_or(ty, |inner| innermost(types, inner))
}

fn scalar_of(ty: InterfaceType, bits: u64) -> Result<Val> {
    Ok(match ty {
        InterfaceType::Bool => Val::Bool(bits != 0),
        InterfaceType::U8 => Val::U8(bits as u8),
        InterfaceType::S8 => Val::S8(bits as i8),
        InterfaceType::U16 => Val::U16(bits as u16),
        InterfaceType::S16 => Val::S16(bits as i16),
        InterfaceType::U32 => Val::U32(bits as u32),
        InterfaceType::S32 => Val::S32(bits as i32),
        InterfaceType::U64 => Val::U64(bits),
        InterfaceType::S64 => Val::S64(bits as i64),
        InterfaceType::Float32 => Val::F32(canonical_nan_32(bits as u32)),
        InterfaceType::Float64 => Val::F64(canonical_nan_64(bits)),
        InterfaceType::Char => Val::Char(char::try_from(bits as u32)?),
        _ => bail!("the upload check refuses the type of this result"),
    })
}

/// Returns `count` values of this layout, from the address `start` on.
fn span<'a>(
    memory: &'a [u8],
    start: u32,
    abi: &CanonicalAbiInfo,
    count: usize,
    what: &str,
) -> Result<&'a [u8]> {
    let bytes = count.saturating_mul(abi.size32 as usize);
    let Some(span) = memory.get(start as usize..).and_then(|rest| rest.get(..bytes)) else {
        bail!("{what} is out of bounds of memory");
    };
    if !start.is_multiple_of(abi.align32) {
        bail!("{what} is not aligned");
    }
    Ok(span)
}

fn address_and_length(bytes: &[u8]) -> (u32, usize) {
    let both = number(bytes);
    (both as u32, (both >> 32) as usize)
}

/// Reads a little-endian number of up to 8 bytes.
fn number(bytes: &[u8]) -> u64 {
    if let Ok(wide) = bytes.try_into() {
        return u64::from_le_bytes(wide);
    }
    bytes.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

fn fitting<T>(encoded: Result<T, ValError>) -> Result<T> {
    encoded.map_err(|_| CallStop::Guest(GuestFault::ResultTooLarge).into())
}
