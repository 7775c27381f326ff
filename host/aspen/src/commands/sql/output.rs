//! [`Printer`]: prints the result of a statement as a table, CSV or JSON lines, in bounded memory.
//!
//! Guarantees that CSV and JSON keep every digit, and that a table contains no control characters.
//! If the statement runs again, the rows that were printed are compared instead of repeated.

use std::hash::{DefaultHasher, Hash, Hasher};

use aspen_core::key::escape;
use aspen_import::{INCOMPLETE_EXPORT, csv_cell};
use aspen_tables::value::Value;
use data_encoding::HEXLOWER;
use indicatif::ProgressBar;
use rusqlite::types::ValueRef;

use crate::failure::Failure;
use crate::print::{Table, try_print};

/// The size of the values at which they are printed. A table then starts again with its headings.
const BLOCK_BYTES: usize = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Format {
    Table,
    Csv,
    Json,
}

/// The output of one statement.
pub struct Printer {
    format: Format,
    /// The name and the declared type of each column.
    columns: Vec<(String, String)>,
    /// True for the columns that have had a number.
    is_numeric: Vec<bool>,
    block: Vec<Vec<String>>,
    bytes: usize,
    rows: u64,
    has_printed: bool,
    /// The number of rows that have been printed, and their hash.
    printed: (u64, DefaultHasher),
    /// The hash of those rows in a later run.
    repeated: DefaultHasher,
    bar: ProgressBar,
}

impl Printer {
    pub fn new(format: Format, mut columns: Vec<(String, String)>, bar: ProgressBar) -> Printer {
        for at in 0..columns.len() {
            // Most parsers would drop one of two equal names.
            while format == Format::Json && columns[..at].iter().any(|it| it.0 == columns[at].0) {
                columns[at].0.push('_');
            }
        }
        let is_numeric = vec![false; columns.len()];
        Printer {
            format,
            columns,
            is_numeric,
            block: vec![],
            bytes: 0,
            rows: 0,
            has_printed: false,
            printed: Default::default(),
            repeated: Default::default(),
            bar,
        }
    }

    /// Adds a row. Returns false if the reader has closed the pipe.
    pub fn row(&mut self, values: &[ValueRef<'_>]) -> Result<bool, Failure> {
        let cell = |(value, (_, ty)): (&ValueRef<'_>, &(String, String))| self.cell(*value, ty);
        let cells = Vec::from_iter(values.iter().zip(&self.columns).map(cell));
        for (is_numeric, value) in self.is_numeric.iter_mut().zip(values) {
            *is_numeric |= matches!(value, ValueRef::Integer(_) | ValueRef::Real(_));
        }
        self.rows += 1;
        if self.rows <= self.printed.0 {
            cells.hash(&mut self.repeated);
            let is_last = self.rows == self.printed.0;
            let differs = is_last && self.repeated.finish() != self.printed.1.finish();
            return if differs { Err(changed()) } else { Ok(true) };
        }
        self.bytes += cells.iter().map(|it| it.len() + 1).sum::<usize>();
        self.block.push(cells);
        if self.bytes < BLOCK_BYTES { Ok(true) } else { self.print_block() }
    }

    /// Prints the remaining rows.
    pub fn finish(&mut self) -> Result<(), Failure> {
        if self.rows < self.printed.0 {
            return Err(changed());
        }
        if !self.block.is_empty() || !self.has_printed {
            self.print_block()?;
        }
        if self.format == Format::Table {
            self.print(&format!("({} row{})\n", self.rows, if self.rows == 1 { "" } else { "s" }))?;
        }
        Ok(())
    }

    /// Prepares for another run of the statement.
    pub fn rewind(&mut self) {
        (self.block, self.bytes, self.rows, self.repeated) = Default::default();
    }

    /// Marks output that has begun as incomplete.
    pub fn abandon(&self) {
        if self.has_printed {
            // The statement is already failing.
            let _ = self.print(&format!("{INCOMPLETE_EXPORT}\n"));
        }
    }

    fn print_block(&mut self) -> Result<bool, Failure> {
        self.block.iter().for_each(|row| row.hash(&mut self.printed.1));
        self.printed.0 = self.rows;
        let rows = std::mem::take(&mut self.block).into_iter();
        let names = self.columns.iter().map(|(name, _)| name);
        let text: String = match self.format {
            Format::Table => {
                let headings = names.map(|name| visible(name)).zip(self.is_numeric.clone());
                let mut table = Table::with_columns(headings.collect());
                rows.for_each(|row| table.row(&Vec::from_iter(row.iter().map(|it| it as _))));
                format!("{table}\n")
            }
            Format::Csv => {
                let header = Vec::from_iter(names.cloned().map(csv_cell));
                let header = (!self.has_printed).then_some(header);
                header.into_iter().chain(rows).map(|row| row.join(",") + "\n").collect()
            }
            Format::Json => {
                let names = Vec::from_iter(names.map(|name| Value::from(&**name).to_string()));
                let object = |row: Vec<String>| {
                    let entries =
                        names.iter().zip(row).map(|(name, value)| format!("{name}:{value}"));
                    format!("{{{}}}\n", Vec::from_iter(entries).join(","))
                };
                rows.map(object).collect()
            }
        };
        self.bytes = 0;
        self.has_printed = true;
        self.print(&text)
    }

    fn print(&self, text: &str) -> Result<bool, Failure> {
        self.bar.suspend(|| try_print(text.as_bytes()))
    }

    fn cell(&self, value: ValueRef<'_>, ty: &str) -> String {
        let text = match value {
            ValueRef::Null => {
                return match self.format {
                    Format::Table => "NULL".into(),
                    Format::Csv => String::new(),
                    Format::Json => "null".into(),
                };
            }
            ValueRef::Integer(it @ (0 | 1)) if ty == "BOOLEAN" => return (it == 1).to_string(),
            ValueRef::Integer(number) => return number.to_string(),
            ValueRef::Real(number) if number.is_finite() => return real(number, ty),
            ValueRef::Real(number) => if number > 0.0 { "Infinity" } else { "-Infinity" }.into(),
            ValueRef::Text(text) => str::from_utf8(text).map_or_else(|_| escape(text), Into::into),
            ValueRef::Blob(bytes) => HEXLOWER.encode(bytes),
        };
        let is_json = || serde_json::from_str::<serde::de::IgnoredAny>(&text).is_ok();
        match self.format {
            Format::Table => visible(&text),
            Format::Csv => csv_cell(text),
            Format::Json if ty == "JSON TEXT" && !text.contains('\n') && is_json() => text,
            Format::Json => Value::Text(text).to_string(),
        }
    }
}

fn changed() -> Failure {
    Failure::usage(
        "a value above 2^63-1 made the statement run again, and the rows that had been printed \
         changed; add ORDER BY, compare u64 columns with numbers without quotes, and avoid \
         random() and 'now'",
    )
}

/// Formats a float, with the scale of its column if that loses nothing.
fn real(number: f64, ty: &str) -> String {
    let scale = ty.strip_suffix(')').and_then(|it| it.split_once(',')?.1.parse::<usize>().ok());
    let shortest = number.to_string();
    let places = shortest.split_once('.').map_or(0, |(_, fraction)| fraction.len());
    match scale.and_then(|scale| scale.checked_sub(places)) {
        Some(0) => shortest,
        Some(zeros) => {
            format!("{shortest}{}{}", if places == 0 { "." } else { "" }, "0".repeat(zeros))
        }
        None => format!("{number:?}"),
    }
}

/// Escapes the characters that would control a terminal.
fn visible(text: &str) -> String {
    let shown =
        |it: char| if it.is_control() { it.escape_default().collect() } else { it.to_string() };
    if text.contains(char::is_control) { text.chars().map(shown).collect() } else { text.into() }
}
