//! Running futures for JavaScript: promises that an [`Abort`] can end.

use std::future::pending;
use std::time::Duration;

use aspen_bindings::{Detail, Failure};
use napi::bindgen_prelude::{Env, PromiseRaw, ToNapiValue};
use napi_derive::napi;
use serde_json::json;
use tokio_real::{self as tokio, sync::watch};

/// Ends operations before they are done. Requests that they have sent may still be applied.
#[napi]
#[derive(Default)]
pub struct Abort(watch::Sender<bool>);

#[napi]
impl Abort {
    #[napi(constructor)]
    pub fn new() -> Abort {
        Abort::default()
    }

    /// Ends the operations that were begun with this.
    #[napi]
    pub fn abort(&self) {
        self.0.send_replace(true);
    }
}

/// Returns the promise of an operation.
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
                // Nobody can abort any more.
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

/// Makes an error whose text is an object in JSON.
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

/// Returns a time that JavaScript gives in milliseconds.
pub fn milliseconds(ms: f64) -> Result<Duration, Failure> {
    let refused = |_| Failure::invalid(format!("{ms} is no time in milliseconds"));
    Duration::try_from_secs_f64(ms / 1000.0).map_err(refused)
}
