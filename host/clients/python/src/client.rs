//! The client: connecting, keys, calls, leases.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use aspen_bindings::{CallKind, Connection, Ran, Stream, lease, watch_from};
use aspen_client::{Expiry, KeyRange, Manifest, ScanOptions, after};
use aspen_core::function::{FunctionSignature, Type};
use pyo3::exceptions::{PyTypeError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyTuple};

use crate::failure::Failure;
use crate::records::{bytes_of, dry_run, make, record};
use crate::run::{Answer, EventLoop, ProcessLocal, answer, run};
use crate::streams::{Scan, Watch};
use crate::transaction::{Attempts, Chain};
use crate::values::{arguments, maybe};

/// A client of a cluster, or of a store in this process.
#[pyclass(frozen, module = "aspen._aspen")]
pub struct Client {
    connection: ProcessLocal<Arc<Connection>>,
    /// Cached manifests of the components called so far, by alias.
    manifests: Arc<Mutex<HashMap<String, Arc<Manifest>>>>,
}

type Loop<'a, 'py> = Option<&'a Bound<'py, EventLoop>>;

/// Converts Python seconds to a duration.
pub fn seconds(seconds: f64) -> PyResult<Duration> {
    let refused = |_| PyValueError::new_err(format!("{seconds:?} is not a time in seconds"));
    Duration::try_from_secs_f64(seconds).map_err(refused)
}

/// Connects with a ticket string.
#[pyfunction]
#[pyo3(signature = (ticket, timeout, event_loop))]
pub fn connect(
    py: Python<'_>,
    ticket: &str,
    timeout: Option<f64>,
    event_loop: Loop<'_, '_>,
) -> PyResult<Py<PyAny>> {
    let (ticket, limit) = (ticket.to_owned(), timeout.map(seconds).transpose()?);
    run(py, event_loop, async move { Ok(client(Connection::connect(&ticket, limit).await?)) })
}

/// The first process that opened a store. Its state and function threads do not survive a fork.
static OPENED_BY: AtomicU32 = AtomicU32::new(0);

/// Opens the store in a directory, or creates one with the given shard count.
#[pyfunction]
#[pyo3(signature = (directory, shards, event_loop))]
pub fn open(
    py: Python<'_>,
    directory: PathBuf,
    shards: u16,
    event_loop: Loop<'_, '_>,
) -> PyResult<Py<PyAny>> {
    let here = std::process::id();
    let first = OPENED_BY.compare_exchange(0, here, Ordering::Relaxed, Ordering::Relaxed);
    if first.is_err_and(|first| first != here) {
        let text = "the process was forked after a store was opened: a process that \
            multiprocessing starts by \"spawn\" can open one";
        return Err(Failure::new("OpenError", text).into_error(py));
    }
    run(py, event_loop, async move { Ok(client(Connection::open(directory, shards).await?)) })
}

fn client(connection: Connection) -> Answer {
    let connection = ProcessLocal::new(Arc::new(connection));
    answer(move |py| Ok(Py::new(py, Client { connection, manifests: Arc::default() })?.into_any()))
}

impl Client {
    /// Returns the client, if it can be used.
    fn open(&self, py: Python<'_>) -> PyResult<aspen_client::Client> {
        Ok(self.connection.get(py)?.client())
    }
}

#[pymethods]
impl Client {
    fn close(&self, py: Python<'_>, event_loop: Loop<'_, '_>) -> PyResult<Py<PyAny>> {
        let connection = self.connection.here().cloned();
        run(py, event_loop, async move {
            if let Some(connection) = connection {
                connection.close().await;
            }
            Ok(answer(|py| Ok(py.None())))
        })
    }

    fn get(
        &self,
        py: Python<'_>,
        key: &Bound<'_, PyAny>,
        event_loop: Loop<'_, '_>,
    ) -> PyResult<Py<PyAny>> {
        let (client, key) = (self.open(py)?, bytes_of(key)?);
        run(py, event_loop, async move {
            let found = client.get(key).await?;
            Ok(answer(move |py| match &found {
                Some(found) => Ok(record(py, found)?.unbind()),
                None => Ok(py.None()),
            }))
        })
    }

    fn put(
        &self,
        py: Python<'_>,
        key: &Bound<'_, PyAny>,
        value: &Bound<'_, PyAny>,
        expiry: (Option<f64>, Option<String>),
        event_loop: Loop<'_, '_>,
    ) -> PyResult<Py<PyAny>> {
        let (client, key, value) = (self.open(py)?, bytes_of(key)?, bytes_of(value)?);
        let expiry = expiry_of(py, expiry)?;
        run(py, event_loop, async move {
            let written = client.put_expiring(key, value, expiry).await?;
            let (version, revision) = (written.version.get(), written.revision.get());
            Ok(answer(move |py| Ok(make(py, "Written", (version, revision))?.unbind())))
        })
    }

    fn delete(
        &self,
        py: Python<'_>,
        key: &Bound<'_, PyAny>,
        event_loop: Loop<'_, '_>,
    ) -> PyResult<Py<PyAny>> {
        let (client, key) = (self.open(py)?, bytes_of(key)?);
        run(py, event_loop, async move {
            let existed = client.delete(key).await?.version.get() > 0;
            Ok(answer(move |py| Ok(existed.into_pyobject(py)?.to_owned().into_any().unbind())))
        })
    }

    fn delete_prefix(
        &self,
        py: Python<'_>,
        prefix: &Bound<'_, PyAny>,
        event_loop: Loop<'_, '_>,
    ) -> PyResult<Py<PyAny>> {
        let (client, range) = (self.open(py)?, KeyRange::prefix(bytes_of(prefix)?));
        run(py, event_loop, async move {
            let removed = client.delete_range(range, |_| {}).await?;
            Ok(answer(move |py| Ok(removed.into_pyobject(py)?.into_any().unbind())))
        })
    }

    fn scan(
        &self,
        py: Python<'_>,
        prefix: &Bound<'_, PyAny>,
        limit: usize,
        flags: (bool, bool, bool),
        event_loop: Loop<'_, '_>,
    ) -> PyResult<Py<PyAny>> {
        let (connection, prefix) = (self.connection.get(py)?.clone(), bytes_of(prefix)?);
        let (reverse, keys_only, snapshot) = flags;
        let options = ScanOptions { limit, reverse, keys_only, snapshot, ..ScanOptions::default() };
        run(py, event_loop, async move {
            let scan = Stream::scan(connection, prefix, options).await?;
            Ok(answer(move |py| Ok(Py::new(py, Scan::new(scan))?.into_any())))
        })
    }

    fn watch(
        &self,
        py: Python<'_>,
        prefix: &Bound<'_, PyAny>,
        from: Option<String>,
        before: bool,
        event_loop: Loop<'_, '_>,
    ) -> PyResult<Py<PyAny>> {
        let (connection, prefix) = (self.connection.get(py)?.clone(), bytes_of(prefix)?);
        run(py, event_loop, async move {
            let from = watch_from(from.as_deref())?;
            let watch = Stream::watch(connection, prefix, from, before).await?;
            Ok(answer(move |py| Ok(Py::new(py, Watch::new(watch))?.into_any())))
        })
    }

    fn transaction(&self, py: Python<'_>) -> PyResult<Chain> {
        Ok(Chain::new(&self.open(py)?))
    }

    fn attempts(&self, py: Python<'_>) -> PyResult<Attempts> {
        Ok(Attempts::new(self.open(py)?.attempts()))
    }

    fn upload(
        &self,
        py: Python<'_>,
        name: String,
        component: &Bound<'_, PyAny>,
        event_loop: Loop<'_, '_>,
    ) -> PyResult<Py<PyAny>> {
        let component = bytes_of(component)?;
        let (client, manifests) = (self.open(py)?, self.manifests.clone());
        run(py, event_loop, async move {
            let hash = client.upload(&name, component).await?;
            manifests.lock().unwrap_or_else(PoisonError::into_inner).remove(&name);
            Ok(answer(move |py| Ok(hash.to_string().into_pyobject(py)?.into_any().unbind())))
        })
    }

    fn grant_lease(
        &self,
        py: Python<'_>,
        key: &Bound<'_, PyAny>,
        ttl: f64,
        event_loop: Loop<'_, '_>,
    ) -> PyResult<Py<PyAny>> {
        let (client, key, ttl) = (self.open(py)?, bytes_of(key)?, seconds(ttl)?);
        run(py, event_loop, async move {
            let lease = client.grant_lease(key, ttl).await?.id.to_string();
            Ok(answer(move |py| Ok(lease.into_pyobject(py)?.into_any().unbind())))
        })
    }

    fn keep_alive(
        &self,
        py: Python<'_>,
        lease: &str,
        event_loop: Loop<'_, '_>,
    ) -> PyResult<Py<PyAny>> {
        let (client, lease) = (self.open(py)?, read_lease(py, lease)?);
        run(py, event_loop, async move {
            client.keep_alive(lease).await?;
            Ok(answer(|py| Ok(py.None())))
        })
    }

    fn revoke_lease(
        &self,
        py: Python<'_>,
        lease: &str,
        event_loop: Loop<'_, '_>,
    ) -> PyResult<Py<PyAny>> {
        let (client, lease) = (self.open(py)?, read_lease(py, lease)?);
        run(py, event_loop, async move {
            let keys = client.revoke_lease(lease).await?;
            Ok(answer(move |py| Ok(keys.into_pyobject(py)?.into_any().unbind())))
        })
    }

    /// Gets the functions of a component, which `call` needs.
    fn learn(
        &self,
        py: Python<'_>,
        component: String,
        event_loop: Loop<'_, '_>,
    ) -> PyResult<Py<PyAny>> {
        let (client, manifests) = (self.open(py)?, self.manifests.clone());
        run(py, event_loop, async move {
            let manifest = client.describe(&component).await?;
            let functions: Vec<String> =
                manifest.functions.iter().map(ToString::to_string).collect();
            let mut known = manifests.lock().unwrap_or_else(PoisonError::into_inner);
            known.insert(component, Arc::new(manifest));
            drop(known);
            Ok(answer(move |py| Ok(functions.into_pyobject(py)?.into_any().unbind())))
        })
    }

    /// Returns true if `call` can be used for a function.
    fn knows(&self, component: &str, function: &str) -> bool {
        self.find(component, function).is_some()
    }

    /// Calls a function. `how` is `call`, `across`, `dry-run`, or `query` with a maximum staleness
    /// in seconds.
    #[allow(clippy::too_many_arguments, reason = "the classes of the package name them")]
    fn call(
        &self,
        py: Python<'_>,
        component: String,
        function: &str,
        key: &Bound<'_, PyAny>,
        args: &Bound<'_, PyTuple>,
        how: (String, Option<f64>),
        event_loop: Loop<'_, '_>,
    ) -> PyResult<Py<PyAny>> {
        let (client, key, manifests) = (self.open(py)?, bytes_of(key)?, self.manifests.clone());
        let signature = self.find(&component, function).ok_or_else(|| {
            let text = format!("{component} has no function {function}");
            Failure::new("NotFound", text).into_error(py)
        })?;
        let args = arguments(&signature, args)?;
        let kind = match &*how.0 {
            "query" => CallKind::Query(how.1.map(seconds).transpose()?),
            "across" => CallKind::CrossShardCall,
            "dry-run" => CallKind::DryRun,
            _ => CallKind::Call,
        };
        run(py, event_loop, async move {
            let called =
                aspen_bindings::call(&client, kind, &component, &signature.name, &key, &args);
            let (ok, err) = match &signature.result {
                Some(Type::Result(ok, err)) => (ok.as_deref().cloned(), err.as_deref().cloned()),
                other => (other.clone(), None),
            };
            match called.await {
                Ok(Ran { value: Ok(value), did }) => Ok(answer(move |py| {
                    let value = maybe(py, value.as_ref(), ok.as_ref())?;
                    let value = match &did {
                        Some(did) => dry_run(py, value, did)?,
                        None => value,
                    };
                    Ok(value.unbind())
                })),
                Ok(Ran { value: Err(error), .. }) => {
                    let text = format!("{component} {} returned an error", signature.name);
                    let value =
                        answer(move |py| Ok(maybe(py, error.as_ref(), err.as_ref())?.unbind()));
                    Err(Failure::function_error(text, value))
                }
                Err(error) => {
                    if ["Refused", "NotFound"].contains(&error.name) {
                        // The alias may now point to a component with different types.
                        manifests.lock().unwrap_or_else(PoisonError::into_inner).remove(&component);
                    }
                    Err(error.into())
                }
            }
        })
    }
}

impl Client {
    /// Looks up a function in the cached manifest by its WIT or Python name.
    fn find(&self, component: &str, function: &str) -> Option<FunctionSignature> {
        let known = self.manifests.lock().unwrap_or_else(PoisonError::into_inner);
        let is_it =
            |it: &&FunctionSignature| it.name == function || it.name.replace('-', "_") == function;
        known.get(component)?.functions.iter().find(is_it).cloned()
    }
}

/// Converts a TTL or a lease to an expiry.
pub fn expiry_of(py: Python<'_>, (ttl, lease): (Option<f64>, Option<String>)) -> PyResult<Expiry> {
    match (ttl, lease) {
        (None, None) => Ok(Expiry::Never),
        (Some(ttl), None) => Ok(after(seconds(ttl)?)),
        (None, Some(lease)) => Ok(read_lease(py, &lease)?.into()),
        (Some(_), Some(_)) => {
            Err(PyTypeError::new_err("a key has a time to live or a lease, not both"))
        }
    }
}

fn read_lease(py: Python<'_>, text: &str) -> PyResult<aspen_client::Lease> {
    lease(text).map_err(|error| Failure::from(error).into_error(py))
}

/// Creates a `bytes` object.
pub fn to_bytes(py: Python<'_>, bytes: &[u8]) -> Py<PyAny> {
    PyBytes::new(py, bytes).into_any().unbind()
}
