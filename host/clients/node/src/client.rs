//! The client: connecting, keys, calls, leases.

use std::sync::Arc;

use aspen_bindings::{CallKind, Connection, Failure, Ran, Stream, lease, watch_from};
use aspen_client::{Expiry, KeyRange, ScanOptions, after};
use aspen_core::val::{decode_vals, encode_vals};
use napi::bindgen_prelude::{Buffer, Env, PromiseRaw};
use napi_derive::napi;
use tokio_real::runtime::Handle;
use tokio_real::sync::Mutex;

use crate::records::{JsDryRun, JsRecord, Written, dry_run, record};
use crate::run::{Abort, milliseconds, run};
use crate::streams::{Scan, Watch};
use crate::transaction::{Attempts, Chain};

type PromiseOf<'env, T> = napi::Result<PromiseRaw<'env, T>>;

/// A client of a cluster, or of a store in this process.
#[napi]
pub struct Client(Arc<Connection>);

/// Connects with a ticket string.
#[napi]
pub fn connect<'env>(
    env: &'env Env,
    ticket: String,
    limit_ms: Option<f64>,
    abort: Option<&Abort>,
) -> PromiseOf<'env, Client> {
    run(env, abort, async move {
        let limit = limit_ms.map(milliseconds).transpose()?;
        Ok(Client(Arc::new(Connection::connect(&ticket, limit).await?)))
    })
}

/// Opens the store in a directory, or creates one with the given shard count.
#[napi]
pub fn open<'env>(
    env: &'env Env,
    directory: String,
    shards: u16,
    abort: Option<&Abort>,
) -> PromiseOf<'env, Client> {
    run(env, abort, async move {
        Ok(Client(Arc::new(Connection::open(directory.into(), shards).await?)))
    })
}

/// Counts the background tasks of this library. The tests use it to detect leaked operations.
#[napi]
pub fn running_tasks(env: &Env) -> PromiseOf<'_, i64> {
    run(env, None, async { Ok(Handle::current().metrics().num_alive_tasks() as i64) })
}

/// Scan options.
#[napi(object)]
pub struct ScanHow {
    pub limit: u32,
    pub reverse: bool,
    pub keys_only: bool,
    pub snapshot: bool,
}

/// The functions of a component.
#[napi(object)]
pub struct Functions {
    /// The signatures in WIT syntax.
    pub texts: Vec<String>,
    /// Parameter names, parameter types and result types, as JSON.
    pub signatures: String,
}

/// A function to call.
#[napi(object)]
pub struct CallOf {
    pub component: String,
    pub function: String,
    pub key: Buffer,
    pub args: Buffer,
    /// `call`, `across`, `dry-run` or `query`.
    pub kind: String,
    /// The maximum staleness, for a query.
    pub max_age_ms: Option<f64>,
}

/// The result of a function.
#[napi(object)]
pub struct ReturnValue {
    pub is_error: bool,
    pub value: Option<Buffer>,
    /// The function's effects, for a dry run.
    pub did: Option<JsDryRun>,
}

/// Converts a TTL or a lease to an expiry.
pub fn expiry_of(ttl_ms: Option<f64>, lease_name: Option<String>) -> Result<Expiry, Failure> {
    Ok(match (ttl_ms, lease_name) {
        (None, None) => Expiry::Never,
        (Some(ttl), None) => after(milliseconds(ttl)?),
        (None, Some(name)) => lease(&name)?.into(),
        (Some(_), Some(_)) => {
            return Err(Failure::invalid("a key has a time to live or a lease, not both"));
        }
    })
}

#[napi]
impl Client {
    #[napi]
    pub fn close<'env>(&self, env: &'env Env) -> PromiseOf<'env, ()> {
        let connection = self.0.clone();
        run(env, None, async move {
            connection.close().await;
            Ok(())
        })
    }

    #[napi]
    pub fn get<'env>(
        &self,
        env: &'env Env,
        key: Buffer,
        abort: Option<&Abort>,
    ) -> PromiseOf<'env, Option<JsRecord>> {
        let (client, key) = (self.0.client(), key.to_vec());
        run(env, abort, async move { Ok(client.get(key).await?.as_ref().map(record)) })
    }

    #[napi]
    pub fn put<'env>(
        &self,
        env: &'env Env,
        key: Buffer,
        value: Buffer,
        ttl_ms: Option<f64>,
        lease_name: Option<String>,
        abort: Option<&Abort>,
    ) -> PromiseOf<'env, Written> {
        let (client, key, value) = (self.0.client(), key.to_vec(), value.to_vec());
        run(env, abort, async move {
            let expiry = expiry_of(ttl_ms, lease_name)?;
            let written = client.put_expiring(key, value, expiry).await?;
            let (version, revision) = (written.version.get(), written.revision.get());
            Ok(Written { version: version as i64, revision: revision as i64 })
        })
    }

    #[napi]
    pub fn delete<'env>(
        &self,
        env: &'env Env,
        key: Buffer,
        abort: Option<&Abort>,
    ) -> PromiseOf<'env, bool> {
        let (client, key) = (self.0.client(), key.to_vec());
        run(env, abort, async move { Ok(client.delete(key).await?.version.get() > 0) })
    }

    #[napi]
    pub fn delete_prefix<'env>(
        &self,
        env: &'env Env,
        prefix: Buffer,
        abort: Option<&Abort>,
    ) -> PromiseOf<'env, i64> {
        let (client, range) = (self.0.client(), KeyRange::prefix(prefix.to_vec()));
        run(env, abort, async move { Ok(client.delete_range(range, |_| {}).await? as i64) })
    }

    #[napi]
    pub fn scan<'env>(
        &self,
        env: &'env Env,
        prefix: Buffer,
        how: ScanHow,
        abort: Option<&Abort>,
    ) -> PromiseOf<'env, Scan> {
        let (connection, prefix) = (self.0.clone(), prefix.to_vec());
        let ScanHow { limit, reverse, keys_only, snapshot } = how;
        let limit = limit as usize;
        let options = ScanOptions { limit, reverse, keys_only, snapshot, ..ScanOptions::default() };
        run(env, abort, async move {
            Ok(Scan(Arc::new(Stream::scan(connection, prefix, options).await?)))
        })
    }

    #[napi]
    pub fn watch<'env>(
        &self,
        env: &'env Env,
        prefix: Buffer,
        start: Option<String>,
        before: bool,
        abort: Option<&Abort>,
    ) -> PromiseOf<'env, Watch> {
        let (connection, prefix) = (self.0.clone(), prefix.to_vec());
        run(env, abort, async move {
            let from = watch_from(start.as_deref())?;
            Ok(Watch(Arc::new(Stream::watch(connection, prefix, from, before).await?)))
        })
    }

    #[napi]
    pub fn transaction(&self) -> Chain {
        Chain(Arc::new(aspen_bindings::Chain::new(&self.0.client())))
    }

    #[napi]
    pub fn attempts(&self) -> Attempts {
        Attempts(Arc::new(Mutex::new(self.0.client().attempts())))
    }

    #[napi]
    pub fn upload<'env>(
        &self,
        env: &'env Env,
        name: String,
        component: Buffer,
        abort: Option<&Abort>,
    ) -> PromiseOf<'env, String> {
        let (client, component) = (self.0.client(), component.to_vec());
        run(env, abort, async move { Ok(client.upload(&name, component).await?.to_string()) })
    }

    #[napi]
    pub fn grant_lease<'env>(
        &self,
        env: &'env Env,
        key: Buffer,
        ttl_ms: f64,
        abort: Option<&Abort>,
    ) -> PromiseOf<'env, String> {
        let (client, key) = (self.0.client(), key.to_vec());
        run(env, abort, async move {
            Ok(client.grant_lease(key, milliseconds(ttl_ms)?).await?.id.to_string())
        })
    }

    #[napi]
    pub fn keep_alive<'env>(
        &self,
        env: &'env Env,
        name: String,
        abort: Option<&Abort>,
    ) -> PromiseOf<'env, ()> {
        let client = self.0.client();
        run(env, abort, async move {
            client.keep_alive(lease(&name)?).await?;
            Ok(())
        })
    }

    #[napi]
    pub fn revoke_lease<'env>(
        &self,
        env: &'env Env,
        name: String,
        abort: Option<&Abort>,
    ) -> PromiseOf<'env, i64> {
        let client = self.0.client();
        run(env, abort, async move { Ok(client.revoke_lease(lease(&name)?).await? as i64) })
    }

    /// Gets the functions of a component.
    #[napi]
    pub fn describe<'env>(
        &self,
        env: &'env Env,
        component: String,
        abort: Option<&Abort>,
    ) -> PromiseOf<'env, Functions> {
        let client = self.0.client();
        run(env, abort, async move {
            let functions = client.describe(&component).await?.functions;
            let texts = functions.iter().map(ToString::to_string).collect();
            let signatures = serde_json::to_string(&functions);
            let signatures = signatures.map_err(|error| Failure::invalid(error.to_string()))?;
            Ok(Functions { texts, signatures })
        })
    }

    /// Calls a function.
    #[napi]
    pub fn call<'env>(
        &self,
        env: &'env Env,
        call: CallOf,
        abort: Option<&Abort>,
    ) -> PromiseOf<'env, ReturnValue> {
        let CallOf { component, function, key, args, kind, max_age_ms } = call;
        let (client, key, args) = (self.0.client(), key.to_vec(), args.to_vec());
        run(env, abort, async move {
            let kind = match &*kind {
                "query" => CallKind::Query(max_age_ms.map(milliseconds).transpose()?),
                "across" => CallKind::CrossShardCall,
                "dry-run" => CallKind::DryRun,
                _ => CallKind::Call,
            };
            let args = decode_vals(&args.into());
            let args = args.map_err(|error| Failure::invalid(error.to_string()))?;
            let Ran { value, did } =
                aspen_bindings::call(&client, kind, &component, &function, &key, &args).await?;
            let is_error = value.is_err();
            let (Ok(value) | Err(value)) = value;
            let value = value.map(|value| encode_vals(&[value])).transpose();
            let value = value.map_err(|error| Failure::new("Refused", error.to_string()))?;
            let value = value.map(|value| value.to_vec().into());
            Ok(ReturnValue { is_error, value, did: did.as_ref().map(dry_run) })
        })
    }
}
