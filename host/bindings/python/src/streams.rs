//! Scans, key histories, watches and consumers, which yield one page or change set at a time.

use std::sync::Arc;

use aspen_bindings::{Event, Stream};
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;

use crate::records::{change_set, items, row_change};
use crate::run::{Loop, ProcessLocal, Reply, defer, plain, run};
use crate::transaction::Builder;

/// An open scan.
#[pyclass(frozen, module = "aspen._aspen")]
pub struct Scan(pub ProcessLocal<Arc<Stream<aspen_client::Scan>>>);

#[pymethods]
impl Scan {
    /// Returns the next items, or `None` at the end.
    fn next_page(&self, event_loop: Loop<'_, '_>) -> Reply {
        let scan = self.0.get()?.clone();
        run(event_loop, async move {
            let page = scan.next_page().await?;
            Ok(defer(move |py| page.map_or_else(|| Ok(py.None()), |page| items(py, &page))))
        })
    }

    /// Closes the scan and releases its view.
    fn close(&self) {
        if let Some(scan) = self.0.here() {
            scan.close();
        }
    }
}

/// A key's history.
#[pyclass(frozen, module = "aspen._aspen")]
pub struct Versions(pub ProcessLocal<Arc<Stream<aspen_client::Versions>>>);

#[pymethods]
impl Versions {
    /// Returns the next change sets, or `None` at the end.
    fn next_page(&self, event_loop: Loop<'_, '_>) -> Reply {
        let versions = self.0.get()?.clone();
        run(event_loop, async move {
            let page = versions.next_page().await?;
            Ok(defer(move |py| {
                let Some(page) = page else { return Ok(py.None()) };
                let sets = page.iter().map(|set| change_set(py, set));
                sets.collect::<PyResult<Vec<_>>>()?.into_py_any(py)
            }))
        })
    }
}

/// A watch or a consumer.
#[pyclass(frozen, module = "aspen._aspen")]
pub struct Feed(pub ProcessLocal<Arc<Stream<aspen_bindings::Feed>>>);

#[pymethods]
impl Feed {
    fn start_token(&self) -> PyResult<Option<String>> {
        Ok(self.0.get()?.start_token())
    }

    /// Returns the next change set and its token, or `None` once the feed is closed.
    fn recv(&self, received: u64, event_loop: Loop<'_, '_>) -> Reply {
        let feed = self.0.get()?.clone();
        run(event_loop, async move {
            let next = feed.recv(received).await?;
            Ok(defer(move |py| {
                let Some((event, token)) = next else { return Ok(py.None()) };
                let event = match &*event {
                    Event::Keys(set) => change_set(py, set)?,
                    Event::Row(change) => row_change(py, change.clone())?,
                };
                (event, token).into_py_any(py)
            }))
        })
    }

    fn commit(
        &self,
        effects: Option<&Bound<'_, Builder>>,
        received: u64,
        event_loop: Loop<'_, '_>,
    ) -> Reply {
        let feed = self.0.get()?.clone();
        let effects = effects.map(|it| it.get().0.get().cloned()).transpose()?;
        run(event_loop, async move { Ok(plain(feed.commit(effects.as_deref(), received).await?)) })
    }

    fn release(&self, event_loop: Loop<'_, '_>) -> Reply {
        let feed = self.0.here().cloned();
        run(event_loop, async move {
            if let Some(feed) = feed {
                feed.release().await;
            }
            Ok(plain(()))
        })
    }

    /// Closes the feed and cancels any pending wait.
    fn close(&self) {
        if let Some(feed) = self.0.here() {
            feed.close();
        }
    }
}
