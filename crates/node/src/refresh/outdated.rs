//! Finds the refreshes that a withdrawal or late rows have outdated.
//!
//! That follows from the state alone, and a refresh that was computed again is not outdated. So no list of work has to survive a crash.

use std::collections::{BTreeMap, BTreeSet};

use lineate_replica::{Cancellation, Replica, read::Snapshot};
use lineate_segment::{matcher::Visibility, segment::TimeRange};
use lineate_state::catalog::Catalog;
use lineate_types::{HistoryId, Name, TimestampUs, ViewDefinition};
use tokio::task::spawn_blocking;

use super::{
    steps::{KnownFrom, Step},
    timeline::{StoredRefresh, Timeline, visit_ranks},
};
use crate::{
    Node, Result,
    api::{Notice, NoticeKind},
};

/// The derived views of a project, the newest version of each history, each after its inputs. With a name, only those that are this view or read
/// it, and their inputs.
pub(super) fn derived_views(catalog: &Catalog, project: &Name, name: Option<&Name>) -> Vec<ViewDefinition> {
    let derived = || catalog.views().filter(|view| view.project == *project && view.derived().is_some());
    let chains = derived().map(|view| catalog.with_inputs(view));
    let chains = chains.filter(|chain| name.is_none_or(|name| chain.iter().any(|view| view.name == *name)));
    let wanted: BTreeSet<HistoryId> = chains.flatten().map(|view| view.history).collect();
    // All versions of a history read the same histories, which are older and so have lower ids.
    let newest: BTreeMap<_, _> = derived().map(|view| (view.history, view)).collect();
    newest.into_values().filter(|view| wanted.contains(&view.history)).cloned().collect()
}

/// The steps that bring the refreshes of a history up to date, in order, and notices about rows that a retention has removed.
///
/// # Errors
/// This node does not lead, or a segment cannot be read.
pub(super) async fn steps(node: &Node, view: ViewDefinition) -> Result<(Vec<Step>, Vec<Notice>)> {
    let inputs = super::steps::inputs(&node.meta().read(), &view);
    let histories: Vec<HistoryId> = inputs.iter().chain([&view]).map(|read| read.history).collect();
    let (snapshot, replica) = (node.reads().snapshot(None, &histories).await?, node.replica().clone());
    let find = move |cancellation: Cancellation| -> Result<_> {
        let refreshes = Timeline::read(&replica, &snapshot, &view, &cancellation)?.refreshes;
        let mut late = BTreeMap::new();
        for input in &inputs {
            add_late_rows(&replica, &snapshot, input, &refreshes, &cancellation, &mut late)?;
        }
        let mut steps = outdated(&replica, &view, &inputs, &refreshes, late);
        let notices = skip_removed(&replica, &view, &inputs, &mut steps);
        Ok((steps, notices))
    };
    node.tasks().work(|cancellation| async move { spawn_blocking(move || find(cancellation)).await? }).await
}

/// `late` gets, for each commit time up to which a refresh has read, the first time at which a row is visible that was committed between
/// it and the next such time.
fn add_late_rows(
    replica: &Replica,
    snapshot: &Snapshot,
    input: &ViewDefinition,
    refreshes: &[StoredRefresh],
    cancellation: &Cancellation,
    late: &mut BTreeMap<TimestampUs, TimestampUs>,
) -> Result<()> {
    for refresh in refreshes {
        late.entry(refresh.up_to).or_insert(TimestampUs::MAX);
    }
    let Some((first_read, last)) = late.keys().next().copied().zip(refreshes.last()) else { return Ok(()) };
    let mut add = |commit_time: TimestampUs, visible: TimestampUs| {
        if let Some((_, first)) = late.range_mut(..commit_time).next_back() {
            *first = visible.min(*first);
        }
    };
    if input.derived().is_some() {
        for refresh in Timeline::read(replica, snapshot, input, cancellation)?.refreshes {
            add(refresh.commit_time, refresh.times.at);
        }
        return Ok(());
    }
    let visibility = Visibility {
        mode: input.default_mode(),
        default_mode: input.default_mode(),
        snapshot: snapshot.at(),
        ttl: None,
        corrections: replica.commands.clock_corrections(),
        withdrawals: snapshot.withdrawn(input),
        late_changes: Default::default(),
    };
    let commits = TimeRange { min: first_read, max: snapshot.at() };
    visit_ranks(replica, snapshot, input, (commits, last.times.at), cancellation, |rank| {
        add(rank.commit_time, visibility.visible_at(rank));
    })
}

fn outdated(
    replica: &Replica,
    view: &ViewDefinition,
    inputs: &[ViewDefinition],
    refreshes: &[StoredRefresh],
    mut late: BTreeMap<TimestampUs, TimestampUs>,
) -> Vec<Step> {
    // A row is also late for all refreshes that read earlier.
    let mut first = TimestampUs::MAX;
    for visible in late.values_mut().rev() {
        first = first.min(*visible);
        *visible = first;
    }
    let withdrawn: Vec<_> = inputs.iter().map(|input| replica.meta().withdrawn(input.history)).collect();
    let step = |(place, refresh): (usize, &StoredRefresh)| {
        let StoredRefresh { load, times, up_to, .. } = *refresh;
        let mut spans = withdrawn.iter().flat_map(|rows| rows.spans());
        let is_last = refreshes.get(place + 1).is_none_or(|next| next.times.at != times.at);
        let known = if spans.any(|span| (span.first..span.at).contains(&up_to)) {
            KnownFrom::Time { known: times.known, replaces: load }
        } else if is_last && late.get(&up_to).is_some_and(|visible| *visible <= times.at) {
            KnownFrom::Now
        } else {
            return None;
        };
        Some(Step { view: view.clone(), at: times.at, known })
    };
    refreshes.iter().enumerate().filter_map(step).collect()
}

/// Leaves out the steps for times whose rows a retention has removed. They would replace results with empty ones.
fn skip_removed(
    replica: &Replica,
    view: &ViewDefinition,
    inputs: &[ViewDefinition],
    steps: &mut Vec<Step>,
) -> Vec<Notice> {
    let removed_before = |view: &ViewDefinition| Some(replica.rows().history(view.history)?.removal?.before);
    let own = removed_before(view);
    steps.retain(|step| Some(step.at) >= own);
    let removed = inputs.iter().filter_map(|input| Some((removed_before(input)?, input)));
    let Some((before, input)) = removed.max_by_key(|(before, _)| *before).filter(|_| !steps.is_empty())
    else {
        return Vec::new();
    };
    let outdated = steps.len();
    steps.retain(|step| step.at >= before);
    let message = format!(
        "the retention of {input} has removed its rows from before {before}, so {view} is computed without them; outdated refreshes \
         for earlier times stay until you withdraw them: {}",
        outdated - steps.len()
    );
    vec![Notice { kind: NoticeKind::Removed, file: String::new(), column: String::new(), message, rows: 0 }]
}
