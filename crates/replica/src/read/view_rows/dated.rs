//! Lets rows that leave their history state the time from which they count. Elsewhere, nothing tells that they were pushed.

use std::{ops::Range, sync::Arc};

use arrow::{
    array::{ArrayRef, AsArray, RecordBatch, TimestampMicrosecondArray},
    datatypes::{SchemaRef, TimestampMicrosecondType},
};
use lineate_segment::{
    Rank,
    late_changes::LateChanges,
    merge::{MarkedRows, Scan, ScannedKeys},
    run::RowSource,
    schema::ViewSchema,
    versions::has_late_changes,
};
use lineate_state::catalog::watches::holds_rows_of;
use lineate_types::{TimestampUs, ViewDefinition, limits};

use super::ViewRows;
use crate::{
    Result,
    read::{history::ShownColumns, pending::ranks_of},
};

/// Some columns of a Delta or SQL table.
struct DatedColumns {
    shown: ShownColumns,
    /// The view with only the wanted features.
    schema: ViewSchema,
    /// What must be read: its columns and the ranks.
    stored: SchemaRef,
    /// The positions of the shown columns in `stored`.
    positions: Vec<usize>,
}

impl DatedColumns {
    fn new(rows: &ViewRows, columns: &[usize]) -> Result<Self> {
        let shown = ShownColumns::new(&rows.view, columns, rows.visibility.corrections.clone())?;
        let mut narrow = ViewDefinition::clone(&rows.view);
        narrow.features.retain(|feature| shown.stored.column_with_name(feature.column.as_str()).is_some());
        let schema = ViewSchema::of(&narrow);
        let stored = schema.stored(true);
        let mut positions = Vec::with_capacity(columns.len());
        for field in shown.stored.fields() {
            positions.push(stored.index_of(field.name())?);
        }
        Ok(Self { shown, schema, stored, positions })
    }

    fn show(&self, batch: &RecordBatch, late: &LateChanges) -> Result<RecordBatch> {
        let mut dated = batch.columns().to_vec();
        if let Some(created) = self.schema.created_time() {
            let known: TimestampMicrosecondArray = ranks_of(batch, &self.schema)
                .iter()
                .map(|rank| late.time_in_table(rank).map(|time| time.0))
                .collect();
            dated[created] = Arc::new(known.with_timezone("UTC"));
        }
        self.shown.show(&RecordBatch::try_new(batch.schema(), dated)?.project(&self.positions)?)
    }
}

impl ViewRows {
    /// Leaves out the rows up to a commit time. They still tell [`Self::has_late_change_among`] which later ones are corrections.
    #[must_use]
    pub fn committed_after(self, after: TimestampUs) -> Self {
        Self { after, ..self }
    }

    /// For the rows of one commit, says whether one of those with some ordinals is a late change. Blocks.
    ///
    /// # Errors
    /// A segment is damaged.
    pub fn has_late_change_among(&self, is_chosen: &dyn Fn(u64) -> bool) -> Result<bool> {
        for step in self.steps(0..limits::BUCKETS, None) {
            let late = self.late_changes_in(&step)?;
            if late
                .ranks()
                .any(|rank| rank.commit_time > self.after && is_chosen(rank.ordinal.unsigned_abs()))
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns commit times as they are stored, and not as times of day.
    #[must_use]
    pub fn with_stored_commit_times(mut self) -> Self {
        self.visibility.corrections = lineate_types::ClockCorrections::default();
        self
    }

    /// Like [`Self::read`], but late changes and live rows have the created time from which they count. So an export that is loaded into
    /// another view gives its labels the same values.
    ///
    /// # Errors
    /// Those of [`Self::read`].
    pub fn read_dated(
        &self,
        buckets: Range<u16>,
        columns: &[usize],
        take: &mut dyn FnMut(RecordBatch) -> Result<()>,
    ) -> Result<()> {
        let schema = ViewSchema::of(&self.view);
        let (has_late_changes, can_be_live) =
            (self.visibility.late_change_rule().is_some(), self.view.can_be_live());
        let is_dated = (has_late_changes || can_be_live) && holds_rows_of(&self.view).is_none();
        let (Some(created), true) = (schema.created_time(), is_dated) else {
            return self.read(buckets, columns, None, take);
        };
        let shown = ShownColumns::new(&self.view, columns, self.visibility.corrections.clone())?;
        let stored = schema.stored(true);
        for step in self.steps(buckets, None) {
            let late = has_late_changes.then(|| self.late_changes_in(&step)).transpose()?;
            self.read_stored(step, &stored, None, |batch| {
                let mut dated = batch.columns().to_vec();
                dated[created] = match &late {
                    Some(late) => date_late_changes(late, batch, &schema, batch.column(created)),
                    None => self.with_arrivals(batch, &schema),
                };
                take(shown.show(&RecordBatch::try_new(batch.schema(), dated)?.project(columns)?)?)
            })?;
        }
        Ok(())
    }

    /// Whether a Delta or SQL table of a view can have other created times than the stored ones.
    pub fn are_dated_in_tables(view: &ViewDefinition) -> bool {
        has_late_changes(view, view.revision) && holds_rows_of(view).is_none()
    }

    /// Whether a row may have been pushed, or come from a source, under a delay. Reads no run.
    pub fn may_have_late_changes(&self) -> bool {
        let Some(rule) = self.visibility.late_change_rule() else { return false };
        !self.in_memory.is_empty()
            || self.segments.iter().any(|segment| {
                let commits = segment.info().commit_times();
                commits.is_none_or(|times| times.min != times.max || !rule.repairs.contains(&times.min))
            })
    }

    /// Like [`Self::read_dated`], for a Delta or SQL table. `whole` has the rows of all commits, which tell the corrections.
    ///
    /// # Errors
    /// Those of [`Self::read`].
    pub fn read_for_table(
        &self,
        whole: &Self,
        buckets: Range<u16>,
        columns: &[usize],
        mut limit: Option<usize>,
        take: &mut dyn FnMut(RecordBatch) -> Result<()>,
    ) -> Result<()> {
        let columns = DatedColumns::new(self, columns)?;
        // Listed keys are read at once, whatever their buckets.
        let steps: Vec<Range<u16>> =
            if self.keys.is_some() { vec![buckets] } else { whole.steps(buckets, limit).collect() };
        for step in steps {
            if limit == Some(0) {
                break;
            }
            let late = whole.late_changes_in(&step)?;
            let mut taken: usize = 0;
            self.read_stored(step, &columns.stored, limit, |batch| {
                taken += batch.num_rows();
                take(columns.show(batch, &late)?)
            })?;
            limit = limit.map(|rows| rows.saturating_sub(taken));
        }
        Ok(())
    }

    /// Takes a step of [`Self::mark_current`]. Reads the runs that may have late changes as [`Self::read_for_table`] does, and removes their
    /// marks. The rows that stay marked have the right times as they are stored.
    ///
    /// # Errors
    /// Those of [`Self::read`].
    pub fn read_marked_late_changes(
        &self,
        buckets: &Range<u16>,
        step: &mut [MarkedRows],
        columns: &[usize],
        batch_rows: usize,
        take: &mut dyn FnMut(RecordBatch) -> Result<()>,
    ) -> Result<()> {
        let late = self.late_changes_in(buckets)?;
        let columns = DatedColumns::new(self, columns)?;
        for (place, marked) in step.iter_mut().enumerate().filter(|(_, marked)| !marked.marks.is_empty()) {
            let commits = self.segments.get(place).and_then(|segment| segment.info().commit_times());
            if late
                .ranks()
                .any(|rank| commits.is_none_or(|times| (times.min..=times.max).contains(&rank.commit_time)))
            {
                let all = marked.split_to(usize::MAX);
                self.read_marked_stored(place, all, &columns.stored, batch_rows, |batch| {
                    take(columns.show(batch, &late)?)
                })?;
            }
        }
        Ok(())
    }

    /// Returns a checksum that changes if a write changes the time that [`Self::read_for_table`] gives an earlier row. It is `None` if all
    /// rows keep their stored times. Blocks.
    ///
    /// # Errors
    /// A segment is damaged.
    pub fn checksum_of_table_times(&self) -> Result<Option<i64>> {
        let mut is_dated = false;
        let mut checksum: i64 = 0;
        for step in self.steps(0..limits::BUCKETS, None) {
            let late = self.late_changes_in(&step)?;
            for rank in late.ranks() {
                let Some((stored, known)) = rank.created_time.zip(late.time_in_table(rank)) else { continue };
                is_dated |= stored < known;
                // A correction adds nothing while it has the time of its commit.
                let committed = self.visibility.corrections.time_of(rank.commit_time);
                checksum = checksum.wrapping_add(stored.max(committed).0.wrapping_sub(known.0));
            }
        }
        Ok(is_dated.then_some(checksum))
    }

    /// The created times of stored rows, with the time of the commit for each empty one.
    fn with_arrivals(&self, rows: &RecordBatch, schema: &ViewSchema) -> ArrayRef {
        let clock = &self.visibility.corrections;
        let known = |rank: Rank| rank.created_time.unwrap_or_else(|| clock.time_of(rank.commit_time)).0;
        let times =
            TimestampMicrosecondArray::from_iter_values(ranks_of(rows, schema).into_iter().map(known));
        Arc::new(times.with_timezone("UTC"))
    }

    fn late_changes_in(&self, buckets: &Range<u16>) -> Result<LateChanges> {
        let runs = self.runs_in(buckets);
        let runs: Vec<&dyn RowSource> = runs.iter().map(AsRef::as_ref).collect();
        let stored = ViewSchema::of(&self.view).stored(true);
        let keys = self.keys.as_ref().map_or(ScannedKeys::Buckets(buckets.clone()), ScannedKeys::Listed);
        let scan = Scan { runs: &runs, keys, schema: &stored, first_rows: usize::MAX };
        Ok(scan.find_late_changes(&self.visibility)?.late_changes)
    }
}

/// Takes stored rows with their ranks, and created times for their copies. Raises those of the late changes.
pub fn date_late_changes(
    late: &LateChanges,
    rows: &RecordBatch,
    schema: &ViewSchema,
    created: &ArrayRef,
) -> ArrayRef {
    let both = created.as_primitive::<TimestampMicrosecondType>().iter().zip(ranks_of(rows, schema));
    let times: TimestampMicrosecondArray =
        both.map(|(created, rank)| created.max(late.time_of_copy(&rank).map(|time| time.0))).collect();
    Arc::new(times.with_timezone("UTC"))
}
