//! Compares aggregates, and views with keys from features. No single row decides their values, so the labels are joined again, with and
//! without the late rows.

use std::{collections::BTreeMap, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, RecordBatch, make_comparator},
    compute::SortOptions,
};
use lineate_node::{Node, ServicePlan, ViewPlan};
use lineate_segment::logical_hash::ColumnHasher;
use lineate_state::meta::DatasetState;
use lineate_types::TimestampUs;

use super::stored_values::StoredValues;
use crate::{
    Result,
    join::{LabelJoin, labels_at_once, visibility_in, withdrawn},
};

/// The joins of one training set.
pub(super) struct JoinedAgain {
    /// With all views.
    pub(super) service: Arc<ServicePlan>,
    /// The views to compare.
    pub(super) views: Vec<ViewPlan>,
    before: LabelJoin,
    after: LabelJoin,
}

impl JoinedAgain {
    /// Opens the rows of a service. The late rows are those that the corrected views got in a period.
    ///
    /// # Errors
    /// A segment is missing or damaged.
    pub(super) async fn open(
        node: &Node,
        dataset: &DatasetState,
        service: Arc<ServicePlan>,
        views: Vec<ViewPlan>,
        is_corrected: impl Fn(&ViewPlan) -> bool,
        (before, up_to): (TimestampUs, TimestampUs),
    ) -> Result<Self> {
        let draft = &dataset.draft;
        let corrections = node.time().clock_corrections().recorded_by(dataset.created);
        let join =
            LabelJoin::open(node, service.clone(), &draft.spine.time_column, up_to, &Arc::default()).await?;
        let withdrawn: BTreeMap<_, _> =
            service.views.iter().map(|plan| (plan.alias.clone(), withdrawn(node, plan))).collect();
        let until = |time: TimestampUs| {
            join.seeing(|plan| {
                let withdrawals = withdrawn.get(&plan.alias).cloned().unwrap_or_default();
                let snapshot = if is_corrected(plan) { time } else { draft.snapshot };
                visibility_in(plan, draft.mode, snapshot, &corrections, withdrawals)
            })
        };
        Ok(Self { before: until(before)?, after: until(up_to)?, service, views })
    }

    /// Calls `changed` with each label of a window and each position in the output where the late rows change the value, to another one
    /// than the training set has. `stored` has the values of each of [`Self::views`].
    ///
    /// # Errors
    /// A segment or a file of the training set is damaged.
    pub(super) fn compare(
        &self,
        labels: &RecordBatch,
        stored: &mut [StoredValues<'_>],
        mut changed: impl FnMut(usize, usize),
    ) -> Result<()> {
        let at_once = labels_at_once(&self.service);
        for (view, stored) in self.views.iter().zip(stored) {
            let wanted: Vec<usize> =
                view.columns.iter().map(|column| labels.num_columns() + column).collect();
            let mut first = 0;
            while first < labels.num_rows() {
                let part = labels.slice(first, at_once.min(labels.num_rows() - first));
                // Each join chooses the sizes of its batches.
                self.after.join_converted(&part, &wanted, &mut |after| {
                    let (part, mut done) = (labels.slice(first, after.num_rows()), 0);
                    self.before.join_converted(&part, &wanted, &mut |before| {
                        let after = after.slice(done, before.num_rows());
                        done += before.num_rows();
                        for (row, feature) in differences(before.columns(), after.columns())? {
                            let mut hasher = ColumnHasher::new(view.features.field(feature))?;
                            hasher.update(&after.column(feature).slice(row, 1))?;
                            if hasher.finish() != stored.value(first + row, feature)? {
                                changed(
                                    first + row,
                                    *view.columns.get(feature).expect("invariant: it was wanted"),
                                );
                            }
                        }
                        first += before.num_rows();
                        Ok(())
                    })
                })?;
            }
        }
        Ok(())
    }
}

/// Returns the rows and columns in which two batches differ, in ascending order.
fn differences(before: &[ArrayRef], after: &[ArrayRef]) -> Result<Vec<(usize, usize)>> {
    let mut found = Vec::new();
    for (column, (before, after)) in before.iter().zip(after).enumerate() {
        let order = make_comparator(before, after, SortOptions::default())?;
        found.extend((0..before.len()).filter(|row| order(*row, *row).is_ne()).map(|row| (row, column)));
    }
    found.sort_unstable();
    Ok(found)
}
