//! Builds an Arrow array from values in the stored encoding (`aspen_tables::codec`).
//!
//! Guarantees that the children of a null are null, because some engines read them without checking
//! their parent. Unions and nested dictionaries are avoided for similar reasons. Integers have 64
//! bits, because Polars computes in the width of a column.

use std::collections::HashMap;
use std::sync::Arc;

use arrow_array::{
    ArrayRef, BinaryArray, BooleanArray, Date32Array, Decimal128Array, DictionaryArray,
    FixedSizeBinaryArray, Float32Array, Float64Array, Int32Array, Int64Array, ListArray, MapArray,
    StringArray, StructArray, TimestampMicrosecondArray, UInt64Array,
};
use arrow_buffer::{NullBuffer, OffsetBuffer};
use arrow_schema::{ArrowError, Field};
use aspen_tables::cbor::token::Token;
use aspen_tables::scalar::date_of;
use aspen_tables::types::{Cases, Type};

/// An array with its name and type.
pub type Column = (Field, ArrayRef);

/// The stored encoding of null (RFC 8949, 3.3).
const NULL: &[u8] = &[0xf6];

const UUID_BYTES: i32 = 16;

/// The precision of Arrow's `decimal128`. Polars and DuckDB have no wider decimals.
pub const DECIMAL_DIGITS: u8 = 38;

/// Converts the values of an enum to a dictionary that has its cases in their declared order.
pub fn enum_column(name: &str, cases: &Cases, values: &[&[u8]]) -> Result<Column, ArrowError> {
    let position = |value: &&[u8]| Some(cases.position(text(first(value).0)?)? as i32);
    let positions = Int32Array::from_iter(values.iter().map(position));
    let labels = Arc::new(StringArray::from_iter_values(cases.iter()));
    let array: ArrayRef = Arc::new(DictionaryArray::try_new(positions, labels)?);
    // Polars ignores the order of a dictionary, unless it finds the cases under this name.
    let listed: String = cases.iter().map(|case| format!("{};{case}", case.len())).collect();
    let metadata = HashMap::from([("_PL_ENUM_VALUES2".to_string(), listed)]);
    let field = Field::new(name, array.data_type().clone(), true);
    Ok((field.with_dict_is_ordered(true).with_metadata(metadata), array))
}

/// Converts values of the type `ty`, or nulls. Other bytes may follow each value. `scale` applies
/// to the decimals that have no declared one.
pub fn column(name: &str, ty: &Type, scale: u8, values: &[&[u8]]) -> Result<Column, ArrowError> {
    let array = array(ty.required(), scale, values)?;
    let mut field = Field::new(name, array.data_type().clone(), true);
    if *ty.required() == Type::Uuid {
        let extension = ("ARROW:extension:name".to_string(), "arrow.uuid".to_string());
        field = field.with_metadata(HashMap::from([extension]));
    }
    Ok((field, array))
}

fn array(ty: &Type, scale: u8, values: &[&[u8]]) -> Result<ArrayRef, ArrowError> {
    let tokens = values.iter().map(|value| first(value).0);
    let integers = tokens.clone().map(Token::to_integer);
    let bytes = tokens.clone().map(|it| if let Token::Bytes(it) = it { Some(it) } else { None });
    let floats = tokens.clone().map(|it| if let Token::Float(it) = it { Some(it) } else { None });
    Ok(match ty {
        Type::Bool => {
            let boolean = |it| if let Token::Bool(it) = it { Some(it) } else { None };
            Arc::new(BooleanArray::from_iter(tokens.map(boolean)))
        }
        Type::U64 => Arc::new(UInt64Array::from_iter(integers.map(|it| Some(it? as u64)))),
        Type::U8 | Type::U16 | Type::U32 | Type::S8 | Type::S16 | Type::S32 | Type::S64 => {
            Arc::new(Int64Array::from_iter(integers.map(|it| Some(it? as i64))))
        }
        Type::F32 => Arc::new(Float32Array::from_iter(floats.map(|it| Some(it? as f32)))),
        Type::F64 => Arc::new(Float64Array::from_iter(floats)),
        Type::String | Type::Enum(_) => Arc::new(StringArray::from_iter(tokens.map(text))),
        Type::Bytes => Arc::new(BinaryArray::from_iter(bytes)),
        Type::Decimal(Some((precision, scale))) => decimals(tokens, *precision, *scale)?,
        Type::Decimal(None) => decimals(tokens, DECIMAL_DIGITS, scale)?,
        Type::Date => {
            let days = tokens.map(|token| Some(date_of(text(token)?)?.to_epoch_days()));
            Arc::new(Date32Array::from_iter(days))
        }
        Type::Timestamp => {
            let array = TimestampMicrosecondArray::from_iter(integers.map(|it| Some(it? as i64)));
            Arc::new(array.with_timezone("UTC"))
        }
        Type::Uuid => {
            Arc::new(FixedSizeBinaryArray::try_from_sparse_iter_with_size(bytes, UUID_BYTES)?)
        }
        Type::Option(inner) => array(inner, scale, values)?,
        Type::List(element) => list(element, scale, values)?,
        Type::Flags(_) => list(&Type::String, scale, values)?,
        Type::Map(element) => map(element, scale, values)?,
        Type::Tuple(types) => {
            record(types.iter().enumerate().map(|(at, ty)| (at.to_string(), ty)), scale, values)?
        }
        Type::Record(fields) => {
            record(fields.iter().map(|(name, ty)| (name.clone(), ty)), scale, values)?
        }
        Type::Variant(cases) => {
            let payloads = cases.iter().filter_map(|(case, ty)| Some((&**case, ty.as_ref()?)));
            variant(payloads, scale, values)?
        }
    })
}

fn decimals<'a>(
    tokens: impl Iterator<Item = Token<'a>>,
    precision: u8,
    scale: u8,
) -> Result<ArrayRef, ArrowError> {
    let mut mantissas = vec![];
    for token in tokens {
        let Token::Decimal(number) = token else {
            mantissas.push(None);
            continue;
        };
        // Trailing zeros do not count toward the scale that a survey has chosen.
        let number = if number.scale() > scale.into() { number.normalize() } else { number };
        let mantissa = u32::from(scale)
            .checked_sub(number.scale())
            .and_then(|zeros| number.mantissa().checked_mul(10_i128.pow(zeros)))
            .filter(|mantissa| mantissa.unsigned_abs() < 10_u128.pow(precision.into()));
        if mantissa.is_none() {
            return Err(ArrowError::CastError(format!(
                "{number} has been written since the scale {scale} was chosen; select again"
            )));
        }
        mantissas.push(mantissa);
    }
    Ok(Arc::new(Decimal128Array::from(mantissas).with_precision_and_scale(precision, scale as i8)?))
}

fn list(element: &Type, scale: u8, values: &[&[u8]]) -> Result<ArrayRef, ArrowError> {
    let (offsets, [elements]) = elements([element], values);
    let (field, elements) = column("item", element, scale, &elements)?;
    Ok(Arc::new(ListArray::try_new(field.into(), offsets, elements, nulls(values))?))
}

fn map(element: &Type, scale: u8, values: &[&[u8]]) -> Result<ArrayRef, ArrowError> {
    let (offsets, [keys, elements]) = elements([&Type::String, element], values);
    let (key, names) = column("key", &Type::String, scale, &keys)?;
    let columns =
        vec![(key.with_nullable(false), names), column("value", element, scale, &elements)?];
    let entries = structure(columns, None, keys.len())?;
    let field = Field::new_struct("entries", entries.fields().clone(), false);
    Ok(Arc::new(MapArray::try_new(field.into(), offsets, entries, nulls(values), false)?))
}

/// Splits arrays or maps, each of whose elements has one value of each of the types.
fn elements<'a, const N: usize>(
    types: [&Type; N],
    values: &[&'a [u8]],
) -> (OffsetBuffer<i32>, [Vec<&'a [u8]>; N]) {
    let mut parts = types.map(|_| vec![]);
    let split = |value: &&'a [u8]| {
        let (Token::Array(length) | Token::Map(length), mut rest) = first(value) else { return 0 };
        for _ in 0..length {
            parts.iter_mut().zip(types).for_each(|(part, ty)| part.push(take(ty, &mut rest)));
        }
        length
    };
    (OffsetBuffer::from_lengths(values.iter().map(split)), parts)
}

fn record<'a>(
    fields: impl Iterator<Item = (String, &'a Type)>,
    scale: u8,
    values: &[&[u8]],
) -> Result<ArrayRef, ArrowError> {
    let mut rests =
        Vec::from_iter(values.iter().map(|it| (!it.starts_with(NULL)).then(|| first(it).1)));
    let next = |(name, ty): (String, &Type)| {
        let fields = rests.iter_mut().map(|rest| rest.as_mut().map_or(NULL, |it| take(ty, it)));
        column(&name, ty, scale, &Vec::from_iter(fields))
    };
    let columns = fields.map(next).collect::<Result<_, _>>()?;
    Ok(Arc::new(structure(columns, nulls(values), values.len())?))
}

/// Returns a struct with the name of the case, and a field for each payload.
fn variant<'a>(
    payloads: impl Iterator<Item = (&'a str, &'a Type)> + Clone,
    scale: u8,
    values: &[&[u8]],
) -> Result<ArrayRef, ArrowError> {
    let cases = values.iter().map(|value| match first(value) {
        (Token::Map(_), rest) => rest,
        _ => *value,
    });
    let cases = Vec::from_iter(cases);
    let mut name = "case".to_string();
    while payloads.clone().any(|(case, _)| case == name) {
        name.push('_');
    }
    let mut columns = vec![column(&name, &Type::String, scale, &cases)?];
    for (case, ty) in payloads {
        let payloads = cases.iter().map(|it| match first(it) {
            (Token::Text(name), payload) if name == case => payload,
            _ => NULL,
        });
        columns.push(column(case, ty, scale, &Vec::from_iter(payloads))?);
    }
    Ok(Arc::new(structure(columns, nulls(values), values.len())?))
}

fn structure(
    columns: Vec<Column>,
    nulls: Option<NullBuffer>,
    length: usize,
) -> Result<StructArray, ArrowError> {
    let (fields, arrays): (Vec<_>, Vec<_>) = columns.into_iter().unzip();
    StructArray::try_new_with_length(fields.into(), arrays, nulls, length)
}

fn nulls(values: &[&[u8]]) -> Option<NullBuffer> {
    Some(values.iter().map(|value| !value.starts_with(NULL)).collect())
}

fn text(token: Token<'_>) -> Option<&str> {
    if let Token::Text(text) = token { Some(text) } else { None }
}

/// Returns the first token of a value, and the bytes after it.
fn first(mut value: &[u8]) -> (Token<'_>, &[u8]) {
    (Token::read(&mut value).expect("decoding the row has checked its values"), value)
}

/// Takes one value off `rest`.
fn take<'a>(ty: &Type, rest: &mut &'a [u8]) -> &'a [u8] {
    let value = *rest;
    ty.skip(rest).expect("decoding the row has checked its values");
    &value[..value.len() - rest.len()]
}
