//! The state of a session, and how one of its steps fails.

use std::collections::HashMap;
use std::sync::Arc;

use super::portal::{Portal, Prepared};
use crate::channels::Channels;
use crate::clients::SharedClient;
use crate::error::SqlError;
use crate::registry::Backend;
use crate::settings::Settings;
use crate::transaction::Transaction;
use crate::wire::{End, Wire};

pub struct Session {
    pub(super) wire: Wire,
    pub(super) login: Login,
    pub(super) transaction: Transaction,
    /// The settings as the client knows them.
    pub(super) reported: Option<Settings>,
    /// By name. The name of the unnamed statement and of the unnamed portal is empty.
    pub(super) statements: HashMap<String, Arc<Prepared>>,
    pub(super) portals: HashMap<String, Portal>,
    pub(super) channels: Channels,
    /// True if no message has arrived since `ReadyForQuery`.
    pub(super) is_ready: bool,
    /// True if there has been an error since `ReadyForQuery`.
    pub(super) is_skipping: bool,
    /// True if a statement has run since `ReadyForQuery`.
    pub(super) has_executed: bool,
}

/// What the login has established.
pub struct Login {
    pub shared: Arc<SharedClient>,
    pub backend: Backend,
    /// The names that the client gave. They select nothing.
    pub user: String,
    pub database: String,
    pub settings: Settings,
    pub requires_idempotency_keys: bool,
}

pub(super) type Step<T> = Result<T, Failure>;

pub(super) enum Failure {
    /// The statement has failed.
    Error(SqlError),
    /// The connection has ended.
    End(End),
}

impl Session {
    pub fn new(wire: Wire, login: Login) -> Session {
        Session {
            wire,
            transaction: Transaction::new(login.settings.clone()),
            login,
            reported: None,
            statements: HashMap::new(),
            portals: HashMap::new(),
            channels: Channels::default(),
            is_ready: false,
            is_skipping: false,
            has_executed: false,
        }
    }
}

impl From<SqlError> for Failure {
    fn from(error: SqlError) -> Failure {
        Failure::Error(error)
    }
}

impl From<End> for Failure {
    fn from(end: End) -> Failure {
        Failure::End(end)
    }
}
