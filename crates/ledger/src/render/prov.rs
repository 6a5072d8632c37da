//! Renders a walk as PROV-JSON (W3C member submission, 2013-04-24).

use serde_json::{Map, Value, json};

use super::RenderContext;
use crate::{
    graph::{Node, WalkEdge, WalkPage},
    record::Role,
};

/// The namespace of ids (`lineate:b3-HEX`) and of our attributes.
const NAMESPACE: &str = "https://lineate.dev/ns/prov#";

/// Renders one page of a walk as a PROV-JSON document. A relation may refer to a node on another page, which PROV
/// allows. On the first node, `lineate:complete` says whether this is the last page, and `lineate:depth_limited` whether nodes
/// have more edges beyond the maximum depth.
pub fn prov_json(walk: &WalkPage, context: RenderContext<'_>) -> Value {
    let mut sections: Map<String, Value> = Map::new();
    sections.insert("prefix".to_owned(), json!({"lineate": NAMESPACE}));
    for (position, found) in walk.nodes.iter().enumerate() {
        let section = match found.node.kind {
            Some(kind) if kind.is_activity() => "activity",
            Some(_) => "entity",
            None => "agent",
        };
        let mut attributes = attributes(&found.node, context);
        if position == 0 {
            attributes.insert("lineate:complete".to_owned(), json!(walk.is_complete()));
            attributes.insert("lineate:depth_limited".to_owned(), json!(walk.depth_limited));
            attributes.insert("lineate:size".to_owned(), json!(walk.size));
            if let Some(root) = context.root {
                attributes.insert("lineate:root".to_owned(), json!(root.to_string()));
            }
            if let Some(cursor) = &walk.cursor {
                attributes.insert("lineate:cursor".to_owned(), json!(hex::encode(cursor.encode())));
            }
        }
        put(&mut sections, section, identifier(&found.node.id), Value::Object(attributes));
    }
    for (number, edge) in walk.edges.iter().enumerate() {
        let (section, mut relation) = relation(edge);
        if let Some(link) = edge.link {
            relation["lineate:link"] = json!(link.record.to_string());
            relation["lineate:certainty"] = json!(link.certainty.as_str());
        }
        put(&mut sections, section, format!("_:r{number}"), relation);
    }
    Value::Object(sections)
}

fn attributes(node: &Node, context: RenderContext<'_>) -> Map<String, Value> {
    let mut attributes = Map::new();
    attributes.insert("prov:label".to_owned(), json!(node.title()));
    attributes.insert(
        "prov:type".to_owned(),
        json!({"$": format!("lineate:{}", node.word()), "type": "prov:QUALIFIED_NAME"}),
    );
    attributes.insert(
        "lineate:committed".to_owned(),
        json!({"$": node.commit_time.to_string(), "type": "xsd:dateTime"}),
    );
    if let Some(rows) = node.rows {
        attributes.insert("lineate:rows".to_owned(), json!(rows));
    }
    if let Some(note) = (context.note)(node.id) {
        attributes.insert("lineate:note".to_owned(), json!(note));
    }
    if let Some(unsealed) = context.unsealed.get(&node.id) {
        attributes.insert("lineate:unsealedRows".to_owned(), json!(unsealed.rows));
    }
    attributes
}

/// Returns the matching relation of PROV. If there is none, returns an influence with our role as its type.
fn relation(edge: &WalkEdge) -> (&'static str, Value) {
    let (from, to) = (identifier(&edge.from), identifier(&edge.to));
    match edge.role {
        Role::Used => ("used", json!({"prov:activity": from, "prov:entity": to})),
        Role::WasGeneratedBy => ("wasGeneratedBy", json!({"prov:entity": from, "prov:activity": to})),
        Role::WasDerivedFrom => {
            ("wasDerivedFrom", json!({"prov:generatedEntity": from, "prov:usedEntity": to}))
        }
        Role::WasRevisionOf => (
            "wasDerivedFrom",
            json!({
                "prov:generatedEntity": from,
                "prov:usedEntity": to,
                "prov:type": {"$": "prov:Revision", "type": "prov:QUALIFIED_NAME"},
            }),
        ),
        Role::HadMember => ("hadMember", json!({"prov:collection": from, "prov:entity": to})),
        Role::SpecializationOf => {
            ("specializationOf", json!({"prov:specificEntity": from, "prov:generalEntity": to}))
        }
        Role::WasAttributedTo => ("wasAttributedTo", json!({"prov:entity": from, "prov:agent": to})),
        Role::WasAssociatedWith => ("wasAssociatedWith", json!({"prov:activity": from, "prov:agent": to})),
        // PROV only has this relation in the opposite direction.
        Role::Generated => ("wasGeneratedBy", json!({"prov:entity": to, "prov:activity": from})),
        Role::HadPlan | Role::About | Role::Invalidated | Role::PartOf => (
            "wasInfluencedBy",
            json!({
                "prov:influencee": from,
                "prov:influencer": to,
                "prov:type": {"$": format!("lineate:{}", edge.role), "type": "prov:QUALIFIED_NAME"},
            }),
        ),
    }
}

/// Returns an id as a qualified name, which must not contain a second colon.
fn identifier(id: &lineate_types::Hash) -> String {
    format!("lineate:b3-{}", id.to_hex())
}

fn put(sections: &mut Map<String, Value>, section: &str, key: String, value: Value) {
    let entry = sections.entry(section).or_insert_with(|| json!({}));
    if let Value::Object(fields) = entry {
        fields.insert(key, value);
    }
}
