//! A single entry point for all kinds of function calls.

use std::time::Duration;

use aspen_client::{CallError, Client, DryRun, Val, stale};

use crate::failure::Failure;

/// A way to run a function.
#[derive(Clone, Copy, Debug)]
pub enum CallKind {
    /// In the log of one shard.
    Call,
    /// As a cross-shard transaction.
    CrossShardCall,
    /// Read-only, with this maximum staleness; `None` reads the current state.
    Query(Option<Duration>),
    /// Like [`CallKind::Call`], but without applying the effects.
    DryRun,
}

/// A function's return value, or the `ok` or `err` payload for a `result` type.
pub type ReturnValue = Result<Option<Val>, Option<Val>>;

/// The result of running a function.
pub struct Ran {
    pub value: ReturnValue,
    /// The function's effects, for a dry run.
    pub did: Option<DryRun>,
}

/// Runs a function.
pub async fn call(
    client: &Client,
    kind: CallKind,
    component: &str,
    function: &str,
    key: &[u8],
    args: &[Val],
) -> Result<Ran, Failure> {
    let mut did = None;
    let ran = match kind {
        CallKind::Call => client.call(component, function, key, args).await.map(|it| it.value),
        CallKind::CrossShardCall => {
            client.call_across(component, function, key, args).await.map(|it| it.value)
        }
        CallKind::Query(age) => {
            let consistency = age.map_or_else(Default::default, stale);
            client.query(component, function, key, args, consistency).await.map(|it| it.value)
        }
        CallKind::DryRun => {
            let ran = client.dry_run(component, function, key, args).await?;
            did = Some(ran.did);
            ran.reply.map(|it| it.value)
        }
    };
    match ran {
        Ok(value) => Ok(Ran { value: Ok(value), did }),
        Err(CallError::Aborted { error, .. }) => Ok(Ran { value: Err(error), did }),
        Err(error) => Err(error.into()),
    }
}
