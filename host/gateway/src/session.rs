//! [`Session`]: the protocol after the login (section 54.2 of PostgreSQL's manual).
//!
//! PostgreSQL runs everything in one `Query` message, or between two `Sync` messages, as one
//! transaction. A call commits on its own, so a writing call must be the only statement there:
//!
//! ```text
//! Bind Execute Sync                  runs
//! Bind Execute Bind Execute Sync     refused when the first Execute sees the second Bind
//! Query "CALL a.b(); CALL a.b()"     refused
//! ```
//!
//! Guarantees that the gateway never closes a connection while its call runs, because some drivers
//! would send the call again. Out of scope: `COPY` and the fast-path interface.

mod portal;
mod state;
mod calls;
mod commands;
mod extended;

use pgwire::messages::PgWireFrontendMessage as Frontend;
use pgwire::messages::response::{NotificationResponse, ReadyForQuery};
use pgwire::messages::startup::ParameterStatus;

use self::calls::Company;
use self::portal::Portal;
use self::state::{Failure, Step};
pub use self::state::{Login, Session};
use crate::error::SqlError;
use crate::parser::parse;
use crate::rows::Formats;
use crate::settings::REPORTED;
use crate::wire::{End, Received};

impl Session {
    /// Serves the client until the connection ends.
    pub async fn run(mut self) {
        let Err(end) = self.serve().await;
        self.wire.close(end).await;
    }

    async fn serve(&mut self) -> Result<std::convert::Infallible, End> {
        self.ready().await?;
        loop {
            let received = self.receive().await?;
            self.handle(received).await?;
            self.wire.flush_if_full().await?;
        }
    }

    /// Waits for a message, and sends notifications meanwhile.
    async fn receive(&mut self) -> Result<Received, End> {
        loop {
            if self.is_ready && self.wire.is_stopping() {
                return Err(self.wire.stopping().await);
            }
            if let Some(received) = self.wire.buffered()? {
                return Ok(received);
            }
            // As in PostgreSQL, notifications are delivered only between transactions.
            let can_notify =
                self.is_ready && !self.transaction.is_in_block() && !self.wire.has_output();
            tokio::select! {
                transferred = self.wire.transfer() => transferred?,
                (channel, payload) = self.channels.next(), if can_notify => {
                    // No session has the ID 0, so a driver cannot take this for its own NOTIFY.
                    self.wire.send(&NotificationResponse::new(0, channel, payload));
                }
            }
        }
    }

    async fn handle(&mut self, received: Received) -> Result<(), End> {
        self.is_ready &= matches!(received, Received::Message(Frontend::Flush(_)));
        let (result, is_simple_query) = match received {
            Received::Message(Frontend::Terminate(_)) => return Err(End::Closed),
            Received::Message(Frontend::Sync(_)) => return self.ready().await,
            // After an error, the rest of a batch is skipped.
            _ if self.is_skipping => return Ok(()),
            Received::Message(Frontend::Flush(_)) => return self.wire.flush().await,
            Received::Message(Frontend::Query(query)) => (self.query(&query.query).await, true),
            Received::Message(Frontend::Parse(parse)) => (self.parse(parse).await, false),
            Received::Message(Frontend::Bind(bind)) => (self.bind(bind), false),
            Received::Message(Frontend::Describe(describe)) => (self.describe(&describe), false),
            Received::Message(Frontend::Execute(execute)) => (self.execute(execute).await, false),
            Received::Message(Frontend::Close(close)) => {
                self.close(&close);
                return Ok(());
            }
            Received::Message(_) => return Err(SqlError::protocol("unexpected message").into()),
            Received::Refused { is_simple_query, error } => (Err(error.into()), is_simple_query),
        };

        match result {
            Ok(()) => {}
            Err(Failure::End(end)) => return Err(end),
            Err(Failure::Error(error)) => {
                self.wire.send(&error.to_error());
                self.transaction.fail();
                self.is_skipping = true;
            }
        }
        if is_simple_query { self.ready().await } else { Ok(()) }
    }

    /// Runs the statements of a `Query` message, up to the first error.
    async fn query(&mut self, text: &str) -> Step<()> {
        self.statements.remove("");
        self.portals.remove("");
        let statements = parse(text)?;
        let is_alone = statements.len() == 1 && !self.has_executed;
        for statement in statements {
            let prepared = self.prepare(statement, &[], 0).await?;
            if let Some(output) = &prepared.output {
                self.wire.send(&output.description(&Formats::default()));
            }
            let mut portal = Portal::new(prepared.into(), vec![], Formats::default());
            let company = if is_alone { Company::Alone } else { Company::Batch };
            self.run_portal(&mut portal, company, None).await?;
            self.wire.flush_if_full().await?;
        }
        Ok(())
    }

    /// Ends an implicit transaction, and reports that the session awaits the next.
    async fn ready(&mut self) -> Result<(), End> {
        self.is_ready = true;
        self.is_skipping = false;
        self.has_executed = false;
        self.transaction.end_implicit();
        if !self.transaction.is_in_block() {
            self.portals.clear();
        }

        let settings = self.transaction.settings();
        if self.reported.as_ref() != Some(settings) {
            for name in REPORTED {
                let lower = name.to_ascii_lowercase();
                let value = settings.get(&lower)?;
                if self.reported.as_ref().is_none_or(|old| old.get(&lower).as_ref() != Ok(&value)) {
                    self.wire.send(&ParameterStatus::new(name.into(), value));
                }
            }
            self.reported = Some(settings.clone());
        }
        self.wire.send(&ReadyForQuery::new(self.transaction.status()));
        self.wire.flush().await
    }
}
