//! A single entry point for all kinds of function calls.

use aspen_client::{Client, DryRun, Error, ErrorKind, FirstRun, ReadAt, ScheduledCall, Val};
use aspen_core::transaction::Read;

use crate::arguments::{invalid, milliseconds};

/// A way to run a function.
#[derive(Clone, Debug)]
pub enum CallKind {
    /// Runs through one shard's log, if the preconditions hold.
    Call(Vec<Read>),
    /// Runs as a cross-shard transaction.
    CrossShard,
    /// Runs as a read-only query.
    Query(ReadAt),
    /// Like [`CallKind::Call`], but without applying the effects.
    DryRun,
    /// Runs as a query on a snapshot of all shards.
    CrossShardQuery(ReadAt),
    /// Like [`CallKind::CrossShard`], but without applying the effects.
    CrossShardDryRun,
}

impl CallKind {
    /// Parses a call kind from the name that the language packages use for it.
    pub fn parse(name: &str, at: ReadAt, preconditions: Vec<Read>) -> Result<CallKind, Error> {
        match name {
            "call" => Ok(CallKind::Call(preconditions)),
            "cross-shard" => Ok(CallKind::CrossShard),
            "query" => Ok(CallKind::Query(at)),
            "dry-run" => Ok(CallKind::DryRun),
            "cross-shard-query" => Ok(CallKind::CrossShardQuery(at)),
            "cross-shard-dry-run" => Ok(CallKind::CrossShardDryRun),
            other => Err(invalid(format!("unknown call kind {other}"))),
        }
    }
}

/// The result of running a function.
pub struct CallResult {
    /// The return value, or the `ok` or `err` payload for a `result` type.
    pub value: Result<Option<Val>, Option<Val>>,
    /// The function's effects, for a dry run.
    pub effects: Option<DryRun>,
}

/// A function, its arguments, and the key that selects the shard.
pub struct Invocation {
    pub component: String,
    pub function: String,
    pub key: Vec<u8>,
    pub args: Vec<Val>,
}

impl Invocation {
    /// Runs the function. If the function returns `Err`, the error is returned as a value for the
    /// caller to convert according to its WIT type.
    pub async fn run(&self, client: &Client, kind: CallKind) -> Result<CallResult, Error> {
        let Invocation { component, function, key, args } = self;
        let mut effects = None;
        let result = match kind {
            CallKind::Call(reads) => {
                client.call_if(component, function, key, args, reads).await.map(|it| it.value)
            }
            CallKind::CrossShard => {
                client.call_cross_shard(component, function, key, args).await.map(|it| it.value)
            }
            CallKind::Query(at) => {
                client.query(component, function, key, args, at).await.map(|it| it.value)
            }
            CallKind::CrossShardQuery(at) => client
                .query_cross_shard(component, function, key, args, at)
                .await
                .map(|it| it.value),
            CallKind::CrossShardDryRun => {
                let dry_run = client.dry_run_cross_shard(component, function, key, args).await?;
                effects = Some(dry_run.effects);
                dry_run.reply.map(|it| it.value)
            }
            CallKind::DryRun => {
                let dry_run = client.dry_run(component, function, key, args).await?;
                effects = Some(dry_run.effects);
                dry_run.reply.map(|it| it.value)
            }
        };
        let value = match result {
            Err(error) if error.kind() == ErrorKind::FunctionError => Err(error.payload().cloned()),
            other => Ok(other?),
        };
        Ok(CallResult { value, effects })
    }

    /// Schedules the function and returns the time of its first run, in Unix milliseconds.
    pub async fn schedule(
        &self,
        client: &Client,
        name: &str,
        first: FirstRun,
        every_ms: Option<f64>,
    ) -> Result<u64, Error> {
        let call = ScheduledCall::new(&self.component, &self.function, &self.key, &self.args)?;
        let every = every_ms.map(milliseconds).transpose()?;
        Ok(client.functions().schedule(name, call, first, every).await?.get())
    }
}
