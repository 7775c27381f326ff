//! WAVE tokens: punctuation, words and quoted strings, separated by whitespace and comments.
//!
//! Out of scope: types (`wave/read.rs`).

use aspen_core::key::read_escape;

use crate::wave::error::{ExpectedSnafu, WaveError};

/// The remaining input.
#[derive(Clone, Copy)]
pub struct Tokens<'a>(&'a [u8]);

/// Maximum number of input characters shown in an error.
const SHOWN_CHARS_MAX: usize = 40;

impl<'a> Tokens<'a> {
    pub fn new(text: &'a str) -> Tokens<'a> {
        Tokens(text.as_bytes())
    }

    /// Skips whitespace and `//` comments.
    fn skip(&mut self) {
        self.0 = self.0.trim_ascii_start();
        while self.0.starts_with(b"//") {
            let end = self.0.iter().position(|byte| *byte == b'\n').unwrap_or(self.0.len());
            self.0 = self.0[end..].trim_ascii_start();
        }
    }

    /// Returns true if the next token starts with `mark`.
    pub fn is_next(&mut self, mark: u8) -> bool {
        self.skip();
        self.0.first() == Some(&mark)
    }

    /// Consumes `mark`; returns false if another token is next.
    pub fn take(&mut self, mark: u8) -> bool {
        let is_next = self.is_next(mark);
        self.0 = &self.0[usize::from(is_next)..];
        is_next
    }

    /// Consumes `mark`, or fails.
    pub fn mark(&mut self, mark: u8) -> Result<(), WaveError> {
        if self.take(mark) { Ok(()) } else { self.fail(format!("'{}'", mark as char)) }
    }

    /// Takes a label, keyword or number; empty if another token is next.
    pub fn word(&mut self) -> &'a str {
        self.skip();
        let is_part = |byte: &u8| byte.is_ascii_alphanumeric() || b"%_+-.".contains(byte);
        let end = self.0.iter().position(|byte| !is_part(byte)).unwrap_or(self.0.len());
        let (word, behind) = self.0.split_at(end);
        self.0 = behind;
        std::str::from_utf8(word).unwrap_or_default()
    }

    /// Consumes and unescapes a quoted string; `None` if another token is next.
    pub fn quoted(&mut self, quote: u8) -> Result<Option<Vec<u8>>, WaveError> {
        let start = *self;
        if !self.take(quote) {
            return Ok(None);
        }
        let mut bytes = vec![];
        loop {
            self.0 = match self.0 {
                [] => return start.fail("a closing quote"),
                [b'\\', behind @ ..] => read_escape(behind, &mut bytes)?,
                [byte, behind @ ..] if *byte == quote => {
                    self.0 = behind;
                    return Ok(Some(bytes));
                }
                [byte, behind @ ..] => {
                    bytes.push(*byte);
                    behind
                }
            }
        }
    }

    /// Fails if any input remains.
    pub fn end(&mut self) -> Result<(), WaveError> {
        self.skip();
        if self.0.is_empty() { Ok(()) } else { self.fail("the end of the text") }
    }

    /// Fails because another token is expected here.
    pub fn fail<T>(mut self, expected: impl Into<String>) -> Result<T, WaveError> {
        self.skip();
        let rest = String::from_utf8_lossy(self.0);
        let found = match (self.word(), rest.chars().next()) {
            (_, None) => "the end of the text".into(),
            ("", Some('"' | '\'')) => rest.chars().take(SHOWN_CHARS_MAX).collect(),
            ("", Some(mark)) => mark.to_string(),
            (word, _) => word.chars().take(SHOWN_CHARS_MAX).collect::<String>(),
        };
        ExpectedSnafu { expected, found }.fail()
    }
}
