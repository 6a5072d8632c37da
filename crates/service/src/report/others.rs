//! Finds the values of other people in the rows that an erasure of a person would take.
//!
//! An erasure rather takes too much, and a report must rather show too little. A prediction or a label can have features of several people,
//! and a rejected message only resembles one of the person. Other people are the other keys of the person's entities.
//!
//! | the row | is written |
//! |---|---|
//! | has the person's key among those that a caller sent | without the features of other people |
//! | has only other people among these keys | without any values |
//! | took the person's key from a feature that is no list | without the features of other people |
//! | was found in another way | without any values, unless that way leads to one person only |

use std::collections::{BTreeMap, BTreeSet};

use arrow::{
    array::{Array, ArrayRef, AsArray, RecordBatch},
    compute::cast,
    datatypes::DataType,
};
use lineate_node::{LogLayout, PredictionLog, api::EntityKeys};
use lineate_segment::schema::{EntityKeys as KeyColumns, arrow_type};
use lineate_state::{
    catalog::{Catalog, sources::rejects_of},
    command::CreateDataset,
};
use lineate_types::{
    EntityKey, KeyMapping, KeyType, Name, ServiceDefinition, ServiceFeature, ViewDefinition,
};

use crate::App;

/// Decides for the rows of one table which values to leave out.
pub(super) struct Others<'a> {
    app: &'a App,
    catalog: &'a Catalog,
    keys: &'a EntityKeys,
    /// The keys that every row has.
    subjects: Vec<Subject>,
    /// If the table is a log of predictions, and the keys that its rows have by the title of their service.
    log: Option<(PredictionLog<'a>, BTreeMap<String, Vec<Subject>>)>,
    /// What a row that is about another person loses.
    values: BTreeSet<String>,
    /// Whether a row is the person's if none of its subjects says whose it is.
    is_unambiguous: bool,
}

/// A key in the rows of a table that can be the person's, and what was looked up with it.
struct Subject {
    /// The project and the name of its entity.
    entity: (Name, Name),
    /// Its columns. `None` if the table lacks one, or if it stands for several people.
    key: Option<Vec<(String, KeyType)>>,
    /// Whether it is the row's own key or was sent by a caller, and does not come from a feature.
    is_sent: bool,
    /// The columns that depend on it.
    columns: BTreeSet<String>,
}

/// Whose key a subject is in one row.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Owner {
    Person,
    /// It is null.
    NoKey,
    /// It is another key, or is not known.
    Other,
}

impl<'a> Others<'a> {
    /// For a table that has no values of others.
    pub(super) fn none(app: &'a App, catalog: &'a Catalog, keys: &'a EntityKeys) -> Self {
        Self {
            app,
            catalog,
            keys,
            subjects: Vec::new(),
            log: None,
            values: BTreeSet::new(),
            is_unambiguous: true,
        }
    }

    /// For the rows of a view, under the names that users see.
    pub(super) fn in_view(
        app: &'a App,
        catalog: &'a Catalog,
        keys: &'a EntityKeys,
        view: &'a ViewDefinition,
    ) -> Self {
        let (mut others, log) = (Self::none(app, catalog, keys), PredictionLog::of(view));
        if log.is_none() && rejects_of(view).is_none() {
            return others;
        }
        let own_key = view.keys.iter().map(|key| Some(key.name.to_string()));
        others.subjects = others.subject(view, own_key, true, BTreeSet::new()).into_iter().collect();
        let names = view.features.iter().map(|feature| feature.name.to_string());
        let values = names.filter(|name| ![LogLayout::MODEL, LogLayout::SERVICE].contains(&name.as_str()));
        Self {
            log: log.map(|log| (log, BTreeMap::new())),
            values: values.collect(),
            is_unambiguous: false,
            ..others
        }
    }

    /// For the rows of a training set.
    pub(super) fn in_dataset(
        app: &'a App,
        catalog: &'a Catalog,
        keys: &'a EntityKeys,
        draft: &CreateDataset,
    ) -> Self {
        let others = Self::none(app, catalog, keys);
        let names: BTreeSet<&str> = draft.columns.iter().map(|column| column.name.as_str()).collect();
        let wanted = (&draft.project, &draft.service, draft.service_version);
        let service = catalog.every_service().find(|one| (&one.project, &one.name, one.version) == wanted);
        let column_of = |name: &str| names.contains(name).then(|| name.to_owned());
        let mut subjects = service.map(|service| others.of_service(service, &column_of)).unwrap_or_default();
        let mut read: Vec<&ViewDefinition> = Vec::new();
        for target in draft.spine.targets() {
            let Some(view) = catalog.view_by_id(target.view) else { continue };
            let key = target.keys.iter().map(|name| column_of(name.as_str()));
            subjects.extend(others.subject(view, key, true, BTreeSet::from([target.name.to_string()])));
            read.push(view);
        }
        // Labels are also found by the rows that they were joined to, or selected from.
        let features = service.into_iter().flat_map(|service| &service.features);
        read.extend(features.filter_map(|feature| catalog.view_by_id(feature.view)));
        let projects = draft.projects(catalog);
        read.extend(catalog.views().filter(|view| {
            projects.contains(&view.project) && view.keys.iter().all(|key| names.contains(key.name.as_str()))
        }));
        let is_unambiguous = service.is_some() && !read.into_iter().any(|view| others.is_shared(view));
        let values = names.iter().filter(|name| **name != draft.spine.time_column.as_str());
        Self { subjects, values: values.map(|name| (*name).to_owned()).collect(), is_unambiguous, ..others }
    }

    /// The columns of a row whose values can be those of other people.
    pub(super) fn columns(&mut self, batch: &RecordBatch, row: usize) -> BTreeSet<String> {
        let title = self.logged_service(batch, row);
        let logged = self.log.as_ref().zip(title).and_then(|((_, services), title)| services.get(title));
        let subjects = self.subjects.iter().chain(logged.into_iter().flatten());
        let owners: Vec<(&Subject, Owner)> =
            subjects.map(|one| (one, one.owner(self.keys, batch, row))).collect();
        let has = |is_sent: bool, wanted: Owner| {
            owners.iter().any(|(subject, owner)| subject.is_sent == is_sent && *owner == wanted)
        };
        let is_own = has(true, Owner::Person)
            || (!has(true, Owner::Other) && (has(false, Owner::Person) || self.is_unambiguous));
        if !is_own {
            return self.values.clone();
        }
        let of_others = owners.iter().filter(|(_, owner)| *owner == Owner::Other);
        of_others.flat_map(|(subject, _)| subject.columns.iter().cloned()).collect()
    }

    /// In a log, returns the title of a row's service, and finds the subjects of that service once.
    fn logged_service<'b>(&mut self, batch: &'b RecordBatch, row: usize) -> Option<&'b str> {
        let (log, services) = self.log.as_ref()?;
        let titles = batch.column_by_name(LogLayout::SERVICE)?.as_string_opt::<i32>()?;
        let title = titles.is_valid(row).then(|| titles.value(row))?;
        if !services.contains_key(title) {
            let subjects = log.service(self.catalog, title).map(|(service, features)| {
                self.of_service(service, &|name: &str| Some(features.get(name)?.name.to_string()))
            });
            self.log.as_mut()?.1.insert(title.to_owned(), subjects.unwrap_or_default());
        }
        Some(title)
    }

    /// The subjects of a service, one for each alias. `column_of` returns the name that one of its columns has in the table.
    fn of_service(
        &self,
        service: &ServiceDefinition,
        column_of: &dyn Fn(&str) -> Option<String>,
    ) -> Vec<Subject> {
        let aliases: BTreeMap<&Name, &ServiceFeature> =
            service.features.iter().map(|one| (&one.alias, one)).collect();
        let mut subjects = Vec::new();
        for (alias, feature) in aliases {
            let Some(view) = self.catalog.view_by_id(feature.view) else { continue };
            let columns: BTreeSet<String> =
                depending_on(service, alias).iter().filter_map(|name| column_of(name)).collect();
            if self.is_shared(view) {
                let entity = (view.project.clone(), view.entity.clone());
                subjects.push(Subject { entity, key: None, is_sent: false, columns: columns.clone() });
            }
            let key_column = |key: &KeyMapping| match &key.from {
                None => column_of(key.column.as_str()),
                Some(_) if feature.pooling.is_some() => None,
                Some(from) => column_of(&format!("{}__{}", from.alias, from.feature)),
            };
            let is_sent = feature.keys.iter().all(|key| key.from.is_none());
            subjects.extend(self.subject(view, feature.keys.iter().map(key_column), is_sent, columns));
        }
        subjects
    }

    /// The key of a view in some columns of the table. `None` unless the view has one of the person's entities.
    fn subject(
        &self,
        view: &ViewDefinition,
        key_columns: impl Iterator<Item = Option<String>>,
        is_sent: bool,
        columns: BTreeSet<String>,
    ) -> Option<Subject> {
        let entity = (view.project.clone(), view.entity.clone());
        let key = key_columns.zip(&view.keys).map(|(column, key)| Some((column?, key.key_type))).collect();
        self.keys.contains_key(&entity).then_some(Subject { entity, key, is_sent, columns })
    }

    /// Whether a row of a view can be found by the keys of several people: in a message, in a list, or in different columns.
    fn is_shared(&self, view: &ViewDefinition) -> bool {
        let foreign = self.app.node().erasures().row_eraser().foreign_keys(view);
        self.keys.keys().any(|(project, entity)| {
            let mut layouts: BTreeSet<Vec<&String>> = BTreeSet::new();
            for key in foreign.iter().filter(|key| key.entity() == (project, entity)) {
                if key.is_in_messages()
                    || key
                        .fields()
                        .any(|field| matches!(field.data_type(), DataType::List(_) | DataType::Map(..)))
                {
                    return true;
                }
                layouts.insert(key.fields().map(|field| field.name()).collect());
            }
            layouts.len() > 1
        })
    }
}

impl Subject {
    fn owner(&self, keys: &EntityKeys, batch: &RecordBatch, row: usize) -> Owner {
        match self.key_in(batch, row) {
            Some(None) => Owner::NoKey,
            Some(Some(key)) if keys.get(&self.entity).is_some_and(|keys| keys.contains(&key)) => {
                Owner::Person
            }
            Some(Some(_)) | None => Owner::Other,
        }
    }

    /// `None` if the key cannot be read, and `Some(None)` if it is null.
    fn key_in(&self, batch: &RecordBatch, row: usize) -> Option<Option<EntityKey>> {
        let mut values: Vec<(ArrayRef, KeyType)> = Vec::new();
        for (name, key_type) in self.key.as_ref()? {
            let value = batch.column_by_name(name)?.slice(row, 1);
            values.push((cast(&value, &arrow_type(&key_type.data_type())).ok()?, *key_type));
        }
        let columns: Vec<(&ArrayRef, KeyType)> =
            values.iter().map(|(value, key_type)| (value, *key_type)).collect();
        let key = KeyColumns::new(&columns).ok()?.key(0);
        key.ok()
    }
}

/// The columns of a service with the features of an alias, with those that are looked up by them, and with those computed from either.
fn depending_on(service: &ServiceDefinition, alias: &Name) -> Vec<String> {
    let is_keyed_by = |feature: &ServiceFeature| {
        feature.keys.iter().filter_map(|key| key.from.as_ref()).any(|from| from.alias == *alias)
    };
    let stored = service.features.iter().filter(|feature| feature.alias == *alias || is_keyed_by(feature));
    let mut columns: Vec<String> = stored.map(ServiceFeature::column).collect();
    // An on-demand feature only uses earlier ones.
    for feature in service.on_demand_features() {
        if columns.iter().any(|column| feature.uses(column)) {
            columns.push(feature.name.to_string());
        }
    }
    columns
}
