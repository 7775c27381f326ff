//! The native client: connections, keys, streams, leases and functions.

use std::sync::Arc;

use aspen_bindings::{
    CallKind, Connection, Stream, expiry, first_run, lease, list_timers, milliseconds, precondition,
};
use aspen_client::tables::Allow;
use aspen_client::{Error, ErrorKind};
use napi::bindgen_prelude::{Buffer, Env};
use napi_derive::napi;
use tokio_real::runtime::Handle;

use crate::arguments::{At, ConsumerArguments, Expected, Range, ScanArguments, Target, Timing};
use crate::records::{
    JsItem, JsRecord, JsScanPage, JsTimer, ReturnValue, Written, items, record, return_value, timer,
};
use crate::run::{Abort, Reply, run, to_error};
use crate::streams::{Feed, LiveQuery, Scan, Versions};
use crate::tables::Table;
use crate::transaction::{Attempts, Builder};

/// A client for a cluster or an embedded store.
#[napi]
pub struct Client(Arc<Connection>);

/// Connects with a ticket string.
#[napi]
pub fn connect<'env>(
    env: &'env Env,
    ticket: String,
    timeout_ms: Option<f64>,
    abort: Option<&Abort>,
) -> Reply<'env, Client> {
    run(
        env,
        abort,
        async move { Ok(Client(Arc::new(Connection::connect(&ticket, timeout_ms).await?))) },
    )
}

/// Opens the store in a directory, or creates one with the given shard count.
#[napi]
pub fn open<'env>(
    env: &'env Env,
    library: String,
    directory: String,
    shards: u16,
    abort: Option<&Abort>,
) -> Reply<'env, Client> {
    run(env, abort, async move {
        Ok(Client(Arc::new(Connection::open(library.as_ref(), directory.as_ref(), shards).await?)))
    })
}

/// Counts the background tasks of this library. The tests use it to detect leaked operations.
#[napi]
pub fn running_tasks(env: &Env) -> Reply<'_, i64> {
    run(env, None, async { Ok(Handle::current().metrics().num_alive_tasks() as i64) })
}

/// The functions of a component.
#[napi(object)]
pub struct Functions {
    /// The signatures in WIT syntax.
    pub texts: Vec<String>,
    /// Parameter names, parameter types and result types, as JSON.
    pub signatures: String,
}

#[napi]
impl Client {
    #[napi]
    pub fn close<'env>(&self, env: &'env Env) -> Reply<'env, ()> {
        let connection = self.0.clone();
        run(env, None, async move {
            connection.close().await;
            Ok(())
        })
    }

    #[napi]
    pub fn with_idempotency_key(&self, key: Buffer, ms: Option<f64>) -> napi::Result<Client> {
        Ok(Client(Arc::new(self.0.with_idempotency_key(&key, ms).map_err(to_error)?)))
    }

    #[napi]
    pub fn get<'env>(
        &self,
        env: &'env Env,
        key: Buffer,
        at: At,
        abort: Option<&Abort>,
    ) -> Reply<'env, Option<JsRecord>> {
        let client = self.0.client();
        let key = key.to_vec();
        run(
            env,
            abort,
            async move { Ok(client.get_at(key, at.convert()?).await?.as_ref().map(record)) },
        )
    }

    #[napi]
    pub fn get_many<'env>(
        &self,
        env: &'env Env,
        keys: Vec<Buffer>,
        at: At,
        abort: Option<&Abort>,
    ) -> Reply<'env, Vec<Option<JsRecord>>> {
        let keys: Vec<_> = keys.iter().map(|key| key.to_vec()).collect();
        let client = self.0.client();
        run(env, abort, async move {
            let found = client.get_many(keys, at.convert()?).await?.records;
            Ok(found.iter().map(|it| it.as_ref().map(record)).collect())
        })
    }

    #[napi]
    pub fn put<'env>(
        &self,
        env: &'env Env,
        key: Buffer,
        value: Buffer,
        ttl_ms: Option<f64>,
        lease_id: Option<String>,
        abort: Option<&Abort>,
    ) -> Reply<'env, Written> {
        let client = self.0.client();
        let key = key.to_vec();
        let value = value.to_vec();
        run(env, abort, async move {
            let expiry = expiry(ttl_ms, lease_id.as_deref())?;
            let written = client.put_expiring(key, value, expiry).await?;
            let version = written.version.get();
            let revision = written.revision.get();
            Ok(Written { version: version as i64, revision: revision as i64 })
        })
    }

    #[napi]
    pub fn delete<'env>(
        &self,
        env: &'env Env,
        key: Buffer,
        abort: Option<&Abort>,
    ) -> Reply<'env, bool> {
        let client = self.0.client();
        let key = key.to_vec();
        run(env, abort, async move { Ok(client.delete(key).await?.version.get() > 0) })
    }

    #[napi]
    pub fn delete_range<'env>(
        &self,
        env: &'env Env,
        range: Range,
        abort: Option<&Abort>,
    ) -> Reply<'env, i64> {
        let client = self.0.client();
        let range = range.convert();
        run(env, abort, async move { Ok(client.delete_range(range, |_| {}).await? as i64) })
    }

    #[napi]
    pub fn scan<'env>(
        &self,
        env: &'env Env,
        scan: ScanArguments,
        abort: Option<&Abort>,
    ) -> Reply<'env, Scan> {
        let connection = self.0.clone();
        let scan = scan.convert();
        run(env, abort, async move { Ok(Scan(Arc::new(scan?.stream(connection).await?))) })
    }

    #[napi]
    pub fn scan_page<'env>(
        &self,
        env: &'env Env,
        scan: ScanArguments,
        abort: Option<&Abort>,
    ) -> Reply<'env, JsScanPage> {
        let client = self.0.client();
        let scan = scan.convert();
        run(env, abort, async move {
            let page = scan?.page(&client).await?;
            Ok(JsScanPage {
                items: items(&page.items),
                revision: page.revision.map(|revision| revision.get() as i64),
                next: page.next.map(|token| token.to_string()),
            })
        })
    }

    #[napi]
    pub fn versions<'env>(
        &self,
        env: &'env Env,
        key: Buffer,
        abort: Option<&Abort>,
    ) -> Reply<'env, Versions> {
        let connection = self.0.clone();
        let key = key.to_vec();
        run(env, abort, async move { Ok(Versions(Arc::new(Stream::versions(connection, &key)?))) })
    }

    #[napi]
    pub fn watch<'env>(
        &self,
        env: &'env Env,
        range: Range,
        start: Option<String>,
        before: bool,
        abort: Option<&Abort>,
    ) -> Reply<'env, Feed> {
        let connection = self.0.clone();
        let range = range.convert();
        run(env, abort, async move {
            Ok(Feed(Arc::new(Stream::watch(connection, range, start, before).await?)))
        })
    }

    #[napi]
    pub fn scan_and_watch<'env>(
        &self,
        env: &'env Env,
        range: Range,
        abort: Option<&Abort>,
    ) -> Reply<'env, (Vec<JsItem>, Feed)> {
        let connection = self.0.clone();
        let range = range.convert();
        run(env, abort, async move {
            let (found, watch) = Stream::scan_and_watch(connection, range).await?;
            Ok((items(&found), Feed(Arc::new(watch))))
        })
    }

    #[napi]
    pub fn consumer<'env>(
        &self,
        env: &'env Env,
        name: String,
        range: Range,
        options: ConsumerArguments,
        abort: Option<&Abort>,
    ) -> Reply<'env, Feed> {
        let connection = self.0.clone();
        let range = range.convert();
        let ConsumerArguments { start, before, takeover_ms } = options;
        run(env, abort, async move {
            let consumer =
                Stream::consumer(connection, &name, range, start.as_deref(), before, takeover_ms)?;
            Ok(Feed(Arc::new(consumer)))
        })
    }

    #[napi]
    pub fn table(&self, name: String, schema: Option<String>) -> napi::Result<Table> {
        let table = aspen_bindings::Table::new(self.0.clone(), name, schema);
        Ok(Table(Arc::new(table.map_err(to_error)?)))
    }

    #[napi]
    pub fn transaction(&self) -> Builder {
        Builder(Arc::new(aspen_bindings::Builder::new(&self.0.client())))
    }

    #[napi]
    pub fn attempts(&self) -> Attempts {
        Attempts(Arc::new(aspen_bindings::Attempts::new(&self.0.client())))
    }

    #[napi]
    pub fn upload<'env>(
        &self,
        env: &'env Env,
        name: String,
        component: Buffer,
        allow: (bool, bool, bool),
        abort: Option<&Abort>,
    ) -> Reply<'env, String> {
        let client = self.0.client();
        let (breaking, data_loss, failing_timers) = allow;
        let allow = Allow { breaking, signatures: breaking, data_loss, failing_timers };
        let component = component.to_vec();
        run(env, abort, async move {
            Ok(client.functions().allowing(allow).upload(&name, component).await?.to_string())
        })
    }

    #[napi]
    pub fn grant_lease<'env>(
        &self,
        env: &'env Env,
        key: Buffer,
        ttl_ms: f64,
        abort: Option<&Abort>,
    ) -> Reply<'env, String> {
        let client = self.0.client();
        let key = key.to_vec();
        run(env, abort, async move {
            Ok(client.leases().grant(key, milliseconds(ttl_ms)?).await?.id.to_string())
        })
    }

    #[napi]
    pub fn keep_alive<'env>(
        &self,
        env: &'env Env,
        name: String,
        abort: Option<&Abort>,
    ) -> Reply<'env, ()> {
        let client = self.0.client();
        run(env, abort, async move {
            client.leases().keep_alive(lease(&name)?).await?;
            Ok(())
        })
    }

    #[napi]
    pub fn revoke_lease<'env>(
        &self,
        env: &'env Env,
        name: String,
        abort: Option<&Abort>,
    ) -> Reply<'env, i64> {
        let client = self.0.client();
        run(env, abort, async move { Ok(client.leases().revoke(lease(&name)?).await? as i64) })
    }

    #[napi]
    pub fn time_left<'env>(
        &self,
        env: &'env Env,
        key: Buffer,
        abort: Option<&Abort>,
    ) -> Reply<'env, Option<i64>> {
        let client = self.0.client();
        let key = key.to_vec();
        run(env, abort, async move {
            Ok(client.leases().of_key(key).await?.map(|info| info.left_ms as i64))
        })
    }

    /// Gets the functions of a component.
    #[napi]
    pub fn describe<'env>(
        &self,
        env: &'env Env,
        component: String,
        abort: Option<&Abort>,
    ) -> Reply<'env, Functions> {
        let client = self.0.client();
        run(env, abort, async move {
            let functions = client.functions().describe_or_list(&component).await?.functions;
            let texts = functions.iter().map(ToString::to_string).collect();
            let signatures = serde_json::to_string(&functions);
            let signatures =
                signatures.map_err(|error| Error::new(ErrorKind::Internal, error.to_string()))?;
            Ok(Functions { texts, signatures })
        })
    }

    #[napi]
    pub fn subscribe<'env>(
        &self,
        env: &'env Env,
        target: Target,
        cross_shard: bool,
    ) -> Reply<'env, LiveQuery> {
        let connection = self.0.clone();
        let call = target.convert();
        run(env, None, async move {
            Ok(LiveQuery(Arc::new(Stream::subscribe(connection, &mut call?, cross_shard))))
        })
    }

    #[napi]
    pub fn call<'env>(
        &self,
        env: &'env Env,
        target: Target,
        kind: String,
        at: At,
        expected: Vec<Expected>,
        abort: Option<&Abort>,
    ) -> Reply<'env, ReturnValue> {
        let client = self.0.client();
        let call = target.convert();
        let reads: Result<_, _> =
            expected.iter().map(|it| precondition(it.key.to_vec(), it.expectation())).collect();
        run(env, abort, async move {
            let kind = CallKind::parse(&kind, at.convert()?, reads?)?;
            return_value(call?.run(&client, kind).await?)
        })
    }

    #[napi]
    pub fn set_timer<'env>(
        &self,
        env: &'env Env,
        target: Target,
        timing: Timing,
        abort: Option<&Abort>,
    ) -> Reply<'env, i64> {
        let client = self.0.client();
        let call = target.convert();
        run(env, abort, async move {
            let first = first_run(timing.first_ms, timing.is_absolute)?;
            Ok(call?.set_timer(&client, first, timing.every_ms).await? as i64)
        })
    }

    #[napi]
    pub fn cancel_timer<'env>(
        &self,
        env: &'env Env,
        component: String,
        name: Buffer,
        abort: Option<&Abort>,
    ) -> Reply<'env, bool> {
        let client = self.0.client();
        let name = name.to_vec();
        run(env, abort, async move { client.timers().cancel(&component, name).await })
    }

    #[napi]
    pub fn retry_timer<'env>(
        &self,
        env: &'env Env,
        component: String,
        name: Buffer,
        abort: Option<&Abort>,
    ) -> Reply<'env, bool> {
        let client = self.0.client();
        let name = name.to_vec();
        run(env, abort, async move { client.timers().retry(&component, name).await })
    }

    #[napi]
    pub fn timers<'env>(
        &self,
        env: &'env Env,
        component: Option<String>,
        failed: bool,
        limit: f64,
        abort: Option<&Abort>,
    ) -> Reply<'env, Vec<JsTimer>> {
        let client = self.0.client();
        run(env, abort, async move {
            Ok(list_timers(&client, component, failed, limit).await?.iter().map(timer).collect())
        })
    }
}
