//! Callback transactions, whose retry loop runs in Python, and builder transactions.

use std::sync::Arc;

use aspen_client::{Expectation, Revision};
use pyo3::prelude::*;
use pyo3::types::PyList;
use tokio_real::sync::Mutex;

use crate::client::{expiry_of, to_bytes};
use crate::failure::Failure;
use crate::records::bytes_of;
use crate::run::{EventLoop, ProcessLocal, answer, run};

type Loop<'a, 'py> = Option<&'a Bound<'py, EventLoop>>;

/// A transaction's retry state.
#[pyclass(frozen, module = "aspen._aspen")]
pub struct Attempts(ProcessLocal<Arc<Mutex<aspen_client::Attempts>>>);

impl Attempts {
    pub fn new(attempts: aspen_client::Attempts) -> Attempts {
        Attempts(ProcessLocal::new(Arc::new(Mutex::new(attempts))))
    }
}

#[pymethods]
impl Attempts {
    /// Begins the next attempt.
    fn begin(&self, py: Python<'_>, event_loop: Loop<'_, '_>) -> PyResult<Py<PyAny>> {
        let attempts = self.0.get(py)?.clone();
        run(py, event_loop, async move {
            let transaction = attempts.lock().await.begin().await?;
            Ok(answer(move |py| {
                Ok(Py::new(py, Transaction(ProcessLocal::new(transaction)))?.into_any())
            }))
        })
    }

    /// Finishes an attempt; `has_failed` means that the callback raised. Returns the commit
    /// revision, `None` if its reads were invalidated and it must be retried, or 0 if the exception
    /// should propagate.
    fn end(
        &self,
        py: Python<'_>,
        transaction: &Bound<'_, Transaction>,
        has_failed: bool,
        event_loop: Loop<'_, '_>,
    ) -> PyResult<Py<PyAny>> {
        let (attempts, transaction) =
            (self.0.get(py)?.clone(), transaction.get().0.get(py)?.clone());
        run(py, event_loop, async move {
            let result = if has_failed { Err(transaction.give_up("")) } else { Ok(()) };
            let ended = attempts.lock().await.end(&transaction, result).await;
            let revision = match ended {
                Ok(reply) => reply.map(|reply| reply.revision.get()),
                Err(_) if has_failed => Some(0),
                Err(error) => return Err(error.into()),
            };
            Ok(answer(move |py| Ok(revision.into_pyobject(py)?.into_any().unbind())))
        })
    }
}

/// One attempt.
#[pyclass(frozen, module = "aspen._aspen")]
pub struct Transaction(ProcessLocal<aspen_client::Transaction>);

#[pymethods]
impl Transaction {
    fn get(
        &self,
        py: Python<'_>,
        key: &Bound<'_, PyAny>,
        event_loop: Loop<'_, '_>,
    ) -> PyResult<Py<PyAny>> {
        let (transaction, key) = (self.0.get(py)?.clone(), bytes_of(key)?);
        run(py, event_loop, async move {
            let value = transaction.get(key).await?;
            Ok(answer(move |py| {
                Ok(value.map_or_else(|| py.None(), |value| to_bytes(py, value.as_bytes())))
            }))
        })
    }

    fn scan(
        &self,
        py: Python<'_>,
        prefix: &Bound<'_, PyAny>,
        limit: usize,
        event_loop: Loop<'_, '_>,
    ) -> PyResult<Py<PyAny>> {
        let (transaction, range) =
            (self.0.get(py)?.clone(), aspen_client::KeyRange::prefix(bytes_of(prefix)?));
        run(py, event_loop, async move {
            let found = transaction.scan(range, limit).await?;
            Ok(answer(move |py| {
                let pair = |(key, value): &(aspen_client::Key, aspen_client::Value)| {
                    (to_bytes(py, key.as_bytes()), to_bytes(py, value.as_bytes()))
                };
                Ok(PyList::new(py, found.iter().map(pair))?.into_any().unbind())
            }))
        })
    }

    fn set(
        &self,
        py: Python<'_>,
        key: &Bound<'_, PyAny>,
        value: &Bound<'_, PyAny>,
    ) -> PyResult<()> {
        self.0.get(py)?.set(bytes_of(key)?, bytes_of(value)?);
        Ok(())
    }

    fn delete(&self, py: Python<'_>, key: &Bound<'_, PyAny>) -> PyResult<()> {
        self.0.get(py)?.delete(bytes_of(key)?);
        Ok(())
    }
}

/// A transaction builder.
#[pyclass(frozen, module = "aspen._aspen")]
pub struct Chain(ProcessLocal<Arc<aspen_bindings::Chain>>);

impl Chain {
    pub fn new(client: &aspen_client::Client) -> Chain {
        Chain(ProcessLocal::new(Arc::new(aspen_bindings::Chain::new(client))))
    }
}

#[pymethods]
impl Chain {
    /// Expects a key's version or mod revision. If neither is given, expects the key to be absent.
    fn read(
        &self,
        py: Python<'_>,
        key: &Bound<'_, PyAny>,
        version: Option<u64>,
        mod_revision: Option<u64>,
    ) -> PyResult<()> {
        let expected = match (version, mod_revision) {
            (Some(version), _) => version.into(),
            (None, Some(revision)) => Revision::new(revision).into(),
            (None, None) => Expectation::Absent,
        };
        let key = bytes_of(key)?;
        let added = self.0.get(py)?.add(|parts| parts.read(key, expected));
        added.map_err(|error| Failure::from(error).into_error(py))
    }

    fn write(
        &self,
        py: Python<'_>,
        key: &Bound<'_, PyAny>,
        value: &Bound<'_, PyAny>,
        expiry: (Option<f64>, Option<String>),
    ) -> PyResult<()> {
        let (key, value, expiry) = (bytes_of(key)?, bytes_of(value)?, expiry_of(py, expiry)?);
        let added = self.0.get(py)?.add(|parts| parts.write_expiring(key, value, expiry));
        added.map_err(|error| Failure::from(error).into_error(py))
    }

    fn delete(&self, py: Python<'_>, key: &Bound<'_, PyAny>) -> PyResult<()> {
        let key = bytes_of(key)?;
        let added = self.0.get(py)?.add(|parts| parts.delete(key));
        added.map_err(|error| Failure::from(error).into_error(py))
    }

    fn commit(&self, py: Python<'_>, event_loop: Loop<'_, '_>) -> PyResult<Py<PyAny>> {
        let chain = self.0.get(py)?.clone();
        run(py, event_loop, async move {
            let revision = chain.commit().await?;
            Ok(answer(move |py| Ok(revision.into_pyobject(py)?.into_any().unbind())))
        })
    }
}
