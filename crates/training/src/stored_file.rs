//! A stored training set as one Parquet file, without decoding its rows.
//!
//! A single file is returned byte for byte as it is stored. Several are joined: the row groups of one file follow those
//! of the file before, and a new footer lists all of them.
//!
//! Invariant: every release makes the same footer of the same files, whichever release wrote them. One node records the hash of the
//! download, and any other serves it, also years later. So the footer has nothing that 0.19 cannot write.

use std::{collections::VecDeque, ops::Range, sync::Arc};

use bytes::Bytes;
use lineate_node::Node;
use lineate_state::{command::FileDraft, meta::DatasetState};
use lineate_storage::blob::{BlobFile, BlobStore};
use lineate_types::{Hash, Hasher, PieceHasher, limits};
use parquet::{
    errors::{ParquetError, Result as ParquetResult},
    file::{
        metadata::{
            FileMetaData, ParquetMetaData, ParquetMetaDataReader, ParquetMetaDataWriter, RowGroupMetaData,
        },
        statistics::Statistics,
    },
};

use crate::{Error, Result, files::BlobChunks, parts::refuse_parts, threads};

/// Bytes that are read and hashed at a time. They stay in the CPU cache.
const HASHED_BYTES: usize = 256 * 1024;
/// Bytes that one thread hashes before it takes the next ones.
const PIECE_BYTES: usize = 4 * HASHED_BYTES;

/// The bytes of a training set as one Parquet file, in pieces of at most [`limits::CHUNK_BYTES`]. Ends with an error if
/// a stored file does not match its hash.
pub struct DatasetFile {
    stored: VecDeque<Stored>,
    /// Replaces the footers of several files.
    footer: Option<Bytes>,
    bytes: u64,
}

/// A stored file that is being read.
struct Stored {
    file: Arc<dyn BlobFile>,
    name: Hash,
    hasher: Hasher,
    /// The position up to which it was read.
    offset: u64,
    /// The bytes to return. The others are only hashed.
    wanted: Range<u64>,
}

impl DatasetFile {
    /// Opens the stored files of a training set.
    ///
    /// # Errors
    /// It is in parts, a file is missing, or one of several is damaged.
    pub fn open(node: &Node, dataset: &DatasetState) -> Result<Self> {
        refuse_parts(dataset)?;
        let open = |file: &FileDraft| {
            node.files().prefer_intact(&file.physical);
            Stored::open(node.files().blobs().as_ref(), file.physical)
        };
        Self::of(dataset.draft.files.iter().map(open).collect::<Result<_>>()?)
    }

    fn of(mut stored: VecDeque<Stored>) -> Result<Self> {
        let footer = if stored.len() > 1 { Some(join(&mut stored)?) } else { None };
        let wanted = stored.iter().map(|file| file.wanted.end - file.wanted.start);
        let bytes = wanted.sum::<u64>() + footer.as_ref().map_or(0, |footer| footer.len() as u64);
        Ok(Self { stored, footer, bytes })
    }

    /// The size of the file.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Hashes all its bytes with several threads, without checking the stored files. The size of pieces is one for a [`PieceHasher`].
    fn hash(&self, piece_bytes: usize) -> Result<Hash> {
        let piece = |start: u64| start..self.bytes.min(start + piece_bytes as u64);
        let pieces: Vec<Range<u64>> = (0..self.bytes).step_by(piece_bytes).map(piece).collect();
        let hashed = threads::spread(threads::available(), &pieces, |piece| self.hash_piece(piece))?;
        Ok(PieceHasher::merge(&hashed))
    }

    fn hash_piece(&self, piece: &Range<u64>) -> Result<[u8; 32]> {
        let (mut hasher, mut passed) = (PieceHasher::new(piece, self.bytes), 0);
        let mut part_of_next = |length: u64| {
            let [start, end] = [piece.start, piece.end].map(|bound| bound.saturating_sub(passed).min(length));
            passed += length;
            start..end
        };
        for Stored { file, wanted, .. } in &self.stored {
            let part = part_of_next(wanted.end - wanted.start);
            for start in part.clone().step_by(HASHED_BYTES) {
                let length = HASHED_BYTES.min((part.end - start) as usize);
                hasher.update(&file.read_scratch(wanted.start + start, length)?);
            }
        }
        if let Some(footer) = &self.footer {
            let part = part_of_next(footer.len() as u64);
            hasher.update(&footer.slice(part.start as usize..part.end as usize));
        }
        Ok(hasher.finish())
    }
}

impl Iterator for DatasetFile {
    type Item = Result<Bytes>;

    fn next(&mut self) -> Option<Result<Bytes>> {
        while let Some(file) = self.stored.front_mut() {
            match file.next() {
                Ok(Some(bytes)) if bytes.is_empty() => {}
                Ok(Some(bytes)) => return Some(Ok(bytes)),
                Ok(None) => drop(self.stored.pop_front()),
                Err(error) => {
                    (self.stored, self.footer) = Default::default();
                    return Some(Err(error));
                }
            }
        }
        self.footer.take().map(Ok)
    }
}

/// Returns the hash of the one file that a download makes of several, by which that can be traced. `None` if there is only one, or if
/// they cannot be downloaded. Blocks.
pub(crate) fn download_hash(node: &Node, files: &[FileDraft]) -> Option<Hash> {
    if files.len() < 2 {
        return None;
    }
    let stored = files.iter().map(|file| Stored::open(node.files().blobs().as_ref(), file.physical));
    DatasetFile::of(stored.collect::<Result<_>>().ok()?).ok()?.hash(PIECE_BYTES).ok()
}

impl Stored {
    fn open(blobs: &dyn BlobStore, name: Hash) -> Result<Self> {
        let file = blobs.open(&name)?;
        Ok(Self { wanted: 0..file.len(), file, name, hasher: Hasher::new(), offset: 0 })
    }

    /// Reads the next chunk. Returns the wanted part of it, or `None` at the end.
    fn next(&mut self) -> Result<Option<Bytes>> {
        let left = self.file.len() - self.offset;
        if left == 0 {
            let found = Hash::finish(&self.hasher);
            return match found == self.name {
                true => Ok(None),
                false => Err(Error::Output(format!("blob {}: its bytes hash to {found}", self.name))),
            };
        }
        let bytes = self.file.read_scratch(self.offset, left.min(limits::CHUNK_BYTES as u64) as usize)?;
        self.hasher.update(&bytes);
        let place = |wanted: u64| wanted.saturating_sub(self.offset).min(bytes.len() as u64) as usize;
        let wanted = bytes.slice(place(self.wanted.start)..place(self.wanted.end));
        self.offset += bytes.len() as u64;
        Ok(Some(wanted))
    }
}

/// Leaves out all but the row groups of each file, and returns a footer for the joined file.
fn join(files: &mut VecDeque<Stored>) -> Result<Bytes> {
    let mut row_groups = Vec::new();
    let mut described: Option<ParquetMetaData> = None;
    let mut end = 0;
    for file in files {
        let damaged = |cause: ParquetError| Error::Output(format!("blob {}: {cause}", file.name));
        let metadata =
            ParquetMetaDataReader::new().parse_and_finish(&BlobChunks(file.file.clone())).map_err(damaged)?;
        let columns = metadata.row_groups().iter().flat_map(RowGroupMetaData::columns);
        let ranges = columns.map(|column| column.byte_range());
        let (first, last) = ranges.fold((file.file.len(), 0), |(first, last), (start, length)| {
            (first.min(start), last.max(start.saturating_add(length)))
        });
        if first > last || last > file.file.len() {
            return Err(damaged(ParquetError::General("its columns are beyond its end".to_owned())));
        }
        // The first file keeps its Parquet magic bytes.
        file.wanted = if described.is_none() { 0..last } else { first..last };
        let shift = end as i64 - file.wanted.start as i64;
        for group in metadata.row_groups() {
            let number = i16::try_from(row_groups.len()).map_err(|_| too_many_row_groups())?;
            row_groups.push(moved(group, number, shift).map_err(damaged)?);
        }
        end += file.wanted.end - file.wanted.start;
        described.get_or_insert(metadata);
    }
    let described = described.ok_or_else(|| Error::Output("there are no stored rows".to_owned()))?;
    let written = footer(described.file_metadata(), row_groups);
    written.map_err(|cause| Error::Output(format!("the stored files cannot be joined: {cause}")))
}

fn too_many_row_groups() -> Error {
    Error::Invalid(
        "the training set is too large for one Parquet file; write it as .arrow, or read its parts over Arrow Flight"
            .to_owned(),
    )
}

/// The description of a row group whose bytes were moved. Its offset index is lost.
fn moved(group: &RowGroupMetaData, number: i16, shift: i64) -> ParquetResult<RowGroupMetaData> {
    let columns = group.columns().iter().map(|column| {
        let dictionary = column.dictionary_page_offset().map(|offset| offset + shift);
        let mut moved = column.clone().into_builder();
        if let Some(statistics) = column.statistics() {
            moved = moved.set_statistics(without_nan_count(statistics.clone()));
        }
        moved
            .set_data_page_offset(column.data_page_offset() + shift)
            .set_dictionary_page_offset(dictionary)
            .set_offset_index_offset(None)
            .set_offset_index_length(None)
            .build()
    });
    RowGroupMetaData::builder(group.schema_descr_ptr())
        .set_num_rows(group.num_rows())
        .set_total_byte_size(group.total_byte_size())
        .set_column_metadata(columns.collect::<ParquetResult<_>>()?)
        .set_ordinal(number.into())
        .build()
}

fn without_nan_count(statistics: Statistics) -> Statistics {
    match statistics {
        Statistics::Float(values) => Statistics::Float(values.with_nan_count(None)),
        Statistics::Double(values) => Statistics::Double(values.with_nan_count(None)),
        // Floats of 16 bits are stored as such arrays.
        Statistics::FixedLenByteArray(values) => Statistics::FixedLenByteArray(values.with_nan_count(None)),
        other => other,
    }
}

fn footer(like: &FileMetaData, row_groups: Vec<RowGroupMetaData>) -> ParquetResult<Bytes> {
    let file = FileMetaData::new(
        like.version(),
        row_groups.iter().map(RowGroupMetaData::num_rows).sum(),
        like.created_by().map(str::to_owned),
        like.key_value_metadata().cloned(),
        like.schema_descr_ptr(),
        None,
    );
    let mut bytes = Vec::new();
    ParquetMetaDataWriter::new(&mut bytes, &ParquetMetaData::new(file, row_groups)).finish()?;
    declare_orders_of_types(&mut bytes, like.schema_descr().num_columns());
    Ok(bytes.into())
}

/// Makes a footer declare the order of its type for each column.
///
/// The library ignores the orders that it is given, and declares the total order of IEEE 754 for floats. Bounds in that order are also
/// valid in the order of the type, whose readers take a zero for both zeros and ignore NaN. The reverse does not hold.
fn declare_orders_of_types(footer: &mut [u8], columns: usize) {
    // The orders are the last field. After them come the end of the metadata, its length, and the magic bytes.
    const TRAILER_BYTES: usize = 1 + 4 + 4;
    // In Thrift's compact protocol: field 1 of a union, which is an empty struct.
    const ORDER_OF_TYPE: [u8; 3] = [0x1c, 0, 0];

    let end = footer.len().saturating_sub(TRAILER_BYTES);
    let (_, written) = footer.split_at_mut(end).0.as_rchunks_mut::<{ ORDER_OF_TYPE.len() }>();
    for order in written.iter_mut().rev().take(columns) {
        *order = ORDER_OF_TYPE;
    }
}

#[cfg(test)]
mod tests {
    use arrow::{
        array::{ArrayRef, Float64Array, Int64Array, RecordBatch, StringArray},
        compute::concat_batches,
    };
    use lineate_storage::blob::MemBlobs;
    use parquet::{
        arrow::arrow_reader::ParquetRecordBatchReaderBuilder,
        basic::{ColumnOrder, SortOrder},
    };

    use super::*;
    use crate::files::tests::store;

    fn rows(rows: Range<i64>) -> RecordBatch {
        let numbers: ArrayRef = Arc::new(Int64Array::from_iter_values(rows.clone()));
        let texts: ArrayRef = Arc::new(StringArray::from_iter(
            rows.map(|row| (row % 5 > 0).then(|| format!("text {}", row % 7))),
        ));
        RecordBatch::try_from_iter_with_nullable([("number", numbers, false), ("text", texts, true)])
            .expect("a table")
    }

    fn stored(blobs: &MemBlobs, rows: &RecordBatch) -> Stored {
        let name = store(blobs, std::slice::from_ref(rows)).expect("room").hash;
        let file = blobs.open(&name).expect("just written");
        Stored { wanted: 0..file.len(), file, name, hasher: Hasher::new(), offset: 0 }
    }

    fn bytes(file: DatasetFile) -> Vec<u8> {
        let expected = file.bytes();
        let bytes = file.map(|piece| piece.expect("is whole")).collect::<Vec<_>>().concat();
        assert_eq!(bytes.len() as u64, expected);
        bytes
    }

    #[test]
    fn one_file_is_returned_as_it_is_stored() {
        let blobs = MemBlobs::new();
        let file = stored(&blobs, &rows(0..300_000));
        let expected = blobs.read(&file.name).expect("just written");
        assert_eq!(bytes(DatasetFile::of([file].into()).expect("opens")), expected);
    }

    #[test]
    fn several_files_become_one_with_all_rows_in_order() {
        let blobs = MemBlobs::new();
        let parts = [rows(0..70_000), rows(70_000..70_001), rows(70_001..200_000)];
        let files = parts.iter().map(|rows| stored(&blobs, rows)).collect();
        let joined = Bytes::from(bytes(DatasetFile::of(files).expect("joins")));
        let reader = ParquetRecordBatchReaderBuilder::try_new(joined).expect("a Parquet file");
        assert_eq!(reader.schema(), parts[0].schema_ref());
        assert_eq!(reader.metadata().file_metadata().num_rows(), 200_000);
        let read: Vec<RecordBatch> =
            reader.build().expect("reads").map(|batch| batch.expect("decodes")).collect();
        let read = concat_batches(&parts[0].schema(), &read).expect("alike");
        assert_eq!(read, concat_batches(&parts[0].schema(), &parts).expect("alike"));
    }

    #[test]
    fn a_joined_file_has_the_orders_of_types_and_no_counts_of_nans() {
        let floats: ArrayRef = Arc::new(Float64Array::from(vec![0.5, f64::NAN]));
        let rows = RecordBatch::try_from_iter([("float", floats), ("number", rows(0..2).column(0).clone())]);
        let (rows, blobs) = (rows.expect("a table"), MemBlobs::new());
        let metadata_of = |count: usize| {
            let file = DatasetFile::of((0..count).map(|_| stored(&blobs, &rows)).collect()).expect("opens");
            ParquetMetaDataReader::new().parse_and_finish(&Bytes::from(bytes(file))).expect("reads")
        };
        let of_floats = |group: &RowGroupMetaData| group.column(0).statistics().expect("statistics").clone();
        let (single, joined) = (metadata_of(1), metadata_of(2));
        assert_eq!(of_floats(single.row_group(0)).nan_count_opt(), Some(1));

        let of_type = ColumnOrder::TYPE_DEFINED_ORDER(SortOrder::SIGNED);
        assert_eq!(joined.file_metadata().column_orders(), Some(&vec![of_type, of_type]));
        for statistics in joined.row_groups().iter().map(of_floats) {
            assert_eq!(statistics.nan_count_opt(), None);
            assert_eq!(statistics.max_bytes_opt(), Some(0.5_f64.to_le_bytes().as_slice()));
        }
    }

    #[test]
    fn the_hash_of_a_download_is_the_same_in_pieces_of_any_size() {
        let blobs = MemBlobs::new();
        let parts = [0..300_000, 0..1, 0..3, 0..200_000].map(rows);
        let file = DatasetFile::of(parts.iter().map(|rows| stored(&blobs, rows)).collect()).expect("joins");
        assert!(file.bytes() > 3 * 1024, "it has several pieces");
        let hashes = [1024, 2048, PIECE_BYTES].map(|size| file.hash(size).expect("is whole"));
        assert_eq!(hashes, [Hash::of(&bytes(file)); 3]);
    }

    #[test]
    fn a_damaged_file_ends_with_an_error() {
        let blobs = MemBlobs::new();
        let file = Stored { name: Hash::of(b"other bytes"), ..stored(&blobs, &rows(0..10)) };
        let pieces: Vec<_> = DatasetFile::of([file].into()).expect("opens").collect();
        assert!(matches!(pieces.as_slice(), [Ok(_), Err(Error::Output(_))]), "{pieces:?}");
    }
}
