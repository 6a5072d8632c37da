//! The values that a training set has of one view, read from its files. They are needed if the rows that it was made from may be gone.

use arrow::array::RecordBatch;
use lineate_node::{Node, ServicePlan, ViewPlan};
use lineate_segment::logical_hash::ColumnHasher;
use lineate_state::meta::DatasetState;
use lineate_types::Hash;

use crate::{DatasetRows, Error, Result};

/// Reads the values of labels in ascending order. The files are opened for the first one.
pub(super) struct StoredValues<'a> {
    node: &'a Node,
    dataset: &'a DatasetState,
    service: &'a ServicePlan,
    view: &'a ViewPlan,
    rows: Option<DatasetRows>,
    /// The batch that was read last.
    batch: Option<RecordBatch>,
    /// The number of labels before that batch.
    batch_start: usize,
    /// The number of labels before the current window.
    window_start: usize,
}

impl<'a> StoredValues<'a> {
    /// Returns `None` if the view still has all rows that it had at the snapshot of the training set.
    pub(super) fn if_rows_are_removed(
        node: &'a Node,
        dataset: &'a DatasetState,
        service: &'a ServicePlan,
        view: &'a ViewPlan,
    ) -> Option<Self> {
        let removal = node.rows().read().history(view.view.history)?.removal?;
        (removal.at > dataset.draft.snapshot).then(|| Self::new(node, dataset, service, view))
    }

    pub(super) const fn new(
        node: &'a Node,
        dataset: &'a DatasetState,
        service: &'a ServicePlan,
        view: &'a ViewPlan,
    ) -> Self {
        Self { node, dataset, service, view, rows: None, batch: None, batch_start: 0, window_start: 0 }
    }

    /// Continues with the next window, after one with so many labels.
    pub(super) const fn end_window(&mut self, labels: usize) {
        self.window_start += labels;
    }

    /// Returns the hash of a value. `label` is a position in the window, and `feature` one among the features of the view.
    ///
    /// # Errors
    /// A file of the training set is missing or damaged.
    pub(super) fn value(&mut self, label: usize, feature: usize) -> Result<Hash> {
        let row = self.window_start + label;
        loop {
            if let Some(batch) = &self.batch {
                if row < self.batch_start + batch.num_rows() {
                    let mut hasher = ColumnHasher::new(self.view.features.field(feature))?;
                    hasher.update(&batch.column(feature).slice(row - self.batch_start, 1))?;
                    return Ok(hasher.finish());
                }
                self.batch_start += batch.num_rows();
            }
            self.batch = Some(self.next_batch()?);
        }
    }

    fn next_batch(&mut self) -> Result<RecordBatch> {
        let rows = match self.rows.take() {
            Some(rows) => rows,
            None => self.open()?,
        };
        let batch = self.rows.insert(rows).next();
        batch
            .ok_or_else(|| Error::Output(format!("{} has fewer rows than labels", self.dataset.draft.name)))?
    }

    fn open(&self) -> Result<DatasetRows> {
        let rows = DatasetRows::new(self.node, self.dataset)?;
        let in_files = |column: &usize| rows.schema().index_of(self.service.output.field(*column).name());
        let columns = self.view.columns.iter().map(in_files).collect::<std::result::Result<Vec<usize>, _>>();
        rows.select(columns.map_err(|cause| Error::Output(cause.to_string()))?)
    }
}
