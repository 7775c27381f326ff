//! [`Pattern`]: an exact or prefix match on keys or names.

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use snafu::{ResultExt, Snafu, ensure};

use crate::error_text::debug_is_text;
use crate::key::{EscapeError, Key, KeyRange, TABLE_PREFIX, escape, unescape};
use crate::limits::KEY_BYTES_MAX;

/// An exact or prefix match on keys or names.
///
/// A pattern is written in the same way as a printed key, with a trailing `*` for a prefix. A lone
/// `*` matches everything; a literal `*` is written `\x2a`. Patterns are serialized in this text
/// format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Pattern {
    begin: Bytes,
    is_prefix: bool,
}

/// A string is not a valid [`Pattern`].
#[derive(Clone, Snafu, PartialEq, Eq)]
pub enum PatternError {
    /// The pattern is empty.
    #[snafu(display("pattern is empty: use * to match everything"))]
    Empty,
    /// A `*` appears before the end of the pattern.
    #[snafu(display(r"{text}: * is only allowed at the end; write \x2a for a literal *"))]
    Star { text: String },
    #[snafu(display("{source}"))]
    Escape { source: EscapeError },
    /// The pattern exceeds the maximum key length.
    #[snafu(display("pattern is {bytes} bytes; the limit is {KEY_BYTES_MAX}"))]
    Long { bytes: usize },
}

debug_is_text!(PatternError);

impl Pattern {
    /// Returns the pattern that matches all keys and names.
    pub fn all() -> Pattern {
        Pattern { begin: Bytes::new(), is_prefix: true }
    }

    /// Returns a pattern that matches exactly one key.
    pub fn of_key(key: &Key) -> Pattern {
        Pattern { begin: key.clone().into(), is_prefix: false }
    }

    /// Returns a pattern that matches exactly one name.
    pub fn of_name(name: &str) -> Pattern {
        Pattern { begin: Bytes::copy_from_slice(name.as_bytes()), is_prefix: false }
    }

    /// Returns the pattern that matches all keys of a table.
    pub fn of_table(table: &str) -> Pattern {
        Pattern { begin: format!("{TABLE_PREFIX}{table}/").into(), is_prefix: true }
    }

    /// Returns the narrowest pattern that matches every possible key in a range.
    pub fn around(range: &KeyRange) -> Pattern {
        let begin = |bytes| range.start.slice(..bytes);
        let alike = range.end.iter().flat_map(|end| range.start.iter().zip(end.iter()));
        // A range bound can exceed the maximum key length, but a pattern that long could not be
        // decoded.
        let longest = range.start.len().min(KEY_BYTES_MAX);
        let mut bytes = alike.take(longest).take_while(|(start, end)| start == end).count();
        // Extend the prefix as far as possible, because a longer prefix matches fewer keys.
        while bytes < longest && ends_within(range, &KeyRange::prefix(begin(bytes + 1))) {
            bytes += 1;
        }
        // The next key in order is the key itself followed by a zero byte.
        let next = [&range.start[..], &[0]].concat();
        let key = KeyRange { start: range.start.clone(), end: Some(next.into()) };
        let is_key = (1..=KEY_BYTES_MAX).contains(&range.start.len()) && ends_within(range, &key);
        Pattern { begin: begin(bytes), is_prefix: !is_key }
    }

    /// Returns the prefix shared by all matching keys or names.
    pub fn begin(&self) -> &[u8] {
        &self.begin
    }

    /// Converts this pattern to a prefix pattern.
    pub fn to_prefix(&self) -> Pattern {
        Pattern { begin: self.begin.clone(), is_prefix: true }
    }

    /// Returns the range of all keys with this pattern's prefix.
    pub fn prefix_range(&self) -> KeyRange {
        KeyRange::prefix(self.begin.clone()).without_internal()
    }

    /// Returns true if the pattern ends with `*`.
    pub fn is_prefix(&self) -> bool {
        self.is_prefix
    }

    /// Returns true if the pattern matches everything.
    pub fn is_all(&self) -> bool {
        self.is_prefix && self.begin.is_empty()
    }

    /// Returns true if this pattern matches everything that `other` does.
    pub fn includes(&self, other: &Pattern) -> bool {
        if self.is_prefix { other.begin.starts_with(&self.begin) } else { self == other }
    }
}

fn ends_within(range: &KeyRange, other: &KeyRange) -> bool {
    match (&range.end, &other.end) {
        (_, None) => true,
        (None, Some(_)) => false,
        (Some(end), Some(other)) => end <= other,
    }
}

impl FromStr for Pattern {
    type Err = PatternError;

    fn from_str(text: &str) -> Result<Self, PatternError> {
        let begin = text.strip_suffix('*');
        let (begin, is_prefix) = (begin.unwrap_or(text), begin.is_some());
        ensure!(!begin.contains('*'), StarSnafu { text });
        ensure!(is_prefix || !begin.is_empty(), EmptySnafu);
        let begin: Bytes = unescape(begin).context(EscapeSnafu)?.into();
        ensure!(begin.len() <= KEY_BYTES_MAX, LongSnafu { bytes: begin.len() });
        Ok(Pattern { begin, is_prefix })
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&escape(&self.begin).replace('*', r"\x2a"))?;
        f.write_str(if self.is_prefix { "*" } else { "" })
    }
}

impl TryFrom<String> for Pattern {
    type Error = PatternError;
    fn try_from(text: String) -> Result<Self, PatternError> {
        text.parse()
    }
}

impl From<Pattern> for String {
    fn from(pattern: Pattern) -> String {
        pattern.to_string()
    }
}
