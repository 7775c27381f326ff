//! The ways to run a function, behind one door.

use std::time::Duration;

use aspen_client::{CallError, Client, DryRun, Val, stale};

use crate::failure::Failure;

/// A way to run a function.
#[derive(Clone, Copy, Debug)]
pub enum CallKind {
    /// In the log of one shard.
    Call,
    /// As a transaction across shards.
    CallAcross,
    /// Without writes, on a state that is not older than this; `None`: on the present one.
    Query(Option<Duration>),
    /// As [`CallKind::Call`], without an effect.
    DryRun,
}

/// The value that a function returned: of a `result` type the payload of `ok`, or that of `err`.
pub type ReturnValue = Result<Option<Val>, Option<Val>>;

/// A function that ran.
pub struct Ran {
    pub value: ReturnValue,
    /// Of a dry run: what the function did.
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
        CallKind::CallAcross => {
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
