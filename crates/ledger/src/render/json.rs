//! Renders a walk as JSON, with all its information.

use serde_json::{Value, json};

use super::{RenderContext, Unsealed};
use crate::graph::{Node, WalkEdge, WalkPage};

/// Renders one page of a walk as a JSON object. `size` and `root` are the checkpoint to verify it against. `complete`
/// is true on the last page, and `depth_limited` is true if nodes have more edges beyond the maximum depth. `cursor` is
/// hexadecimal, or null on the last page.
pub fn json(walk: &WalkPage, context: RenderContext<'_>) -> Value {
    let nodes: Vec<Value> = walk
        .nodes
        .iter()
        .map(|found| {
            let mut value = node(&found.node);
            if let Value::Object(fields) = &mut value {
                fields.insert("depth".to_owned(), json!(found.depth));
                fields.insert("depth_limited".to_owned(), json!(found.depth_limited));
                if let Some(note) = (context.note)(found.node.id) {
                    fields.insert("note".to_owned(), json!(note));
                }
                if let Some(unsealed) = context.unsealed.get(&found.node.id) {
                    fields.insert("unsealed".to_owned(), self::unsealed(unsealed));
                }
            }
            value
        })
        .collect();
    let edges: Vec<Value> = walk
        .edges
        .iter()
        .map(|edge| {
            let WalkEdge { from, role, to, link } = edge;
            let mut value = json!({"from": from.to_string(), "role": role.as_str(), "to": to.to_string()});
            if let Some(link) = link {
                value["link"] = json!(link.record.to_string());
                value["certainty"] = json!(link.certainty.as_str());
            }
            value
        })
        .collect();
    json!({
        "start": walk.start.to_string(),
        "direction": walk.direction.as_str(),
        "size": walk.size,
        "root": context.root.map(|root| root.to_string()),
        "complete": walk.is_complete(),
        "depth_limited": walk.depth_limited,
        "cursor": walk.cursor.as_ref().map(|cursor| hex::encode(cursor.encode())),
        "nodes": nodes,
        "edges": edges,
    })
}

/// Renders a node. Fields without a value are omitted.
fn node(node: &Node) -> Value {
    let mut value = json!({
        "id": node.id.to_string(),
        "kind": node.word(),
        "title": node.title(),
        "seq": node.seq,
        "commit_time": node.commit_time.to_string(),
    });
    if let Value::Object(fields) = &mut value {
        let optional = [
            ("project", node.project.as_ref().map(|project| json!(project.as_str()))),
            ("name", node.name.as_ref().map(|name| json!(name.as_str()))),
            ("version", node.version.map(|version| json!(version))),
            ("file", node.file.map(|file| json!(file.to_string()))),
            ("rows", node.rows.map(|rows| json!(rows))),
            ("detail", node.detail.as_ref().map(|detail| json!(detail))),
        ];
        for (key, field) in optional {
            if let Some(field) = field {
                fields.insert(key.to_owned(), field);
            }
        }
    }
    value
}

fn unsealed(unsealed: &Unsealed) -> Value {
    json!({
        "rows": unsealed.rows,
        "at_most": unsealed.at_most,
        "since": unsealed.since.to_string(),
    })
}
