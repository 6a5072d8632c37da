//! Renders a walk as DOT, for Graphviz.

use super::{RenderContext, on_one_line};
use crate::graph::{WalkNode, WalkPage};

/// Renders one page of a walk as a DOT digraph. Edges point from the later record to the earlier one.
pub fn dot(walk: &WalkPage, context: RenderContext<'_>) -> String {
    let mut text = String::from("digraph lineage {\n  rankdir=LR;\n  node [shape=box];\n");
    for found in &walk.nodes {
        let id = quoted(&found.node.id.to_string());
        text.push_str(&format!("  {id} [label={}, shape={}];\n", label(found, context), shape(found)));
        if let Some(unsealed) = context.unsealed.get(&found.node.id) {
            let far = quoted(&format!("unsealed {}", found.node.id));
            text.push_str(&format!("  {far} [label={}, style=dashed];\n", quoted(&unsealed.to_string())));
            text.push_str(&format!("  {far} -> {id} [style=dashed];\n"));
        }
    }
    for edge in &walk.edges {
        let (from, to) = (quoted(&edge.from.to_string()), quoted(&edge.to.to_string()));
        let (label, style) = match edge.link {
            Some(link) => (format!("{} ({})", edge.role, link.certainty), ", style=dashed"),
            None => (edge.role.to_string(), ""),
        };
        text.push_str(&format!("  {from} -> {to} [label={}{style}];\n", quoted(&label)));
    }
    if let Some(cursor) = &walk.cursor {
        let label = format!("not complete, cursor {}", hex::encode(cursor.encode()));
        text.push_str(&format!("  \"not complete\" [shape=plaintext, label={}];\n", quoted(&label)));
    }
    text.push_str("}\n");
    text
}

/// Returns the usual shapes of PROV diagrams: boxes for activities, houses for agents and ellipses for entities.
const fn shape(found: &WalkNode) -> &'static str {
    match found.node.kind {
        Some(kind) if kind.is_activity() => "box",
        Some(_) => "ellipse",
        None => "house",
    }
}

/// Returns a quoted label with several lines. `
/// ` is the line break of DOT, so it is added after escaping.
fn label(found: &WalkNode, context: RenderContext<'_>) -> String {
    let mut lines = vec![found.node.title()];
    lines.extend(found.node.rows.map(|rows| format!("{rows} rows")));
    lines.extend((context.note)(found.node.id));
    lines.push(format!("b3:{}", found.node.id.short()));
    let escaped: Vec<String> = lines.iter().map(|line| escaped(line)).collect();
    format!("\"{}\"", escaped.join("\\n"))
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", escaped(text))
}

/// Escapes backslashes and quotes for a quoted string.
fn escaped(text: &str) -> String {
    on_one_line(text).replace('\\', "\\\\").replace('"', "\\\"")
}
