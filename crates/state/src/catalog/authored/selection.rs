//! The features that a service takes from one view, as a file has them.

use std::{collections::BTreeMap, fmt};

use lineate_types::{KeyFeature, Name, Pooling};
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{MapAccess, Visitor, value::MapAccessDeserializer},
};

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
#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Selection"))]
#[serde(deny_unknown_fields)]
pub(super) struct SelectionMap {
    /// The view. `sales@v2` selects a version other than the newest, and `crm/profile` a view that another project shares.
    view: String,
    /// The features to take. Default: all.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<Vec<super::schema::Name>>"))]
    features: Option<Vec<Name>>,
    /// Features to leave out, such as the one that the model predicts. Not together with `features`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schemars(with = "Vec<super::schema::Name>"))]
    exclude: Vec<Name>,
    /// The prefix of the output columns. Default: the name of the view.
    #[serde(rename = "as", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(with = "Option<super::schema::Name>"))]
    alias: Option<Name>,
    /// Where each key comes from: a column of the request, as in `{customer_id: friend_id}`, or a feature of another view of the service,
    /// as in `{merchant_id: cards.home_merchant}`. A list, or a `count` with `by`, supplies many keys. Default: the column with the
    /// name of the key.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(test, schemars(with = "BTreeMap<String, String>"))]
    keys: BTreeMap<Name, String>,
    /// Combines the values of many keys: `avg`, `sum`, `min`, `max`, `distinct`, `mode` or `histogram`. Default: a list of all values.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schemars(example = &"avg"))]
    pool: Option<String>,
    /// Whether the features are only for keys and on-demand features, and are not returned.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    hidden: bool,
}

impl Serialize for Selection {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { view, features, exclude, alias, keys, key_features, pool, hidden } = self.clone();
        let from_columns = keys.into_iter().map(|(key, column)| (key, column.to_string()));
        let from_features =
            key_features.into_iter().map(|(key, from)| (key, format!("{}.{}", from.alias, from.feature)));
        let keys: BTreeMap<Name, String> = from_columns.chain(from_features).collect();

        let has_short_form =
            exclude.is_empty() && alias.is_none() && keys.is_empty() && pool.is_none() && !hidden;
        match features.as_deref() {
            None if has_short_form => return serializer.serialize_str(&format!("{view}.*")),
            Some([only]) if has_short_form => return serializer.serialize_str(&format!("{view}.{only}")),
            _ => {}
        }
        let pool = pool.map(|pool| pool.as_str().to_owned());
        SelectionMap { view, features, exclude, alias, keys, pool, hidden }.serialize(serializer)
    }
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
