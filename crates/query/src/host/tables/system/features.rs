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

/// One row for each feature of each version of a view. Owner and tags are those of the view. Of a view that is only shared with the
/// caller, it has the shared features of the newest version, without their aggregates, which name private columns.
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
        let offered = session.catalog.offered_features(|share| {
            session.may_read(Some(&share.with)) && !session.may_read(Some(&share.project))
        });
        let foreign = offered.keys().filter_map(|view| session.catalog.view_by_id(*view));
        Page::all(views(session).chain(foreign).flat_map(|view| {
            let shared = offered.get(&view.id);
            let said = node.definitions().annotations(NodeKind::View, &view.project, &view.name);
            let of_view = row![said.owner.as_deref(), tags(&said)];
            let feature_row = |feature: &Feature| {
                let aggregate = view
                    .aggregate(feature.name.as_str())
                    .filter(|_| shared.is_none())
                    .map(ToString::to_string);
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
                .filter(|feature| shared.is_none_or(|shared| shared.contains(&feature.name)))
                .map(|feature| [feature_row(feature), of_view.clone()].concat())
                .collect::<Vec<_>>()
        }))
    },
};
