//! [`Printer`]: prints the result of a statement as a table, CSV or JSON lines, in bounded memory.
//!
//! Guarantees that CSV and JSON keep every digit, that a table contains no control characters, and
//! that the output of a statement that fails is marked as incomplete.

use aspen::failure::Failure;
use aspen::print::{Table, try_print};
use aspen_import::{INCOMPLETE_EXPORT, csv_cell};
use datafusion::arrow::array::RecordBatch;
use indicatif::ProgressBar;

use crate::value::datum::Datum;
use crate::value::print;
use crate::value::types::Type;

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
    columns: Vec<(String, Type)>,
    block: Vec<Vec<String>>,
    bytes: usize,
    rows: u64,
    /// True from the first output until the last.
    is_incomplete: bool,
    bar: ProgressBar,
}

impl Printer {
    pub fn new(format: Format, mut columns: Vec<(String, Type)>, bar: ProgressBar) -> Printer {
        for at in 0..columns.len() {
            // Most parsers would drop one of two equal names.
            while format == Format::Json && columns[..at].iter().any(|it| it.0 == columns[at].0) {
                columns[at].0.push('_');
            }
        }
        Printer { format, columns, block: vec![], bytes: 0, rows: 0, is_incomplete: false, bar }
    }

    /// Adds rows. Returns false if the reader has closed the pipe.
    pub fn add(&mut self, batch: &RecordBatch) -> Result<bool, Failure> {
        for row in 0..batch.num_rows() {
            let mut cells = vec![];
            for (array, (_, ty)) in batch.columns().iter().zip(&self.columns) {
                cells.push(self.cell(&Datum::read(array, row, ty), ty));
            }
            self.rows += 1;
            self.bytes += cells.iter().map(|cell| cell.len() + 1).sum::<usize>();
            self.block.push(cells);
            if self.bytes >= BLOCK_BYTES && !self.print_block()? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Discards the rows so far, for another attempt. Returns false if some have been printed.
    pub fn restart(&mut self) -> bool {
        self.block.clear();
        self.bytes = 0;
        self.rows = 0;
        !self.is_incomplete
    }

    /// Prints the remaining rows.
    pub fn finish(mut self) -> Result<(), Failure> {
        if !self.block.is_empty() || !self.is_incomplete {
            self.print_block()?;
        }
        self.is_incomplete = false;
        if self.format == Format::Table {
            self.print(&format!("({} row{})\n", self.rows, if self.rows == 1 { "" } else { "s" }))?;
        }
        Ok(())
    }

    fn print_block(&mut self) -> Result<bool, Failure> {
        let rows = std::mem::take(&mut self.block);
        let mut text = String::new();
        match self.format {
            Format::Table => {
                let headings =
                    self.columns.iter().map(|(name, ty)| (visible(name), ty.is_number()));
                let mut table = Table::with_columns(headings.collect());
                for row in &rows {
                    table.row(&Vec::from_iter(row.iter().map(|cell| cell as _)));
                }
                text = format!("{table}\n");
            }
            Format::Csv => {
                let header = self.columns.iter().map(|(name, _)| csv_cell(name.clone()));
                let header = (!self.is_incomplete).then(|| header.collect());
                for row in header.into_iter().chain(rows) {
                    text += &(row.join(",") + "\n");
                }
            }
            Format::Json => {
                let names = self.columns.iter().map(|(name, _)| serde_json::Value::from(&**name));
                let names = Vec::from_iter(names);
                for row in rows {
                    let members =
                        names.iter().zip(row).map(|(name, cell)| format!("{name}:{cell}"));
                    text += &format!("{{{}}}\n", Vec::from_iter(members).join(","));
                }
            }
        }
        self.bytes = 0;
        self.is_incomplete = true;
        self.print(&text)
    }

    fn print(&self, text: &str) -> Result<bool, Failure> {
        self.bar.suspend(|| try_print(text.as_bytes()))
    }

    fn cell(&self, datum: &Datum, ty: &Type) -> String {
        match self.format {
            Format::Table => visible(&print::text(datum, ty)),
            Format::Csv if datum.is_null() => String::new(),
            Format::Csv => csv_cell(print::text(datum, ty)),
            Format::Json => print::json(datum, ty),
        }
    }
}

impl Drop for Printer {
    fn drop(&mut self) {
        if self.is_incomplete {
            // The statement is already failing.
            let _ = self.print(&format!("{INCOMPLETE_EXPORT}\n"));
        }
    }
}

/// Escapes control characters, which could otherwise command the terminal.
fn visible(text: &str) -> String {
    let mut shown = String::new();
    for letter in text.chars() {
        if letter.is_control() {
            shown.extend(letter.escape_default());
        } else {
            shown.push(letter);
        }
    }
    shown
}
