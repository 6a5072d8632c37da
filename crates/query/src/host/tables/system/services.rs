//! `system.services`.

use lineate_types::{NodeKind, OnDemandFeature, ServiceFeature};

use super::{
    Page, SystemTable,
    values::{
        ColumnType::{Number, Text},
        Value, row,
    },
    views::tags,
};

/// One row for each feature of each version of a service. Owner, description and tags are those of the service.
/// Only a feature that the service computes has a description of its own there. A hidden feature has no column.
pub(super) const SERVICES: SystemTable = SystemTable {
    name: "services",
    columns: &[
        ("project", Text),
        ("name", Text),
        ("version", Number),
        ("column", Text),
        ("view", Text),
        ("view_version", Number),
        ("feature", Text),
        ("expression", Text),
        ("owner", Text),
        ("description", Text),
        ("tags", Text),
        ("column_description", Text),
    ],
    read: |session, node| {
        let services = session.catalog.services();
        let services = services.filter(|service| session.may_read(Some(&service.project)));
        Page::all(services.flat_map(|service| {
            let said = node.definitions().annotations(NodeKind::Service, &service.project, &service.name);
            let annotations = row![said.owner.as_deref(), said.description.as_deref(), tags(&said)];
            let feature_row = |feature: &ServiceFeature| {
                let (view, column) = (session.catalog.view_by_id(feature.view), feature.column());
                let name = view.map(|view| {
                    if view.project == service.project {
                        view.name.to_string()
                    } else {
                        format!("{}/{}", view.project, view.name)
                    }
                });
                row![
                    &service.project,
                    &service.name,
                    service.version,
                    (!feature.is_hidden()).then_some(column.as_str()),
                    name,
                    view.map(|view| view.version),
                    &feature.feature,
                    Value::Null,
                ]
            };
            let computed_row = |feature: &OnDemandFeature| {
                row![
                    &service.project,
                    &service.name,
                    service.version,
                    (!feature.is_hidden()).then_some(&feature.name),
                    Value::Null,
                    Value::Null,
                    feature.is_hidden().then_some(&feature.name),
                    feature.expression.as_str(),
                ]
            };
            let computed = service.on_demand_features().iter().map(computed_row);
            let rows = service.features.iter().map(feature_row).chain(computed);
            let names = service.on_demand_features().iter().map(|feature| feature.name.as_str());
            let described =
                service.features.iter().map(|_| None).chain(names.map(|name| said.columns.get(name)));
            let whole = |(row, text): (_, Option<&String>)| {
                [row, annotations.clone(), row![text.map(String::as_str)]].concat()
            };
            rows.zip(described).map(whole).collect::<Vec<_>>()
        }))
    },
};
