//! Warns of what an erasure of entity keys does not keep away: keys that a refresh computes again, and other versions of erased events.
//!
//! Both follow from definitions. No rows are read, so the messages only say what can happen.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use lineate_node::{
    Node,
    api::{EntityKeys, ErasureTerm},
    refresh::views_leaving_out_erased_keys,
    sql::SqlEngine,
};
use lineate_types::{DerivedInput, EventIdentity, HistoryId, Name, ViewDefinition, ViewId};

/// The derived views whose refreshes can tell from their inputs when an erased key is back. Without a query engine, none is known to.
pub(crate) async fn filtered_views(
    node: &Node,
    engine: Option<&Arc<dyn SqlEngine>>,
    keys: &EntityKeys,
) -> BTreeSet<ViewId> {
    match engine {
        Some(engine) => views_leaving_out_erased_keys(node, engine, keys).await,
        None => BTreeSet::new(),
    }
}

/// Returns the warnings about the histories that lose rows, each with its project. `apart` are the derived views that only pass on the keys
/// of their inputs, and `filtered` are the [`filtered_views`].
pub(crate) fn warnings(
    node: &Node,
    keys: &EntityKeys,
    term: ErasureTerm,
    losing: &BTreeSet<HistoryId>,
    apart: &BTreeSet<ViewId>,
    filtered: &BTreeSet<ViewId>,
) -> Vec<(Option<Name>, String)> {
    let catalog = node.catalog();
    let views = catalog.views().filter(|view| losing.contains(&view.history));
    let newest: BTreeMap<HistoryId, &ViewDefinition> = views.map(|view| (view.history, view)).collect();
    let mut found = Vec::new();
    for view in newest.into_values() {
        let project = &view.project;
        let mut columns = Vec::new();
        if let Some(derived) = view.derived().filter(|_| !apart.contains(&view.id)) {
            for links in &derived.inputs {
                let Some(input) = catalog.view_by_id(links.view) else { continue };
                columns.extend(unsearched_key_sources(node, view, input, links));
            }
        }
        if !columns.is_empty() {
            let is_kept_out =
                term == ErasureTerm::ForGood && keys.contains_key(&(project.clone(), view.entity.clone()));
            let effect = if is_kept_out || filtered.contains(&view.id) {
                "leaves the erased keys out, but"
            } else {
                "leaves the erased keys out until a view of their entity has a new row of them, but"
            };
            let message = format!(
                "a refresh of view {project}/{view} {effect} its keys depend on {}, which the erasure does not search; if the keys are \
                 there, withdraw those rows, or add aggregates by that key and erase again",
                columns.join(", ")
            );
            found.push((Some(project.clone()), message));
        }
        let effect = if node.erasures().row_eraser().erases_replaced_versions(view) {
            "can count again if it is pushed or loaded again; remove all versions of such events from your files, tables and topics"
        } else {
            "stays and can count again; delete such events if they must not count"
        };
        for entity in changeable_second_keys(node, keys, view) {
            let message = format!(
                "if an erased event of view {project}/{view} has a version with another {entity}, or none, that version {effect}"
            );
            found.push((Some(project.clone()), message));
        }
    }
    found
}

/// The columns of an input that the keys of a derived view depend on, and in which an erasure does not look for such keys. This includes
/// columns that only select rows, because a definition does not tell them from those that have the values.
fn unsearched_key_sources(
    node: &Node,
    view: &ViewDefinition,
    input: &ViewDefinition,
    links: &DerivedInput,
) -> Vec<String> {
    let entity = (&view.project, &view.entity);
    let mut searched: BTreeSet<String> = BTreeSet::new();
    if (&input.project, &input.entity) == entity {
        searched.extend(input.keys.iter().map(|key| key.name.to_string()));
    }
    let foreign = node.erasures().row_eraser().foreign_keys(input);
    for key in foreign.iter().filter(|key| key.entity() == entity) {
        searched.extend(key.fields().map(|field| field.name().clone()));
    }
    let decides_key = |name: &Name| {
        view.keys.iter().any(|key| links.columns.contains(&(key.name.clone(), name.to_string())))
    };
    let own_keys = input.keys.iter().map(|key| (&key.name, &key.name));
    let features = input.features.iter().map(|feature| (&feature.name, &feature.column));
    own_keys
        .chain(features)
        .filter(|&(name, stored)| decides_key(name) && !searched.contains(stored.as_str()))
        .map(|(name, _)| format!("{input}.{name}"))
        .collect()
}

/// The erased entities that are second keys of a view's events, and in which two versions of an event can differ.
fn changeable_second_keys(node: &Node, keys: &EntityKeys, view: &ViewDefinition) -> BTreeSet<Name> {
    let Some(EventIdentity::Columns(id)) = &view.identity else { return BTreeSet::new() };
    let fixed: BTreeSet<&str> = view.keys.iter().map(|key| &key.name).chain(id).map(Name::as_str).collect();
    let foreign = node.erasures().row_eraser().foreign_keys(view);
    foreign
        .iter()
        .filter(|key| keys.contains_key(&(key.project.clone(), key.entity.clone())))
        .filter(|key| key.fields().any(|field| !fixed.contains(field.name().as_str())))
        .map(|key| key.entity.clone())
        .collect()
}
