//! [`Batcher`]: collects the rows of a table into record batches of a bounded size.

use std::collections::HashMap;
use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_schema::{ArrowError, Schema, SchemaRef};
use aspen_tables::TableError;
use aspen_tables::TableErrorKind::Invalid;
use aspen_tables::descriptor::Descriptor;
use aspen_tables::row::Row;
use aspen_tables::schema::field;

use crate::column::column;

/// The size of the stored rows at which a batch is full. It is far below the 2 GiB that Arrow's
/// offsets can address.
const BATCH_BYTES: usize = 1 << 20;

/// Converts the rows of one table.
#[derive(Clone, Debug)]
pub struct Batcher {
    table: Arc<Descriptor>,
    schema: SchemaRef,
    /// The positions of the selected fields.
    positions: Vec<usize>,
    /// For each selected field, the stored values of the batch and where each one starts.
    columns: Vec<(Vec<u8>, Vec<usize>)>,
    bytes: usize,
}

impl Batcher {
    /// Selects some fields, or all if `names` is empty.
    ///
    /// # Errors
    /// `Invalid` if a field is unknown or repeated.
    pub fn new(table: Arc<Descriptor>, names: &[String]) -> Result<Batcher, TableError> {
        let mut positions = vec![];
        for name in names {
            let unknown = |error| {
                let known = Vec::from_iter(table.fields.iter().map(|it| &*it.name));
                Invalid.error(format!("{error}; the fields are {}", known.join(", ")))
            };
            let found = field(&table.fields, name).map_err(unknown)?.position_in(&table.fields);
            let new = found.filter(|at| !positions.contains(at));
            positions.push(new.ok_or_else(|| Invalid.error(format!("duplicate field {name}")))?);
        }
        if names.is_empty() {
            positions.extend(0..table.fields.len());
        }
        let describe = |at: &usize| {
            let field = &table.fields[*at];
            let (described, _) = column(&field.name, &field.ty, &[])?;
            Ok(described.with_nullable(*field.ty.required() != field.ty))
        };
        let fields = positions.iter().map(describe).collect::<Result<Vec<_>, _>>();
        let metadata = HashMap::from([
            ("aspen.table".to_string(), table.name.clone()),
            ("aspen.version".to_string(), table.version.to_string()),
        ]);
        let schema = Arc::new(Schema::new_with_metadata(fields.map_err(failed)?, metadata));
        let columns = vec![Default::default(); positions.len()];
        Ok(Batcher { table, schema, positions, columns, bytes: 0 })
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
        for (at, (bytes, starts)) in self.positions.iter().zip(&mut self.columns) {
            starts.push(bytes.len());
            bytes.extend_from_slice(row.encoded(*at));
            self.bytes += row.encoded(*at).len();
        }
        if self.bytes < BATCH_BYTES { Ok(None) } else { self.flush() }
    }

    /// Returns the rows that no batch has had yet, if there are any.
    ///
    /// # Errors
    /// `Invalid` if Arrow rejects a value, which is a bug.
    pub fn flush(&mut self) -> Result<Option<RecordBatch>, TableError> {
        if std::mem::take(&mut self.bytes) == 0 {
            return Ok(None);
        }
        let mut arrays = vec![];
        for (at, (bytes, starts)) in self.positions.iter().zip(&mut self.columns) {
            let values = Vec::from_iter(starts.drain(..).map(|start| &bytes[start..]));
            arrays.push(column("", &self.table.fields[*at].ty, &values).map_err(failed)?.1);
            bytes.clear();
        }
        RecordBatch::try_new(self.schema(), arrays).map(Some).map_err(failed)
    }
}

fn failed(error: ArrowError) -> TableError {
    Invalid.error(format!("cannot convert to Arrow: {error}"))
}
