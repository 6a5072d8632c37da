//! The fields and facets of a version of a dataset, read from the events that OpenLineage sent. Those of erased events are gone.
//!
//! A version is described by the run that wrote it, or else by the first run that read it, and by its own event if it has one. A dataset
//! is described by its newest version, and by the events without a run, in the order of their times.

use std::collections::BTreeMap;

use lineate_ledger::{
    Record,
    graph::{Direction, Node},
    record::Role,
};
use lineate_service::{App, Error, Result, lineage, records::Records};
use lineate_types::Hash;
use serde_json::{Map, Value, json};

use super::{
    ANSWER_BYTES,
    descriptions::{self, Reported},
    events::of_openlineage,
    facets,
};
use crate::datasets::{self, DatasetId, aliases::Aliases};

/// Of a long run, only this many events at its start and at its end are read.
const EVENTS_AT_EACH_END: usize = 32;

/// Facets by their names.
type Facets = Map<String, Value>;

/// Adds fields and facets to the datasets of one answer. Not for async tasks: it reads from disk.
pub(super) struct Describer<'a> {
    app: &'a App,
    /// The run that was read last, and the list of its events that was read: `inputs` or `outputs`.
    cached: Option<(Hash, &'static str)>,
    /// The facets of the datasets in that list, by their locations.
    by_location: BTreeMap<String, Facets>,
    /// The size of all facets so far.
    bytes: usize,
}

impl<'a> Describer<'a> {
    pub(super) const fn new(app: &'a App) -> Self {
        Self { app, cached: None, by_location: BTreeMap::new(), bytes: 0 }
    }

    /// Adds what is known of a version to its dataset.
    ///
    /// # Errors
    /// The answer becomes too large, or a record is lost or damaged.
    pub(super) fn describe(&mut self, version: Hash, dataset: &mut Value) -> Result<()> {
        let facets = self.facets_of(version)?;
        self.add(facets, dataset)
    }

    /// Adds what is known of a dataset now. `version` is the newest one under this name that the answer has.
    ///
    /// # Errors
    /// Those of [`Self::describe`], or this node does not lead.
    pub(super) fn describe_dataset(
        &mut self,
        id: DatasetId,
        version: Option<Hash>,
        dataset: &mut Value,
    ) -> Result<()> {
        let app = self.app;
        let aliases = Aliases::of(app, id)?;
        let version = match version {
            Some(version) if aliases.is_plain() => Some(version),
            _ => datasets::newest(app, &aliases)?.or(version),
        };
        let Aliases { names, mut records, .. } = aliases;
        let events = descriptions::of_dataset(app, &names)?;
        let written = version.map(|version| Reported::read(app, version)).transpose()?.flatten();
        let is_earlier =
            |event: &&Reported| written.as_ref().is_some_and(|written| event.order <= written.order);
        let mut facets = Facets::new();
        events.iter().filter(is_earlier).for_each(|event| event.apply(app, &names, &mut facets));
        if let Some(version) = version {
            facets.extend(self.facets_of(version)?);
        }
        events
            .iter()
            .filter(|event| !is_earlier(event))
            .for_each(|event| event.apply(app, &names, &mut facets));
        records.extend(events.iter().map(|event| event.id));
        if !records.is_empty() {
            dataset[descriptions::RECORDS] = records.iter().map(Hash::to_string).collect();
        }
        self.add(facets, dataset)
    }

    fn add(&mut self, mut facets: Facets, dataset: &mut Value) -> Result<()> {
        facets.retain(|_, facet| !descriptions::is_deleted(facet));
        let facets = Value::Object(facets);
        self.bytes += facets.to_string().len();
        if self.bytes > ANSWER_BYTES {
            return Err(Error::Invalid(format!(
                "the facets of these datasets have more than {ANSWER_BYTES} bytes; ask for a smaller `limit` or `depth`"
            )));
        }
        add_facets(dataset, facets);
        Ok(())
    }

    fn facets_of(&mut self, version: Hash) -> Result<Facets> {
        let app = self.app;
        // There is none if the caller may not read the version, or if it is not from another system.
        let Some(location) = lineage::note(app, version) else { return Ok(Facets::new()) };
        let record = app.records().record(&version)?;
        let own = record.as_ref().and_then(Record::foreign).and_then(|foreign| foreign.event);
        let own = own.and_then(|event| app.records().text(event)).and_then(|text| of_openlineage(&text));
        let mut facets = own.map(|event| facets_in(&event["dataset"])).unwrap_or_default();

        let run = describing_run(app.records(), version);
        if let Some((run, list)) = run.filter(|(run, _)| app.may_see(run)) {
            self.read(run.id, list)?;
            facets.extend(self.by_location.get(&location).cloned().unwrap_or_default());
        }
        Ok(facets)
    }

    /// Reads the newest facet of each name, for the inputs or the outputs of a run.
    fn read(&mut self, run: Hash, list: &'static str) -> Result<()> {
        if self.cached == Some((run, list)) {
            return Ok(());
        }
        let app = self.app;
        let mut records = facets::records_of(app, run);
        if records.len() > 2 * EVENTS_AT_EACH_END {
            records.drain(EVENTS_AT_EACH_END..records.len() - EVENTS_AT_EACH_END);
        }
        let mut by_location: BTreeMap<String, Facets> = BTreeMap::new();
        for sent in facets::in_order_of_time(app, &records)? {
            let Some(event) = app.records().text(sent).and_then(|text| of_openlineage(&text)) else {
                continue;
            };
            for dataset in items(&event[list]) {
                let [namespace, name] =
                    ["namespace", "name"].map(|key| dataset[key].as_str().unwrap_or_default());
                by_location.entry(format!("{namespace}/{name}")).or_default().extend(facets_in(dataset));
            }
        }
        (self.cached, self.by_location) = (Some((run, list)), by_location);
        Ok(())
    }
}

/// The run whose events describe a version, and the list in which they have it.
fn describing_run(records: Records<'_>, version: Hash) -> Option<(Node, &'static str)> {
    if let Some(run) = records.writer(version) {
        return Some((run, "outputs"));
    }
    let reader = records.neighbour(version, Direction::Down, Role::Used)?;
    Some((records.run_of(reader)?, "inputs"))
}

/// All facets of a dataset in an event. Marquez does not distinguish their kinds.
pub(super) fn facets_in(dataset: &Value) -> Facets {
    let kinds = ["facets", "inputFacets", "outputFacets"].into_iter();
    kinds.filter_map(|kind| dataset[kind].as_object().cloned()).flatten().collect()
}

/// Sets the facets of a dataset, and what Marquez takes from them.
fn add_facets(dataset: &mut Value, facets: Value) {
    let field = |field: &Value| json!({"name": field["name"], "type": field["type"], "description": field["description"], "tags": []});
    let named = items(&facets["schema"]["fields"]).iter().filter(|field| field["name"].is_string());
    dataset["fields"] = named.map(field).collect();
    if let Some(columns) = facets["columnLineage"]["fields"].as_object() {
        let source = |source: &Value| json!({"namespace": source["namespace"], "dataset": source["name"], "field": source["field"]});
        let mut lineage = Vec::new();
        for (name, column) in columns {
            let sources: Vec<Value> = items(&column["inputFields"]).iter().map(source).collect();
            lineage.push(json!({"name": name, "inputFields": sources}));
        }
        dataset["columnLineage"] = Value::Array(lineage);
    }
    dataset["description"] = json!(facets["documentation"]["description"].as_str());
    dataset["lifecycleState"] = json!(facets["lifecycleStateChange"]["lifecycleStateChange"].as_str());
    dataset["facets"] = facets;
}

/// The items of a list. Anything else has none.
pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_facet_with_an_unexpected_shape_has_no_fields() {
        let fields = |schema: Value| {
            let mut dataset = json!({});
            add_facets(&mut dataset, json!({"schema": schema, "columnLineage": 7}));
            dataset["fields"].take()
        };
        let expected = json!([{"name": "id", "type": "INT", "description": null, "tags": []}]);
        assert_eq!(fields(json!({"fields": [{"name": "id", "type": "INT"}, {"type": "INT"}, 7]})), expected);
        assert_eq!(fields(json!({"fields": "id"})), json!([]));
        assert_eq!(fields(json!([])), json!([]));
    }
}
