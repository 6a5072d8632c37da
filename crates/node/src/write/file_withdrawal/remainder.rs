//! Copies the stored rows of the files that stay. Blocks.

use std::{ops::Range, sync::Arc};

use arrow::{
    array::{Array, AsArray, BooleanArray, RecordBatch, TimestampMicrosecondArray},
    compute::{filter_record_batch, interleave_record_batch},
    datatypes::{Int64Type, TimestampMicrosecondType},
};
use lineate_bulk::{
    Dating, ErasedRows, LoadPolicy, LoadSink, LoadWriter, RuleCheck, StagedFile, StagedLoad, WrittenRows,
};
use lineate_replica::{
    Cancellation, MemoryLimit, Replica,
    read::{RowRange, ViewRows},
};
use lineate_segment::{
    schema::ViewSchema,
    versions::{RowOrder, has_late_changes},
};
use lineate_state::{
    catalog::watches::holds_rows_of,
    command::{LoadKind, WriteTiming},
};
use lineate_types::{Action, ErrorKind, Problem, Revision, TimestampUs, ViewDefinition, limits, phrase};

use super::files::{RecordedLoad, refusal};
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
    load: RecordedLoad,
    pub(super) view: ViewDefinition,
    pub(super) written: WrittenRows,
    /// How many rows each file still has.
    rows: Vec<u64>,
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
        cancellation: &Cancellation,
    ) -> Result<Self> {
        let (history, committed) = (load.state.history, load.state.commit_time);
        let versions: Vec<ViewDefinition> = replica.meta().catalog().views_in(history).cloned().collect();
        let newest = versions.last().ok_or_else(|| refusal("the view of the load was removed"))?;
        let view = versions.iter().find(|view| view.id == load.state.view).unwrap_or(newest).clone();
        let order = if holds_rows_of(newest).is_some() { order } else { RowOrder::of(newest) };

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
            return Err(needs_upgrade("corrections in the other files would lose the time of their arrival"));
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

        let policy = LoadPolicy {
            // A finished erasure has removed its rows, and the state refuses the command after a further one.
            erased: ErasedRows::Absent,
            // The view has accepted these rows before.
            rules: RuleCheck::Skipped,
            timing: WriteTiming::Kept,
            // The reader lets each copy state when its original became known.
            dating: Dating::Kept,
        };
        let (written, rows) = LoadWriter::new(replica, &view, policy)
            .write(|sink| reader.copy(sink), |_| cancellation.check())?;
        Ok(Self { load, view, written: written.own, rows })
    }

    /// Returns its load, with records of its own for the files that stay.
    pub(super) fn stage(self) -> StagedLoad {
        let RecordedLoad { state, run, files, .. } = self.load;
        let mut name = state.name;
        let files = files.into_iter().zip(self.rows).map(|(file, rows)| StagedFile {
            path: file.path,
            physical: state.content_of(file.identity),
            identity: file.identity,
            bytes: file.content.bytes,
            rows,
            format: file.content.format.as_str().to_owned(),
            read_as: file.read_as,
            load_name: name.take(),
        });
        let files = files.collect();
        StagedLoad {
            rows: self.written,
            kind: LoadKind::Remainder,
            files,
            again: true,
            run,
            restates: false,
            backfill: None,
        }
    }
}

impl RowReader<'_> {
    /// Writes the rows in their first order, since an ordinal tells the file. Returns their number for each file.
    fn copy(&self, sink: &mut LoadSink<'_>) -> Result<Vec<u64>> {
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
                sink.push(self.dated(&interleave_record_batch(&parts, &indices)?)?)?;
            }
        }
        Ok(counts)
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
                needs_upgrade("the other rows would outrank corrections without a created time")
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

/// Refuses what the revision of the view would get wrong.
fn needs_upgrade(effect: &str) -> Error {
    let why = phrase!(
        "nothing was withdrawn, because in the revision of the view, {effect}; run {upgrade} first";
        upgrade = Action::apply_upgrade()
    );
    Problem::new(ErrorKind::Conflict, why).into()
}
