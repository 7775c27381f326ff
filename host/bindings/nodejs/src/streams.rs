//! Scans, key histories, watches, consumers and live queries, which yield one item at a time.

use std::sync::Arc;

use aspen_bindings::{Event, Stream};
use napi::bindgen_prelude::{Either, Env};
use napi_derive::napi;

use crate::records::{
    JsChangeSet, JsItem, JsRowChange, ReturnValue, change_set, items, return_value, row_change,
};
use crate::run::{Abort, Reply, run};
use crate::transaction::Builder;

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
    ) -> Reply<'env, Option<Vec<JsItem>>> {
        let scan = self.0.clone();
        run(env, abort, async move { Ok(scan.next_page().await?.map(|page| items(&page))) })
    }

    /// Closes the scan and releases its view.
    #[napi]
    pub fn close(&self) {
        self.0.close();
    }
}

/// A key's history.
#[napi]
pub struct Versions(pub(crate) Arc<Stream<aspen_client::Versions>>);

#[napi]
impl Versions {
    /// Resolves to the next change sets, or null at the end.
    #[napi]
    pub fn next_page<'env>(
        &self,
        env: &'env Env,
        abort: Option<&Abort>,
    ) -> Reply<'env, Option<Vec<JsChangeSet>>> {
        let versions = self.0.clone();
        run(env, abort, async move {
            let page = versions.next_page().await?;
            Ok(page.map(|page| page.iter().map(|set| change_set(set, None)).collect()))
        })
    }

    #[napi]
    pub fn close(&self) {
        self.0.close();
    }
}

/// A watch or a consumer.
#[napi]
pub struct Feed(pub(crate) Arc<Stream<aspen_bindings::Feed>>);

#[napi]
impl Feed {
    #[napi]
    pub fn start_token(&self) -> Option<String> {
        self.0.start_token()
    }

    /// Resolves to the next change set, or null once the feed is closed.
    #[napi]
    pub fn recv<'env>(
        &self,
        env: &'env Env,
        received: i64,
    ) -> Reply<'env, Option<Either<JsChangeSet, JsRowChange>>> {
        let feed = self.0.clone();
        run(env, None, async move {
            let next = feed.recv(received.cast_unsigned()).await?;
            Ok(next.map(|(event, token)| match &*event {
                Event::Keys(set) => Either::A(change_set(set, token)),
                Event::Row(change) => Either::B(row_change(change.clone(), token)),
            }))
        })
    }

    #[napi]
    pub fn commit<'env>(
        &self,
        env: &'env Env,
        effects: Option<&Builder>,
        received: i64,
        abort: Option<&Abort>,
    ) -> Reply<'env, i64> {
        let feed = self.0.clone();
        let effects = effects.map(|effects| effects.0.clone());
        run(env, abort, async move {
            Ok(feed.commit(effects.as_deref(), received.cast_unsigned()).await? as i64)
        })
    }

    #[napi]
    pub fn release<'env>(&self, env: &'env Env) -> Reply<'env, ()> {
        let feed = self.0.clone();
        run(env, None, async move {
            feed.release().await;
            Ok(())
        })
    }

    /// Closes the feed and cancels any pending wait.
    #[napi]
    pub fn close(&self) {
        self.0.close();
    }
}

/// Close the feed on drop. When a worker thread is terminated, its objects are finalized, but their
/// pending reads are not canceled.
impl Drop for Feed {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// A subscription.
#[napi]
pub struct LiveQuery(pub(crate) Arc<Stream<aspen_bindings::LiveQuery>>);

#[napi]
impl LiveQuery {
    /// Resolves to the next result, or null once the subscription is closed.
    #[napi]
    pub fn recv<'env>(&self, env: &'env Env, received: i64) -> Reply<'env, Option<ReturnValue>> {
        let live = self.0.clone();
        run(env, None, async move {
            live.next_result(received.cast_unsigned()).await?.map(return_value).transpose()
        })
    }

    #[napi]
    pub fn close(&self) {
        self.0.close();
    }
}

/// Closes the subscription on drop, for the same reason as [`Feed`].
impl Drop for LiveQuery {
    fn drop(&mut self) {
        self.0.close();
    }
}
