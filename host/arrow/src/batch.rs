//! [`Batcher`]: collects the rows of a table into record batches of a bounded size.

use std::collections::HashMap;
use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_schema::{ArrowError, Schema, SchemaRef};
use aspen_tables::TableError;
use aspen_tables::TableErrorKind::Invalid;
use aspen_tables::descriptor::Descriptor;
use aspen_tables::row::Row;
use aspen_tables::schema::Field;
use aspen_tables::types::Type;

use crate::column::{Column, column, enum_column};
use crate::survey::Survey;

/// The size of the stored rows at which a batch is full. It is far below the 2 GiB that Arrow's
/// offsets can address.
const BATCH_BYTES: usize = 1 << 20;

/// Converts the rows of one table.
#[derive(Clone, Debug)]
pub struct Batcher {
    table: Arc<Descriptor>,
    schema: SchemaRef,
    /// The position of each selected field, and its scale from the survey.
    selected: Vec<(usize, u8)>,
    /// For each selected field, the stored values of the batch and where each one starts.
    columns: Vec<(Vec<u8>, Vec<usize>)>,
    bytes: usize,
}

impl Batcher {
    /// Prepares to convert the fields of a survey that has seen all rows.
    ///
    /// # Errors
    /// `Invalid` if the decimals of a field have too many digits.
    pub fn new(survey: &Survey) -> Result<Batcher, TableError> {
        let table = survey.table.clone();
        let mut selected = vec![];
        let mut fields = vec![];
        for at in survey.positions.iter().copied() {
            let field = &table.fields[at];
            let scale = survey.scale(at)?;
            let (described, _) = convert(field, scale, &[])?;
            fields.push(described.with_nullable(*field.ty.required() != field.ty));
            selected.push((at, scale));
        }
        let metadata = HashMap::from([
            ("aspen.table".to_string(), table.name.clone()),
            ("aspen.version".to_string(), table.version.to_string()),
        ]);
        let schema = Arc::new(Schema::new_with_metadata(fields, metadata));
        let columns = vec![Default::default(); selected.len()];
        Ok(Batcher { table, schema, selected, columns, bytes: 0 })
    }

    /// Returns the schema of the batches.
    pub fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    /// Adds a stored row. Returns a batch if that has filled one.
    ///
    /// # Errors
    /// `Corrupt` if the row does not match the table.
    pub fn push(&mut self, stored: &[u8]) -> Result<Option<RecordBatch>, TableError> {
        let row = Row::decode(&self.table, stored)?;
        for ((at, _), (bytes, starts)) in self.selected.iter().zip(&mut self.columns) {
            starts.push(bytes.len());
            bytes.extend_from_slice(row.encoded(*at));
            self.bytes += row.encoded(*at).len();
        }
        if self.bytes < BATCH_BYTES { Ok(None) } else { self.flush() }
    }

    /// Returns the rows that no batch has had yet, if there are any.
    ///
    /// # Errors
    /// `Invalid` if a decimal does not fit, because the survey has not seen it.
    pub fn flush(&mut self) -> Result<Option<RecordBatch>, TableError> {
        if std::mem::take(&mut self.bytes) == 0 {
            return Ok(None);
        }
        let mut arrays = vec![];
        for ((at, scale), (bytes, starts)) in self.selected.iter().zip(&mut self.columns) {
            let values = Vec::from_iter(starts.drain(..).map(|start| &bytes[start..]));
            arrays.push(convert(&self.table.fields[*at], *scale, &values)?.1);
            bytes.clear();
        }
        RecordBatch::try_new(self.schema(), arrays).map(Some).map_err(failed)
    }
}

fn convert(field: &Field, scale: u8, values: &[&[u8]]) -> Result<Column, TableError> {
    let converted = match field.ty.required() {
        Type::Enum(cases) => enum_column(&field.name, cases, values),
        ty => column(&field.name, ty, scale, values),
    };
    converted.map_err(failed)
}

fn failed(error: ArrowError) -> TableError {
    Invalid.error(format!("cannot convert to Arrow: {error}"))
}
