//! `system.features`.

use lineate_types::{Feature, NodeKind};

use super::{
    Page, SystemTable,
    values::{
        ColumnType::{Number, Text},
        row,
    },
    views::{tags, views},
};

/// One row for each feature of each version of a view. Owner and tags are those of the view.
pub(super) const FEATURES: SystemTable = SystemTable {
    name: "features",
    columns: &[
        ("project", Text),
        ("view", Text),
        ("version", Number),
        ("name", Text),
        ("type", Text),
        ("aggregate", Text),
        ("description", Text),
        ("owner", Text),
        ("tags", Text),
    ],
    read: |session, node| {
        Page::all(views(session).flat_map(|view| {
            let said = node.definitions().annotations(NodeKind::View, &view.project, &view.name);
            let of_view = row![said.owner.as_deref(), tags(&said)];
            let feature_row = |feature: &Feature| {
                let aggregate = view.aggregate(feature.name.as_str()).map(ToString::to_string);
                row![
                    &view.project,
                    &view.name,
                    view.version,
                    &feature.name,
                    feature.data_type.to_string(),
                    aggregate,
                    said.columns.get(feature.name.as_str()).map(String::as_str),
                ]
            };
            view.features
                .iter()
                .map(|feature| [feature_row(feature), of_view.clone()].concat())
                .collect::<Vec<_>>()
        }))
    },
};
