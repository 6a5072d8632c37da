//! The content of a definition file, before names are resolved.
//!
//! These types are read from files, and [written](super::Export) to files. A field that is not stated is left out when it is written.

mod aggregates;
mod derived;
mod field_conditions;
mod files;
#[cfg(test)]
mod schema;
mod selection;
mod source;
mod view;
mod watches;

use std::collections::BTreeMap;

use lineate_types::Name;
use serde::{Deserialize, Serialize};

pub use aggregates::{Aggregate, BucketValue, Fraction, Identity};
pub use derived::{QueryColumn, QueryPlan, Refresh};
pub use files::Files;
pub use selection::Selection;
pub use source::Source;
pub use view::{CreatedTime, NaiveTimes, View, ViewKind};
pub use watches::{Check, Gate, Limit, Monitor};

use super::watches::LeakKind;

/// One definition file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Definitions {
    /// The project of all definitions in the file.
    #[cfg_attr(test, schemars(with = "schema::Name"))]
    pub project: Name,
    /// The things that features describe, such as customers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub entities: Vec<Entity>,
    /// Feature views: tables of features over time.
    #[serde(default, deserialize_with = "view::checked_views", skip_serializing_if = "Vec::is_empty")]
    pub views: Vec<View>,
    /// Feature services: the lists of features that models read.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<Service>,
    /// Queries that find bad data.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub checks: Vec<Check>,
    /// Drift monitors and promotion gates of models.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub monitors: Vec<Monitor>,
}

/// A kind of thing that features describe, such as a customer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Entity {
    /// The name.
    #[cfg_attr(test, schemars(with = "schema::Name"))]
    pub name: Name,
    /// The columns that identify it, in order. They cannot change while a view uses the entity.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<TypedName>,
    /// A description for people.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
}

/// A key of an entity, or a column of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Column"))]
#[serde(deny_unknown_fields)]
pub struct TypedName {
    /// The name.
    #[cfg_attr(test, schemars(with = "schema::Name"))]
    pub name: Name,
    /// The type, such as `int64` or `list<string>`.
    #[serde(rename = "type")]
    pub data_type: String,
    /// A description for people.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
}

/// A feature of a view.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Feature {
    /// The name.
    #[cfg_attr(test, schemars(with = "schema::Name"))]
    pub name: Name,
    /// The type, such as `int64` or `list<string>`.
    #[serde(rename = "type")]
    pub data_type: String,
    /// The name of the feature in the previous version, if it was renamed. The feature keeps its values.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<schema::Name>"))]
    pub was: Option<Name>,
    /// The name of its column in the data, if it is another one, or a path such as `price.amount`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// A description for people.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
}

/// A finding of `lineate dataset leaks` that is no leak. It is listed as accepted, and neither warns nor fails.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Accept {
    /// The rule: `later_time`, `open_period`, `restated`, `missing_refresh`, `tells_label` or `shared_split`. An accepted `restated`
    /// covers only the writes before it was applied with its present reason.
    #[cfg_attr(test, schemars(with = "schema::LeakKind"))]
    pub kind: LeakKind,
    /// A feature of the view, or a column of the service, such as `users__country`. Default: all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub feature: Option<String>,
    /// The reason. It is recorded.
    pub why: String,
}

/// A feature service: the list of features that a model reads.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Service {
    /// The name.
    #[cfg_attr(test, schemars(with = "schema::Name"))]
    pub name: Name,
    /// The features, in the order of the output columns: `sales.amount`, `sales.*`, `sales@v2.amount`, the shared `crm/profile.tenure`,
    /// or a selection.
    pub features: Vec<Selection>,
    /// Columns that requests and labels must have beside the keys, for use in `on_demand`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub request: Vec<TypedName>,
    /// Features that are computed for each request and label. Their columns follow the others.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub on_demand: Vec<OnDemandFeature>,
    /// Who is responsible for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// A description for people.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// Any other metadata, such as `{team: risk}`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(test, schemars(with = "BTreeMap<String, serde_json::Value>"))]
    pub tags: BTreeMap<String, String>,
    /// Findings of `lineate dataset leaks` that are no leaks in its training sets. Changing them makes no new version.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accept: Vec<Accept>,
}

/// A feature that is computed for each request and label.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct OnDemandFeature {
    /// The name of its column.
    #[cfg_attr(test, schemars(with = "schema::Name"))]
    pub name: Name,
    /// An expression in SQL, such as `amount / customer__average`. It can use the stored features, the keys, the columns of `request`,
    /// earlier on-demand features, and `as_of()`, which is the time of the label or the lookup.
    pub expression: String,
    /// Whether it is only for later on-demand features, and is not returned.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hidden: bool,
    /// A description for people.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
}
