//! Runs `CALL`, `SELECT` and `LISTEN`.
//!
//! Guarantees that a function can write only if `permit_write` has allowed it. Everything else runs
//! as a query, which the nodes keep from writing even if the cached signature is outdated. Once a
//! call that may write has been sent, a cancel request is ignored.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use aspen_client::{Client, ErrorKind, ReadAt, Val};

use super::portal::{Completion, Prepared, Tag};
use super::state::{Failure, Session, Step};
use crate::datum::Datum;
use crate::error::{Result, SqlError, code};
use crate::function::{Component, Function, Request};
use crate::json::{self, call_error};
use crate::rows::Formats;
use crate::statement::{Call, Statement};
use crate::wire::Next;

/// How long a writing call waits for a `Sync` that follows a `Flush`. If none comes, the client is
/// presumably waiting for the result, and may then send another statement.
const SYNC_PATIENCE: Duration = Duration::from_millis(250);

const BLOCK_HINT: &str = "A call is its own transaction, and could not be rolled back. Enable \
    autocommit in the driver. To make several changes atomically, make them in one function.";

const BATCH_HINT: &str = "A call is its own transaction, so a batch of calls would not be atomic. \
    Send each call separately, or write a function that takes a list.";

const CURSOR_HINT: &str = "The driver asked for the result without sending Sync. Run the call \
    without a cursor, a row limit or a pipeline.";

const COMMITTED_HINT: &str = "The detail is the call's result as JSON. Do not repeat the call.";

/// What else is in the implicit transaction of a statement.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Company {
    Alone,
    Batch,
    /// Nothing precedes the statement, and the next messages show what follows it.
    Unknown,
}

/// One execution of a statement that calls a function.
pub struct Execution<'a> {
    pub prepared: &'a Prepared,
    pub call: &'a Call,
    pub parameters: &'a [Datum],
    pub formats: &'a Formats,
    pub company: Company,
}

impl Session {
    /// Runs the statement. If it does not fit the cached signature, tries the current one.
    pub(super) async fn run_call(&mut self, execution: &Execution<'_>) -> Step<Completion> {
        let cached = self.component(execution.call).await?;
        match self.try_call(&cached, execution).await {
            Err(Failure::Error(error)) => {
                let current = self.newer_component(execution.call, &cached, error).await?;
                Box::pin(self.try_call(&current, execution)).await
            }
            result => result,
        }
    }

    pub(super) async fn component(&self, call: &Call) -> Result<Arc<Component>> {
        self.cancelable(self.login.shared.component(&call.component)).await?
    }

    /// Returns the current version of a component if it may avoid `error`, and otherwise the error.
    pub(super) async fn newer_component(
        &self,
        call: &Call,
        cached: &Component,
        error: SqlError,
    ) -> Result<Arc<Component>> {
        if !error.depends_on_signature() {
            return Err(error);
        }
        match self.cancelable(self.login.shared.current_component(&call.component)).await? {
            Ok(current) if current.hash != cached.hash => Ok(current),
            _ => Err(error),
        }
    }

    async fn try_call(
        &mut self,
        component: &Component,
        execution: &Execution<'_>,
    ) -> Step<Completion> {
        let Execution { prepared, call, parameters, formats, company } = *execution;
        let function = component.function(call)?;
        let request = function.arguments(call)?.evaluate(parameters)?;
        check_output(prepared, function)?;

        let mut may_write = false;
        if let Statement::Call(_) = prepared.statement {
            match self.permit_write(function, &request, company).await {
                Ok(()) => may_write = true,
                Err(Failure::Error(_)) if function.is_read_only() => {}
                Err(failure) => return Err(failure),
            }
        } else {
            function.check_selectable(call)?;
        }
        if let Statement::Listen { channel, .. } = &prepared.statement {
            return Ok(Box::pin(self.listen(channel, &request)).await?);
        }

        let value = if may_write {
            self.write(&request).await?
        } else {
            self.read(&request, company).await?
        };
        let tag = match prepared.statement {
            Statement::Call(_) => Tag::Other("CALL"),
            _ => Tag::Select,
        };
        let Some(output) = &prepared.output else {
            return Ok(Completion { rows: Default::default(), tag });
        };
        // A `SELECT` of a function without a result has one row without columns.
        let mut value = value.unwrap_or(Val::Tuple(vec![]));
        let mut rows = output.rows(&value, formats);
        if rows.is_none()
            && may_write
            && request.idempotency_key.is_some()
            && self.has_current_columns(prepared, call).await
        {
            // This is the outcome of an earlier attempt, and a deployment has added fields since.
            output.add_missing_fields(&mut value);
            rows = output.rows(&value, formats);
        }
        let Some(rows) = rows else {
            self.login.shared.evict(&call.component);
            if !may_write {
                return Err(SqlError::result_type_changed().into());
            }
            // Every other code would state that the call had no effect.
            let message = "the call has committed, but a deployment has changed its result's type";
            let error = SqlError::new(code::TRANSACTION_RESOLUTION_UNKNOWN, message);
            return Err(error.detail(json::text(&value)).hint(COMMITTED_HINT).into());
        };
        Ok(Completion { rows: rows.into(), tag })
    }

    /// Returns true if the cluster confirms that the function still has the statement's columns.
    async fn has_current_columns(&self, prepared: &Prepared, call: &Call) -> bool {
        let current = self.cancelable(self.login.shared.current_component(&call.component));
        let Ok(Ok(component)) = current.await else { return false };
        component.function(call).is_ok_and(|function| check_output(prepared, function).is_ok())
    }

    /// Fails unless the client expects the call to commit on its own.
    async fn permit_write(
        &mut self,
        function: &Function,
        request: &Request,
        company: Company,
    ) -> Step<()> {
        let refuse = |code, place: &str| {
            let name = &request.invocation.function;
            SqlError::new(code, format!("{name} may write, so it cannot run {place}"))
        };
        if self.transaction.is_in_block() {
            let error = refuse(code::ACTIVE_SQL_TRANSACTION, "inside a transaction block");
            return Err(error.hint(BLOCK_HINT).into());
        }
        if self.transaction.settings().default_read_only {
            return Err(refuse(code::READ_ONLY_SQL_TRANSACTION, "in a read-only session").into());
        }
        if self.login.requires_idempotency_keys && request.idempotency_key.is_none() {
            let error = refuse(code::NULL_VALUE_NOT_ALLOWED, "without an idempotency key");
            let hint = "This gateway requires the argument idempotency_key => 'KEY'.";
            return Err(error.hint(hint).into());
        }

        // A read-only function runs in any case, so it need not wait.
        let patience = if function.is_read_only() { Duration::ZERO } else { SYNC_PATIENCE };
        let (place, hint) = match self.next(company, patience).await? {
            Next::Sync => return Ok(()),
            Next::Statement => ("in a batch or a pipeline", BATCH_HINT),
            Next::Waiting => ("in a transaction that the client keeps open", CURSOR_HINT),
        };
        Err(refuse(code::ACTIVE_SQL_TRANSACTION, place).hint(hint).into())
    }

    /// Returns `Next::Sync` if a statement is alone in its implicit transaction.
    async fn next(&mut self, company: Company, patience: Duration) -> Step<Next> {
        Ok(match company {
            Company::Alone => Next::Sync,
            Company::Batch => Next::Statement,
            Company::Unknown => self.wire.look_ahead(patience).await?,
        })
    }

    async fn write(&self, request: &Request) -> Result<Option<Val>> {
        let keyed: Client;
        let mut client = &self.login.shared.client;
        if let Some(key) = &request.idempotency_key {
            keyed = client.with_idempotency_key(key)?;
            client = &keyed;
        }

        let call = request.invocation.call(client, vec![]);
        let reply = match self.transaction.settings().statement_timeout {
            None => call.await,
            Some(limit) => tokio::time::timeout(limit, call).await.map_err(|_| {
                let message = "write outcome is unknown: the statement timeout has elapsed";
                SqlError::new(code::TRANSACTION_RESOLUTION_UNKNOWN, message)
            })?,
        };
        Ok(reply.map_err(call_error)?.value)
    }

    async fn read(&mut self, request: &Request, company: Company) -> Step<Option<Val>> {
        // A single query is always consistent, so only a batch needs a snapshot.
        if self.transaction.could_need_implicit_snapshot()
            && self.next(company, Duration::ZERO).await? != Next::Sync
        {
            self.transaction.use_implicit_snapshot();
        }

        let client = &self.login.shared.client;
        let at = match self.transaction.read_at() {
            Some(at) => at,
            None => {
                // Without ranges, this opens no view. It only selects the point in time.
                let snapshot = Box::pin(client.snapshot(&[], ReadAt::Latest));
                let at = self.cancelable(snapshot).await?.map_err(SqlError::from)?.at();
                self.transaction.set_snapshot(at);
                at
            }
        };
        match self.cancelable(request.invocation.query(client, at)).await? {
            Ok(reply) => Ok(reply.value),
            Err(error) if at != ReadAt::Latest && error.kind() == ErrorKind::PermissionDenied => {
                let hint = "This isolation level runs historical queries. READ COMMITTED does not.";
                Err(call_error(error).hint(hint).into())
            }
            Err(error) => Err(call_error(error).into()),
        }
    }

    async fn listen(&mut self, channel: &str, request: &Request) -> Result<Completion> {
        if self.transaction.is_in_block() {
            let message = "LISTEN cannot run inside a transaction block";
            return Err(SqlError::new(code::ACTIVE_SQL_TRANSACTION, message)
                .hint("Enable autocommit in the driver."));
        }
        let mut subscription = request.invocation.subscribe(&self.login.shared.client);
        let first = match self.cancelable(subscription.recv()).await? {
            // The function's own failure is a result, which may change like any other.
            Err(error)
                if !matches!(error.kind(), ErrorKind::FunctionError | ErrorKind::FunctionFault) =>
            {
                return Err(error.into());
            }
            result => result,
        };
        self.channels.listen(channel, first, subscription)?;
        Ok("LISTEN".into())
    }

    /// Runs work that has no effect, until a cancel request or the statement timeout.
    async fn cancelable<T>(&self, work: impl Future<Output = T>) -> Result<T> {
        let canceled = pin!(self.login.backend.canceled.notified());
        let timed_out = async {
            match self.transaction.settings().statement_timeout {
                Some(limit) => tokio::time::sleep(limit).await,
                None => std::future::pending().await,
            }
        };
        let cause = tokio::select! {
            biased;
            done = work => return Ok(done),
            () = canceled => "user request",
            () = timed_out => "statement timeout",
        };
        Err(SqlError::new(code::QUERY_CANCELED, format!("canceling statement due to {cause}")))
    }
}

/// Fails if the function no longer returns the columns that the client expects.
fn check_output(prepared: &Prepared, function: &Function) -> Result<()> {
    let is_available = match (&prepared.output, &function.output) {
        (None, _) => true,
        (Some(promised), Some(current)) => promised.is_part_of(current),
        (Some(promised), None) => promised.columns.is_empty(),
    };
    if is_available { Ok(()) } else { Err(SqlError::result_type_changed()) }
}
