//! The transaction builder, which collects expectations and writes and then commits them.
//!
//! Guarantees that the transaction commits exactly once, or fails with a conflict that lists every
//! failed expectation. Out of scope: retrying conflicts (`closure.rs`).

use aspen_core::ids::Revision;
use aspen_core::key::KeyRange;
use aspen_core::transaction::{Expectation, Expiry, Transact, TransactionBuilder};

use crate::client::Client;
use crate::error::Error;
use crate::writes::Commit;

/// A [`TransactionBuilder`] bound to a client. Finish it with [`Self::commit`].
#[derive(Debug)]
#[must_use = "a transaction has no effect until it is committed"]
pub struct ClientTransaction {
    client: Client,
    builder: TransactionBuilder,
}

impl Client {
    /// Starts building a transaction. Add expectations and writes, then call
    /// [`ClientTransaction::commit`].
    ///
    /// ```no_run
    /// # async fn example(client: aspen_client::Client) -> Result<(), aspen_client::Error> {
    /// use aspen_client::ErrorKind;
    /// let seen = client.get("stock/42").await?;
    /// match client.transaction().expect("stock/42", &seen).put("stock/42", "6").commit().await {
    ///     Ok(commit) => println!("committed at {}", commit.revision),
    ///     Err(error) if error.kind() == ErrorKind::Conflict => println!("{error}"),
    ///     Err(error) => return Err(error),
    /// }
    /// # Ok(()) }
    /// ```
    pub fn transaction(&self) -> ClientTransaction {
        ClientTransaction { client: self.clone(), builder: TransactionBuilder::new() }
    }
}

impl ClientTransaction {
    /// See [`TransactionBuilder::read`].
    pub fn expect(self, key: impl AsRef<[u8]>, expected: impl Into<Expectation>) -> Self {
        self.with(|builder| builder.read(key, expected))
    }

    /// See [`TransactionBuilder::absent`].
    pub fn expect_absent(self, key: impl AsRef<[u8]>) -> Self {
        self.with(|builder| builder.absent(key))
    }

    /// See [`TransactionBuilder::unchanged`].
    pub fn expect_unchanged(self, range: impl Into<KeyRange>, since: Revision) -> Self {
        self.with(|builder| builder.unchanged(range, since))
    }

    /// See [`TransactionBuilder::write`].
    pub fn put(self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        self.with(|builder| builder.write(key, value))
    }

    /// See [`TransactionBuilder::write_expiring`].
    pub fn put_expiring(
        self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        expiry: Expiry,
    ) -> Self {
        self.with(|builder| builder.write_expiring(key, value, expiry))
    }

    /// See [`TransactionBuilder::delete`].
    pub fn delete(self, key: impl AsRef<[u8]>) -> Self {
        self.with(|builder| builder.delete(key))
    }

    fn with(self, add: impl FnOnce(TransactionBuilder) -> TransactionBuilder) -> Self {
        Self { builder: add(self.builder), ..self }
    }

    /// Commits the transaction exactly once, even if replies are lost.
    ///
    /// # Errors
    /// `Conflict` if an expectation fails. [`Error::conflicts`] includes the current records, so a
    /// retry needs no reads. `OutcomeUnknown` if the write may have been applied.
    pub async fn commit(self) -> Result<Commit, Error> {
        let command = self.builder.build()?;
        let transact = Transact { return_values: true, ..command.into() };
        self.client.commit(transact).await
    }
}
