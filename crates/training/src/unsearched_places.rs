//! Names the places that can have a person's data by their definitions, and that an erasure does not search.
//!
//! No rows are read, so the messages are the same for every key of an entity.

use std::collections::BTreeSet;

use lineate_node::{
    Node,
    api::{EntityKeys, ErasureTerm},
};
use lineate_state::catalog::{Catalog, sources::Origin};
use lineate_types::{
    Action, EntityDefinition, Name, Phrase, ServiceDefinition, ServiceFeature, ViewDefinition, phrase,
};

/// Returns the warnings for a request to erase some keys in a sweep, each with its project.
pub fn places_that_sweeps_miss(
    node: &Node,
    keys: &EntityKeys,
    term: ErasureTerm,
) -> BTreeSet<(Option<Name>, Phrase)> {
    let catalog = node.catalog();
    let mut found = warnings(node, &catalog, keys, term);
    for (project, name) in keys.keys() {
        if catalog.entity(project, name).is_ok_and(|entity| entity.keys.len() > 1) {
            let message = phrase!(
                "in a long recorded query, a sweep only finds a key of {project}/{name} whose values are near each other; \
                 after the sweep, `lineate erase --plan` names the queries that are left"
            );
            found.insert((Some(project.clone()), message));
        }
    }
    found
}

/// Returns the warnings for an erasure of some keys, each with its project.
pub(crate) fn warnings(
    node: &Node,
    catalog: &Catalog,
    keys: &EntityKeys,
    term: ErasureTerm,
) -> BTreeSet<(Option<Name>, Phrase)> {
    let mut warnings = warnings_across_shares(catalog, keys);
    // The projects and names of the views that can have the keys, whether they are searched or not.
    let mut with_keys: BTreeSet<(&Name, &Name)> = BTreeSet::new();
    for (project, name) in keys.keys() {
        let Ok(entity) = catalog.entity(project, name) else { continue };
        for view in catalog.views() {
            let stored = events_or_self(catalog, view);
            if !searched_columns(node, stored, entity).is_empty() {
                with_keys.insert((&stored.project, &stored.name));
            } else if has_combined_key(view, entity) {
                with_keys.insert((&stored.project, &stored.name));
                // Aggregates by the key of their events have nothing that the events lack.
                let repeats_events = stored.id != view.id && stored.entity == view.entity;
                if !repeats_events && !keys.contains_key(&(project.clone(), view.entity.clone())) {
                    let message = phrase!(
                        "view {project}/{} has the key columns of {name} among those of entity {}; name its keys with {option}, too",
                        view.name, view.entity;
                        option = Action::option_erased_entity()
                    );
                    warnings.insert((Some(project.clone()), message));
                }
            }
        }
        for (view, column) in columns_supplying_keys(catalog, entity) {
            let Some((stored_name, _)) = view.stored_column(column.as_str()) else { continue };
            if searched_columns(node, view, entity).contains(stored_name.as_str()) {
                continue;
            }
            with_keys.insert((&view.project, &view.name));
            let advice = if view.keys.is_empty() {
                Phrase::from("remove the view")
            } else {
                phrase!("name their keys of entity {} with {option}, too", view.entity; option = Action::option_erased_entity())
            };
            let message = phrase!(
                "view {}/{} has keys of {name} in its column {column}, which is not searched; if such rows are about the person, {advice}",
                view.project, view.name;
                advice = advice
            );
            warnings.insert((Some(view.project.clone()), message));
        }
    }
    for (project, view) in with_keys {
        if let Some(source) = catalog.source(project, view) {
            // A caller who may learn the name of another project's view need not have access to its paths and connections.
            let is_own_project = keys.keys().any(|(erased_in, _)| erased_in == project);
            let origin = if is_own_project { format!(" ({source})") } else { String::new() };
            let advice = match term {
                ErasureTerm::Ordinary => phrase!(
                    "its old rows stay out, unless a later time makes them look new; if it has the person, remove them there, run \
                     {wait}, and erase after that";
                    wait = Action::wait_for_source(format!("{project}/{view}"))
                ),
                ErasureTerm::ForGood => Phrase::from(
                    "its rows with these keys stay out; if it has the person, remove them there, too",
                ),
            };
            let message = phrase!("the source of view {project}/{view}{origin} is not searched; {advice}"; advice = advice);
            warnings.insert((Some(project.clone()), message));
        }
        if let Some(rejected) = view_with_rejected_files(node, catalog, project, view) {
            let message = phrase!(
                "errors of rejected files in view {project}/{rejected} can quote values of the person without their key; look at \
                 {rejected}__history, and name such files with {option}, too";
                option = Action::erase_rejected_file(project)
            );
            warnings.insert((Some(project.clone()), message));
        }
    }
    warnings
}

/// Warns if only one of two entities is erased that a consumer reads by the same columns: its own, and that of a shared view.
fn warnings_across_shares(catalog: &Catalog, keys: &EntityKeys) -> BTreeSet<(Option<Name>, Phrase)> {
    let is_erased = |view: &ViewDefinition| keys.contains_key(&(view.project.clone(), view.entity.clone()));
    let mut warnings = BTreeSet::new();
    for service in catalog.every_service() {
        let (consumer, mut aliases) = (&service.project, BTreeSet::new());
        for feature in service.features.iter().filter(|feature| aliases.insert(feature.alias.clone())) {
            let Some(shared) = catalog.view_by_id(feature.view).filter(|view| view.project != *consumer)
            else {
                continue;
            };
            let (owner, entity) = (&shared.project, &shared.entity);
            for own in
                catalog.views().filter(|view| view.project == *consumer && has_key_of(view, service, feature))
            {
                let message = match (is_erased(shared), is_erased(own)) {
                    (true, false) => format!(
                        "view {consumer}/{} has the key columns of {owner}/{entity}, and is not searched; if it has the same people, \
                         erase their keys of entity {consumer}/{}, too",
                        own.name, own.entity
                    ),
                    (false, true) => format!(
                        "project {consumer} also reads {owner}/{entity} by these key columns, and what has only that entity is not \
                         searched; if it has the same people, ask an operator of {owner} to erase them, too"
                    ),
                    _ => continue,
                };
                warnings.insert((Some(consumer.clone()), Phrase::from(message)));
            }
        }
    }
    warnings
}

/// Whether the key of a view has all key columns of a feature: by their names, or because the service reads both from the same columns.
fn has_key_of(view: &ViewDefinition, service: &ServiceDefinition, feature: &ServiceFeature) -> bool {
    let of_view = service.features.iter().filter(|other| other.view == view.id);
    let sent = of_view.flat_map(|other| &other.keys).map(|key| &key.column);
    let columns: BTreeSet<&Name> = view.keys.iter().map(|key| &key.name).chain(sent).collect();
    !feature.keys.is_empty()
        && feature.keys.iter().all(|key| columns.contains(&key.column) || columns.contains(&key.key))
}

/// The view with the events of a view of aggregates, and otherwise the view itself.
fn events_or_self<'c>(catalog: &'c Catalog, view: &'c ViewDefinition) -> &'c ViewDefinition {
    view.aggregates().and_then(|aggregates| catalog.view_by_id(aggregates.events)).unwrap_or(view)
}

fn is_of_entity(view: &ViewDefinition, entity: &EntityDefinition) -> bool {
    view.project == entity.project && view.entity == entity.name
}

/// Whether the key of a view has all key columns of an entity, and more.
fn has_combined_key(view: &ViewDefinition, entity: &EntityDefinition) -> bool {
    view.project == entity.project
        && view.keys.len() > entity.keys.len()
        && entity.keys.iter().all(|key| view.keys.iter().any(|own| own.name == key.name))
}

/// The stored names of the columns that an erasure reads to find keys of an entity.
fn searched_columns(node: &Node, view: &ViewDefinition, entity: &EntityDefinition) -> BTreeSet<String> {
    let mut searched: BTreeSet<String> = BTreeSet::new();
    if is_of_entity(view, entity) {
        searched.extend(view.keys.iter().map(|key| key.name.to_string()));
    }
    let foreign = node.erasures().row_eraser().foreign_keys(view);
    for key in foreign.iter().filter(|key| key.entity() == (&entity.project, &entity.name)) {
        searched.extend(key.fields().map(|field| field.name().clone()));
    }
    searched
}

/// The columns from which services take keys of an entity. Removed services count, because the rows still have the keys.
fn columns_supplying_keys<'c>(
    catalog: &'c Catalog,
    entity: &EntityDefinition,
) -> Vec<(&'c ViewDefinition, &'c Name)> {
    let mut columns = Vec::new();
    for service in catalog.every_service() {
        for feature in &service.features {
            let Some(looked_up) = catalog.view_by_id(feature.view) else { continue };
            if !is_of_entity(looked_up, entity) && !has_combined_key(looked_up, entity) {
                continue;
            }
            for mapping in &feature.keys {
                if let Some(from) = &mapping.from
                    && entity.keys.iter().any(|key| key.name == mapping.key)
                    && let Some(of_alias) = service.features.iter().find(|other| other.alias == from.alias)
                    && let Some(supplier) = catalog.view_by_id(of_alias.view)
                {
                    let stored = events_or_self(catalog, supplier);
                    // The rows are gone once all versions of the view are removed.
                    if catalog.view_versions(&stored.project, &stored.name).is_empty() {
                        continue;
                    }
                    // An aggregate stores nothing: the keys are in the columns of events that it is computed from.
                    match supplier.aggregate(from.feature.as_str()) {
                        Some(aggregate) => {
                            let keys = aggregate.by.as_ref().or(aggregate.value.as_ref());
                            let inputs = keys.into_iter().flat_map(|keys| &keys.inputs);
                            columns.extend(inputs.map(|input| (stored, input)));
                        }
                        None => columns.push((stored, &from.feature)),
                    }
                }
            }
        }
    }
    columns
}

/// The name of the view with the errors of the files that the source of a view has rejected, if there are any. The errors outlast the source.
fn view_with_rejected_files(node: &Node, catalog: &Catalog, project: &Name, view: &Name) -> Option<Name> {
    let rejected = catalog.rejected_versions(project, view).pop()?;
    let reads_files = node
        .meta()
        .read()
        .source(project, view)
        .is_some_and(|stored| matches!(stored.source.origin, Origin::Files { .. }));
    let has_rows = node
        .rows()
        .read()
        .history(rejected.history)
        .is_some_and(|rows| rows.open.is_some() || !rows.frozen.is_empty() || !rows.sealed.is_empty());
    (reads_files && has_rows).then(|| rejected.name.clone())
}
