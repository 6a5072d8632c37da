//! The content of a definition file, before names are resolved.

mod aggregates;
mod derived;
mod field_conditions;
mod files;
#[cfg(test)]
mod schema;
mod source;
mod view_fields;
mod watches;

use std::{collections::BTreeMap, fmt};

use lineate_types::{FileOptions, KeyFeature, KnownAfter, Name, Past, Pooling};
use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, Visitor, value::MapAccessDeserializer},
};

pub use aggregates::{Aggregate, Aggregates, BucketValue, Fraction, Identity};
pub use derived::{Derived, QueryColumn, QueryPlan, Refresh};
pub use source::Source;
use view_fields::ViewFields;
pub use watches::{Check, Gate, Limit, Monitor};

use super::watches::{LeakKind, Rule};

/// One definition file.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Definitions {
    /// The project of all definitions in the file.
    #[cfg_attr(test, schemars(with = "schema::Name"))]
    pub project: Name,
    /// The things that features describe, such as customers.
    #[serde(default)]
    pub entities: Vec<Entity>,
    /// Feature views: tables of features over time.
    #[serde(default)]
    pub views: Vec<View>,
    /// Feature services: the lists of features that models read.
    #[serde(default)]
    pub services: Vec<Service>,
    /// Queries that find bad data.
    #[serde(default)]
    pub checks: Vec<Check>,
    /// Drift monitors and promotion gates of models.
    #[serde(default)]
    pub monitors: Vec<Monitor>,
}

/// A kind of thing that features describe, such as a customer.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Entity {
    /// The name.
    #[cfg_attr(test, schemars(with = "schema::Name"))]
    pub name: Name,
    /// The columns that identify it, in order. They cannot change while a view uses the entity.
    #[serde(default)]
    pub keys: Vec<TypedName>,
    /// A description for people.
    pub description: Option<String>,
}

/// A key of an entity, or a column of a request.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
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
    pub description: Option<String>,
}

/// A feature of a view.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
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
    #[cfg_attr(test, schemars(with = "Option<schema::Name>"))]
    pub was: Option<Name>,
    /// The name of its column in the data, if it is another one, or a path such as `price.amount`.
    pub from: Option<String>,
    /// A description for people.
    pub description: Option<String>,
}

/// How timestamps without a time zone are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum NaiveTimes {
    /// As UTC.
    Utc,
}

impl TryFrom<String> for NaiveTimes {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        match text.to_ascii_lowercase().as_str() {
            "utc" => Ok(Self::Utc),
            _ => Err(format!(
                "naive_times can only be `utc`, and not `{text}`; give local times their zone before they are loaded, in pandas \
                 `df[\"time\"] = df[\"time\"].dt.tz_localize(\"America/New_York\")`"
            )),
        }
    }
}

/// When a row became known.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum CreatedTime {
    /// This column says it.
    Column(Name),
    /// Some time after the event time, whose column is named: `date + 1d`.
    After(Name, KnownAfter),
}

impl TryFrom<String> for CreatedTime {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let name = |text: &str| Name::new(text).map_err(|cause| cause.to_string());
        match text.split_once('+') {
            None => Ok(Self::Column(name(&text)?)),
            Some((event_time, after)) => {
                let after = after.trim().parse::<KnownAfter>().map_err(|cause| cause.to_string())?;
                Ok(Self::After(name(event_time.trim())?, after))
            }
        }
    }
}

/// A feature view.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(try_from = "ViewFields")]
pub struct View {
    /// The name.
    pub name: Name,
    /// The entity. Without one, the view has no keys.
    pub entity: Option<Name>,
    /// The column of the event time.
    pub event_time: Name,
    /// When a row became known, if that is not its event time.
    pub created_time: Option<CreatedTime>,
    /// How long a row is valid, such as `3h`.
    pub ttl: Option<String>,
    /// How long rows are kept after their event time, such as `400d`. `None` keeps them for ever.
    pub retention: Option<String>,
    /// How timestamps without a time zone are read. `None` rejects them.
    pub naive_times: Option<NaiveTimes>,
    /// For keys and times: the name of the column in the data, if it is another one. Features have a `from` of their own.
    pub from: BTreeMap<Name, String>,
    /// The features, in order.
    pub features: Vec<Feature>,
    /// The owner.
    pub owner: Option<String>,
    /// A description for people.
    pub description: Option<String>,
    /// Any other labels.
    pub tags: BTreeMap<String, String>,
    /// Which rows are versions of the same event, if the rows are events.
    pub identity: Option<Identity>,
    /// How the store computes the features. `None` if callers write rows.
    pub computation: Option<Computation>,
    /// How its files are read.
    pub files: Option<FileOptions>,
    /// What each new row must meet.
    pub rules: Vec<Rule>,
    /// How old its newest event time may be, such as `2h`.
    pub fresh: Option<String>,
    /// Where a server reads its rows.
    pub source: Option<Source>,
    /// What its pushes and loads do to earlier labels. `None` leaves that as it is.
    pub past: Option<Past>,
    /// Whether an id occurs once for each key. `None` leaves that as it is.
    pub unique_ids: Option<bool>,
    /// The findings of `lineate dataset leaks` that it accepts.
    pub accept: Vec<Accept>,
}

/// A finding of `lineate dataset leaks` that is no leak. It is listed as accepted, and neither warns nor fails.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Accept {
    /// The rule: `later_time`, `open_period`, `restated`, `missing_refresh`, `tells_label` or `shared_split`. An accepted `restated`
    /// covers only the writes before it was applied with its present reason.
    #[cfg_attr(test, schemars(with = "schema::LeakKind"))]
    pub kind: LeakKind,
    /// A feature of the view, or a column of the service, such as `users__country`. Default: all.
    pub feature: Option<String>,
    /// The reason. It is recorded.
    pub why: String,
}

/// How the store computes the features of a view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Computation {
    /// Over windows of events. Of the other fields of the view, only the name, the entity and the annotations count.
    Aggregates(Aggregates),
    /// With a query over other views. Of the other fields of the view, the TTL and the retention count, too.
    Derived(Derived),
}

impl View {
    /// Its query, if it is a derived view.
    pub fn derived(&self) -> Option<&Derived> {
        match &self.computation {
            Some(Computation::Derived(derived)) => Some(derived),
            _ => None,
        }
    }
}

/// A feature service: the list of features that a model reads.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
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
    #[serde(default)]
    pub request: Vec<TypedName>,
    /// Features that are computed for each request and label. Their columns follow the others.
    #[serde(default)]
    pub on_demand: Vec<OnDemandFeature>,
    /// Who is responsible for it.
    pub owner: Option<String>,
    /// A description for people.
    pub description: Option<String>,
    /// Any other metadata, such as `{team: risk}`.
    #[serde(default)]
    #[cfg_attr(test, schemars(with = "BTreeMap<String, serde_json::Value>"))]
    pub tags: BTreeMap<String, String>,
    /// Findings of `lineate dataset leaks` that are no leaks in its training sets. Changing them makes no new version.
    #[serde(default)]
    pub accept: Vec<Accept>,
}

/// A feature that is computed for each request and label.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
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
    #[serde(default)]
    pub hidden: bool,
    /// A description for people.
    pub description: Option<String>,
}

/// Features of one view in a service: `weather.temp`, `weather.*`, `weather@v2.temp`, or a map, which can also rename
/// the view and map its keys to other columns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selection {
    /// The view. `@vN` selects a version other than the newest.
    pub view: String,
    /// The features; `None` means all.
    pub features: Option<Vec<Name>>,
    /// Features that are left out, if all others are taken.
    pub exclude: Vec<Name>,
    /// The prefix of the output columns; `None` means the name of the view.
    pub alias: Option<Name>,
    /// The column for each key of the view. Keys that are missing use the column with their own name.
    pub keys: BTreeMap<Name, Name>,
    /// The keys whose values are features of another view of the service.
    pub key_features: BTreeMap<Name, KeyFeature>,
    /// How the values for a list of keys become one. `None` returns them as a list.
    pub pool: Option<Pooling>,
    /// Whether the features are read, but not returned.
    pub hidden: bool,
}

/// Features of one view in a service.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Selection"))]
#[serde(deny_unknown_fields)]
struct SelectionMap {
    /// The view. `sales@v2` selects a version other than the newest, and `crm/profile` a view that another project shares.
    view: String,
    /// The features to take. Default: all.
    #[cfg_attr(test, schemars(with = "Option<Vec<schema::Name>>"))]
    features: Option<Vec<Name>>,
    /// Features to leave out, such as the one that the model predicts. Not together with `features`.
    #[serde(default)]
    #[cfg_attr(test, schemars(with = "Vec<schema::Name>"))]
    exclude: Vec<Name>,
    /// The prefix of the output columns. Default: the name of the view.
    #[serde(rename = "as")]
    #[cfg_attr(test, schemars(with = "Option<schema::Name>"))]
    alias: Option<Name>,
    /// Where each key comes from: a column of the request, as in `{customer_id: friend_id}`, or a feature of another view of the service,
    /// as in `{merchant_id: cards.home_merchant}`. A list, or a `count` with `by`, supplies many keys. Default: the column with the
    /// name of the key.
    #[serde(default)]
    #[cfg_attr(test, schemars(with = "BTreeMap<String, String>"))]
    keys: BTreeMap<Name, String>,
    /// Combines the values of many keys: `avg`, `sum`, `min`, `max`, `distinct`, `mode` or `histogram`. Default: a list of all values.
    #[cfg_attr(test, schemars(example = &"avg"))]
    pool: Option<String>,
    /// Whether the features are only for keys and on-demand features, and are not returned.
    #[serde(default)]
    hidden: bool,
}

impl<'de> Deserialize<'de> for Selection {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(SelectionVisitor)
    }
}

struct SelectionVisitor;

impl<'de> Visitor<'de> for SelectionVisitor {
    type Value = Selection;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            "`view.feature`, `view.*`, or a map with `view` and optionally `features` or `exclude`, `as`, \
             `keys`, `pool` and `hidden`",
        )
    }

    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<Selection, E> {
        let Some((view, feature)) = text.rsplit_once('.') else {
            return Err(E::custom(format!(
                "`{text}` names no feature; write `{text}.*` for all features of view `{text}`"
            )));
        };
        let features = match feature {
            "*" => None,
            name => Some(vec![Name::new(name).map_err(E::custom)?]),
        };
        Ok(Selection {
            view: view.to_owned(),
            features,
            exclude: Vec::new(),
            alias: None,
            keys: BTreeMap::new(),
            key_features: BTreeMap::new(),
            pool: None,
            hidden: false,
        })
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Selection, A::Error> {
        let SelectionMap { view, features, exclude, alias, keys, pool, hidden } =
            SelectionMap::deserialize(MapAccessDeserializer::new(map))?;
        if features.is_some() && !exclude.is_empty() {
            return Err(serde::de::Error::custom(
                "`exclude` leaves features out of all of them; remove it, or remove `features`",
            ));
        }
        let pool = pool.map(|name| {
            Pooling::POOLS.into_iter().find(|known| known.as_str() == name).ok_or_else(|| {
                let all = Pooling::POOLS.map(Pooling::as_str).join(", ");
                format!("`{name}` is not a pool; write one of {all}, or leave it out to get a list")
            })
        });
        let pool = pool.transpose().map_err(<A::Error as serde::de::Error>::custom)?;
        let name = |text: &str| Name::new(text).map_err(serde::de::Error::custom);
        let (mut columns, mut key_features) = (BTreeMap::new(), BTreeMap::new());
        for (key, source) in keys {
            if let Some((alias, feature)) = source.split_once('.') {
                key_features.insert(key, KeyFeature { alias: name(alias)?, feature: name(feature)? });
            } else {
                columns.insert(key, name(&source)?);
            }
        }
        Ok(Selection { view, features, exclude, alias, keys: columns, key_features, pool, hidden })
    }
}
