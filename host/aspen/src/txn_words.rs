//! Tokenizing and quoting for the transaction text format.
//!
//! Words are separated by whitespace; `#` at the start of a word begins a comment. Escapes such as
//! `\n` or `\x00` work inside and outside double quotes, so the output of other commands can be
//! pasted. All other text is literal. Adjacent quoted and bare parts form one word. Guarantees that
//! [`split`] can parse the output of [`word`]. Out of scope: the grammar (`txn_text.rs`).

use aspen_core::key::{EscapeError, escape, read_escape};
use aspen_core::transaction::BuildError;
use snafu::Snafu;

/// One word of a line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Word {
    /// The word's bytes, with quotes removed and escape sequences decoded.
    pub bytes: Vec<u8>,
    /// True if any part was quoted, in which case the word is not a keyword.
    pub is_quoted: bool,
    /// The position of the first unquoted `..`, which makes the word a range.
    pub dots: Option<usize>,
}

/// A syntax error in a line.
#[derive(Clone, Debug, PartialEq, Eq, Snafu)]
#[snafu(visibility(pub(crate)))]
pub enum Problem {
    /// A different word was expected here.
    #[snafu(display("expected {expected}, found {found}"))]
    Expected {
        /// The word or kind of word expected.
        expected: &'static str,
        /// The word found.
        found: String,
    },
    /// An invalid escape sequence.
    #[snafu(display("{source}"), context(false))]
    Escape { source: EscapeError },
    /// A key or value violates a size limit.
    #[snafu(display("{source}"), context(false))]
    Limit { source: BuildError },
}

/// Returns the words of a line, up to a comment.
pub fn split(line: &str) -> Result<Vec<Word>, Problem> {
    let mut words = vec![];
    let mut rest = line.as_bytes().trim_ascii_start();
    while rest.first().is_some_and(|first| *first != b'#') {
        let (word, behind) = first_word(rest)?;
        words.push(word);
        rest = behind.trim_ascii_start();
    }
    Ok(words)
}

fn first_word(mut rest: &[u8]) -> Result<(Word, &[u8]), Problem> {
    let mut word = Word::default();
    let mut in_quotes = false;
    loop {
        rest = match rest {
            [] if in_quotes => return expected("a closing quote", "the end of the line"),
            [] => return Ok((word, rest)),
            [byte, ..] if !in_quotes && byte.is_ascii_whitespace() => return Ok((word, rest)),
            [b'"', behind @ ..] => {
                word.is_quoted = true;
                in_quotes = !in_quotes;
                behind
            }
            [b'\\', behind @ ..] => read_escape(behind, &mut word.bytes)?,
            [b'.', b'.', behind @ ..] if !in_quotes && word.dots.is_none() => {
                word.dots = Some(word.bytes.len());
                word.bytes.extend(b"..");
                behind
            }
            [byte, behind @ ..] => {
                word.bytes.push(*byte);
                behind
            }
        }
    }
}

/// Returns an error stating that a different word was expected.
pub fn expected<T>(expected: &'static str, found: &str) -> Result<T, Problem> {
    ExpectedSnafu { expected, found }.fail()
}

/// Formats bytes as a single word, quoting them if needed for readability.
pub fn word(bytes: &[u8]) -> String {
    let text = escape(bytes);
    let is_bare = !text.is_empty() && !text.contains([' ', '\\', '#']) && !text.contains("..");
    if is_bare { text } else { quoted(bytes) }
}

/// Formats bytes as a quoted string.
pub fn quoted(bytes: &[u8]) -> String {
    format!("\"{}\"", escape(bytes))
}
