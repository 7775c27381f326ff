//! [`Statement`]: what the gateway can execute.
//!
//! Apart from calls, these are the statements that drivers and connection pools send on their own.

use crate::datum::{Allowance, Datum};
use crate::error::{Result, SqlError, code};
use crate::types::InputType;

#[derive(Clone, Debug, PartialEq)]
pub enum Statement {
    /// A query with only blanks, comments and semicolons, which some drivers use as a ping.
    Empty,
    /// `CALL component.function(...)`
    Call(Call),
    /// `SELECT ... FROM component.function(...)`, or `SELECT component.function(...)`
    Select(Call, Projection),
    /// `SELECT 1, version()`, with the name of each column.
    Constants(Vec<(String, Constant)>),
    Listen {
        channel: String,
        call: Call,
    },
    /// `None` stands for all channels.
    Unlisten(Option<String>),
    Begin(Modes),
    Commit,
    Rollback,
    Savepoint(String),
    Release(String),
    RollbackTo(String),
    SetTransaction(Modes),
    SetSessionCharacteristics(Modes),
    /// A value of `None` is the default.
    Set {
        name: String,
        value: Option<String>,
        scope: Scope,
    },
    /// `None` stands for all settings.
    Reset(Option<String>),
    Show(String),
    /// `None` stands for all prepared statements.
    Deallocate(Option<String>),
    CloseAll,
    DiscardAll,
    /// A statement about something that the gateway does not have, such as `DISCARD TEMP`, with its
    /// command tag.
    Nothing(&'static str),
}

#[derive(Clone, Debug, PartialEq)]
pub struct Call {
    pub component: String,
    pub function: String,
    pub arguments: Vec<Argument>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Argument {
    pub name: Option<String>,
    pub value: Expression,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Expression {
    /// A parameter, counted from 0.
    Parameter(usize),
    Literal(Datum),
    Cast(Box<Expression>, InputType),
    Array(Vec<Expression>),
}

/// The columns that a `SELECT` takes from a function's result.
#[derive(Clone, Debug, PartialEq)]
pub enum Projection {
    /// `SELECT * FROM f() AS alias`. The alias names the column of a single value.
    All { alias: Option<String> },
    /// `SELECT a, b AS c FROM f()`: each column and its name in the output.
    Columns { columns: Vec<(String, String)>, alias: Option<String> },
    /// `SELECT f() AS alias`
    Value { alias: Option<String> },
}

#[derive(Clone, Debug, PartialEq)]
pub enum Constant {
    Integer(i32),
    Bool(bool),
    Text(String),
    Version,
    Database,
    User,
    BackendPid,
    Setting(String),
}

/// The properties of a transaction that a statement specifies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Modes {
    pub isolation: Option<Isolation>,
    pub is_read_only: Option<bool>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    ReadUncommitted,
    ReadCommitted,
    RepeatableRead,
    Serializable,
}

/// How long a setting lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    Session,
    Transaction,
}

impl Statement {
    pub fn call(&self) -> Option<&Call> {
        match self {
            Statement::Call(call) | Statement::Select(call, _) => Some(call),
            Statement::Listen { call, .. } => Some(call),
            _ => None,
        }
    }

    /// Removes the arguments that consist of a parameter for which `is_removed` is true.
    pub fn remove_parameters(&mut self, is_removed: impl Fn(usize) -> bool) {
        if let Statement::Call(call) | Statement::Select(call, _) = self {
            call.arguments.retain(|argument| match argument.value {
                Expression::Parameter(index) => !is_removed(index),
                _ => true,
            });
        }
    }

    /// Returns true if the statement may run in a transaction block that has failed.
    pub fn ends_failure(&self) -> bool {
        use Statement::{Commit, Empty, Rollback, RollbackTo};
        matches!(self, Empty | Commit | Rollback | RollbackTo(_))
    }
}

impl Expression {
    /// Returns the value. Without the allowance, a short statement could copy a large parameter
    /// many times.
    pub fn evaluate(&self, parameters: &[Datum], allowance: &mut Allowance) -> Result<Datum> {
        let datum = match self {
            Expression::Parameter(index) => parameters.get(*index).cloned().ok_or_else(|| {
                let message = format!("there is no parameter ${}", index + 1);
                SqlError::new(code::UNDEFINED_PARAMETER, message)
            })?,
            Expression::Literal(datum) => datum.clone(),
            Expression::Cast(inner, ty) => inner.evaluate(parameters, allowance)?.cast(*ty)?,
            Expression::Array(items) => {
                let items = items.iter().map(|item| item.evaluate(parameters, allowance));
                return items.collect::<Result<_>>().map(Datum::Array);
            }
        };
        allowance.charge(&datum)?;
        Ok(datum)
    }
}

impl Isolation {
    pub const ALL: [Isolation; 4] = [
        Isolation::ReadUncommitted,
        Isolation::ReadCommitted,
        Isolation::RepeatableRead,
        Isolation::Serializable,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Isolation::ReadUncommitted => "read uncommitted",
            Isolation::ReadCommitted => "read committed",
            Isolation::RepeatableRead => "repeatable read",
            Isolation::Serializable => "serializable",
        }
    }

    /// Returns true if all queries of a transaction see one state.
    pub fn needs_snapshot(self) -> bool {
        matches!(self, Isolation::RepeatableRead | Isolation::Serializable)
    }
}
