//! Renders a walk as a text tree. A run is one line, together with its events.

use std::collections::{BTreeMap, BTreeSet};

use lineate_types::{Hash, limits};

use super::{RenderContext, on_one_line, runs::Runs};
use crate::{
    graph::{Direction, WalkNode, WalkPage},
    record::Certainty,
};

/// A node to draw, with its position in the tree.
struct Line {
    id: Hash,
    /// The lines to the left of the branch.
    prefix: String,
    depth: usize,
    branch: Branch,
    /// The certainty of the branch, if it comes from a link.
    certainty: Option<Certainty>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Branch {
    Root,
    Middle,
    Last,
}

/// Renders one page of a walk as a tree. A node that occurs again is marked `(↑ seen above)`, without its children.
/// Nodes below [`limits::TRACE_TREE_DEPTH`] levels are only counted. An event is drawn only if the walk starts at it, or if
/// its run is not on the page. The text ends with a line break.
pub fn tree(walk: &WalkPage, context: RenderContext<'_>) -> String {
    let nodes: BTreeMap<Hash, &WalkNode> = walk.nodes.iter().map(|node| (node.node.id, node)).collect();
    let runs = Runs::of(walk);
    let drawn_as = |id: Hash| if id != walk.start && runs.has_run(&id) { runs.run_of(id) } else { id };
    let children = children(walk, &nodes, drawn_as);
    let limited = walk.nodes.iter().filter(|node| node.depth_limited);
    let limited: BTreeSet<Hash> = limited.map(|node| drawn_as(node.node.id)).collect();
    let mut text = String::new();
    let mut drawn = BTreeSet::new();
    let mut tops: Vec<Hash> = walk.nodes.iter().map(|node| drawn_as(node.node.id)).collect();
    // On later pages, nodes whose parent is on an earlier page start their own trees.
    tops.reverse();
    let mut stack = Vec::new();
    while let Some(top) = tops.pop() {
        if drawn.contains(&top) {
            continue;
        }
        let branch = Branch::Root;
        stack.push(Line { id: top, prefix: String::new(), depth: 0, branch, certainty: None });
        while let Some(line) = stack.pop() {
            let Some(node) = nodes.get(&line.id) else { continue };
            let is_new = drawn.insert(line.id);
            text.push_str(&line.prefix);
            text.push_str(match line.branch {
                Branch::Root => "",
                Branch::Middle => "├─ ",
                Branch::Last => "└─ ",
            });
            text.push_str(&label(node, context));
            if let Some(certainty) = line.certainty {
                text.push_str(&format!("  ({certainty})"));
            }
            let below = children.get(&line.id).map(Vec::as_slice).unwrap_or_default();
            if !is_new {
                text.push_str("  (↑ seen above)\n");
                continue;
            }
            text.push_str(if limited.contains(&line.id) { "  …\n" } else { "\n" });
            let prefix = match line.branch {
                Branch::Root => line.prefix,
                Branch::Middle => line.prefix + "│  ",
                Branch::Last => line.prefix + "   ",
            };
            if let Some(unsealed) = context.unsealed.get(&line.id) {
                let branch = if below.is_empty() { "└─ " } else { "├─ " };
                text.push_str(&format!("{prefix}{branch}{unsealed}\n"));
            }
            if line.depth >= limits::TRACE_TREE_DEPTH {
                let hidden = hide(line.id, &children, &mut drawn);
                if hidden > 0 {
                    text.push_str(&format!("{prefix}└─ … and {hidden} deeper, see the JSON form\n"));
                }
                continue;
            }
            let last = below.len().saturating_sub(1);
            for (position, (id, certainty)) in below.iter().enumerate().rev() {
                let branch = if position == last { Branch::Last } else { Branch::Middle };
                let (prefix, depth) = (prefix.clone(), line.depth + 1);
                stack.push(Line { id: *id, prefix, depth, branch, certainty: *certainty });
            }
        }
    }
    if !walk.is_complete() {
        text.push_str(&format!("… not complete: {} nodes on this page, more follow\n", walk.nodes.len()));
    }
    text
}

fn label(node: &WalkNode, context: RenderContext<'_>) -> String {
    on_one_line(&match (context.note)(node.node.id) {
        Some(note) => format!("{}  {note}", node.node),
        None => node.node.to_string(),
    })
}

/// The children of each node, with the certainty of edges that come from a link.
type Children = BTreeMap<Hash, Vec<(Hash, Option<Certainty>)>>;

/// Returns the distinct children of each node in the order of the walk.
fn children(walk: &WalkPage, nodes: &BTreeMap<Hash, &WalkNode>, drawn_as: impl Fn(Hash) -> Hash) -> Children {
    let mut children = Children::new();
    let mut seen = BTreeSet::new();
    for edge in &walk.edges {
        let (later, earlier) = edge.later_and_earlier();
        let (near, far) = match walk.direction {
            Direction::Up => (later, earlier),
            Direction::Down => (earlier, later),
        };
        let (near, far) = (drawn_as(near), drawn_as(far));
        let on_page = nodes.contains_key(&near) && nodes.contains_key(&far);
        if on_page && near != far && seen.insert((near, far)) {
            let certainty = edge.link.map(|link| link.certainty);
            children.entry(near).or_default().push((far, certainty));
        }
    }
    children
}

/// Marks all nodes below `top` as drawn, and returns how many of them are new.
fn hide(top: Hash, children: &Children, drawn: &mut BTreeSet<Hash>) -> usize {
    let mut hidden = 0;
    let mut stack = vec![top];
    while let Some(id) = stack.pop() {
        for (child, _) in children.get(&id).into_iter().flatten() {
            if drawn.insert(*child) {
                hidden += 1;
                stack.push(*child);
            }
        }
    }
    hidden
}
