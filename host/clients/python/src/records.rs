//! Converts keys, records and changes to `aspen.types` objects.

use aspen_client::{
    Change, ChangeSet, DryRun, Image, Item, Key, LeaseId, Record, Version, WriteOp,
};
use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;
use pyo3::types::{PyByteArray, PyBytes, PyList, PyMemoryView, PyString};

/// Reads a key or a value. A `str` is encoded as UTF-8.
pub fn bytes_of(object: &Bound<'_, PyAny>) -> PyResult<Vec<u8>> {
    if let Ok(text) = object.cast::<PyString>() {
        return Ok(text.to_str()?.as_bytes().to_vec());
    }
    match binary(object)? {
        Some(bytes) => Ok(bytes),
        None => {
            let found = object.get_type().name()?;
            Err(PyTypeError::new_err(format!("expected bytes or str, not {found}")))
        }
    }
}

/// Copies a `bytes`, `bytearray` or `memoryview`; `None` for any other object.
pub fn binary(object: &Bound<'_, PyAny>) -> PyResult<Option<Vec<u8>>> {
    if let Ok(bytes) = object.cast::<PyBytes>() {
        return Ok(Some(bytes.as_bytes().to_vec()));
    }
    if object.is_instance_of::<PyMemoryView>() {
        return binary(&object.call_method0("tobytes")?);
    }
    Ok(object.cast::<PyByteArray>().ok().map(|bytes| bytes.to_vec()))
}

/// Instantiates a class from `aspen.types`.
pub fn make<'py, A>(py: Python<'py>, class: &str, fields: A) -> PyResult<Bound<'py, PyAny>>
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
    let (version, created) = (image.version.get(), image.create_revision.get());
    make(py, "Record", (value, version, created, image.mod_revision.get(), lease_name(image.lease)))
}

/// Creates a list of `Item`.
pub fn items(py: Python<'_>, items: &[Item]) -> PyResult<Py<PyAny>> {
    let item = |item: &Item| {
        make(py, "Item", (PyBytes::new(py, item.key.as_bytes()), record(py, &item.record)?))
    };
    let items = items.iter().map(item).collect::<PyResult<Vec<_>>>()?;
    Ok(PyList::new(py, items)?.into_any().unbind())
}

/// Creates a `ChangeSet`.
pub fn change_set(py: Python<'_>, set: &ChangeSet) -> PyResult<Py<PyAny>> {
    let side = |side: &Option<Image>| side.as_ref().map(|it| image(py, it)).transpose();
    let change = |change: &Change| {
        let key = PyBytes::new(py, change.key.as_bytes());
        make(py, "Change", (key, side(&change.before)?, side(&change.after)?))
    };
    let changes = set.changes.iter().map(change).collect::<PyResult<Vec<_>>>()?;
    let (shard, revision) = (set.shard.get(), set.revision.get());
    let made = make(py, "ChangeSet", (shard, revision, set.time.get(), PyList::new(py, changes)?))?;
    Ok(made.unbind())
}

/// Creates a `DryRun` with the function's return value.
pub fn dry_run<'py>(
    py: Python<'py>,
    value: Bound<'py, PyAny>,
    did: &DryRun,
) -> PyResult<Bound<'py, PyAny>> {
    let read = |(key, version): &(Key, Version)| (PyBytes::new(py, key.as_bytes()), version.get());
    let write = |write: &WriteOp| {
        let value = match write {
            WriteOp::Set { value, .. } => Some(PyBytes::new(py, value.as_bytes())),
            WriteOp::Delete { .. } | WriteOp::Expire { .. } => None,
        };
        (PyBytes::new(py, write.key().as_bytes()), value)
    };
    let reads = PyList::new(py, did.reads.iter().map(read))?;
    let writes = PyList::new(py, did.writes.iter().map(write))?;
    make(py, "DryRun", (value, reads, writes, &did.log))
}
