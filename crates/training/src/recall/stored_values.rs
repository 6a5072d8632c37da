//! The values that a training set has in some columns, read from its files. They are needed if the rows that it was made from may be gone.

use arrow::{
    array::{ArrayRef, RecordBatch},
    datatypes::Fields,
};
use lineate_node::{Node, ServicePlan, ViewPlan};
use lineate_segment::logical_hash::ColumnHasher;
use lineate_state::meta::DatasetState;
use lineate_types::Hash;

use crate::{DatasetRows, Error, Result, join::withdrawn};

/// Reads the values of labels in ascending order. The files are opened for the first one.
pub(super) struct StoredValues<'a> {
    node: &'a Node,
    dataset: &'a DatasetState,
    service: &'a ServicePlan,
    /// The features, as their values are hashed.
    features: Fields,
    /// Their positions in the output of the service.
    columns: Vec<usize>,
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
        let snapshot = dataset.draft.snapshot;
        let is_withdrawn = withdrawn(node, view).spans().iter().any(|span| span.at > snapshot);
        let rows = node.rows().read();
        let removal = rows.history(view.view.history).and_then(|history| history.removal);
        let mut erasures = (0..=rows.erasures().begun()).filter_map(|number| rows.erasures().get(number));
        let is_erased = erasures.any(|erasure| erasure.rows_gone.is_none_or(|gone| gone > snapshot));
        (is_withdrawn || is_erased || removal.is_some_and(|removal| removal.at > snapshot))
            .then(|| Self::of_view(node, dataset, service, view))
    }

    pub(super) fn of_view(
        node: &'a Node,
        dataset: &'a DatasetState,
        service: &'a ServicePlan,
        view: &ViewPlan,
    ) -> Self {
        let features: Fields = match view.pooling {
            None => view.features.fields().clone(),
            Some(_) => view.columns.iter().filter_map(|column| service.field(*column)).cloned().collect(),
        };
        Self::new(node, dataset, service, features, view.columns.clone())
    }

    pub(super) fn on_demand(node: &'a Node, dataset: &'a DatasetState, service: &'a ServicePlan) -> Self {
        let (first, all) = (service.stored_features(), service.output.fields());
        Self::new(
            node,
            dataset,
            service,
            all.iter().skip(first).cloned().collect(),
            (first..all.len()).collect(),
        )
    }

    fn new(
        node: &'a Node,
        dataset: &'a DatasetState,
        service: &'a ServicePlan,
        features: Fields,
        columns: Vec<usize>,
    ) -> Self {
        Self {
            node,
            dataset,
            service,
            features,
            columns,
            rows: None,
            batch: None,
            batch_start: 0,
            window_start: 0,
        }
    }

    /// Continues with the next window, after one with so many labels.
    pub(super) const fn end_window(&mut self, labels: usize) {
        self.window_start += labels;
    }

    /// Returns the hash of a value. `label` is a position in the window, and `feature` one among the features.
    ///
    /// # Errors
    /// A file of the training set is missing or damaged.
    pub(super) fn value(&mut self, label: usize, feature: usize) -> Result<Hash> {
        let row = self.window_start + label;
        loop {
            if let Some(batch) = &self.batch {
                if row < self.batch_start + batch.num_rows() {
                    return self.hash(feature, &batch.column(feature).slice(row - self.batch_start, 1));
                }
                self.batch_start += batch.num_rows();
            }
            self.batch = Some(self.next_batch()?);
        }
    }

    /// Whether a value differs from the only one of an array.
    ///
    /// # Errors
    /// Those of [`Self::value`].
    pub(super) fn differs(&mut self, label: usize, feature: usize, other: &ArrayRef) -> Result<bool> {
        Ok(self.value(label, feature)? != self.hash(feature, other)?)
    }

    fn hash(&self, feature: usize, value: &ArrayRef) -> Result<Hash> {
        let mut hasher =
            ColumnHasher::new(self.features.get(feature).expect("invariant: each column has a feature"))?;
        hasher.update(value)?;
        Ok(hasher.finish())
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
        let columns = self.columns.iter().map(in_files).collect::<std::result::Result<Vec<usize>, _>>();
        rows.select(columns.map_err(|cause| Error::Output(cause.to_string()))?)
    }
}
