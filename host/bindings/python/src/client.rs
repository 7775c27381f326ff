//! The native client: connections, keys, streams, leases and functions.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use aspen_bindings::{
    CallKind, CallResult, Connection, Invocation, Stream, expectation, first_run, lease,
    list_timers, milliseconds, precondition,
};
use aspen_client::tables::Allow;
use aspen_client::{Error, ErrorKind};
use aspen_core::function::FunctionSignature;
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use pyo3::types::{IntoPyDict, PyTuple};

use crate::arguments::{
    At, Data, Expected, Expiry, Range, ScanArguments, to_range, to_read_at, to_scan,
};
use crate::records::{dry_run, instance, items, record, timer};
use crate::run::{Loop, ProcessLocal, Reply, defer, exception, plain, run, shared};
use crate::streams::{Feed, Scan, Versions};
use crate::tables::Table;
use crate::transaction::{Attempts, Builder};
use crate::values::{arguments, write_optional};

/// A client for a cluster or an embedded store.
#[pyclass(frozen, module = "aspen._aspen")]
pub struct Client(ProcessLocal<Arc<Connection>>);

/// A function's signature, which the package caches.
#[pyclass(frozen, module = "aspen._aspen")]
pub struct Signature(FunctionSignature);

/// A component, a signature, a key and the function's arguments.
type Target<'py> = (String, Bound<'py, Signature>, Option<Data>, Bound<'py, PyTuple>);

/// Connects with a ticket string.
#[pyfunction]
pub fn connect(ticket: String, timeout_ms: Option<f64>, event_loop: Loop<'_, '_>) -> Reply {
    run(event_loop, async move {
        Ok(plain(Client(shared(Connection::connect(&ticket, timeout_ms).await?))))
    })
}

/// The ID of the first process that opened a store. The threads that manage state and run functions
/// do not survive a fork.
static OPENED_BY: AtomicU32 = AtomicU32::new(0);

/// Opens the store in a directory, or creates one with the given shard count.
#[pyfunction]
pub fn open(library: PathBuf, directory: PathBuf, shards: u16, event_loop: Loop<'_, '_>) -> Reply {
    let process = std::process::id();
    let first = OPENED_BY.compare_exchange(0, process, Ordering::Relaxed, Ordering::Relaxed);
    if first.is_err_and(|first| first != process) {
        let message = "cannot open a store in a forked process whose parent has opened one; \
            open it only after the fork, or use the \"spawn\" start method of multiprocessing";
        return Err(exception(Error::new(ErrorKind::FailedPrecondition, message)));
    }
    run(event_loop, async move {
        Ok(plain(Client(shared(Connection::open(&library, &directory, shards).await?))))
    })
}

#[pymethods]
impl Client {
    fn close(&self, event_loop: Loop<'_, '_>) -> Reply {
        let connection = self.0.here().cloned();
        run(event_loop, async move {
            if let Some(connection) = connection {
                connection.close().await;
            }
            Ok(plain(()))
        })
    }

    fn with_idempotency_key(&self, key: Data, retention_ms: Option<f64>) -> PyResult<Client> {
        let connection = self.0.get()?.with_idempotency_key(&key.0, retention_ms);
        Ok(Client(shared(connection.map_err(exception)?)))
    }

    fn get(&self, key: Data, at: At, event_loop: Loop<'_, '_>) -> Reply {
        let client = self.0.get()?.client();
        run(event_loop, async move {
            let found = client.get_at(key.0, to_read_at(at)?).await?;
            Ok(defer(move |py| found.map(|it| record(py, &it)).transpose()?.into_py_any(py)))
        })
    }

    fn get_many(&self, keys: Vec<Data>, at: At, event_loop: Loop<'_, '_>) -> Reply {
        let keys: Vec<_> = keys.into_iter().map(|key| key.0).collect();
        let client = self.0.get()?.client();
        run(event_loop, async move {
            let found = client.get_many(keys, to_read_at(at)?).await?.records;
            Ok(defer(move |py| {
                let records = found.into_iter().map(|it| it.map(|it| record(py, &it)).transpose());
                records.collect::<PyResult<Vec<_>>>()?.into_py_any(py)
            }))
        })
    }

    fn put(&self, key: Data, value: Data, expiry: Expiry, event_loop: Loop<'_, '_>) -> Reply {
        let client = self.0.get()?.client();
        run(event_loop, async move {
            let expiry = aspen_bindings::expiry(expiry.0, expiry.1.as_deref())?;
            let written = client.put_expiring(key.0, value.0, expiry).await?;
            let fields = (written.version.get(), written.revision.get());
            Ok(defer(move |py| Ok(instance(py, "Written", fields)?.unbind())))
        })
    }

    fn delete(&self, key: Data, event_loop: Loop<'_, '_>) -> Reply {
        let client = self.0.get()?.client();
        run(event_loop, async move { Ok(plain(client.delete(key.0).await?.version.get() > 0)) })
    }

    fn delete_range(&self, range: Range, event_loop: Loop<'_, '_>) -> Reply {
        let client = self.0.get()?.client();
        run(
            event_loop,
            async move { Ok(plain(client.delete_range(to_range(range), |_| {}).await?)) },
        )
    }

    fn scan(&self, scan: ScanArguments, event_loop: Loop<'_, '_>) -> Reply {
        let connection = self.0.get()?.clone();
        run(
            event_loop,
            async move { Ok(plain(Scan(shared(to_scan(scan)?.stream(connection).await?)))) },
        )
    }

    fn scan_page(&self, scan: ScanArguments, event_loop: Loop<'_, '_>) -> Reply {
        let client = self.0.get()?.client();
        run(event_loop, async move {
            let page = to_scan(scan)?.page(&client).await?;
            let revision = page.revision.map(|revision| revision.get());
            let next = page.next.map(|token| token.to_string());
            Ok(defer(move |py| {
                Ok(instance(py, "ScanPage", (items(py, &page.items)?, revision, next))?.unbind())
            }))
        })
    }

    fn versions(&self, key: Data, event_loop: Loop<'_, '_>) -> Reply {
        let connection = self.0.get()?.clone();
        run(event_loop, async move {
            Ok(plain(Versions(shared(Stream::versions(connection, &key.0)?))))
        })
    }

    fn watch(
        &self,
        range: Range,
        start: Option<String>,
        before: bool,
        event_loop: Loop<'_, '_>,
    ) -> Reply {
        let connection = self.0.get()?.clone();
        run(event_loop, async move {
            let watch = Stream::watch(connection, to_range(range), start, before).await?;
            Ok(plain(Feed(shared(watch))))
        })
    }

    fn scan_and_watch(&self, range: Range, event_loop: Loop<'_, '_>) -> Reply {
        let connection = self.0.get()?.clone();
        run(event_loop, async move {
            let (found, watch) = Stream::scan_and_watch(connection, to_range(range)).await?;
            Ok(defer(move |py| (items(py, &found)?, Feed(shared(watch))).into_py_any(py)))
        })
    }

    fn consumer(
        &self,
        name: String,
        range: Range,
        options: (Option<String>, bool, Option<f64>),
        event_loop: Loop<'_, '_>,
    ) -> Reply {
        let (range, (start, before, takeover_ms)) = (to_range(range), options);
        let connection = self.0.get()?.clone();
        run(event_loop, async move {
            let consumer =
                Stream::consumer(connection, &name, range, start.as_deref(), before, takeover_ms)?;
            Ok(plain(Feed(shared(consumer))))
        })
    }

    fn table(&self, name: String, schema: Option<String>) -> PyResult<Table> {
        let table = aspen_bindings::Table::new(self.0.get()?.clone(), name, schema);
        Ok(Table(shared(table.map_err(exception)?)))
    }

    fn transaction(&self) -> PyResult<Builder> {
        Ok(Builder(shared(aspen_bindings::Builder::new(&self.0.get()?.client()))))
    }

    fn attempts(&self) -> PyResult<Attempts> {
        Ok(Attempts(shared(aspen_bindings::Attempts::new(&self.0.get()?.client()))))
    }

    fn grant_lease(&self, key: Data, ttl_ms: f64, event_loop: Loop<'_, '_>) -> Reply {
        let client = self.0.get()?.client();
        run(event_loop, async move {
            Ok(plain(client.leases().grant(key.0, milliseconds(ttl_ms)?).await?.id.to_string()))
        })
    }

    fn keep_alive(&self, id: String, event_loop: Loop<'_, '_>) -> Reply {
        let client = self.0.get()?.client();
        run(event_loop, async move {
            client.leases().keep_alive(lease(&id)?).await?;
            Ok(plain(()))
        })
    }

    fn revoke_lease(&self, id: String, event_loop: Loop<'_, '_>) -> Reply {
        let client = self.0.get()?.client();
        run(event_loop, async move { Ok(plain(client.leases().revoke(lease(&id)?).await?)) })
    }

    fn time_left(&self, key: Data, event_loop: Loop<'_, '_>) -> Reply {
        let client = self.0.get()?.client();
        run(event_loop, async move {
            Ok(plain(client.leases().of_key(key.0).await?.map(|info| info.left_ms)))
        })
    }

    fn upload(
        &self,
        alias: String,
        component: Data,
        allow: (bool, bool, bool),
        event_loop: Loop<'_, '_>,
    ) -> Reply {
        let (breaking, data_loss, failing_timers) = allow;
        let allow = Allow { breaking, signatures: breaking, data_loss, failing_timers };
        let client = self.0.get()?.client();
        run(event_loop, async move {
            Ok(plain(
                client.functions().allowing(allow).upload(&alias, component.0).await?.to_string(),
            ))
        })
    }

    /// Returns the name, the WIT declaration and the signature of each function.
    fn describe(&self, component: String, event_loop: Loop<'_, '_>) -> Reply {
        let client = self.0.get()?.client();
        run(event_loop, async move {
            let functions =
                client.functions().describe_or_list(&component).await?.functions.into_iter();
            let functions = functions.map(|it| (it.name.clone(), it.to_string(), Signature(it)));
            Ok(plain(functions.collect::<Vec<_>>()))
        })
    }

    fn subscribe(&self, target: Target<'_>, cross_shard: bool, event_loop: Loop<'_, '_>) -> Reply {
        let mut call = invocation(target)?;
        let connection = self.0.get()?.clone();
        run(event_loop, async move {
            let stream = shared(Stream::subscribe(connection, &mut call, cross_shard));
            Ok(plain(Subscription { stream, call: Arc::new(call) }))
        })
    }

    fn call(
        &self,
        target: Target<'_>,
        kind: String,
        at: At,
        expected: Vec<Expected>,
        event_loop: Loop<'_, '_>,
    ) -> Reply {
        let mut call = invocation(target)?;
        let read = |(key, version, revision): Expected| {
            precondition(key.0, expectation(version, revision))
        };
        let reads: Result<_, _> = expected.into_iter().map(read).collect();
        let client = self.0.get()?.client();
        run(event_loop, async move {
            let result =
                call.run(&client, CallKind::parse(&kind, to_read_at(at)?, reads?)?).await?;
            Ok(defer(move |py| return_value(py, &call, result)))
        })
    }

    fn set_timer(
        &self,
        target: Target<'_>,
        first: (f64, bool),
        every_ms: Option<f64>,
        event_loop: Loop<'_, '_>,
    ) -> Reply {
        let call = invocation(target)?;
        let client = self.0.get()?.client();
        run(event_loop, async move {
            Ok(plain(call.set_timer(&client, first_run(first.0, first.1)?, every_ms).await?))
        })
    }

    fn cancel_timer(&self, component: String, name: Data, event_loop: Loop<'_, '_>) -> Reply {
        let client = self.0.get()?.client();
        run(event_loop, async move { Ok(plain(client.timers().cancel(&component, name.0).await?)) })
    }

    fn retry_timer(&self, component: String, name: Data, event_loop: Loop<'_, '_>) -> Reply {
        let client = self.0.get()?.client();
        run(event_loop, async move { Ok(plain(client.timers().retry(&component, name.0).await?)) })
    }

    fn timers(
        &self,
        component: Option<String>,
        failed: bool,
        limit: f64,
        event_loop: Loop<'_, '_>,
    ) -> Reply {
        let client = self.0.get()?.client();
        run(event_loop, async move {
            let all = list_timers(&client, component, failed, limit).await?;
            Ok(defer(move |py| {
                all.iter().map(|it| timer(py, it)).collect::<PyResult<Vec<_>>>()?.into_py_any(py)
            }))
        })
    }
}

/// A live query.
#[pyclass(frozen, module = "aspen._aspen")]
struct Subscription {
    stream: ProcessLocal<Arc<Stream<aspen_bindings::LiveQuery>>>,
    call: Arc<Invocation>,
}

#[pymethods]
impl Subscription {
    /// Returns the next result in a tuple, or `None` once the subscription is closed.
    fn recv(&self, received: u64, event_loop: Loop<'_, '_>) -> Reply {
        let stream = self.stream.get()?.clone();
        let call = self.call.clone();
        run(event_loop, async move {
            let next = stream.next_result(received).await?;
            Ok(defer(move |py| match next {
                Some(result) => (return_value(py, &call, result)?,).into_py_any(py),
                None => Ok(py.None()),
            }))
        })
    }

    fn close(&self) {
        if let Some(stream) = self.stream.here() {
            stream.close();
        }
    }
}

fn invocation((component, signature, key, args): Target<'_>) -> PyResult<Invocation> {
    let signature = &signature.get().0;
    let args = arguments(signature, &args)?;
    Ok(Invocation { component, function: signature.name.clone(), key: key.map(|it| it.0), args })
}

/// Converts a function's return value. If the function returned `Err`, raises `FunctionError`.
fn return_value(py: Python<'_>, call: &Invocation, result: CallResult) -> Reply {
    let value = match result.value {
        Ok(value) => write_optional(py, value.as_ref())?,
        Err(payload) => {
            let class = py.import("aspen.errors")?.getattr(ErrorKind::FunctionError.name())?;
            let message = format!("{} {} returned an error", call.component, call.function);
            let fields = [("value", write_optional(py, payload.as_ref())?)].into_py_dict(py)?;
            return Err(PyErr::from_value(class.call((message,), Some(&fields))?));
        }
    };
    match result.effects {
        Some(effects) => Ok(dry_run(py, value, &effects)?.unbind()),
        None => Ok(value.unbind()),
    }
}
