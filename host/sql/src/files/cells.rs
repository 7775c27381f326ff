//! Converts a value of an Arrow array to the text that a CSV file would have for it.
//!
//! An import then applies the same rules to all formats. Guarantees that no digit is lost.

use std::collections::HashSet;

use aspen_client::tables::{FieldValue, Type};
use aspen_tables::scalar::Uuid;
use data_encoding::HEXLOWER;
use datafusion::arrow::array::{Array, AsArray, make_array};
use datafusion::arrow::datatypes::{DataType, Float32Type, Float64Type};
use datafusion::arrow::error::ArrowError;
use datafusion::arrow::util::display::{ArrayFormatter, FormatOptions};
use datafusion::common::ScalarValue;

/// Returns the text of a value for a field of the type `ty`, or `None` for null.
pub fn cell(array: &dyn Array, row: usize, ty: &Type) -> Result<Option<String>, ArrowError> {
    Ok(match value(array, row, ty)? {
        FieldValue::Null => None,
        // The text of a variant is JSON, even for a case without a payload.
        FieldValue::Text(text) if !(array.data_type().is_nested() && is_variant(ty)) => Some(text),
        number @ FieldValue::Float(_) => Some(number.to_string().trim_matches('"').into()),
        other => Some(other.to_string()),
    })
}

/// Formats a value as Arrow does. By default, Arrow would return an error message as the text.
fn display(array: &dyn Array, row: usize) -> Result<String, ArrowError> {
    let options = FormatOptions::new().with_display_error(false);
    ArrayFormatter::try_new(array, &options)?.value(row).try_to_string()
}

fn is_variant(ty: &Type) -> bool {
    matches!(ty.required(), Type::Variant(_))
}

fn value(array: &dyn Array, row: usize, ty: &Type) -> Result<FieldValue, ArrowError> {
    if array.is_null(row) || *array.data_type() == DataType::Null {
        return Ok(FieldValue::Null);
    }
    let ty = ty.required();
    let text = || display(array, row);
    Ok(match array.data_type() {
        _ if let Some(dictionary) = array.as_any_dictionary_opt() => {
            let key = display(dictionary.keys(), row)?;
            value(dictionary.values(), key.parse().unwrap_or_default(), ty)?
        }
        DataType::Boolean => array.as_boolean().value(row).into(),
        integer if integer.is_integer() => FieldValue::Integer(text()?.parse().unwrap_or_default()),
        DataType::Float32 => {
            let mut number = array.as_primitive::<Float32Type>().value(row).into();
            if *ty != Type::F64 {
                Type::F32.shorten_floats(&mut number);
            }
            number
        }
        DataType::Float64 => array.as_primitive::<Float64Type>().value(row).into(),
        decimal if decimal.is_decimal() => {
            let text = text()?;
            // The zeros only pad the value to the scale of its column.
            let is_padded = text.contains('.') && *ty != Type::String;
            if is_padded { text.trim_end_matches('0').trim_end_matches('.') } else { &text }.into()
        }
        DataType::Binary
        | DataType::LargeBinary
        | DataType::BinaryView
        | DataType::FixedSizeBinary(_) => binary(array, row, ty)?,
        DataType::Timestamp(unit, Some(_)) => {
            // The value is in UTC. The offset of its zone may have seconds, which the text omits.
            let in_utc = DataType::Timestamp(*unit, Some("+00:00".into()));
            let data = array.slice(row, 1).into_data().into_builder().data_type(in_utc).build()?;
            display(&make_array(data), 0)?.into()
        }
        DataType::List(_) => list(&array.as_list::<i32>().value(row), ty)?,
        DataType::LargeList(_) => list(&array.as_list::<i64>().value(row), ty)?,
        DataType::FixedSizeList(..) => list(&array.as_fixed_size_list().value(row), ty)?,
        DataType::Map(..) => {
            let entries = array.as_map().value(row);
            let element = if let Type::Map(element) = ty { element } else { ty };
            let mut members = vec![];
            for at in 0..entries.len() {
                let name = display(entries.column(0), at)?;
                members.push((name, value(entries.column(1), at, element)?));
            }
            if HashSet::<&String>::from_iter(members.iter().map(|it| &it.0)).len() < members.len() {
                return Err(ArrowError::ParseError("a map has a key twice".into()));
            }
            FieldValue::Map(members)
        }
        DataType::Struct(_) => structure(array, row, ty)?,
        other if other.is_nested() => {
            return Err(ArrowError::NotYetImplemented(format!("a column of the type {other}")));
        }
        _ => text()?.into(),
    })
}

fn binary(array: &dyn Array, row: usize, ty: &Type) -> Result<FieldValue, ArrowError> {
    let bytes = match ScalarValue::try_from_array(array, row)? {
        ScalarValue::Binary(bytes)
        | ScalarValue::LargeBinary(bytes)
        | ScalarValue::BinaryView(bytes)
        | ScalarValue::FixedSizeBinary(_, bytes) => bytes.unwrap_or_default(),
        _ => vec![],
    };
    let is_fixed = matches!(array.data_type(), DataType::FixedSizeBinary(_));
    Ok(match Uuid::from_slice(&bytes) {
        _ if *ty == Type::Bytes => HEXLOWER.encode(&bytes).into(),
        Ok(id) if is_fixed || *ty == Type::Uuid => id.to_string().into(),
        // Some writers do not mark their text as such.
        _ => str::from_utf8(&bytes)?.into(),
    })
}

fn list(items: &dyn Array, ty: &Type) -> Result<FieldValue, ArrowError> {
    let values = (0..items.len()).map(|at| value(items, at, ty.element()));
    Ok(FieldValue::List(values.collect::<Result<_, _>>()?))
}

/// Converts a struct to a record, a tuple or a variant, as `aspen-arrow` represents them.
fn structure(array: &dyn Array, row: usize, ty: &Type) -> Result<FieldValue, ArrowError> {
    let array = array.as_struct();
    let mut members = vec![];
    for (at, (name, column)) in array.column_names().into_iter().zip(array.columns()).enumerate() {
        let member = match ty {
            Type::Record(fields) => fields.get(name),
            Type::Tuple(types) => types.get(at),
            Type::Variant(cases) => cases.get(name).and_then(Option::as_ref),
            _ => Some(ty.element()),
        };
        members.push((name.to_string(), value(column, row, member.unwrap_or(&Type::String))?));
    }
    Ok(match (ty, members.first()) {
        (Type::Tuple(_), _) => FieldValue::List(members.into_iter().map(|it| it.1).collect()),
        (Type::Variant(_), Some((_, FieldValue::Text(case)))) => {
            match members[1..].iter().find(|(name, _)| name == case) {
                Some(payload) => FieldValue::Map(vec![payload.clone()]),
                None => case.as_str().into(),
            }
        }
        _ => FieldValue::Map(members),
    })
}
