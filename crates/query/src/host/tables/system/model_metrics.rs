//! `system.model_metrics`.

use lineate_node::Node;
use lineate_state::meta::ModelState;

use super::{
    PAGE_ROWS, Page, SystemTable,
    datasets::{FullName, next_names},
    values::{
        ColumnType::{Float, Number, Text},
        Row, row,
    },
};
use crate::host::session::Session;

/// One row for each metric of each version of a model.
pub(super) const MODEL_METRICS: SystemTable = SystemTable {
    name: "model_metrics",
    columns: &[("project", Text), ("model", Text), ("version", Number), ("metric", Text), ("value", Float)],
    read: |session, node| metrics(session, node, None),
};

fn metrics(session: &Session, node: &Node, last: Option<FullName>) -> Page {
    let meta = node.meta().read();
    let models = meta.models().map(|model| ((&model.draft.project, &model.draft.name), model));
    let (models, end) = next_names(models, last.as_ref(), PAGE_ROWS);
    let models = models.into_iter().filter(|model| session.may_read(Some(&model.draft.project)));
    Page::part(models.flat_map(rows_of).collect(), end, metrics)
}

fn rows_of(model: &ModelState) -> impl Iterator<Item = Row> {
    let ModelState { draft, version, .. } = model;
    draft.metrics.iter().map(move |(metric, value)| {
        row![&draft.project, &draft.name, *version, metric.as_str(), value.parse::<f64>().ok()]
    })
}
