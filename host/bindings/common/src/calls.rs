//! A single entry point for all kinds of function calls.

use aspen_client::{
    Client, ComponentRef, DryRun, Error, ErrorKind, FirstRun, ReadAt, Timer, TimerFilter, Val,
};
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
#[derive(Clone)]
pub struct CallResult {
    /// The return value, or the `ok` or `err` payload for a `result` type.
    pub value: Result<Option<Val>, Option<Val>>,
    /// The function's effects, for a dry run.
    pub effects: Option<DryRun>,
}

impl CallResult {
    pub(crate) fn new(
        result: Result<Option<Val>, Error>,
        effects: Option<DryRun>,
    ) -> Result<Self, Error> {
        let value = match result {
            Err(error) if error.kind() == ErrorKind::FunctionError => Err(error.payload().cloned()),
            other => Ok(other?),
        };
        Ok(CallResult { value, effects })
    }
}

/// A function, its arguments, and the key that selects the shard.
pub struct Invocation {
    pub component: String,
    pub function: String,
    /// `None` follows the function's declaration.
    pub key: Option<Vec<u8>>,
    pub args: Vec<Val>,
}

impl Invocation {
    /// Moves the key and the arguments into the client's type. The names remain, for messages.
    pub fn routed(&mut self, cross_shard: bool) -> aspen_client::Invocation {
        let component = self.component.clone();
        let function = self.function.clone();
        let key = self.key.take();
        let args = std::mem::take(&mut self.args);
        aspen_client::Invocation { component, function, args, key, cross_shard }
    }

    /// Runs the function. If the function returns `Err`, the error is returned as a value for the
    /// caller to convert according to its WIT type.
    pub async fn run(&mut self, client: &Client, kind: CallKind) -> Result<CallResult, Error> {
        use CallKind::{CrossShard, CrossShardDryRun, CrossShardQuery};
        let call = self.routed(matches!(kind, CrossShard | CrossShardQuery(_) | CrossShardDryRun));
        let mut effects = None;
        let result = match kind {
            CallKind::Call(reads) => call.call(client, reads).await.map(|it| it.value),
            CrossShard => call.call(client, vec![]).await.map(|it| it.value),
            CallKind::Query(at) | CrossShardQuery(at) => {
                call.query(client, at).await.map(|it| it.value)
            }
            CallKind::DryRun | CrossShardDryRun => {
                let dry_run = call.dry_run(client).await?;
                effects = Some(dry_run.effects);
                dry_run.reply.map(|it| it.value)
            }
        };
        CallResult::new(result, effects)
    }

    /// Sets a timer whose name is the key. Returns its due time in Unix milliseconds.
    pub async fn set_timer(
        &self,
        client: &Client,
        first: FirstRun,
        every_ms: Option<f64>,
    ) -> Result<u64, Error> {
        let Self { component, function, key, args } = self;
        let name = key.as_ref().ok_or_else(|| invalid("a timer needs a name"))?;
        let every = every_ms.map(milliseconds).transpose()?;
        Ok(client.timers().set(component, name, function, args, first, every).await?.get())
    }
}

/// Returns up to `limit` timers, optionally only those of one component or those that have failed.
pub async fn list_timers(
    client: &Client,
    component: Option<String>,
    failed: bool,
    limit: f64,
) -> Result<Vec<Timer>, Error> {
    if limit < 1.0 || limit.fract() != 0.0 {
        return Err(invalid("limit must be a positive integer"));
    }
    let component = component
        .map(|it| it.parse::<ComponentRef>())
        .transpose()
        .map_err(|error| invalid(error.to_string()))?;
    client.timers().list(TimerFilter { component, failed }, limit as usize).await
}
