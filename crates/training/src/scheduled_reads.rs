//! The views with a schedule that a join reads: which of their refreshes it should wait for, and which it had to do without
//! (`docs/design/derived-views.md`).

use std::{collections::BTreeMap, fmt, pin::Pin, slice, sync::Arc};

use lineate_intake::IntakeBatches;
use lineate_node::{
    Cancellation, Node, ServicePlan, ViewPlan,
    api::{Freshness, OnProgress, Progress},
    refresh::{NeededRefreshes, due_views},
};
use lineate_state::catalog::Catalog;
use lineate_types::{
    DurationUs, MatchMode, Name, Notice, NoticeCode, TimestampUs, VersionedName, ViewDefinition,
};

use crate::{Result, Targets, join::times_of, missing_refreshes::missing_refreshes, targets::TargetPlan};

/// How many missing periods a notice lists. Of more, it names the first and the last.
const LISTED_PERIODS: usize = 3;

/// Waits for schedules, which a server follows.
pub trait RefreshWaiter: fmt::Debug + Send + Sync {
    /// Returns when the refreshes are made, or when they are no longer expected soon.
    ///
    /// # Errors
    /// Too many requests are waiting, or the server stops.
    fn wait(
        &self,
        needed: Vec<NeededRefreshes>,
        progress: OnProgress,
    ) -> Pin<Box<dyn Future<Output = Result<()>> + Send + '_>>;
}

/// The views with a schedule that a service and its targets read. Usually there is none.
pub(crate) struct ScheduledReads {
    node: Node,
    reads: Vec<ScheduledRead>,
}

/// A view with a schedule, and the times at which labels read it.
struct ScheduledRead {
    view: Arc<ViewDefinition>,
    /// The project of the service that reads the view.
    reader: Name,
    /// How long after its own time a label reads the view. Zero, except for a target.
    after: DurationUs,
    /// The view is not read for later times.
    until: TimestampUs,
    /// The start of each missing period that was counted, with the number of its labels.
    missing: BTreeMap<TimestampUs, u64>,
}

/// Returns all periods that are due in the views of a service and its targets, for labels that are not known yet.
///
/// # Errors
/// The service does not exist, or a target is invalid.
pub fn due_refreshes(
    node: &Node,
    project: Option<&Name>,
    service: &VersionedName,
    mode: Option<MatchMode>,
    targets: &Targets,
) -> Result<Vec<NeededRefreshes>> {
    let plan = node.definitions().live_service_plan(project, service)?;
    let targets = targets.resolve(node, node.meta().read().catalog(), &plan)?;
    let (scheduled, now) = (ScheduledReads::of(node, &plan, mode, &targets), node.time().now());
    Ok(latest_of_each_history(scheduled.reads.iter().map(|read| (read, read.until.min(now)))))
}

impl ScheduledReads {
    /// Those of a service and some targets.
    pub(crate) fn of(
        node: &Node,
        plan: &ServicePlan,
        mode: Option<MatchMode>,
        targets: &[TargetPlan],
    ) -> Self {
        let mut scheduled = Self::of_targets(node, targets);
        // In mode `served`, a label never gets a refresh that is made after its time.
        if mode != Some(MatchMode::Served) {
            scheduled.add(plan, DurationUs(0), TimestampUs::MAX);
        }
        scheduled
    }

    /// Those of some targets alone.
    pub(crate) fn of_targets(node: &Node, targets: &[TargetPlan]) -> Self {
        let mut scheduled = Self { node: node.clone(), reads: Vec::new() };
        for TargetPlan { draft, plan, .. } in targets {
            scheduled.add(plan, draft.after, draft.complete_until.min(node.time().now()));
        }
        scheduled
    }

    /// Adds the views of a plan that have a schedule. A view that is read under several aliases is added once.
    fn add(&mut self, plan: &ServicePlan, after: DurationUs, until: TimestampUs) {
        let views = plan.views.iter().flat_map(ViewPlan::with_key_sources).map(|read| &read.view);
        for view in views.filter(|view| view.derived().is_some()) {
            let is_added =
                self.reads.iter().any(|read| (read.view.history, read.after) == (view.history, after));
            if !is_added && self.node.meta().read().catalog().schedule_of(view.history).is_some() {
                let (view, reader) = (view.clone(), plan.service.project.clone());
                self.reads.push(ScheduledRead { view, reader, after, until, missing: BTreeMap::new() });
            }
        }
    }

    /// Returns the refreshes that some labels need and that are not made yet. `open` returns the labels and their time column. It is
    /// only called if a schedule is behind.
    ///
    /// # Errors
    /// A label is invalid, or the caller has disconnected.
    pub(crate) async fn needed_by(
        mut self,
        open: impl FnOnce() -> Result<(IntakeBatches, String)> + Send + 'static,
        progress: OnProgress,
        cancellation: Cancellation,
    ) -> Result<Vec<NeededRefreshes>> {
        if self.reads.is_empty() {
            return Ok(Vec::new());
        }
        let read_point = self.node.lookups().lookup_time(None, Freshness::default()).await?.read_point();
        let behind = due_views(&self.node);
        self.reads.retain(|read| behind.iter().any(|view| view.history == read.view.history));
        if self.reads.is_empty() {
            return Ok(Vec::new());
        }

        let scan = move || {
            let (labels, time_column) = open()?;
            let (mut last_periods, mut done) = (vec![None; self.reads.len()], 0);
            for batch in labels {
                cancellation.check()?;
                let times = times_of(slice::from_ref(&batch?), &time_column)?;
                for (read, last) in self.reads.iter().zip(&mut last_periods) {
                    let missing = read.missing_at(&self.node, &times, read_point);
                    *last = missing.into_keys().next_back().max(*last);
                }
                done += times.len() as u64;
                progress(Progress { phase: "reading the labels", done, unit: "rows", ..Progress::default() });
            }
            let needed = self.reads.iter().zip(last_periods).filter_map(|(read, last)| Some((read, last?)));
            Ok(latest_of_each_history(needed))
        };
        tokio::task::spawn_blocking(scan).await?
    }

    /// Counts the labels with these times whose refresh had not been made at `snapshot`, for [`Self::notices`].
    pub(crate) fn count_missing(&mut self, times: &[TimestampUs], snapshot: TimestampUs) {
        for read in &mut self.reads {
            for (period, labels) in read.missing_at(&self.node, times, snapshot) {
                *read.missing.entry(period).or_default() += labels;
            }
        }
    }

    /// Names the missing periods of each view. `affected` describes a number of labels. The inputs of a view are never named, because
    /// a share does not show them.
    pub(crate) fn notices(&self, affected: impl Fn(u64) -> String) -> Vec<Notice> {
        let notice = |read: &ScheduledRead| {
            let (view, periods) = (&read.view, read.named_periods()?);
            let cure = match view.project == read.reader {
                true => {
                    format!("`lineate show view:{}/{}` says how far its schedule is", view.project, view.name)
                }
                false => format!("project `{}` refreshes it", view.project),
            };
            let message = format!(
                "view {} had no refresh for {periods}, so {} got older values or none; {cure}",
                Catalog::view_title(view, &read.reader),
                affected(read.missing.values().sum()),
            );
            Some(Notice::new(NoticeCode::MissingRefresh, message))
        };
        self.reads.iter().filter_map(notice).collect()
    }
}

impl ScheduledRead {
    /// The periods that labels with these times lack at a snapshot, with the number of labels of each.
    fn missing_at(
        &self,
        node: &Node,
        times: &[TimestampUs],
        snapshot: TimestampUs,
    ) -> BTreeMap<TimestampUs, u64> {
        let times =
            times.iter().map(|time| time.saturating_add(self.after)).filter(|time| *time <= self.until);
        missing_refreshes(&node.meta().read(), &self.view, times, snapshot)
    }

    /// The missing periods in words. `None` if there are none.
    fn named_periods(&self) -> Option<String> {
        let (first, last) = (self.missing.keys().next()?, self.missing.keys().next_back()?);
        Some(match self.missing.len() {
            1 => format!("the period of {first}"),
            ..=LISTED_PERIODS => {
                let starts: Vec<String> = self.missing.keys().map(ToString::to_string).collect();
                format!("the periods of {}", starts.join(", "))
            }
            count => format!("{count} periods between {first} and {last}"),
        })
    }
}

/// The refreshes up to the latest of the times that are given for each history.
fn latest_of_each_history<'a>(
    times: impl Iterator<Item = (&'a ScheduledRead, TimestampUs)>,
) -> Vec<NeededRefreshes> {
    let mut latest = BTreeMap::new();
    for (read, time) in times {
        let until = latest.entry(read.view.history).or_insert(time);
        *until = time.max(*until);
    }
    latest.into_iter().map(|(history, until)| NeededRefreshes { history, until }).collect()
}
