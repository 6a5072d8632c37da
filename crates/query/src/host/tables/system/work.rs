//! `system.work`: what the node that answers works on.

use super::{
    Page, SystemTable,
    values::{
        ColumnType::{Number, Text, Time},
        row,
    },
};

/// One row for each long request and query.
pub(super) const WORK: SystemTable = SystemTable {
    name: "work",
    columns: &[
        ("kind", Text),
        ("project", Text),
        ("name", Text),
        ("begun", Time),
        ("phase", Text),
        ("done", Number),
        ("total", Number),
        ("unit", Text),
    ],
    read: |session, node| {
        let work = node.tasks().running_work().into_iter();
        let work = work.filter(|work| session.may_read(work.project.as_ref()));
        let shown = |text: &'static str| Some(text).filter(|text| !text.is_empty());
        Page::all(work.map(|work| {
            row![
                work.kind,
                work.project.as_ref(),
                work.name,
                work.begun,
                shown(work.progress.phase),
                work.progress.done,
                work.progress.total,
                shown(work.progress.unit),
            ]
        }))
    },
};
