//! The settings of a view, from the document that `lineate show --format yaml` exports.

use lineate_types::watch::Rule;
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::{
    failure::{Failure, Result},
    html::{Cell, words},
};

/// The settings that the page of a view shows in a section of their own, or as the store has resolved them.
const SHOWN_APART: [&str; 13] = [
    "name",
    "entity",
    "event_time",
    "ttl",
    "identity",
    "features",
    "events",
    "aggregates",
    "sql",
    "source",
    "owner",
    "description",
    "tags",
];
/// The most characters of a value in the list.
const VALUE_CHARACTERS: usize = 300;

/// What a file says about a view.
#[derive(Deserialize)]
pub(super) struct Settings {
    pub(super) created_time: Option<String>,
    pub(super) retention: Option<String>,
    pub(super) fresh: Option<String>,
    #[serde(default)]
    pub(super) rules: Vec<Rule>,
    #[serde(flatten)]
    others: Map<String, Value>,
}

impl Settings {
    /// Reads the document of a view.
    pub(super) fn parse(document: &str) -> Result<Self> {
        #[derive(Deserialize)]
        struct File {
            views: [Settings; 1],
        }

        let File { views: [settings] } = serde_json::from_str::<File>(document).map_err(Failure::internal)?;
        Ok(settings)
    }

    /// Each setting that has no other place on the page, with its label. So a new setting is shown without a change here.
    pub(super) fn listed(&self) -> impl Iterator<Item = (String, Cell)> {
        let listed = self.others.iter().filter(|(name, _)| !SHOWN_APART.contains(&name.as_str()));
        listed.map(|(name, value)| (words::label(name), value_cell(value)))
    }
}

fn value_cell(value: &Value) -> Cell {
    match value {
        Value::Array(items) => Cell::joined(items.iter().map(value_cell), "; "),
        Value::Object(fields) => {
            Cell::joined(fields.iter().map(|(name, value)| Cell::quiet(name).and(value_cell(value))), ", ")
        }
        Value::String(text) if !text.trim().is_empty() => Cell::code(&words::cut(text, VALUE_CHARACTERS)),
        // A tab or an empty text only shows in the quotes of JSON.
        other => Cell::code(&other.to_string()),
    }
}
