//! Rows that were read from a file, as a run like any other.
//!
//! In a file, a row is its flags (1 byte), its event time, created time, commit time and ordinal (8 bytes each), the size of its values
//! (4 bytes), and the values in Arrow's row format. The rows of a key ascend by their stored rank.

use std::{io, sync::Arc};

use arrow::{
    array::{BooleanBufferBuilder, NullBufferBuilder, RecordBatch, RecordBatchOptions, new_null_array},
    datatypes::{FieldRef, SchemaRef},
};
use bytes::Buf;
use lineate_segment::{
    Error, Result,
    packed::RowPacker,
    run::{CommitTimes, CreatedTimes, KeyRef, KeyTable, RowSource, RowTimes, RunKeys},
};
use lineate_types::TimestampUs;

use super::{RowFile, file::take};

pub(super) const HAS_CREATED_TIME: u8 = 1;
pub(super) const IS_DELETED: u8 = 2;

/// Some keys of a file, with their rows.
#[derive(Clone)]
pub(crate) struct FileRun {
    keys: Arc<RunKeys>,
    values: Arc<Values>,
}

struct Values {
    packer: Arc<RowPacker>,
    bytes: Vec<u8>,
    /// The start of each row, and the end of the last.
    offsets: Vec<usize>,
}

/// A run that gets its keys in ascending order.
pub(super) struct Draft {
    keys: KeyTable,
    starts: Vec<u32>,
    /// The event times, created times, commit times and ordinals.
    times: [Vec<i64>; 4],
    has_created_time: NullBufferBuilder,
    deleted: BooleanBufferBuilder,
    values: Values,
}

struct Row<'b> {
    flags: u8,
    times: [i64; 4],
    values: &'b [u8],
}

impl Draft {
    pub(super) fn new(file: &RowFile) -> Self {
        Self {
            keys: KeyTable::default(),
            starts: vec![0],
            times: Default::default(),
            has_created_time: NullBufferBuilder::new(0),
            deleted: BooleanBufferBuilder::new(0),
            values: Values { packer: file.packer.clone(), bytes: Vec::new(), offsets: vec![0] },
        }
    }

    /// Whether it can take the rows of another file.
    pub(super) fn is_for(&self, file: &RowFile) -> bool {
        self.values.packer.schema() == file.packer.schema()
    }

    /// Adds the record of a key, unless it has no rows, or one with a commit time for which `is_unusable` holds. Returns whether it did.
    pub(super) fn add(
        &mut self,
        key: KeyRef<'_>,
        record: &[u8],
        is_unusable: impl Fn(TimestampUs) -> bool,
    ) -> io::Result<bool> {
        let mut rest = record;
        while !rest.is_empty() {
            let [_, _, commit, _] = Row::take(&mut rest)?.times;
            if is_unusable(TimestampUs(commit)) {
                return Ok(false);
            }
        }
        if record.is_empty() {
            return Ok(false);
        }
        self.keys.push(key).map_err(io::Error::other)?;
        let mut rest = record;
        while !rest.is_empty() {
            let Row { flags, times, values } = Row::take(&mut rest)?;
            self.times.iter_mut().zip(times).for_each(|(column, time)| column.push(time));
            self.has_created_time.append(flags & HAS_CREATED_TIME != 0);
            self.deleted.append(flags & IS_DELETED != 0);
            self.values.bytes.extend_from_slice(values);
            self.values.offsets.push(self.values.bytes.len());
        }
        self.starts.push(u32::try_from(self.deleted.len()).map_err(io::Error::other)?);
        Ok(true)
    }

    pub(super) fn finish(mut self) -> io::Result<FileRun> {
        let [event, created, commit, ordinal] = self.times;
        let times = RowTimes {
            event: event.into(),
            created: Some(CreatedTimes { values: created.into(), nulls: self.has_created_time.finish() }),
            commit: CommitTimes::Column(commit.into()),
            ordinal: Some(ordinal.into()),
            deleted: Some(self.deleted.finish()),
        };
        let keys = RunKeys::new(self.keys, self.starts, times).map_err(io::Error::other)?;
        Ok(FileRun { keys: Arc::new(keys), values: Arc::new(self.values) })
    }
}

impl<'b> Row<'b> {
    fn take(from: &mut &'b [u8]) -> io::Result<Self> {
        let (flags, mut times) = (from.try_get_u8()?, [0; 4]);
        for time in &mut times {
            *time = from.try_get_i64_le()?;
        }
        let length = from.try_get_u32_le()?;
        Ok(Self { flags, times, values: take(from, length as usize)? })
    }
}

impl RowSource for FileRun {
    fn keys(&self) -> Result<Arc<RunKeys>> {
        Ok(self.keys.clone())
    }

    fn columns(&self) -> Vec<FieldRef> {
        self.values.packer.schema().fields().to_vec()
    }

    fn row_bytes(&self, _: &SchemaRef) -> usize {
        self.values.bytes.len() / self.keys.rows().max(1)
    }

    fn gather(&self, rows: &[u32], schema: &SchemaRef) -> Result<RecordBatch> {
        let Values { packer, bytes, offsets } = self.values.as_ref();
        let values = rows.iter().map(|row| match offsets.get(*row as usize..*row as usize + 2) {
            Some([start, end]) => Ok(bytes.get(*start..*end)),
            _ => Err(Error::Invalid(format!("row {row} is not among those that were read from a row file"))),
        });
        let values = values.collect::<Result<Vec<_>>>()?;
        let stored = (!packer.schema().fields().is_empty()).then(|| packer.unpack(values)).transpose()?;
        let column = |(position, field): (usize, &FieldRef)| {
            let stored = stored.as_ref().and_then(|stored| match packer.schema().fields().get(position) {
                Some(same) if same.name() == field.name() => stored.columns().get(position),
                _ => stored.column_by_name(field.name()),
            });
            stored.cloned().unwrap_or_else(|| new_null_array(field.data_type(), rows.len()))
        };
        let columns = schema.fields().iter().enumerate().map(column).collect();
        let options = RecordBatchOptions::new().with_row_count(Some(rows.len()));
        Ok(RecordBatch::try_new_with_options(schema.clone(), columns, &options)?)
    }
}
