//! [`Reader`]: reads the rows of an import from JSON lines, CSV (RFC 4180) or `COPY`'s text.
//!
//! As in PostgreSQL's `COPY`, an empty cell is null and `""` is an empty string; the `csv` crate
//! cannot distinguish them. Guarantees that a null becomes another value only with a note.

use std::collections::BTreeSet;
use std::io::{BufRead, Read};
use std::ops::Range;

use aspen_client::tables::{Descriptor, ImportRow, VERSION_FIELD, check_row_version};
use aspen_tables::limits::ROW_BYTES_MAX;
use aspen_tables::schema::Field;
use aspen_tables::types::Type;
use aspen_tables::value::Value;
use clap::Args;
use serde_json::Value as Json;

use crate::cell::CellParser;
use crate::format::{INCOMPLETE_EXPORT, csv_header};
use crate::mapping::Mapping;

/// Maximum size of the text of a row. The name of a nested field expands a stored byte to at most
/// 64 characters.
const TEXT_BYTES_MAX: usize = 64 * ROW_BYTES_MAX;

/// Spreadsheets start a UTF-8 file with this character.
const BOM: &str = "\u{feff}";

/// What other tools write for a null.
const NULL_MARKERS: [&str; 6] = ["NA", "N/A", "NULL", "null", "None", "\\N"];

/// The options that describe a CSV file.
#[derive(Clone, Debug, Default, Args)]
pub struct CsvOptions {
    /// The names of the columns, for a CSV file without a header row.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub columns: Vec<String>,
    /// The character between CSV cells; `tab` for a tab [default: ,]
    #[arg(long, value_name = "CHAR", value_parser = delimiter)]
    pub delimiter: Option<u8>,
    /// The unquoted text of a null in CSV, such as NA [default: an empty cell]
    #[arg(long, value_name = "TEXT")]
    pub null: Option<String>,
    /// Import the null cells of a string field as text; may be repeated.
    #[arg(long, value_name = "FIELD")]
    pub force_not_null: Vec<String>,
    /// Import "" as null in a field; may be repeated.
    #[arg(long, value_name = "FIELD")]
    pub force_null: Vec<String>,
    /// Read the text format of PostgreSQL's COPY.
    #[arg(long, conflicts_with_all = ["null", "delimiter"])]
    pub copy_text: bool,
    /// The table to read from a pg_dump file [default: public.TABLE]
    #[arg(long, value_name = "SCHEMA.NAME", conflicts_with_all = ["null", "delimiter"])]
    pub from_table: Option<String>,
}

/// One row of the input.
pub struct Entry {
    /// The line on which the row starts, counted from 1.
    pub line: u64,
    pub bytes: usize,
    /// The row, or the reason why it is invalid.
    pub row: Result<ImportRow, String>,
}

/// Reads rows. Its errors end the input, unlike those in an [`Entry`].
pub struct Reader<R> {
    records: Records<R>,
    table: Descriptor,
    mapping: Mapping,
    /// `None` for JSON lines.
    csv: Option<(CsvOptions, Vec<Option<Column>>)>,
    rows: u64,
    /// True if a row did not state its version.
    has_assumed_version: bool,
    has_skipped_index: bool,
}

/// The place of a block of rows in a dump.
pub(crate) struct BlockLayout {
    /// The line before the first row.
    pub header_line: u64,
    /// The number of the table's rows in earlier blocks.
    pub earlier_rows: u64,
    /// For each column, true if trailing spaces are padding.
    pub padded: Vec<bool>,
}

/// A column of a CSV file that is not skipped.
struct Column {
    field: Field,
    default: Option<Value>,
    is_never_null: bool,
    is_never_empty: bool,
    is_padded: bool,
    parser: CellParser,
    has_used_default: bool,
    has_had_null: bool,
    has_had_empty: bool,
}

/// Splits the input into lines and cells.
struct Records<R> {
    input: R,
    /// True for the rows of a dump, in which every line is a row.
    is_block: bool,
    /// The number of lines read so far.
    lines: u64,
    /// The first line and the text of the current record.
    start: u64,
    text: Vec<u8>,
    /// Its cells without their quotes, and for each one its place and whether it had quotes.
    unquoted: Vec<u8>,
    cells: Vec<(Range<usize>, bool)>,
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

fn delimiter(text: &str) -> Result<u8, String> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [byte] if !b"\"\r\n".contains(byte) => Ok(*byte),
        _ => Err("expected one ASCII character, or tab".into()),
    }
}

impl CsvOptions {
    /// Returns true if any option is set.
    pub fn is_given(&self) -> bool {
        self.delimiter.is_some()
            || self.null.is_some()
            || self.copy_text
            || self.from_table.is_some()
            || !self.force_null.is_empty()
            || !(self.columns.is_empty() && self.force_not_null.is_empty())
    }

    fn null(&self) -> &str {
        self.null.as_deref().unwrap_or_default()
    }
}

impl<R: BufRead> Reader<R> {
    /// Starts reading. A CSV header must name each required field, and no field twice.
    pub fn new(
        input: R,
        table: Descriptor,
        mapping: Mapping,
        csv: Option<CsvOptions>,
    ) -> Result<Self, String> {
        Self::of_records(Records::new(input), table, mapping, csv)
    }

    /// Starts reading cells that have been converted from a binary format. Every line is a row.
    pub fn of_cells(
        input: R,
        table: Descriptor,
        mapping: Mapping,
        options: CsvOptions,
    ) -> Result<Self, String> {
        Self::of_records(Records::of_block(input, 0), table, mapping, Some(options))
    }

    fn of_records(
        records: Records<R>,
        table: Descriptor,
        mapping: Mapping,
        csv: Option<CsvOptions>,
    ) -> Result<Self, String> {
        let mut reader = Self::without_columns(records, table, mapping);
        let Some(options) = csv else { return Ok(reader) };
        if options.from_table.is_some() {
            return Err("--from-table needs the plain output of pg_dump".into());
        }
        if options.null() == "\\N" && options.delimiter == Some(b'\t') {
            return Err("tabs and \\N indicate backslash escapes; use --copy-text".into());
        }

        let mut names = options.columns.clone();
        if names.is_empty() {
            if !reader.records.start(false)? {
                return Err("the header row is missing".into());
            }
            let header = reader.records.split(&options)?;
            let cells = header.map_err(|reason| format!("header row: {reason}"))?;
            names.extend(cells.map(|(name, _)| name.to_string()));
        }
        let in_header = |reason| format!("header row: {reason}");
        let targets = reader.targets(&names).map_err(in_header)?;
        reader.mapping.check_columns(&names).map_err(in_header)?;
        let columns = reader.columns(targets, &options).map_err(in_header)?;
        reader.csv = Some((options, columns));
        Ok(reader)
    }

    /// Starts reading a block of a dump, whose columns are in `options`. The mapping may name
    /// columns that only other blocks have.
    pub(crate) fn of_block(
        input: R,
        table: Descriptor,
        mapping: Mapping,
        mut options: CsvOptions,
        layout: BlockLayout,
    ) -> Result<Self, String> {
        let records = Records::of_block(input, layout.header_line);
        let mut reader = Self::without_columns(records, table, mapping);
        reader.rows = layout.earlier_rows;
        options.copy_text = true;
        let targets = reader.targets(&options.columns)?;
        let mut columns = reader.columns(targets, &options)?;
        for (column, is_padded) in columns.iter_mut().zip(layout.padded) {
            if let Some(column) = column {
                column.is_padded = is_padded;
                column.parser = CellParser::for_dump();
            }
        }
        reader.csv = Some((options, columns));
        Ok(reader)
    }

    fn without_columns(records: Records<R>, table: Descriptor, mapping: Mapping) -> Self {
        Self {
            records,
            table,
            mapping,
            csv: None,
            rows: 0,
            has_assumed_version: false,
            has_skipped_index: false,
        }
    }

    /// Returns the table that the rows belong to.
    pub fn table(&self) -> &Descriptor {
        &self.table
    }

    /// Returns the number of rows so far.
    pub(crate) fn rows(&self) -> u64 {
        self.rows
    }

    /// Returns the next row, or `None` at the end of the input.
    pub fn read(&mut self) -> Result<Option<Entry>, String> {
        if !self.start_row()? {
            return Ok(None);
        }
        let Self { records, table, mapping, .. } = self;
        let fields = match &mut self.csv {
            Some((options, columns)) => {
                let cells = records.split(options)?;
                cells.and_then(|cells| parse_cells(table, options, columns, cells))
            }
            None => parse_json(table, mapping, records.text.trim_ascii_end()),
        };
        let row = fields.and_then(|mut fields| {
            self.has_assumed_version |= !fields.iter().any(|it| it.0 == VERSION_FIELD);
            fields.extend(mapping.added(self.rows, records.text.trim_ascii_end()));
            Ok(ImportRow::new(table, fields)?)
        });
        self.rows += 1;
        Ok(Some(Entry { line: records.start, bytes: records.text.len(), row }))
    }

    /// Reads the first line of the next row. Returns false if there is none.
    fn start_row(&mut self) -> Result<bool, String> {
        let Self { records, csv, .. } = self;
        if !records.start(csv.as_ref().is_some_and(|(_, columns)| columns.len() == 1))? {
            return Ok(false);
        }
        let is_copy_text = csv.as_ref().is_some_and(|(options, _)| options.copy_text);
        if !is_copy_text || records.text.trim_ascii_end() != b"\\." {
            return Ok(true);
        }
        if records.start(false)? {
            return Err(format!("line {}: the input continues after \\.", records.start));
        }
        Ok(false)
    }

    /// Returns what has been assumed about the rows so far.
    pub fn notes(&self) -> BTreeSet<String> {
        let mut notes = BTreeSet::new();
        let version = self.table.version;
        if self.has_assumed_version && version > 1 {
            notes.insert(format!("rows without {VERSION_FIELD} are taken as version {version}"));
        }
        if self.has_skipped_index {
            notes.insert(
                "the first column has no name, like the index of pandas, and is skipped".into(),
            );
        }
        let columns = self.csv.iter().flat_map(|(_, columns)| columns).flatten();
        // Some tools write a null as `""`.
        let may_quote_nulls = self.has_assumed_version
            && self.csv.as_ref().is_some_and(|(options, _)| !options.copy_text)
            && !columns.clone().any(|it| it.has_had_null);
        let mut in_utc = vec![];
        for column in columns {
            let name = &column.field.name;
            if column.has_had_empty && may_quote_nulls {
                notes.insert(format!(
                    "\"\" in {name} is taken as empty; for nulls, use --force-null"
                ));
            }
            if column.parser.has_assumed_utc {
                in_utc.push(name.to_string());
            }
            if let Some(default) = column.default.as_ref().filter(|_| column.has_used_default) {
                notes.insert(format!("nulls in {name} are replaced with its default, {default}"));
            }
        }
        if !in_utc.is_empty() {
            let names = in_utc.join(", ");
            notes.insert(format!("times without an offset in {names} are taken as UTC"));
        }
        notes
    }

    /// Returns the field of each column that is not skipped.
    fn targets(&mut self, names: &[String]) -> Result<Vec<Option<Field>>, String> {
        let mut targets = vec![];
        for (at, name) in names.iter().enumerate() {
            targets.push(match self.mapping.target(name) {
                Err(_) if at == 0 && name.is_empty() => {
                    self.has_skipped_index = true;
                    None
                }
                Err(error) => {
                    let fields = csv_header(&self.table.fields);
                    let remedy = "use --map or --skip, or --columns if there is no header";
                    return Err(format!("{error}; the fields are {}; {remedy}", fields.trim_end()));
                }
                Ok(field) => field.cloned(),
            });
        }
        Ok(targets)
    }

    fn columns(
        &self,
        targets: Vec<Option<Field>>,
        options: &CsvOptions,
    ) -> Result<Vec<Option<Column>>, String> {
        self.mapping.check_fields(&targets)?;
        let fields = |names: &[String]| -> Result<Vec<_>, _> {
            names.iter().map(|name| self.mapping.field(name)).collect()
        };
        let never_null = fields(&options.force_not_null)?;
        let never_empty = fields(&options.force_null)?;
        let column = |field: Field| Column {
            default: field.default_value(),
            is_never_null: never_null.contains(&&field),
            is_never_empty: never_empty.contains(&&field),
            is_padded: false,
            field,
            parser: CellParser::default(),
            has_used_default: false,
            has_had_null: false,
            has_had_empty: false,
        };
        Ok(targets.into_iter().map(|field| field.map(column)).collect())
    }
}

/// Calls `visit` with the line and the cells of each row in a block of a dump. `None` is null.
/// Skips malformed rows, which an import reports.
pub(crate) fn for_each_row(
    block: impl BufRead,
    header_line: u64,
    mut visit: impl FnMut(u64, &[Option<&str>]),
) -> Result<(), String> {
    let options = CsvOptions { copy_text: true, ..CsvOptions::default() };
    let mut records = Records::of_block(block, header_line);
    while records.start(true)? {
        let line = records.start;
        if let Ok(cells) = records.split(&options)? {
            visit(
                line,
                &Vec::from_iter(cells.map(|(text, is_present)| is_present.then_some(text))),
            );
        }
    }
    Ok(())
}

impl<R: BufRead> Records<R> {
    fn new(input: R) -> Self {
        let (text, unquoted, cells) = Default::default();
        Self { input, is_block: false, lines: 0, start: 0, text, unquoted, cells }
    }

    fn of_block(input: R, header_line: u64) -> Self {
        Self { is_block: true, lines: header_line, ..Self::new(input) }
    }

    /// Reads the next line. Returns false at the end of the input.
    fn start(&mut self, keeps_blank_lines: bool) -> Result<bool, String> {
        loop {
            self.text.clear();
            self.start = self.lines + 1;
            if !self.append_line()? {
                return Ok(false);
            }
            if self.is_block {
                return Ok(true);
            }
            if self.start == 1 && self.text.starts_with(BOM.as_bytes()) {
                self.text.drain(..BOM.len());
            }
            match self.text.trim_ascii_end() {
                line if line == INCOMPLETE_EXPORT.as_bytes() => {
                    return Err(format!("line {}: the export is incomplete", self.start));
                }
                [] if !keeps_blank_lines && !self.text.contains(&b'\t') => {}
                _ => return Ok(true),
            }
        }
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

    /// Returns the cells of the current record, each with true if it cannot be null.
    fn split(
        &mut self,
        options: &CsvOptions,
    ) -> Result<
        Result<impl ExactSizeIterator<Item = (&str, bool)> + Clone + use<'_, R>, String>,
        String,
    > {
        self.unquoted.clear();
        self.cells.clear();
        let problem = if options.copy_text {
            self.split_text().is_none().then_some("a backslash escape is not one that COPY writes")
        } else {
            let is_valid = self.split_csv(options.delimiter.unwrap_or(b','))?;
            (!is_valid).then_some("a quote inside a quoted cell must be doubled")
        };
        Ok(match (problem, str::from_utf8(&self.unquoted)) {
            (Some(problem), _) => Err(problem.into()),
            (_, Err(_)) => Err("the row is not valid UTF-8".into()),
            (_, Ok(text)) => {
                Ok(self.cells.iter().map(|(at, is_quoted)| (&text[at.clone()], *is_quoted)))
            }
        })
    }

    /// Splits a line of COPY's text format (postgresql.org/docs/current/sql-copy.html).
    fn split_text(&mut self) -> Option<()> {
        let line = self.text.strip_suffix(b"\n").unwrap_or(&self.text);
        for cell in line.strip_suffix(b"\r").unwrap_or(line).split(|byte| *byte == b'\t') {
            let start = self.unquoted.len();
            let is_null = cell == b"\\N";
            let mut bytes = cell.iter().filter(|_| !is_null);
            while let Some(byte) = bytes.next() {
                let escaped = |letter| b"bfnrtv\\".iter().position(|it| it == letter);
                let at = if *byte == b'\\' { Some(escaped(bytes.next()?)?) } else { None };
                self.unquoted.push(at.map_or(*byte, |at| b"\x08\x0c\n\r\t\x0b\\"[at]));
            }
            self.cells.push((start..self.unquoted.len(), !is_null));
            self.unquoted.push(b'\t');
        }
        Some(())
    }

    /// Reads more lines while a quoted cell is open. Returns false if a quote is misplaced.
    fn split_csv(&mut self, delimiter: u8) -> Result<bool, String> {
        let mut start = 0;
        // Most lines have no quotes, and need not be copied byte by byte.
        if !self.text.contains(&b'"') {
            let line = self.text.strip_suffix(b"\r\n").or(self.text.strip_suffix(b"\n"));
            let line = line.unwrap_or(&self.text);
            self.unquoted.extend_from_slice(line);
            for end in memchr::memchr_iter(delimiter, line).chain([line.len()]) {
                self.cells.push((start..end, false));
                start = end + 1;
            }
            return Ok(true);
        }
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
                    self.unquoted.push(*byte);
                    State::Quoted
                }
                (_, [] | [b'\n'] | [b'\r', b'\n']) => break,
                (_, [byte, ..]) if *byte == delimiter => {
                    self.cells.push((start..self.unquoted.len(), state == State::Closed));
                    // The separator keeps two broken characters from forming a valid one.
                    self.unquoted.push(delimiter);
                    start = self.unquoted.len();
                    State::Start
                }
                (_, [byte, ..]) => {
                    is_valid &= state != State::Closed;
                    self.unquoted.push(*byte);
                    State::Unquoted
                }
            };
        }
        self.cells.push((start..self.unquoted.len(), state == State::Closed));
        Ok(is_valid)
    }
}

impl Column {
    fn parse(&mut self, (text, is_quoted): (&str, bool), null: &str) -> Result<Value, String> {
        let Field { name, ty, .. } = &self.field;
        let is_text = matches!(ty.required(), Type::String | Type::Bytes);
        // Some applications quote every cell, so `""` is null unless the type has an empty value.
        let is_null =
            (!is_quoted && text == null) || (text.is_empty() && (!is_text || self.is_never_empty));
        self.has_had_null |= !is_quoted && text == null;
        self.has_had_empty |= !is_null && text.is_empty() && ty.required() != ty;
        if !is_null || self.is_never_null {
            return self.parser.parse(ty, text).map_err(|error| match error.within(name) {
                error if NULL_MARKERS.contains(&text) => format!("{error}; see --null"),
                error => error.into(),
            });
        }
        if ty.required() != ty {
            return Ok(Value::Null);
        }
        self.has_used_default |= name != VERSION_FIELD;
        self.default.clone().ok_or_else(|| {
            let remedy =
                format!("; for an empty string, write \"\" or use --force-not-null {name}");
            format!("{name}: expected {ty}, found null{}", if is_text { &remedy } else { "" })
        })
    }
}

fn parse_cells<'a, 't>(
    table: &Descriptor,
    options: &CsvOptions,
    columns: &'a mut [Option<Column>],
    cells: impl ExactSizeIterator<Item = (&'t str, bool)> + Clone,
) -> Result<Vec<(&'a str, Value)>, String> {
    if cells.len() != columns.len() {
        return Err(format!("expected {} cells, found {}", columns.len(), cells.len()));
    }
    let null = options.null();
    // The version explains any other mismatch, so it is checked first.
    for (column, cell) in columns.iter_mut().zip(cells.clone()) {
        if let Some(column) = column.as_mut().filter(|it| it.field.name == VERSION_FIELD) {
            check_row_version(table, &column.parse(cell, null)?)?;
        }
    }
    let mut fields = Vec::with_capacity(columns.len() + 1);
    for (column, mut cell) in columns.iter_mut().zip(cells) {
        if let Some(column) = column {
            if column.is_padded {
                cell.0 = cell.0.trim_end_matches(' ');
            }
            // Most cells are plain integers or text, which need none of the general rules.
            let text = Some(cell.0).filter(|it| !it.is_empty() && *it != null);
            match (&column.field.ty, text) {
                (Type::String, Some(text)) => fields.push((&*column.field.name, text.into())),
                (ty, Some(text))
                    if ty.integers().is_some()
                        && let Ok(number) = text.parse::<i64>() =>
                {
                    fields.push((&*column.field.name, Value::Integer(number.into())));
                }
                _ => {
                    let mut value = column.parse(cell, null)?;
                    if column.is_padded {
                        trim_elements(&mut value);
                    }
                    fields.push((&*column.field.name, value));
                }
            }
        }
    }
    Ok(fields)
}

/// Removes the padding from the elements of a `character(n)[]`.
fn trim_elements(value: &mut Value) {
    let Value::List(items) = value else { return };
    for item in items {
        match item {
            Value::Text(text) => text.truncate(text.trim_end_matches(' ').len()),
            nested => trim_elements(nested),
        }
    }
}

fn parse_json<'a>(
    table: &Descriptor,
    mapping: &'a Mapping,
    line: &[u8],
) -> Result<Vec<(&'a str, Value)>, String> {
    let invalid = |error: serde_json::Error| format!("invalid JSON at column {}", error.column());
    let Json::Object(entries) = serde_json::from_slice(line).map_err(invalid)? else {
        return Err("expected a JSON object".into());
    };
    if let Some(version) = entries.get(VERSION_FIELD) {
        check_row_version(table, &Type::U32.parse_json(version)?)?;
    }
    let mut fields = vec![];
    for (column, json) in entries {
        if let Some(Field { name, ty, .. }) = mapping.target(&column)? {
            fields.push((&**name, ty.parse_json(&json).map_err(|it| it.within(name))?));
        }
    }
    Ok(fields)
}
