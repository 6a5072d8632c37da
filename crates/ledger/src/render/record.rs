//! Renders a record as JSON.

use std::collections::{BTreeMap, BTreeSet};

use lineate_types::{DurationUs, Hash, Name};
use serde_json::{Map, Value, json};

use crate::{
    Commitment,
    document::{ArtifactManifest, ContentHashes},
    record::{
        Access, Assertion, Collection, Dataset, Erasure, Evaluation, Foreign, Genesis, Input, Link, Load,
        MetricValue, Model, Promotion, Record, Run, RunEvent, Seal, Service, SigningKey, Source, View,
    },
};

/// Renders a sealed text: UTF-8 as a string, hashes and files as lists, and anything else as hexadecimal digits.
pub fn sealed_text(text: &[u8]) -> Value {
    if let Ok(words) = std::str::from_utf8(text) {
        return json!(words);
    }
    if let Ok(ContentHashes { hashes, .. }) = ContentHashes::decode(text) {
        return hashes.iter().map(Hash::to_string).collect();
    }
    let Ok(manifest) = ArtifactManifest::decode(text) else { return json!(hex::encode(text)) };
    let files = manifest.files.iter().map(|file| {
        json!({
            "path": file.path,
            "bytes": file.bytes,
            "blake3": file.blake3.to_string(),
            "sha256": hex::encode(file.sha256),
        })
    });
    files.collect()
}

/// Resolves what a record refers to.
#[derive(Clone, Copy)]
pub struct RecordContext<'a> {
    /// Returns a text by its commitment, or a note if it was erased or lost.
    pub text: &'a dyn Fn(Commitment) -> Value,
    /// Returns a record by its id.
    pub node: &'a dyn Fn(Hash) -> Value,
}

/// Renders a record as a JSON object with the field names of `docs/formats/record.md`. Hashes and times are strings,
/// and missing values are null. `context` resolves commitments and ids.
pub fn record(record: &Record, context: RecordContext<'_>) -> Map<String, Value> {
    let text = |sealed: &Commitment| (context.text)(*sealed);
    let node = |id: &Hash| (context.node)(*id);
    let fields = match record {
        Record::Genesis(Genesis { identity, algorithms, secret, previous, signing_key }) => json!({
            "identity": hex::encode(identity),
            "algorithms": algorithms.as_str(),
            // This text is secret and never shown.
            "secret": secret.to_string(),
            "previous": previous.map(|log| {
                json!({"identity": hex::encode(log.identity), "size": log.size, "root": hex::encode(log.root)})
            }),
            "signing_key": signing_key.map(|key| hex::encode(*key)),
        }),
        Record::Access(access) => access_fields(access, context),
        Record::Source(source) => source_fields(source, context),
        Record::View(View { definition_hash, entity, previous, inputs, .. }) => {
            let mut fields = json!({
                "entity": entity.as_str(),
                "definition_hash": definition_hash.to_string(),
                "previous": previous.as_ref().map(node),
            });
            if let Some((inputs, fields)) = inputs.as_ref().zip(fields.as_object_mut()) {
                fields.insert("computed_from".to_owned(), inputs.iter().map(node).collect());
            }
            fields
        }
        Record::Service(Service { definition_hash, views, .. }) => json!({
            "views": views.iter().map(node).collect::<Vec<_>>(),
            "definition_hash": definition_hash.to_string(),
        }),
        Record::Load(load) => load_fields(load, context),
        Record::Seal(seal) => seal_fields(seal, context),
        Record::Dataset(dataset) => dataset_fields(dataset, context),
        Record::Run(run) => run_fields(run, context),
        Record::RunEvent(event) => event_fields(event, context),
        Record::Model(Model { run, artifact, .. }) => json!({
            "run": node(run),
            "artifact": artifact.map(|artifact| {
                json!({"files": text(&artifact.manifest), "bytes": artifact.bytes})
            }),
        }),
        Record::Evaluation(Evaluation { model, metrics, dataset, .. }) => json!({
            "model": node(model),
            "metrics": metric_fields(metrics),
            "dataset": dataset.as_ref().map(node),
        }),
        Record::Promotion(Promotion { alias, model, previous, .. }) => json!({
            "alias": alias.as_str(),
            "model": node(model),
            "previous": previous.as_ref().map(node),
        }),
        Record::Assertion(Assertion { about, predicate, value, replaces, review: Some(review), .. }) => {
            json!({
                "about": node(about),
                "predicate": predicate.as_str(),
                "value": value.as_ref().map(text),
                "replaces": replaces.as_ref().map(node),
                "alias": review.alias.as_str(),
                "approvers": review.approvers.iter().map(text).collect::<Vec<_>>(),
            })
        }
        Record::Assertion(Assertion { about, predicate, value, replaces, .. }) => json!({
            "about": node(about),
            "predicate": predicate.as_str(),
            "value": value.as_ref().map(text),
            "replaces": replaces.as_ref().map(node),
        }),
        Record::Erasure(Erasure { about, texts, order, rows, .. }) => json!({
            "about": node(about),
            "order": order.as_ref().map(text),
            "rows": rows,
            "texts": texts.iter().map(|text| text.to_string()).collect::<Vec<_>>(),
        }),
        Record::Collection(Collection { members, .. }) => {
            json!({"members": members.iter().map(node).collect::<Vec<_>>()})
        }
        Record::Link(Link { from, role, to, columns, certainty, .. }) => json!({
            "from": node(from),
            "role": role.as_str(),
            "to": node(to),
            "columns": columns.iter().map(|link| json!({"column": link.column, "source": link.source})).collect::<Vec<_>>(),
            "certainty": certainty.as_str(),
        }),
        Record::SigningKey(SigningKey { key, previous, signature, .. }) => json!({
            "key": hex::encode(key),
            "previous": previous.as_ref().map(node),
            "signature": signature.map(|signature| hex::encode(*signature)),
        }),
    };
    let mut document = Map::new();
    document.insert("project".to_owned(), json!(record.project().map(Name::as_str)));
    if let Some((_, name, version)) = record.name() {
        document.insert("name".to_owned(), json!(name.as_str()));
        document.insert("version".to_owned(), json!(version));
    }
    if let Value::Object(fields) = fields {
        document.extend(fields);
    }
    if let Some(foreign) = record.foreign() {
        document.insert("foreign".to_owned(), foreign_fields(foreign, context));
    }
    if let Some(principal) = record.principal() {
        document.insert("principal".to_owned(), text(&principal));
    }
    document
}

fn access_fields(access: &Access, context: RecordContext<'_>) -> Value {
    if let Some(shared) = &access.shared {
        return json!({
            "action": access.action.as_str(),
            "commit_time": access.commit_time.to_string(),
            "view": format!("{}/{}", shared.project, shared.view),
            "shared_with": shared.with.as_str(),
            "features": shared.features.iter().map(Name::as_str).collect::<Vec<_>>(),
        });
    }
    let roles = access.roles.iter().map(|scoped| {
        json!({
            "role": scoped.role.as_str(),
            "project": scoped.project.as_ref().map(Name::as_str),
            "services": scoped.services.iter().map(Name::as_str).collect::<Vec<_>>(),
        })
    });
    json!({
        "action": access.action.as_str(),
        "commit_time": access.commit_time.to_string(),
        "caller": access.caller.map(context.text),
        "roles": roles.collect::<Vec<_>>(),
        "expires": access.expires.map(|time| time.to_string()),
        "granted_at": access.granted_at.map(|time| time.to_string()),
        "governed": access.governed.as_ref().map(Name::as_str),
        "keep": access.keep_us.map(|keep_us| DurationUs(keep_us).to_string()),
    })
}

fn foreign_fields(foreign: &Foreign, context: RecordContext<'_>) -> Value {
    json!({
        "claimed_time": foreign.claimed_time.map(|time| time.to_string()),
        "name": foreign.name.map(context.text),
        "event": foreign.event.map(context.text),
    })
}

fn run_fields(run: &Run, context: RecordContext<'_>) -> Value {
    json!({
        "job": run.job.as_str(),
        "run": hex::encode(run.run),
        "parent": run.parent.map(context.node),
        "state": run.state.as_str(),
        "inputs": input_fields(&run.inputs, context),
        "code": run.code.map(context.text),
        "environment": run.environment.map(context.text),
        "parameters": parameter_fields(&run.parameters, context),
    })
}

fn event_fields(event: &RunEvent, context: RecordContext<'_>) -> Value {
    json!({
        "run": (context.node)(event.run),
        "previous": event.previous.map(context.node),
        "parent": event.parent.map(context.node),
        "state": event.state.map(|state| state.as_str()),
        "inputs": input_fields(&event.inputs, context),
        "outputs": event.outputs.iter().map(|output| (context.node)(*output)).collect::<Vec<_>>(),
        "code": event.code.map(context.text),
        "environment": event.environment.map(context.text),
        "parameters": parameter_fields(&event.parameters, context),
        "metrics": metric_fields(&event.metrics),
    })
}

fn input_fields(inputs: &BTreeSet<Input>, context: RecordContext<'_>) -> Value {
    let inputs = inputs.iter();
    inputs.map(|input| json!({"role": input.role.as_str(), "record": (context.node)(input.record)})).collect()
}

fn parameter_fields(parameters: &BTreeMap<String, Commitment>, context: RecordContext<'_>) -> Value {
    parameters.iter().map(|(name, value)| (name.clone(), (context.text)(*value))).collect()
}

fn metric_fields(metrics: &BTreeMap<String, MetricValue>) -> Value {
    metrics.iter().map(|(name, value)| (name.clone(), json!(value.as_str()))).collect()
}

fn load_fields(load: &Load, context: RecordContext<'_>) -> Value {
    json!({
        "view": (context.node)(load.view),
        "load_id": load.load_id,
        "rows": load.rows,
        "tombstones": load.tombstones,
        "hashes": (context.text)(load.hashes),
        "commit_time": load.commit_time.to_string(),
        "sources": load.sources.iter().map(|source| (context.node)(*source)).collect::<Vec<_>>(),
        "run": load.run.map(context.node),
    })
}

fn seal_fields(seal: &Seal, context: RecordContext<'_>) -> Value {
    let agents =
        seal.agents.iter().map(|(agent, rows)| json!({"agent": (context.text)(*agent), "rows": rows}));
    let mut fields = json!({
        "view": (context.node)(seal.view),
        "earlier_views": seal.earlier_views.iter().map(|view| (context.node)(*view)).collect::<Vec<_>>(),
        "rows": seal.rows,
        "first_commit": seal.first_commit.to_string(),
        "last_commit": seal.last_commit.to_string(),
        "hashes": (context.text)(seal.hashes),
        "agents": agents.collect::<Vec<_>>(),
    });
    if let Some((fields, sources)) = fields.as_object_mut().zip(seal.sources.as_ref()) {
        fields.insert("sources".to_owned(), sources.iter().copied().map(context.node).collect());
    }
    fields
}

fn source_fields(source: &Source, context: RecordContext<'_>) -> Value {
    let file = source.file;
    let mut fields = json!({
        "path": (context.text)(source.path),
        "format": file.map(|file| file.format.as_str()),
        "rows": file.map(|file| file.rows),
        "bytes": file.map(|file| file.bytes),
        "hashes": file.map(|file| (context.text)(file.hashes)),
        "run": source.run.map(context.node),
    });
    if let Some((fields, read_as)) = fields.as_object_mut().zip(source.read_as_by_subject()) {
        fields.insert("read_as".to_owned(), json!(read_as));
    }
    fields
}

fn dataset_fields(dataset: &Dataset, context: RecordContext<'_>) -> Value {
    let nodes = |ids: &BTreeSet<Hash>| ids.iter().map(|id| (context.node)(*id)).collect::<Vec<_>>();
    let columns = dataset.columns.iter().map(|column| json!({"name": column.name, "type": column.data_type}));
    let files = dataset.files.iter().map(|file| json!({"rows": file.rows, "bytes": file.bytes}));
    let mut fields = json!({
        "service": (context.node)(dataset.service),
        "views": nodes(&dataset.views),
        "mode": dataset.mode.map(|mode| mode.to_string()),
        "snapshot": dataset.snapshot.to_string(),
        "contract_version": dataset.contract_version,
        "rows": dataset.rows,
        "spine": {
            "source": dataset.spine.source.map(context.node),
            "columns": dataset.spine.columns,
            "time_column": dataset.spine.time_column,
        },
        "columns": columns.collect::<Vec<_>>(),
        "files": files.collect::<Vec<_>>(),
        "hashes": (context.text)(dataset.hashes),
        "inputs": nodes(&dataset.inputs),
        "run": dataset.run.map(context.node),
    });
    let spine = fields.get_mut("spine").and_then(Value::as_object_mut);
    if let Some((spine, further)) = spine.zip(dataset.spine.further_sources.as_ref()) {
        spine.insert("further_sources".to_owned(), further.iter().copied().map(context.node).collect());
    }
    if let (Some(fields), Some(split)) = (fields.as_object_mut(), &dataset.spine.split) {
        fields.insert("split".to_owned(), split.as_str().into());
    }
    if let (Some(fields), Some(targets)) = (fields.as_object_mut(), &dataset.spine.targets) {
        let targets = targets.iter().map(|target| {
            json!({
                "name": target.name.as_str(),
                "view": (context.node)(target.view),
                "feature": target.feature.as_str(),
                "keys": target.keys.iter().map(ToString::to_string).collect::<Vec<_>>(),
                "after": target.after.to_string(),
                "complete_until": target.complete_until.to_string(),
            })
        });
        fields.insert("targets".to_owned(), targets.collect());
    }
    if let (Some(fields), Some(parts)) = (fields.as_object_mut(), &dataset.parts) {
        let (location, files) = ((context.text)(parts.location), parts.files.len());
        fields.insert(
            "parts".to_owned(),
            json!({"location": location, "files": files, "bytes": parts.bytes(), "hashes": (context.text)(parts.hashes)}),
        );
    }
    fields
}
