//! [`Output`]: the columns of a result, and its encoding as rows.
//!
//! A list has one row per element, and an optional record has at most one. Any other value is one
//! row. The fields of a record, or the parts of a tuple, are the columns. Fields are found by name,
//! so a prepared statement keeps its columns if a deployment adds a field.

use std::fmt::Write;

use aspen_core::function::Type;
use aspen_core::val::Val;
use aspen_tables::scalar::{Date, Timestamp};
use bytes::{BufMut, BytesMut};
use chrono::{Datelike, NaiveTime, Timelike};
use data_encoding::HEXLOWER;
use pgwire::messages::data::{DataRow, FieldDescription, RowDescription};

use crate::datum::{DAY_MICROS, EPOCH_MICROS};
use crate::error::{Result, SqlError};
use crate::json;
use crate::number::{encode_numeric, float_text};
use crate::types::{PgType, sql_name};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Output {
    pub cardinality: Cardinality,
    pub columns: Vec<Column>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cardinality {
    One,
    AtMostOne,
    Many,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    pub name: String,
    pub source: Source,
    pub ty: PgType,
}

/// The part of a row's value that a column shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    Whole,
    /// A field of a record, by its name in WIT.
    Field(String),
    /// A part of a tuple.
    Part(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Text = 0,
    Binary = 1,
}

/// The formats of parameters or columns: none for text, one for all, or one for each.
#[derive(Clone, Debug, Default)]
pub struct Formats(Vec<Format>);

impl Formats {
    pub fn new(codes: &[i16], count: usize) -> Result<Formats> {
        if codes.len() > 1 && codes.len() != count {
            let message = format!("bind message has {} formats for {count} values", codes.len());
            return Err(SqlError::protocol(message));
        }
        let mut formats = vec![];
        for code in codes {
            formats.push(match code {
                0 => Format::Text,
                1 => Format::Binary,
                _ => return Err(SqlError::protocol(format!("unsupported format code: {code}"))),
            });
        }
        Ok(Formats(formats))
    }

    pub fn get(&self, index: usize) -> Format {
        self.0.get(index).or(self.0.first()).copied().unwrap_or(Format::Text)
    }
}

impl Output {
    /// Returns the output of a function with this result, or `None` if it returns no value.
    pub fn of(function: &str, result: Option<&Type>) -> Option<Output> {
        // The error of a `result` becomes an error of the statement.
        let value = match result? {
            Type::Result(ok, _) => ok.as_deref()?,
            other => other,
        };
        let (cardinality, row) = match value {
            Type::List(element) if !value.is_bytes() => (Cardinality::Many, &**element),
            Type::Option(inner) if matches!(**inner, Type::Record(_) | Type::Tuple(_)) => {
                (Cardinality::AtMostOne, &**inner)
            }
            _ => (Cardinality::One, value),
        };

        let mut columns = vec![];
        match row {
            Type::Record(fields) => {
                for field in fields {
                    let source = Source::Field(field.name.clone());
                    columns.push(Column::new(sql_name(&field.name), source, &field.ty));
                }
            }
            Type::Tuple(parts) => {
                for (index, ty) in parts.iter().enumerate() {
                    let name = format!("column{}", index + 1);
                    columns.push(Column::new(name, Source::Part(index), ty));
                }
            }
            _ => columns.push(Column::new(sql_name(function), Source::Whole, row)),
        }
        Some(Output { cardinality, columns })
    }

    /// Returns true if a result of `other` has all the columns of this output.
    pub fn is_part_of(&self, other: &Output) -> bool {
        let exists = |wanted: &Column| {
            let mut columns = other.columns.iter();
            columns.any(|column| column.source == wanted.source && column.ty == wanted.ty)
        };
        self.cardinality == other.cardinality && self.columns.iter().all(exists)
    }

    pub fn description(&self, formats: &Formats) -> RowDescription {
        let mut fields = vec![];
        for (index, Column { name, ty, .. }) in self.columns.iter().enumerate() {
            let format = formats.get(index) as i16;
            // The zeros state that the column belongs to no table.
            let name = name.clone();
            fields.push(FieldDescription::new(
                name,
                0,
                0,
                ty.oid(),
                ty.size(),
                ty.modifier(),
                format,
            ));
        }
        RowDescription::new(fields)
    }

    /// Encodes a result. Returns `None` if it does not have these columns.
    pub fn rows(&self, result: &Val, formats: &Formats) -> Option<Vec<DataRow>> {
        let values = match (self.cardinality, result) {
            (Cardinality::One, _) => std::slice::from_ref(result),
            (Cardinality::AtMostOne, Val::Option(None)) => &[],
            (Cardinality::AtMostOne, Val::Option(Some(value))) => std::slice::from_ref(&**value),
            (Cardinality::Many, Val::List(values)) => values,
            _ => return None,
        };
        values.iter().map(|value| self.row(value, formats)).collect()
    }

    /// Gives each record of a result a null for every column that it has no field for.
    pub fn add_missing_fields(&self, result: &mut Val) {
        let records = match result {
            Val::List(values) => values.as_mut_slice(),
            Val::Option(Some(value)) => std::slice::from_mut(&mut **value),
            value => std::slice::from_mut(value),
        };
        for record in records {
            let Val::Record(fields) = record else { continue };
            for column in &self.columns {
                if let Source::Field(wanted) = &column.source
                    && fields.iter().all(|(name, _)| name != wanted)
                {
                    fields.push((wanted.clone(), Val::Option(None)));
                }
            }
        }
    }

    fn row(&self, value: &Val, formats: &Formats) -> Option<DataRow> {
        let mut data = BytesMut::new();
        for (index, column) in self.columns.iter().enumerate() {
            let cell = match column.source.find(value, index)? {
                Val::Option(None) => {
                    data.put_i32(-1);
                    continue;
                }
                Val::Option(Some(inner)) if !matches!(**inner, Val::Option(_)) => inner,
                cell => cell,
            };

            // The length precedes the value, but is known only afterward.
            let start = data.len() + 4;
            data.put_i32(0);
            encode(cell, column.ty, formats.get(index), &mut data)?;
            let length = i32::try_from(data.len() - start).ok()?;
            data[start - 4..start].copy_from_slice(&length.to_be_bytes());
        }
        Some(DataRow::new(data, self.columns.len().try_into().ok()?))
    }
}

impl Column {
    fn new(name: String, source: Source, ty: &Type) -> Column {
        Column { name, source, ty: PgType::of(ty) }
    }
}

impl Source {
    /// Returns this part of a row. A field is usually at the position of its column.
    fn find<'a>(&self, row: &'a Val, position: usize) -> Option<&'a Val> {
        match (self, row) {
            (Source::Whole, _) => Some(row),
            (Source::Part(index), Val::Tuple(parts)) => parts.get(*index),
            (Source::Field(wanted), Val::Record(fields)) => {
                let mut candidates = fields.get(position).into_iter().chain(fields);
                candidates.find(|(name, _)| name == wanted).map(|(_, val)| val)
            }
            _ => None,
        }
    }
}

/// Appends a value that is not null. Returns `None` if it does not have the type.
fn encode(val: &Val, ty: PgType, format: Format, output: &mut BytesMut) -> Option<()> {
    match (val, ty) {
        (_, PgType::Json) => output.put_slice(json::text(val).as_bytes()),
        (Val::String(text) | Val::Enum(text), PgType::Text) => output.put_slice(text.as_bytes()),
        (Val::Char(letter), PgType::Text) => output.write_char(*letter).ok()?,
        _ if format == Format::Binary => encode_binary(val, ty, output)?,
        _ => encode_text(val, ty, output)?,
    }
    Some(())
}

fn encode_binary(val: &Val, ty: PgType, output: &mut BytesMut) -> Option<()> {
    match (val, ty) {
        (Val::Bool(truth), PgType::Bool) => output.put_u8((*truth).into()),
        (_, PgType::Int2) => output.put_i16(integer(val)?.try_into().ok()?),
        (_, PgType::Int4) => output.put_i32(integer(val)?.try_into().ok()?),
        (_, PgType::Int8) => output.put_i64(integer(val)?.try_into().ok()?),
        (_, PgType::Numeric20) => encode_numeric(integer(val)?, 0, output),
        (Val::Decimal(number), PgType::Numeric) => {
            encode_numeric(number.mantissa(), number.scale(), output);
        }
        (Val::F32(bits), PgType::Float4) => output.put_u32(*bits),
        (Val::F64(bits), PgType::Float8) => output.put_u64(*bits),
        (Val::Bytes(bytes), PgType::Bytea) => output.put_slice(bytes),
        (Val::Date(date), PgType::Date) => {
            let midnight = date.and_time(NaiveTime::MIN).and_utc().timestamp_micros();
            output.put_i32(((midnight - EPOCH_MICROS) / DAY_MICROS).try_into().ok()?);
        }
        (Val::Timestamp(time), PgType::TimestampTz) => {
            output.put_i64(time.timestamp_micros() - EPOCH_MICROS);
        }
        (Val::Uuid(id), PgType::Uuid) => output.put_slice(id.as_bytes()),
        _ => return None,
    }
    Some(())
}

fn encode_text(val: &Val, ty: PgType, output: &mut BytesMut) -> Option<()> {
    let written = match (val, ty) {
        (Val::Bool(truth), PgType::Bool) => output.write_str(if *truth { "t" } else { "f" }),
        (_, PgType::Int2 | PgType::Int4 | PgType::Int8 | PgType::Numeric20) => {
            write!(output, "{}", integer(val)?)
        }
        (Val::Decimal(number), PgType::Numeric) => write!(output, "{number}"),
        (Val::F32(bits), PgType::Float4) => output.write_str(&float_text(f32::from_bits(*bits))),
        (Val::F64(bits), PgType::Float8) => output.write_str(&float_text(f64::from_bits(*bits))),
        (Val::Bytes(bytes), PgType::Bytea) => write!(output, "\\x{}", HEXLOWER.encode(bytes)),
        (Val::Date(date), PgType::Date) => output.write_str(&date_text(*date)),
        (Val::Timestamp(time), PgType::TimestampTz) => output.write_str(&timestamp_text(*time)),
        (Val::Uuid(id), PgType::Uuid) => write!(output, "{id}"),
        _ => return None,
    };
    written.ok()
}

fn integer(val: &Val) -> Option<i128> {
    Some(match *val {
        Val::S8(number) => number.into(),
        Val::U8(number) => number.into(),
        Val::S16(number) => number.into(),
        Val::U16(number) => number.into(),
        Val::S32(number) => number.into(),
        Val::U32(number) => number.into(),
        Val::S64(number) => number.into(),
        Val::U64(number) => number.into(),
        _ => return None,
    })
}

fn date_text(date: Date) -> String {
    format!("{:04}-{:02}-{:02}", date.year(), date.month(), date.day())
}

/// Formats a timestamp as PostgreSQL does in the time zone UTC: `2030-01-31 08:00:00.5+00`.
fn timestamp_text(time: Timestamp) -> String {
    let day = date_text(time.date_naive());
    let clock = format!("{:02}:{:02}:{:02}", time.hour(), time.minute(), time.second());
    let fraction = format!(".{:06}", time.timestamp_subsec_micros());
    format!("{day} {clock}{}+00", fraction.trim_end_matches('0').trim_end_matches('.'))
}
