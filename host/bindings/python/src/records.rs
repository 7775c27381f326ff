//! Converts records, rows, changes and timers to `aspen.types` objects.

use std::num::NonZero;

use aspen_bindings::Datum;
use aspen_client::tables::RowChange;
use aspen_client::{
    Change, ChangeSet, DryRun, Image, Item, Key, LeaseId, Record, Version, WriteOp,
};
use aspen_core::state::Timer;
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict, PyList, PySet, PyTuple};

/// Instantiates a class from `aspen.types`.
pub fn instance<'py, A>(py: Python<'py>, class: &str, fields: A) -> PyResult<Bound<'py, PyAny>>
where
    A: pyo3::call::PyCallArgs<'py>,
{
    py.import("aspen.types")?.getattr(class)?.call1(fields)
}

fn lease_name(lease: LeaseId) -> Option<String> {
    (lease != LeaseId::NONE).then(|| lease.to_string())
}

/// Creates a `Record`.
pub fn record<'py>(py: Python<'py>, record: &Record) -> PyResult<Bound<'py, PyAny>> {
    image(py, &Image::from(record))
}

fn image<'py>(py: Python<'py>, image: &Image) -> PyResult<Bound<'py, PyAny>> {
    let value = image.value.as_ref().map(|value| PyBytes::new(py, value.as_bytes()));
    let version = image.version.get();
    let created = image.create_revision.get();
    instance(
        py,
        "Record",
        (value, version, created, image.mod_revision.get(), lease_name(image.lease)),
    )
}

/// Creates a list of `Item`.
pub fn items(py: Python<'_>, items: &[Item]) -> PyResult<Py<PyAny>> {
    let item = |item: &Item| {
        instance(py, "Item", (PyBytes::new(py, item.key.as_bytes()), record(py, &item.record)?))
    };
    let items = items.iter().map(item).collect::<PyResult<Vec<_>>>()?;
    Ok(PyList::new(py, items)?.into_any().unbind())
}

/// Creates a `ChangeSet`.
pub fn change_set(py: Python<'_>, set: &ChangeSet) -> PyResult<Py<PyAny>> {
    let side = |side: &Option<Image>| side.as_ref().map(|it| image(py, it)).transpose();
    let change = |change: &Change| {
        let key = PyBytes::new(py, change.key.as_bytes());
        instance(py, "Change", (key, side(&change.before)?, side(&change.after)?))
    };
    let changes = set.changes.iter().map(change).collect::<PyResult<Vec<_>>>()?;
    let shard = set.shard.get();
    let revision = set.revision.get();
    let object =
        instance(py, "ChangeSet", (shard, revision, set.time.get(), PyList::new(py, changes)?))?;
    Ok(object.unbind())
}

/// Converts a row or a field. The Python types are those of function results.
pub fn datum(py: Python<'_>, value: Datum) -> PyResult<Py<PyAny>> {
    let each =
        |all: Vec<Datum>| -> PyResult<Vec<_>> { all.into_iter().map(|it| datum(py, it)).collect() };
    match value {
        Datum::Null => Ok(py.None()),
        Datum::Bool(value) => value.into_py_any(py),
        Datum::Narrow(number) => number.into_py_any(py),
        Datum::Wide(number) => number.into_py_any(py),
        Datum::Float(number) => number.into_py_any(py),
        Datum::Text(text) | Datum::Case(text, None) => text.into_py_any(py),
        Datum::Decimal(number) => exact(py, "Decimal", number.to_string())?.into_py_any(py),
        Datum::Date(date) => exact(py, "from_date_text", date.to_string())?.into_py_any(py),
        Datum::Timestamp(time) => {
            exact(py, "from_micros", time.timestamp_micros())?.into_py_any(py)
        }
        Datum::Uuid(id) => exact(py, "UUID", id.to_string())?.into_py_any(py),
        Datum::Result(is_ok, payload) => {
            instance(py, if is_ok { "Ok" } else { "Err" }, (datum(py, *payload)?,))?.into_py_any(py)
        }
        Datum::Bytes(bytes) => PyBytes::new(py, &bytes).into_py_any(py),
        Datum::List(items) => each(items)?.into_py_any(py),
        Datum::Tuple(items) => PyTuple::new(py, each(items)?)?.into_py_any(py),
        Datum::Case(case, Some(payload)) => (case, datum(py, *payload)?).into_py_any(py),
        Datum::Flags(flags) => {
            let set = flags.into_iter().filter_map(|(name, is_set)| is_set.then_some(name));
            PySet::new(py, set)?.into_py_any(py)
        }
        Datum::Record(entries) => {
            let dict = PyDict::new(py);
            for (name, value) in entries {
                dict.set_item(name, datum(py, value)?)?;
            }
            dict.into_py_any(py)
        }
    }
}

/// Calls a conversion in `aspen._values`.
pub fn exact<'py>(
    py: Python<'py>,
    name: &str,
    value: impl IntoPyObject<'py>,
) -> PyResult<Bound<'py, PyAny>> {
    py.import("aspen._values")?.call_method1(name, (value,))
}

/// Creates a `RowChange`.
pub fn row_change(py: Python<'_>, change: RowChange) -> PyResult<Py<PyAny>> {
    let RowChange { key, shard, revision, before, after, .. } = change;
    let before = datum(py, Datum::row(before))?;
    let after = datum(py, Datum::row(after))?;
    let fields = (key.as_bytes(), shard.get(), revision.get(), before, after);
    Ok(instance(py, "RowChange", fields)?.unbind())
}

/// Creates a `DryRun` with the function's return value.
pub fn dry_run<'py>(
    py: Python<'py>,
    value: Bound<'py, PyAny>,
    effects: &DryRun,
) -> PyResult<Bound<'py, PyAny>> {
    let read = |(key, version): &(Key, Version)| {
        (PyBytes::new(py, key.as_bytes()), NonZero::new(version.get()))
    };
    let write = |write: &WriteOp| {
        let value = match write {
            WriteOp::Set { value, .. } => Some(PyBytes::new(py, value.as_bytes())),
            WriteOp::Delete { .. } | WriteOp::Expire { .. } => None,
        };
        (PyBytes::new(py, write.key().as_bytes()), value)
    };
    let reads = PyList::new(py, effects.reads.iter().map(read))?;
    let writes = PyList::new(py, effects.key_writes().map(write).collect::<Vec<_>>())?;
    let timers = effects.timers().map(|change| {
        let set = change.timer().map(|it| timer(py, it)).transpose()?;
        Ok((PyBytes::new(py, change.name().as_bytes()), set))
    });
    let timers = timers.collect::<PyResult<Vec<_>>>()?;
    instance(py, "DryRun", (value, reads, writes, &effects.log, timers))
}

/// Creates a `Timer`.
pub fn timer<'py>(py: Python<'py>, timer: &Timer) -> PyResult<Bound<'py, PyAny>> {
    let Timer { call, state, due, every_ms, runs, last, .. } = timer;
    let component = call.component.to_string();
    let name = call.key.as_bytes();
    let state = state.as_str();
    let error = last.as_ref().and_then(|last| last.error());
    let fields = (component, name, &*call.function, state, due.get(), *every_ms, *runs, error);
    instance(py, "Timer", fields)
}
