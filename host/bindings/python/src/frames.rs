//! A selection of rows as a source for data frames, through the Arrow PyCapsule interface
//! (arrow.apache.org/docs/format/CDataInterface/PyCapsuleInterface.html).
//!
//! Guarantees that a stream reads nothing until its first batch is requested, because some
//! consumers open several, and that it holds only a few batches. An error never looks like the end.

use std::sync::Arc;

use arrow_array::ffi::FFI_ArrowSchema;
use arrow_array::ffi_stream::FFI_ArrowArrayStream;
use arrow_array::{RecordBatch, RecordBatchReader};
use arrow_schema::{ArrowError, SchemaRef};
use aspen_arrow::{Batcher, Survey};
use aspen_client::Error;
use aspen_client::tables::RowCursor;
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use pyo3::types::PyCapsule;

use crate::run::{ProcessLocal, block_on, shared};

/// The rows that a query selects at one point in time.
#[pyclass(frozen, module = "aspen._aspen")]
pub struct Selection {
    rows: ProcessLocal<Arc<aspen_bindings::Selected>>,
    batcher: Batcher,
}

/// One pass over a selection.
struct Stream {
    rows: ProcessLocal<Arc<aspen_bindings::Selected>>,
    schema: SchemaRef,
    /// `None` after an error.
    state: ProcessLocal<Option<Progress>>,
}

struct Progress {
    batcher: Batcher,
    cursor: Option<RowCursor>,
    is_exhausted: bool,
    /// The stored rows that have been fetched, but not converted.
    page: std::vec::IntoIter<aspen_client::Item>,
}

impl Selection {
    /// Reads the rows once if a selected decimal has no declared scale.
    pub async fn new(
        rows: aspen_bindings::Selected,
        columns: &[String],
    ) -> Result<Selection, Error> {
        let mut survey = Survey::new(rows.descriptor(), columns)?;
        if survey.fields().is_some() {
            let mut cursor = rows.open().await?;
            while let Some(page) = cursor.next_page().await? {
                for item in page {
                    survey.add(item.record.value.as_bytes())?;
                }
            }
        }
        Ok(Selection { batcher: Batcher::new(&survey)?, rows: shared(rows) })
    }
}

#[pymethods]
impl Selection {
    /// Returns the Unix time of the snapshot in milliseconds, if it has one.
    fn time_ms(&self) -> PyResult<Option<u64>> {
        Ok(self.rows.get()?.time().map(|time| time.get()))
    }

    fn schema<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyCapsule>> {
        let schema = FFI_ArrowSchema::try_from(&*self.batcher.schema());
        let schema = schema.map_err(|error| PyRuntimeError::new_err(error.to_string()))?;
        PyCapsule::new_with_value(py, schema, c"arrow_schema")
    }

    fn stream<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyCapsule>> {
        let batcher = self.batcher.clone();
        let progress =
            Progress { batcher, cursor: None, is_exhausted: false, page: Default::default() };
        let stream = Stream {
            rows: ProcessLocal::new(self.rows.get()?.clone()),
            schema: self.batcher.schema(),
            state: ProcessLocal::new(Some(progress)),
        };
        PyCapsule::new_with_value(
            py,
            FFI_ArrowArrayStream::new(Box::new(stream)),
            c"arrow_array_stream",
        )
    }
}

impl Progress {
    async fn next(
        &mut self,
        rows: &aspen_bindings::Selected,
    ) -> Result<Option<RecordBatch>, Error> {
        while !self.is_exhausted {
            for item in self.page.by_ref() {
                if let Some(batch) = self.batcher.push(item.record.value.as_bytes())? {
                    return Ok(Some(batch));
                }
            }
            let cursor = match &mut self.cursor {
                Some(cursor) => cursor,
                None => self.cursor.insert(rows.open().await?),
            };
            let page = cursor.next_page().await?;
            self.is_exhausted = page.is_none();
            self.page = page.unwrap_or_default().into_iter();
        }
        self.cursor = None;
        Ok(self.batcher.flush()?)
    }
}

impl Stream {
    fn next_batch(&mut self, py: Python<'_>) -> PyResult<Option<RecordBatch>> {
        let rows = self.rows.get()?.clone();
        let state = std::mem::replace(&mut self.state, ProcessLocal::new(None)).into_inner();
        let mut progress =
            state.flatten().ok_or_else(|| PyRuntimeError::new_err("the scan has failed"))?;
        let (batch, progress) =
            block_on(py, async move { Ok((progress.next(&rows).await?, progress)) })?;
        self.state = ProcessLocal::new(Some(progress));
        Ok(batch)
    }
}

impl Iterator for Stream {
    type Item = Result<RecordBatch, ArrowError>;

    fn next(&mut self) -> Option<Self::Item> {
        // The consumer may or may not hold the GIL. The wait releases it in either case.
        let next = Python::try_attach(|py| self.next_batch(py).map_err(|error| error.to_string()));
        let next = next.unwrap_or_else(|| Err("the interpreter is shutting down".into()));
        // The C interface cannot carry a null character.
        next.map_err(|message| ArrowError::ExternalError(message.replace('\0', "").into()))
            .transpose()
    }
}

impl RecordBatchReader for Stream {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }
}
