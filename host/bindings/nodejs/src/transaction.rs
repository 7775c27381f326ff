//! Callback transactions, whose retry loop runs in JavaScript, and builder transactions.

use std::sync::Arc;

use aspen_bindings::expiry;
use aspen_client::{Key, Revision, Value};
use napi::bindgen_prelude::{Buffer, Env};
use napi_derive::napi;

use crate::arguments::{Expected, Range};
use crate::run::{Abort, Reply, run, to_error};

/// A transaction's retry state.
#[napi]
pub struct Attempts(pub(crate) Arc<aspen_bindings::Attempts>);

#[napi]
impl Attempts {
    /// Begins the next attempt.
    #[napi]
    pub fn begin<'env>(&self, env: &'env Env, abort: Option<&Abort>) -> Reply<'env, Transaction> {
        let attempts = self.0.clone();
        run(env, abort, async move { Ok(Transaction(attempts.begin().await?)) })
    }

    /// Finishes an attempt; `has_failed` means that the callback threw. Resolves to false if the
    /// attempt's reads were invalidated and the transaction must be retried.
    #[napi]
    pub fn end<'env>(
        &self,
        env: &'env Env,
        transaction: &Transaction,
        has_failed: bool,
        abort: Option<&Abort>,
    ) -> Reply<'env, bool> {
        let attempts = self.0.clone();
        let transaction = transaction.0.clone();
        run(env, abort, async move { attempts.end(&transaction, has_failed).await })
    }

    /// Like `end`, with an idempotency key. Also resolves to the first commit's result, as JSON.
    #[napi]
    pub fn end_once<'env>(
        &self,
        env: &'env Env,
        transaction: &Transaction,
        request: Buffer,
        result: Option<String>,
        abort: Option<&Abort>,
    ) -> Reply<'env, (bool, Option<String>)> {
        let attempts = self.0.clone();
        let transaction = transaction.0.clone();
        let request = request.to_vec();
        run(env, abort, async move { attempts.end_once(&transaction, &request, result).await })
    }
}

/// A single attempt at a callback transaction.
#[napi]
pub struct Transaction(aspen_client::Transaction);

/// A key and its value.
#[napi(object)]
pub struct Pair {
    pub key: Buffer,
    pub value: Buffer,
}

#[napi]
impl Transaction {
    #[napi]
    pub fn get<'env>(
        &self,
        env: &'env Env,
        key: Buffer,
        abort: Option<&Abort>,
    ) -> Reply<'env, Option<Buffer>> {
        let transaction = self.0.clone();
        let key = key.to_vec();
        run(env, abort, async move {
            Ok(transaction.get(key).await?.map(|value| value.as_bytes().into()))
        })
    }

    #[napi]
    pub fn scan<'env>(
        &self,
        env: &'env Env,
        range: Range,
        limit: Option<u32>,
        abort: Option<&Abort>,
    ) -> Reply<'env, Vec<Pair>> {
        let transaction = self.0.clone();
        let range = range.convert();
        run(env, abort, async move {
            let found = transaction.scan(range, limit.map(|limit| limit as usize)).await?;
            let pair = |(key, value): (Key, Value)| Pair {
                key: key.as_bytes().into(),
                value: value.as_bytes().into(),
            };
            Ok(found.into_iter().map(pair).collect())
        })
    }

    #[napi]
    pub fn put(&self, key: Buffer, value: Buffer) {
        self.0.put(key, value);
    }

    #[napi]
    pub fn delete(&self, key: Buffer) {
        self.0.delete(key);
    }
}

/// A transaction builder.
#[napi]
pub struct Builder(pub(crate) Arc<aspen_bindings::Builder>);

#[napi]
impl Builder {
    #[napi]
    pub fn expect(&self, expected: Expected) -> napi::Result<()> {
        self.0.add(|txn| txn.expect(&expected.key, expected.expectation())).map_err(to_error)
    }

    #[napi]
    pub fn expect_unchanged(&self, range: Range, since: i64) -> napi::Result<()> {
        let since = Revision::new(since.cast_unsigned());
        self.0.add(|txn| txn.expect_unchanged(range.convert(), since)).map_err(to_error)
    }

    #[napi]
    pub fn put(
        &self,
        key: Buffer,
        value: Buffer,
        ttl_ms: Option<f64>,
        lease_id: Option<String>,
    ) -> napi::Result<()> {
        let expiry = expiry(ttl_ms, lease_id.as_deref()).map_err(to_error)?;
        self.0.add(|txn| txn.put_expiring(key, value, expiry)).map_err(to_error)
    }

    #[napi]
    pub fn delete(&self, key: Buffer) -> napi::Result<()> {
        self.0.add(|txn| txn.delete(key)).map_err(to_error)
    }

    /// Resolves to the commit revision.
    #[napi]
    pub fn commit<'env>(&self, env: &'env Env, abort: Option<&Abort>) -> Reply<'env, i64> {
        let builder = self.0.clone();
        run(env, abort, async move { Ok(builder.commit().await? as i64) })
    }
}
