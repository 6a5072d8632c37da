//! Rules for records that the types do not enforce.

use std::collections::BTreeMap;

use lineate_types::{SPLIT_COLUMN, limits};

use super::{
    Artifact, Assertion, Collection, Dataset, Erasure, Evaluation, Foreign, Link, Load, MetricValue, Model,
    Record, Run, RunEvent, Seal, Service, SigningKey, Source,
};
use crate::{Error, Result};

/// Checks the rules of a record.
pub(super) fn record(record: &Record) -> Result<()> {
    let invalid = |why: String| Err(Error::InvalidRecord { record: record.kind().as_str(), why });
    if record.name().is_some_and(|(_, _, version)| version == 0) {
        return invalid("its version is 0; versions start at 1".to_owned());
    }
    if record.foreign().is_some_and(Foreign::is_empty) {
        return invalid("its `foreign` field is empty; omit it".to_owned());
    }
    within(record.kind().as_str(), "bytes", record.encode().len(), limits::RECORD_BYTES)?;
    match record {
        Record::Source(Source { read_as: Some(facts), .. }) => {
            if facts.is_empty() || !facts.is_sorted_by(|left, right| left < right) {
                return invalid("its `read_as` is empty or not ascending".to_owned());
            }
            let mut texts = facts.iter().flat_map(|(subject, value)| [subject, value]);
            texts.try_for_each(|text| label("fact about a file", text))?;
        }
        Record::Service(Service { views, .. }) => {
            edges("service", views.len())?;
            if views.is_empty() {
                return invalid("it has no view; at least one is required".to_owned());
            }
        }
        Record::Load(Load { sources, rows, tombstones, .. }) => {
            edges("load", sources.len())?;
            if tombstones > rows {
                return invalid(format!("it has {tombstones} tombstones, but only {rows} rows"));
            }
        }
        Record::Seal(Seal {
            first_commit, last_commit, rows, agents, view, earlier_views, sources, ..
        }) => {
            edges("seal", earlier_views.len() + agents.len() + sources.as_ref().map_or(0, Vec::len))?;
            if sources.as_ref().is_some_and(Vec::is_empty) {
                return invalid("its list of sources is empty".to_owned());
            }
            if earlier_views.contains(view) {
                return invalid("its view is also in the earlier views".to_owned());
            }
            if first_commit > last_commit {
                return invalid(format!(
                    "its first commit time {first_commit} is after its last {last_commit}"
                ));
            }
            if sum(agents.values().copied()) != Some(*rows) {
                return invalid(format!("the rows of its agents do not add up to {rows}"));
            }
        }
        Record::Dataset(dataset) => check_dataset(dataset)?,
        Record::Run(Run { inputs, parameters, .. }) => {
            edges("run", inputs.len())?;
            parameters.keys().try_for_each(|key| label("name of a parameter", key))?;
        }
        Record::RunEvent(RunEvent { run, parent, inputs, outputs, parameters, metrics, .. }) => {
            edges("run event", inputs.len() + outputs.len())?;
            if parent.as_ref() == Some(run) {
                return invalid("its run is its own parent".to_owned());
            }
            parameters.keys().try_for_each(|key| label("name of a parameter", key))?;
            check_metrics(metrics)?;
        }
        Record::Model(Model { artifact: Some(Artifact { files: 0, .. }), .. }) => {
            return invalid("its artifact has no files".to_owned());
        }
        Record::Evaluation(Evaluation { metrics, .. }) => {
            if metrics.is_empty() {
                return invalid("it has no metrics; at least one is required".to_owned());
            }
            check_metrics(metrics)?;
        }
        Record::Link(Link { columns, .. }) => {
            within("link", "columns", columns.len(), limits::RECORD_EDGES)?;
            for link in columns {
                label("name of a column", &link.column)?;
                label("name of a column", &link.source)?;
            }
        }
        Record::Assertion(Assertion { value: None, replaces: None, .. }) => {
            return invalid(
                "it has no value and no assertion to withdraw; one of them is required".to_owned(),
            );
        }
        Record::Collection(Collection { members, .. }) => {
            edges("collection", members.len())?;
            if members.is_empty() {
                return invalid("it has no members; at least one is required".to_owned());
            }
        }
        Record::Erasure(Erasure { texts, rows, .. }) => {
            within("erasure", "texts", texts.len(), limits::RECORD_EDGES)?;
            if texts.is_empty() && rows.is_none() {
                return invalid("it has no texts and no rows; one of them is required".to_owned());
            }
        }
        Record::SigningKey(SigningKey { previous: None, signature: Some(_), .. }) => {
            return invalid("it has a signature of the key before it, but there is none".to_owned());
        }
        Record::Access(access) if !access.fits_its_action() => {
            return invalid(format!("its fields are not those of the action `{}`", access.action));
        }
        Record::Genesis(_)
        | Record::Access(_)
        | Record::SigningKey(_)
        | Record::Source(_)
        | Record::View(_)
        | Record::Model(_)
        | Record::Promotion(_)
        | Record::Assertion(_) => {}
    }
    Ok(())
}

fn check_metrics(metrics: &BTreeMap<String, MetricValue>) -> Result<()> {
    metrics.iter().try_for_each(|(key, value)| {
        label("name of a metric", key)?;
        label("value of a metric", value.as_str())
    })
}

fn check_dataset(dataset: &Dataset) -> Result<()> {
    let invalid = |why: String| Err(Error::InvalidRecord { record: "dataset", why });
    let further = dataset.spine.further_sources.as_ref().map(Vec::len);
    edges("dataset", dataset.views.len() + dataset.inputs.len() + further.unwrap_or(0))?;
    if further.is_some_and(|further| further == 0 || dataset.spine.source.is_none()) {
        return invalid("its further sources are empty, or there is no first one".to_owned());
    }
    dataset.columns.iter().try_for_each(|column| label("name of a column", &column.name))?;
    let Some(spine) = dataset.columns.get(..dataset.spine.columns as usize) else {
        let (of_spine, all) = (dataset.spine.columns, dataset.columns.len());
        return invalid(format!("its spine has {of_spine} columns, but the training set only {all}"));
    };
    if !spine.iter().any(|column| column.name == dataset.spine.time_column) {
        return invalid(format!("its time column `{}` is not in its spine", dataset.spine.time_column));
    }
    if dataset.spine.split.is_some() && spine.last().is_none_or(|column| column.name != SPLIT_COLUMN) {
        return invalid(format!("it is split, but the last column of its spine is not `{SPLIT_COLUMN}`"));
    }
    if dataset.spine.targets.as_ref().is_some_and(Vec::is_empty) {
        return invalid("its list of targets is empty".to_owned());
    }
    for target in dataset.spine.targets.iter().flatten() {
        let is_label = spine.iter().any(|column| column.name == target.name.as_str());
        if !is_label || !dataset.views.contains(&target.view) {
            return invalid(format!("it lacks the column or the view of its target `{}`", target.name));
        }
    }
    // A training set can be pinned without being stored. Then it has no files.
    let files = dataset.parts.as_ref().map_or(&dataset.files, |parts| &parts.files);
    if files.is_empty() && dataset.parts.is_some() {
        return invalid("its list of parts is empty".to_owned());
    }
    if !files.is_empty() && sum(files.iter().map(|file| file.rows)) != Some(dataset.rows) {
        return invalid(format!("the rows of its files do not add up to {}", dataset.rows));
    }
    Ok(())
}

fn edges(what: &'static str, actual: usize) -> Result<()> {
    within(what, "inputs", actual, limits::RECORD_EDGES)
}

fn label(what: &'static str, text: &str) -> Result<()> {
    within(what, "bytes", text.len(), limits::RECORD_LABEL_BYTES)
}

fn within(what: &'static str, unit: &'static str, actual: usize, limit: usize) -> Result<()> {
    if actual > limit { Err(Error::TooLarge { what, unit, actual, limit }) } else { Ok(()) }
}

fn sum(rows: impl Iterator<Item = u64>) -> Option<u64> {
    rows.into_iter().try_fold(0_u64, u64::checked_add)
}
