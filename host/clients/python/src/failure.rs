//! Converts errors to the exceptions in `aspen.errors`.

use aspen_bindings::Detail;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict, PyList};

use crate::run::Answer;

/// An exception that has not been raised yet.
pub struct Failure {
    error: aspen_bindings::Failure,
    /// The function's error value, for a `FunctionError`.
    value: Option<Answer>,
}

impl<E: Into<aspen_bindings::Failure>> From<E> for Failure {
    fn from(error: E) -> Failure {
        Failure { error: error.into(), value: None }
    }
}

impl Failure {
    /// An exception of this class without fields.
    pub fn new(class: &'static str, message: impl Into<String>) -> Failure {
        aspen_bindings::Failure::new(class, message).into()
    }

    /// The exception for the error case of a function.
    pub fn function_error(message: String, value: Answer) -> Failure {
        Failure { value: Some(value), ..Failure::new("FunctionError", message) }
    }

    /// Creates the exception.
    pub fn into_error(self, py: Python<'_>) -> PyErr {
        let make = || {
            let class = py.import("aspen.errors")?.getattr(self.error.name)?;
            let fields = PyDict::new(py);
            match self.error.detail {
                Detail::Keys(keys) => {
                    let keys = keys.iter().map(|key| PyBytes::new(py, key));
                    fields.set_item("keys", PyList::new(py, keys)?)?;
                }
                Detail::Log(log) => fields.set_item("log", log)?,
                Detail::None => {}
            }
            if let Some(value) = self.value {
                fields.set_item("value", value(py)?)?;
            }
            Ok(PyErr::from_value(class.call((self.error.message,), Some(&fields))?))
        };
        make().unwrap_or_else(|error: PyErr| error)
    }
}
