//! Writes rows as CSV (RFC 4180).
//!
//! Guarantees that an import reads a written row back unchanged. As in PostgreSQL's `COPY`, an
//! empty cell is null and `""` is an empty string.

use aspen_client::tables::{Descriptor, Row, VERSION_FIELD};
use aspen_tables::schema::Field;
use aspen_tables::types::Type;
use aspen_tables::value::Value;

/// The line printed at the end of a failed export. An import stops at it.
pub const INCOMPLETE_EXPORT: &str = "incomplete export";

/// Returns a table's fields, followed by the version that exported rows carry.
pub fn with_version(table: &Descriptor) -> Vec<Field> {
    let version =
        Field { default: Some(table.version.into()), ..Field::new(VERSION_FIELD, Type::U32) };
    table.fields.iter().cloned().chain([version]).collect()
}

/// Returns the header line of a CSV file.
pub fn csv_header(fields: &[Field]) -> String {
    Vec::from_iter(fields.iter().map(|field| &*field.name)).join(",") + "\n"
}

/// Returns a row as a CSV record. Values other than scalars are JSON.
pub fn csv_row(fields: &[Field], row: &Value) -> String {
    let cell = |field: &Field| {
        let text = match (field.ty.required(), row.get(&field.name).unwrap_or(&Value::Null)) {
            (_, Value::Null) => return String::new(),
            (Type::String | Type::Enum(_), Value::Text(text)) => text.clone(),
            (
                Type::Bytes
                | Type::F32
                | Type::F64
                | Type::Decimal(_)
                | Type::Date
                | Type::Timestamp
                | Type::Uuid,
                it,
            ) => it.to_string().trim_matches('"').into(),
            (_, value) => value.to_string(),
        };
        csv_cell(text)
    };
    Vec::from_iter(fields.iter().map(cell)).join(",") + "\n"
}

/// Quotes the text of a cell that is not null, if necessary.
pub fn csv_cell(text: String) -> String {
    let is_special = ["", INCOMPLETE_EXPORT].contains(&text.trim_ascii());
    if is_special || text.contains([',', '"', '\r', '\n']) {
        return format!("\"{}\"", text.replace('"', "\"\""));
    }
    text
}

/// Adds the version to the fields of a row.
pub fn versioned(mut row: Row) -> Value {
    if let Value::Map(entries) = &mut row.fields {
        entries.push((VERSION_FIELD.into(), row.version.into()));
    }
    row.fields
}
