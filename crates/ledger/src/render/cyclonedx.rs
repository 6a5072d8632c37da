//! Renders a walk as a bill of materials for machine learning (CycloneDX 1.6, JSON).
//!
//! Every node is a component with its record as the reference, and depends on what it was made from. Agents are left out.

use std::collections::{BTreeMap, BTreeSet};

use lineate_types::Hash;
use serde_json::{Value, json};

use super::{RenderContext, runs::Runs};
use crate::{
    graph::{Node, WalkPage},
    record::{Kind, Role},
};

/// Renders one page of a walk. The properties of the document say whether the walk is complete.
pub fn cyclonedx(walk: &WalkPage, context: RenderContext<'_>) -> Value {
    let runs = Runs::of(walk);
    let mut made_from: BTreeMap<Hash, BTreeSet<Hash>> = BTreeMap::new();
    for edge in walk.edges.iter().filter(|edge| edge.role.is_ancestry() || edge.role == Role::Generated) {
        let (later, earlier) = edge.later_and_earlier();
        let (later, earlier) = (runs.run_of(later), runs.run_of(earlier));
        // Two events of a run are one component.
        if later != earlier {
            made_from.entry(later).or_default().insert(earlier);
        }
    }
    let inputs = |id: &Hash| made_from.get(id).into_iter().flatten();
    let mut components = walk.nodes.iter().map(|found| &found.node).filter_map(|node| {
        let kind = node.kind.filter(|_| !runs.has_run(&node.id))?;
        let mut component = component(node, kind, context);
        if kind == Kind::Model {
            let is_dataset = |id: &&Hash| runs.kind(id) == Some(Kind::Dataset);
            let datasets: BTreeSet<&Hash> = inputs(&node.id).flat_map(inputs).filter(is_dataset).collect();
            let datasets: Vec<Value> =
                datasets.into_iter().map(|id| json!({"ref": id.to_string()})).collect();
            component["modelCard"] = json!({"modelParameters": {"datasets": datasets}});
        }
        Some(component)
    });
    let mut metadata = json!({
        "tools": {"components": [{"type": "application", "name": "lineate"}]},
        "properties": properties(&[
            ("complete", Some(walk.is_complete().to_string())),
            ("depth_limited", Some(walk.depth_limited.to_string())),
            ("cursor", walk.cursor.as_ref().map(|cursor| hex::encode(cursor.encode()))),
            ("size", Some(walk.size.to_string())),
            ("root", context.root.map(|root| root.to_string())),
        ]),
    });
    if let Some(first) = components.next() {
        metadata["component"] = first;
    }
    let components: Vec<Value> = components.collect();
    let is_listed = |id: &&Hash| runs.kind(id).is_some() && !runs.has_run(id);
    let dependencies: Vec<Value> = made_from
        .keys()
        .filter(is_listed)
        .map(|id| {
            let on: Vec<String> = inputs(id).filter(is_listed).map(|id| id.to_string()).collect();
            json!({"ref": id.to_string(), "dependsOn": on})
        })
        .collect();
    json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": metadata,
        "components": components,
        "dependencies": dependencies,
    })
}

fn component(node: &Node, kind: Kind, context: RenderContext<'_>) -> Value {
    let form = match kind {
        Kind::Model => "machine-learning-model",
        kind if kind.is_activity() => "application",
        _ => "data",
    };
    let name = node.name.as_ref().map(ToString::to_string).or_else(|| (context.note)(node.id));
    let mut component = json!({
        "type": form,
        "bom-ref": node.id.to_string(),
        "name": name.unwrap_or_else(|| node.title()),
        "properties": properties(&[
            ("kind", Some(node.word().to_owned())),
            ("committed", Some(node.commit_time.to_string())),
            ("rows", node.rows.map(|rows| rows.to_string())),
        ]),
    });
    if let Some(project) = &node.project {
        component["group"] = json!(project.as_str());
    }
    if let Some(version) = node.version {
        component["version"] = json!(version.to_string());
    }
    if let Some(file) = &node.file {
        component["hashes"] = json!([{"alg": "BLAKE3", "content": file.to_hex()}]);
    }
    component
}

fn properties(named: &[(&str, Option<String>)]) -> Vec<Value> {
    let known = named.iter().filter_map(|(name, value)| Some((name, value.as_ref()?)));
    known.map(|(name, value)| json!({"name": format!("lineate:{name}"), "value": value})).collect()
}
