//! Compares uploaded files with a range of a view's history, and loads the differences (`docs/design/apis.md#feast`).

use std::{collections::BTreeSet, ops::RangeInclusive, sync::Arc};

use arrow::array::RecordBatch;
use lineate_ledger::Record;
use lineate_replica::{Cancellation, Replica};
use lineate_segment::schema::ViewSchema;
use lineate_state::{catalog::sources::is_timed_by_source, level::Level};
use lineate_types::{Hash, Principal, Requester, TimestampUs, ViewDefinition};
use tokio::{runtime::Handle, task::spawn_blocking};
use tokio_util::sync::CancellationToken;

use super::{
    decisions::DecisionRules,
    digests::RowDigester,
    history::HistoryRules,
    version::{HoldingRules, VersionComparison},
};
use crate::{
    Error, Node, Result,
    api::{LoadRequest, OnProgress},
    sources::{SourcesHandle, rejected, spool::Spool},
    write::{SourceFile, UploadedTable},
};

/// How uploaded files are compared with a view. Internal.
#[doc(hidden)]
#[derive(Debug, Clone)]
pub struct UploadComparison {
    /// What the lineage calls the differences.
    pub name: String,
    /// The files have all rows with these event times, in microseconds.
    pub event_times_us: RangeInclusive<i64>,
    /// A load is an earlier one of the same table if the name of its first file contains one of these.
    pub earlier_names: Vec<String>,
    /// Whether the differences are only counted.
    pub is_plan: bool,
}

impl SourcesHandle<'_> {
    /// Loads the rows in which files differ from a view, atomically. Returns their number in the version that was asked for. Internal.
    ///
    /// # Errors
    /// A file does not fit, the view has an identity or derives its times, or the disk is full.
    #[doc(hidden)]
    pub async fn load_differences(
        self,
        principal: &Principal,
        request: LoadRequest,
        how: UploadComparison,
        progress: OnProgress,
    ) -> Result<u64> {
        let node = self.node.clone();
        let table = UploadedTable::take(node.replica(), node.writes().uploads(), request).await?;
        node.replica().require_level(Level::FEEDS).await?;
        let (project, name) = (table.view.project.clone(), table.view.name.to_string());
        let progress = node.tasks().list_work("load", Some(project), name).following(progress);
        let (table, is_plan) = (Arc::new(table), how.is_plan);
        let (files, differences) = compare(&node, table.clone(), how).await?;
        if is_plan {
            return Ok(differences);
        }
        let requester = Requester::from(principal);
        let loading = move |cancellation: Cancellation| async move {
            let notices = node.writes().notices();
            table.load(node.replica(), notices, &requester, &files, &progress, &cancellation).await
        };
        self.node.tasks().work(loading).await?;
        Ok(differences)
    }
}

/// Returns the rows that each version lacks, and their number in the first one.
async fn compare(
    node: &Node,
    table: Arc<UploadedTable>,
    how: UploadComparison,
) -> Result<(Vec<Option<SourceFile>>, u64)> {
    let up_to = rejected::read_point(node).await?;
    let erased = node.replica().erased_keys().await?;
    let stop = CancellationToken::new();
    let _stopping = stop.clone().drop_guard();
    let node = node.clone();
    let comparing = spawn_blocking(move || -> Result<(Vec<Option<SourceFile>>, u64)> {
        let (replica, runtime, now) = (node.replica(), Handle::current(), node.time().now());
        let (mut changed, mut count) = (Vec::new(), 0);
        let mut holding: Option<HoldingRules> = None;
        for (position, receiver) in table.receivers.iter().enumerate() {
            let (view, holds_rows) = (&receiver.view, position == 0);
            check_comparable(view)?;
            let mut spool = Spool::new(&node, view)?;
            table.read(receiver, &mut |rows: &RecordBatch| {
                if stop.is_cancelled() { Err(Error::Cancelled) } else { runtime.block_on(spool.add(rows)) }
            })?;
            let spooled = runtime.block_on(spool.finish(how.name.clone()))?;
            if holds_rows {
                let rules = replica.rules_of(view)?.filter(|rules| rules.held_view().is_some());
                holding = rules.zip(spooled.clone()).map(|(rules, table)| HoldingRules {
                    rules,
                    schema: ViewSchema::of(view),
                    table,
                });
            }
            let mut rules = HistoryRules {
                first: *how.event_times_us.start(),
                last: *how.event_times_us.end(),
                now: now.0,
                ttl: view.ttl.map(|ttl| ttl.0),
                holds_rows,
                ..HistoryRules::default()
            };
            let origins = classify_loads(replica, view, &how.earlier_names, &mut rules)?;
            let kept_for = replica.meta().catalog().kept_for(view.history);
            let digester = RowDigester::of_history(replica.meta().catalog(), view);
            let comparison = VersionComparison {
                node: node.clone(),
                view: view.clone(),
                table: spooled,
                is_whole_table: true,
                holding: holding.clone(),
                rejected: Arc::default(),
                erased: erased.of_view(replica, view),
                digester,
                rules: DecisionRules { holds_rows, ..DecisionRules::default() },
                needs_only_latest: false,
                kept_from: kept_for.map_or(TimestampUs::MIN, |period| now.saturating_sub(period)),
                up_to,
                origin: how.name.clone(),
                stop: stop.clone(),
            };
            let (file, written) = comparison.run_on_history(&rules, &origins)?;
            changed.push(file);
            if holds_rows {
                count = written;
            }
        }
        Ok((changed, count))
    });
    comparing.await?
}

fn check_comparable(view: &ViewDefinition) -> Result<()> {
    if view.identity.is_some() || view.known_after().is_some() || is_timed_by_source(view) {
        return Err(Error::Invalid(format!(
            "{view} has an `identity` or derives its times, so uploaded files cannot be compared with it; load them with `lineate \
             ingest`, or give it a source with `changes: mirror`"
        )));
    }
    Ok(())
}

/// Notes which loads are fills, and which are of the same table. Returns the versions from which fills have brought rows, also indirectly.
fn classify_loads(
    replica: &Replica,
    view: &ViewDefinition,
    earlier_names: &[String],
    rules: &mut HistoryRules,
) -> Result<Vec<ViewDefinition>> {
    let mut origins = Vec::new();
    let mut of_files: Vec<(i64, Hash)> = Vec::new();
    {
        let meta = replica.meta();
        let (mut waiting, mut seen) = (vec![view.history], BTreeSet::new());
        // Each history is added at most once.
        while let Some(history) = waiting.pop() {
            for (_, load) in meta.loads_of(history) {
                let Some(from) = load.filled_from else {
                    of_files.push((load.commit_time.0, load.record));
                    continue;
                };
                rules.fills.insert(load.commit_time.0);
                if let Some(origin) = meta.catalog().view_by_id(from.view)
                    && seen.insert(origin.history)
                {
                    waiting.push(origin.history);
                    origins.push(origin.clone());
                }
            }
        }
    }
    for (commit_time, record) in of_files {
        let name = first_file_name(replica, &record)?;
        if name.is_some_and(|name| earlier_names.iter().any(|part| name.contains(part.as_str()))) {
            rules.own_loads.insert(commit_time);
        }
    }
    Ok(origins)
}

/// `None` if it was erased.
fn first_file_name(replica: &Replica, load: &Hash) -> Result<Option<String>> {
    let record = replica.meta().ledger().record(load)?;
    let Some(Record::Load(load)) = record else { return Ok(None) };
    let Some(first) = load.sources.first() else { return Ok(None) };
    // The lock is released before the text is read.
    let record = replica.meta().ledger().record(first)?;
    let Some(Record::Source(source)) = record else { return Ok(None) };
    Ok(replica.text(source.path))
}
