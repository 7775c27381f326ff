//! [`Chain`]: a transaction that is built incrementally.

use std::sync::{Mutex, MutexGuard, PoisonError};

use aspen_client::{Client, ClientTransaction, TransactionOutcome, WriteError};

use crate::failure::Failure;

/// A transaction builder: expectations, writes, commit.
pub struct Chain(Mutex<Option<ClientTransaction>>);

impl Chain {
    pub fn new(client: &Client) -> Chain {
        Chain(Mutex::new(Some(client.transaction())))
    }

    fn parts(&self) -> MutexGuard<'_, Option<ClientTransaction>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a part, before the commit.
    pub fn add(
        &self,
        part: impl FnOnce(ClientTransaction) -> ClientTransaction,
    ) -> Result<(), Failure> {
        let mut parts = self.parts();
        *parts = Some(part(parts.take().ok_or_else(sent)?));
        Ok(())
    }

    /// Commits the transaction, once, and returns its revision.
    pub async fn commit(&self) -> Result<u64, Failure> {
        let transaction = self.parts().take().ok_or_else(sent)?;
        match transaction.commit().await? {
            TransactionOutcome::Committed(commit) => Ok(commit.revision.get()),
            TransactionOutcome::Conflict { revision, keys: conflicts } => {
                Err(WriteError::Conflict { revision, conflicts }.into())
            }
        }
    }
}

fn sent() -> Failure {
    Failure::new("Closed", "the transaction was sent before: begin a new one")
}
