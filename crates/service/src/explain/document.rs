//! An explanation, and its JSON (`docs/audit/predictions.md`).

use std::collections::{BTreeMap, BTreeSet};

use lineate_proto::v1::RecordedApproval;
use lineate_types::{Hash, Name, TimestampUs};
use serde_json::{Map, Value, json};

use crate::predictions::{LoggedRow, LoggedRows};

/// What a model got for a prediction, and where that came from.
pub struct Explanation {
    /// The id of the prediction.
    pub prediction_id: String,
    /// The project of its log.
    pub project: Name,
    /// The time of its lookup.
    pub as_of: TimestampUs,
    /// The version of the model, `project/name@vN`.
    pub model: String,
    /// The version of the service, likewise.
    pub service: String,
    /// The aliases of the model at `as_of`.
    pub aliases: Vec<String>,
    /// What it predicted.
    pub output: Value,
    /// The keys that were sent.
    pub keys: Map<String, Value>,
    /// The other values that were sent.
    pub request: Map<String, Value>,
    /// The approvals of the model at `as_of`.
    pub approvals: Vec<RecordedApproval>,
    /// When it was logged.
    pub logged_at: TimestampUs,
    /// The mode in which the lookup was repeated: `served`, unless a lookup of the past has more of the logged values.
    pub mode: &'static str,
    /// The other models and versions that have logged the same id.
    pub other_models: Vec<String>,
    /// Says that the model learned from rows that are withdrawn by now, or may have.
    pub model_warning: Option<String>,
    /// In the order of the service.
    pub features: Vec<ExplainedFeature>,
    /// All rows with the id.
    pub rows: LoggedRows,
}

/// A value that a model got.
pub struct ExplainedFeature {
    /// Its column in the service.
    pub name: String,
    /// The logged value.
    pub value: Value,
    /// Whether the repeated lookup has this value. `None` if that cannot be known.
    pub matches: Option<bool>,
    /// The value of the repeated lookup, if it is another one.
    pub repeated: Option<Value>,
    /// Whether it came from rows that are withdrawn by now. `None` if that cannot be known.
    pub withdrawn: Option<bool>,
    /// For the value of one row: `present`, `null`, `absent`, `deleted` or `expired`.
    pub status: Option<&'static str>,
    /// The event time of that row.
    pub event_time: Option<TimestampUs>,
    /// The title of its view, unless it is computed on demand.
    pub view: Option<String>,
    /// Its name there.
    pub feature: Option<Name>,
    /// Its key there, if it has one. It can be that of another person, so it is not in the JSON.
    pub key: Option<Vec<String>>,
    /// The expression of an on-demand feature.
    pub expression: Option<String>,
    /// The stored features and the values of the request that this uses, also through other expressions.
    pub inputs: Vec<String>,
    /// Where it came from.
    pub origins: Origins,
    /// Why something cannot be known, one reason each.
    pub unknown: Vec<String>,
}

/// Where some rows came from. Loads are given by their titles, in the order of the ledger.
#[derive(Debug, Clone, Default)]
pub struct Origins {
    /// The loads with the rows.
    pub loads: BTreeMap<u64, String>,
    /// The loads that those were computed from, at any depth.
    pub input_loads: BTreeMap<u64, String>,
    /// The loads that the records neither tie to them nor clear.
    pub possible_loads: BTreeMap<u64, String>,
    /// The records of the files of `loads` and `input_loads`, by their paths.
    pub files: BTreeMap<String, Hash>,
    /// The titles of the views whose pushed rows were used, also through computed loads.
    pub pushes: BTreeSet<String>,
    /// Data in other systems, such as the offsets of a topic.
    pub sources: BTreeSet<String>,
    /// How many entries these lists lack, at least.
    pub left_out: usize,
    /// The views in which the rows are withdrawn, or were computed from withdrawn rows.
    pub withdrawn_in: BTreeSet<String>,
    /// Whether the records do not rule that out.
    pub(super) may_be_withdrawn: bool,
    /// Why the lists may be incomplete.
    pub(super) doubts: BTreeSet<String>,
    /// The sequence numbers of the seals, files and other sources. Several of them can have one path.
    pub(super) records: BTreeSet<u64>,
    /// Whether `records` or `withdrawn_rows` is incomplete.
    pub(super) lacks_records: bool,
    /// The titles of the withdrawn rows that have reached the loads, or may have.
    pub(super) withdrawn_rows: BTreeSet<String>,
    /// The commit times of the withdrawals of pushed rows that were used, and of files of the loads.
    pub(super) withdrawal_times: BTreeSet<TimestampUs>,
}

impl Explanation {
    /// The document for programs.
    pub fn to_json(&self) -> Value {
        let approval = |one: &RecordedApproval| {
            json!({
                "record": one.record,
                "principal": one.principal,
                "commit_time": TimestampUs(one.commit_time_us).to_string(),
                "alias": (!one.alias.is_empty()).then_some(&one.alias),
                "approvers": one.approvers,
                "note": one.note,
                "self_approved": one.self_approved,
            })
        };
        // Without their values: another row of the id can be about another person, and this document goes into archives.
        let scoring = |row: &LoggedRow| json!({"model": row.model, "logged_at": row.written.to_string(), "held": row.is_held});
        let other_scorings: Vec<Value> =
            self.rows.rows.iter().filter(|row| !row.counts && !row.is_deletion).map(scoring).collect();
        let features: Map<String, Value> =
            self.features.iter().map(|one| (one.name.clone(), one.to_json())).collect();
        json!({
            "prediction_id": self.prediction_id,
            "as_of": self.as_of.to_string(),
            "model": self.model,
            "aliases": self.aliases,
            "output": self.output,
            "service": self.service,
            "keys": self.keys,
            "request": self.request,
            "approvals": self.approvals.iter().map(approval).collect::<Vec<_>>(),
            "logged_at": self.logged_at.to_string(),
            "later_rows": self.rows.later_rows(),
            "log_withdrawn": self.rows.rows.iter().any(|row| row.counts && row.is_withdrawn),
            "other_models": self.other_models,
            "other_scorings": other_scorings,
            "model_warning": self.model_warning,
            "mode": self.mode,
            "features": features,
        })
    }
}

impl ExplainedFeature {
    fn to_json(&self) -> Value {
        let Origins { loads, input_loads, possible_loads, files, pushes, sources, left_out, .. } =
            &self.origins;
        json!({
            "value": self.value,
            "matches": self.matches,
            "withdrawn": self.withdrawn,
            "loads": loads.values().collect::<Vec<_>>(),
            "files": files.keys().collect::<Vec<_>>(),
            "input_loads": input_loads.values().collect::<Vec<_>>(),
            "possible_loads": possible_loads.values().collect::<Vec<_>>(),
            "pushes": pushes,
            "sources": sources,
            "left_out": left_out,
            "view": self.view,
            "status": self.status,
            "event_time": self.event_time.map(|time| time.to_string()),
            "expression": self.expression,
            "inputs": self.inputs,
            "repeated": self.repeated,
            "unknown": self.unknown,
        })
    }
}

impl Origins {
    /// These and others.
    pub(super) fn and(mut self, other: &Self) -> Self {
        self.loads.extend(other.loads.clone());
        self.input_loads.extend(other.input_loads.clone());
        self.possible_loads.extend(other.possible_loads.clone());
        self.input_loads.retain(|load, _| !self.loads.contains_key(load));
        self.possible_loads
            .retain(|load, _| !self.loads.contains_key(load) && !self.input_loads.contains_key(load));
        self.files.extend(other.files.clone());
        self.pushes.extend(other.pushes.iter().cloned());
        self.sources.extend(other.sources.iter().cloned());
        self.left_out = self.left_out.max(other.left_out);
        self.withdrawn_in.extend(other.withdrawn_in.iter().cloned());
        self.may_be_withdrawn |= other.may_be_withdrawn;
        self.doubts.extend(other.doubts.iter().cloned());
        self.records.extend(&other.records);
        self.lacks_records |= other.lacks_records;
        self.withdrawn_rows.extend(other.withdrawn_rows.iter().cloned());
        self.withdrawal_times.extend(&other.withdrawal_times);
        self
    }

    /// Keeps so many of the last entries of each list.
    pub(super) fn shorten(&mut self, most: usize) {
        for loads in [&mut self.loads, &mut self.input_loads, &mut self.possible_loads] {
            while loads.len() > most && loads.pop_first().is_some() {
                self.left_out += 1;
            }
        }
        while self.files.len() > most && self.files.pop_first().is_some() {
            self.left_out += 1;
        }
        while self.records.len() > most && self.records.pop_first().is_some() {
            self.lacks_records = true;
        }
        while self.sources.len() > most && self.sources.pop_first().is_some() {
            self.left_out += 1;
        }
    }
}
