//! Runs futures as JavaScript promises that an [`Abort`] can cancel.

use std::future::pending;

use aspen_client::{Error, ErrorKind, spell_options};
use napi::bindgen_prelude::{Env, PromiseRaw, ToNapiValue};
use napi_derive::napi;
use serde_json::json;
use tokio_real::{self as tokio, sync::watch};

/// The promise that an operation returns.
pub type Reply<'env, T> = napi::Result<PromiseRaw<'env, T>>;

/// Cancels pending operations. Requests already sent may still be applied.
#[napi]
#[derive(Default)]
pub struct Abort(watch::Sender<bool>);

#[napi]
impl Abort {
    #[napi(constructor)]
    pub fn new() -> Abort {
        Abort::default()
    }

    /// Cancels the operations started with this handle.
    #[napi]
    pub fn abort(&self) {
        self.0.send_replace(true);
    }
}

/// Runs an operation and returns its promise.
pub fn run<'env, T, F>(env: &'env Env, abort: Option<&Abort>, work: F) -> Reply<'env, T>
where
    T: ToNapiValue + Send + 'static,
    F: Future<Output = Result<T, Error>> + Send + 'static,
{
    let aborted = abort.map(|abort| abort.0.subscribe());
    env.spawn_future(async move {
        let aborted = async {
            let Some(mut aborted) = aborted else { return pending().await };
            if aborted.wait_for(|is_aborted| *is_aborted).await.is_err() {
                // The abort handle was dropped, so the operation can no longer be aborted.
                pending().await
            }
        };
        tokio::select! {
            biased;
            done = work => done.map_err(to_error),
            () = aborted => Err(to_error(Error::new(ErrorKind::OutcomeUnknown, "aborted"))),
        }
    })
}

/// Creates an error whose message is a JSON object.
pub fn to_error(error: Error) -> napi::Error {
    let keys: Vec<_> = error.conflicts().iter().map(|it| it.key.as_bytes()).collect();
    let kind = error.kind().name();
    let message = spell_options(&error, |name| {
        let append = |all: String, word: String| all + &word[..1].to_uppercase() + &word[1..];
        name.split('-').map(String::from).reduce(append).unwrap_or_default() + ": true"
    });
    let error = json!({ "kind": kind, "message": message, "keys": keys, "log": error.log() });
    napi::Error::from_reason(error.to_string())
}
