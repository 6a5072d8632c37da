//! Describes the differences between two versions of a service.

use std::collections::BTreeMap;

use lineate_types::{Name, Pooling, ServiceDefinition, ServiceFeature};

use super::{Catalog, on_demand, revisions};

/// Returns one line for each view with another version or other keys, then one for each added or removed feature.
pub(super) fn differences(
    catalog: &Catalog,
    old: &ServiceDefinition,
    new: &ServiceDefinition,
) -> Vec<String> {
    let (was, is) = (by_alias(old), by_alias(new));
    let mut lines = Vec::from_iter(revisions::difference(old.revision, new.revision));
    for (alias, feature) in &is {
        let Some(before) = was.get(alias) else { continue };
        let view = |feature: &ServiceFeature| {
            catalog
                .view_by_id(feature.view)
                .map_or_else(|| feature.view.to_string(), |view| Catalog::view_title(view, &new.project))
        };
        if before.view != feature.view {
            lines.push(format!("{alias}: {} -> {}", view(before), view(feature)));
        }
        if before.keys != feature.keys {
            lines.push(format!("{alias}: keys {} -> {}", keys(before), keys(feature)));
        }
        if before.pooling != feature.pooling {
            let pool = |feature: &ServiceFeature| feature.pooling.map_or("none", Pooling::as_str);
            lines.push(format!("{alias}: pool {} -> {}", pool(before), pool(feature)));
        }
    }
    let column = |feature: &ServiceFeature| match feature.is_hidden() {
        true => format!("{} (hidden)", feature.column()),
        false => feature.column(),
    };
    let missing = |feature: &&ServiceFeature, from: &ServiceDefinition| {
        !from.features.iter().any(|other| {
            (&other.alias, &other.feature, other.hidden) == (&feature.alias, &feature.feature, feature.hidden)
        })
    };
    let added = new.features.iter().filter(|feature| missing(feature, old));
    lines.extend(added.map(|feature| format!("+ {}", column(feature))));
    let removed = old.features.iter().filter(|feature| missing(feature, new));
    lines.extend(removed.map(|feature| format!("- {}", column(feature))));
    lines.extend(on_demand::differences(old, new));
    if lines.is_empty() {
        lines.push("the order of its features".into());
    }
    lines
}

/// Returns one feature for each alias. All features of an alias share the view and its keys.
fn by_alias(service: &ServiceDefinition) -> BTreeMap<&Name, &ServiceFeature> {
    service.features.iter().map(|feature| (&feature.alias, feature)).collect()
}

fn keys(feature: &ServiceFeature) -> String {
    let keys = feature.keys.iter().map(|mapping| format!("{}: {mapping}", mapping.key));
    format!("{{{}}}", keys.collect::<Vec<_>>().join(", "))
}
