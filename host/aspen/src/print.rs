//! Printing: lines, bytes, sizes, times and JSON.

use std::fmt::{self, Display};
use std::io::Write;

use aspen_client::{Manifest, Timestamp};
use aspen_core::key::{Key, escape};
use aspen_tables::{layout, tuple};
use comfy_table::{CellAlignment, presets};
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::{Value as Json, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio_real::io::Interest;
use tokio_real::io::unix::AsyncFd;

use crate::failure::Failure;

pub use aspen_client::wave::print_encoded as vals;
pub use aspen_protocol::exact_time;

/// Prints a line.
pub fn print_line(line: &str) -> Result<(), Failure> {
    print_bytes(format!("{line}\n").as_bytes())
}

/// Prints a line of JSON.
pub fn print_json(json: &Json) -> Result<(), Failure> {
    print_bytes(format!("{json}\n").as_bytes())
}

/// Prints a result as human-readable text or JSON.
pub fn emit(as_json: bool, text: &str, json: &Json) -> Result<(), Failure> {
    if as_json { print_json(json) } else { print_line(text) }
}

/// Prints bytes. A closed pipe (`| head`) is not an error.
pub fn print_bytes(bytes: &[u8]) -> Result<(), Failure> {
    try_print(bytes).map(|_| ())
}

/// Prints bytes. Returns false if the reader has closed the pipe.
pub fn try_print(bytes: &[u8]) -> Result<bool, Failure> {
    let mut out = std::io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(Failure::other(format!("cannot write to standard output: {error}"))),
    }
}

/// Waits until the reader of standard output has closed the pipe.
#[expect(deprecated, reason = "it is unsound only for a descriptor that may be closed or replaced")]
pub async fn output_closed() {
    // A file cannot be polled, and has no reader that could close it.
    if let Ok(output) = AsyncFd::with_interest(std::io::stdout(), Interest::ERROR)
        && output.ready(Interest::ERROR).await.is_ok()
    {
        return;
    }
    std::future::pending().await
}

/// Prints a component's warnings to standard error.
pub fn warn(component: &[u8], manifest: &Manifest) {
    for warning in aspen_functions::warnings(component, manifest) {
        eprintln!("aspen: warning: {warning}");
    }
}

/// Formats a size in binary units. Size arguments accept the same format.
pub fn size(bytes: u64) -> String {
    bytesize::ByteSize(bytes).to_string()
}

/// Joins items with spaces.
pub fn spaced(all: &[impl ToString]) -> String {
    all.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ")
}

/// Creates a progress bar, which is drawn on standard error if that is a terminal.
pub fn progress_bar(template: &'static str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).expect("the template is a valid constant");
    ProgressBar::no_length().with_style(style)
}

/// A borderless table with two spaces between columns.
#[derive(Debug)]
pub struct Table(comfy_table::Table);

impl Table {
    /// Creates a table from comma-separated headings. A leading `>` right-aligns the column.
    pub fn new(headings: &str) -> Table {
        let column = |it: &str| (it.trim_start_matches('>').into(), it.starts_with('>'));
        Self::with_columns(headings.split(", ").map(column).collect())
    }

    /// Creates a table from headings, each with true if its column is right-aligned.
    pub fn with_columns(headings: Vec<(String, bool)>) -> Table {
        let mut table = comfy_table::Table::new();
        table.load_style(presets::NOTHING);
        table.set_header(headings.iter().map(|(heading, _)| heading));
        for (column, (_, is_right)) in table.column_iter_mut().zip(headings) {
            column.set_padding((0, 2));
            if is_right {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        Table(table)
    }

    /// Appends a row. Missing cells are left blank.
    pub fn row(&mut self, cells: &[&dyn Display]) {
        self.0.add_row(cells.iter().map(ToString::to_string));
    }

    /// Prints the table, unless it has no rows.
    pub fn print(&self) -> Result<(), Failure> {
        if self.0.is_empty() { Ok(()) } else { print_line(&self.to_string()) }
    }
}

impl Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.trim_fmt())
    }
}

/// Formats a timestamp as RFC 3339 in UTC, or as milliseconds since 1970 if it is out of range.
pub fn time(time: Timestamp) -> String {
    let seconds = i64::try_from(time.get() / 1000).ok();
    let time_of =
        |seconds| OffsetDateTime::from_unix_timestamp(seconds).ok()?.format(&Rfc3339).ok();
    seconds.and_then(time_of).unwrap_or_else(|| format!("{} ms", time.get()))
}

/// Returns text as a JSON string and binary data as `{"hex": "..."}`.
pub fn bytes_json(bytes: &[u8]) -> Json {
    match std::str::from_utf8(bytes) {
        Ok(text) => json!(text),
        Err(_) => json!({ "hex": data_encoding::HEXLOWER.encode(bytes) }),
    }
}

/// Describes a key for a report. A row is named by its table and its primary key, if that consists
/// of integers and strings. Decimals, timestamps and enums appear as the integers that store them.
pub fn key_name(key: &Key) -> String {
    let row = || {
        let (table, rest) = layout::split(key.as_bytes())?;
        let rest = match rest.strip_prefix(layout::COPIES.as_bytes()) {
            Some(copy) => copy.splitn(2, |byte| *byte == b'/').nth(1)?,
            None => rest,
        };
        if let Some(index) = rest.strip_prefix(layout::INDEXES.as_bytes()) {
            let name = index.split(|byte| *byte == b'/').next()?;
            return Some(format!("{table} (an entry of the index {})", escape(name)));
        }
        let rest = rest.strip_prefix(layout::ROWS.as_bytes())?;
        let open = rest.iter().position(|byte| *byte == b'{')?;
        let close = rest.iter().position(|byte| *byte == b'}')?;
        let mut values = vec![escape(rest.get(open + 1..close)?)];
        let mut rest = &rest[close + 1..];
        while let Some((code, after)) = rest.split_first() {
            let value;
            (value, rest) = key_element(*code, after)?;
            values.push(value);
        }
        Some(format!("{table} ({})", values.join(", ")))
    };
    row().unwrap_or_else(|| key.to_string())
}

/// Decodes the bytes after a type code of the tuple encoding, and returns what follows them.
fn key_element(code: u8, bytes: &[u8]) -> Option<(String, &[u8])> {
    if code == tuple::TEXT {
        // After an escaped zero byte, the rest starts with an unknown code.
        let end = bytes.iter().position(|byte| *byte == 0)?;
        return Some((escape(&bytes[..end]), &bytes[end + 1..]));
    }
    let length = Some(code.abs_diff(tuple::ZERO)).filter(|length| *length <= 8)?;
    let (digits, rest) = bytes.split_at_checked(length.into())?;
    let stored = digits.iter().fold(0, |all, digit| all << 8 | i128::from(*digit));
    let number = if code < tuple::ZERO { stored + 1 - (1 << (8 * length)) } else { stored };
    Some((number.to_string(), rest))
}

#[cfg(test)]
mod tests {
    use aspen_tables::value::Value;

    use super::*;

    #[test]
    fn key_of_a_row_shows_its_table_and_its_values() {
        let name = |values: &[Value]| {
            let key = layout::primary_key("stock", layout::ROWS, values).unwrap();
            key_name(&Key::new(key).unwrap())
        };
        let values = [(-12).into(), "tea".into(), 0.into(), (-256).into(), u64::MAX.into()];
        assert_eq!(name(&values), "stock (-12, tea, 0, -256, 18446744073709551615)");
        assert!(name(&["a".into(), "b\0c".into()]).starts_with("@table/stock/row/{a}"));
        assert!(name(&["a".into(), true.into()]).starts_with("@table/stock/row/{a}"));
        let name = |key: &str| key_name(&Key::new(key).unwrap());
        assert_eq!(name("@table/item/copy/{0003}/row/{a}"), "item (a)");
        assert_eq!(name("@table/item/index/by_name/1/{a}"), "item (an entry of the index by_name)");
    }

    #[test]
    fn table_columns_fit_their_contents() {
        let mut table = Table::new("name, >keys, state");
        table.row(&[&"orders", &7, &"ok"]);
        table.row(&[&"a"]);
        assert_eq!(table.to_string(), "name    keys  state\norders     7  ok\na");
    }
}
