//! [`Name`]: a short, user-chosen name for a component or a principal.
//!
//! Guarantees by construction that every [`Name`] is valid.

use std::fmt;

use serde::{Deserialize, Serialize};
use snafu::{Snafu, ensure};

use crate::error_text::debug_is_text;
use crate::limits::NAME_BYTES_MAX;

/// A component, role or principal name: 1 to 64 characters from `a-z 0-9 - _ . /`, starting with
/// a letter.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Name(String);

/// A string is not a valid [`Name`].
#[derive(Clone, Snafu, PartialEq, Eq)]
pub enum NameError {
    /// The name is empty or too long.
    #[snafu(display("name is {bytes} bytes; the valid range is 1 to {NAME_BYTES_MAX}"))]
    Length { bytes: usize },
    /// The name contains an invalid character.
    #[snafu(display(
        "name {name:?} must start with a-z and contain only a-z, 0-9, '-', '_', '.' and '/'"
    ))]
    Character {
        /// The rejected name, which is known to be within the length limit.
        name: String,
    },
}

debug_is_text!(NameError);

impl Name {
    /// Validates a string and converts it to a name.
    pub fn new(name: impl Into<String>) -> Result<Self, NameError> {
        let name = name.into();
        ensure!((1..=NAME_BYTES_MAX).contains(&name.len()), LengthSnafu { bytes: name.len() });
        let body = |c: u8| c.is_ascii_lowercase() || c.is_ascii_digit() || b"-_./".contains(&c);
        let good = name.as_bytes()[0].is_ascii_lowercase() && name.bytes().all(body);
        ensure!(good, CharacterSnafu { name });
        Ok(Self(name))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for Name {
    type Error = NameError;
    fn try_from(name: String) -> Result<Self, NameError> {
        Self::new(name)
    }
}

impl From<Name> for String {
    fn from(name: Name) -> String {
        name.0
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
