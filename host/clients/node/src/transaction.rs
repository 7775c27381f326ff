//! Callback transactions, whose retry loop runs in JavaScript, and builder transactions.

use std::sync::Arc;

use aspen_client::{Expectation, Key, KeyRange, Revision, Value};
use napi::bindgen_prelude::{Buffer, Env, PromiseRaw};
use napi_derive::napi;
use tokio_real::sync::Mutex;

use crate::client::expiry_of;
use crate::run::{Abort, run, to_error};

/// A transaction's retry state.
#[napi]
pub struct Attempts(pub(crate) Arc<Mutex<aspen_client::Attempts>>);

#[napi]
impl Attempts {
    /// Begins the next attempt.
    #[napi]
    pub fn begin<'env>(
        &self,
        env: &'env Env,
        abort: Option<&Abort>,
    ) -> napi::Result<PromiseRaw<'env, Transaction>> {
        let attempts = self.0.clone();
        run(env, abort, async move { Ok(Transaction(attempts.lock().await.begin().await?)) })
    }

    /// Finishes an attempt; `has_failed` means that the callback threw. Resolves to false if its
    /// reads were invalidated and it must be retried.
    #[napi]
    pub fn end<'env>(
        &self,
        env: &'env Env,
        transaction: &Transaction,
        has_failed: bool,
        abort: Option<&Abort>,
    ) -> napi::Result<PromiseRaw<'env, bool>> {
        let (attempts, transaction) = (self.0.clone(), transaction.0.clone());
        run(env, abort, async move {
            let result = if has_failed { Err(transaction.give_up("")) } else { Ok(()) };
            match attempts.lock().await.end(&transaction, result).await {
                Ok(reply) => Ok(reply.is_some()),
                Err(_) if has_failed => Ok(true),
                Err(error) => Err(error.into()),
            }
        })
    }
}

/// One attempt.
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
    ) -> napi::Result<PromiseRaw<'env, Option<Buffer>>> {
        let (transaction, key) = (self.0.clone(), key.to_vec());
        run(env, abort, async move {
            Ok(transaction.get(key).await?.map(|value| value.as_bytes().into()))
        })
    }

    #[napi]
    pub fn scan<'env>(
        &self,
        env: &'env Env,
        prefix: Buffer,
        limit: u32,
        abort: Option<&Abort>,
    ) -> napi::Result<PromiseRaw<'env, Vec<Pair>>> {
        let (transaction, range) = (self.0.clone(), KeyRange::prefix(prefix.to_vec()));
        run(env, abort, async move {
            let found = transaction.scan(range, limit as usize).await?;
            let pair = |(key, value): (Key, Value)| Pair {
                key: key.as_bytes().into(),
                value: value.as_bytes().into(),
            };
            Ok(found.into_iter().map(pair).collect())
        })
    }

    #[napi]
    pub fn set(&self, key: Buffer, value: Buffer) {
        self.0.set(key, value);
    }

    #[napi]
    pub fn delete(&self, key: Buffer) {
        self.0.delete(key);
    }
}

/// A transaction builder.
#[napi]
pub struct Chain(pub(crate) Arc<aspen_bindings::Chain>);

#[napi]
impl Chain {
    /// Expects a key's version or mod revision. If neither is given, expects the key to be absent.
    #[napi]
    pub fn read(
        &self,
        key: Buffer,
        version: Option<i64>,
        mod_revision: Option<i64>,
    ) -> napi::Result<()> {
        let expected = match (version, mod_revision) {
            (Some(version), _) => version.cast_unsigned().into(),
            (None, Some(revision)) => Revision::new(revision.cast_unsigned()).into(),
            (None, None) => Expectation::Absent,
        };
        self.0.add(|parts| parts.read(key, expected)).map_err(to_error)
    }

    #[napi]
    pub fn write(
        &self,
        key: Buffer,
        value: Buffer,
        ttl_ms: Option<f64>,
        lease_name: Option<String>,
    ) -> napi::Result<()> {
        let expiry = expiry_of(ttl_ms, lease_name).map_err(to_error)?;
        self.0.add(|parts| parts.write_expiring(key, value, expiry)).map_err(to_error)
    }

    #[napi]
    pub fn delete(&self, key: Buffer) -> napi::Result<()> {
        self.0.add(|parts| parts.delete(key)).map_err(to_error)
    }

    /// Resolves to the commit revision.
    #[napi]
    pub fn commit<'env>(
        &self,
        env: &'env Env,
        abort: Option<&Abort>,
    ) -> napi::Result<PromiseRaw<'env, i64>> {
        let chain = self.0.clone();
        run(env, abort, async move { Ok(chain.commit().await? as i64) })
    }
}
