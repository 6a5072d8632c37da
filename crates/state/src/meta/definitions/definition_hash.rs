//! The hash of a definition, which its record contains (`docs/formats/command.md`). It covers everything that can
//! change an answer, but not the ids that a store assigns to views and histories.

use std::collections::BTreeMap;

use lineate_types::{DataType, Feature, Hash, Name, Revision, ServiceDefinition, ViewDefinition};
use minicbor::Encode;

use crate::{catalog::Catalog, codec};

/// The version of the hashed forms. Another version results in other hashes for the same definitions.
const FORM_VERSION: u8 = 1;

#[derive(Encode)]
struct ViewForm<'a> {
    #[n(0)]
    project: &'a Name,
    #[n(1)]
    name: &'a Name,
    #[n(2)]
    version: u32,
    #[n(3)]
    entity: &'a Name,
    #[n(4)]
    keys: &'a [lineate_types::KeyColumn],
    #[n(5)]
    event_time: &'a Name,
    #[n(6)]
    created_time: Option<&'a Name>,
    #[n(7)]
    ttl: Option<lineate_types::DurationUs>,
    #[n(8)]
    naive_times_are_utc: bool,
    #[n(9)]
    features: &'a [Feature],
    /// The first version of the view that shares its rows.
    #[n(10)]
    history_since: u32,
    /// Absent in the form if there are none.
    #[n(11)]
    sources: Option<&'a BTreeMap<Name, String>>,
    /// Absent in the form if there is none.
    #[n(12)]
    retention: Option<lineate_types::DurationUs>,
    /// Absent in the form if there is none.
    #[n(13)]
    identity: Option<&'a lineate_types::EventIdentity>,
    /// Absent in the form if there are none.
    #[n(14)]
    aggregates: Option<AggregatesForm<'a>>,
    /// Absent in the form if there is no query.
    #[n(15)]
    derived: Option<DerivedForm<'a>>,
    /// Absent in the form if there are none.
    #[n(16)]
    files: Option<&'a lineate_types::FileOptions>,
    /// Absent in the form if it is the first.
    #[n(17)]
    revision: Revision,
}

#[derive(Encode)]
struct DerivedForm<'a> {
    #[n(0)]
    sql: &'a str,
    /// Their names and versions.
    #[n(1)]
    inputs: Vec<(&'a Name, u32)>,
    #[n(2)]
    schedule: Option<lineate_types::Schedule>,
}

#[derive(Encode)]
struct AggregatesForm<'a> {
    #[n(0)]
    events: &'a Name,
    #[n(1)]
    events_version: u32,
    #[n(2)]
    features: &'a [lineate_types::Aggregate],
}

#[derive(Encode)]
struct ServiceForm<'a> {
    #[n(0)]
    project: &'a Name,
    #[n(1)]
    name: &'a Name,
    #[n(2)]
    version: u32,
    #[n(3)]
    features: Vec<ServiceFeatureForm<'a>>,
    /// Absent in the form if there are none.
    #[n(4)]
    on_demand: Option<&'a lineate_types::OnDemand>,
    /// Absent in the form if it is the first.
    #[n(5)]
    revision: Revision,
}

#[derive(Encode)]
struct ServiceFeatureForm<'a> {
    /// `project/name` if it belongs to another project.
    #[n(0)]
    view: String,
    #[n(1)]
    view_version: u32,
    #[n(2)]
    alias: &'a Name,
    #[n(3)]
    feature: &'a Name,
    #[n(4)]
    keys: &'a [lineate_types::KeyMapping],
    /// This and the next field are absent in the form if the feature has neither.
    #[n(5)]
    hidden: Option<bool>,
    #[n(6)]
    pooling: Option<lineate_types::Pooling>,
}

/// The definition hash of a view version.
pub(super) fn of_view(catalog: &Catalog, view: &ViewDefinition) -> Hash {
    Hash::of(&form_of_view(catalog, view))
}

/// The definition hash of a service version.
pub(super) fn of_service(catalog: &Catalog, service: &ServiceDefinition) -> Hash {
    Hash::of(&form_of_service(catalog, service))
}

/// The bytes that are hashed for a view version.
pub(in crate::meta) fn form_of_view(catalog: &Catalog, view: &ViewDefinition) -> Vec<u8> {
    let of_history = catalog.every_view_in(view.history);
    // The form lists the stated time like a feature, so a checker finds all stored columns without knowing what it is.
    let stated = view.stated_time().map(|column| Feature::new(column.clone(), DataType::Timestamp));
    let features: Vec<Feature> = stated.into_iter().chain(view.features.iter().cloned()).collect();
    let form = ViewForm {
        project: &view.project,
        name: &view.name,
        version: view.version,
        entity: &view.entity,
        keys: &view.keys,
        event_time: &view.event_time,
        created_time: view.created_time.as_ref(),
        ttl: view.ttl,
        naive_times_are_utc: view.naive_times_are_utc,
        features: &features,
        history_since: of_history.map(|other| other.version).min().unwrap_or(view.version),
        sources: view.sources.as_ref(),
        retention: view.retention,
        files: view.files.as_ref(),
        revision: view.revision,
        identity: view.identity.as_ref(),
        aggregates: view.aggregates().map(|aggregates| {
            let events = catalog.view_by_id(aggregates.events);
            let events = events.expect("invariant: aggregates are defined after their events");
            AggregatesForm {
                events: &events.name,
                events_version: events.version,
                features: &aggregates.features,
            }
        }),
        derived: view.derived().map(|derived| {
            let inputs = derived.inputs.iter().map(|input| {
                let input = catalog.view_by_id(input.view);
                let input = input.expect("invariant: a derived view is defined after its inputs");
                (&input.name, input.version)
            });
            DerivedForm { sql: &derived.sql, inputs: inputs.collect(), schedule: derived.schedule }
        }),
    };
    codec::encode_as(FORM_VERSION, &form)
}

/// The bytes that are hashed for a service version.
pub(in crate::meta) fn form_of_service(catalog: &Catalog, service: &ServiceDefinition) -> Vec<u8> {
    let features = service.features.iter().map(|feature| {
        let view = catalog.view_by_id(feature.view);
        let view = view.expect("invariant: a service is defined after its views");
        ServiceFeatureForm {
            view: if view.project == service.project {
                view.name.to_string()
            } else {
                format!("{}/{}", view.project, view.name)
            },
            view_version: view.version,
            alias: &feature.alias,
            feature: &feature.feature,
            keys: &feature.keys,
            hidden: feature.hidden,
            pooling: feature.pooling,
        }
    });
    let form = ServiceForm {
        project: &service.project,
        name: &service.name,
        version: service.version,
        features: features.collect(),
        on_demand: service.on_demand.as_ref(),
        revision: service.revision,
    };
    codec::encode_as(FORM_VERSION, &form)
}

#[cfg(test)]
mod tests {
    use lineate_types::{DurationUs, HistoryId, ViewId};

    use super::*;

    fn view(id: u32, history: u32) -> ViewDefinition {
        let name = |text: &str| text.parse().expect("a name");
        ViewDefinition {
            id: ViewId(id),
            history: HistoryId(history),
            project: name("p"),
            name: name("v"),
            version: 1,
            entity: name("e"),
            keys: vec![],
            event_time: name("t"),
            created_time: None,
            ttl: None,
            retention: None,
            identity: None,
            computation: None,
            files: None,
            naive_times_are_utc: false,
            sources: None,
            features: vec![],
            revision: Revision::FIRST,
        }
    }

    #[test]
    fn definition_hash_covers_the_ttl_but_no_ids() {
        let catalog = Catalog::default();
        let first = of_view(&catalog, &view(1, 1));
        assert_eq!(first, of_view(&catalog, &view(7, 9)));
        assert_ne!(first, of_view(&catalog, &ViewDefinition { ttl: Some(DurationUs(1)), ..view(1, 1) }));
        assert_ne!(first, of_view(&catalog, &ViewDefinition { revision: Revision::LATEST, ..view(1, 1) }));
        assert_eq!(first.to_string(), "b3:48d66d30e3243d8f4043036c58e014ff67f45492f6bb0a76741ddd6bf244b1f0");
    }
}
