//! Identifies a table that a program sends by its rows, since its bytes depend on batches, encodings and the order of columns.
//!
//! All columns count, also those that a view leaves out: they can be all that tells two events apart. The hashes are stored, and
//! specified in `docs/formats/state.md`.

use std::{
    io::{BufRead, BufReader, Read},
    ops::Range,
};

use arrow::{
    array::{Array, ArrayRef, AsArray, RecordBatch},
    compute::cast,
    datatypes::DataType as ArrowType,
};
use lineate_segment::logical_hash::TableHasher;
use lineate_storage::catch_panic;
use lineate_types::{Hash, limits};

use super::{ConvertedBatches, FileFormat, ForeignFile, TypedBatches, open_typed};
use crate::{Error, TYPED_LINE, empty::empty_batch, unpacked_bytes};

const UNORDERED_DOMAIN: &str = "lineate 2026 unordered table v1";
/// The most bytes of the encoding of one row.
const ROW_BYTES: usize = limits::INTAKE_COLUMN_BYTES;

/// Whether the order of rows is part of the identity of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RowOrder {
    /// A later row can replace an earlier one.
    Matters,
    /// Every row counts.
    Ignored,
}

impl ForeignFile {
    /// Hashes the rows of an Arrow stream or of lines of typed JSON. Returns `None` for other files, if `is_cancelled` returns true, and
    /// if the rows cannot be read, which loading them reports.
    pub fn table_identity(&self, order: RowOrder, is_cancelled: &dyn Fn() -> bool) -> Option<Hash> {
        match self.format().ok()? {
            FileFormat::ArrowStream => catch_panic(|| of_batches(self, order, is_cancelled)).ok()?,
            FileFormat::Ndjson if order == RowOrder::Ignored => of_typed_lines(self, is_cancelled),
            _ => None,
        }
    }
}

fn of_batches(file: &ForeignFile, order: RowOrder, is_cancelled: &dyn Fn() -> bool) -> Option<Hash> {
    let TypedBatches { schema, batches, .. } = open_typed(file, FileFormat::ArrowStream).ok()??;
    let mut by_name: Vec<usize> = (0..schema.fields().len()).collect();
    by_name.sort_by_key(|position| schema.field(*position).name());
    let columns = empty_batch(&schema).ok()?.project(&by_name).ok()?.schema();
    let (mut table, mut rows) = (TableHasher::new(&columns).ok()?, RowSum::default());
    let bounded =
        |batch: &RecordBatch, _| match (unpacked_bytes(batch) as u64, limits::INTAKE_COLUMN_BYTES as u64) {
            (actual, limit) if actual > limit => {
                Err(Error::LimitExceeded { what: "bytes of an unpacked batch", actual, limit })
            }
            _ => Ok(batch.project(&by_name)?),
        };
    for batch in ConvertedBatches::new(batches, bounded) {
        let batch = batch.ok().filter(|_| !is_cancelled())?;
        match order {
            RowOrder::Matters => table.update(&batch).ok()?,
            RowOrder::Ignored => rows.add_batch(&batch)?,
        }
    }
    Some(match order {
        RowOrder::Matters => table.finish(),
        RowOrder::Ignored => rows.finish(table.finish().as_bytes()),
    })
}

fn of_typed_lines(file: &ForeignFile, is_cancelled: &dyn Fn() -> bool) -> Option<Hash> {
    let (mut reader, mut line, mut rows) = (BufReader::new(file.reader(0)), Vec::new(), RowSum::default());
    while let Some(first) = reader.fill_buf().ok()?.first() {
        if char::from(*first) != TYPED_LINE || is_cancelled() {
            return None;
        }
        line.clear();
        reader.by_ref().take(ROW_BYTES as u64).read_until(b'\n', &mut line).ok()?;
        rows.add(line.strip_suffix(b"\n")?);
    }
    (file.bytes() > 0).then(|| rows.finish(&[]))
}

/// The sums of the halves of the hashes of rows. Unlike with XOR, equal rows do not cancel out.
#[derive(Default)]
struct RowSum([u128; 2]);

impl RowSum {
    fn add(&mut self, row: &[u8]) {
        for (sum, half) in self.0.iter_mut().zip(Hash::of(row).as_bytes().as_chunks().0) {
            *sum = sum.wrapping_add(u128::from_le_bytes(*half));
        }
    }

    fn add_batch(&mut self, batch: &RecordBatch) -> Option<()> {
        let (encode, mut bytes) = (all_of(batch.columns())?, Vec::new());
        for row in 0..batch.num_rows() {
            bytes.clear();
            encode(row, &mut bytes)?;
            self.add(&bytes);
        }
        Some(())
    }

    fn finish(self, columns: &[u8]) -> Hash {
        Hash::in_domain(UNORDERED_DOMAIN, &[columns, self.0.map(u128::to_le_bytes).as_flattened()].concat())
    }
}

/// Appends the value at a position. Returns `None` if the row gets too long. Arrow's row format is not used, because it can change
/// between releases.
type Encoder = Box<dyn Fn(usize, &mut Vec<u8>) -> Option<()>>;

fn all_of(columns: &[ArrayRef]) -> Option<Encoder> {
    let columns: Vec<Encoder> = columns.iter().map(nullable).collect::<Option<_>>()?;
    Some(Box::new(move |row, bytes| columns.iter().try_for_each(|encode| encode(row, bytes))))
}

fn nullable(array: &ArrayRef) -> Option<Encoder> {
    let (nulls, encode) = match array.data_type() {
        ArrowType::Null => return Some(Box::new(|_, bytes| append(bytes, &[0]))),
        ArrowType::Dictionary(_, values) => return nullable(&cast(array, values).ok()?),
        ArrowType::RunEndEncoded(_, values) => return nullable(&cast(array, values.data_type()).ok()?),
        _ => (array.nulls().cloned(), values(array)?),
    };
    Some(Box::new(move |row, bytes| match nulls.as_ref().is_some_and(|nulls| nulls.is_null(row)) {
        true => append(bytes, &[0]),
        false => append(bytes, &[1]).and_then(|()| encode(row, bytes)),
    }))
}

fn values(array: &ArrayRef) -> Option<Encoder> {
    let as_type = |data_type| values(&cast(array, &data_type).ok()?);
    match array.data_type() {
        ArrowType::Boolean => as_type(ArrowType::UInt8),
        ArrowType::Utf8 | ArrowType::Utf8View => as_type(ArrowType::LargeUtf8),
        ArrowType::LargeUtf8 | ArrowType::Binary | ArrowType::BinaryView | ArrowType::FixedSizeBinary(_) => {
            as_type(ArrowType::LargeBinary)
        }
        ArrowType::LargeBinary => {
            let array = array.as_binary::<i64>().clone();
            Some(Box::new(move |row, bytes| {
                append(bytes, &array.value_length(row).to_le_bytes())
                    .and_then(|()| append(bytes, array.value(row)))
            }))
        }
        ArrowType::Struct(_) => all_of(array.as_struct().columns()),
        ArrowType::List(element)
        | ArrowType::FixedSizeList(element, _)
        | ArrowType::ListView(element)
        | ArrowType::LargeListView(element) => as_type(ArrowType::LargeList(element.clone())),
        ArrowType::LargeList(_) => {
            let list = array.as_list::<i64>();
            sequences(list.value_offsets(), std::slice::from_ref(list.values()))
        }
        ArrowType::Map(..) => sequences(array.as_map().value_offsets(), array.as_map().entries().columns()),
        other => {
            let (width, data) = (other.primitive_width()?, array.to_data());
            let values = data.buffers().first()?.slice(data.offset() * width);
            Some(Box::new(move |row, bytes| append(bytes, values.get(row * width..(row + 1) * width)?)))
        }
    }
}

/// Encodes lists or maps, whose entries are the rows of some columns.
fn sequences(offsets: &[impl TryInto<usize> + Copy], entries: &[ArrayRef]) -> Option<Encoder> {
    let offsets: Vec<usize> =
        offsets.iter().map(|offset| (*offset).try_into().ok()).collect::<Option<_>>()?;
    // Only these entries were measured, so no others may be unpacked.
    let (first, last) = (*offsets.first()?, *offsets.last()?);
    let encode = all_of(&entries.iter().map(|column| column.slice(first, last - first)).collect::<Vec<_>>())?;
    Some(Box::new(move |row, bytes| {
        let mut entries: Range<usize> = offsets.get(row)? - first..offsets.get(row + 1)? - first;
        append(bytes, &(entries.len() as u64).to_le_bytes())?;
        entries.try_for_each(|entry| encode(entry, bytes))
    }))
}

fn append(bytes: &mut Vec<u8>, more: &[u8]) -> Option<()> {
    (bytes.len() + more.len() <= ROW_BYTES).then(|| bytes.extend_from_slice(more))
}
