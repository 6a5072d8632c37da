//! Names the columns of a log of predictions, and finds the entity keys among them.
//!
//! Each row names the version of the service that was looked up, and the service says which of its columns are keys of which entity.
//! The names are a stored format: logs of earlier releases have them, too.

mod layout;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arrow::datatypes::FieldRef;
use lineate_segment::schema::arrow_field;
use lineate_state::catalog::Catalog;
use lineate_types::{
    DataType, Feature, HistoryId, KeyFeature, KeyType, Name, ServiceDefinition, ViewDefinition,
    prediction_log::{KEY, MODEL, SERVICE, TIME, service_column},
};
use sha2::{Digest, Sha256};

use super::{Condition, ForeignKey};

pub use layout::LogLayout;

const LOOKED_UP_AT: &str = "looked_up_at";
const OUTPUT: &str = "output";
/// The greatest length of a column's name.
const NAME_BYTES: usize = 63;
/// The length of the hash at the end of a name that is too long or taken.
const HASH_DIGITS: usize = 8;

/// A service, with the key columns that a log has of it.
struct LoggedService<'a> {
    service: &'a ServiceDefinition,
    /// Its keys in the log, without a condition.
    keys: Vec<ForeignKey>,
    /// Whether the log has all its columns. That is so for every service that was logged, unless a column was removed since.
    is_complete: bool,
}

/// Returns the foreign keys of a history. There are none unless it is a log of predictions.
pub(super) fn foreign_keys(catalog: &Catalog, history: HistoryId) -> Vec<ForeignKey> {
    let mut versions: Vec<&ViewDefinition> =
        catalog.every_view().filter(|view| view.history == history).collect();
    versions.retain(|view| service_column(view).is_some());
    let Some(newest) = versions.pop() else { return Vec::new() };
    // An earlier version only adds something if a feature was renamed since.
    versions.retain(|view| !view.features.iter().all(|feature| newest.features.contains(feature)));
    let mut keys = Vec::new();
    for key in [newest].into_iter().chain(versions).flat_map(|log| keys_of_version(catalog, log)) {
        if !keys.contains(&key) {
            keys.push(key);
        }
    }
    keys
}

/// A view into which predictions are logged.
#[derive(Debug, Clone, Copy)]
pub struct PredictionLog<'a>(&'a ViewDefinition);

impl<'a> PredictionLog<'a> {
    /// Returns `None` if the view is no such log.
    pub fn of(view: &'a ViewDefinition) -> Option<Self> {
        service_column(view).map(|_| Self(view))
    }

    /// The name of a model's log.
    pub fn name_for(model: &Name) -> String {
        column_name(&format!("{model}_predictions"), |_| false)
    }

    /// Returns the service that a row names by a title, and the feature of the log for each of its columns.
    pub fn service(
        self,
        catalog: &'a Catalog,
        title: &str,
    ) -> Option<(&'a ServiceDefinition, BTreeMap<String, &'a Feature>)> {
        let version = title.rsplit('/').next()?;
        let namesakes = catalog.every_service().filter(|service| service.to_string() == version);
        let namesakes: Vec<_> =
            namesakes.filter_map(|service| LoggedService::of(catalog, service, self.0)).collect();
        let service = by_title(catalog, self.0, &namesakes).get(title)?.service;
        let columns = columns_of(catalog, service)?;
        let logged = logged_columns(&columns, self.0)
            .into_iter()
            .map(|(column, feature)| (column.to_owned(), feature));
        Some((service, logged.collect()))
    }

    /// The views whose values the log can have without their keys, because a service takes these from a feature that it does not return.
    pub fn views_without_keys(self, catalog: &'a Catalog) -> Vec<&'a ViewDefinition> {
        let mut views = BTreeSet::new();
        for service in catalog.every_service() {
            let is_returned = |from: &KeyFeature| {
                service.returned_features().any(|one| one.alias == from.alias && one.feature == from.feature)
            };
            let mut without_keys = Vec::new();
            for feature in &service.features {
                if !feature.keys.iter().filter_map(|key| key.from.as_ref()).all(is_returned) {
                    without_keys.push(feature.view);
                }
            }
            if !without_keys.is_empty()
                && LoggedService::of(catalog, service, self.0).is_some_and(|one| one.is_complete)
            {
                views.extend(without_keys);
            }
        }
        views.into_iter().filter_map(|view| catalog.view_by_id(view)).collect()
    }

    /// The features that have the time of a lookup which was too long ago for `as_of`. A row has a value in at most one of them. They
    /// have another name if the usual one has another type, or `is_taken` by a column of the row's service.
    pub fn lookup_times(self, is_taken: impl Fn(&Name) -> bool) -> Vec<&'a Name> {
        let names = [
            LOOKED_UP_AT.to_owned(),
            format!("{LOOKED_UP_AT}_timestamp"),
            column_name(LOOKED_UP_AT, |_| true),
        ];
        let features = names.iter().filter_map(|name| self.0.feature(name)).map(|(_, feature)| feature);
        let times = features.filter(|feature| feature.data_type == DataType::Timestamp);
        times.map(|feature| &feature.name).filter(|name| !is_taken(name)).collect()
    }
}

fn keys_of_version(catalog: &Catalog, log: &ViewDefinition) -> Vec<ForeignKey> {
    let Some(column) = service_column(log).map(stored_field) else { return Vec::new() };
    let services = catalog.every_service().filter_map(|service| LoggedService::of(catalog, service, log));
    let services: Vec<LoggedService<'_>> = services.filter(|logged| !logged.keys.is_empty()).collect();
    // Each distinct key, with the values of the column `service` for which it holds.
    let mut keys: Vec<(&ForeignKey, BTreeSet<String>)> = Vec::new();
    for (title, logged) in by_title(catalog, log, &services) {
        for key in &logged.keys {
            match keys.iter_mut().find(|(known, _)| *known == key) {
                Some((_, titles)) => titles.extend([title.clone()]),
                None => keys.push((key, [title.clone()].into())),
            }
        }
    }
    let with_condition = |(key, values): (&ForeignKey, BTreeSet<String>)| {
        let complete = services.iter().filter(|logged| logged.is_complete).flat_map(|logged| &logged.keys);
        let mut rivals = complete.filter(|other| other.columns == key.columns).peekable();
        let is_implied = rivals.peek().is_some() && rivals.all(|other| other == key);
        ForeignKey {
            condition: Some(Condition { column: column.clone(), values, is_implied }),
            ..key.clone()
        }
    };
    keys.into_iter().map(with_condition).collect()
}

/// Returns the services by the titles that rows have for them: `project/name@vN`, or `name@vN` if the caller named no project.
///
/// The store does not record which project was the default when a row was written. If several projects have the version, it is the one
/// whose columns the log has, then that of the model, then today's default.
fn by_title<'s, 'a>(
    catalog: &Catalog,
    log: &ViewDefinition,
    services: &'s [LoggedService<'a>],
) -> BTreeMap<String, &'s LoggedService<'a>> {
    let mut titles = BTreeMap::new();
    let mut namesakes: BTreeMap<String, Vec<&LoggedService<'_>>> = BTreeMap::new();
    for logged in services {
        titles.insert(format!("{}/{}", logged.service.project, logged.service), logged);
        namesakes.entry(logged.service.to_string()).or_default().push(logged);
    }
    let evidence = |logged: &LoggedService<'_>| {
        let project = &logged.service.project;
        [logged.is_complete, *project == log.project, Some(project) == catalog.default_project()]
    };
    for (title, mut candidates) in namesakes {
        let best = candidates.iter().map(|logged| evidence(logged)).max().filter(|best| best.contains(&true));
        candidates.retain(|logged| Some(evidence(logged)) == best);
        if let [only] = candidates[..] {
            titles.insert(title, only);
        }
    }
    titles
}

impl<'a> LoggedService<'a> {
    fn of(catalog: &Catalog, service: &'a ServiceDefinition, log: &ViewDefinition) -> Option<Self> {
        let columns = columns_of(catalog, service)?;
        let logged = logged_columns(&columns, log);
        let mut keys = Vec::new();
        for feature in &service.features {
            let view = catalog.view_by_id(feature.view)?;
            let parts = feature.keys.iter().zip(&view.keys).map(|(mapping, key)| {
                // A key that comes from a feature is in the log if the service returns that feature, which can be a list of keys.
                let from = mapping.from.as_ref().map(|from| format!("{}__{}", from.alias, from.feature));
                let column = from.as_deref().unwrap_or(mapping.column.as_str());
                Some((stored_field(logged.get(column)?), key.key_type))
            });
            let Some(columns) = parts.collect::<Option<Vec<(FieldRef, KeyType)>>>() else { continue };
            let (project, entity) = (view.project.clone(), view.entity.clone());
            let key = ForeignKey { project, entity, columns, condition: None, search: None };
            if !key.columns.is_empty() && !keys.contains(&key) {
                keys.push(key);
            }
        }
        let is_complete = logged.len() == columns.len();
        Some(Self { service, keys, is_complete })
    }
}

/// The columns of a service with their types, in the order in which they get their names: keys, features, and those of requests.
fn columns_of(catalog: &Catalog, service: &ServiceDefinition) -> Option<Vec<(String, DataType)>> {
    let (mut columns, mut features): (Vec<(String, DataType)>, Vec<_>) = Default::default();
    for feature in &service.features {
        let view = catalog.view_by_id(feature.view)?;
        for (mapping, key) in feature.keys.iter().zip(&view.keys) {
            if mapping.from.is_none() && columns.iter().all(|(known, _)| known != mapping.column.as_str()) {
                columns.push((mapping.column.to_string(), key.key_type.data_type()));
            }
        }
        if !feature.is_hidden() {
            features.push((feature.column(), feature.data_type(view)?));
        }
    }
    columns.extend(features);
    let computed = service.returned_on_demand().map(|feature| (&feature.name, &feature.data_type));
    let request = service.request_columns().iter().map(|column| (&column.name, &column.data_type));
    for (name, data_type) in computed.chain(request) {
        match columns.iter_mut().find(|(known, _)| known == name.as_str()) {
            Some((_, known)) => *known = data_type.clone(),
            None => columns.push((name.to_string(), data_type.clone())),
        }
    }
    Some(columns)
}

/// Returns the feature of the log for each column of a service that it has. If the usual name was taken by a feature of another type, the
/// name ends with the type.
fn logged_columns<'c, 'l>(
    columns: &'c [(String, DataType)],
    log: &'l ViewDefinition,
) -> BTreeMap<&'c str, &'l Feature> {
    let titles = titles_of(columns);
    let mut taken: BTreeSet<String> = titles.iter().cloned().collect();
    let mut logged = BTreeMap::new();
    for ((column, data_type), title) in columns.iter().zip(titles) {
        let names = names_for(title, data_type, &taken);
        let mut present = names.iter().map_while(|name| log.feature(name)).map(|(_, feature)| feature);
        if let Some(feature) = present.find(|feature| feature.data_type == *data_type) {
            taken.insert(feature.name.to_string());
            logged.insert(column.as_str(), feature);
        }
    }
    logged
}

/// The usual name in a log of each column of a service.
fn titles_of(columns: &[(String, DataType)]) -> Vec<String> {
    let (mut titles, mut taken) = (Vec::new(), BTreeSet::<String>::new());
    for (column, _) in columns {
        let is_taken =
            |name: &str| [KEY, TIME, MODEL, SERVICE, OUTPUT].contains(&name) || taken.contains(name);
        let title = column_name(column, is_taken);
        taken.insert(title.clone());
        titles.push(title);
    }
    titles
}

/// The names that values of a type can have. They have the first one that no feature of another type has.
fn names_for(title: String, data_type: &DataType, taken: &BTreeSet<String>) -> [String; 3] {
    let typed = format!("{title} {data_type}");
    let second = column_name(&typed, |name| taken.contains(name));
    let third = column_name(&typed, |name| name == second);
    [title, second, third]
}

/// `name` of `python/lineate/_names.py`, for a text that begins with a letter.
fn column_name(text: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let lower = text.to_lowercase();
    let words = lower.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let mut name = words.collect::<Vec<_>>().join("_");
    if name.len() <= NAME_BYTES && !is_taken(&name) {
        return name;
    }
    name.truncate(NAME_BYTES - HASH_DIGITS - 1);
    let digest = Sha256::digest(text.as_bytes());
    let mut digits = hex::encode(digest);
    digits.truncate(HASH_DIGITS);
    format!("{}_{digits}", name.trim_end_matches('_'))
}

fn stored_field(feature: &Feature) -> FieldRef {
    Arc::new(arrow_field(feature.column.as_str(), &feature.data_type, true))
}
