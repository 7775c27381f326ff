//! [`Transaction`]: the transaction block of a session, and the settings that it can roll back.
//!
//! A block never contains a write, so it has nothing to commit. It exists because several drivers
//! send `BEGIN` before every statement, and because queries may want one snapshot. Guarantees that
//! the status reported to the client changes as in PostgreSQL.

use aspen_client::ReadAt;
use pgwire::messages::response::TransactionStatus;

use crate::error::{Result, SqlError, code};
use crate::limits::SAVEPOINTS_MAX;
use crate::settings::{Settings, on_or_off};
use crate::statement::{Isolation, Modes, Scope};

pub struct Transaction {
    /// The settings in effect.
    settings: Settings,
    /// The settings after the login, to which `RESET` returns.
    initial: Settings,
    block: Option<Block>,
    implicit: Implicit,
}

/// The transaction of a batch of statements outside a block.
#[derive(Default)]
struct Implicit {
    /// The settings after an error, if they have been changed.
    before: Option<Settings>,
    uses_snapshot: bool,
    snapshot: Option<ReadAt>,
}

struct Block {
    has_failed: bool,
    isolation: Isolation,
    is_read_only: bool,
    /// The state that the queries see, once the first has run.
    snapshot: Option<ReadAt>,
    /// The settings after a rollback.
    before: Settings,
    /// The settings after a commit, which lack the changes by `SET LOCAL`.
    after: Settings,
    savepoints: Vec<Savepoint>,
}

struct Savepoint {
    name: String,
    settings: Settings,
    after: Settings,
}

impl Transaction {
    pub fn new(settings: Settings) -> Transaction {
        Transaction {
            initial: settings.clone(),
            settings,
            block: None,
            implicit: Implicit::default(),
        }
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    pub fn status(&self) -> TransactionStatus {
        match &self.block {
            None => TransactionStatus::Idle,
            Some(block) if block.has_failed => TransactionStatus::Error,
            Some(_) => TransactionStatus::Transaction,
        }
    }

    pub fn is_in_block(&self) -> bool {
        self.block.is_some()
    }

    /// Starts a block, unless there is one.
    pub fn begin(&mut self, modes: Modes) -> Result<()> {
        // The block takes over the statements that precede it in a batch.
        let implicit = std::mem::take(&mut self.implicit);
        self.block.get_or_insert_with(|| Block {
            has_failed: false,
            isolation: self.settings.default_isolation,
            is_read_only: self.settings.default_read_only,
            snapshot: implicit.snapshot,
            before: implicit.before.unwrap_or_else(|| self.settings.clone()),
            after: self.settings.clone(),
            savepoints: vec![],
        });
        self.set_modes(modes)
    }

    pub fn set_modes(&mut self, modes: Modes) -> Result<()> {
        let Some(block) = &mut self.block else { return Ok(()) };
        if let Some(isolation) = modes.isolation {
            if block.snapshot.is_some() && isolation != block.isolation {
                let message = "SET TRANSACTION ISOLATION LEVEL must be called before any query";
                return Err(SqlError::new(code::ACTIVE_SQL_TRANSACTION, message));
            }
            block.isolation = isolation;
        }
        block.is_read_only = modes.is_read_only.unwrap_or(block.is_read_only);
        Ok(())
    }

    /// Ends the block. Returns the command tag, which is `ROLLBACK` if the block has failed.
    pub fn commit(&mut self) -> &'static str {
        if self.status() == TransactionStatus::Error {
            self.rollback();
            return "ROLLBACK";
        }
        if let Some(block) = self.block.take() {
            self.settings = block.after;
        }
        self.end_implicit();
        "COMMIT"
    }

    pub fn rollback(&mut self) {
        if let Some(block) = self.block.take() {
            self.settings = block.before;
        } else if let Some(before) = self.implicit.before.take() {
            self.settings = before;
        }
        self.end_implicit();
    }

    /// Commits the statements outside a block.
    pub fn end_implicit(&mut self) {
        self.implicit = Implicit::default();
    }

    pub fn could_need_implicit_snapshot(&self) -> bool {
        self.block.is_none() && self.settings.default_isolation.needs_snapshot()
    }

    pub fn use_implicit_snapshot(&mut self) {
        self.implicit.uses_snapshot = true;
    }

    /// Records an error, after which a block accepts only statements that end it.
    pub fn fail(&mut self) {
        match &mut self.block {
            Some(block) => block.has_failed = true,
            None => self.rollback(),
        }
    }

    pub fn savepoint(&mut self, name: &str) -> Result<()> {
        let block = self.block.as_mut().ok_or_else(|| no_block("SAVEPOINT"))?;
        if block.savepoints.len() == SAVEPOINTS_MAX {
            return Err(SqlError::too_many("savepoints", SAVEPOINTS_MAX));
        }
        let settings = self.settings.clone();
        block.savepoints.push(Savepoint {
            name: name.into(),
            settings,
            after: block.after.clone(),
        });
        Ok(())
    }

    pub fn release(&mut self, name: &str) -> Result<()> {
        let block = self.block.as_mut().ok_or_else(|| no_block("RELEASE SAVEPOINT"))?;
        block.savepoints.truncate(block.position_of(name)?);
        Ok(())
    }

    pub fn rollback_to(&mut self, name: &str) -> Result<()> {
        let block = self.block.as_mut().ok_or_else(|| no_block("ROLLBACK TO SAVEPOINT"))?;
        let position = block.position_of(name)?;
        block.savepoints.truncate(position + 1);
        self.settings = block.savepoints[position].settings.clone();
        block.after = block.savepoints[position].after.clone();
        block.has_failed = false;
        Ok(())
    }

    /// Returns the state that the next query must read, or `None` if it must first take a snapshot.
    pub fn read_at(&mut self) -> Option<ReadAt> {
        match &mut self.block {
            None if self.implicit.uses_snapshot => self.implicit.snapshot,
            None => Some(ReadAt::Latest),
            Some(block) if block.isolation.needs_snapshot() => block.snapshot,
            Some(block) => Some(*block.snapshot.insert(ReadAt::Latest)),
        }
    }

    pub fn set_snapshot(&mut self, at: ReadAt) {
        match &mut self.block {
            Some(block) => block.snapshot = Some(at),
            None => self.implicit.snapshot = Some(at),
        }
    }

    pub fn show(&self, name: &str) -> Result<String> {
        match (name, &self.block) {
            ("transaction_isolation", Some(block)) => Ok(block.isolation.name().into()),
            ("transaction_isolation", None) => Ok(self.settings.default_isolation.name().into()),
            ("transaction_read_only", Some(block)) => Ok(on_or_off(block.is_read_only)),
            ("transaction_read_only", None) => Ok(on_or_off(self.settings.default_read_only)),
            _ => self.settings.get(name),
        }
    }

    /// Changes a setting. A value of `None` is the one after the login.
    pub fn set(&mut self, name: &str, value: Option<&str>, scope: Scope) -> Result<()> {
        let value = match value {
            Some(value) => value.to_string(),
            // A session cannot change its principal, so there is nothing to reset.
            None if name == "session_authorization" => return Ok(()),
            None => self.initial.get(name)?,
        };
        match (&mut self.block, scope) {
            // Outside a block, the statement is the whole transaction.
            (None, Scope::Transaction) => self.settings.clone().set(name, &value),
            (None, Scope::Session) => {
                self.implicit.before.get_or_insert_with(|| self.settings.clone());
                self.settings.set(name, &value)
            }
            (Some(_), Scope::Transaction) => self.settings.set(name, &value),
            (Some(block), Scope::Session) => {
                block.after.set(name, &value)?;
                self.settings.set(name, &value)
            }
        }
    }

    pub fn set_default_modes(&mut self, modes: Modes) -> Result<()> {
        if let Some(isolation) = modes.isolation {
            self.set("default_transaction_isolation", Some(isolation.name()), Scope::Session)?;
        }
        if let Some(is_read_only) = modes.is_read_only {
            let value = on_or_off(is_read_only);
            self.set("default_transaction_read_only", Some(&value), Scope::Session)?;
        }
        Ok(())
    }

    pub fn reset_all(&mut self) {
        let previous = std::mem::replace(&mut self.settings, self.initial.clone());
        match &mut self.block {
            Some(block) => block.after = self.initial.clone(),
            None => {
                self.implicit.before.get_or_insert(previous);
            }
        }
    }
}

impl Block {
    fn position_of(&self, name: &str) -> Result<usize> {
        self.savepoints.iter().rposition(|savepoint| savepoint.name == name).ok_or_else(|| {
            let message = format!("savepoint \"{name}\" does not exist");
            SqlError::new(code::INVALID_SAVEPOINT_SPECIFICATION, message)
        })
    }
}

fn no_block(statement: &str) -> SqlError {
    let message = format!("{statement} can only be used in transaction blocks");
    SqlError::new(code::NO_ACTIVE_SQL_TRANSACTION, message)
}
