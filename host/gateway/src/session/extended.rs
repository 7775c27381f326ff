//! The messages of the extended query protocol.

use std::sync::Arc;

use pgwire::messages::Message;
use pgwire::messages::data::{NoData, ParameterDescription};
use pgwire::messages::extendedquery::{
    Bind, BindComplete, Close, CloseComplete, Describe, Execute, Parse, ParseComplete,
    TARGET_TYPE_BYTE_PORTAL, TARGET_TYPE_BYTE_STATEMENT,
};

use super::calls::Company;
use super::commands::no_statement;
use super::portal::{Portal, Progress};
use super::state::{Session, Step};
use crate::datum::{Allowance, Datum};
use crate::error::{Result, SqlError, code, excerpt};
use crate::limits::{PORTAL_BYTES_MAX, PORTALS_MAX, STATEMENT_BYTES_MAX, STATEMENTS_MAX};
use crate::parser::parse;
use crate::rows::Formats;
use crate::types::VOID;

/// The size of a portal from which other sessions run before it does.
const YIELD_BYTES_MIN: usize = 64 << 10;

impl Session {
    pub(super) async fn parse(&mut self, message: Parse) -> Step<()> {
        let bytes = message.message_length();
        let name = message.name.unwrap_or_default();
        if name.is_empty() {
            self.statements.remove("");
        } else {
            self.check_new_statement(&name, bytes)?;
        }

        let Ok([statement]) = <[_; 1]>::try_from(parse(&message.query)?) else {
            let message = "cannot insert multiple commands into a prepared statement";
            return Err(SqlError::new(code::SYNTAX_ERROR, message).into());
        };
        let prepared = self.prepare(statement, &message.type_oids, bytes).await?;
        self.statements.insert(name, Arc::new(prepared));
        self.wire.send(&ParseComplete::new());
        Ok(())
    }

    pub(super) fn bind(&mut self, message: Bind) -> Step<()> {
        let statement = message.statement_name.unwrap_or_default();
        let prepared = self.statements.get(&statement).ok_or_else(|| no_statement(&statement))?;
        self.check_not_failed(&prepared.statement)?;
        let name = message.portal_name.unwrap_or_default();
        if !name.is_empty() {
            self.check_new_portal(&name)?;
        }

        let supplied = message.parameters.len();
        let required = prepared.parameters.len();
        if supplied != required {
            return Err(SqlError::protocol(format!(
                "bind message supplies {supplied} parameters, but the statement requires {required}"
            ))
            .into());
        }
        let formats = Formats::new(&message.parameter_format_codes, supplied)?;
        let mut allowance = Allowance::default();
        let mut parameters = vec![];
        for (index, (value, ty)) in message.parameters.iter().zip(&prepared.parameters).enumerate()
        {
            let datum = match value {
                Some(bytes) if ty.oid != VOID => ty.decode(bytes, formats.get(index)),
                _ => Ok(Datum::Null),
            };
            let number = index + 1;
            let datum =
                datum.map_err(|error| error.context(format_args!("parameter ${number}")))?;
            allowance.charge(&datum)?;
            parameters.push(datum);
        }

        let formats = match &prepared.output {
            Some(output) => {
                Formats::new(&message.result_column_format_codes, output.columns.len())?
            }
            None => Formats::default(),
        };
        self.portals.insert(name, Portal::new(prepared.clone(), parameters, formats));
        self.wire.send(&BindComplete::new());
        Ok(())
    }

    pub(super) fn describe(&mut self, message: &Describe) -> Step<()> {
        let name = message.name.as_deref().unwrap_or_default();
        let (prepared, formats) = match message.target_type {
            TARGET_TYPE_BYTE_STATEMENT => {
                let prepared = self.statements.get(name).ok_or_else(|| no_statement(name))?;
                let oids = prepared.parameters.iter().map(|parameter| parameter.oid).collect();
                self.wire.send(&ParameterDescription::new(oids));
                (prepared, &Formats::default())
            }
            TARGET_TYPE_BYTE_PORTAL => {
                let portal = self.portals.get(name).ok_or_else(|| no_portal(name))?;
                (&portal.prepared, &portal.formats)
            }
            _ => return Err(SqlError::protocol("invalid DESCRIBE message subtype").into()),
        };
        match &prepared.output {
            Some(output) => self.wire.send(&output.description(formats)),
            None => self.wire.send(&NoData::new()),
        }
        Ok(())
    }

    pub(super) async fn execute(&mut self, message: Execute) -> Step<()> {
        let name = message.name.unwrap_or_default();
        let mut portal = self.portals.remove(&name).ok_or_else(|| no_portal(&name))?;
        let company = if self.has_executed { Company::Batch } else { Company::Unknown };
        self.has_executed = true;
        let limit = usize::try_from(message.max_rows).ok().filter(|limit| *limit > 0);

        // Portals that were bound while they were empty could otherwise all fill with rows.
        if matches!(portal.progress, Progress::Bound(_)) {
            self.check_portal_bytes()?;
        }
        // Converting large arguments takes long, and may fail before anything is awaited.
        if portal.bytes() > YIELD_BYTES_MIN {
            tokio::task::yield_now().await;
        }
        let result = self.run_portal(&mut portal, company, limit).await;
        self.portals.insert(name, portal);
        result
    }

    /// Never fails, because it may follow a call that has committed.
    pub(super) fn close(&mut self, message: &Close) {
        let name = message.name.as_deref().unwrap_or_default();
        if message.target_type == TARGET_TYPE_BYTE_STATEMENT {
            self.statements.remove(name);
        } else {
            self.portals.remove(name);
        }
        self.wire.send(&CloseComplete::new());
    }

    fn check_new_statement(&self, name: &str, bytes: usize) -> Result<()> {
        if self.statements.contains_key(name) {
            let message = format!("prepared statement \"{}\" already exists", excerpt(name));
            return Err(SqlError::new(code::DUPLICATE_PREPARED_STATEMENT, message));
        }
        let hint = "Use parameters instead of literals, and close unused statements.";
        let named = self.statements.iter().filter(|(name, _)| !name.is_empty());
        if named.clone().count() == STATEMENTS_MAX {
            return Err(SqlError::too_many("prepared statements", STATEMENTS_MAX).hint(hint));
        }
        if named.map(|(_, prepared)| prepared.bytes).sum::<usize>() + bytes > STATEMENT_BYTES_MAX {
            let things = "bytes of prepared statements";
            return Err(SqlError::too_many(things, STATEMENT_BYTES_MAX).hint(hint));
        }
        Ok(())
    }

    fn check_new_portal(&self, name: &str) -> Result<()> {
        if self.portals.contains_key(name) {
            let message = format!("portal \"{}\" already exists", excerpt(name));
            return Err(SqlError::new(code::DUPLICATE_CURSOR, message));
        }
        if self.portals.keys().filter(|name| !name.is_empty()).count() == PORTALS_MAX {
            return Err(SqlError::too_many("portals", PORTALS_MAX));
        }
        self.check_portal_bytes()
    }

    fn check_portal_bytes(&self) -> Result<()> {
        if self.portals.values().map(Portal::bytes).sum::<usize>() > PORTAL_BYTES_MAX {
            return Err(SqlError::too_many("bytes in open portals", PORTAL_BYTES_MAX));
        }
        Ok(())
    }
}

fn no_portal(name: &str) -> SqlError {
    SqlError::new(code::INVALID_CURSOR_NAME, format!("portal \"{}\" does not exist", excerpt(name)))
}
