//! `system.features`.

use lineate_types::Feature;

use super::{
    Page, SystemTable,
    values::{
        ColumnType::{Number, Text},
        row,
    },
    views::views,
};

/// One row for each feature of each version of a view.
pub(super) const FEATURES: SystemTable = SystemTable {
    name: "features",
    columns: &[
        ("project", Text),
        ("view", Text),
        ("version", Number),
        ("name", Text),
        ("type", Text),
        ("aggregate", Text),
    ],
    read: |session, _| {
        Page::all(views(session).flat_map(|view| {
            let feature_row = |feature: &Feature| {
                let aggregate = view.aggregate(feature.name.as_str()).map(ToString::to_string);
                row![
                    &view.project,
                    &view.name,
                    view.version,
                    &feature.name,
                    feature.data_type.to_string(),
                    aggregate
                ]
            };
            view.features.iter().map(feature_row).collect::<Vec<_>>()
        }))
    },
};
