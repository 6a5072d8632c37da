//! Lets rows that leave their history state the time from which they count. Elsewhere, nothing tells that they were pushed.

use std::{ops::Range, sync::Arc};

use arrow::{
    array::{ArrayRef, AsArray, RecordBatch, TimestampMicrosecondArray},
    datatypes::{Field, Schema, SchemaRef, TimestampMicrosecondType},
};
use lineate_segment::{
    late_changes::LateChanges,
    merge::{Scan, ScannedKeys},
    run::RowSource,
    schema::{ViewSchema, timestamp_type},
    versions::has_late_changes,
};
use lineate_state::catalog::watches::holds_rows_of;
use lineate_types::{TimestampUs, ViewDefinition, limits};

use super::ViewRows;
use crate::{
    Result,
    read::{
        history::{ShownColumns, ranked_history_schema},
        pending::ranks_of,
    },
};

/// The column of a Delta table with the stored created time, by which the versions of a row are ordered.
const RANK_TIME_COLUMN: &str = "__rank_time";

impl ViewRows {
    /// Like [`Self::read`], but late changes have the created time from which they count. Internal.
    ///
    /// # Errors
    /// Those of [`Self::read`].
    #[doc(hidden)]
    pub fn read_dated(
        &self,
        buckets: Range<u16>,
        columns: &[usize],
        take: &mut dyn FnMut(RecordBatch) -> Result<()>,
    ) -> Result<()> {
        let schema = ViewSchema::of(&self.view);
        let has_late_changes =
            self.visibility.late_change_rule().is_some() && holds_rows_of(&self.view).is_none();
        let (Some(created), true) = (schema.created_time(), has_late_changes) else {
            return self.read(buckets, columns, None, take);
        };
        let shown = ShownColumns::new(&self.view, columns, self.visibility.corrections.clone())?;
        let stored = schema.stored(true);
        for step in self.steps(buckets, None) {
            let late = self.late_changes_in(&step)?;
            self.read_stored(step, &stored, None, |batch| {
                let mut dated = batch.columns().to_vec();
                dated[created] = date_late_changes(&late, batch, &schema, batch.column(created));
                take(shown.show(&RecordBatch::try_new(batch.schema(), dated)?.project(columns)?)?)
            })?;
        }
        Ok(())
    }

    /// The columns of [`Self::read_for_table`], or `None` if the view cannot have late changes. Internal.
    #[doc(hidden)]
    pub fn dated_table_schema(view: &ViewDefinition) -> Option<SchemaRef> {
        if !has_late_changes(view, view.revision) || holds_rows_of(view).is_some() {
            return None;
        }
        let mut fields = ranked_history_schema(view).fields().to_vec();
        fields.push(Arc::new(Field::new(RANK_TIME_COLUMN, timestamp_type(), true)));
        Some(Arc::new(Schema::new(fields)))
    }

    /// Reads the rows that were committed after a time, for a table that only gets new rows. Late changes have the created time from which
    /// they count, and a further column keeps their order, so no later write changes a row. The earlier rows must be open, too. Internal.
    ///
    /// # Errors
    /// Those of [`Self::read`].
    #[doc(hidden)]
    pub fn read_for_table(
        mut self,
        after: TimestampUs,
        buckets: Range<u16>,
        take: &mut dyn FnMut(RecordBatch) -> Result<()>,
    ) -> Result<()> {
        self.after = after;
        let schema = ViewSchema::of(&self.view);
        let stored = schema.stored(true);
        let all: Vec<usize> = (0..stored.fields().len()).collect();
        let Some((table, created)) = Self::dated_table_schema(&self.view).zip(schema.created_time()) else {
            return self.read(buckets, &all, None, take);
        };
        let clock = &self.visibility.corrections;
        let shown = ShownColumns::new(&self.view, &all, clock.clone())?;
        for step in self.steps(buckets, None) {
            let late = self.late_changes_in(&step)?;
            self.read_stored(step, &stored, None, |batch| {
                let known: TimestampMicrosecondArray = ranks_of(batch, &schema)
                    .iter()
                    .map(|rank| {
                        let committed = late.contains(rank).then(|| clock.time_of(rank.commit_time));
                        rank.created_time.max(committed).map(|time| time.0)
                    })
                    .collect();
                let mut columns = shown.show(batch)?.columns().to_vec();
                columns.push(batch.column(created).clone());
                columns[created] = Arc::new(known.with_timezone("UTC"));
                take(RecordBatch::try_new(table.clone(), columns)?)
            })?;
        }
        Ok(())
    }

    /// Whether a row with a wanted event time counts from a later time than its stored created time. Blocks. Internal.
    ///
    /// # Errors
    /// A segment is damaged.
    #[doc(hidden)]
    pub fn has_postponed_rows(&self) -> Result<bool> {
        let clock = &self.visibility.corrections;
        let wanted = self.event_times.min..=self.event_times.max;
        for step in self.steps(0..limits::BUCKETS, None) {
            let late = self.late_changes_in(&step)?;
            let mut ranks = late.ranks().filter(|rank| wanted.contains(&rank.event_time));
            if ranks.any(|rank| rank.created_time < Some(clock.time_of(rank.commit_time))) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn late_changes_in(&self, buckets: &Range<u16>) -> Result<LateChanges> {
        let runs = self.runs_in(buckets);
        let runs: Vec<&dyn RowSource> = runs.iter().map(AsRef::as_ref).collect();
        let stored = ViewSchema::of(&self.view).stored(true);
        let keys = ScannedKeys::Buckets(buckets.clone());
        let scan = Scan { runs: &runs, keys, schema: &stored, first_rows: usize::MAX };
        Ok(scan.find_late_changes(&self.visibility)?.late_changes)
    }
}

/// Takes stored rows with their ranks, and created times for their copies. Raises those of the late changes. Internal.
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
