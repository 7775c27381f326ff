//! Runs futures as JavaScript promises that an [`Abort`] can cancel.

use std::future::pending;
use std::time::Duration;

use aspen_bindings::{Detail, Failure};
use napi::bindgen_prelude::{Env, PromiseRaw, ToNapiValue};
use napi_derive::napi;
use serde_json::json;
use tokio_real::{self as tokio, sync::watch};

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
pub fn run<'env, T, F>(
    env: &'env Env,
    abort: Option<&Abort>,
    work: F,
) -> napi::Result<PromiseRaw<'env, T>>
where
    T: ToNapiValue + Send + 'static,
    F: Future<Output = Result<T, Failure>> + Send + 'static,
{
    let aborted = abort.map(|abort| abort.0.subscribe());
    env.spawn_future(async move {
        let aborted = async {
            let Some(mut aborted) = aborted else { return pending().await };
            if aborted.wait_for(|is_aborted| *is_aborted).await.is_err() {
                // The operation can no longer be aborted.
                pending().await
            }
        };
        tokio::select! {
            biased;
            done = work => done.map_err(to_error),
            () = aborted => Err(to_error(Failure::new("Aborted", "the operation was aborted"))),
        }
    })
}

/// Creates an error whose message is a JSON object.
pub fn to_error(failure: Failure) -> napi::Error {
    let Failure { name, message, detail } = failure;
    let (keys, log) = match detail {
        Detail::None => (vec![], vec![]),
        Detail::Keys(keys) => (keys, vec![]),
        Detail::Log(log) => (vec![], log),
    };
    let error = json!({ "name": name, "message": message, "keys": keys, "log": log });
    napi::Error::from_reason(error.to_string())
}

/// Converts JavaScript milliseconds to a duration.
pub fn milliseconds(ms: f64) -> Result<Duration, Failure> {
    let refused = |_| Failure::invalid(format!("{ms} is not a time in milliseconds"));
    Duration::try_from_secs_f64(ms / 1000.0).map_err(refused)
}
