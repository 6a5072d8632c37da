//! Finds the leaks of a training set: values that its labels could not have had at their times (`docs/reference/leaks.md`).
//!
//! The join trusts every time that a row states. The six `rules` look at what it does not see: the columns that were not selected, earlier
//! versions, commit times, and the same join a little earlier. [`find_leaks`] runs all of them. Those that need no label also make the
//! `warning` of a new training set.
//!
//! Invariants:
//! - nothing is written, and a finding refuses nothing;
//! - memory is bounded by samples: of the labels (`labels`), and of the rows of one view at a time (`row_sample`);
//! - of a view of another project, only shared features are read or named (`read_view`);
//! - what a rule cannot decide is in [`LeakReport::not_checked`].

mod accepted;
mod event_times;
mod labels;
mod read_view;
mod report;
mod row_sample;
mod rules;
mod strength;
mod warning;

use std::{slice, sync::Arc};

use arrow::array::RecordBatch;
use lineate_ledger::graph::grouped;
use lineate_node::{Cancellation, Node, api::OnProgress};
use lineate_state::meta::DatasetState;
use lineate_types::{Action, DurationUs, MatchMode, Phrase, VersionedName, phrase};

use self::{
    accepted::Acceptances,
    labels::{SampledLabels, StoredLabels},
    read_view::ReadView,
    row_sample::{RowSample, SampleSize, ViewProbes},
    rules::{later_time, missing_refresh, open_period, restated, shared_split, tells_label},
};
use crate::{
    Error, Result,
    create::histories,
    join::{LabelJoin, SortedLabels, sort_at_snapshot, times_of},
    verify::{check_contract, lost_rows},
    worker::Worker,
};

pub use report::{Certainty, Leak, LeakFinding, LeakReport};
pub(crate) use warning::{NewLabels, leak_warning};

const HOUR: DurationUs = DurationUs(3_600_000_000);
const DAY: DurationUs = DurationUs(24 * HOUR.0);

/// What no rule can see. Every report ends with these.
const INVISIBLE: [&str; 5] = [
    "values that changed before their first load, unless their row has a later time",
    "delays that are too short, totals of less than a day, and labels that are dated over a week too late",
    "totals of quarters or of several zones, and numbers that tell the label as codes, in no order",
    "leaks that are spread over several features, or that are weak",
    "all later steps, such as scaling, choosing features, or a split outside the store",
];

/// Why the rules run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// For the warning of a new training set. It must be cheap, and is silent about what a caller has asked for by name.
    Warning,
    Report,
}

/// A search for leaks, with what it has found so far.
struct LeakSearch<'a> {
    worker: &'a Worker,
    purpose: Purpose,
    labels: &'a SampledLabels,
    acceptances: Acceptances,
    report: LeakReport,
}

/// Runs all rules on a training set, at its snapshot. `label` is the column that a model is to predict; without one, that is the only
/// target of the set. Any node of a cluster can do this.
///
/// # Errors
/// The labels have no such column, the rows of the training set were removed, or a file is damaged.
pub async fn find_leaks(
    node: &Node,
    dataset: DatasetState,
    label: Option<String>,
    progress: OnProgress,
) -> Result<LeakReport> {
    check_contract(&dataset)?;
    let label = label_column(&dataset, label)?;
    let title = format!("{}@v{}", dataset.draft.name, dataset.version);
    let listed = node.tasks().list_work("search for leaks", Some(dataset.draft.project.clone()), title);
    let (reader, progress) = (node.clone(), listed.following(progress));
    node.tasks().work(|cancellation| open_and_search(reader, dataset, label, progress, cancellation)).await
}

fn label_column(dataset: &DatasetState, named: Option<String>) -> Result<Option<String>> {
    let draft = &dataset.draft;
    let Some(named) = named else {
        return Ok(match draft.spine.targets() {
            [only] => Some(only.name.to_string()),
            _ => None,
        });
    };
    let columns = draft.columns.iter().take(draft.spine.columns as usize);
    let columns: Vec<&str> = columns.map(|column| column.name.as_str()).collect();
    if columns.contains(&named.as_str()) {
        return Ok(Some(named));
    }
    Err(Error::Invalid(format!(
        "the labels of {}@v{} have no column `{named}`; they have {}",
        draft.name,
        dataset.version,
        report::listed(columns)
    )))
}

async fn open_and_search(
    node: Node,
    dataset: DatasetState,
    label: Option<String>,
    progress: OnProgress,
    cancellation: Cancellation,
) -> Result<LeakReport> {
    let draft = &dataset.draft;
    let service = VersionedName { name: draft.service.clone(), version: Some(draft.service_version) };
    let shared_plan = node.definitions().service_plan(Some(&draft.project), &service)?;
    let plan = node.reads().unshared_plan(&shared_plan)?;
    let snapshot = node.reads().snapshot(Some(draft.snapshot), &histories(&plan)).await?;

    // A join at earlier times returns new answers, which a revoked share forbids.
    let may_join = node.meta().read().catalog().check_shares(&plan.service).is_ok();
    let mut join = None;
    if label.is_some() && may_join {
        let (time_column, reads) = (&draft.spine.time_column, Arc::default());
        let opened = LabelJoin::open(&node, plan.clone(), time_column, draft.snapshot, &reads).await?;
        join = Some(opened.in_mode(draft.mode));
    }

    let (mode, corrections) = (draft.mode, node.time().clock_corrections().recorded_by(dataset.created));
    let worker =
        Worker { node, plan, snapshot, mode, corrections, is_verification: false, progress, cancellation };
    tokio::task::spawn_blocking(move || search(&worker, &dataset, label, join.as_ref())).await?
}

/// Blocks.
fn search(
    worker: &Worker,
    dataset: &DatasetState,
    label: Option<String>,
    join: Option<&LabelJoin>,
) -> Result<LeakReport> {
    let stored = StoredLabels::OfDataset(dataset);
    let labels = SampledLabels::read(worker, stored, label.as_deref())?;
    let mut search = LeakSearch::new(worker, Purpose::Report, &labels);
    if dataset.draft.parts.is_some() {
        search.skip("the parts of the training set; all counts are of the sample that the store has");
    }
    if labels.sampled() < labels.total {
        search.skip(format!("the labels outside a sample of {}", grouped(labels.sampled())));
    }
    for view in &worker.plan.views {
        match lost_rows(&worker.node, dataset, &view.view) {
            Some(Error::RowsRemoved { .. } | Error::EventsErased { .. }) => search.skip(format!(
                "the rows that a retention or an erasure has taken from {} since the training set was made",
                view.alias
            )),
            Some(error) => return Err(error),
            None => {}
        }
    }
    search.check_views(stored)?;

    // The other two rules compare the labels of each key with each other.
    let keys = labels.finest_keys(&worker.plan)?;
    let of_keys = stored.sample_by_key(worker, &keys, label.as_deref())?;
    match &label {
        Some(label) => tells_label::check(&mut search, dataset, label, (&keys, &of_keys), join)?,
        None => {
            search.skip(phrase!(
                "whether a feature or the split tells the label; name its column with {label}";
                label = Action::option_label()
            ));
        }
    }
    shared_split::check_targets(&mut search, stored)?;
    shared_split::check_neighbours(&mut search, stored, label.as_deref(), &of_keys);

    let mut report = search.report;
    report.not_checked.extend(INVISIBLE.map(Phrase::from));
    Ok(LeakReport { label, ..report })
}

impl<'a> LeakSearch<'a> {
    fn new(worker: &'a Worker, purpose: Purpose, labels: &'a SampledLabels) -> Self {
        let acceptances = Acceptances::of(&worker.node.meta().read(), &worker.plan);
        Self { worker, purpose, labels, acceptances, report: LeakReport::default() }
    }

    /// Notes something that was not checked.
    fn skip(&mut self, what: impl Into<Phrase>) {
        let what: Phrase = what.into();
        if !self.report.not_checked.contains(&what) {
            self.report.not_checked.push(what);
        }
    }

    /// Runs the rules 1 to 4 on each view. Blocks.
    fn check_views(&mut self, stored: StoredLabels<'_>) -> Result<()> {
        let worker = self.worker;
        let times = times_of(slice::from_ref(&self.labels.batch), &self.labels.time_column)?;
        let Some(earliest) = times.into_iter().min() else { return Ok(()) };

        // First decide which rows are worth reading, so that the views can share the budget.
        let mut to_read = Vec::new();
        for view in ReadView::all(worker)? {
            // Mode `served` only has what was committed by the time of each label.
            if view.visibility.mode == MatchMode::Served {
                continue;
            }
            missing_refresh::check(self, &view, stored)?;
            view.not_checked().into_iter().for_each(|what| self.skip(what));
            let may_leak = self.purpose == Purpose::Report
                || later_time::applies(&view)
                || open_period::applies(&view, self.purpose)
                || restated::applies(&view, self.purpose);
            if may_leak && view.has_rows_committed_after(earliest) {
                to_read.push(view);
            }
        }
        if to_read.is_empty() {
            return Ok(());
        }

        let (probed, sorted) = self.sort_labels()?;
        if probed.num_rows() < self.labels.batch.num_rows() {
            self.skip(format!("the rows of the labels outside a sample of {}", probed.num_rows()));
        }
        let size = SampleSize::of(self.purpose, to_read.len());
        for view in &to_read {
            if self.purpose == Purpose::Report {
                worker.report("reading the rows of views", 0, self.labels.total)?;
            }
            let probes = ViewProbes::of(&sorted, view.position, probed.num_rows(), self.labels.total);
            let rows = RowSample::of_labels(worker, view, &probes, size)?;
            self.check_rows(view, &rows)?;
        }
        Ok(())
    }

    /// Returns the labels whose rows are read, and their order by the keys of each view.
    fn sort_labels(&self) -> Result<(RecordBatch, SortedLabels)> {
        /// A label with a list of keys can stand for a thousand lookups.
        const LABELS_WITH_LISTS: usize = 512;

        let has_lists = self.worker.plan.views.iter().any(|view| view.pooling.is_some());
        let labels = self.labels.thinned(if has_lists { LABELS_WITH_LISTS } else { usize::MAX })?;
        let sorted = sort_at_snapshot(self.worker, &labels, &self.labels.time_column)?;
        Ok((labels, sorted))
    }

    /// Runs the rules 1 to 3.
    fn check_rows(&mut self, view: &ReadView<'_>, rows: &RowSample<'_>) -> Result<()> {
        let alias = &view.plan.alias;
        if rows.is_partial() {
            self.skip(format!("the rows of {alias} outside a sample of its keys"));
        }
        let older = rows.count_labels(view.windows(), rows.live_rows().map(|(_, row)| (row, row.read_until)));
        if older > 0 {
            let older = rows.share(older);
            self.skip(format!(
                "{older} are older than the writes of {alias}, whose stated times are trusted"
            ));
        }
        later_time::check(self, view, rows)?;
        open_period::check(self, view, rows);
        restated::check(self, view, rows)
    }
}
