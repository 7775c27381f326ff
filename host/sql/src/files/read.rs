//! Reads Parquet or Arrow as the text format of `COPY`, with one line for each row.

use std::fs::File;
use std::io::{self, BufReader, Cursor, Read};
use std::path::Path;
use std::sync::Arc;

use aspen::commands::common::rows::open;
use aspen::commands::table::descriptor;
use aspen::commands::table::import::{Import, run_with};
use aspen::failure::Failure;
use aspen_client::tables::{Type, VERSION_FIELD};
use aspen_client::{Client, ReadAt};
use aspen_core::panic::contain;
use aspen_import::{Columnar, CsvOptions, Mapping, ReadRows, Reader};
use datafusion::arrow::array::{RecordBatch, RecordBatchReader};
use datafusion::arrow::datatypes::{DataType, Schema, TimeUnit};
use datafusion::arrow::error::ArrowError;
use datafusion::arrow::ipc::reader::{FileReader, StreamReader};
use parquet::arrow::arrow_reader::{ArrowReaderOptions, ParquetRecordBatchReaderBuilder};
use parquet::basic::Type as PhysicalType;

use super::cells::cell;

/// Writes the valid rows and reports the others by their numbers.
pub async fn import(client: &Client, options: &Import, format: Columnar) -> Result<(), Failure> {
    if options.csv || options.dialect.is_given() {
        return Err(Failure::usage("the options for CSV do not apply to Parquet and Arrow"));
    }
    let source = open(&options.file)?;
    let path = options.file.clone();
    let table = descriptor(client, &options.table, ReadAt::Latest).await?;
    let mapping = Mapping::new(&table, options.mapping.clone()).map_err(Failure::usage)?;

    let read_file = move |read: &mut ReadRows<'_>| {
        let (batches, version) = guarded(|| batches(format, &path, source))?;
        let mut columns = vec![];
        let mut types = vec![];
        for field in batches.schema().fields() {
            // The reader reports a column that has no field.
            let target = mapping.target(field.name()).unwrap_or_default();
            types.push(target.map(|target| target.ty.clone()));
            columns.push(field.name().clone());
        }
        let version = version.filter(|(name, _)| *name == table.name).map(|(_, version)| version);
        columns.extend(version.as_ref().map(|_| VERSION_FIELD.to_string()));
        let lines = Lines { batches, types, version, batch: None, row: 0, line: Cursor::default() };
        let options = CsvOptions { columns, copy_text: true, ..CsvOptions::default() };
        read(&mut Reader::of_cells(&mut BufReader::new(lines) as _, table, mapping, options)?)?;
        Ok(vec![])
    };
    run_with(client, options, read_file).await
}

/// The name and the version of the table that a file is an export of.
type Origin = Option<(String, String)>;

fn batches(
    format: Columnar,
    path: &Path,
    source: Box<dyn Read + Send>,
) -> Result<(Box<dyn RecordBatchReader>, Origin), ArrowError> {
    let mut metadata = None;
    let batches: Box<dyn RecordBatchReader> = match format {
        Columnar::Parquet => {
            let builder = parquet_reader(path)?;
            // The reader's own schema lacks it.
            metadata = Some(builder.schema().metadata().clone());
            Box::new(builder.build()?)
        }
        Columnar::ArrowFile => Box::new(FileReader::try_new_buffered(File::open(path)?, None)?),
        Columnar::ArrowStream => Box::new(StreamReader::try_new_buffered(NoEnd(source), None)?),
    };
    let metadata = metadata.unwrap_or_else(|| batches.schema().metadata().clone());
    let origin = metadata.get("aspen.table").cloned().zip(metadata.get("aspen.version").cloned());
    Ok((batches, origin))
}

/// Opens Parquet. The INT96 timestamps of Spark and Hive are read as microseconds, because the
/// default of nanoseconds wraps around outside the years 1677 to 2262.
fn parquet_reader(path: &Path) -> Result<ParquetRecordBatchReaderBuilder<File>, ArrowError> {
    let inferred = ParquetRecordBatchReaderBuilder::try_new(File::open(path)?)?;
    let mut fields = inferred.schema().fields().to_vec();
    for (at, column) in inferred.parquet_schema().columns().iter().enumerate() {
        if column.physical_type() != PhysicalType::INT96 {
            continue;
        }
        let field = &mut fields[inferred.parquet_schema().get_column_root_idx(at)];
        let DataType::Timestamp(_, zone) = field.data_type() else {
            return Err(ArrowError::NotYetImplemented(format!("INT96 within {}", field.name())));
        };
        let ty = DataType::Timestamp(TimeUnit::Microsecond, zone.clone());
        *field = Arc::new(field.as_ref().clone().with_data_type(ty));
    }
    if fields[..] == inferred.schema().fields()[..] {
        return Ok(inferred);
    }
    let schema = Schema::new_with_metadata(fields, inferred.schema().metadata().clone());
    let options = ArrowReaderOptions::new().with_schema(Arc::new(schema));
    Ok(ParquetRecordBatchReaderBuilder::try_new_with_options(File::open(path)?, options)?)
}

/// Calls a decoder, which may panic on a corrupt file.
fn guarded<T>(decode: impl FnOnce() -> Result<T, ArrowError>) -> Result<T, String> {
    match contain(decode) {
        Some(decoded) => decoded.map_err(|error| error.to_string()),
        None => Err("the file is corrupt".into()),
    }
}

/// A stream that must end with its marker. Arrow also accepts one that is cut between two batches.
struct NoEnd<R>(R);

impl<R: Read> Read for NoEnd<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.0.read(buffer)? {
            0 if !buffer.is_empty() => Err(io::Error::other("the stream is incomplete")),
            bytes => Ok(bytes),
        }
    }
}

/// The rows of a file as text.
struct Lines {
    batches: Box<dyn RecordBatchReader>,
    /// The type of each column's field; `None` if the column is skipped.
    types: Vec<Option<Type>>,
    version: Option<String>,
    batch: Option<RecordBatch>,
    row: usize,
    line: Cursor<String>,
}

impl Lines {
    fn next_line(&mut self) -> Result<Option<String>, ArrowError> {
        let batch = loop {
            match &self.batch {
                Some(batch) if self.row < batch.num_rows() => break batch,
                _ => {}
            }
            let Some(batch) = self.batches.next() else { return Ok(None) };
            self.batch = Some(batch?);
            self.row = 0;
        };
        let mut cells = vec![];
        for (array, ty) in batch.columns().iter().zip(&self.types) {
            let text = match ty {
                Some(ty) => cell(array, self.row, ty)?,
                None => None,
            };
            cells.push(text.map_or("\\N".into(), |text| escape(&text)));
        }
        cells.extend(self.version.as_deref().map(escape));
        self.row += 1;
        Ok(Some(cells.join("\t") + "\n"))
    }
}

impl Read for Lines {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.line.position() == self.line.get_ref().len() as u64 {
            let line = guarded(|| self.next_line()).map_err(io::Error::other)?;
            self.line = Cursor::new(line.unwrap_or_default());
        }
        self.line.read(buffer)
    }
}

fn escape(text: &str) -> String {
    text.replace('\\', "\\\\").replace('\t', "\\t").replace('\n', "\\n").replace('\r', "\\r")
}
