//! Reads the rows that the plan of an erasure counts in a view.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, AsArray, BooleanArray, RecordBatch, TimestampMicrosecondArray},
    datatypes::{DataType, Field, Schema, TimestampMicrosecondType},
};
use lineate_replica::{Replica, read::history_schema};
use lineate_segment::{run::RowSource, schema::ViewSchema};
use lineate_types::{ClockCorrections, TimestampUs, ViewDefinition, Withdrawals};

use super::rows_of_keys::{SearchScope, search};
use crate::{
    Result,
    api::{CountedRows, EntityKeys},
};

/// The column that says whether a row was withdrawn.
const WITHDRAWN_COLUMN: &str = "__withdrawn";
/// About how much is read at a time.
const BATCH_BYTES: usize = 4 * 1024 * 1024;
/// The most rows that are read at a time. Those of one key can be much larger than the average of their run.
const BATCH_ROWS: usize = 256;

/// The rows of some entity keys in a view. They stay readable, whatever happens to their segments.
pub struct LocatedInView {
    /// The newest version with these rows.
    pub view: Arc<ViewDefinition>,
    /// The runs that have some, each with their numbers.
    runs: Vec<(Arc<dyn RowSource>, Vec<u32>)>,
    withdrawals: Withdrawals,
    corrections: ClockCorrections,
}

impl LocatedInView {
    /// Searches all views. Blocks.
    ///
    /// # Errors
    /// A segment is damaged.
    pub(crate) fn all(replica: &Replica, keys: &EntityKeys) -> Result<(CountedRows, Vec<Self>)> {
        let mut views: Vec<Self> = Vec::new();
        let counted = search(replica, keys, SearchScope::OwnRows, |view, run, found| {
            let numbers = found.numbers(run.as_ref())?;
            if let Some(last) = views.last_mut().filter(|last| last.view.id == view.id) {
                last.runs.push((run, numbers));
                return Ok(());
            }
            let withdrawals = replica.meta().withdrawn(view.recorded_history());
            let corrections = replica.commands.clock_corrections();
            views.push(Self { view: view.clone(), runs: vec![(run, numbers)], withdrawals, corrections });
            Ok(())
        })?;
        Ok((counted, views))
    }

    /// Reads the rows, with the columns of [`history_schema`] and then `__withdrawn`. Blocks.
    ///
    /// # Errors
    /// A segment is damaged, or `take` fails.
    pub fn read(&self, take: &mut dyn FnMut(RecordBatch) -> Result<()>) -> Result<()> {
        // Both begin with the same columns. The last shown one is the commit time.
        let (stored, shown) = (ViewSchema::of(&self.view).stored(true), history_schema(&self.view));
        let commit_time = shown.fields().len() - 1;
        let mark = Arc::new(Field::new(WITHDRAWN_COLUMN, DataType::Boolean, false));
        let schema = Arc::new(Schema::new(shown.fields().iter().cloned().chain([mark]).collect::<Vec<_>>()));
        for (run, numbers) in &self.runs {
            let at_once = (BATCH_BYTES / run.row_bytes(&stored).max(1)).clamp(1, BATCH_ROWS);
            for part in numbers.chunks(at_once) {
                let rows = run.gather(part, &stored)?;
                let committed = rows.column(commit_time).as_primitive::<TimestampMicrosecondType>().values();
                let times = committed.iter().map(|time| self.corrections.time_of(TimestampUs(*time)).0);
                let marks: Vec<bool> =
                    committed.iter().map(|time| self.withdrawals.has(TimestampUs(*time))).collect();
                let mut columns: Vec<ArrayRef> = rows.columns().iter().take(commit_time).cloned().collect();
                columns
                    .push(Arc::new(TimestampMicrosecondArray::from_iter_values(times).with_timezone("UTC")));
                columns.push(Arc::new(BooleanArray::from(marks)));
                take(RecordBatch::try_new(schema.clone(), columns)?)?;
            }
        }
        Ok(())
    }
}
