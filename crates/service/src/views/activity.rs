//! How much a view has, how new it is, and what was loaded into it.

use std::{collections::BTreeMap, sync::Arc};

use arrow::{array::AsArray, datatypes::TimestampMicrosecondType};
use lineate_ledger::{Record, graph, record::Kind};
use lineate_node::{WantedRows, api::Freshness};
use lineate_segment::segment::TimeRange;
use lineate_state::LoadId;
use lineate_types::{Hash, HistoryId, TimestampUs, ViewDefinition, limits};

use crate::{
    App, Result, blocking,
    lineage::{self, withdrawn::WithdrawalMarks},
};

/// What is known about the rows of a view without reading any. For a view of aggregates, these are its events.
#[derive(Debug, Clone, Copy, Default)]
pub struct Extent {
    /// The rows that are stored. Withdrawn ones count if they share a segment with others.
    pub rows: u64,
    /// When rows were last written.
    pub last_write: Option<TimestampUs>,
    /// The greatest event time in segments without withdrawn rows.
    newest_sealed: Option<TimestampUs>,
    /// No event is later, unless a row that is not sealed was written ahead of its time.
    newest_at_most: Option<TimestampUs>,
}

/// A load of a view.
#[derive(Debug, Clone)]
pub struct Load {
    /// Its node.
    pub node: graph::Node,
    /// The number of its files.
    pub files: usize,
    /// Says that it was withdrawn, or made from withdrawn rows.
    pub withdrawal: Option<String>,
}

/// A file of a load.
#[derive(Debug, Clone)]
pub struct LoadedFile {
    /// The record of its source.
    pub record: Hash,
    /// Its path as it was given.
    pub path: String,
}

/// # Errors
/// The caller lacks the role in the project of the view.
pub fn extent(app: &App, view: &ViewDefinition) -> Result<Extent> {
    app.check_project(&view.project)?;
    let mut extent = stored(app, view.recorded_history());
    extent.last_write = extent.last_write.map(|time| app.time_of(time));
    Ok(extent)
}

fn stored(app: &App, history: HistoryId) -> Extent {
    let withdrawn = app.node().meta().read().withdrawn(history);
    let rows = app.node().rows().read();
    let mut extent = Extent::default();
    let Some(history) = rows.history(history) else { return extent };
    for segment in history.sealed.values().map(|run| &run.segment).filter(|one| !one.is_withdrawn(&withdrawn))
    {
        extent.rows += segment.rows;
        extent.last_write = extent.last_write.max(segment.commit_times().map(|times| times.max));
        extent.newest_at_most = extent.newest_at_most.max(Some(segment.event_times.max));
        if !segment.has_withdrawn(&withdrawn) {
            extent.newest_sealed = extent.newest_sealed.max(Some(segment.event_times.max));
        }
    }
    for (_, run) in history.unsealed() {
        extent.rows += run.rows.rows() as u64;
        extent.last_write = extent.last_write.max(Some(run.summary.last_commit));
        extent.newest_at_most = extent.newest_at_most.max(Some(run.summary.last_commit));
    }
    extent
}

/// The greatest event time of the rows of a view, or of its events. It only reads rows that are not sealed, or lie beside withdrawn ones.
///
/// # Errors
/// The caller lacks the role in its project, the cluster has no leader, or a segment is damaged.
pub async fn newest_event(app: &App, view: &ViewDefinition) -> Result<Option<TimestampUs>> {
    let sealed = extent(app, view)?.newest_sealed;
    let events = view.aggregates().and_then(|aggregates| super::rows::view_by_id(app, aggregates.events));
    let view = Arc::new(events.unwrap_or_else(|| view.clone()));
    let min = sealed.map_or(TimestampUs::MIN, |time| TimestampUs(time.0.saturating_add(1)));
    let wanted =
        WantedRows { event_times: TimeRange { min, max: TimestampUs::MAX }, ..WantedRows::EVERYTHING };
    let (_permit, event_time) = (app.stream_permit()?, view.keys.len());
    let up_to = crate::lookup::time(app, None, Freshness::default()).await?.read_point();
    let later = app.node().reads().open_rows(view, up_to, wanted, Arc::default()).await?;
    blocking(move || {
        let mut newest = sealed;
        later.read(0..limits::BUCKETS, &[event_time], None, &mut |batch| {
            let times = batch.column(0).as_primitive::<TimestampMicrosecondType>();
            newest = newest.max(times.values().iter().copied().max().map(TimestampUs));
            Ok(())
        })?;
        Ok(newest)
    })
    .await
}

/// The views that a service reads, and in which nothing is as recent as their time to live or longest window. It reads no rows, so it can
/// miss a view that has just got old ones.
pub fn expired(app: &App) -> Vec<ViewDefinition> {
    let now = app.now();
    let is_expired = |view: &ViewDefinition| {
        let Some(oldest) = view.reach().map(|reach| now.saturating_sub(reach)) else { return false };
        stored(app, view.recorded_history()).newest_at_most.is_some_and(|newest| newest < oldest)
    };
    served(app).into_iter().filter(is_expired).collect()
}

/// The views that a service reads, and that answer with values computed from withdrawn rows, each with a message. Blocks.
pub fn serving_withdrawn(app: &App) -> Vec<(ViewDefinition, String)> {
    let (marks, now) = (WithdrawalMarks::at(app, u64::MAX), app.now());
    let marked =
        |view: ViewDefinition| marks.of_answers(app, &view, now, TimestampUs::MAX).map(|why| (view, why));
    served(app).into_iter().filter_map(marked).collect()
}

/// The view versions that live services read, in the projects of the caller.
fn served(app: &App) -> Vec<ViewDefinition> {
    let catalog = app.catalog();
    let services = catalog.services().filter(|one| !catalog.is_retired(one));
    let read = services.flat_map(|service| &service.features).filter_map(|one| catalog.view_by_id(one.view));
    let read: BTreeMap<_, _> =
        read.filter(|view| app.may_use(&view.project)).map(|view| (view.id, view)).collect();
    read.into_values().cloned().collect()
}

/// Whether rows that a view had at some time were withdrawn later.
pub fn has_lost_rows_since(app: &App, view: &ViewDefinition, at: TimestampUs) -> bool {
    let withdrawn = app.node().meta().read().withdrawn(view.recorded_history());
    withdrawn.spans().iter().any(|span| (app.time_of(span.first)..app.time_of(span.at)).contains(&at))
}

/// The derived views whose schedule is held up or has recently skipped periods, and why. Only the leader knows all of them.
pub fn failed_refreshes(app: &App) -> Vec<(ViewDefinition, String)> {
    let catalog = app.catalog();
    let derived = catalog.views().filter(|view| view.derived().is_some() && app.may_use(&view.project));
    derived.filter_map(|view| Some((view.clone(), app.refreshes().problem(app.node(), view)?))).collect()
}

/// Some loads of a view, newest first, and the number of all.
///
/// # Errors
/// The caller lacks the role in the project of the view.
pub fn loads(app: &App, view: &ViewDefinition, skipped: usize, most: usize) -> Result<(Vec<Load>, usize)> {
    app.check_project(&view.project)?;
    let marks = WithdrawalMarks::at(app, u64::MAX);
    let (meta, history) = (app.node().meta().read(), view.recorded_history());
    let all = meta.load_ids_of(history);
    let load = |id: &LoadId| {
        let load = meta.load(*id)?;
        let withdrawal = marks.of(&load.record);
        Some(Load { node: meta.ledger().graph().node(load.record)?, files: load.files.len(), withdrawal })
    };
    Ok((all.iter().rev().skip(skipped).take(most).filter_map(load).collect(), all.len()))
}

/// The file of a load that has the row at a position; none if that is not certain. Reads from disk, so it must run on a blocking thread.
pub fn file_of(app: &App, load: Hash, position: u64) -> Option<LoadedFile> {
    let Record::Load(load) = app.records().record(&load).ok()?? else { return None };
    let rows_of = |source: &Hash| match app.records().record(source).ok()?? {
        Record::Source(source) => source.file.map(|file| file.rows),
        _ => None,
    };
    let record = match load.sources.as_slice() {
        [only] => only,
        sources => {
            let rows: Vec<u64> = sources.iter().map(rows_of).collect::<Option<_>>()?;
            let ends = rows.iter().scan(0, |end, rows| {
                *end += rows;
                Some(*end)
            });
            // If rows were left out, positions do not say which file.
            let is_whole = rows.iter().sum::<u64>() == load.rows;
            sources.iter().zip(ends).find(|(_, end)| is_whole && position < *end)?.0
        }
    };
    app.records().node(*record).filter(|node| node.kind == Some(Kind::Source))?;
    Some(LoadedFile { record: *record, path: lineage::note(app, *record)? })
}
