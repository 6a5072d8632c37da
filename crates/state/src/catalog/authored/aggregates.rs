//! Events and their aggregates, as they are written.

use std::{collections::BTreeMap, fmt};

use lineate_types::Name;
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{SeqAccess, Visitor, value::SeqAccessDeserializer},
};

/// Which rows are versions of the same event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Identity {
    /// Those with the same key, event time and values of these features.
    Features(Vec<Name>),
    /// Every row is an event.
    Row,
}

/// A function of events over some windows. Exactly one function must be given, with a column or an expression in SQL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Aggregate {
    /// The start of the names of its features: `spent` over `7d` is `spent_7d`.
    #[cfg_attr(test, schemars(with = "super::schema::Name"))]
    pub name: Name,
    /// The number of values. `"*"` counts events, whatever values they have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<String>,
    /// The exact sum.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sum: Option<String>,
    /// The mean.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub avg: Option<String>,
    /// The least value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min: Option<String>,
    /// The greatest value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max: Option<String>,
    /// The population variance.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub variance: Option<String>,
    /// The exact number of distinct values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub distinct: Option<String>,
    /// The percentile that `at` names.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub percentile: Option<String>,
    /// A list of the latest `k` values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_k: Option<String>,
    /// A list of the `k` most frequent values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub top_k: Option<String>,
    /// The most frequent value.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<String>,
    /// A map from the `k` most frequent values to their counts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub histogram: Option<String>,
    /// For `count`, `sum`, `avg`, `min` and `max`: a column or an expression that groups the events. The result is a map with an entry
    /// for each of its values.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// For `percentile`: a number from 0 to 1, such as `0.95`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<Fraction>,
    /// For `last_k`, `top_k` and `histogram`: how many values, up to 256.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub k: Option<u32>,
    /// For `last_k`: whether only the latest event of each value counts.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unique: bool,
    /// For `last_k`: `keep` gives an event without a value a null in the list, so that lists with the same window and filter are aligned.
    /// The default is `skip`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nulls: Option<String>,
    /// For `sum` and `count`: the age at which an event counts half, such as `14d`. A window has at most 256 half-lives.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub half_life: Option<String>,
    /// The aggregation windows, such as `[1h, 30d]`. The window `all` has no start.
    #[serde(default, deserialize_with = "durations", skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schemars(with = "Durations"))]
    pub over: Vec<String>,
    /// How long before the time of a label or lookup the windows end, such as `[0d, 7d]`. Each offset gets features of its own:
    /// `spent_7d` and `spent_7d_before_7d`.
    #[serde(default, deserialize_with = "durations", skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schemars(with = "Durations"))]
    pub offset: Vec<String>,
    /// Makes windows of whole hours, days or weeks, such as `1d` for daily totals. Days are those of the events' `time_zone`, and weeks
    /// begin on Monday. Each window must be a multiple of it. Without it, the windows slide.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step: Option<String>,
    /// A condition in SQL that events must meet.
    #[serde(rename = "where", skip_serializing_if = "Option::is_none")]
    pub filter: Option<String>,
    /// Values of a column that get features of their own, such as `{channel: [web, shop]}`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(test, schemars(with = "BTreeMap<String, Vec<BucketValue>>"))]
    pub for_each: BTreeMap<Name, Vec<BucketValue>>,
    /// A description for people.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
}

/// A number from 0 to 1, in millionths.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "f64")]
pub struct Fraction(pub u32);

/// A value in `for_each`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, expecting = "a value in `for_each` must be a text, an integer, `true` or `false`")]
#[allow(missing_docs)]
pub enum BucketValue {
    Bool(bool),
    Integer(i64),
    Text(String),
}

impl TryFrom<f64> for Fraction {
    type Error = String;

    fn try_from(number: f64) -> Result<Self, String> {
        let millionths = (number * 1e6).round();
        match (0.0..=1.0).contains(&number) && millionths / 1e6 == number {
            true => Ok(Self(millionths as u32)),
            false => Err(format!(
                "`at` is {number}, but must be from 0 to 1, with at most six decimals; the 95th percentile is `at: 0.95`"
            )),
        }
    }
}

impl Serialize for Fraction {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_f64(f64::from(self.0) / 1e6)
    }
}

impl Serialize for Identity {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Features(names) => names.serialize(serializer),
            Self::Row => serializer.serialize_str("row"),
        }
    }
}

impl<'de> Deserialize<'de> for Identity {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(IdentityVisitor)
    }
}

fn durations<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    deserializer.deserialize_any(Durations)
}

/// A list of durations, or a single one.
struct Durations;

impl<'de> Visitor<'de> for Durations {
    type Value = Vec<String>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of durations, such as `[1h, 30d]`")
    }

    fn visit_unit<E: serde::de::Error>(self) -> Result<Vec<String>, E> {
        Ok(Vec::new())
    }

    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<Vec<String>, E> {
        Ok(vec![text.to_owned()])
    }

    fn visit_seq<A: SeqAccess<'de>>(self, texts: A) -> Result<Vec<String>, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(texts))
    }
}

#[cfg(test)]
impl schemars::JsonSchema for Durations {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> std::borrow::Cow<'static, str> {
        "WrittenDurations".into()
    }

    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({"anyOf": [generator.subschema_for::<Vec<String>>(), {"type": "string"}]})
    }
}

struct IdentityVisitor;

impl<'de> Visitor<'de> for IdentityVisitor {
    type Value = Identity;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of the features that identify an event, `[]` or `row`")
    }

    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<Identity, E> {
        match text.to_ascii_lowercase().as_str() {
            "row" => Ok(Identity::Row),
            _ => Err(E::custom(format!(
                "identity is a list of features, or `row`; write `identity: [{text}]`"
            ))),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, names: A) -> Result<Identity, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(names)).map(Identity::Features)
    }
}
