//! [`Greenlet`]: a wait that lets gevent run the thread's other greenlets.
//!
//! The greenlet waits for a pipe, so it can be killed or time out as on a socket. Out of scope:
//! Arrow streams, whose consumers may share their stack with other threads. A switch moves that
//! stack, so those waits block the thread.
#![allow(unsafe_code, reason = "PyO3 has no call that is safe to switch stacks in")]

use std::io::{PipeReader, PipeWriter, Write, pipe};
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::sync::atomic::AtomicPtr;

use aspen_client::{Error, ErrorKind};
use pyo3::prelude::*;
use pyo3::{ffi, intern};

/// One wait of the current greenlet.
pub struct Greenlet<'py> {
    /// Takes no arguments, and returns once the pipe is readable.
    wait: Bound<'py, PyAny>,
    pipe: Arc<(PipeReader, PipeWriter)>,
}

/// Ends the wait when it is dropped.
pub struct Waker(Arc<(PipeReader, PipeWriter)>);

impl<'py> Greenlet<'py> {
    /// Returns `None` unless gevent schedules the calling code.
    pub fn current(py: Python<'py>, exception: fn(Error) -> PyErr) -> PyResult<Option<Self>> {
        let modules = py.import(intern!(py, "sys"))?.getattr(intern!(py, "modules"))?;
        if !modules.contains(intern!(py, "gevent"))? {
            return Ok(None);
        }
        // The public function would create a hub. The hub's own callbacks must not wait.
        let hubs = py.import("gevent.hub")?;
        let hub = hubs.call_method0("_get_hub")?;
        if hub.is_none() || hub.is(hubs.call_method0("getcurrent")?) {
            return Ok(None);
        }
        let pipe = Arc::new(pipe().map_err(|error| {
            let remedy = "raise `ulimit -n`, or run fewer greenlets at once";
            exception(Error::new(ErrorKind::Unavailable, format!("{error}: {remedy}")))
        })?);
        let arguments = (py.import("gevent.socket")?.getattr("wait_read")?, pipe.0.as_raw_fd());
        let wait = py.import("functools")?.call_method1("partial", arguments)?;
        Ok(Some(Self { wait, pipe }))
    }

    pub fn waker(&self) -> Waker {
        Waker(self.pipe.clone())
    }

    /// Runs other greenlets until the waker is dropped, or gevent raises an exception in this one.
    pub fn wait(&self) -> PyResult<()> {
        let py = self.wait.py();
        let wait = AtomicPtr::new(self.wait.as_ptr());
        // PyO3 records per thread whether the GIL is held. Other greenlets release it, so PyO3 must
        // consider the thread detached while they run.
        // SAFETY: `self` keeps the callable alive, and the GIL is held for the call and its result.
        let has_raised = py.detach(move || unsafe {
            let state = ffi::PyGILState_Ensure();
            let result = ffi::PyObject_CallObject(wait.into_inner(), std::ptr::null_mut());
            ffi::Py_DecRef(result);
            ffi::PyGILState_Release(state);
            result.is_null()
        });
        if has_raised { Err(PyErr::fetch(py)) } else { Ok(()) }
    }
}

impl Drop for Waker {
    fn drop(&mut self) {
        // The pipe is empty and has a reader, so this neither blocks nor fails.
        let _ = (&self.0.1).write_all(&[0]);
    }
}
