//! Prepared statements and portals.

use std::collections::VecDeque;
use std::sync::Arc;

use pgwire::messages::data::DataRow;

use crate::datum::{Datum, utf8};
use crate::error::{Result, SqlError, code};
use crate::rows::{Format, Formats, Output};
use crate::statement::Statement;
use crate::types::InputType;

/// A statement with the types that its client has been promised.
pub struct Prepared {
    pub statement: Statement,
    pub parameters: Vec<ParameterType>,
    /// `None` if the statement returns no rows.
    pub output: Option<Output>,
    /// The size of the message that created it.
    pub bytes: usize,
}

#[derive(Clone, Copy)]
pub struct ParameterType {
    pub oid: u32,
    /// True if the client chose the type.
    pub is_declared: bool,
}

/// A statement with its parameters, and how far it has run.
pub struct Portal {
    pub prepared: Arc<Prepared>,
    pub formats: Formats,
    pub progress: Progress,
}

pub enum Progress {
    Bound(Vec<Datum>),
    /// The statement has run, so a further `Execute` only fetches the remaining rows.
    Ran(Completion),
    Failed,
}

/// The result of a statement.
pub struct Completion {
    pub rows: VecDeque<DataRow>,
    pub tag: Tag,
}

/// The command tag.
#[derive(Clone, Copy)]
pub enum Tag {
    /// That of an empty query, which has a message of its own.
    Empty,
    /// `SELECT`, followed by the number of rows.
    Select,
    Other(&'static str),
}

impl ParameterType {
    pub fn decode(self, bytes: &[u8], format: Format) -> Result<Datum> {
        // The function's type is more exact than the one that was announced for it.
        if format == Format::Text && !self.is_declared {
            return Ok(Datum::Unknown(utf8(bytes)?.into()));
        }
        let Some(ty) = InputType::with_oid(self.oid) else {
            let message = format!("the type with OID {} is not supported", self.oid);
            return Err(SqlError::new(code::DATATYPE_MISMATCH, message));
        };
        match format {
            Format::Text => Datum::from_text(utf8(bytes)?, ty),
            Format::Binary => Datum::from_binary(bytes, ty),
        }
    }
}

impl Portal {
    pub fn new(prepared: Arc<Prepared>, parameters: Vec<Datum>, formats: Formats) -> Portal {
        Portal { prepared, formats, progress: Progress::Bound(parameters) }
    }

    /// Returns the size of its statement, and of its parameters or its remaining rows.
    pub fn bytes(&self) -> usize {
        let held = match &self.progress {
            Progress::Bound(parameters) => parameters.iter().map(Datum::bytes).sum(),
            Progress::Ran(completion) => completion.rows.iter().map(|row| row.data.len()).sum(),
            Progress::Failed => 0,
        };
        self.prepared.bytes + held
    }
}

impl From<&'static str> for Completion {
    fn from(tag: &'static str) -> Completion {
        Completion { rows: VecDeque::new(), tag: Tag::Other(tag) }
    }
}
