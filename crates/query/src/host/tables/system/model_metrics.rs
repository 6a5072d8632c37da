//! `system.model_metrics`.

use lineate_node::Node;
use lineate_state::meta::{Meta, ModelState};

use super::{
    Page, SystemTable,
    datasets::{FullName, next_names},
    values::{
        ColumnType::{Float, Number, Text},
        Row, row,
    },
};
use crate::host::session::Session;

/// Versions after which a page ends. Their runs are read from disk.
const PAGE_MODELS: usize = 64;

/// One row for each metric of each version of a model.
pub(super) const MODEL_METRICS: SystemTable = SystemTable {
    name: "model_metrics",
    columns: &[("project", Text), ("model", Text), ("version", Number), ("metric", Text), ("value", Float)],
    read: |session, node| metrics(session, node, None),
};

fn metrics(session: &Session, node: &Node, last: Option<FullName>) -> Page {
    let meta = node.meta().read();
    let models = meta.models().map(|model| ((&model.draft.project, &model.draft.name), model));
    let (models, end) = next_names(models, last.as_ref(), PAGE_MODELS);
    let models = models.into_iter().filter(|model| session.may_read(Some(&model.draft.project)));
    Page::part(models.flat_map(|model| rows_of(&meta, model)).collect(), end, metrics)
}

fn rows_of(meta: &Meta, model: &ModelState) -> impl Iterator<Item = Row> {
    let ModelState { draft, version, .. } = model;
    // A damaged record does not hide the other models.
    let metrics = meta.metrics_of(model).unwrap_or_else(|_| draft.metrics.iter().cloned().collect());
    metrics.into_iter().map(move |(metric, value)| {
        row![&draft.project, &draft.name, *version, metric, value.parse::<f64>().ok()]
    })
}
