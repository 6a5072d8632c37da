//! `system.loads`.

use lineate_node::Node;
use lineate_state::LoadId;

use super::{
    PAGE_ROWS, Page, SystemTable,
    values::{
        ColumnType::{Number, Text, Time},
        row,
    },
};
use crate::host::session::Session;

/// One row for each bulk load.
pub(super) const LOADS: SystemTable = SystemTable {
    name: "loads",
    columns: &[
        ("project", Text),
        ("view", Text),
        ("view_version", Number),
        ("load", Number),
        ("committed", Time),
        ("files", Number),
        ("rows", Number),
        ("segments", Number),
        ("bytes", Number),
        ("record", Text),
        ("withdrawn", Time),
    ],
    read: |session, node| loads(session, node, None),
};

/// The loads behind one.
fn loads(session: &Session, node: &Node, last: Option<LoadId>) -> Page {
    let meta = node.meta().read();
    let later = meta.loads_following(last);
    let (mut shown, mut end) = (Vec::new(), None);
    for (id, load) in later.take(PAGE_ROWS) {
        end = Some(id);
        let view = meta.catalog().view_by_id(load.view);
        let Some(view) = view.filter(|view| session.may_read(Some(&view.project))) else { continue };
        shown.push(row![
            &view.project,
            &view.name,
            view.version,
            id.0,
            session.corrections.time_of(load.commit_time),
            load.files.len(),
            load.rows,
            load.segments,
            load.segment_bytes,
            load.record,
            meta.withdrawn_at(load).map(|at| session.corrections.time_of(at)),
        ]);
    }
    Page::part(shown, end, loads)
}
