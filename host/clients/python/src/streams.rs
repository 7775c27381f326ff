//! Scans and watches, which yield one page or change set at a time.

use std::sync::Arc;

use aspen_bindings::Stream;
use aspen_client::ChangeSet;
use pyo3::prelude::*;
use tokio_real::sync::Mutex;

use crate::records::{change_set, items};
use crate::run::{EventLoop, ProcessLocal, answer, run};

/// An open scan.
#[pyclass(frozen, module = "aspen._aspen")]
pub struct Scan(ProcessLocal<Arc<Stream<aspen_client::Scan>>>);

impl Scan {
    pub fn new(scan: Stream<aspen_client::Scan>) -> Scan {
        Scan(ProcessLocal::new(Arc::new(scan)))
    }
}

#[pymethods]
impl Scan {
    /// Returns the next items, or `None` at the end.
    fn next_page(
        &self,
        py: Python<'_>,
        event_loop: Option<&Bound<'_, EventLoop>>,
    ) -> PyResult<Py<PyAny>> {
        let scan = self.0.get(py)?.clone();
        run(py, event_loop, async move {
            let page = scan.next_page().await?;
            Ok(answer(move |py| page.map_or_else(|| Ok(py.None()), |page| items(py, &page))))
        })
    }

    /// Ends the scan and releases its view.
    fn close(&self) {
        if let Some(scan) = self.0.here() {
            scan.close();
        }
    }
}

/// An open watch.
#[pyclass(frozen, module = "aspen._aspen")]
pub struct Watch(ProcessLocal<Arc<WatchState>>);

struct WatchState {
    stream: Stream<aspen_client::Watch>,
    /// The last change set and its token, kept in case the wait for it was canceled.
    last: Mutex<Option<(Arc<ChangeSet>, String)>>,
}

impl Watch {
    pub fn new(stream: Stream<aspen_client::Watch>) -> Watch {
        Watch(ProcessLocal::new(Arc::new(WatchState { stream, last: Mutex::default() })))
    }
}

#[pymethods]
impl Watch {
    /// Returns the change set that follows the token `after`, with its own token; `None` once the
    /// watch is closed. `after` is `None` for the first one.
    fn next_set(
        &self,
        py: Python<'_>,
        after: Option<String>,
        event_loop: Option<&Bound<'_, EventLoop>>,
    ) -> PyResult<Py<PyAny>> {
        let watch = self.0.get(py)?.clone();
        run(py, event_loop, async move {
            let mut last = watch.last.lock().await;
            let has_arrived = |(_, token): &(_, String)| after.as_ref() == Some(token);
            if watch.stream.is_closed() || last.as_ref().is_none_or(has_arrived) {
                *last = watch.stream.next_set().await?.map(|(set, token)| (Arc::new(set), token));
            }
            let next = last.clone();
            Ok(answer(move |py| {
                let Some((set, token)) = next else { return Ok(py.None()) };
                Ok((change_set(py, &set)?, token).into_pyobject(py)?.into_any().unbind())
            }))
        })
    }

    /// Closes the watch and cancels any pending wait.
    fn close(&self) {
        if let Some(watch) = self.0.here() {
            watch.stream.close();
        }
    }
}
