//! What is read of an event of OpenLineage. The rest of it is not lost, because the record has the whole event.
//!
//! Events are told apart by their fields: that of a run has a run and its job, the others only a dataset or only a job. Facets describe
//! each of these, and producers add their own. A facet with an unexpected shape is treated as absent.

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::record::{ColumnLink, RunState};
use lineate_types::{RunRef, TimestampUs, limits};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, value::RawValue};

use crate::datasets::{DatasetId, aliases::Symlink};

/// Facets by their names.
type Facets<'e> = Option<BTreeMap<String, &'e RawValue>>;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Event<'e> {
    event_time: String,
    event_type: Option<String>,
    #[serde(borrow)]
    pub(super) run: Option<Run<'e>>,
    #[serde(borrow)]
    pub(super) job: Option<Job<'e>>,
    #[serde(borrow)]
    pub(super) dataset: Option<Dataset<'e>>,
    #[serde(borrow)]
    inputs: Option<Vec<Dataset<'e>>>,
    #[serde(borrow)]
    outputs: Option<Vec<Dataset<'e>>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Run<'e> {
    pub(super) run_id: String,
    #[serde(borrow)]
    facets: Facets<'e>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Job<'e> {
    pub(super) namespace: String,
    pub(super) name: String,
    #[serde(borrow)]
    facets: Facets<'e>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Dataset<'e> {
    pub(super) namespace: String,
    pub(super) name: String,
    #[serde(borrow)]
    facets: Facets<'e>,
}

/// A run that another one is a part of.
#[derive(Debug, Deserialize)]
pub(super) struct Parent {
    pub(super) run: ParentRun,
    pub(super) job: ParentJob,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ParentRun {
    pub(super) run_id: String,
}

#[derive(Debug, Deserialize)]
pub(super) struct ParentJob {
    pub(super) name: String,
}

#[derive(Deserialize)]
struct SourceCode {
    version: String,
}

#[derive(Deserialize)]
struct Engine {
    name: Option<String>,
    version: String,
}

#[derive(Deserialize)]
struct Parameters {
    parameters: Vec<Parameter>,
}

#[derive(Deserialize)]
struct Parameter {
    key: String,
    value: Option<Value>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DatasetVersion {
    dataset_version: String,
}

#[derive(Deserialize)]
struct ColumnLineage {
    fields: BTreeMap<String, DerivedColumn>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DerivedColumn {
    input_fields: Vec<InputField>,
}

#[derive(Deserialize)]
struct InputField {
    namespace: String,
    name: String,
    field: String,
    transformations: Option<Vec<Transformation>>,
}

#[derive(Deserialize)]
struct Transformation {
    r#type: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Lifecycle {
    lifecycle_state_change: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct JobType {
    processing_type: String,
}

#[derive(Deserialize)]
struct Symlinks {
    identifiers: Vec<Identifier>,
}

#[derive(Deserialize)]
struct Identifier {
    namespace: String,
    name: String,
    r#type: Option<String>,
}

/// What an event says of its run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    Start,
    Running,
    Complete,
    /// It failed or was aborted.
    Failed,
    /// The event adds something, at any time.
    Other,
    /// The event has no type.
    Unknown,
}

impl InputField {
    /// Whether the column is only used to join, filter, group or sort. Then no value is made from it.
    fn is_indirect(&self) -> bool {
        let uses = self.transformations.as_deref().unwrap_or_default();
        !uses.is_empty() && uses.iter().all(|one| one.r#type.as_deref() == Some("INDIRECT"))
    }
}

/// Whether a record can have the name of a column or parameter. Engines call a column without an alias by its whole expression.
fn fits(name: &str) -> bool {
    name.len() <= limits::RECORD_LABEL_BYTES
}

fn facet<T: DeserializeOwned>(facets: &Facets<'_>, name: &str) -> Option<T> {
    serde_json::from_str(facets.as_ref()?.get(name)?.get()).ok()
}

impl Event<'_> {
    pub(super) fn time(&self) -> Option<TimestampUs> {
        time(&self.event_time)
    }

    pub(super) fn inputs(&self) -> &[Dataset<'_>] {
        self.inputs.as_deref().unwrap_or_default()
    }

    pub(super) fn outputs(&self) -> &[Dataset<'_>] {
        self.outputs.as_deref().unwrap_or_default()
    }

    /// All datasets that it names.
    pub(super) fn datasets(&self) -> impl Iterator<Item = &Dataset<'_>> {
        self.inputs().iter().chain(self.outputs()).chain(&self.dataset)
    }

    pub(super) fn is_start(&self) -> bool {
        self.event_type.as_deref() == Some("START")
    }

    pub(super) fn stage(&self) -> Stage {
        match self.event_type.as_deref() {
            Some("START") => Stage::Start,
            Some("RUNNING") => Stage::Running,
            Some("COMPLETE") => Stage::Complete,
            Some("FAIL" | "ABORT") => Stage::Failed,
            Some(_) => Stage::Other,
            None => Stage::Unknown,
        }
    }

    /// See [`Job::is_continuous`].
    pub(super) fn is_continuous(&self) -> Option<bool> {
        self.job.as_ref()?.is_continuous()
    }

    /// The state of the run after the event, if it changes. Events can arrive out of order. `since` is the time of
    /// the event that led to the state before.
    pub(super) fn state(&self, before: RunState, since: Option<TimestampUs>) -> Option<RunState> {
        let state = match self.event_type.as_deref() {
            Some("RUNNING") => RunState::Running,
            Some("COMPLETE") => RunState::Completed,
            Some("FAIL") => RunState::Failed,
            Some("ABORT") => RunState::Aborted,
            _ => return None,
        };
        let is_later = || since.zip(self.time()).is_none_or(|(since, time)| since < time);
        let is_next = match before {
            RunState::Started => true,
            RunState::Running => state != RunState::Running,
            // Some jobs are retried within the same run.
            RunState::Completed | RunState::Failed | RunState::Aborted => {
                state != RunState::Running && is_later()
            }
        };
        is_next.then_some(state)
    }
}

impl Run<'_> {
    /// The run that it is a part of. Some producers name the run itself, or one without a UUID.
    pub(super) fn parent(&self) -> Option<Parent> {
        let uuid = |id: &str| id.parse::<RunRef>().ok().filter(|run| matches!(run, RunRef::Uuid(_)));
        facet::<Parent>(&self.facets, "parent").filter(|parent| {
            let parent = uuid(&parent.run.run_id);
            parent.is_some() && parent != uuid(&self.run_id)
        })
    }

    /// The program that ran it, with its version.
    pub(super) fn engine(&self) -> Option<String> {
        let Engine { name, version } = facet(&self.facets, "processing_engine")?;
        Some(name.map_or_else(|| version.clone(), |name| format!("{name} {version}")))
    }

    pub(super) fn parameters(&self) -> Vec<(String, String)> {
        let facet: Option<Parameters> = facet(&self.facets, "executionParameters");
        let parameters = facet.into_iter().flat_map(|facet| facet.parameters);
        let text = |value: Value| match value {
            Value::String(text) => text,
            other => other.to_string(),
        };
        let parameters = parameters.filter(|parameter| fits(&parameter.key));
        let by_name: BTreeMap<String, String> =
            parameters.filter_map(|Parameter { key, value }| Some((key, text(value?)))).collect();
        by_name.into_iter().collect()
    }
}

impl Job<'_> {
    /// Whether it writes while it runs, and has no end. `None` if the event does not say.
    pub(super) fn is_continuous(&self) -> Option<bool> {
        let JobType { processing_type } = facet(&self.facets, "jobType")?;
        match processing_type.to_ascii_uppercase().as_str() {
            "STREAMING" | "SERVICE" => Some(true),
            "BATCH" => Some(false),
            _ => None,
        }
    }

    /// The revision of its code.
    pub(super) fn revision(&self) -> Option<String> {
        facet(&self.facets, "sourceCodeLocation").map(|SourceCode { version }| version)
    }
}

impl Dataset<'_> {
    pub(super) fn id(&self) -> DatasetId {
        (self.namespace.clone(), self.name.clone())
    }

    pub(super) fn has_facets(&self) -> bool {
        self.facets.as_ref().is_some_and(|facets| !facets.is_empty())
    }

    /// Its symlinks, if it has the facet. Spark names a dataset by its path and gives the table, and Hive does the opposite.
    pub(super) fn symlinks(&self) -> Option<impl ExactSizeIterator<Item = Symlink>> {
        let Symlinks { identifiers } = facet(&self.facets, "symlinks")?;
        let symlink = move |Identifier { namespace, name, r#type }| match r#type
            .is_some_and(|kind| kind.eq_ignore_ascii_case("LOCATION"))
        {
            true => [(namespace, name), self.id()],
            false => [self.id(), (namespace, name)],
        };
        Some(identifiers.into_iter().map(symlink))
    }

    /// The version that the other system gave it.
    pub(super) fn version(&self) -> Option<String> {
        facet(&self.facets, "version").map(|DatasetVersion { dataset_version }| dataset_version)
    }

    /// Whether the run drops it. `None` if the event does not say what happens to it.
    pub(super) fn is_dropped(&self) -> Option<bool> {
        let Lifecycle { lifecycle_state_change } = facet(&self.facets, "lifecycleStateChange")?;
        Some(lifecycle_state_change == "DROP")
    }

    /// Which columns were made from which, by the namespace and name of the dataset that these belong to. A dataset whose columns are only
    /// used indirectly is there without any.
    pub(super) fn derived_columns(&self) -> BTreeMap<(String, String), BTreeSet<ColumnLink>> {
        let mut derived: BTreeMap<_, BTreeSet<ColumnLink>> = BTreeMap::new();
        let facet: Option<ColumnLineage> = facet(&self.facets, "columnLineage");
        let columns = facet.into_iter().flat_map(|facet| facet.fields);
        for (column, DerivedColumn { input_fields }) in columns.filter(|(column, _)| fits(column)) {
            for input in input_fields.into_iter().filter(|input| fits(&input.field)) {
                let is_indirect = input.is_indirect();
                let links = derived.entry((input.namespace, input.name)).or_default();
                if !is_indirect {
                    links.insert(ColumnLink { column: column.clone(), source: input.field });
                }
            }
        }
        derived
    }
}

/// Reads a time, which can be finer than a microsecond. Some producers omit the offset and mean UTC.
fn time(text: &str) -> Option<TimestampUs> {
    let text = match text.split_once('.') {
        Some((seconds, rest)) => {
            let offset = rest.trim_start_matches(|letter: char| letter.is_ascii_digit());
            let digits = rest.len() - offset.len();
            format!("{seconds}.{}{offset}", rest.get(..digits.min(6))?)
        }
        None => text.to_owned(),
    };
    text.parse().or_else(|_| format!("{text}Z").parse()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_producers_write_them() {
        let read = |text: &str| text.parse::<TimestampUs>().ok();
        let expected = read("2026-02-03T04:05:06.123456Z");
        for text in [
            "2026-02-03T04:05:06.123456Z",
            "2026-02-03T04:05:06.123456789Z",
            "2026-02-03T05:05:06.123456+01:00",
            "2026-02-03T04:05:06.123456",
        ] {
            assert_eq!(time(text), expected, "{text}");
        }
        assert_eq!(time("2026-02-03T04:05:06"), read("2026-02-03T04:05:06Z"));
        assert_eq!((time("yesterday"), time("."), time("")), (None, None, None));
    }

    #[test]
    fn the_state_of_a_run_does_not_depend_on_the_order_of_its_events() {
        fn state_after(first: &str, second: &str) -> RunState {
            let (mut state, mut since) = (RunState::Started, None);
            for text in [first, second] {
                let event: Event<'_> = serde_json::from_str(text).expect("an event");
                if let Some(next) = event.state(state, since) {
                    (state, since) = (next, event.time());
                }
            }
            state
        }
        let types = ["START", "RUNNING", "COMPLETE", "FAIL", "ABORT"];
        for (first, second) in types.into_iter().flat_map(|first| types.map(|second| (first, second))) {
            let event = |kind: &str, second: u8| {
                format!(r#"{{"eventTime": "2026-02-03T04:05:0{second}Z", "eventType": "{kind}"}}"#)
            };
            let (earlier, later) = (event(first, 1), event(second, 2));
            let (in_order, late) = (state_after(&earlier, &later), state_after(&later, &earlier));
            assert_eq!(in_order, late, "{first} and {second}");
        }
    }

    #[test]
    fn names_that_no_record_can_have_are_left_out() {
        let long = "x".repeat(limits::RECORD_LABEL_BYTES + 1);
        let text = format!(
            r#"{{
            "eventTime": "2026-02-03T04:05:06Z",
            "run": {{"runId": "a", "facets": {{
                "executionParameters": {{"parameters": [
                    {{"key": "{long}", "value": 1}}, {{"key": "day", "value": 3}}]}}}}}},
            "outputs": [{{"namespace": "n", "name": "out", "facets": {{"columnLineage": {{"fields": {{
                "{long}": {{"inputFields": [{{"namespace": "n", "name": "in", "field": "a"}}]}},
                "total": {{"inputFields": [
                    {{"namespace": "n", "name": "in", "field": "{long}"}},
                    {{"namespace": "n", "name": "in", "field": "b"}}]}}}}}}}}}}]
        }}"#
        );
        let event: Event<'_> = serde_json::from_str(&text).expect("an event");
        assert_eq!(event.run.as_ref().expect("a run").parameters(), [("day".to_owned(), "3".to_owned())]);
        let derived = event.outputs().first().expect("an output").derived_columns();
        let link = ColumnLink { column: "total".into(), source: "b".into() };
        assert_eq!(derived, BTreeMap::from([(("n".to_owned(), "in".to_owned()), BTreeSet::from([link]))]));
    }

    #[test]
    fn a_column_that_only_joins_or_filters_is_no_source_of_values() {
        let text = r#"{"namespace": "n", "name": "out", "facets": {"columnLineage": {"fields": {"total": {
            "inputFields": [
                {"namespace": "n", "name": "orders", "field": "day", "transformations": [{"type": "INDIRECT"}]},
                {"namespace": "n", "name": "orders", "field": "amount",
                    "transformations": [{"type": "INDIRECT"}, {"type": "DIRECT"}]},
                {"namespace": "n", "name": "shops", "field": "id", "transformations": [{"type": "INDIRECT"}]}]}}}}}"#;
        let output: Dataset<'_> = serde_json::from_str(text).expect("a dataset");
        let of = |name: &str| ("n".to_owned(), name.to_owned());
        let link = ColumnLink { column: "total".into(), source: "amount".into() };
        let expected =
            BTreeMap::from([(of("orders"), BTreeSet::from([link])), (of("shops"), BTreeSet::new())]);
        assert_eq!(output.derived_columns(), expected);
    }

    #[test]
    fn only_another_run_is_a_parent() {
        let own = "0191f0a1-2b3c-4d5e-8f90-a1b2c3d4e5f6";
        let has_parent = |id: &str| {
            let facets = format!(r#"{{"parent": {{"run": {{"runId": "{id}"}}, "job": {{"name": "j"}}}}}}"#);
            let run = format!(r#"{{"runId": "{own}", "facets": {facets}}}"#);
            serde_json::from_str::<Run<'_>>(&run).expect("a run").parent().is_some()
        };
        assert!(has_parent("0191f0a1-2b3c-4d5e-8f90-a1b2c3d4e5f7"));
        for id in [own, &own.to_uppercase(), "nightly", ""] {
            assert!(!has_parent(id), "{id}");
        }
    }

    #[test]
    fn a_facet_of_another_form_counts_as_absent() {
        let text = r#"{
            "eventTime": "2026-02-03T04:05:06Z", "eventType": "COMPLETE", "producer": "p", "inputs": null,
            "run": {"runId": "a", "facets": {
                "parent": {"run": {"runId": "a"}, "job": {"namespace": "n", "name": "j"}},
                "processing_engine": {"name": "Spark", "version": "4.1"},
                "executionParameters": {"parameters": [{"key": "day", "value": 3}, {"key": "none"}]}}},
            "job": {"namespace": "n", "name": "j", "facets": {"sourceCodeLocation": {"type": "git"}}},
            "outputs": [{"namespace": "n", "name": "out", "facets": {
                "version": 7,
                "columnLineage": {"fields": {"total": {"inputFields": [
                    {"namespace": "n", "name": "in", "field": "a", "transformations": []},
                    {"namespace": "n", "name": "in", "field": "b"}]}}}}}]
        }"#;
        let event: Event<'_> = serde_json::from_str(text).expect("an event");
        let (run, job) = (event.run.as_ref().expect("a run"), event.job.as_ref().expect("a job"));
        assert!(run.parent().is_none() && job.revision().is_none() && event.inputs().is_empty());
        assert_eq!(run.engine().as_deref(), Some("Spark 4.1"));
        assert_eq!(run.parameters(), [("day".to_owned(), "3".to_owned())]);
        let output = event.outputs().first().expect("an output");
        assert_eq!(output.version(), None);
        let link = |source: &str| ColumnLink { column: "total".into(), source: source.into() };
        let of_input = BTreeSet::from([link("a"), link("b")]);
        let expected = BTreeMap::from([(("n".to_owned(), "in".to_owned()), of_input)]);
        assert_eq!(output.derived_columns(), expected);
    }
}
