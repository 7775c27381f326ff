//! CBOR (RFC 8949) without a schema: the record format, and the inputs of table operations.
//!
//! Guarantees the same bytes and values as `aspen-guest/record.ts`. Out of scope: bignums, short
//! floats, maps with other keys than strings, and errors. These yield `None`, and that module then
//! handles them.

use crate::types::{Kind, Type};
use crate::values::{self, Ctx, Key, Object, Value};

// The major types of section 3.1.
pub const UNSIGNED: u8 = 0;
pub const NEGATIVE: u8 = 1;
pub const BYTES: u8 = 2;
pub const TEXT: u8 = 3;
pub const ARRAY: u8 = 4;
pub const MAP: u8 = 5;
pub const TAG: u8 = 6;

// The initial bytes of section 3.3.
pub const FALSE: u8 = 0xf4;
pub const TRUE: u8 = 0xf5;
pub const NULL: u8 = 0xf6;
pub const FLOAT64: u8 = 0xfb;

const NAN_BITS: u64 = 0x7ff8_0000_0000_0000;

/// The deepest nesting of arrays and maps, the same in every SDK.
const DEPTH_MAX: usize = 128;

/// The start of an item.
#[derive(Clone, Copy)]
pub struct Head {
    pub initial: u8,
    /// A number, a length, a tag or the bits of a float.
    pub argument: u64,
}

impl Head {
    pub fn take(input: &mut &[u8]) -> Option<Head> {
        let initial = *input.split_off_first()?;
        let argument = match initial & 31 {
            short @ ..24 => short.into(),
            long @ ..28 => {
                let bytes = input.split_off(..1 << (long - 24))?;
                bytes.iter().fold(0, |argument, byte| argument << 8 | u64::from(*byte))
            }
            _ => return None,
        };
        Some(Head { initial, argument })
    }

    pub fn major(self) -> u8 {
        self.initial >> 5
    }

    pub fn integer(self) -> Option<i128> {
        match self.major() {
            UNSIGNED => Some(self.argument.into()),
            NEGATIVE => Some(-1 - i128::from(self.argument)),
            _ => None,
        }
    }

    /// Returns the length of an item of this major type, unless the input is too short for it.
    pub fn length(self, major: u8, input: &[u8]) -> Option<usize> {
        let is_valid = self.major() == major && self.argument <= input.len() as u64;
        is_valid.then_some(self.argument as usize)
    }

    /// Takes the content of a string of this major type.
    pub fn content<'a>(self, major: u8, input: &mut &'a [u8]) -> Option<&'a [u8]> {
        input.split_off(..self.length(major, input)?)
    }
}

/// Appends a value. A number is a float, and a bigint is an integer.
pub fn encode(value: &Value, out: &mut Vec<u8>) -> Option<()> {
    write(value, 1, out)
}

/// Appends an array with the values of a row. A number in an integer field is an integer, which
/// saves the host a conversion.
pub fn encode_row(row: &Type, values: &Value, out: &mut Vec<u8>) -> Option<()> {
    let (array, length) = values::as_array(values)?;
    write_head(ARRAY, length as u64, out);
    for index in 0..length {
        let value: Value = array.get(index).ok()?;
        let mut ty = row.members.get(index)?.required();
        if ty.kind == Kind::Option {
            ty = ty.inner();
        }
        match ty.kind {
            Kind::Integer(integer)
                if integer.bytes < 8
                    && let Some(number) = value.as_int() =>
            {
                write_integer(number.into(), out);
            }
            _ => write(&value, 2, out)?,
        }
    }
    Some(())
}

/// Returns the value of an input that has exactly one item.
pub fn decode(ctx: &Ctx, mut input: &[u8]) -> Option<Value> {
    read(ctx, &mut input, 1).filter(|_| input.is_empty())
}

fn write(value: &Value, depth: usize, out: &mut Vec<u8>) -> Option<()> {
    if value.is_string() {
        write_string(TEXT, values::as_text(value)?.as_bytes(), out);
    } else if value.is_big_int() {
        write_integer(values::as_bigint(value)?, out);
    } else if let Some(number) = value.as_number() {
        out.push(FLOAT64);
        out.extend(if number.is_nan() { NAN_BITS } else { number.to_bits() }.to_be_bytes());
    } else if let Some(truth) = value.as_bool() {
        out.push(if truth { TRUE } else { FALSE });
    } else if value.is_null() {
        out.push(NULL);
    } else if let Some((array, length)) = values::as_array(value).filter(|_| depth <= DEPTH_MAX) {
        write_head(ARRAY, length as u64, out);
        for index in 0..length {
            write(&array.get(index).ok()?, depth + 1, out)?;
        }
    } else if let Some(object) = values::as_plain(value).filter(|_| depth <= DEPTH_MAX) {
        let mut fields = object.props::<Key, Value>().collect::<Result<Vec<_>, _>>().ok()?;
        fields.retain(|(_, field)| !field.is_undefined());
        write_head(MAP, fields.len() as u64, out);
        for (key, field) in &fields {
            write(key.to_js_string().ok()?.as_value(), depth, out)?;
            write(field, depth + 1, out)?;
        }
    } else {
        values::with_bytes(value, |bytes| write_string(BYTES, bytes, out))?;
    }
    Some(())
}

fn write_integer(number: i128, out: &mut Vec<u8>) {
    if number >= 0 {
        write_head(UNSIGNED, number as u64, out);
    } else {
        write_head(NEGATIVE, (-1 - number) as u64, out);
    }
}

fn write_string(major: u8, content: &[u8], out: &mut Vec<u8>) {
    write_head(major, content.len() as u64, out);
    out.extend_from_slice(content);
}

fn write_head(major: u8, argument: u64, out: &mut Vec<u8>) {
    let (info, bytes) = match argument {
        ..24 => return out.push(major << 5 | argument as u8),
        24..0x100 => (24, 1),
        0x100..0x1_0000 => (25, 2),
        0x1_0000..0x1_0000_0000 => (26, 4),
        _ => (27, 8),
    };
    out.push(major << 5 | info);
    out.extend_from_slice(&argument.to_be_bytes()[8 - bytes..]);
}

fn read(ctx: &Ctx, input: &mut &[u8], depth: usize) -> Option<Value> {
    let head = Head::take(input)?;
    match (head.major(), head.initial) {
        (UNSIGNED | NEGATIVE, _) => {
            values::bigint(ctx, head.integer().filter(|it| *it >= i64::MIN.into())?).ok()
        }
        (TEXT, _) => values::string(ctx, str::from_utf8(head.content(TEXT, input)?).ok()?).ok(),
        (BYTES, _) => values::bytes(ctx, head.content(BYTES, input)?).ok(),
        (ARRAY, _) if depth <= DEPTH_MAX => {
            let length = head.length(ARRAY, input)?;
            let item = |_| read(ctx, input, depth + 1).ok_or(rquickjs::Error::Unknown);
            values::array(ctx, length, item).ok()
        }
        (MAP, _) if depth <= DEPTH_MAX => {
            let length = head.length(MAP, input)?;
            let object = Object::new(ctx.clone()).ok()?;
            for _ in 0..length {
                let name = read(ctx, input, depth + 1).filter(Value::is_string)?;
                values::define(&object, name, read(ctx, input, depth + 1)?).ok()?;
            }
            // Otherwise a key was repeated.
            (object.len() == length).then(|| object.into_value())
        }
        (_, FALSE | TRUE) => Some(Value::new_bool(ctx.clone(), head.initial == TRUE)),
        (_, NULL) => Some(Value::new_null(ctx.clone())),
        (_, FLOAT64) => Some(values::number(ctx, f64::from_bits(head.argument))),
        _ => None,
    }
}
