//! Decodes the outputs of table operations, which have the encoding of `docs/design/row-format.md`.
//!
//! Guarantees that the declared type selects each JavaScript type. The host has checked the values
//! against the same declaration.

use rquickjs::{Error, Result};

use crate::abi::tagged;
use crate::cbor::{ARRAY, BYTES, Head, MAP, NULL, TAG, TEXT, TRUE};
use crate::types::{Kind, Member, Type};
use crate::values::{self, Ctx, Object, Value};

/// The tags of RFC 8949, sections 3.4.3 and 3.4.4.
const NEGATIVE_BIGNUM: u64 = 3;
const DECIMAL_FRACTION: u64 = 4;

/// The positions of the bytes that a hyphen precedes in the text of a UUID (RFC 9562).
const UUID_GROUPS: [usize; 4] = [4, 6, 8, 10];

/// Takes one value off `input`.
pub fn decode(ctx: &Ctx, ty: &Type, input: &mut &[u8]) -> Result<Value> {
    if ty.kind == Kind::Option {
        if let Some(rest) = input.strip_prefix(&[NULL]) {
            *input = rest;
            return Ok(Value::new_undefined(ctx.clone()));
        }
        return decode(ctx, ty.inner(), input);
    }

    let head = valid(Head::take(input))?;
    match ty.kind {
        Kind::Bool => Ok(Value::new_bool(ctx.clone(), head.initial == TRUE)),
        Kind::Integer(integer) if integer.bytes == 8 => values::bigint(ctx, valid(head.integer())?),
        Kind::Integer(_) => Ok(values::number(ctx, valid(head.integer())? as i64 as f64)),
        Kind::F32 | Kind::F64 => Ok(values::number(ctx, f64::from_bits(head.argument))),
        Kind::String | Kind::Char | Kind::Enum => {
            values::valid_string(ctx, valid(head.content(TEXT, input))?)
        }
        Kind::Bytes => values::bytes(ctx, valid(head.content(BYTES, input))?),
        Kind::Decimal => values::string(ctx, &valid(decimal_text(head, input))?),
        Kind::Uuid => values::string(ctx, &uuid_text(valid(head.content(BYTES, input))?)),
        Kind::List => values::array(ctx, valid(head.length(ARRAY, input))?, |_| {
            decode(ctx, ty.inner(), input)
        }),
        Kind::Tuple => values::array(ctx, ty.members.len(), |index| {
            decode(ctx, ty.members[index].required(), input)
        }),
        Kind::Row if head.major() == MAP => {
            // `{"previous": ROW}`
            let (previous, migrate) = valid(ty.previous.as_ref())?;
            text(input)?;
            migrate.call((decode(ctx, previous, input)?,))
        }
        Kind::Row => {
            let object = Object::new(ctx.clone())?;
            for member in &ty.members {
                object.set(member.key.clone(), decode(ctx, member.required(), input)?)?;
            }
            Ok(object.into_value())
        }
        Kind::Record => decode_record(ctx, ty, input),
        Kind::Map => {
            let object = Object::new(ctx.clone())?;
            for _ in 0..valid(head.length(MAP, input))? {
                let name = values::valid_string(ctx, text(input)?)?;
                values::define(&object, name, decode(ctx, ty.inner().inner(), input)?)?;
            }
            Ok(object.into_value())
        }
        Kind::Flags => {
            let object = Object::new(ctx.clone())?;
            for flag in &ty.members {
                object.set(flag.key.clone(), false)?;
            }
            for _ in 0..valid(head.length(ARRAY, input))? {
                object.set(member_named(ty, text(input)?)?.key.clone(), true)?;
            }
            Ok(object.into_value())
        }
        Kind::Variant if head.major() == TEXT => {
            tagged(ctx, member_named(ty, valid(head.content(TEXT, input))?)?, None)
        }
        Kind::Variant => {
            let case = member_named(ty, text(input)?)?;
            tagged(ctx, case, Some(decode(ctx, valid(case.ty.as_ref())?, input)?))
        }
        Kind::Option => unreachable!("an option has been decoded above"),
    }
}

/// A record is stored in the order of its fields' names, but its object has the declared order.
fn decode_record(ctx: &Ctx, ty: &Type, input: &mut &[u8]) -> Result<Value> {
    let mut fields = vec![None; ty.members.len()];
    for position in &ty.stored_order {
        fields[*position] = Some(decode(ctx, ty.members[*position].required(), input)?);
    }
    let object = Object::new(ctx.clone())?;
    for (member, field) in ty.members.iter().zip(fields) {
        object.set(member.key.clone(), field)?;
    }
    Ok(object.into_value())
}

/// Returns the digits of a decimal, or of an integer such as a sum.
fn decimal_text(head: Head, input: &mut &[u8]) -> Option<String> {
    if head.major() != TAG || head.argument != DECIMAL_FRACTION {
        return Some(wide_integer(head, input)?.to_string());
    }
    Head::take(input)?.length(ARRAY, input)?;
    let scale = usize::try_from(-Head::take(input)?.integer()?).ok()?;
    let mantissa = wide_integer(Head::take(input)?, input)?;
    let mut text = format!("{:0width$}", mantissa.unsigned_abs(), width = scale + 1);
    if scale > 0 {
        text.insert(text.len() - scale, '.');
    }
    if mantissa < 0 {
        text.insert(0, '-');
    }
    Some(text)
}

fn wide_integer(head: Head, input: &mut &[u8]) -> Option<i128> {
    if head.major() != TAG {
        return head.integer();
    }
    let mut magnitude: i128 = 0;
    for byte in Head::take(input)?.content(BYTES, input)? {
        magnitude = magnitude.checked_mul(256)? + i128::from(*byte);
    }
    Some(if head.argument == NEGATIVE_BIGNUM { -1 - magnitude } else { magnitude })
}

fn uuid_text(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(36);
    for (position, byte) in bytes.iter().enumerate() {
        if UUID_GROUPS.contains(&position) {
            text.push('-');
        }
        for digit in [byte >> 4, byte & 15] {
            text.extend(char::from_digit(digit.into(), 16));
        }
    }
    text
}

fn text<'a>(input: &mut &'a [u8]) -> Result<&'a [u8]> {
    valid(valid(Head::take(input))?.content(TEXT, input))
}

fn member_named<'a>(ty: &'a Type, stored: &[u8]) -> Result<&'a Member> {
    valid(ty.members.iter().find(|member| member.stored.as_bytes() == stored))
}

fn valid<T>(found: Option<T>) -> Result<T> {
    found.ok_or_else(|| Error::new_into_js("a stored value", "its declared type"))
}
