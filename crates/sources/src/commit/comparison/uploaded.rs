//! Compares uploaded files with a range of a view's history, and loads the differences (`docs/design/apis.md#feast`).

use std::{collections::BTreeSet, ops::RangeInclusive, sync::Arc};

use arrow::array::RecordBatch;
use lineate_node::{
    Error, Node, Result,
    api::{LoadRequest, OnProgress},
    sources::{
        SourceFile, rejected,
        write::{CopyGuard, ReplayLoad, UploadedTable},
    },
};
use lineate_replica::{Cancellation, ErasedKeys, Replica};
use lineate_segment::{schema::ViewSchema, versions::RowOrder};
use lineate_state::{catalog::sources::is_timed_by_source, command::WithdrawalKind};
use lineate_types::{
    Action, ErrorCode, EventIdentity, Principal, Problem, Requester, TimestampUs, ViewDefinition, phrase,
};
use tokio::{runtime::Handle, task::spawn_blocking};
use tokio_util::sync::CancellationToken;

use super::{
    decisions::DecisionRules,
    digests::RowDigester,
    history::HistoryRules,
    own_rows::OwnRows,
    version::{HoldingRules, VersionComparison},
};
use crate::commit::spool::Spool;

/// How uploaded files are compared with a view.
#[derive(Debug, Clone)]
pub struct UploadComparison {
    /// What the lineage calls the differences.
    pub name: String,
    /// The files have all rows with these event times, in microseconds.
    pub event_times_us: RangeInclusive<i64>,
    /// A loaded file is an earlier one of the same table if its name matches one of these patterns.
    pub earlier_names: Vec<String>,
    /// Whether the differences are only counted.
    pub is_plan: bool,
    /// Whether the caller may replace stored rows.
    pub may_rewrite: bool,
}

/// The comparisons of one request.
struct UploadWork {
    node: Node,
    table: UploadedTable,
    how: UploadComparison,
    requester: Requester,
    stop: CancellationToken,
}

/// The rows of the files for one version.
#[derive(Clone)]
struct SpooledVersion {
    /// Its position among the receivers.
    position: usize,
    rows: Option<SourceFile>,
    holding: Option<HoldingRules>,
}

#[derive(Default)]
struct UploadDifferences {
    /// The rows and deletions that each version lacks.
    files: Vec<Option<SourceFile>>,
    to_rewrite: Vec<SpooledVersion>,
    /// The added, changed and removed rows of the first version.
    count: u64,
}

/// Loads the rows in which files differ from a view, and then rewrites the commits with rows that a deletion cannot remove. Returns
/// the number of differences in the version that was asked for.
///
/// # Errors
/// A file does not fit, the view has ids or derives its times, or the disk is full. A repeated request does what is left.
pub async fn load_differences(
    node: &Node,
    principal: &Principal,
    request: LoadRequest,
    how: UploadComparison,
    progress: OnProgress,
) -> Result<u64> {
    let table = UploadedTable::take(node.replica(), node.writes().uploads(), request).await?;
    let (project, name) = (table.view.project.clone(), table.view.name.to_string());
    let progress = node.tasks().list_work("load", Some(project), name).following(progress);
    let stop = CancellationToken::new();
    let _stopping = stop.clone().drop_guard();
    let up_to = rejected::read_point(node).await?;
    let erased = node.replica().erased_keys().await?;
    let requester = Requester::from(principal);
    let work = Arc::new(UploadWork { node: node.clone(), table, how, requester, stop });
    let comparing = work.clone();
    let UploadDifferences { files, to_rewrite, count } =
        spawn_blocking(move || comparing.compare(up_to, &erased)).await??;
    if work.how.is_plan {
        return Ok(count);
    }
    for version in &to_rewrite {
        work.check_rewritable(work.view_of(version))?;
    }
    let loading = move |cancellation: Cancellation| async move {
        let node = &work.node;
        let notices = node.writes().notices();
        work.table.load(node.replica(), notices, &work.requester, &files, &progress, &cancellation).await?;
        for version in to_rewrite {
            let mut guard = node.writes().copy_guard(&work.requester.principal, work.view_of(&version));
            // The guard bounds the attempts.
            loop {
                let outcome = rewrite(&work, version.clone(), &mut guard, &progress, &cancellation).await;
                if guard.settle(outcome)?.is_some() {
                    break;
                }
            }
        }
        Ok::<_, Error>(count)
    };
    node.tasks().work(loading).await
}

/// One attempt to replace the commits that have lost rows with a copy of their other rows.
async fn rewrite(
    work: &Arc<UploadWork>,
    version: SpooledVersion,
    guard: &mut CopyGuard,
    progress: &OnProgress,
    cancellation: &Cancellation,
) -> Result<()> {
    let node = &work.node;
    let view = work.view_of(&version).clone();
    let erased = node.replica().erased_keys().await?;
    if erased.erasures().unfinished().next().is_some() {
        let why = format!(
            "{view} still has rows that its source has lost, because an erasure runs; repeat this when that is done"
        );
        return Err(lineate_state::Error::Conflict(why).into());
    }
    let up_to = node.reads().snapshot(None, &[view.history]).await?.at();
    work.check_rewritable(&view)?;
    let (planning, erased_keys) = (work.clone(), erased.clone());
    let plan = spawn_blocking(move || {
        let (rules, origins) = planning.rules(&version, up_to);
        let mut comparison = planning.comparison(&version, &origins, up_to, &erased_keys)?;
        // Below level 20, where a withdrawal cannot state its kind, `read_stored_text` knows the rewrite by these words.
        comparison.origin = format!("remaining rows of {}", planning.how.name);
        comparison.plan_rewrite(&rules, &origins)
    });
    let Some((lost, file)) = plan.await?? else { return Ok(()) };
    let rewritten = Some((TimestampUs(lost.first_commit), TimestampUs(lost.last_commit)));
    let requester = Requester::from(&work.requester.principal);
    let view = ViewDefinition { files: None, ..view };
    let load = ReplayLoad {
        view,
        file,
        up_to,
        rewritten,
        withdrawal_kind: WithdrawalKind::Removal,
        erased,
        requester,
    };
    load.run(node.replica(), node.writes().notices(), guard, progress, cancellation).await?;
    Ok(())
}

impl UploadWork {
    fn view_of(&self, version: &SpooledVersion) -> &ViewDefinition {
        &self.table.receivers[version.position].view
    }

    /// Blocks.
    fn compare(&self, up_to: TimestampUs, erased: &ErasedKeys) -> Result<UploadDifferences> {
        let runtime = Handle::current();
        let mut found = UploadDifferences::default();
        let mut holding: Option<HoldingRules> = None;
        for (position, receiver) in self.table.receivers.iter().enumerate() {
            let view = &receiver.view;
            check_comparable(view)?;
            let mut spool = Spool::new(&self.node, view)?;
            self.table.read(receiver, &mut |rows: &RecordBatch| {
                if self.stop.is_cancelled() {
                    Err(Error::Cancelled)
                } else {
                    runtime.block_on(spool.add(rows))
                }
            })?;
            let rows = runtime.block_on(spool.finish(self.how.name.clone()))?;
            if position == 0 {
                let rules = self.node.replica().rules_of(view)?.filter(|rules| rules.held_view().is_some());
                holding = rules.zip(rows.clone()).map(|(rules, table)| HoldingRules {
                    rules,
                    schema: ViewSchema::of(view),
                    table,
                });
            }
            let version = SpooledVersion { position, rows, holding: holding.clone() };
            let (rules, origins) = self.rules(&version, up_to);
            let (file, written, lost) =
                self.comparison(&version, &origins, up_to, erased)?.run_on_history(&rules, &origins)?;
            found.files.push(file);
            if position == 0 {
                found.count = written + lost.map_or(0, |lost| lost.count);
            }
            if lost.is_some() {
                found.to_rewrite.push(version);
            }
        }
        Ok(found)
    }

    /// Also returns the versions that have filled this one.
    fn rules(&self, version: &SpooledVersion, up_to: TimestampUs) -> (HistoryRules, Vec<ViewDefinition>) {
        let (replica, view) = (self.node.replica(), self.view_of(version));
        // A deletion would have to name them.
        let has_second_keys = !self.table.receivers[version.position].second_keys.is_empty();
        let hidden = replica.meta().withdrawn(view.history).until(up_to);
        let ranks_undated_lowest = view.identity.is_none() && RowOrder::of(view) == RowOrder::Stored;
        let mut rules = HistoryRules {
            first: *self.how.event_times_us.start(),
            last: *self.how.event_times_us.end(),
            deletes_until: if has_second_keys { i64::MIN } else { self.node.time().now().0 },
            holds_rows: version.position == 0,
            dates_by_commit: view.created_time.is_some() && !ranks_undated_lowest,
            hidden,
            ..HistoryRules::default()
        };
        let origins = note_fills(replica, view, &mut rules);
        (rules, origins)
    }

    fn comparison(
        &self,
        version: &SpooledVersion,
        origins: &[ViewDefinition],
        up_to: TimestampUs,
        erased: &ErasedKeys,
    ) -> Result<VersionComparison> {
        let (replica, view, now) = (self.node.replica(), self.view_of(version), self.node.time().now());
        let kept_for = replica.meta().catalog().kept_for(view.history);
        let digester = RowDigester::of_history(replica.meta().catalog(), view);
        let histories = origins.iter().map(|origin| origin.history).chain([view.history]);
        let own_rows = OwnRows::new(replica, histories, &self.how.earlier_names)?;
        Ok(VersionComparison {
            node: self.node.clone(),
            view: view.clone(),
            table: version.rows.clone(),
            is_whole_table: true,
            holding: version.holding.clone(),
            rejected: Arc::default(),
            erased: erased.of_view(replica, view),
            digester,
            own_rows,
            rules: DecisionRules { holds_rows: version.position == 0, ..DecisionRules::default() },
            needs_only_latest: false,
            kept_from: kept_for.map_or(TimestampUs::MIN, |period| now.saturating_sub(period)),
            up_to,
            origin: self.how.name.clone(),
            stop: self.stop.clone(),
        })
    }

    fn check_rewritable(&self, view: &ViewDefinition) -> Result<()> {
        let would_lose =
            |other: &ViewDefinition| other.features.len() > view.features.len() || has_ids(other);
        let loses_values = self.node.replica().meta().catalog().views_in(view.history).any(would_lose);
        let why = match (self.how.may_rewrite, loses_values) {
            (true, false) => return Ok(()),
            (true, true) => {
                "another version has more features or an `identity`; use the newest version, or withdraw those loads"
            }
            (false, _) => "its project is governed; repeat this with the role `operate`",
        };
        Err(Error::Invalid(format!(
            "the source has lost rows of {view}, so their loads must be replaced, but {why}"
        )))
    }
}

/// Whether rows with the same key and times can be different events.
fn has_ids(view: &ViewDefinition) -> bool {
    view.identity.is_some() && !matches!(&view.identity, Some(EventIdentity::Columns(ids)) if ids.is_empty())
}

fn check_comparable(view: &ViewDefinition) -> Result<()> {
    let states_delay = view.known_after().is_some() && view.states_created_time();
    if has_ids(view) || states_delay || is_timed_by_source(view) {
        let why = phrase!(
            "{view} has an `identity` or derives its times, so uploaded files cannot be compared with it; load them with \
             {ingest}, or give it a source with `changes: mirror`";
            ingest = Action::command_ingest()
        );
        return Err(Problem::invalid(why).with_code(ErrorCode::NotComparable).into());
    }
    Ok(())
}

/// Notes which loads are fills and rewrites. Returns the versions from which fills have brought rows, also indirectly.
fn note_fills(replica: &Replica, view: &ViewDefinition, rules: &mut HistoryRules) -> Vec<ViewDefinition> {
    let mut origins = Vec::new();
    let meta = replica.meta();
    let (mut waiting, mut seen) = (vec![view.history], BTreeSet::new());
    let hiding: BTreeSet<TimestampUs> = meta.withdrawals().iter().map(|one| one.at).collect();
    // Each history is added at most once.
    while let Some(history) = waiting.pop() {
        for (_, load) in meta.loads_of(history) {
            let Some(from) = load.kind().copied_from() else { continue };
            rules.fills.insert(load.commit_time.0);
            if hiding.contains(&load.commit_time) || load.kind().fills_values() {
                rules.rewrites.insert(load.commit_time.0);
            } else if let Some(origin) = meta.catalog().view_by_id(from.view)
                && seen.insert(origin.history)
            {
                waiting.push(origin.history);
                origins.push(origin.clone());
            }
        }
    }
    origins
}
