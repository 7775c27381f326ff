//! [`Dump`]: reads the plain output of `pg_dump` in one pass.
//!
//! ```text
//! types, tables, partitions | COPY a ... \. | COPY b ... \. | constraints, indexes | footer
//! ```
//!
//! Guarantees that reaching the end is an error unless the dump is complete. Memory does not depend
//! on the number of rows. Out of scope: the values in the rows.

mod lexer;
mod catalog;
mod ddl;

use std::io::{self, BufRead, Read};

pub use self::catalog::{Catalog, Column, Index, IndexKind, MIXED_TYPES, Name};
use self::ddl::Definitions;
use self::lexer::{Lexer, Token, Tokens};

/// Maximum size of a statement, which bounds the memory for its tokens.
const STATEMENT_BYTES_MAX: usize = 16 << 20;

/// The comment that `pg_dump` writes first. Its last one adds the word "complete".
const HEADER: &str = "-- PostgreSQL database dump";

/// Maximum length of the line that ends a block: `\.` and CRLF.
const END_BYTES_MAX: u64 = 4;

/// A dump, positioned between statements or within a block. As a reader, it returns the rest of the
/// block's rows, in the text format of `COPY`.
pub struct Dump<R> {
    input: R,
    definitions: Definitions,
    position: Position,
    has_footer: bool,
    /// The first bytes of the current line, which were read to see if it ends the block.
    line_start: Vec<u8>,
    /// The number of lines that have been started.
    lines: u64,
}

/// The header of a table's rows.
pub struct Block {
    /// The table that stores the rows in PostgreSQL.
    pub table: Name,
    pub columns: Vec<String>,
    /// The line of the header, counted from 1.
    pub line: u64,
}

#[derive(Clone, Copy, PartialEq)]
enum Position {
    Statements,
    BeforeRow,
    WithinRow,
}

impl<R: BufRead> Dump<R> {
    pub fn new(input: R) -> Self {
        let definitions = Definitions::default();
        Self {
            input,
            definitions,
            position: Position::Statements,
            has_footer: false,
            line_start: vec![],
            lines: 0,
        }
    }

    /// Returns the definitions so far. Those of a block's table precede it, but not its indexes.
    pub fn catalog(&self) -> &Catalog {
        &self.definitions.catalog
    }

    pub fn into_catalog(self) -> Catalog {
        self.definitions.catalog
    }

    /// Skips to the next block. Returns `None` at the end of a complete dump.
    pub fn next_block(&mut self) -> Result<Option<Block>, String> {
        io::copy(self, &mut io::sink()).map_err(|error| error.to_string())?;
        let mut lexer = Lexer::default();
        let mut bytes = vec![];
        let mut statement_bytes = 0;
        loop {
            bytes.clear();
            let mut input = (&mut self.input).take(STATEMENT_BYTES_MAX as u64 + 1);
            if input.read_until(b'\n', &mut bytes).map_err(|error| error.to_string())? == 0 {
                let is_complete = self.has_footer && lexer.is_idle();
                return if is_complete { Ok(None) } else { Err(self.incomplete()) };
            }
            self.lines += 1;
            statement_bytes = if lexer.is_idle() { 0 } else { statement_bytes } + bytes.len();
            if statement_bytes > STATEMENT_BYTES_MAX {
                let line = self.lines;
                return Err(format!(
                    "line {line}: a statement exceeds {STATEMENT_BYTES_MAX} bytes"
                ));
            }

            let line = String::from_utf8_lossy(&bytes);
            let line = line.trim_start_matches('\u{feff}');
            // A backslash starts a command of psql, such as `\restrict`.
            if lexer.is_idle() && (line.starts_with("--") || line.starts_with('\\')) {
                // Another dump may follow a footer.
                if let Some(rest) = line.trim_ascii_end().strip_prefix(HEADER) {
                    self.has_footer = rest == " complete";
                }
                self.definitions.read_comment(line);
                continue;
            }
            lexer.has_escapes = self.definitions.has_escapes;
            for statement in lexer.read_line(line) {
                let read = self.read_statement(&statement);
                if let Some(block) = read.map_err(|why| format!("line {}: {why}", self.lines))? {
                    self.position = Position::BeforeRow;
                    return Ok(Some(block));
                }
            }
        }
    }

    fn read_statement(&mut self, statement: &[Token]) -> Result<Option<Block>, String> {
        let mut tokens = Tokens(statement);
        if self.has_footer && is_rails_migration(tokens) {
            self.definitions.catalog.omit("rows", "the versions of Rails' migrations".into());
            return Ok(None);
        }
        if !tokens.take("copy") {
            return self.definitions.read(tokens).map(|()| None);
        }
        let table = self.definitions.take_name(&mut tokens).ok_or("COPY names no table")?;
        let mut columns = vec![];
        for mut item in tokens.take_list().unwrap_or_default() {
            columns.extend(item.take_identifier().map(String::from));
        }
        if !tokens.take("from stdin") || !tokens.0.is_empty() {
            return Err(format!("the rows of {table} are not in the dump, or have another format"));
        }
        let table = self.definitions.owner_of_rows(table);
        Ok(Some(Block { table, columns, line: self.lines }))
    }

    fn incomplete(&self) -> String {
        format!("the dump is incomplete: it ends at line {}; copy or create it again", self.lines)
    }
}

/// Returns true for the statement that Rails appends to a dump in its `structure.sql`.
fn is_rails_migration(mut tokens: Tokens<'_>) -> bool {
    // An application may give its tables a prefix or a suffix.
    tokens.take("insert into")
        && tokens.take_identifier().is_some_and(|table| table.contains("schema_migrations"))
}

impl<R: BufRead> BufRead for Dump<R> {
    /// Returns a part of one row. A row that is cut off is an error, because it may look valid.
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.position == Position::BeforeRow {
            self.lines += 1;
            (&mut self.input).take(END_BYTES_MAX).read_until(b'\n', &mut self.line_start)?;
            self.position = Position::WithinRow;
            if self.line_start.trim_ascii_end() == b"\\." {
                self.line_start.clear();
                self.position = Position::Statements;
            }
        }
        if self.position == Position::Statements || !self.line_start.is_empty() {
            return Ok(&self.line_start);
        }
        if self.input.fill_buf()?.is_empty() {
            return Err(io::Error::other(self.incomplete()));
        }
        let buffer = self.input.fill_buf()?;
        Ok(memchr::memchr(b'\n', buffer).map_or(buffer, |end| &buffer[..=end]))
    }

    fn consume(&mut self, bytes: usize) {
        if bytes == 0 {
            return;
        }
        let last = if self.line_start.is_empty() {
            // The bytes are buffered, so this does not read.
            let last = self.input.fill_buf().ok().map(|buffer| buffer[bytes - 1]);
            self.input.consume(bytes);
            last
        } else {
            self.line_start.drain(..bytes).next_back()
        };
        if last == Some(b'\n') {
            self.position = Position::BeforeRow;
        }
    }
}

impl<R: BufRead> Read for Dump<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.fill_buf()?.read(buffer)?;
        self.consume(bytes);
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use super::*;

    const DUMP: &str = "--\n-- PostgreSQL database dump\n--\n\\restrict key\n\
        COPY public.a (x) FROM stdin;\n\\\\.\n\nCOPY b (x) FROM stdin;\n\\.\n\
        COPY \"s.t\".\"B\" (\"x, y\", z) FROM stdin;\n1\t2\n\\.\n\
        --\n-- PostgreSQL database dump complete";

    fn blocks(text: &str, buffer_bytes: usize) -> Result<Vec<String>, String> {
        let mut dump = Dump::new(BufReader::with_capacity(buffer_bytes, text.as_bytes()));
        let mut found = vec![];
        while let Some(Block { table, columns, line }) = dump.next_block()? {
            let rows = io::read_to_string(&mut dump).map_err(|error| error.to_string())?;
            found.push(format!("{line} {table} {columns:?} {rows}"));
        }
        Ok(found)
    }

    #[test]
    fn rows_that_look_like_sql_are_rows() {
        let expected = [
            "5 public.a [\"x\"] \\\\.\n\nCOPY b (x) FROM stdin;\n",
            "10 s.t.B [\"x, y\", \"z\"] 1\t2\n",
        ];
        for buffer_bytes in [1, 3, 4096] {
            assert_eq!(blocks(DUMP, buffer_bytes).unwrap(), expected);
        }
    }

    #[test]
    fn dump_that_is_cut_anywhere_is_an_error() {
        for end in 0..DUMP.len() {
            let error = blocks(&DUMP[..end], 16).unwrap_err();
            assert!(error.contains("incomplete"), "{end}: {error}");
        }
    }
}
