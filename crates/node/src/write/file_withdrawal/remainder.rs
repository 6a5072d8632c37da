//! Copies the stored rows of the files that stay. Blocks.

use std::{ops::Range, sync::Arc};

use arrow::{
    array::{Array, AsArray, BooleanArray, RecordBatch, TimestampMicrosecondArray},
    compute::{filter_record_batch, interleave_record_batch},
    datatypes::{Int64Type, TimestampMicrosecondType},
};
use lineate_bulk::{RangeWriter, SegmentPool, Target};
use lineate_ledger::document::ContentHashes;
use lineate_replica::{
    Cancellation, MemoryLimit, Replica,
    read::{RowRange, ViewRows},
};
use lineate_segment::{
    logical_hash::TableHasher,
    schema::ViewSchema,
    segment::SegmentInfo,
    versions::{RowOrder, has_late_changes},
};
use lineate_state::{
    catalog::watches::holds_rows_of,
    command::{CopiedRows, Load, SourceDraft},
};
use lineate_storage::blob::Lease;
use lineate_types::{Hash, Revision, TimestampUs, ViewDefinition, limits};

use super::files::{RecordedFile, RecordedLoad, refusal};
use crate::{Error, Result};

/// About so many bytes of rows are put back into the order of their files at a time. Each round reads the whole load.
const ROUND_BYTES: usize = 256 * 1024 * 1024;
/// What sorting adds to each row.
const SORTED_ROW_BYTES: u64 = 24;
/// The rows that are passed to the writer at a time.
const BATCH_ROWS: usize = 8_192;

/// A release knows the order of so many held rows of a load (`docs/design/checks.md`). Later ones must not move up among them.
const ORDERED_HELD_ROWS: u64 = 500_000;

/// The rows that stay of a load into one history. They are written, but not committed.
pub(super) struct Remainder {
    /// With only the files that stay.
    pub(super) load: RecordedLoad,
    pub(super) view: ViewDefinition,
    pub(super) segments: Vec<SegmentInfo>,
    pub(super) copies: Vec<CopiedRows>,
    /// How many rows each file still has.
    rows: Vec<u64>,
    logical: Hash,
}

/// Reads the rows of some files of a load.
struct RowReader<'a> {
    load: &'a RecordedLoad,
    stored: ViewRows,
    schema: &'a ViewSchema,
    /// The created time for rows without one. `None` if that would change their rank.
    known: Option<TimestampUs>,
    cancellation: &'a Cancellation,
}

impl Remainder {
    /// `load` has only the files that stay. `order` is that of the view which gets its held rows when they are released.
    pub(super) fn write(
        replica: &Replica,
        load: RecordedLoad,
        order: RowOrder,
        lease: &Lease,
        cancellation: &Cancellation,
    ) -> Result<Self> {
        let (history, committed) = (load.state.history, load.state.commit_time);
        let versions: Vec<ViewDefinition> = replica.meta().catalog().views_in(history).cloned().collect();
        let newest = versions.last().ok_or_else(|| refusal("the view of the load was removed"))?;
        let view = versions.iter().find(|view| view.id == load.state.view).unwrap_or(newest).clone();
        let order = if holds_rows_of(newest).is_some() { order } else { RowOrder::of(newest) };
        let by_second_keys: Vec<ViewDefinition> =
            replica.meta().catalog().copies_of(history).into_iter().cloned().collect();

        if holds_rows_of(&view).is_some()
            && load.files.iter().any(|file| file.ordinals.end > ORDERED_HELD_ROWS)
        {
            return Err(refusal(&format!(
                "load:l{} has too many held rows to keep their order; withdraw that first, which drops them",
                load.id.0
            )));
        }
        let is_dated = load.state.is_of_source.is_some()
            && holds_rows_of(&view).is_none()
            && has_late_changes(&view, Revision::LATEST);
        if is_dated && !newest.revision.dates_late_changes() {
            return Err(refusal(
                "in the revision of the view, corrections in the other files would lose the time of their arrival; run \
                 `lineate apply --upgrade` first",
            ));
        }

        // With a delay, the earlier rows tell which of these are corrections.
        let before = TimestampUs(committed.0 - 1);
        let after = if is_dated { TimestampUs::MIN } else { before };
        let range = RowRange { after, up_to: committed, buckets: 0..limits::BUCKETS };
        let read_as = Arc::new(ViewDefinition { ttl: None, revision: newest.revision, ..view.clone() });
        let withdrawn = replica.meta().withdrawn(history);
        let stored =
            ViewRows::open_range(replica, read_as, &range)?.without(withdrawn).committed_after(before);
        let known =
            (order == RowOrder::Events).then(|| replica.commands.clock_corrections().time_of(committed));
        let schema = ViewSchema::of(&view);
        let reader = RowReader { load: &load, stored, schema: &schema, known, cancellation };
        // The copy of a correction would have to state its time, and would then rank differently against later files.
        if is_dated && reader.stored.has_late_change_among(&|ordinal| reader.file_of(ordinal).is_some())? {
            return Err(refusal(
                "another file of the load corrects or repeats an earlier row without a created time; withdraw or replace the whole load",
            ));
        }

        let blobs = replica.blobs.new_blobs(lease);
        let target = Target { blobs: &blobs, history, schema: schema.clone() };
        let second_targets: Vec<Target<'_>> = by_second_keys
            .iter()
            .map(|copy| Target { blobs: &blobs, history: copy.history, schema: ViewSchema::of(copy) })
            .collect();
        let (segments, copied, (rows, logical)) =
            SegmentPool::run_with_copies(&target, &second_targets, SegmentPool::threads(), |pool, pools| {
                let second_writers = pools
                    .iter()
                    .zip(&second_targets)
                    .map(|(pool, copy)| RangeWriter::new(pool, &copy.schema));
                reader.copy(RangeWriter::new(pool, &schema).with_copies(second_writers.collect()))
            })?;
        let copies = by_second_keys
            .iter()
            .zip(copied)
            .map(|(copy, segments)| CopiedRows { view: copy.id, segments })
            .collect();
        Ok(Self { load, view, segments, copies, rows, logical })
    }

    pub(super) fn all_segments(&self) -> Vec<SegmentInfo> {
        self.segments.iter().chain(self.copies.iter().flat_map(|copy| &copy.segments)).cloned().collect()
    }

    /// The texts that its records commit to: the path and the hash of each file, and then the hash of the rows.
    pub(super) fn texts(&self) -> Vec<Vec<u8>> {
        let hashes = |hash: Hash| ContentHashes::new([hash]).encode();
        let of_file = |file: &RecordedFile| {
            [file.path.clone().into_bytes(), hashes(self.load.state.content_of(file.identity))]
        };
        self.load.files.iter().flat_map(of_file).chain([hashes(self.logical)]).collect()
    }

    /// Returns its part of the command. Takes the commitments to [`Self::texts`].
    pub(super) fn command(&self, commitments: &mut impl Iterator<Item = Hash>) -> Result<Load> {
        let mut next =
            || commitments.next().ok_or_else(|| Error::Internal("a text has no commitment".into()));
        let mut name = self.load.state.name;
        let mut sources = Vec::with_capacity(self.rows.len());
        for (file, rows) in self.load.files.iter().zip(&self.rows) {
            let physical = self.load.state.content_of(file.identity);
            sources.push(SourceDraft {
                physical,
                bytes: file.content.bytes,
                rows: *rows,
                format: file.content.format.as_str().to_owned(),
                path: next()?,
                hashes: next()?,
                read_as: file.read_as.clone(),
                identity: (file.identity != physical).then_some(file.identity),
                load_name: name.take(),
            });
        }
        Ok(Load {
            view: self.view.id,
            sources,
            again: true,
            hashes: next()?,
            segments: self.segments.clone(),
            run: self.load.run,
            filled_from: None,
            restates: None,
            kind: None,
            copies: (!self.copies.is_empty()).then(|| self.copies.clone()),
        })
    }
}

impl RowReader<'_> {
    /// Writes the rows in their first order, since an ordinal tells the file. Returns their number for each file, and their hash.
    fn copy(&self, mut writer: RangeWriter<'_>) -> Result<(Vec<u64>, Hash)> {
        let mut hasher = TableHasher::new(self.schema.arrow())?;
        let mut counts = vec![0_u64; self.load.files.len()];
        let size = self.stored.statistics(&self.columns())?;
        let round_bytes = MemoryLimit::get().scale(ROUND_BYTES) as u64;
        let round_rows = (round_bytes / (size.bytes / size.rows.max(1) + SORTED_ROW_BYTES)).max(1);
        for round in 0..self.load.state.rows.div_ceil(round_rows) {
            let batches = self.read(&(round * round_rows..(round + 1) * round_rows))?;
            let mut places: Vec<(u64, (usize, usize))> = Vec::new();
            for (number, batch) in batches.iter().enumerate() {
                places.extend(ordinals(batch).enumerate().map(|(row, ordinal)| (ordinal, (number, row))));
            }
            places.sort_unstable();
            for file in places.iter().filter_map(|(ordinal, _)| self.file_of(*ordinal)) {
                counts[file] += 1;
            }
            let parts: Vec<&RecordBatch> = batches.iter().collect();
            for chunk in places.chunks(BATCH_ROWS) {
                self.cancellation.check()?;
                let indices: Vec<(usize, usize)> = chunk.iter().map(|(_, place)| *place).collect();
                let rows = self.dated(&interleave_record_batch(&parts, &indices)?)?;
                hasher.update(&rows)?;
                writer.push(&rows)?;
            }
        }
        writer.finish(|_| self.cancellation.check())?;
        Ok((counts, hasher.finish()))
    }

    /// The canonical columns, the commit time and the ordinal.
    fn columns(&self) -> Vec<usize> {
        (0..=self.schema.deleted() + 2).collect()
    }

    /// The position of a row's file, if that stays.
    fn file_of(&self, ordinal: u64) -> Option<usize> {
        let position = self.load.files.partition_point(|file| file.ordinals.end <= ordinal);
        self.load.files.get(position)?.ordinals.contains(&ordinal).then_some(position)
    }

    /// The rows that stay, of those with some ordinals.
    fn read(&self, wanted: &Range<u64>) -> Result<Vec<RecordBatch>> {
        let mut batches = Vec::new();
        let mut take = |batch: RecordBatch| -> Result<()> {
            if ordinals(&batch).any(|ordinal| ordinal >= self.load.state.rows) {
                return Err(refusal(
                    "the rows of a load of format 2 do not tell their files; withdraw or replace the whole load",
                ));
            }
            let stays: Vec<bool> = ordinals(&batch)
                .map(|ordinal| wanted.contains(&ordinal) && self.file_of(ordinal).is_some())
                .collect();
            if stays.contains(&true) {
                batches.push(filter_record_batch(&batch, &BooleanArray::from(stays))?);
            }
            self.cancellation.check()
        };
        self.stored.read(0..limits::BUCKETS, &self.columns(), None, &mut take)?;
        Ok(batches)
    }

    /// Returns canonical rows that state when they became known.
    fn dated(&self, rows: &RecordBatch) -> Result<RecordBatch> {
        let mut columns = rows.columns()[..=self.schema.deleted()].to_vec();
        if let Some(created) = self.schema.created_time().filter(|at| rows.column(*at).null_count() > 0) {
            let known = self.known.ok_or_else(|| {
                refusal(
                    "in the revision of the view, the other rows would outrank corrections without a created time; run \
                     `lineate apply --upgrade` first",
                )
            })?;
            let stated = rows.column(created).as_primitive::<TimestampMicrosecondType>();
            let times = stated.iter().map(|time| time.unwrap_or(known.0));
            columns[created] =
                Arc::new(TimestampMicrosecondArray::from_iter_values(times).with_timezone("UTC"));
        }
        Ok(RecordBatch::try_new(self.schema.arrow().clone(), columns)?)
    }
}

/// Reads the last column of some rows.
fn ordinals(rows: &RecordBatch) -> impl Iterator<Item = u64> {
    let column = rows.column(rows.num_columns() - 1).as_primitive::<Int64Type>();
    column.values().iter().copied().map(i64::unsigned_abs)
}
