//! Renders a walk as a text tree. A run is one line, together with its events.

use std::collections::BTreeSet;

use lineate_types::{Hash, limits};

use super::{
    RenderContext,
    branches::{Branch, Branches},
    on_one_line,
};
use crate::graph::WalkPage;

/// A tree in which a line can stand for many nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoldedTree {
    /// The text, which ends with a line break.
    pub text: String,
    /// Whether a line stands for several nodes.
    pub is_folded: bool,
}

/// A branch to draw, with its position in the tree.
struct Line {
    branch: Branch,
    /// The lines to the left of the branch.
    prefix: String,
    depth: usize,
    place: Place,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    Root,
    Middle,
    Last,
}

/// Renders one page of a walk as a tree. A node that occurs again is marked `(↑ seen above)`, without its children.
/// Nodes below [`limits::TRACE_TREE_DEPTH`] levels are only counted. An event is drawn only if the walk starts at it, or if
/// its run is not on the page. Loads are ordered by view and time, and drawn in the place of their collections. The text ends with a
/// line break.
pub fn tree(walk: &WalkPage, context: RenderContext<'_>) -> String {
    draw(walk, context, Branches::of(walk, context.note, false)).text
}

/// Like [`tree`], but many loads or seals of a view are one line, and so are their files and their runs of a job. Only loads with the same
/// note share a line.
pub fn folded_tree(walk: &WalkPage, context: RenderContext<'_>) -> FoldedTree {
    draw(walk, context, Branches::of(walk, context.note, true))
}

fn draw(walk: &WalkPage, context: RenderContext<'_>, mut branches: Branches<'_>) -> FoldedTree {
    let limited = walk.nodes.iter().filter(|node| node.depth_limited);
    let limited: BTreeSet<Hash> = limited.map(|node| branches.drawn_as(node.node.id)).collect();
    let (mut text, mut is_folded) = (String::new(), false);
    let mut drawn = BTreeSet::new();
    // On later pages, nodes whose parent is on an earlier page start their own trees.
    for top in &walk.nodes {
        let top = branches.drawn_as(top.node.id);
        if drawn.contains(&top) || branches.is_passed(top) {
            continue;
        }
        let branch = Branch { ids: vec![top], certainty: None };
        let mut stack = vec![Line { branch, prefix: String::new(), depth: 0, place: Place::Root }];
        while let Some(line) = stack.pop() {
            let ids = &line.branch.ids;
            let new: Vec<Hash> = ids.iter().copied().filter(|id| drawn.insert(*id)).collect();
            is_folded |= ids.len() > 1;
            let (fork, below_fork) = match line.place {
                Place::Root => ("", ""),
                Place::Middle => ("├─ ", "│  "),
                Place::Last => ("└─ ", "   "),
            };
            text.push_str(&format!("{}{fork}{}", line.prefix, label(&line.branch, &branches, context)));
            if new.is_empty() {
                text.push_str("  (↑ seen above)\n");
                continue;
            }
            text.push_str(if new.iter().any(|id| limited.contains(id)) { "  …\n" } else { "\n" });
            let prefix = format!("{}{below_fork}", line.prefix);
            if let Some(unsealed) = new.iter().find_map(|id| context.unsealed.get(id)) {
                let is_last = new.iter().all(|id| branches.children(*id).is_empty());
                text.push_str(&format!("{prefix}{}{unsealed}\n", if is_last { "└─ " } else { "├─ " }));
            }
            if line.depth >= limits::TRACE_TREE_DEPTH {
                let hidden = hide(new, &branches, &mut drawn);
                if hidden > 0 {
                    text.push_str(&format!("{prefix}└─ … and {hidden} deeper, see the JSON form\n"));
                }
                continue;
            }
            for (from_end, branch) in branches.below(&new, ids.len() > 1).into_iter().rev().enumerate() {
                let place = if from_end == 0 { Place::Last } else { Place::Middle };
                stack.push(Line { branch, prefix: prefix.clone(), depth: line.depth + 1, place });
            }
        }
    }
    if !walk.is_complete() {
        text.push_str(&format!("… not complete: {} nodes on this page, more follow\n", walk.nodes.len()));
    }
    FoldedTree { text, is_folded }
}

fn label(branch: &Branch, branches: &Branches<'_>, context: RenderContext<'_>) -> String {
    let mut label = match branch.ids[..] {
        [id] => {
            let node = branches.node(id).map(ToString::to_string).unwrap_or_default();
            (context.note)(id).map_or_else(|| node.clone(), |note| format!("{node}  {note}"))
        }
        _ => branches.summary(&branch.ids),
    };
    if let Some(certainty) = branch.certainty {
        label.push_str(&format!("  ({certainty})"));
    }
    on_one_line(&label)
}

/// Marks all nodes below some as drawn, and returns how many of them are new.
fn hide(mut stack: Vec<Hash>, branches: &Branches<'_>, drawn: &mut BTreeSet<Hash>) -> usize {
    let mut hidden = 0;
    while let Some(id) = stack.pop() {
        for (child, _) in branches.children(id) {
            if drawn.insert(*child) {
                hidden += 1;
                stack.push(*child);
            }
        }
    }
    hidden
}
