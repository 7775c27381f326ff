//! Transaction state that a garbage-collected object can share between threads.

use aspen_client::{Client, ClientTransaction, Error, ErrorKind, Transaction};
use aspen_core::sync::Mutex;

/// A transaction builder that can be committed once.
pub struct Builder(Mutex<Option<ClientTransaction>>);

impl Builder {
    pub fn new(client: &Client) -> Builder {
        Builder(Mutex::new(Some(client.transaction())))
    }

    /// Adds an expectation or a write.
    pub fn add(
        &self,
        step: impl FnOnce(ClientTransaction) -> ClientTransaction,
    ) -> Result<(), Error> {
        let mut transaction = self.0.lock();
        *transaction = Some(step(transaction.take().ok_or_else(submitted)?));
        Ok(())
    }

    pub(crate) fn take(&self) -> Result<ClientTransaction, Error> {
        self.0.lock().take().ok_or_else(submitted)
    }

    /// Commits the transaction and returns its revision.
    pub async fn commit(&self) -> Result<u64, Error> {
        Ok(self.take()?.commit().await?.revision.get())
    }
}

fn submitted() -> Error {
    Error::new(ErrorKind::Closed, "the transaction was already submitted; start a new one")
}

/// The retry state of a callback transaction.
pub struct Attempts(tokio_real::sync::Mutex<aspen_client::Attempts>);

impl Attempts {
    pub fn new(client: &Client) -> Attempts {
        Attempts(client.attempts().into())
    }

    /// Starts the next attempt.
    pub async fn begin(&self) -> Result<Transaction, Error> {
        self.0.lock().await.begin().await
    }

    /// Commits an attempt, or aborts it if the callback failed. Returns false if the attempt's
    /// reads were invalidated and the transaction must be retried.
    pub async fn end(&self, transaction: &Transaction, has_failed: bool) -> Result<bool, Error> {
        let result =
            if has_failed { Err(transaction.abort("the callback failed")) } else { Ok(()) };
        match self.0.lock().await.end(transaction, result).await {
            Ok(reply) => Ok(reply.is_some()),
            Err(_) if has_failed => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Like [`Self::end`], with an idempotency key. `result` is the callback's result as JSON, or
    /// `None` if it failed. Also returns the result of the first commit, if there was one.
    pub async fn end_once(
        &self,
        transaction: &Transaction,
        arguments: &[u8],
        result: Option<String>,
    ) -> Result<(bool, Option<String>), Error> {
        let result = result.map(Into::into).ok_or(());
        let ended = self.0.lock().await.end_once(transaction, arguments, result).await?;
        let first = ended.iter().flatten().next();
        Ok((ended.is_some(), first.map(|reply| String::from_utf8_lossy(&reply.value).into())))
    }
}
