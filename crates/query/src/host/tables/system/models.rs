//! `system.models`.

use lineate_node::Node;
use lineate_types::Name;

use super::{
    PAGE_ROWS, Page, SystemTable,
    datasets::{FullName, next_names},
    values::{
        ColumnType::{Number, Text, Time},
        row,
    },
};
use crate::host::session::Session;

/// One row for each version of a model.
pub(super) const MODELS: SystemTable = SystemTable {
    name: "models",
    columns: &[
        ("project", Text),
        ("name", Text),
        ("version", Number),
        ("aliases", Text),
        ("created", Time),
        ("record", Text),
    ],
    read: |session, node| models(session, node, None),
};

fn models(session: &Session, node: &Node, last: Option<FullName>) -> Page {
    let meta = node.meta().read();
    let models = meta.models().map(|model| ((&model.draft.project, &model.draft.name), model));
    let (models, end) = next_names(models, last.as_ref(), PAGE_ROWS);
    let models = models.into_iter().filter(|model| session.may_read(Some(&model.draft.project)));
    let shown = models.map(|model| {
        row![
            &model.draft.project,
            &model.draft.name,
            model.version,
            model.aliases.iter().map(Name::as_str).collect::<Vec<_>>().join(", "),
            session.corrections.time_of(model.created),
            model.record,
        ]
    });
    Page::part(shown.collect(), end, self::models)
}
