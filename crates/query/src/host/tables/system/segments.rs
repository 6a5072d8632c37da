//! `system.segments`.

use std::{collections::BTreeMap, ops::Bound};

use lineate_node::Node;
use lineate_segment::segment::SegmentInfo;
use lineate_state::rows::History;
use lineate_types::{HistoryId, ViewDefinition};

use super::{
    PAGE_ROWS, Page, SystemTable,
    values::{
        ColumnType::{Number, Text, Time},
        Row, Value, row,
    },
};
use crate::host::session::Session;

/// One row for each segment, and for each run of rows that is still in memory. Versions of a view can share segments; the newest of
/// them is shown.
pub(super) const SEGMENTS: SystemTable = SystemTable {
    name: "segments",
    columns: &[
        ("project", Text),
        ("view", Text),
        ("view_version", Number),
        ("file", Text),
        ("load", Number),
        ("rows", Number),
        ("keys", Number),
        ("tombstones", Number),
        ("bytes", Number),
        ("first_event", Time),
        ("last_event", Time),
        ("first_commit", Time),
        ("last_commit", Time),
    ],
    read: |session, node| segments(session, node, None),
};

/// The segments and runs of the histories behind one. Those of one history are in one part.
fn segments(session: &Session, node: &Node, last: Option<HistoryId>) -> Page {
    let newest = newest_views(session);
    let later = newest.range((last.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
    let rows = node.rows().read();
    let (mut shown, mut end) = (Vec::new(), None);
    for (id, view) in later {
        end = Some(*id);
        shown.extend(rows.history(*id).into_iter().flat_map(|history| runs(session, view, history)));
        if shown.len() >= PAGE_ROWS {
            break;
        }
    }
    Page::part(shown, end, segments)
}

/// The segments of a history, and its runs in memory.
fn runs(session: &Session, view: &ViewDefinition, history: &History) -> Vec<Row> {
    let mut shown = Vec::new();
    for sealed in history.sealed.values() {
        let SegmentInfo { segment, rows, keys, tombstones, event_times, .. } = &sealed.segment;
        let commits = sealed.segment.commit_times();
        shown.push(row![
            &view.project,
            &view.name,
            view.version,
            *segment,
            sealed.load.map(|load| load.0),
            *rows,
            *keys,
            *tombstones,
            sealed.segment.segment_bytes + sealed.segment.key_index_bytes,
            event_times.min,
            event_times.max,
            commits.map(|times| session.corrections.time_of(times.min)),
            commits.map(|times| session.corrections.time_of(times.max)),
        ]);
    }
    for (_, run) in history.unsealed() {
        shown.push(row![
            &view.project,
            &view.name,
            view.version,
            Value::Null,
            Value::Null,
            run.rows.rows(),
            Value::Null,
            Value::Null,
            run.summary.bytes,
            Value::Null,
            Value::Null,
            session.corrections.time_of(run.summary.first_commit),
            session.corrections.time_of(run.summary.last_commit),
        ]);
    }
    shown
}

/// The newest view version of each history that the caller may read.
fn newest_views(session: &Session) -> BTreeMap<HistoryId, &ViewDefinition> {
    // Later versions replace earlier ones.
    let views = session.catalog.views().filter(|view| session.may_read(Some(&view.project)));
    views.map(|view| (view.history, view)).collect()
}
