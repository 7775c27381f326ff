//! Prepares and runs statements, for both the simple and the extended protocol.

use aspen_client::Val;
use pgwire::messages::extendedquery::PortalSuspended;
use pgwire::messages::response::{CommandComplete, EmptyQueryResponse, TransactionStatus};

use super::calls::{Company, Execution};
use super::portal::{Completion, ParameterType, Portal, Prepared, Progress, Tag};
use super::state::{Session, Step};
use crate::error::{Result, SqlError, code};
use crate::function::Component;
use crate::rows::{Cardinality, Column, Formats, Output, Source};
use crate::settings::SERVER_VERSION;
use crate::statement::{Call, Constant, Scope, Statement};
use crate::types::{InputType, PgType, UNKNOWN, UNSPECIFIED, VOID};

/// The parameters of a statement with their implied types, and its output.
type Description = (Vec<(usize, InputType)>, Option<Output>);

impl Session {
    /// Determines the types of a statement. `declared` has the OIDs that the client chose.
    pub(super) async fn prepare(
        &self,
        mut statement: Statement,
        declared: &[u32],
        bytes: usize,
    ) -> Result<Prepared> {
        self.check_not_failed(&statement)?;
        statement.remove_parameters(|index| declared.get(index) == Some(&VOID));

        let (implied, output) = match statement.call() {
            None => (vec![], constant_output(&statement)),
            Some(call) => {
                let cached = self.component(call).await?;
                match describe(&statement, call, &cached) {
                    Ok(description) => description,
                    Err(error) => {
                        let current = self.newer_component(call, &cached, error).await?;
                        describe(&statement, call, &current)?
                    }
                }
            }
        };
        Ok(Prepared { statement, parameters: parameter_types(declared, &implied)?, output, bytes })
    }

    /// Runs a portal unless it has run, and sends up to `limit` of its rows.
    pub(super) async fn run_portal(
        &mut self,
        portal: &mut Portal,
        company: Company,
        limit: Option<usize>,
    ) -> Step<()> {
        let prepared = &*portal.prepared;
        self.check_not_failed(&prepared.statement)?;
        let formats = &portal.formats;
        let mut completion = match std::mem::replace(&mut portal.progress, Progress::Failed) {
            Progress::Failed => {
                let message = "the portal has failed, and cannot be run again";
                return Err(SqlError::new(code::OBJECT_NOT_IN_PREREQUISITE_STATE, message).into());
            }
            Progress::Ran(completion) => completion,
            Progress::Bound(parameters) => match prepared.statement.call() {
                Some(call) => {
                    let parameters = &parameters;
                    self.run_call(&Execution { prepared, call, parameters, formats, company })
                        .await?
                }
                None => self.run_command(prepared, formats)?,
            },
        };

        let count = completion.rows.len().min(limit.unwrap_or(usize::MAX));
        for row in completion.rows.drain(..count) {
            self.wire.send(&row);
        }
        match completion.tag {
            _ if !completion.rows.is_empty() => self.wire.send(&PortalSuspended::new()),
            Tag::Empty => self.wire.send(&EmptyQueryResponse::new()),
            Tag::Select => self.wire.send(&CommandComplete::new(format!("SELECT {count}"))),
            Tag::Other(tag) => self.wire.send(&CommandComplete::new(tag.into())),
        }
        portal.progress = Progress::Ran(completion);
        Ok(())
    }

    pub(super) fn check_not_failed(&self, statement: &Statement) -> Result<()> {
        if self.transaction.status() != TransactionStatus::Error || statement.ends_failure() {
            return Ok(());
        }
        let message = "current transaction is aborted, commands ignored until end of transaction \
                       block";
        Err(SqlError::new(code::IN_FAILED_SQL_TRANSACTION, message))
    }

    /// Runs a statement that does not use the cluster.
    fn run_command(&mut self, prepared: &Prepared, formats: &Formats) -> Result<Completion> {
        let tag = match &prepared.statement {
            Statement::Empty => {
                return Ok(Completion { rows: Default::default(), tag: Tag::Empty });
            }
            Statement::Constants(constants) => {
                let values = constants.iter().map(|(_, constant)| self.constant(constant));
                return one_row(prepared, values.collect::<Result<_>>()?, formats, Tag::Select);
            }
            Statement::Show(name) => {
                let value = Val::String(self.transaction.show(name)?);
                return one_row(prepared, vec![value], formats, Tag::Other("SHOW"));
            }
            Statement::Unlisten(channel) => {
                self.channels.unlisten(channel.as_deref());
                "UNLISTEN"
            }
            Statement::Deallocate(Some(name)) => {
                self.statements.remove(name).ok_or_else(|| no_statement(name))?;
                "DEALLOCATE"
            }
            Statement::Deallocate(None) => {
                self.statements.retain(|name, _| name.is_empty());
                "DEALLOCATE ALL"
            }
            Statement::CloseAll => {
                self.portals.clear();
                "CLOSE CURSOR ALL"
            }
            Statement::DiscardAll if self.transaction.is_in_block() => {
                let message = "DISCARD ALL cannot run inside a transaction block";
                return Err(SqlError::new(code::ACTIVE_SQL_TRANSACTION, message));
            }
            Statement::DiscardAll => {
                self.portals.clear();
                self.statements.retain(|name, _| name.is_empty());
                self.channels.unlisten(None);
                self.transaction.reset_all();
                "DISCARD ALL"
            }
            Statement::Nothing(tag) => tag,
            statement => self.control_transaction(statement)?,
        };
        Ok(tag.into())
    }

    /// Runs a statement about the transaction or the settings, and returns its command tag.
    fn control_transaction(&mut self, statement: &Statement) -> Result<&'static str> {
        self.warn_if_misplaced(statement);
        let transaction = &mut self.transaction;
        match statement {
            Statement::Begin(modes) => transaction.begin(*modes).map(|()| "BEGIN"),
            Statement::Commit => {
                self.portals.clear();
                Ok(transaction.commit())
            }
            Statement::Rollback => {
                self.portals.clear();
                transaction.rollback();
                Ok("ROLLBACK")
            }
            Statement::Savepoint(name) => transaction.savepoint(name).map(|()| "SAVEPOINT"),
            Statement::Release(name) => transaction.release(name).map(|()| "RELEASE"),
            Statement::RollbackTo(name) => transaction.rollback_to(name).map(|()| "ROLLBACK"),
            Statement::SetTransaction(modes) => transaction.set_modes(*modes).map(|()| "SET"),
            Statement::SetSessionCharacteristics(modes) => {
                transaction.set_default_modes(*modes).map(|()| "SET")
            }
            Statement::Set { name, value, scope } => {
                transaction.set(name, value.as_deref(), *scope).map(|()| "SET")
            }
            Statement::Reset(Some(name)) => {
                transaction.set(name, None, Scope::Session).map(|()| "RESET")
            }
            Statement::Reset(None) => {
                transaction.reset_all();
                Ok("RESET")
            }
            _ => Err(SqlError::new(code::INTERNAL_ERROR, "the statement is not a command")),
        }
    }

    /// Sends PostgreSQL's warning for a statement that has no effect in this state.
    fn warn_if_misplaced(&mut self, statement: &Statement) {
        let warning = match (statement, self.transaction.is_in_block()) {
            (Statement::Begin(_), true) => SqlError::new(
                code::ACTIVE_SQL_TRANSACTION,
                "there is already a transaction in progress",
            ),
            (
                Statement::Commit
                | Statement::Rollback
                | Statement::SetTransaction(_)
                | Statement::Set { scope: Scope::Transaction, .. },
                false,
            ) => SqlError::new(
                code::NO_ACTIVE_SQL_TRANSACTION,
                "there is no transaction in progress",
            ),
            _ => return,
        };
        self.wire.send(&warning.to_warning());
    }

    fn constant(&self, constant: &Constant) -> Result<Val> {
        Ok(match constant {
            Constant::Integer(number) => Val::S32(*number),
            Constant::Bool(truth) => Val::Bool(*truth),
            Constant::Text(text) => Val::String(text.clone()),
            // SQLAlchemy requires the text to name PostgreSQL.
            Constant::Version => {
                let own = env!("CARGO_PKG_VERSION");
                Val::String(format!("PostgreSQL {SERVER_VERSION} protocol, Aspen gateway {own}"))
            }
            Constant::Database => Val::String(self.login.database.clone()),
            Constant::User => Val::String(self.login.user.clone()),
            Constant::BackendPid => Val::S32(self.login.backend.id),
            Constant::Setting(name) => Val::String(self.transaction.show(name)?),
        })
    }
}

pub(super) fn no_statement(name: &str) -> SqlError {
    let message = format!("prepared statement \"{}\" does not exist", crate::error::excerpt(name));
    SqlError::new(code::INVALID_SQL_STATEMENT_NAME, message)
}

fn describe(statement: &Statement, call: &Call, component: &Component) -> Result<Description> {
    let function = component.function(call)?;
    let output = match statement {
        Statement::Call(_) => function.output.clone(),
        Statement::Select(_, projection) => {
            function.check_selectable(call)?;
            Some(function.project(projection)?)
        }
        _ => None,
    };
    Ok((function.arguments(call)?.parameter_types(), output))
}

/// Gives each parameter the type that the client declared, or else that of its first use.
fn parameter_types(declared: &[u32], implied: &[(usize, InputType)]) -> Result<Vec<ParameterType>> {
    let count = implied.iter().map(|(index, _)| index + 1).fold(declared.len(), usize::max);
    let mut types = vec![None; count];
    for (index, oid) in declared.iter().copied().enumerate() {
        if oid != UNSPECIFIED && oid != UNKNOWN {
            types[index] = Some(ParameterType { oid, is_declared: true });
        }
    }
    for (index, ty) in implied {
        types[*index].get_or_insert(ParameterType { oid: ty.oid(), is_declared: false });
    }

    if let Some(index) = types.iter().position(Option::is_none) {
        let message = format!("could not determine data type of parameter ${}", index + 1);
        return Err(SqlError::new(code::INDETERMINATE_DATATYPE, message));
    }
    Ok(types.into_iter().flatten().collect())
}

/// Returns the output of a statement that calls no function.
fn constant_output(statement: &Statement) -> Option<Output> {
    let mut columns = vec![];
    match statement {
        Statement::Show(name) => {
            columns.push(Column { name: name.clone(), source: Source::Part(0), ty: PgType::Text });
        }
        Statement::Constants(constants) => {
            for (index, (name, constant)) in constants.iter().enumerate() {
                let ty = match constant {
                    Constant::Integer(_) | Constant::BackendPid => PgType::Int4,
                    Constant::Bool(_) => PgType::Bool,
                    _ => PgType::Text,
                };
                columns.push(Column { name: name.clone(), source: Source::Part(index), ty });
            }
        }
        _ => return None,
    }
    Some(Output { cardinality: Cardinality::One, columns })
}

fn one_row(
    prepared: &Prepared,
    values: Vec<Val>,
    formats: &Formats,
    tag: Tag,
) -> Result<Completion> {
    let rows =
        prepared.output.as_ref().and_then(|output| output.rows(&Val::Tuple(values), formats));
    let rows = rows.ok_or_else(|| SqlError::new(code::INTERNAL_ERROR, "invalid row"))?;
    Ok(Completion { rows: rows.into(), tag })
}
