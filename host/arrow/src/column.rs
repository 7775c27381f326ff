//! Builds an Arrow array from values in the stored encoding (`aspen_tables::codec`).
//!
//! Guarantees that the children of a null are null, because some engines read them without checking
//! their parent. Unions and dictionaries are avoided for similar reasons. Integers have 64 bits,
//! because Polars computes in the width of a column.

use std::collections::HashMap;
use std::sync::Arc;

use arrow_array::{
    ArrayRef, BinaryArray, BooleanArray, Date32Array, Decimal128Array, FixedSizeBinaryArray,
    Float64Array, Int64Array, ListArray, MapArray, StringArray, StructArray,
    TimestampMicrosecondArray, UInt64Array,
};
use arrow_buffer::{NullBuffer, OffsetBuffer};
use arrow_schema::{ArrowError, Field};
use aspen_tables::cbor::token::Token;
use aspen_tables::scalar::date_of;
use aspen_tables::types::Type;

/// An array with its name and type.
pub type Column = (Field, ArrayRef);

/// The stored encoding of null (RFC 8949, 3.3).
const NULL: &[u8] = &[0xf6];

const UUID_BYTES: i32 = 16;

/// Converts values of the type `ty`, or nulls. Other bytes may follow each value.
pub fn column(name: &str, ty: &Type, values: &[&[u8]]) -> Result<Column, ArrowError> {
    let array = array(ty.required(), values)?;
    let mut field = Field::new(name, array.data_type().clone(), true);
    if *ty.required() == Type::Uuid {
        let extension = ("ARROW:extension:name".to_string(), "arrow.uuid".to_string());
        field = field.with_metadata(HashMap::from([extension]));
    }
    Ok((field, array))
}

fn array(ty: &Type, values: &[&[u8]]) -> Result<ArrayRef, ArrowError> {
    let tokens = values.iter().map(|value| first(value).0);
    let integers = tokens.clone().map(Token::to_integer);
    let bytes = tokens.clone().map(|it| if let Token::Bytes(it) = it { Some(it) } else { None });
    let decimals =
        tokens.clone().map(|it| if let Token::Decimal(it) = it { Some(it) } else { None });
    Ok(match ty {
        Type::Bool => {
            let boolean = |it| if let Token::Bool(it) = it { Some(it) } else { None };
            Arc::new(BooleanArray::from_iter(tokens.map(boolean)))
        }
        Type::U64 => Arc::new(UInt64Array::from_iter(integers.map(|it| Some(it? as u64)))),
        Type::U8 | Type::U16 | Type::U32 | Type::S8 | Type::S16 | Type::S32 | Type::S64 => {
            Arc::new(Int64Array::from_iter(integers.map(|it| Some(it? as i64))))
        }
        Type::F32 | Type::F64 => {
            let float = |it| if let Token::Float(it) = it { Some(it) } else { None };
            Arc::new(Float64Array::from_iter(tokens.map(float)))
        }
        Type::String | Type::Enum(_) => Arc::new(StringArray::from_iter(tokens.map(text))),
        Type::Bytes => Arc::new(BinaryArray::from_iter(bytes)),
        Type::Decimal(Some((precision, scale))) => {
            let array = Decimal128Array::from_iter(decimals.map(|it| Some(it?.mantissa())));
            Arc::new(array.with_precision_and_scale(*precision, *scale as i8)?)
        }
        // No one scale fits all values.
        Type::Decimal(None) => {
            Arc::new(StringArray::from_iter(decimals.map(|it| Some(it?.to_string()))))
        }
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
        Type::Option(inner) => array(inner, values)?,
        Type::List(element) => list(element, values)?,
        Type::Flags(_) => list(&Type::String, values)?,
        Type::Map(element) => map(element, values)?,
        Type::Tuple(types) => {
            record(types.iter().enumerate().map(|(at, ty)| (at.to_string(), ty)), values)?
        }
        Type::Record(fields) => record(fields.iter().map(|(name, ty)| (name.clone(), ty)), values)?,
        Type::Variant(cases) => {
            let payloads = cases.iter().filter_map(|(case, ty)| Some((&**case, ty.as_ref()?)));
            variant(payloads, values)?
        }
    })
}

fn list(element: &Type, values: &[&[u8]]) -> Result<ArrayRef, ArrowError> {
    let (offsets, [elements]) = elements([element], values);
    let (field, elements) = column("item", element, &elements)?;
    Ok(Arc::new(ListArray::try_new(field.into(), offsets, elements, nulls(values))?))
}

fn map(element: &Type, values: &[&[u8]]) -> Result<ArrayRef, ArrowError> {
    let (offsets, [keys, elements]) = elements([&Type::String, element], values);
    let (key, names) = column("key", &Type::String, &keys)?;
    let columns = vec![(key.with_nullable(false), names), column("value", element, &elements)?];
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
    values: &[&[u8]],
) -> Result<ArrayRef, ArrowError> {
    let mut rests =
        Vec::from_iter(values.iter().map(|it| (!it.starts_with(NULL)).then(|| first(it).1)));
    let next = |(name, ty): (String, &Type)| {
        let fields = rests.iter_mut().map(|rest| rest.as_mut().map_or(NULL, |it| take(ty, it)));
        column(&name, ty, &Vec::from_iter(fields))
    };
    let columns = fields.map(next).collect::<Result<_, _>>()?;
    Ok(Arc::new(structure(columns, nulls(values), values.len())?))
}

/// Returns a struct with the name of the case, and a field for each payload.
fn variant<'a>(
    payloads: impl Iterator<Item = (&'a str, &'a Type)> + Clone,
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
    let mut columns = vec![column(&name, &Type::String, &cases)?];
    for (case, ty) in payloads {
        let payloads = cases.iter().map(|it| match first(it) {
            (Token::Text(name), payload) if name == case => payload,
            _ => NULL,
        });
        columns.push(column(case, ty, &Vec::from_iter(payloads))?);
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
