//! The hashes by which records commit to definitions (`docs/formats/command.md`). Those of services are the same in both formats. Those of
//! views differ in how a feature is encoded.

use std::collections::BTreeMap;

use lineate_types::{Hash, ServiceDefinition, ViewDefinition, ViewId};
use minicbor::Encode;

/// All view versions of a store.
pub(crate) type Views = BTreeMap<ViewId, ViewDefinition>;

/// The hash of a view version in format 2, where features have no stored column.
pub(crate) fn of_old_view(views: &Views, view: &ViewDefinition) -> Hash {
    let features: Vec<_> = view.features.iter().map(|feature| (&feature.name, &feature.data_type)).collect();
    with_features(views, view, features)
}

/// The hash of a converted view version.
pub(crate) fn of_view(views: &Views, view: &ViewDefinition) -> Hash {
    with_features(views, view, &view.features)
}

/// The hash of a service version without on-demand features.
pub(crate) fn of_service(views: &Views, service: &ServiceDefinition) -> Hash {
    let features = service.features.iter().filter_map(|feature| {
        let view = views.get(&feature.view)?;
        Some((&view.name, view.version, &feature.alias, &feature.feature, &feature.keys))
    });
    hash((&service.project, &service.name, service.version, features.collect::<Vec<_>>()))
}

fn with_features(views: &Views, view: &ViewDefinition, features: impl Encode<()>) -> Hash {
    let of_history = views.values().filter(|other| other.history == view.history);
    let first_version = of_history.map(|other| other.version).min().unwrap_or(view.version);
    hash((
        &view.project,
        &view.name,
        view.version,
        &view.entity,
        &view.keys,
        &view.event_time,
        &view.created_time,
        view.ttl,
        view.naive_times_are_utc,
        features,
        first_version,
    ))
}

fn hash(form: impl Encode<()>) -> Hash {
    // The version of the form comes first.
    let mut bytes = vec![1];
    minicbor::encode(form, &mut bytes).expect("invariant: writing to a Vec cannot fail");
    Hash::of(&bytes)
}
