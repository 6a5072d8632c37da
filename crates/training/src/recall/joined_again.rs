//! Compares aggregates, views with keys from features, and on-demand features. No single row decides their values, so the labels are joined
//! again, with and without the late rows.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arrow::{
    array::{Array, RecordBatch, UInt32Array, make_comparator},
    compute::{SortOptions, concat_batches, take_record_batch},
};
use lineate_node::{Node, ServicePlan, ViewPlan};
use lineate_state::meta::DatasetState;
use lineate_types::{MatchMode, TimestampUs, Withdrawals, WithdrawnSpan};

use super::{late_rows::outside_of, stored_values::StoredValues};
use crate::{
    Result,
    join::{Copies, KeySets, LabelJoin, labels_at_once, visibility_in, withdrawn},
    spine::{StoredSpine, Window},
};

/// A row and a column.
pub(super) type Cell = (usize, usize);

/// The joins of one training set.
pub(super) struct JoinedAgain {
    /// With all views.
    service: Arc<ServicePlan>,
    /// The views to compare.
    pub(super) views: Vec<ViewPlan>,
    /// With the rows of all views up to the last late one.
    after: LabelJoin,
    /// The same without the late rows.
    before: LabelJoin,
    /// At the snapshot, without and with only the late rows. These can repeat what other rows since the snapshot have changed. `None` if no
    /// other rows matter.
    alone: Option<(LabelJoin, LabelJoin)>,
}

/// How the labels of a training set were joined: with its service, or with a target.
pub(super) struct Joining<'a> {
    pub(super) time_column: &'a str,
    pub(super) mode: Option<MatchMode>,
    pub(super) copies: &'a Copies,
}

impl JoinedAgain {
    /// Opens the rows of a service. The late rows are those that the corrected views got or lost in a period.
    ///
    /// # Errors
    /// A segment is missing or damaged.
    pub(super) async fn open(
        node: &Node,
        dataset: &DatasetState,
        service: Arc<ServicePlan>,
        views: Vec<ViewPlan>,
        joining: Joining<'_>,
        is_corrected: impl Fn(&ViewPlan) -> bool,
        (from, up_to): (TimestampUs, TimestampUs),
    ) -> Result<Self> {
        let (draft, Joining { time_column, mode, copies }) = (&dataset.draft, joining);
        let corrections = node.time().clock_corrections().recorded_by(dataset.created);
        let join =
            LabelJoin::open_with(node, service.clone(), time_column, up_to, &Arc::default(), copies).await?;
        let withdrawn: BTreeMap<_, _> =
            service.views.iter().map(|plan| (plan.alias.clone(), withdrawn(node, plan))).collect();
        // `rows` gets whether a view is corrected, and its withdrawals. It returns a snapshot, and the rows to leave out of it.
        let seeing = |rows: &dyn Fn(bool, Withdrawals) -> (TimestampUs, Withdrawals)| {
            join.seeing(|plan| {
                let all = withdrawn.get(&plan.alias).cloned().unwrap_or_default();
                let (snapshot, withdrawals) = rows(is_corrected(plan), all);
                visibility_in(plan, mode, snapshot, &corrections, withdrawals)
            })
        };
        let after = seeing(&|_, all| (up_to, all))?;
        let before = seeing(&|is_late, all| {
            if is_late { (from, outside_of(&all, (from, up_to))) } else { (up_to, all) }
        })?;
        let pinned = seeing(&|_, all| (draft.snapshot, all.until(draft.snapshot)))?;
        let only_late = seeing(&|is_late, all| match is_late {
            true => (up_to, since_snapshot(&all, draft.snapshot, (from, up_to))),
            false => (draft.snapshot, all.until(draft.snapshot)),
        })?;
        let others_matter = draft.snapshot < from || views.iter().any(|view| !view.key_features.is_empty());
        Ok(Self { service, views, after, before, alone: others_matter.then_some((pinned, only_late)) })
    }

    /// Reads the columns of a window that the joins need.
    ///
    /// # Errors
    /// The spine is damaged.
    pub(super) fn labels(&self, spine: &StoredSpine, window: &Window, time: &str) -> Result<RecordBatch> {
        let mut columns = KeySets::of(&self.service).columns(spine.schema(), time);
        for (name, _) in self.service.request_columns() {
            columns.push(spine.schema().index_of(name.as_str())?);
        }
        columns.sort_unstable();
        columns.dedup();
        let labels = spine.read(window, &columns)?.collect::<Result<Vec<RecordBatch>>>()?;
        Ok(concat_batches(&Arc::new(spine.schema().project(&columns)?), &labels)?)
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
        for (view, stored) in self.views.iter().zip(stored).filter(|(view, _)| !view.columns.is_empty()) {
            self.join(&self.after, labels, &view.columns, |first, after| {
                let cells = self.late_cells(&labels.slice(first, after.num_rows()), &view.columns, after)?;
                for (row, feature) in cells {
                    if stored.differs(first + row, feature, &after.column(feature).slice(row, 1))? {
                        changed(first + row, *view.columns.get(feature).expect("invariant: it was wanted"));
                    }
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Returns the on-demand values of a window, by label and position in the output, whose hidden inputs the late rows change. The
    /// training set does not have these inputs.
    ///
    /// # Errors
    /// A segment is damaged.
    pub(super) fn with_late_inputs(&self, labels: &RecordBatch) -> Result<BTreeSet<Cell>> {
        let hidden = self.views.iter().flat_map(|view| &view.hidden).copied();
        let used: Vec<usize> =
            hidden.filter(|feature| self.service.computed_from(*feature).next().is_some()).collect();
        let mut cells = BTreeSet::new();
        if used.is_empty() {
            return Ok(cells);
        }
        self.join(&self.after, labels, &used, |first, after| {
            for (row, input) in self.late_cells(&labels.slice(first, after.num_rows()), &used, after)? {
                let feature = *used.get(input).expect("invariant: it was wanted");
                cells.extend(self.service.computed_from(feature).map(|column| (first + row, column)));
            }
            Ok(())
        })?;
        Ok(cells)
    }

    /// Computes some on-demand values of a window, given by label and position in the output. Calls `changed` with both for each that
    /// differs from the training set. `stored` has all on-demand features.
    ///
    /// # Errors
    /// A segment or a file of the training set is damaged.
    pub(super) fn compare_on_demand(
        &self,
        labels: &RecordBatch,
        cells: &BTreeSet<Cell>,
        stored: &mut StoredValues<'_>,
        mut changed: impl FnMut(usize, usize),
    ) -> Result<()> {
        let mut rows: Vec<usize> = cells.iter().map(|(label, _)| *label).collect();
        rows.dedup();
        let chosen =
            take_record_batch(labels, &UInt32Array::from_iter_values(rows.iter().map(|row| *row as u32)))?;
        let columns: Vec<usize> =
            (self.service.stored_features()..self.service.output.fields().len()).collect();
        self.join(&self.after, &chosen, &columns, |first, values| {
            for (row, label) in rows.iter().skip(first).take(values.num_rows()).enumerate() {
                for (feature, column) in columns.iter().enumerate() {
                    if cells.contains(&(*label, *column))
                        && stored.differs(*label, feature, &values.column(feature).slice(row, 1))?
                    {
                        changed(*label, *column);
                    }
                }
            }
            Ok(())
        })
    }

    /// The cells of some columns that the late rows change. `after` has their values with all rows.
    fn late_cells(
        &self,
        labels: &RecordBatch,
        columns: &[usize],
        after: &RecordBatch,
    ) -> Result<BTreeSet<Cell>> {
        let mut cells = self.differences(&self.before, labels, columns, after)?;
        if let Some((pinned, only_late)) = &self.alone {
            self.join(only_late, labels, columns, |start, values| {
                let found =
                    self.differences(pinned, &labels.slice(start, values.num_rows()), columns, values)?;
                cells.extend(found.into_iter().map(|(row, feature)| (start + row, feature)));
                Ok(())
            })?;
        }
        Ok(cells)
    }

    /// The cells in which a join differs from `values`.
    fn differences(
        &self,
        join: &LabelJoin,
        labels: &RecordBatch,
        columns: &[usize],
        values: &RecordBatch,
    ) -> Result<BTreeSet<Cell>> {
        let mut found = BTreeSet::new();
        self.join(join, labels, columns, |first, joined| {
            for (column, (left, right)) in joined.columns().iter().zip(values.columns()).enumerate() {
                let order = make_comparator(left, right, SortOptions::default())?;
                let rows = (0..left.len()).filter(|row| order(*row, first + *row).is_ne());
                found.extend(rows.map(|row| (first + row, column)));
            }
            Ok(())
        })?;
        Ok(found)
    }

    /// Calls `take` with each batch of some columns of the output, and the number of labels before it. Each join chooses its own batches.
    fn join(
        &self,
        join: &LabelJoin,
        labels: &RecordBatch,
        columns: &[usize],
        mut take: impl FnMut(usize, &RecordBatch) -> Result<()>,
    ) -> Result<()> {
        let wanted: Vec<usize> = columns.iter().map(|column| labels.num_columns() + column).collect();
        let mut first = 0;
        while first < labels.num_rows() {
            let part = labels.slice(first, labels_at_once(&self.service).min(labels.num_rows() - first));
            join.join_converted(&part, &wanted, &mut |values| {
                take(first, &values)?;
                first += values.num_rows();
                Ok(())
            })?;
        }
        Ok(())
    }
}

/// The rows to leave out, so that only the changes of a period are added to a snapshot. Late rows that were withdrawn later stay out.
fn since_snapshot(
    all: &Withdrawals,
    snapshot: TimestampUs,
    (from, up_to): (TimestampUs, TimestampUs),
) -> Withdrawals {
    let counts = |span: &WithdrawnSpan| {
        span.at <= snapshot || from < span.last || (from < span.at && span.at <= up_to)
    };
    let kept = Withdrawals::default().with(all.spans().iter().copied().filter(counts));
    // Withdrawn from before their commit, so that no mode sees them.
    kept.with(kept.rest_of(WithdrawnSpan { first: TimestampUs(snapshot.0 + 1), last: from, at: snapshot }))
}
