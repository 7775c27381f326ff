//! Table reads. Key values are converted by their Python types; the Rust client checks them.

use std::sync::Arc;

use aspen_bindings::{Datum, Stream, table_query};
use aspen_client::tables::{FieldValue, Query, any_of};
use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyFloat, PyString};

use crate::arguments::{At, binary, to_read_at};
use crate::frames;
use crate::records::{datum, exact, instance};
use crate::run::{Loop, ProcessLocal, Reply, defer, exception, plain, run, shared};
use crate::streams::Feed;

/// A handle to a table.
#[pyclass(frozen, module = "aspen._aspen")]
pub struct Table(pub ProcessLocal<Arc<aspen_bindings::Table>>);

/// An open scan of rows.
#[pyclass(frozen, module = "aspen._aspen")]
pub struct RowScan(ProcessLocal<Arc<Stream<aspen_bindings::RowScan>>>);

type Objects<'py> = Vec<Bound<'py, PyAny>>;

/// The arguments of [`table_query`].
type Selection<'py> = (Option<String>, Objects<'py>, Objects<'py>);

#[pymethods]
impl Table {
    fn get(&self, key: Objects<'_>, at: At, event_loop: Loop<'_, '_>) -> Reply {
        let table = self.0.get()?.clone();
        let key = scalars(key)?;
        run(event_loop, async move {
            let row = table.get(key, to_read_at(at)?).await?;
            Ok(defer(move |py| datum(py, row)))
        })
    }

    fn scan(
        &self,
        selection: Selection<'_>,
        limit: Option<usize>,
        skip: usize,
        reverse: bool,
        at: At,
        event_loop: Loop<'_, '_>,
    ) -> Reply {
        let table = self.0.get()?.clone();
        let mut query = to_query(selection)?;
        (query.limit, query.reverse) = (limit, reverse);
        query.skip = skip;
        run(
            event_loop,
            async move { Ok(plain(RowScan(shared(table.scan(query, to_read_at(at)?))))) },
        )
    }

    fn select(
        &self,
        selection: Selection<'_>,
        columns: Vec<String>,
        at: At,
        event_loop: Loop<'_, '_>,
    ) -> Reply {
        let table = self.0.get()?.clone();
        let query = to_query(selection)?;
        run(event_loop, async move {
            let rows = table.select(query, to_read_at(at)?).await?;
            Ok(plain(frames::Selection::new(rows, &columns).await?))
        })
    }

    fn count(
        &self,
        selection: Selection<'_>,
        limit: Option<usize>,
        at: At,
        event_loop: Loop<'_, '_>,
    ) -> Reply {
        let table = self.0.get()?.clone();
        let mut query = to_query(selection)?;
        query.limit = limit;
        run(event_loop, async move { Ok(plain(table.count(query, to_read_at(at)?).await?)) })
    }

    fn groups(&self, selection: Selection<'_>, at: At, event_loop: Loop<'_, '_>) -> Reply {
        let table = self.0.get()?.clone();
        let query = to_query(selection)?;
        run(event_loop, async move {
            let groups = table.groups(query, to_read_at(at)?).await?;
            Ok(defer(move |py| datum(py, groups)))
        })
    }

    fn total(&self, selection: Selection<'_>, at: At, event_loop: Loop<'_, '_>) -> Reply {
        let table = self.0.get()?.clone();
        let query = to_query(selection)?;
        run(event_loop, async move {
            let total = table.total(query, to_read_at(at)?).await?;
            Ok(defer(move |py| {
                Ok(instance(py, "Total", (total.count, datum(py, Datum::new(total.sum, None))?))?
                    .unbind())
            }))
        })
    }

    fn watch(
        &self,
        selection: Selection<'_>,
        start: Option<String>,
        event_loop: Loop<'_, '_>,
    ) -> Reply {
        let table = self.0.get()?.clone();
        let query = to_query(selection)?;
        run(event_loop, async move { Ok(plain(Feed(shared(table.watch(query, start).await?)))) })
    }
}

#[pymethods]
impl RowScan {
    /// Returns the next rows, or `None` at the end.
    fn next_page(&self, event_loop: Loop<'_, '_>) -> Reply {
        let scan = self.0.get()?.clone();
        run(event_loop, async move {
            let rows = scan.next_page().await?;
            Ok(defer(move |py| datum(py, rows)))
        })
    }
}

fn to_query((index, equal, bounds): Selection<'_>) -> PyResult<Query> {
    let equal = equal.iter().map(condition).collect::<PyResult<_>>()?;
    table_query(index, equal, scalars(bounds)?).map_err(exception)
}

/// Converts a value, or an `AnyOf`.
fn condition(object: &Bound<'_, PyAny>) -> PyResult<FieldValue> {
    if !object.is_instance(&object.py().import("aspen.types")?.getattr("AnyOf")?)? {
        return scalar(object);
    }
    let mut values = vec![];
    for value in object.getattr("values")?.try_iter()? {
        values.push(scalar(&value?)?);
    }
    Ok(any_of(values))
}

fn scalars(objects: Objects<'_>) -> PyResult<Vec<FieldValue>> {
    objects.iter().map(scalar).collect()
}

fn scalar(object: &Bound<'_, PyAny>) -> PyResult<FieldValue> {
    Ok(if object.is_none() {
        FieldValue::Null
    } else if object.is_instance_of::<PyBool>() {
        FieldValue::Bool(object.extract()?)
    } else if object.is_instance_of::<PyString>() {
        FieldValue::Text(object.extract()?)
    } else if object.is_instance_of::<PyFloat>() {
        FieldValue::Float(object.extract()?)
    } else if object.hasattr("__index__")? {
        FieldValue::Integer(object.call_method0("__index__")?.extract()?)
    } else if let Some(bytes) = binary(object)? {
        FieldValue::Bytes(bytes)
    } else if let Some(text) = exact(object.py(), "to_text", object)?.extract()? {
        FieldValue::Text(text)
    } else {
        let found = object.get_type().name()?;
        let message = format!(
            "expected str, bytes, a number, bool, date, datetime, UUID or None, not {found}"
        );
        return Err(PyTypeError::new_err(message));
    })
}
