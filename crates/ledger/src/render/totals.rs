//! Renders the totals of a walk as a list that fits a screen.

use super::{RenderContext, branches::end_of_fold, on_one_line};
use crate::graph::{Node, WalkPage, WalkTotals, counted};

/// The most lines with totals.
const MOST_GROUPS: usize = 50;

/// Renders the page and the totals of a walk that has [only counted](crate::graph::Walker::count_only), nearest records first.
pub fn totals(walk: &WalkPage, mut totals: WalkTotals, context: RenderContext<'_>) -> String {
    let single = |node: &Node| match (context.note)(node.id) {
        Some(note) => format!("{node}  {note}"),
        None => node.to_string(),
    };
    let end = |node: &Node| match node.version {
        Some(_) => node.title(),
        None => end_of_fold(node, context.note),
    };
    totals.merge_down_to(MOST_GROUPS);
    let mut groups: Vec<_> = totals.groups.into_iter().collect();
    groups.sort_by_key(|(_, group)| (group.depth, group.first.seq));

    let mut lines: Vec<String> = walk.nodes.iter().take(1).map(|start| single(&start.node)).collect();
    for (key, group) in groups {
        if group.count == 1 {
            lines.push(format!("· {}", single(&group.first)));
            continue;
        }
        let records = counted(group.count, key.word);
        let name = key.name.map(|(project, name)| format!(" of {project}/{name}")).unwrap_or_default();
        let rows = group.rows.map(|rows| format!("  {}", counted(rows, "row"))).unwrap_or_default();
        let mark = key.mark.map(|mark| format!("  {mark}")).unwrap_or_default();
        lines.push(format!(
            "· {records}{name}{rows}  first {}, last {}{mark}",
            end(&group.first),
            end(&group.last)
        ));
    }
    for found in &walk.nodes {
        let unsealed = context.unsealed.get(&found.node.id);
        lines.extend(unsealed.map(|unsealed| format!("· {}  {unsealed}", found.node.title())));
    }
    lines.push("these are totals, also along inferred links; for a tree, limit the depth or trace one of the records".to_owned());
    lines.iter().map(|line| on_one_line(line) + "\n").collect()
}
