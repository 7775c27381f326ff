//! Rows as JSON lines and as CSV (RFC 4180).
//!
//! Guarantees that a written row is read back unchanged. As in PostgreSQL's `COPY`, an empty cell
//! is null and `""` is an empty string; the `csv` crate cannot distinguish them.

use std::io::{BufRead, Read};

use aspen_client::tables::{Descriptor, VERSION_FIELD, check_row_version};
use aspen_tables::limits::ROW_BYTES_MAX;
use aspen_tables::schema::{Field, field};
use aspen_tables::types::Type;
use aspen_tables::value::Value;
use serde_json::Value as Json;

use crate::commands::export::INCOMPLETE_EXPORT;

/// Maximum size of the text of a row. The name of a nested field expands a stored byte to at most
/// 64 characters.
const TEXT_BYTES_MAX: usize = 64 * ROW_BYTES_MAX;

/// Spreadsheets start a UTF-8 file with this character.
const BOM: &str = "\u{feff}";

/// The fields of a row, or the reason why it is invalid.
pub type Parsed = Result<Vec<(String, Value)>, String>;

/// The cells of a CSV record. A cell that is empty and not quoted is `None`.
type Cells = Vec<Option<String>>;

/// One row of the input.
pub struct Entry {
    /// The line on which the row starts, counted from 1.
    pub line: u64,
    pub bytes: usize,
    pub row: Parsed,
}

/// Reads rows. Its errors end the input, unlike those in an [`Entry`].
pub struct Reader<R> {
    input: R,
    table: Descriptor,
    /// The table's fields; for CSV, those in the header, in order.
    fields: Vec<Field>,
    is_csv: bool,
    /// The number of lines read so far.
    lines: u64,
    /// The first line and the text of the current record.
    start: u64,
    text: Vec<u8>,
}

/// The position within a CSV cell.
#[derive(Clone, Copy, PartialEq)]
enum State {
    Start,
    Unquoted,
    Quoted,
    /// After a quote that either ends the cell or is doubled.
    Closed,
}

impl<R: BufRead> Reader<R> {
    /// Starts reading. A CSV header must name each required field, and no field twice.
    pub fn new(input: R, table: Descriptor, is_csv: bool) -> Result<Self, String> {
        let fields = with_version(&table);
        let mut reader = Self { input, table, fields, is_csv, lines: 0, start: 0, text: vec![] };
        if is_csv {
            if !reader.start_record()? {
                return Err("the header row is missing".into());
            }
            let columns = reader.cells()?.and_then(|names| columns(&reader.table, names));
            reader.fields = columns.map_err(|reason| format!("header row: {reason}"))?;
        }
        Ok(reader)
    }

    /// Returns the next row, or `None` at the end of the input.
    pub fn read(&mut self) -> Result<Option<Entry>, String> {
        if !self.start_record()? {
            return Ok(None);
        }
        let row = if self.is_csv {
            self.cells()?.and_then(|cells| parse_cells(&self.table, &self.fields, cells))
        } else {
            parse_json(&self.table, &self.fields, self.text.trim_ascii_end())
        };
        Ok(Some(Entry { line: self.start, bytes: self.text.len(), row }))
    }

    /// Reads the next line that is not blank. Returns false at the end of the input.
    fn start_record(&mut self) -> Result<bool, String> {
        self.text.clear();
        while self.text.trim_ascii().is_empty() {
            self.text.clear();
            self.start = self.lines + 1;
            if !self.append_line()? {
                return Ok(false);
            }
            if self.start == 1 && self.text.starts_with(BOM.as_bytes()) {
                self.text.drain(..BOM.len());
            }
        }
        if self.text.trim_ascii_end() == INCOMPLETE_EXPORT.as_bytes() {
            return Err(format!("line {}: the export is incomplete", self.start));
        }
        Ok(true)
    }

    fn append_line(&mut self) -> Result<bool, String> {
        let mut input = (&mut self.input).take(TEXT_BYTES_MAX as u64 + 1);
        let bytes = input.read_until(b'\n', &mut self.text).map_err(|error| error.to_string())?;
        if self.text.len() > TEXT_BYTES_MAX {
            return Err(format!("line {}: the row exceeds {TEXT_BYTES_MAX} bytes", self.start));
        }
        self.lines += 1;
        Ok(bytes > 0)
    }

    /// Splits the current record, and reads more lines while a quoted cell is open.
    fn cells(&mut self) -> Result<Result<Cells, String>, String> {
        let mut cells = vec![];
        let mut cell = vec![];
        let mut state = State::Start;
        let mut is_valid = true;
        for at in 0.. {
            if at == self.text.len() && state == State::Quoted && !self.append_line()? {
                return Err(format!("line {}: a quoted cell is not closed", self.start));
            }
            state = match (state, &self.text[at..]) {
                (State::Start, [b'"', ..]) => State::Quoted,
                (State::Quoted, [b'"', ..]) => State::Closed,
                (State::Quoted, [byte, ..]) | (State::Closed, [byte @ b'"', ..]) => {
                    cell.push(*byte);
                    State::Quoted
                }
                (_, [] | [b'\n'] | [b'\r', b'\n']) => break,
                (_, [b',', ..]) => {
                    cells.push((state != State::Start).then(|| std::mem::take(&mut cell)));
                    State::Start
                }
                (_, [byte, ..]) => {
                    is_valid &= state != State::Closed;
                    cell.push(*byte);
                    State::Unquoted
                }
            };
        }
        if !is_valid {
            return Ok(Err("a quote inside a quoted cell must be doubled".into()));
        }
        cells.push((state != State::Start).then_some(cell));
        let cells = cells.into_iter().map(|cell| cell.map(String::from_utf8).transpose());
        Ok(cells.collect::<Result<_, _>>().map_err(|_| "the row is not valid UTF-8".into()))
    }
}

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
                | Type::Timestamp
                | Type::Uuid,
                it,
            ) => it.to_string().trim_matches('"').into(),
            (_, value) => value.to_string(),
        };
        let is_special = ["", INCOMPLETE_EXPORT].contains(&text.trim_ascii());
        if is_special || text.contains([',', '"', '\r', '\n']) {
            return format!("\"{}\"", text.replace('"', "\"\""));
        }
        text
    };
    Vec::from_iter(fields.iter().map(cell)).join(",") + "\n"
}

fn columns(table: &Descriptor, names: Cells) -> Result<Vec<Field>, String> {
    let fields = &with_version(table);
    let mut columns = vec![];
    for name in names {
        let column = field(fields, &name.unwrap_or_default()).map_err(|error| {
            format!("{error}; the fields are {}", csv_header(&table.fields).trim_end())
        })?;
        if columns.contains(column) {
            return Err(format!("duplicate field {}", column.name));
        }
        columns.push(column.clone());
    }
    match fields.iter().find(|it| !columns.contains(it) && it.default_value().is_none()) {
        Some(missing) => Err(format!("missing field {}", missing.name)),
        None => Ok(columns),
    }
}

fn parse_cells(table: &Descriptor, columns: &[Field], cells: Cells) -> Parsed {
    if cells.len() != columns.len() {
        return Err(format!("expected {} cells, found {}", columns.len(), cells.len()));
    }
    // The version explains any other mismatch, so it is checked first.
    if let Some((_, Some(version))) =
        columns.iter().zip(&cells).find(|it| it.0.name == VERSION_FIELD)
    {
        check_row_version(table, &Type::U32.parse_text(version)?)?;
    }
    let parse = |(column, cell): (&Field, Option<String>)| {
        let Field { name, ty, .. } = column;
        if let Some(value) =
            column.default_value().filter(|_| cell.is_none() && ty.required() == ty)
        {
            return Ok((name.clone(), value));
        }
        // Some applications quote every cell, so `""` is null unless the type has an empty value.
        let is_text = cell.is_some() && matches!(ty.required(), Type::String | Type::Bytes);
        let value = if is_text { ty.required() } else { ty }.parse_text(&cell.unwrap_or_default());
        Ok((name.clone(), value.map_err(|error| error.within(name))?))
    };
    columns.iter().zip(cells).map(parse).collect()
}

fn parse_json(table: &Descriptor, fields: &[Field], line: &[u8]) -> Parsed {
    let invalid = |error: serde_json::Error| format!("invalid JSON at column {}", error.column());
    let Json::Object(entries) = serde_json::from_slice(line).map_err(invalid)? else {
        return Err("expected a JSON object".into());
    };
    if let Some(version) = entries.get(VERSION_FIELD) {
        check_row_version(table, &Type::U32.parse_json(version)?)?;
    }
    let parse = |(name, json): (String, Json)| {
        let value = field(fields, &name)?.ty.parse_json(&json).map_err(|it| it.within(&name))?;
        Ok((name, value))
    };
    entries.into_iter().map(parse).collect()
}
