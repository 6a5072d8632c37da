//! Resolves a service: which columns come from which view, and which keys they need.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arrow::{
    array::{ArrayRef, RecordBatch, UInt32Array},
    compute::take,
    datatypes::{DataType as ArrowType, Field, FieldRef, Fields, Schema, SchemaRef},
};
use lineate_segment::schema::{EntityKeys, arrow_field};
use lineate_state::catalog::Catalog;
use lineate_types::{
    DataType, EntityKey, KeyColumn, KeyFeature, KeyType, Name, Notice, Pooling, ServiceDefinition,
    ViewDefinition,
};

use super::{EventPlan, KeyLists, OnDemandInput, OnDemandPlan};
use crate::{Error, Result, expressions::CompileExpression, foreign_keys::ForeignKey};

/// A resolved service version.
#[derive(Debug, Clone)]
pub struct ServicePlan {
    /// The service version.
    pub service: ServiceDefinition,
    /// Its views, in the order of their first columns. Those with only hidden features are last.
    pub views: Vec<ViewPlan>,
    /// The output columns: the stored features, named `alias__feature`, then the on-demand features. All are nullable.
    pub output: SchemaRef,
    /// The columns of the hidden stored features. Their positions follow those of the output.
    pub hidden: Fields,
    /// The on-demand features, if there are any.
    pub on_demand: Option<Arc<OnDemandPlan>>,
}

/// A view that a service uses under one alias.
#[derive(Debug, Clone)]
pub struct ViewPlan {
    /// The prefix of the names of its columns.
    pub alias: Name,
    /// The view version.
    pub view: Arc<ViewDefinition>,
    /// For each key of the view, the column that contains it, unless it is one of [`Self::key_features`].
    pub key_columns: Vec<Name>,
    /// The keys that callers do not send.
    pub key_features: Vec<KeyFromFeature>,
    /// What it returns for a list of keys, if one of those is a list.
    pub pooling: Option<Pooling>,
    /// The features, with their names and types in storage. The hidden ones are last.
    pub features: SchemaRef,
    /// For each feature that is not hidden, its position in the output.
    pub columns: Vec<usize>,
    /// For each hidden feature, its position in the service ([`ServicePlan::field`]).
    pub hidden: Vec<usize>,
    /// How the features follow from events, in their order, if the view has aggregates.
    pub events: Option<Arc<EventPlan>>,
}

/// A key of a view that is the value of a feature of another view.
#[derive(Debug, Clone)]
pub struct KeyFromFeature {
    /// The position of the key among those of the view.
    pub key: usize,
    /// The position of the other view in [`ServicePlan::views`]. Callers send all of its keys.
    pub view: usize,
    /// The feature, with its name and type in storage. The service need not return it.
    pub feature: FieldRef,
    /// The other view with only this feature, which has no position in the output.
    pub source: Arc<ViewPlan>,
}

impl KeyFromFeature {
    /// Whether the feature is a list, and each of its elements a key. The map of a `count` with `by` stands for such a list.
    pub fn is_list(&self) -> bool {
        self.is_map() || matches!(self.feature.data_type(), ArrowType::List(_))
    }

    /// Whether the feature is the map of a `count` with `by`.
    pub fn is_map(&self) -> bool {
        matches!(self.feature.data_type(), ArrowType::Map(..))
    }
}

impl ServicePlan {
    /// Resolves a service with the catalog that contains it. Without `compile`, its on-demand features cannot be computed.
    ///
    /// # Errors
    /// Returns an error if the catalog lacks a view or feature of the service. That would be a bug.
    pub fn of(
        catalog: &Catalog,
        service: &ServiceDefinition,
        compile: Option<CompileExpression>,
    ) -> Result<Self> {
        let mut views: Vec<(ViewPlan, Vec<Field>)> = Vec::new();
        let (mut output, mut hidden) = (Vec::with_capacity(service.features.len()), Vec::new());
        let first_hidden = service.returned_features().count() + service.returned_on_demand().count();
        for wanted in service.returned_features().chain(service.features.iter().filter(|one| one.is_hidden()))
        {
            let lacks = || {
                Error::Internal(format!("service `{service}` uses a view or feature that the catalog lacks"))
            };
            let view = catalog.view_by_id(wanted.view).ok_or_else(lacks)?;
            let (_, feature) = view.feature(wanted.feature.as_str()).ok_or_else(lacks)?;
            if !wanted.keys.iter().map(|mapping| &mapping.key).eq(view.keys.iter().map(|key| &key.name)) {
                return Err(lacks());
            }
            let known = views.iter().position(|(plan, _)| plan.alias == wanted.alias);
            let position = known.unwrap_or_else(|| {
                let plan = ViewPlan {
                    alias: wanted.alias.clone(),
                    view: Arc::new(view.clone()),
                    key_columns: wanted.keys.iter().map(|key| key.column.clone()).collect(),
                    key_features: Vec::new(),
                    pooling: wanted.pooling,
                    features: Arc::new(Schema::empty()),
                    columns: Vec::new(),
                    hidden: Vec::new(),
                    events: None,
                };
                views.push((plan, Vec::new()));
                views.len() - 1
            });
            let column = arrow_field(&wanted.column(), &wanted.data_type(view).ok_or_else(lacks)?, true);
            let (plan, fields) = views.get_mut(position).expect("invariant: it was found or pushed");
            if wanted.is_hidden() {
                plan.hidden.push(first_hidden + hidden.len());
                hidden.push(column);
            } else {
                plan.columns.push(output.len());
                output.push(column);
            }
            fields.push(arrow_field(feature.column.as_str(), &feature.data_type, true));
        }
        let key_features =
            views.iter().map(|(plan, _)| key_features(catalog, service, plan, &views, compile));
        let key_features = key_features.collect::<Result<Vec<_>>>()?;
        let views = views.into_iter().zip(key_features).map(|((plan, fields), key_features)| {
            let events = event_plan(catalog, service, &plan, compile)?;
            Ok(ViewPlan { features: Arc::new(Schema::new(fields)), key_features, events, ..plan })
        });
        let views = views.collect::<Result<Vec<ViewPlan>>>()?;
        let on_demand = service.on_demand.as_ref();
        let stored: Vec<(usize, &Field)> =
            output.iter().enumerate().chain((first_hidden..).zip(&hidden)).collect();
        let on_demand = on_demand
            .map(|on_demand| OnDemandPlan::of(on_demand, service.revision, &stored, compile))
            .transpose()?;
        output.extend(on_demand.iter().flat_map(OnDemandPlan::fields).map(|field| field.as_ref().clone()));
        Ok(Self {
            service: service.clone(),
            views,
            output: Arc::new(Schema::new(output)),
            hidden: hidden.into(),
            on_demand: on_demand.map(Arc::new),
        })
    }

    /// The number of stored features in the output, whose columns come first.
    #[inline]
    pub fn stored_features(&self) -> usize {
        self.service.features.len() - self.hidden.len()
    }

    /// The column at a position in the service: one of the output, or after these a hidden stored feature.
    pub fn field(&self, position: usize) -> Option<&FieldRef> {
        let output = self.output.fields();
        output.get(position).or_else(|| self.hidden.get(position - output.len()))
    }

    /// The positions in the output of the on-demand features that are computed from a stored feature, also through other expressions.
    pub fn computed_from(&self, feature: usize) -> impl Iterator<Item = usize> {
        let columns = self.on_demand.iter().flat_map(|on_demand| &on_demand.columns);
        let columns = (self.stored_features()..).zip(columns);
        columns
            .filter(move |(_, column)| column.inputs.contains(&OnDemandInput::Feature(feature)))
            .map(|(at, _)| at)
    }

    /// What requests and labels must have beside the keys.
    #[inline]
    pub fn request_columns(&self) -> &[(Name, DataType)] {
        self.on_demand.as_ref().map_or(&[], |on_demand| &on_demand.request)
    }

    /// The views that a column of the output depends on.
    pub fn views_of(&self, column: usize) -> impl Iterator<Item = &ViewPlan> {
        let computed = column.checked_sub(self.stored_features());
        let computed = computed.and_then(|position| self.on_demand.as_ref()?.columns.get(position));
        self.views.iter().filter(move |view| match computed {
            None => view.columns.contains(&column),
            Some(computed) => {
                view.positions().any(|feature| computed.inputs.contains(&OnDemandInput::Feature(feature)))
            }
        })
    }

    /// Returns the key columns by the names that they have in the data (`from`), which requests and labels may use, too. A name is left out
    /// if several keys have it, or if the service needs a column of this name.
    pub fn key_sources(&self) -> BTreeMap<String, Name> {
        let mut needed: BTreeSet<&str> =
            self.request_columns().iter().map(|(name, _)| name.as_str()).collect();
        let mut keys: BTreeMap<&str, BTreeSet<&Name>> = BTreeMap::new();
        for plan in &self.views {
            for (column, key) in plan.sent_keys() {
                needed.insert(column.as_str());
                // A key that the service reads from another column is known by that one alone.
                if *column == key.name
                    && let Some(source) = plan.view.source_of(column)
                {
                    keys.entry(source).or_default().insert(column);
                }
            }
        }
        keys.retain(|source, keys| keys.len() == 1 && !needed.contains(*source));
        keys.into_iter()
            .filter_map(|(source, mut keys)| Some((source.to_owned(), keys.pop_first()?.clone())))
            .collect()
    }

    /// Returns each key column that callers send once, with the type that the views expect.
    ///
    /// # Errors
    /// Returns an error if two views expect different types for a column.
    pub fn key_columns(&self) -> Result<Vec<(Name, KeyType)>> {
        let mut columns: Vec<(Name, KeyType)> = Vec::new();
        for plan in &self.views {
            for (name, key) in plan.sent_keys() {
                match columns.iter().find(|(known, _)| known == name) {
                    None => columns.push((name.clone(), key.key_type)),
                    Some((_, known)) if *known == key.key_type => {}
                    Some((_, known)) => {
                        return Err(Error::Invalid(format!(
                            "column `{name}` is used for a key of type {known} and one of type {}; map one of them to another column with `keys`",
                            key.key_type
                        )));
                    }
                }
            }
        }
        Ok(columns)
    }

    /// A notice for each expression that has failed since this plan was resolved. Those of shared views are private, and not quoted.
    pub fn failure_notices(&self) -> Vec<Notice> {
        let mut notices = Vec::new();
        for ViewPlan { view, events, .. } in &self.views {
            let mut failures = events.iter().flat_map(|events| events.failures());
            let owner = &view.project;
            if *owner == self.service.project {
                notices.extend(failures);
            } else if let Some(notice) = failures.next() {
                let message = format!(
                    "an expression in the aggregates of {owner}/{view} failed and was null instead; ask project `{owner}` to check them"
                );
                notices.push(Notice::new(notice.code, message));
            }
        }
        notices.extend(self.on_demand.iter().flat_map(|features| features.failures()));
        notices
    }

    /// The key of one of its views, as columns of its training sets. `None` if a part comes from a feature that it does not return.
    pub fn key_in_training_set(&self, view: &ViewPlan) -> Option<ForeignKey> {
        let mut columns: Vec<(FieldRef, KeyType)> = Vec::new();
        for (position, (sent, key)) in view.key_columns.iter().zip(&view.view.keys).enumerate() {
            let field = match view.key_features.iter().find(|from| from.key == position) {
                None => Arc::new(arrow_field(sent.as_str(), &key.key_type.data_type(), true)),
                Some(from) => {
                    let source = self.views.get(from.view)?;
                    let (place, _) = source.features.column_with_name(from.feature.name())?;
                    Arc::clone(self.field(*source.columns.get(place)?)?)
                }
            };
            columns.push((field, key.key_type));
        }
        Some(ForeignKey::of_view(&view.view, columns))
    }
}

/// Resolves the features of a view that the service reads, if they are aggregates.
fn event_plan(
    catalog: &Catalog,
    service: &ServiceDefinition,
    plan: &ViewPlan,
    compile: Option<CompileExpression>,
) -> Result<Option<Arc<EventPlan>>> {
    if plan.view.aggregates().is_none() {
        return Ok(None);
    }
    let wanted = service.returned_features().chain(service.features.iter().filter(|one| one.is_hidden()));
    let wanted = wanted.filter(|wanted| wanted.alias == plan.alias);
    let features = wanted.filter_map(|wanted| Some(plan.view.feature(wanted.feature.as_str())?.0));
    Ok(Some(Arc::new(EventPlan::of(catalog, &plan.view, &features.collect::<Vec<_>>(), compile)?)))
}

/// Resolves the keys of a view that come from features. `views` are all views of the service.
fn key_features(
    catalog: &Catalog,
    service: &ServiceDefinition,
    plan: &ViewPlan,
    views: &[(ViewPlan, Vec<Field>)],
    compile: Option<CompileExpression>,
) -> Result<Vec<KeyFromFeature>> {
    let of_view = service.features.iter().find(|feature| feature.alias == plan.alias);
    let keys = of_view.into_iter().flat_map(|feature| feature.keys.iter().enumerate());
    let lacks = || Error::Internal(format!("service `{service}` takes a key from a feature that it lacks"));
    let resolve = |(key, from): (usize, &KeyFeature)| {
        let source = views.iter().enumerate().find(|(_, (plan, _))| plan.alias == from.alias);
        let (view, (source, _)) = source.ok_or_else(lacks)?;
        let (position, feature) = source.view.feature(from.feature.as_str()).ok_or_else(lacks)?;
        let feature = Arc::new(arrow_field(feature.column.as_str(), &feature.data_type, true));
        let events =
            source.view.aggregates().map(|_| EventPlan::of(catalog, &source.view, &[position], compile));
        let source = ViewPlan {
            features: Arc::new(Schema::new(vec![feature.clone()])),
            columns: Vec::new(),
            hidden: Vec::new(),
            events: events.transpose()?.map(Arc::new),
            ..source.clone()
        };
        Ok(KeyFromFeature { key, view, feature, source: Arc::new(source) })
    };
    keys.filter_map(|(key, mapping)| Some((key, mapping.from.as_ref()?))).map(resolve).collect()
}

impl ViewPlan {
    /// For each of [`Self::features`], its position in the service.
    pub fn positions(&self) -> impl Iterator<Item = usize> {
        self.columns.iter().chain(&self.hidden).copied()
    }

    /// This view, and those that its keys come from.
    pub fn with_key_sources(&self) -> impl Iterator<Item = &Self> {
        [self].into_iter().chain(self.key_features.iter().map(|from| &*from.source))
    }

    /// Whether the keys of a map are repeated by their counts, because there is no pool.
    pub fn repeats_keys(&self) -> bool {
        self.pooling == Some(Pooling::List) && self.key_features.iter().any(KeyFromFeature::is_map)
    }

    /// Whether another view of the service is looked up by the same keys.
    pub fn has_keys_of(&self, other: &Self) -> bool {
        let source = |from: &KeyFromFeature| (from.key, from.view, from.feature.clone());
        self.view.keys == other.view.keys
            && self.key_columns == other.key_columns
            && self.key_features.iter().map(source).eq(other.key_features.iter().map(source))
            && self.repeats_keys() == other.repeats_keys()
    }

    /// Whether another alias reads the same view by the same map, so that both find the same rows.
    pub fn has_rows_of(&self, other: &Self) -> bool {
        self.view.id == other.view.id
            && self.key_features.iter().any(KeyFromFeature::is_map)
            && self.has_keys_of(other)
    }

    /// The keys that callers send, each with its column.
    pub fn sent_keys(&self) -> impl Iterator<Item = (&Name, &KeyColumn)> {
        let keys = self.key_columns.iter().zip(&self.view.keys).enumerate();
        keys.filter(|(key, _)| self.key_features.iter().all(|from| from.key != *key)).map(|(_, sent)| sent)
    }

    /// Returns the key of each row, or `None` if a part of it is null. The batch must contain the key columns.
    ///
    /// # Errors
    /// Returns an error if a column is missing, or if a key is too long.
    pub fn keys(&self, rows: &RecordBatch) -> Result<Vec<Option<EntityKey>>> {
        self.keys_with(rows, &[])
    }

    /// Like [`Self::keys`], given the values of each of [`Self::key_features`]. A key that these make too long is `None`, since no row has it.
    ///
    /// # Errors
    /// Those of [`Self::keys`].
    pub fn keys_with(&self, rows: &RecordBatch, features: &[ArrayRef]) -> Result<Vec<Option<EntityKey>>> {
        self.encode(&self.key_parts(rows, features)?, rows.num_rows())
    }

    /// Like [`Self::keys_with`], if one of the features is a list. Returns a key for each element of all lists.
    ///
    /// # Errors
    /// Those of [`Self::keys`].
    pub fn listed_keys(
        &self,
        rows: &RecordBatch,
        features: &[ArrayRef],
        lists: &KeyLists,
    ) -> Result<Vec<Option<EntityKey>>> {
        let parts = self.listed_parts(rows, features, lists)?;
        let parts: Vec<_> = parts.iter().map(|(values, key_type)| (values, *key_type)).collect();
        self.encode(&parts, lists.elements().len())
    }

    /// The columns that [`Self::listed_keys`] encodes.
    ///
    /// # Errors
    /// Returns an error if a column is missing.
    pub fn listed_parts(
        &self,
        rows: &RecordBatch,
        features: &[ArrayRef],
        lists: &KeyLists,
    ) -> Result<Vec<(ArrayRef, KeyType)>> {
        let owners = || UInt32Array::from_iter_values(lists.owners().map(|row| row as u32));
        let list = self.key_features.iter().find(|from| from.is_list()).map(|from| from.key);
        let mut parts: Vec<(ArrayRef, KeyType)> = Vec::new();
        for (key, (column, key_type)) in self.key_parts(rows, features)?.into_iter().enumerate() {
            let values =
                if list == Some(key) { lists.elements().clone() } else { take(column, &owners(), None)? };
            parts.push((values, key_type));
        }
        Ok(parts)
    }

    /// The column of each key.
    fn key_parts<'r>(
        &self,
        rows: &'r RecordBatch,
        features: &'r [ArrayRef],
    ) -> Result<Vec<(&'r ArrayRef, KeyType)>> {
        let mut columns = Vec::with_capacity(self.key_columns.len());
        for (position, (name, key)) in self.key_columns.iter().zip(&self.view.keys).enumerate() {
            let column = match self.key_features.iter().position(|from| from.key == position) {
                Some(feature) => features.get(feature),
                None => rows.column_by_name(name.as_str()),
            };
            let column = column.ok_or_else(|| {
                Error::Invalid(format!(
                    "column `{name}` is missing; view `{}` needs it for its key `{}`",
                    self.view, key.name
                ))
            })?;
            columns.push((column, key.key_type));
        }
        Ok(columns)
    }

    fn encode(&self, parts: &[(&ArrayRef, KeyType)], rows: usize) -> Result<Vec<Option<EntityKey>>> {
        let keys = EntityKeys::of_rows(parts, rows)?;
        let key = |row| match keys.key(row) {
            Err(_) if !self.key_features.is_empty() => Ok(None),
            key => Ok(key?),
        };
        (0..rows).map(key).collect()
    }
}
