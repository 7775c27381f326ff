//! [`TableError`]: why a table operation or a schema change failed.

use std::fmt;

/// A failed table operation. The operation wrote nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableError {
    kind: TableErrorKind,
    message: String,
    constraint: Option<Box<Constraint>>,
}

/// The primary key or the unique index that a row violates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Constraint {
    /// The name of the unique index, or `None` for the primary key.
    pub index: Option<String>,
    /// The fields of the index or of the primary key, in their order.
    pub fields: Vec<String>,
}

/// The category of a [`TableError`]. A function sees only the first three; the others end the call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TableErrorKind {
    /// A value does not match the schema or exceeds a limit.
    Invalid,
    /// Another row has the same primary key, or the same values in a unique index.
    Duplicate,
    /// The row to update does not exist.
    NotFound,
    /// The table or index does not exist, or its declaration differs from the registered one.
    Schema,
    /// The operation must wait for a schema change to finish.
    Pending,
    /// Stored data violates the schema, as it may after a forced write.
    Corrupt,
}

impl TableErrorKind {
    /// Creates an error of this kind.
    pub fn error(self, message: impl Into<String>) -> TableError {
        TableError { kind: self, message: message.into(), constraint: None }
    }
}

impl Constraint {
    /// Creates an error of the kind `Duplicate`.
    pub fn error(self, message: impl Into<String>) -> TableError {
        TableError { constraint: Some(self.into()), ..TableErrorKind::Duplicate.error(message) }
    }
}

impl TableError {
    pub fn kind(&self) -> TableErrorKind {
        self.kind
    }

    /// Returns the violated constraint, if the kind is `Duplicate`.
    pub fn constraint(&self) -> Option<&Constraint> {
        self.constraint.as_deref()
    }

    /// Prefixes the message with the table, field or element in which the error occurred.
    #[must_use]
    pub fn within(self, place: impl fmt::Display) -> Self {
        TableError { message: format!("{place}: {self}"), ..self }
    }
}

impl fmt::Display for TableError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for TableError {}

/// Allows `?` in a function whose error type is `string`.
impl From<TableError> for String {
    fn from(error: TableError) -> String {
        error.message
    }
}
