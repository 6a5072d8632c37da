//! What events without a run say about datasets and jobs. Erased ones are gone. Nothing here is for async tasks: it reads from disk.

use std::collections::BTreeSet;

use lineate_ledger::{Commitment, Record};
use lineate_node::api::ForeignName;
use lineate_service::{App, Result};
use lineate_types::{Hash, Name, TimestampUs};
use serde_json::{Map, Value, json};

use super::{
    Catalog, JobId, dataset_json,
    events::of_openlineage,
    fields::{facets_in, items},
    job_json,
};
use crate::{
    datasets::{self, DatasetId, aliases::Aliases},
    foreign_name::name_like,
    openlineage::descriptions,
};

/// Only this many events of a dataset or a job are read: those that arrived last.
const EVENTS: usize = 32;
/// The field of a dataset or a job that has the ids of these records and of symlinks. They are needed to erase them.
pub(super) const RECORDS: &str = "lineateRecords";

/// When something happened in the other system, and its place in the ledger.
pub(super) type Order = (TimestampUs, u64);

/// A record that another system reported.
pub(super) struct Reported {
    pub(super) order: Order,
    pub(super) id: Hash,
    event: Option<Commitment>,
}

impl Reported {
    /// # Errors
    /// The record is lost or damaged.
    pub(super) fn read(app: &App, id: Hash) -> Result<Option<Self>> {
        tracing::debug!(records = 1, "reading earlier reports");
        let record = app.records().record(&id)?;
        let found = record.as_ref().and_then(Record::foreign).zip(app.records().entry(&id));
        Ok(found.map(|(foreign, entry)| {
            let time = foreign.claimed_time.unwrap_or_else(|| app.time_of(entry.commit_time));
            Self { order: (time, entry.seq), id, event: foreign.event }
        }))
    }

    fn event(&self, app: &App) -> Option<Value> {
        of_openlineage(&app.records().text(self.event?)?)
    }

    /// Applies the facets that its event has for a dataset with these names.
    pub(super) fn apply(&self, app: &App, names: &[DatasetId], facets: &mut Map<String, Value>) {
        let Some(event) = self.event(app) else { return };
        let locations: Vec<String> = names.iter().map(datasets::location).collect();
        let all =
            event.get("dataset").into_iter().chain(items(&event["inputs"])).chain(items(&event["outputs"]));
        for dataset in all.filter(|dataset| locations.contains(&datasets::location(&id_of(dataset)))) {
            facets.extend(facets_in(dataset));
        }
    }
}

/// The events that describe a dataset with these names, oldest first.
///
/// # Errors
/// This node does not lead, or a record is lost or damaged.
pub(super) fn of_dataset(app: &App, names: &[DatasetId]) -> Result<Vec<Reported>> {
    let mut ids = Vec::new();
    for name in names {
        ids.extend(datasets::readable(app, &descriptions::of_dataset(name))?.into_iter().rev().take(EVENTS));
    }
    ids.sort_by_cached_key(|id| app.records().entry(id).map(|entry| entry.seq));
    ids.dedup();
    in_order(app, &ids)
}

/// Whether an event has deleted a facet.
pub(super) fn is_deleted(facet: &Value) -> bool {
    facet["_deleted"] == true
}

/// The namespace and the name of a dataset in an event.
pub(super) fn id_of(dataset: &Value) -> DatasetId {
    let text = |key: &str| dataset[key].as_str().unwrap_or_default().to_owned();
    (text("namespace"), text("name"))
}

/// Sorts the last of some records by their own times.
fn in_order(app: &App, ids: &[Hash]) -> Result<Vec<Reported>> {
    let mut found = Vec::new();
    for id in ids.iter().rev().take(EVENTS) {
        found.extend(Reported::read(app, *id)?);
    }
    found.sort_by_key(|one| one.order);
    Ok(found)
}

/// Returns a record with its event, unless that was erased meanwhile.
fn with_event(app: &App, id: Hash) -> Result<Option<(Reported, Value)>> {
    Ok(Reported::read(app, id)?.and_then(|one| one.event(app).map(|event| (one, event))))
}

/// The jobs of some events. One event of each is read to find it. `seen` are the events of jobs that were found before.
///
/// # Errors
/// This node does not lead, or a record is lost or damaged.
pub(super) fn jobs_of(app: &App, events: &ForeignName, seen: &mut BTreeSet<Hash>) -> Result<Vec<JobId>> {
    let mut jobs = Vec::new();
    for id in datasets::readable(app, events)?.into_iter().rev() {
        if !seen.contains(&id)
            && let Some((_, event)) = with_event(app, id)?
            && let Some(project) = app.records().node(id).and_then(|node| node.project)
        {
            let job = name_like(&id_of(&event["job"]).1);
            seen.extend(datasets::readable(app, &descriptions::of_job(&project, &job))?);
            jobs.push((project, job));
        }
    }
    Ok(jobs)
}

impl Catalog {
    /// Adds the datasets of some events, and then some jobs that were described. Their runs must be here already.
    ///
    /// # Errors
    /// This node does not lead, or a record is lost or damaged.
    pub(super) fn add_described(
        &mut self,
        app: &App,
        of_datasets: &[ForeignName],
        jobs: &[JobId],
    ) -> Result<()> {
        let mut listed: BTreeSet<String> = self.datasets.keys().map(datasets::location).collect();
        let (mut ids, mut seen) = (Vec::new(), BTreeSet::new());
        for events in of_datasets {
            ids.extend(datasets::readable(app, events)?);
        }
        ids.sort_by_cached_key(|id| app.records().entry(id).map(|entry| entry.seq));
        for id in ids.into_iter().rev() {
            if !seen.contains(&id)
                && let Some((reported, event)) = with_event(app, id)?
            {
                let dataset = id_of(&event["dataset"]);
                seen.extend(datasets::readable(app, &descriptions::only_of_dataset(&dataset))?);
                self.list(app, dataset, reported.order.0, &mut listed)?;
            }
        }
        jobs.iter().try_for_each(|(project, job)| self.add_job(app, project, job, &mut listed))
    }

    /// Shows a job as the newest of its events has it. A run that began later has the last word on inputs and outputs.
    fn add_job(
        &mut self,
        app: &App,
        project: &Name,
        job: &Name,
        listed: &mut BTreeSet<String>,
    ) -> Result<()> {
        let id = (project.to_string(), job.to_string());
        let events = in_order(app, &datasets::readable(app, &descriptions::of_job(project, job))?)?;
        let newest = events.last().and_then(|newest| Some((newest.order.0, newest.event(app)?)));
        let Some((time, event)) = newest else { return Ok(()) };
        let mut job = self.jobs.remove(&id).unwrap_or_else(|| {
            let mut job = job_json(&id.0, &id.1, &Value::Null, &[], &[]);
            job["latestRuns"] = json!([]);
            job["createdAt"] = json!(events.first().map(|first| first.order.0.to_string()));
            job["updatedAt"] = json!(time.to_string());
            job
        });
        let began =
            job["latestRun"]["startedAt"].as_str().and_then(|began| began.parse::<TimestampUs>().ok());
        if began.is_none_or(|began| began < time) {
            for list in ["inputs", "outputs"] {
                // Clients send empty lists for what they do not know.
                let named: BTreeSet<DatasetId> = items(&event[list]).iter().map(id_of).collect();
                if named.is_empty() {
                    continue;
                }
                job[list] = named
                    .iter()
                    .map(|(namespace, name)| json!({"namespace": namespace, "name": name}))
                    .collect();
                for dataset in named {
                    self.list(app, dataset, time, listed)?;
                }
            }
            self.declared.insert(id.clone());
        }
        let mut facets = facets_in(&event["job"]);
        facets.retain(|_, facet| !is_deleted(facet));
        job["facets"] = Value::Object(facets);
        job["description"] = json!(job["facets"]["documentation"]["description"].as_str());
        job[RECORDS] = events.iter().map(|event| event.id.to_string()).collect();
        self.jobs.insert(id, job);
        Ok(())
    }

    /// Adds a dataset, unless one of its names is among the locations that are `listed`.
    fn list(
        &mut self,
        app: &App,
        dataset: DatasetId,
        time: TimestampUs,
        listed: &mut BTreeSet<String>,
    ) -> Result<()> {
        let names = Aliases::of(app, dataset.clone())?.names;
        if !names.iter().any(|name| listed.contains(&datasets::location(name))) {
            listed.insert(datasets::location(&dataset));
            let shown = dataset_json(&dataset.0, &dataset.1, &time.to_string());
            self.datasets.insert(dataset, shown);
        }
        Ok(())
    }
}
