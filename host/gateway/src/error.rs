//! [`SqlError`]: an error as a PostgreSQL client sees it.
//!
//! The codes are from appendix A of PostgreSQL's manual. Functions cannot choose a code, because
//! drivers act on some: JDBC repeats a statement after 26000.

use std::fmt::Display;

use aspen_client::ErrorKind;
use pgwire::messages::response::{ErrorResponse, NoticeResponse};

pub type Result<T> = std::result::Result<T, SqlError>;

/// The SQLSTATE codes, under PostgreSQL's names.
pub mod code {
    pub const PROTOCOL_VIOLATION: &str = "08P01";
    pub const TRANSACTION_RESOLUTION_UNKNOWN: &str = "08007";
    pub const FEATURE_NOT_SUPPORTED: &str = "0A000";
    pub const NUMERIC_VALUE_OUT_OF_RANGE: &str = "22003";
    pub const NULL_VALUE_NOT_ALLOWED: &str = "22004";
    pub const CHARACTER_NOT_IN_REPERTOIRE: &str = "22021";
    pub const INVALID_PARAMETER_VALUE: &str = "22023";
    pub const INVALID_TEXT_REPRESENTATION: &str = "22P02";
    pub const INVALID_BINARY_REPRESENTATION: &str = "22P03";
    pub const UNIQUE_VIOLATION: &str = "23505";
    pub const ACTIVE_SQL_TRANSACTION: &str = "25001";
    pub const READ_ONLY_SQL_TRANSACTION: &str = "25006";
    pub const NO_ACTIVE_SQL_TRANSACTION: &str = "25P01";
    pub const IN_FAILED_SQL_TRANSACTION: &str = "25P02";
    pub const INVALID_SQL_STATEMENT_NAME: &str = "26000";
    pub const INVALID_PASSWORD: &str = "28P01";
    pub const INVALID_CURSOR_NAME: &str = "34000";
    pub const EXTERNAL_ROUTINE_EXCEPTION: &str = "38000";
    pub const INVALID_SAVEPOINT_SPECIFICATION: &str = "3B001";
    pub const SERIALIZATION_FAILURE: &str = "40001";
    pub const INSUFFICIENT_PRIVILEGE: &str = "42501";
    pub const SYNTAX_ERROR: &str = "42601";
    pub const DUPLICATE_COLUMN: &str = "42701";
    pub const UNDEFINED_COLUMN: &str = "42703";
    pub const UNDEFINED_OBJECT: &str = "42704";
    pub const DATATYPE_MISMATCH: &str = "42804";
    pub const WRONG_OBJECT_TYPE: &str = "42809";
    pub const UNDEFINED_FUNCTION: &str = "42883";
    pub const UNDEFINED_PARAMETER: &str = "42P02";
    pub const DUPLICATE_CURSOR: &str = "42P03";
    pub const DUPLICATE_PREPARED_STATEMENT: &str = "42P05";
    pub const INDETERMINATE_DATATYPE: &str = "42P18";
    pub const INSUFFICIENT_RESOURCES: &str = "53000";
    pub const TOO_MANY_CONNECTIONS: &str = "53300";
    pub const PROGRAM_LIMIT_EXCEEDED: &str = "54000";
    pub const OBJECT_NOT_IN_PREREQUISITE_STATE: &str = "55000";
    pub const QUERY_CANCELED: &str = "57014";
    pub const ADMIN_SHUTDOWN: &str = "57P01";
    pub const CANNOT_CONNECT_NOW: &str = "57P03";
    pub const SNAPSHOT_TOO_OLD: &str = "72000";
    pub const RAISE_EXCEPTION: &str = "P0001";
    pub const INTERNAL_ERROR: &str = "XX000";
}

/// Maximum number of characters of a client's value that a message repeats.
const EXCERPT_CHARS_MAX: usize = 80;

/// PostgreSQL's message for a prepared statement whose columns have changed.
const RESULT_TYPE_CHANGED: &str = "cached plan must not change result type";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SqlError {
    pub code: &'static str,
    pub message: String,
    pub detail: Option<String>,
    pub hint: Option<&'static str>,
    /// The position in the query, in characters from 1.
    pub position: Option<usize>,
}

impl SqlError {
    pub fn new(code: &'static str, message: impl Into<String>) -> SqlError {
        SqlError { code, message: message.into(), detail: None, hint: None, position: None }
    }

    pub fn protocol(message: impl Into<String>) -> SqlError {
        SqlError::new(code::PROTOCOL_VIOLATION, message)
    }

    /// Creates the error for text that is not a value of its type.
    pub fn expected(what: impl Display, text: &str) -> SqlError {
        let message = format!("expected {what}, found \"{}\"", excerpt(text));
        SqlError::new(code::INVALID_TEXT_REPRESENTATION, message)
    }

    /// Creates the error for something of which there is more than `limit`.
    pub fn too_many(things: &str, limit: usize) -> SqlError {
        let message = format!("too many {things}; the limit is {limit}");
        SqlError::new(code::PROGRAM_LIMIT_EXCEEDED, message)
    }

    pub fn not_utf8() -> SqlError {
        let message = "invalid byte sequence for encoding \"UTF8\"";
        SqlError::new(code::CHARACTER_NOT_IN_REPERTOIRE, message)
    }

    pub fn result_type_changed() -> SqlError {
        SqlError::new(code::FEATURE_NOT_SUPPORTED, RESULT_TYPE_CHANGED)
            .hint("A deployment has changed the function's result. Prepare the statement again.")
    }

    pub fn hint(self, hint: &'static str) -> SqlError {
        SqlError { hint: Some(hint), ..self }
    }

    pub fn detail(self, detail: impl Into<String>) -> SqlError {
        SqlError { detail: Some(detail.into()), ..self }
    }

    /// Prefixes the message with the place of the error, such as an argument or a field.
    pub fn context(self, place: impl Display) -> SqlError {
        SqlError { message: format!("{place}: {}", self.message), ..self }
    }

    /// Returns true if the statement did not fit the function's signature, and so had no effect.
    pub fn depends_on_signature(&self) -> bool {
        let classes = ["0A", "22", "25", "42"];
        self.code != code::INSUFFICIENT_PRIVILEGE
            && classes.iter().any(|class| self.code.starts_with(class))
    }

    /// Returns the message for an error that ends the statement.
    pub fn to_error(&self) -> ErrorResponse {
        ErrorResponse::new(self.fields("ERROR"))
    }

    /// Returns the message for an error that ends the connection.
    pub fn to_fatal(&self) -> ErrorResponse {
        ErrorResponse::new(self.fields("FATAL"))
    }

    pub fn to_warning(&self) -> NoticeResponse {
        NoticeResponse::new(self.fields("WARNING"))
    }

    /// Returns the fields that section 54.8 of PostgreSQL's manual defines.
    fn fields(&self, severity: &str) -> Vec<(u8, String)> {
        let position = self.position.map(|position| position.to_string());
        // JDBC and asyncpg prepare the statement again if this routine reports the error.
        let routine = (self.message == RESULT_TYPE_CHANGED).then_some("RevalidateCachedQuery");
        let all = [
            (b'S', Some(severity)),
            (b'V', Some(severity)),
            (b'C', Some(self.code)),
            (b'M', Some(self.message.as_str())),
            (b'D', self.detail.as_deref()),
            (b'H', self.hint),
            (b'P', position.as_deref()),
            (b'R', routine),
        ];
        let mut fields = vec![];
        for (kind, text) in all {
            if let Some(text) = text {
                // A zero byte would end the field, and let a function's error add other fields.
                fields.push((kind, text.replace('\0', "\\0")));
            }
        }
        fields
    }
}

impl From<aspen_client::Error> for SqlError {
    fn from(error: aspen_client::Error) -> SqlError {
        let code = match error.kind() {
            ErrorKind::InvalidArgument => code::INVALID_PARAMETER_VALUE,
            ErrorKind::Unavailable | ErrorKind::Closed => code::CANNOT_CONNECT_NOW,
            ErrorKind::NotFound => code::UNDEFINED_FUNCTION,
            ErrorKind::Conflict => code::SERIALIZATION_FAILURE,
            ErrorKind::FunctionError => code::RAISE_EXCEPTION,
            ErrorKind::FunctionFault => code::EXTERNAL_ROUTINE_EXCEPTION,
            ErrorKind::OutcomeUnknown => code::TRANSACTION_RESOLUTION_UNKNOWN,
            ErrorKind::PermissionDenied => code::INSUFFICIENT_PRIVILEGE,
            ErrorKind::ResourceExhausted => code::INSUFFICIENT_RESOURCES,
            ErrorKind::Compacted => code::SNAPSHOT_TOO_OLD,
            ErrorKind::IdempotencyMismatch => code::UNIQUE_VIOLATION,
            ErrorKind::FailedPrecondition => code::OBJECT_NOT_IN_PREREQUISITE_STATE,
            _ => code::INTERNAL_ERROR,
        };
        let converted = SqlError::new(code, error.to_string());
        if error.log().is_empty() { converted } else { converted.detail(error.log().join("\n")) }
    }
}

/// Returns the start of a text that a client sent.
pub fn excerpt(text: &str) -> String {
    match text.char_indices().nth(EXCERPT_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.into(),
    }
}
