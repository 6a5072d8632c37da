//! `system.model_columns`.

use std::{collections::BTreeSet, vec};

use lineate_node::{
    Node,
    impact::{ColumnsBehind, ModelColumns},
};
use lineate_types::{Hash, Name};

use super::{
    PAGE_ROWS, Page, SystemTable,
    values::{
        ColumnType::{Number, Text},
        Row, row,
    },
};
use crate::host::session::Session;

/// Models after which a page ends. A cancelled query stops between pages, and a model can have a long lineage behind few columns.
const PAGE_MODELS: usize = 16;
/// Stands for the columns and reasons in projects that the caller may not read.
const HIDDEN: &str = "it depends on a project that you cannot read";

/// One row for each column of a view or a request behind each version of a model, and one for each reason why there can be more.
pub(super) const MODEL_COLUMNS: SystemTable = SystemTable {
    name: "model_columns",
    columns: &[
        ("project", Text),
        ("model", Text),
        ("version", Number),
        ("source_project", Text),
        ("source_view", Text),
        ("source_column", Text),
        ("unknown", Text),
    ],
    read: |session, node| model_columns(session, node, None),
};

/// A version of a model.
struct Version {
    project: Name,
    name: Name,
    number: u32,
    record: Hash,
}

/// The versions that have no rows yet.
struct Remaining {
    versions: vec::IntoIter<Version>,
    finder: ModelColumns,
}

impl Remaining {
    fn all(session: &Session, node: &Node) -> Self {
        let versions: Vec<Version> = {
            let meta = node.meta().read();
            let readable = meta.models().filter(|model| session.may_read(Some(&model.draft.project)));
            let versions = readable.map(|model| Version {
                project: model.draft.project.clone(),
                name: model.draft.name.clone(),
                number: model.version,
                record: model.record,
            });
            versions.collect()
        };
        Self { versions: versions.into_iter(), finder: ModelColumns::new(node) }
    }
}

fn model_columns(session: &Session, node: &Node, remaining: Option<Remaining>) -> Page {
    let mut remaining = remaining.unwrap_or_else(|| Remaining::all(session, node));
    let mut rows = Vec::new();
    for version in remaining.versions.by_ref().take(PAGE_MODELS) {
        rows.extend(rows_of(session, &version, remaining.finder.behind(node, version.record)));
        if rows.len() >= PAGE_ROWS {
            break;
        }
    }
    let has_more = !remaining.versions.as_slice().is_empty();
    Page::part(rows, has_more.then_some(remaining), self::model_columns)
}

fn rows_of(session: &Session, version: &Version, behind: ColumnsBehind) -> Vec<Row> {
    let ColumnsBehind { columns, requested, unknown } = behind;
    let model = row![&version.project, &version.name, version.number];
    let (mut rows, mut reasons) = (Vec::new(), BTreeSet::new());
    let of_views = columns.into_iter().map(|(project, view, column)| (project, Some(view), column));
    let of_requests = requested.into_iter().map(|(project, column)| (project, None::<Name>, column));
    for (project, view, column) in of_views.chain(of_requests) {
        if session.may_read(Some(&project)) {
            rows.push([model.clone(), row![&project, view.as_ref(), column, None::<&str>]].concat());
        } else {
            reasons.insert(HIDDEN.to_owned());
        }
    }
    for (project, reason) in unknown {
        let is_readable = project.is_none_or(|project| session.may_read(Some(&project)));
        reasons.insert(if is_readable { reason } else { HIDDEN.to_owned() });
    }
    let unknown_row =
        |reason: String| [model.clone(), row![None::<&str>, None::<&str>, None::<&str>, reason]].concat();
    rows.extend(reasons.into_iter().map(unknown_row));
    rows
}
