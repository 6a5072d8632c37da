//! Compresses pages with the codecs of the Parquet library.
//!
//! The library does not export its codecs. So each page is passed to a column writer as one byte array of a required column. Such a
//! value is stored without a level or a length, so the page that comes out is exactly these bytes, compressed.

use std::sync::{
    Arc,
    mpsc::{Receiver, SyncSender, sync_channel},
};

use bytes::Bytes;
use parquet::{
    basic::{Compression, Repetition, Type as PhysicalType},
    column::{
        page::{CompressedPage, PageWriteSpec, PageWriter},
        writer::ColumnWriterImpl,
    },
    data_type::{FixedLenByteArray, FixedLenByteArrayType},
    errors::{ParquetError, Result},
    file::properties::{EnabledStatistics, WriterProperties, WriterVersion},
    schema::types::{ColumnDescriptor, ColumnPath, Type},
};

/// Compresses the pages of one column chunk.
pub(super) struct Compressor {
    writer: ColumnWriterImpl<'static, FixedLenByteArrayType>,
    compressed: Receiver<Bytes>,
}

/// Takes the pages of the column writer.
struct Output(SyncSender<Bytes>);

impl Compressor {
    /// Prepares a codec.
    pub(super) fn new(compression: Compression) -> Result<Self> {
        // Only a reader would need the true length.
        let bytes = Type::primitive_type_builder("page", PhysicalType::FIXED_LEN_BYTE_ARRAY)
            .with_repetition(Repetition::REQUIRED)
            .with_length(1)
            .build()?;
        let column = ColumnDescriptor::new(Arc::new(bytes), 0, 0, ColumnPath::from("page"));
        let settings = WriterProperties::builder()
            .set_writer_version(WriterVersion::PARQUET_1_0)
            .set_dictionary_enabled(false)
            .set_statistics_enabled(EnabledStatistics::None)
            .set_data_page_row_count_limit(1)
            .set_compression(compression)
            .build();
        let (sender, compressed) = sync_channel(1);
        let output: Box<dyn PageWriter> = Box::new(Output(sender));
        Ok(Self { writer: ColumnWriterImpl::new(Arc::new(column), Arc::new(settings), output), compressed })
    }

    /// Compresses the bytes of a page.
    pub(super) fn compress(&mut self, page: Vec<u8>) -> Result<Bytes> {
        self.writer.write_batch(&[FixedLenByteArray::from(page)], None, None)?;
        self.compressed.try_recv().map_err(|_| not_one_page())
    }
}

impl PageWriter for Output {
    fn write_page(&mut self, page: CompressedPage) -> Result<PageWriteSpec> {
        self.0.try_send(page.compressed_page().buffer().clone()).map_err(|_| not_one_page())?;
        Ok(PageWriteSpec::new())
    }

    fn close(&mut self) -> Result<()> {
        Ok(())
    }
}

fn not_one_page() -> ParquetError {
    ParquetError::General("compressing a page did not result in one page".to_owned())
}
