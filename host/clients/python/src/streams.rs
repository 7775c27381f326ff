//! Scans and watches: objects that give one page, or one change set, after the other.

use std::sync::Arc;

use aspen_bindings::watch_from;
use aspen_client::{ChangeSet, WatchOptions};
use pyo3::prelude::*;
use tokio_real::sync::Mutex;

use crate::failure::Failure;
use crate::records::{change_set, items};
use crate::run::{EventLoop, ProcessLocal, answer, run};

/// A scan under way.
#[pyclass(frozen, module = "aspen._aspen")]
pub struct Scan(ProcessLocal<Arc<Mutex<aspen_client::Scan>>>);

impl Scan {
    pub fn new(scan: aspen_client::Scan) -> Scan {
        Scan(ProcessLocal::new(Arc::new(Mutex::new(scan))))
    }
}

#[pymethods]
impl Scan {
    /// Gives the next items; `None` at the end.
    fn next_page(
        &self,
        py: Python<'_>,
        event_loop: Option<&Bound<'_, EventLoop>>,
    ) -> PyResult<Py<PyAny>> {
        let scan = self.0.get(py)?.clone();
        run(py, event_loop, async move {
            let page = scan.lock().await.next_page().await?;
            Ok(answer(move |py| page.map_or_else(|| Ok(py.None()), |page| items(py, &page))))
        })
    }
}

/// A watch under way.
#[pyclass(frozen, module = "aspen._aspen")]
pub struct Watch(ProcessLocal<Arc<Mutex<WatchState>>>);

/// A watch, and the last change set that it told: the wait for that one may have been cancelled.
struct WatchState {
    watch: aspen_client::Watch,
    last: Option<(Arc<ChangeSet>, String)>,
}

impl Watch {
    pub fn new(watch: aspen_client::Watch) -> Watch {
        Watch(ProcessLocal::new(Arc::new(Mutex::new(WatchState { watch, last: None }))))
    }
}

#[pymethods]
impl Watch {
    /// Gives the change set after that of the token `after`, with its own token. `after` is `None` for the first one.
    fn next_set(
        &self,
        py: Python<'_>,
        after: Option<String>,
        event_loop: Option<&Bound<'_, EventLoop>>,
    ) -> PyResult<Py<PyAny>> {
        let told = self.0.get(py)?.clone();
        run(py, event_loop, async move {
            let mut told = told.lock().await;
            let has_arrived = |(_, token): &(_, String)| after.as_ref() == Some(token);
            if told.last.as_ref().is_none_or(has_arrived) {
                let set = told.watch.next().await?;
                told.last = Some((Arc::new(set), told.watch.token().to_string()));
            }
            let Some((set, token)) = told.last.clone() else {
                return Err(Failure::new("Closed", "the watch has ended"));
            };
            Ok(answer(move |py| {
                Ok((change_set(py, &set)?, token).into_pyobject(py)?.into_any().unbind())
            }))
        })
    }
}

/// Reads the options of a watch.
pub fn watch_options(py: Python<'_>, from: Option<&str>, before: bool) -> PyResult<WatchOptions> {
    let from = watch_from(from).map_err(|error| Failure::from(error).into_error(py))?;
    Ok(WatchOptions { from, before, ..WatchOptions::default() })
}
