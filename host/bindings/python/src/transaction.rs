//! Callback transactions, whose retry loop runs in Python, and builder transactions.

use std::sync::Arc;

use aspen_bindings::expectation;
use aspen_client::{ClientTransaction, Revision};
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;

use crate::arguments::{Data, Expected, Expiry, Range, to_range};
use crate::run::{Loop, ProcessLocal, Reply, defer, exception, plain, run};

/// A transaction's retry state.
#[pyclass(frozen, module = "aspen._aspen")]
pub struct Attempts(pub ProcessLocal<Arc<aspen_bindings::Attempts>>);

#[pymethods]
impl Attempts {
    fn begin(&self, event_loop: Loop<'_, '_>) -> Reply {
        let attempts = self.0.get()?.clone();
        run(event_loop, async move {
            Ok(plain(Transaction(ProcessLocal::new(attempts.begin().await?))))
        })
    }

    fn end(
        &self,
        transaction: &Bound<'_, Transaction>,
        has_failed: bool,
        event_loop: Loop<'_, '_>,
    ) -> Reply {
        let attempts = self.0.get()?.clone();
        let transaction = transaction.get().0.get()?.clone();
        run(event_loop, async move { Ok(plain(attempts.end(&transaction, has_failed).await?)) })
    }

    fn end_once(
        &self,
        transaction: &Bound<'_, Transaction>,
        arguments: Data,
        result: Option<String>,
        event_loop: Loop<'_, '_>,
    ) -> Reply {
        let attempts = self.0.get()?.clone();
        let transaction = transaction.get().0.get()?.clone();
        run(event_loop, async move {
            Ok(plain(attempts.end_once(&transaction, &arguments.0, result).await?))
        })
    }
}

/// A single attempt at a callback transaction.
#[pyclass(frozen, module = "aspen._aspen")]
pub struct Transaction(ProcessLocal<aspen_client::Transaction>);

#[pymethods]
impl Transaction {
    fn get(&self, key: Data, event_loop: Loop<'_, '_>) -> Reply {
        let transaction = self.0.get()?.clone();
        run(event_loop, async move {
            let value = transaction.get(key.0).await?;
            Ok(defer(move |py| value.as_ref().map(|value| value.as_bytes()).into_py_any(py)))
        })
    }

    fn scan(&self, range: Range, limit: Option<usize>, event_loop: Loop<'_, '_>) -> Reply {
        let transaction = self.0.get()?.clone();
        run(event_loop, async move {
            let found = transaction.scan(to_range(range), limit).await?;
            Ok(defer(move |py| {
                let pairs = found.iter().map(|(key, value)| (key.as_bytes(), value.as_bytes()));
                pairs.collect::<Vec<_>>().into_py_any(py)
            }))
        })
    }

    fn put(&self, key: Data, value: Data) -> PyResult<()> {
        self.0.get()?.put(key.0, value.0);
        Ok(())
    }

    fn delete(&self, key: Data) -> PyResult<()> {
        self.0.get()?.delete(key.0);
        Ok(())
    }
}

/// A transaction builder.
#[pyclass(frozen, module = "aspen._aspen")]
pub struct Builder(pub ProcessLocal<Arc<aspen_bindings::Builder>>);

impl Builder {
    fn add(&self, step: impl FnOnce(ClientTransaction) -> ClientTransaction) -> PyResult<()> {
        self.0.get()?.add(step).map_err(exception)
    }
}

#[pymethods]
impl Builder {
    fn expect(&self, expected: Expected) -> PyResult<()> {
        let (key, version, mod_revision) = expected;
        self.add(|txn| txn.expect(key.0, expectation(version, mod_revision)))
    }

    fn expect_unchanged(&self, range: Range, since: u64) -> PyResult<()> {
        self.add(|txn| txn.expect_unchanged(to_range(range), Revision::new(since)))
    }

    fn put(&self, key: Data, value: Data, expiry: Expiry) -> PyResult<()> {
        let expiry = aspen_bindings::expiry(expiry.0, expiry.1.as_deref());
        let expiry = expiry.map_err(exception)?;
        self.add(|txn| txn.put_expiring(key.0, value.0, expiry))
    }

    fn delete(&self, key: Data) -> PyResult<()> {
        self.add(|txn| txn.delete(key.0))
    }

    fn commit(&self, event_loop: Loop<'_, '_>) -> Reply {
        let builder = self.0.get()?.clone();
        run(event_loop, async move { Ok(plain(builder.commit().await?)) })
    }
}
