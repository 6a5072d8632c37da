//! Lets rows that leave their history state the time from which they count. Elsewhere, nothing tells that they were pushed.

use std::{ops::Range, sync::Arc};

use arrow::{
    array::{ArrayRef, AsArray, RecordBatch, TimestampMicrosecondArray},
    datatypes::TimestampMicrosecondType,
};
use lineate_segment::{
    late_changes::LateChanges,
    merge::{Scan, ScannedKeys},
    run::RowSource,
    schema::ViewSchema,
};
use lineate_state::catalog::watches::holds_rows_of;

use super::ViewRows;
use crate::{
    Result,
    read::{history::ShownColumns, pending::ranks_of},
};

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
            let runs = self.runs_in(&step);
            let runs: Vec<&dyn RowSource> = runs.iter().map(AsRef::as_ref).collect();
            let scan = Scan {
                runs: &runs,
                keys: ScannedKeys::Buckets(step.clone()),
                schema: &stored,
                first_rows: usize::MAX,
            };
            let late = scan.find_late_changes(&self.visibility)?.late_changes;
            self.read_stored(step, &stored, None, |batch| {
                let mut dated = batch.columns().to_vec();
                dated[created] = date_late_changes(&late, batch, &schema, batch.column(created));
                take(shown.show(&RecordBatch::try_new(batch.schema(), dated)?.project(columns)?)?)
            })?;
        }
        Ok(())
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
