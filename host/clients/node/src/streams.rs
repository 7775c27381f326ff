//! Scans and watches, which yield one page or change set at a time.

use std::sync::Arc;

use aspen_bindings::Stream;
use napi::bindgen_prelude::{Env, PromiseRaw};
use napi_derive::napi;

use crate::records::{JsChangeSet, JsItem, change_set, items};
use crate::run::{Abort, run};

/// An open scan.
#[napi]
pub struct Scan(pub(crate) Arc<Stream<aspen_client::Scan>>);

#[napi]
impl Scan {
    /// Resolves to the next items, or null at the end.
    #[napi]
    pub fn next_page<'env>(
        &self,
        env: &'env Env,
        abort: Option<&Abort>,
    ) -> napi::Result<PromiseRaw<'env, Option<Vec<JsItem>>>> {
        let scan = self.0.clone();
        run(env, abort, async move { Ok(scan.next_page().await?.map(|page| items(&page))) })
    }

    /// Ends the scan and releases its view.
    #[napi]
    pub fn close(&self) {
        self.0.close();
    }
}

/// An open watch.
#[napi]
pub struct Watch(pub(crate) Arc<Stream<aspen_client::Watch>>);

#[napi]
impl Watch {
    /// Resolves to the next change set, or null once the watch is closed.
    #[napi]
    pub fn next_set<'env>(
        &self,
        env: &'env Env,
        abort: Option<&Abort>,
    ) -> napi::Result<PromiseRaw<'env, Option<JsChangeSet>>> {
        let watch = self.0.clone();
        run(env, abort, async move {
            Ok(watch.next_set().await?.map(|(set, token)| change_set(&set, token)))
        })
    }

    /// Closes the watch and cancels any pending wait.
    #[napi]
    pub fn close(&self) {
        self.0.close();
    }
}

/// A terminated worker thread finalizes its objects but does not cancel their pending waits.
impl Drop for Watch {
    fn drop(&mut self) {
        self.0.close();
    }
}
