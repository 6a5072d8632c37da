//! Checks and monitors, as they are written, and the views that the store defines for results and for held rows.

use std::collections::{BTreeMap, BTreeSet};

use lineate_types::{Hash, Name};
use serde::{Deserialize, Serialize, Serializer};

use super::{Definitions, Entity, Feature, TypedName, View};
use crate::{
    catalog::watches::{BROKEN_RULES, CODED_RESULT_FEATURES, Expectation, FROM_RULES, RESULTS},
    level::Level,
};

/// How long results are kept.
const RESULTS_KEPT: &str = "400d";

/// A query whose rows are failures.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Check {
    /// The name.
    #[cfg_attr(test, schemars(with = "super::schema::Name"))]
    pub name: Name,
    /// How often a server runs it. Default: `1h`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub every: Option<String>,
    /// The query. The check fails if it returns a row.
    pub fails: String,
}

/// Compares the logged predictions of a model with its training set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Monitor {
    /// The model and its alias: `churn@production`.
    pub model: String,
    /// The monitoring period. Default: `1d`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub window: Option<String>,
    /// The monitor fails if the version is older than this, such as `90d`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_age: Option<String>,
    /// The monitor fails if a feature differs from training in a greater share of the predictions, such as `0.05`. Default: skew is
    /// only reported.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_skew: Option<Limit>,
    /// A query that returns the true outcomes, in the columns `prediction_id` and `label`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub labels: Option<String>,
    /// How long outcomes take to arrive, such as `30d`. Default: no time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub labels_after: Option<String>,
    /// Conditions on the metrics that are computed from `labels`, such as `[auc >= 0.70]`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub expect: Vec<Expectation>,
    /// Drift thresholds from 0 to 1, such as `{sales__items: 0.3}`. Default: learned from the training set.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub limits: BTreeMap<String, Limit>,
    /// Columns or views whose drift and skew are not watched.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ignore: Vec<String>,
    /// What a version must achieve to get the alias.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gate: Option<Gate>,
}

/// A promotion gate: the test that a version of a model must pass to get an alias.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Gate {
    /// The test set with its version: `holdout@v1`.
    pub test: String,
    /// `test` or `validation`, to use only that part of a training set that is split. Default: all rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub split: Option<String>,
    /// The column of the test set with the true outcomes.
    pub label: String,
    /// For `ndcg@k` and `recall@k`: the column that says which rows are ranked together, such as `request_id`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// Conditions on metrics, such as `[auc >= 0.72, brier <= current.brier + 0.005]`.
    #[cfg_attr(test, schemars(with = "Vec<String>"))]
    pub expect: Vec<Expectation>,
    /// Columns for each of whose values the conditions must hold, too, such as `[region]`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub slices: Vec<String>,
    /// How many versions may be evaluated on the same labels. Default: any number.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uses: Option<u32>,
    /// Callers, users or groups of which one must evaluate and approve a version, such as `[validator, "group:corp:model-risk"]`.
    /// Default: no approval is needed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub approvers: Option<Vec<String>>,
    /// The agents of those approvers that have one, by name.
    #[serde(skip)]
    pub agents: BTreeMap<String, Hash>,
    /// The agents of the stored gate, if `approvers` lists just these, as an export shows them. An erased name finds no agent.
    #[serde(skip)]
    pub kept_agents: Option<Vec<Hash>>,
}

impl Gate {
    /// The distinct names of its approvers.
    pub fn approver_names(&self) -> BTreeSet<&str> {
        self.approvers.iter().flatten().map(String::as_str).collect()
    }

    /// The agent of an approver. If it has none yet, a stand-in, which must be replaced before a plan is applied.
    pub fn agent_of(&self, name: &str) -> Hash {
        self.agents.get(name).copied().unwrap_or_else(|| Self::stand_in(name))
    }

    /// What a plan has for an approver without an agent.
    pub fn stand_in(name: &str) -> Hash {
        Hash::of(name.as_bytes())
    }
}

/// The limit of a column's drift, in millionths.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "f64")]
pub struct Limit(pub u32);

impl TryFrom<f64> for Limit {
    type Error = String;

    fn try_from(number: f64) -> Result<Self, String> {
        let fraction = super::Fraction::try_from(number).map(|fraction| Self(fraction.0));
        fraction.map_err(|_| {
            format!("a limit is a share from 0 to 1 with at most six decimals, and not {number}")
        })
    }
}

impl Serialize for Limit {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        super::Fraction(self.0).serialize(serializer)
    }
}

impl Definitions {
    /// A file without definitions.
    pub fn of_project(project: Name) -> Self {
        let (checks, monitors) = (Vec::new(), Vec::new());
        Self { project, entities: Vec::new(), views: Vec::new(), services: Vec::new(), checks, monitors }
    }

    /// The view for the results of a project's checks, and its entity (`docs/checks.md#results-and-alerts`).
    pub fn of_results(project: Name, level: Level) -> Self {
        let name = |text: &str| Name::new(text).expect("invariant: lower-case letters and `_` are a name");
        let key = |key| TypedName { name: name(key), data_type: "string".to_owned(), description: None };
        let entity = Entity {
            name: name("check_result"),
            keys: ["check", "column"].map(key).into(),
            description: None,
        };
        let mut features = vec![
            ("state", "string"),
            ("statistic", "string"),
            ("value", "float64"),
            ("limit", "float64"),
            ("window", "timestamp"),
            ("detail", "string"),
            ("models", "string"),
            ("since", "timestamp"),
            ("alert", "string"),
        ];
        // A node of an earlier release could not write them.
        if level >= Level::V0_20 {
            features.extend(CODED_RESULT_FEATURES.map(|feature| (feature, "string")));
        }
        let view = View {
            entity: Some(entity.name.clone()),
            event_time: Some(name("checked_at")),
            ttl: Some(RESULTS_KEPT.to_owned()),
            retention: Some(RESULTS_KEPT.to_owned()),
            features: Some(
                features
                    .into_iter()
                    .map(|(feature, data_type)| Feature::new(name(feature), data_type))
                    .collect(),
            ),
            ..View::named(name(RESULTS))
        };
        Self { entities: vec![entity], views: vec![view], ..Self::of_project(project) }
    }
}

impl View {
    /// The view for the held rows of this one. It has the same columns, and then the names of the broken rules.
    #[must_use]
    pub fn of_held(&self, name: Name) -> Self {
        let broken = Name::new(BROKEN_RULES).expect("invariant: lower-case letters and `_` are a name");
        let broken = Feature { from: Some(FROM_RULES.to_owned()), ..Feature::new(broken, "string") };
        let features =
            self.features().iter().map(|feature| Feature::new(feature.name.clone(), &feature.data_type));
        Self {
            entity: self.entity.clone(),
            // A held row keeps the time that it got, even if the data had none.
            event_time: Some(self.event_time_column()),
            created_time: self.created_time.clone(),
            ttl: self.retention.clone(),
            retention: self.retention.clone(),
            naive_times: self.naive_times,
            features: Some(features.chain([broken]).collect()),
            owner: self.owner.clone(),
            description: Some(format!("The rows that rules keep out of {}", self.name)),
            ..Self::named(name)
        }
    }
}

impl Feature {
    /// A feature that states only its name and its type.
    pub fn new(name: Name, data_type: &str) -> Self {
        Self { name, data_type: data_type.to_owned(), was: None, from: None, description: None }
    }
}
