//! [`Table`]: the columns of a table or of the plain keys, and the conversion of their values.

use std::sync::Arc;

use aspen::failure::Failure;
use aspen_client::tables::{Descriptor, FieldValue, Type as FieldType};
use aspen_client::{Item, KeyRange, LeaseId, Snapshot};
use aspen_core::limits::KEY_BYTES_MAX;
use aspen_tables::cbor::token::Token;
use aspen_tables::row::read_fields;
use aspen_tables::scalar::{Uuid, date_of, from_micros, parse_decimal};
use datafusion::arrow::array::{RecordBatch, RecordBatchOptions};
use datafusion::arrow::datatypes::{Field, Schema, SchemaRef};

use crate::error::{Result, failed};
use crate::value::datum::{Builder, Datum};
use crate::value::numeric::Numeric;
use crate::value::time::{calendar, midnight};
use crate::value::types::Type;

/// The name of the table of plain keys. No other name starts with an underscore.
pub const KEYS: &str = "_keys";

/// The stored encoding of null (RFC 8949, 3.3).
const NULL: u8 = 0xf6;

const KEY_COLUMNS: [(&str, Type); 8] = [
    ("key", Type::Text),
    ("value", Type::Text),
    ("version", Type::BigInt),
    ("create_revision", Type::BigInt),
    ("mod_revision", Type::BigInt),
    ("lease", Type::Text),
    ("key_bytes", Type::Bytea),
    ("value_bytes", Type::Bytea),
];

/// Something that a statement reads.
#[derive(Debug)]
pub struct Table {
    /// `None` for the plain keys.
    pub descriptor: Option<Arc<Descriptor>>,
    pub columns: Vec<(String, Type)>,
}

impl Table {
    pub fn new(descriptor: Arc<Descriptor>) -> Table {
        let fields = descriptor.fields.iter();
        let columns = fields.map(|field| (field.name.clone(), Type::of_field(&field.ty))).collect();
        Table { descriptor: Some(descriptor), columns }
    }

    pub fn keys() -> Table {
        Table { descriptor: None, columns: KEY_COLUMNS.map(|(name, ty)| (name.into(), ty)).into() }
    }

    pub fn name(&self) -> &str {
        self.descriptor.as_ref().map_or(KEYS, |table| &table.name)
    }

    /// Returns the keys that a snapshot must cover.
    pub fn range(&self) -> KeyRange {
        match &self.descriptor {
            Some(table) => Snapshot::table_range(&table.name),
            None => KeyRange::all(),
        }
    }

    pub fn schema(&self) -> SchemaRef {
        let mut fields = vec![];
        for (at, (name, ty)) in self.columns.iter().enumerate() {
            let is_required = self
                .descriptor
                .as_ref()
                .is_some_and(|table| !matches!(table.fields[at].ty, FieldType::Option(_)));
            fields.push(Field::new(name, ty.arrow(), !is_required));
        }
        Arc::new(Schema::new(fields))
    }

    /// Returns the position of the field that an index or a key names.
    pub fn position(&self, name: &str) -> Option<usize> {
        let fields = &self.descriptor.as_ref()?.fields;
        fields.iter().position(|field| field.names().any(|other| other == name))
    }

    /// Converts rows to a batch with the columns at the positions `projection`.
    pub fn batch(
        &self,
        items: &[Item],
        projection: &[usize],
        schema: SchemaRef,
    ) -> Result<RecordBatch> {
        let mut builders = Vec::from_iter(self.columns.iter().map(|_| None));
        for at in projection {
            builders[*at] = Some(Builder::new(&self.columns[*at].1, items.len()));
        }
        let fields = mask(projection);
        let mut count = 0;
        for item in items {
            let Some(table) = &self.descriptor else {
                for (at, builder) in builders.iter_mut().enumerate() {
                    builder.as_mut().map(|it| it.push(&key_column(item, at))).transpose()?;
                }
                count += 1;
                continue;
            };
            let mut rows = item.record.value.as_bytes();
            loop {
                let read = read_fields(table, &mut rows, fields, |at, encoded| {
                    let ty = &self.columns[at].1;
                    let builder = builders[at].as_mut();
                    builder.and_then(|it| decode(&table.fields[at].ty, ty, encoded, it)).is_some()
                });
                read.map_err(|error| {
                    let remedy = format!("run `aspen table check {}`", table.name);
                    failed(Failure::other(format!("near {}: {error}; {remedy}", item.key)))
                })?;
                count += 1;
                if rows.is_empty() {
                    break;
                }
            }
        }
        let arrays = projection.iter().filter_map(|at| builders[*at].take()).map(Builder::finish);
        let options = RecordBatchOptions::new().with_row_count(Some(count));
        Ok(RecordBatch::try_new_with_options(schema, arrays.collect(), &options)?)
    }

    /// Converts a value of a column to that of its field.
    pub fn field_value(&self, column: usize, datum: &Datum) -> Conversion {
        let Some(table) = &self.descriptor else {
            return match datum {
                Datum::Text(text) if text.len() > KEY_BYTES_MAX => Conversion::Impossible,
                Datum::Text(text) => Conversion::Value(FieldValue::Bytes(text.clone().into())),
                _ => Conversion::Unknown,
            };
        };
        let ty = table.fields[column].ty.required();
        let value = match (datum, ty) {
            (Datum::Null, _) => return Conversion::Impossible,
            (&Datum::Boolean(value), _) => Some(value.into()),
            (&Datum::Integer(position), FieldType::Enum(cases)) => {
                cases.iter().nth(position as usize).map(|case| case.as_str().into())
            }
            (&Datum::Integer(micros), FieldType::Timestamp) => from_micros(micros).map(Into::into),
            // A date compares as its midnight. As a bound, this keeps at least the same rows.
            (&Datum::Integer(micros), FieldType::Date) => Some(calendar(micros).date().into()),
            (&Datum::Integer(number), _) => Some(number.into()),
            (Datum::Numeric(number), FieldType::Decimal(_)) => {
                parse_decimal(&number.trimmed().to_string()).ok().map(Into::into)
            }
            (Datum::Numeric(Numeric { digits, scale: 0 }), _) => digits.to_i128().map(Into::into),
            // A field may have either zero.
            (&Datum::Float(number), _) if number.is_normal() && (number as f32).is_normal() => {
                Some(number.into())
            }
            (Datum::Text(text), FieldType::String) => Some(text.as_str().into()),
            (Datum::Bytes(bytes), FieldType::Uuid) => Uuid::from_slice(bytes).ok().map(Into::into),
            (Datum::Bytes(bytes), _) => Some(FieldValue::Bytes(bytes.clone())),
            _ => return Conversion::Unknown,
        };
        match value {
            Some(mut value) => match ty.conform(&mut value) {
                Ok(()) => Conversion::Value(value),
                Err(_) => Conversion::Impossible,
            },
            None => Conversion::Impossible,
        }
    }
}

/// What a value that a column is compared with means for its field.
pub enum Conversion {
    Value(FieldValue),
    /// No row has this value.
    Impossible,
    /// The value cannot narrow a scan.
    Unknown,
}

/// Returns a bit for each position.
pub fn mask(positions: &[usize]) -> u64 {
    positions.iter().fold(0, |mask, at| mask | 1 << at)
}

fn key_column(Item { key, record }: &Item, column: usize) -> Datum {
    let value = record.value.as_bytes();
    match KEY_COLUMNS[column].0 {
        "key" => str::from_utf8(key.as_bytes()).ok().into(),
        "value" => str::from_utf8(value).ok().into(),
        "version" => (record.version.get() as i64).into(),
        "create_revision" => (record.create_revision.get() as i64).into(),
        "mod_revision" => (record.mod_revision.get() as i64).into(),
        "lease" => (record.lease != LeaseId::NONE).then(|| record.lease.to_string()).into(),
        "key_bytes" => key.as_bytes().to_vec().into(),
        _ => value.to_vec().into(),
    }
}

/// Appends a stored value to its column. Returns `None` unless it has the type of its field.
#[inline]
fn decode(field: &FieldType, ty: &Type, mut encoded: &[u8], column: &mut Builder) -> Option<()> {
    let datum = match (ty, encoded) {
        (_, [NULL]) => matches!(field, FieldType::Option(_)).then_some(Datum::Null)?,
        // Most text is short, so copying it twice would double its cost.
        (Type::Text, _) => match Token::read(&mut encoded).ok()? {
            Token::Text(text) => return column.push_text(text).ok(),
            _ => return None,
        },
        (Type::Json, _) => {
            let mut value = field.take(&mut encoded).ok()?;
            field.shorten_floats(&mut value);
            value.to_string().into()
        }
        _ => take(ty, &mut encoded)?,
    };
    column.push(&datum).ok()
}

#[inline]
fn take(ty: &Type, encoded: &mut &[u8]) -> Option<Datum> {
    Some(match (Token::read(encoded).ok()?, ty) {
        (Token::Null, _) => Datum::Null,
        (Token::Bool(value), Type::Boolean) => value.into(),
        (Token::Float(number), Type::Real | Type::Double) => number.into(),
        (Token::Decimal(number), Type::Numeric(_)) => {
            Numeric::new(number.mantissa(), number.scale() as u8).into()
        }
        (Token::Bytes(bytes), Type::Bytea | Type::Uuid) => bytes.to_vec().into(),
        (Token::Text(text), Type::Date) => midnight(date_of(text)?).into(),
        (Token::Text(text), Type::Enum(cases)) => cases.position(text)?.into(),
        (Token::Text(text), Type::Text) => text.into(),
        (Token::Array(length), Type::Array(element)) => {
            Datum::Array((0..length).map(|_| take(element, encoded)).collect::<Option<_>>()?)
        }
        (token, Type::Numeric(0)) => Numeric::new(token.to_integer()?, 0).into(),
        (token, Type::Integer | Type::BigInt | Type::TimestampTz) => {
            i64::try_from(token.to_integer()?).ok()?.into()
        }
        _ => return None,
    })
}
