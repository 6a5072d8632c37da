//! `system.views`.

use lineate_types::ViewDefinition;

use super::{
    Page, SystemTable,
    values::{
        ColumnType::{Number, Text},
        row,
    },
};
use crate::host::session::Session;

/// One row for each version of a view.
pub(super) const VIEWS: SystemTable = SystemTable {
    name: "views",
    columns: &[
        ("project", Text),
        ("name", Text),
        ("version", Number),
        ("entity", Text),
        ("keys", Text),
        ("event_time", Text),
        ("created_time", Text),
        ("ttl", Text),
        ("retention", Text),
        ("features", Number),
    ],
    read: |session, _| {
        Page::all(views(session).map(|view| {
            let keys = view.keys.iter().map(|key| format!("{} {}", key.name, key.key_type));
            row![
                &view.project,
                &view.name,
                view.version,
                &view.entity,
                keys.collect::<Vec<_>>().join(", "),
                &view.event_time,
                view.created_time.as_ref(),
                view.ttl,
                view.retention,
                view.features.len(),
            ]
        }))
    },
};

/// The versions of views that the caller may read.
pub(super) fn views(session: &Session) -> impl Iterator<Item = &ViewDefinition> {
    session.catalog.views().filter(move |view| session.may_read(Some(&view.project)))
}
