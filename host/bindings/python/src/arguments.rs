//! The arguments of the native methods, as prepared by `aspen._arguments`.

use aspen_bindings::{ScanRequest, key_range, read_at};
use aspen_client::{Error, KeyRange, ReadAt, ScanOptions};
use pyo3::exceptions::PyTypeError;
use pyo3::prelude::*;
use pyo3::types::{PyByteArray, PyBytes, PyMemoryView, PyString};

/// A key or a value. A `str` is encoded as UTF-8.
pub struct Data(pub Vec<u8>);

impl FromPyObject<'_, '_> for Data {
    type Error = PyErr;

    fn extract(object: Borrowed<'_, '_, PyAny>) -> PyResult<Data> {
        if let Ok(text) = object.cast::<PyString>() {
            return Ok(Data(text.to_str()?.as_bytes().to_vec()));
        }
        let Some(bytes) = binary(&object)? else {
            let found = object.get_type().name()?;
            return Err(PyTypeError::new_err(format!("expected bytes or str, not {found}")));
        };
        Ok(Data(bytes))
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

/// A start key, an end key, and whether the start key is a prefix.
pub type Range = (Data, Option<Data>, bool);

pub fn to_range((start, end, is_prefix): Range) -> KeyRange {
    key_range(start.0, end.map(|end| end.0), is_prefix)
}

/// A read mode and its operand (a maximum age, a revision or a timestamp).
pub type At = (String, f64);

pub fn to_read_at((mode, operand): At) -> Result<ReadAt, Error> {
    read_at(&mode, operand)
}

/// A range, a token, a limit, `reverse`, `keys_only` and a read mode.
pub type ScanArguments = (Range, Option<String>, Option<usize>, bool, bool, At);

pub fn to_scan(arguments: ScanArguments) -> Result<ScanRequest, Error> {
    let (range, token, limit, reverse, keys_only, at) = arguments;
    let options = ScanOptions::default().limit(limit).reverse(reverse).keys_only(keys_only);
    Ok(ScanRequest { range: to_range(range), token, options: options.at(to_read_at(at)?) })
}

/// A TTL in milliseconds, and a lease ID.
pub type Expiry = (Option<f64>, Option<String>);

/// A key with its expected version or mod revision.
pub type Expected = (Data, Option<u64>, Option<u64>);
