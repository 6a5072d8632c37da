//! `system.views`.

use lineate_node::Annotations;
use lineate_types::{NodeKind, ViewDefinition};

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
        ("owner", Text),
        ("description", Text),
        ("tags", Text),
    ],
    read: |session, node| {
        Page::all(views(session).map(|view| {
            let keys = view.keys.iter().map(|key| format!("{} {}", key.name, key.key_type));
            let said = node.definitions().annotations(NodeKind::View, &view.project, &view.name);
            row![
                &view.project,
                &view.name,
                view.version,
                &view.entity,
                keys.collect::<Vec<_>>().join(", "),
                &view.event_time,
                view.written_created_time().filter(|_| view.states_created_time()),
                view.ttl,
                view.retention,
                view.features.len(),
                said.owner.as_deref(),
                said.description.as_deref(),
                tags(&said),
            ]
        }))
    },
};

/// The versions of views that the caller may read.
pub(super) fn views(session: &Session) -> impl Iterator<Item = &ViewDefinition> {
    session.catalog.views().filter(move |view| session.may_read(Some(&view.project)))
}

/// The tags of a definition, as `key=value, key=value`. `None` if it has none.
pub(super) fn tags(annotations: &Annotations) -> Option<String> {
    let tags: Vec<String> = annotations.tags.iter().map(|(key, value)| format!("{key}={value}")).collect();
    (!tags.is_empty()).then(|| tags.join(", "))
}
