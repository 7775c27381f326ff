//! Encodes the rows of a table as Parquet or Arrow, in bounded memory.

use std::sync::Arc;

use aspen::commands::table::export::{Encoder, Export, run_with};
use aspen::failure::Failure;
use aspen_arrow::{Batcher, Survey};
use aspen_client::tables::{Descriptor, Projection, Query};
use aspen_client::{Client, Snapshot};
use aspen_import::Columnar;
use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::{Schema, SchemaRef};
use datafusion::arrow::ipc::writer::{FileWriter, StreamWriter};
use parquet::arrow::{ArrowSchemaConverter, ArrowWriter};
use parquet::basic::{Compression, Type as PhysicalType};
use parquet::file::properties::{EnabledStatistics, WriterProperties};

/// The size at which a row group of Parquet is written. The writer holds it in memory until then.
const ROW_GROUP_BYTES: usize = 64 << 20;

/// Writes a snapshot of all rows.
pub async fn export(client: &Client, options: &Export, format: Columnar) -> Result<(), Failure> {
    let encoder = async |snapshot: &Snapshot, table: Arc<Descriptor>| {
        let mut survey = Survey::new(table.clone(), &[])?;
        if let Some(fields) = survey.fields() {
            let mut rows =
                snapshot.projected_rows(&table, &Query::rows([]), Projection::Fields(fields))?;
            while let Some(page) = rows.next_page().await? {
                for item in page {
                    survey.add(item.record.value.as_bytes())?;
                }
            }
        }
        let batcher = Batcher::new(&survey)?;
        Ok(ColumnarEncoder { writer: Writer::new(format, batcher.schema())?, batcher })
    };
    run_with(client, options, encoder).await
}

struct ColumnarEncoder {
    batcher: Batcher,
    writer: Writer,
}

impl Encoder for ColumnarEncoder {
    fn push(&mut self, stored: &[u8], out: &mut Vec<u8>) -> Result<(), Failure> {
        match self.batcher.push(stored)? {
            Some(batch) => self.writer.write(batch, out),
            None => Ok(()),
        }
    }

    fn finish(mut self, out: &mut Vec<u8>) -> Result<(), Failure> {
        if let Some(batch) = self.batcher.flush()? {
            self.writer.write(batch, out)?;
        }
        out.extend(match self.writer {
            Writer::Parquet(writer, _) => writer.into_inner().map_err(Failure::other)?,
            Writer::File(writer) => writer.into_inner().map_err(Failure::other)?,
            Writer::Stream(writer) => writer.into_inner().map_err(Failure::other)?,
        });
        Ok(())
    }
}

enum Writer {
    Parquet(Box<ArrowWriter<Vec<u8>>>, SchemaRef),
    File(Box<FileWriter<Vec<u8>>>),
    Stream(Box<StreamWriter<Vec<u8>>>),
}

impl Writer {
    fn new(format: Columnar, schema: SchemaRef) -> Result<Writer, Failure> {
        match format {
            Columnar::Parquet => Self::parquet(&schema).map_err(Failure::other),
            Columnar::ArrowFile => {
                Ok(Self::File(FileWriter::try_new(vec![], &schema).map_err(Failure::other)?.into()))
            }
            Columnar::ArrowStream => {
                let writer = StreamWriter::try_new(vec![], &schema).map_err(Failure::other)?;
                Ok(Self::Stream(writer.into()))
            }
        }
    }

    fn parquet(schema: &Schema) -> parquet::errors::Result<Writer> {
        // A reader gets the labels of an enum in the order in which they occur. It must refuse to
        // compare them, instead of taking that for their order.
        let fields = schema.fields().iter();
        let fields =
            Vec::from_iter(fields.map(|it| it.as_ref().clone().with_dict_is_ordered(false)));
        let schema = Arc::new(Schema::new_with_metadata(fields, schema.metadata().clone()));

        let mut properties =
            WriterProperties::builder().set_compression(Compression::ZSTD(Default::default()));
        // The minimum and maximum omit NaN, so readers that rely on them lose such rows.
        for column in ArrowSchemaConverter::new().convert(&schema)?.columns() {
            if matches!(column.physical_type(), PhysicalType::FLOAT | PhysicalType::DOUBLE) {
                let path = column.path().clone();
                properties =
                    properties.set_column_statistics_enabled(path, EnabledStatistics::None);
            }
        }
        let writer = ArrowWriter::try_new(vec![], schema.clone(), Some(properties.build()))?;
        Ok(Self::Parquet(writer.into(), schema))
    }

    /// Adds a batch, and moves the bytes that are complete to `out`.
    fn write(&mut self, batch: RecordBatch, out: &mut Vec<u8>) -> Result<(), Failure> {
        match self {
            Self::Parquet(writer, schema) => {
                let batch = RecordBatch::try_new(schema.clone(), batch.columns().to_vec());
                writer.write(&batch.map_err(Failure::other)?).map_err(Failure::other)?;
                if writer.memory_size() >= ROW_GROUP_BYTES {
                    writer.flush().map_err(Failure::other)?;
                }
                out.append(writer.inner_mut());
            }
            Self::File(writer) => {
                writer.write(&batch).map_err(Failure::other)?;
                out.append(writer.get_mut());
            }
            Self::Stream(writer) => {
                writer.write(&batch).map_err(Failure::other)?;
                out.append(writer.get_mut());
            }
        }
        Ok(())
    }
}
