//! [`Settings`]: the run-time parameters of a session.
//!
//! Guarantees that a setting is honored, has nothing to affect, or is refused. For example,
//! `search_path` is ignored because every name is qualified, but `role` is refused.

use std::time::Duration;

use crate::error::{Result, SqlError, code, excerpt};
use crate::scalar::boolean;
use crate::statement::Isolation;

/// The version of PostgreSQL that the gateway reports. Drivers select their features by it.
pub const SERVER_VERSION: &str = "17.0";

/// The settings that the server reports at the start, and whenever they change.
pub const REPORTED: [&str; 13] = [
    "application_name",
    "client_encoding",
    "DateStyle",
    "default_transaction_read_only",
    "in_hot_standby",
    "integer_datetimes",
    "IntervalStyle",
    "is_superuser",
    "search_path",
    "server_encoding",
    "server_version",
    "standard_conforming_strings",
    "TimeZone",
];

/// The settings that have only one value.
const FIXED: [(&str, &str); 11] = [
    ("bytea_output", "hex"),
    ("datestyle", "ISO, MDY"),
    ("in_hot_standby", "off"),
    ("integer_datetimes", "on"),
    ("is_superuser", "off"),
    ("max_identifier_length", "1024"),
    ("role", "none"),
    ("server_encoding", "UTF8"),
    ("server_version", SERVER_VERSION),
    ("server_version_num", "170000"),
    ("standard_conforming_strings", "on"),
];

/// The settings that accept any value, because the gateway has nothing that they could change, with
/// the values that it shows. Timestamps always have an offset, and floats all their digits.
const IGNORED: [(&str, &str); 9] = [
    ("client_min_messages", "notice"),
    ("extra_float_digits", "1"),
    ("geqo", "off"),
    ("idle_in_transaction_session_timeout", "0"),
    ("intervalstyle", "postgres"),
    ("jit", "off"),
    ("lock_timeout", "0"),
    ("search_path", "public"),
    ("timezone", "UTC"),
];

/// Maximum length of `application_name` in characters, as in PostgreSQL.
const APPLICATION_NAME_MAX: usize = 63;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    application_name: String,
    client_encoding: &'static str,
    pub default_isolation: Isolation,
    pub default_read_only: bool,
    pub statement_timeout: Option<Duration>,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            application_name: String::new(),
            client_encoding: "UTF8",
            default_isolation: Isolation::ReadCommitted,
            default_read_only: false,
            statement_timeout: None,
        }
    }
}

impl Settings {
    /// Returns a setting, whose name is in lower case.
    pub fn get(&self, name: &str) -> Result<String> {
        Ok(match name {
            "application_name" => self.application_name.clone(),
            "client_encoding" => self.client_encoding.into(),
            "default_transaction_isolation" => self.default_isolation.name().into(),
            "default_transaction_read_only" => on_or_off(self.default_read_only),
            "statement_timeout" => match self.statement_timeout {
                Some(limit) => format!("{}ms", limit.as_millis()),
                None => "0".into(),
            },
            _ => {
                lookup(&FIXED, name).or(lookup(&IGNORED, name)).ok_or_else(|| unknown(name))?.into()
            }
        })
    }

    /// Changes a setting, whose name is in lower case.
    pub fn set(&mut self, name: &str, value: &str) -> Result<()> {
        let invalid = || {
            let message = format!("invalid value for parameter \"{name}\": \"{}\"", excerpt(value));
            SqlError::new(code::INVALID_PARAMETER_VALUE, message)
        };
        let lower = value.trim().to_ascii_lowercase();
        match name {
            "application_name" => {
                let printable = value.chars().filter(|letter| !letter.is_control());
                self.application_name = printable.take(APPLICATION_NAME_MAX).collect();
            }
            "client_encoding" => {
                // asyncpg sends 'utf-8' with the quotes. SQL_ASCII asks for no conversion.
                self.client_encoding = match &*lower.replace(['-', '_', '\''], "") {
                    "utf8" | "unicode" => "UTF8",
                    "sqlascii" => "SQL_ASCII",
                    _ => return Err(invalid().hint("The gateway supports only UTF8.")),
                };
            }
            "default_transaction_isolation" => {
                let level = Isolation::ALL.into_iter().find(|level| level.name() == lower);
                self.default_isolation = level.ok_or_else(invalid)?;
            }
            "default_transaction_read_only" => {
                self.default_read_only = boolean(&lower).map_err(|_| invalid())?;
            }
            "statement_timeout" => {
                let limit = duration(&lower).ok_or_else(invalid)?;
                self.statement_timeout = (!limit.is_zero()).then_some(limit);
            }
            // The order of day and month matters only for spellings that are not accepted.
            "datestyle" if lower.starts_with("iso") => {}
            "standard_conforming_strings" if boolean(&lower) == Ok(true) => {}
            _ if lookup(&IGNORED, name).is_some() => {}
            _ => {
                let fixed = lookup(&FIXED, name).ok_or_else(|| unknown(name))?;
                if !fixed.eq_ignore_ascii_case(&lower) {
                    return Err(invalid().detail(format!("The gateway supports only {fixed}.")));
                }
            }
        }
        Ok(())
    }
}

pub fn on_or_off(truth: bool) -> String {
    if truth { "on".into() } else { "off".into() }
}

fn lookup(table: &[(&str, &'static str)], wanted: &str) -> Option<&'static str> {
    table.iter().find(|(name, _)| *name == wanted).map(|(_, value)| *value)
}

/// Parses a time such as `5s`. The default unit is milliseconds.
fn duration(text: &str) -> Option<Duration> {
    let count = text.trim_end_matches(|letter: char| letter.is_ascii_alphabetic());
    let unit_ms = match &text[count.len()..] {
        "" | "ms" => 1,
        "s" => 1_000,
        "min" => 60_000,
        "h" => 3_600_000,
        _ => return None,
    };
    Some(Duration::from_millis(count.trim_end().parse::<u32>().ok()?.checked_mul(unit_ms)?.into()))
}

fn unknown(name: &str) -> SqlError {
    let message = format!("unrecognized configuration parameter \"{}\"", excerpt(name));
    SqlError::new(code::UNDEFINED_OBJECT, message)
}
