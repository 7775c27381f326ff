//! The `--idempotency-key` option of `put`, `delete`, `txn` and `call`.

use std::time::Duration;

use aspen_client::Client;
use clap::Args;

use crate::commands::common::values::duration;
use crate::failure::Failure;

/// The options that make a write safe to repeat.
#[derive(Debug, Args)]
pub struct Idempotency {
    /// Apply this request at most once: a repeat with the same TEXT prints the first outcome. This
    /// makes it safe to retry after Ctrl-C or an unknown outcome (exit code 8).
    #[arg(long, value_name = "TEXT")]
    pub idempotency_key: Option<String>,
    /// How long to keep the outcome, from 1s to 30d. The default is 24h.
    #[arg(long, value_name = "TIME", value_parser = duration, requires = "idempotency_key")]
    pub idempotency_retention: Option<Duration>,
}

impl Idempotency {
    /// Returns the client to write with.
    pub fn client(&self, client: &Client) -> Result<Client, Failure> {
        Ok(match (&self.idempotency_key, self.idempotency_retention) {
            (None, _) => client.clone(),
            (Some(key), None) => client.with_idempotency_key(key)?,
            (Some(key), Some(retention)) => client.with_idempotency_key_for(key, retention)?,
        })
    }
}
