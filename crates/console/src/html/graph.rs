//! Lineage as SVG, from left to right. `dagre` places the boxes, and leads the lines between them.

use std::{collections::BTreeSet, fmt::Write, panic};

use askama::Template;
use dagre::{
    EdgeLabel, LayoutOptions, NodeLabel, Point, RankDir,
    graph::{Graph as Layout, GraphOptions},
};

use super::words;

/// The most boxes and lines. The layout takes too long for more, and no one could read it.
const MOST_BOXES: usize = 100;
const MOST_LINES: usize = 250;
const WIDTH: f64 = 182.0;
const HEIGHT: f64 = 58.0;
/// The characters that fit into a box.
const NAME_CHARACTERS: usize = 20;
const DETAIL_CHARACTERS: usize = 26;

/// A node to draw.
pub(crate) struct GraphNode {
    /// Its kind in the ledger, which selects its colour.
    pub(crate) class: &'static str,
    pub(crate) kind: String,
    pub(crate) name: String,
    pub(crate) detail: String,
    /// All that is known about it, on one line.
    pub(crate) summary: String,
    /// Empty if the caller may not open it.
    pub(crate) address: String,
    pub(crate) is_marked: bool,
}

/// A picture. Its first box is the one that it is about.
#[derive(Template)]
#[template(path = "graph.html")]
pub(crate) struct Graph {
    width: f64,
    height: f64,
    boxes: Vec<(GraphNode, Point)>,
    lines: Vec<(usize, usize, String)>,
    left_out: usize,
}

impl Graph {
    /// Draws as many of the first nodes as fit. Returns `None` if the layout fails. Takes long, so it must run on a blocking thread.
    pub(crate) fn draw(mut nodes: Vec<GraphNode>, edges: &BTreeSet<(usize, usize)>) -> Option<Self> {
        let (all, mut count) = (nodes.len(), nodes.len().min(MOST_BOXES));
        let edges = loop {
            let among = without_shortcuts(
                &nodes,
                edges.iter().copied().filter(|(from, to)| *from.max(to) < count).collect(),
            );
            if among.len() <= MOST_LINES {
                break among;
            }
            count = count * 3 / 4;
        };
        nodes.truncate(count);
        let (centres, lines) = panic::catch_unwind(|| place(count, &edges)).ok()??;
        let (right, bottom) =
            centres.iter().fold((0.0_f64, 0.0_f64), |(x, y), at| (x.max(at.x), y.max(at.y)));
        let lowest = lines.iter().flat_map(|(.., points)| points).fold(0.0_f64, |y, at| y.max(at.y));
        let corner = |at: &Point| Point::new((at.x - WIDTH / 2.0).round(), (at.y - HEIGHT / 2.0).round());
        let fitted = nodes.into_iter().map(|node| GraphNode {
            name: words::visible(&words::cut_middle(&node.name, NAME_CHARACTERS)),
            detail: words::visible(&words::cut(&node.detail, DETAIL_CHARACTERS)),
            summary: words::visible(&node.summary),
            ..node
        });
        Some(Self {
            width: (right + WIDTH / 2.0 + 4.0).ceil(),
            height: ((bottom + HEIGHT / 2.0).max(lowest) + 4.0).ceil(),
            boxes: fitted.zip(centres.iter().map(corner)).collect(),
            lines: lines.into_iter().map(|(from, to, points)| (from, to, path(&points))).collect(),
            left_out: all - count,
        })
    }
}

type Line = (usize, usize, Vec<Point>);

/// The centre of each box, and the points of each line.
fn place(boxes: usize, edges: &BTreeSet<(usize, usize)>) -> Option<(Vec<Point>, Vec<Line>)> {
    let mut layout = Layout::with_options(GraphOptions { directed: true, multigraph: true, compound: true });
    for node in 0..boxes {
        layout.set_node(
            node.to_string(),
            Some(NodeLabel { width: WIDTH, height: HEIGHT, ..NodeLabel::default() }),
        );
    }
    for (from, to) in edges {
        layout.set_edge(from.to_string(), to.to_string(), Some(EdgeLabel::default()), None);
    }
    let options = LayoutOptions {
        rankdir: RankDir::LR,
        nodesep: 14.0,
        edgesep: 10.0,
        ranksep: 42.0,
        marginx: 4.0,
        marginy: 4.0,
        ..LayoutOptions::default()
    };
    dagre::layout(&mut layout, Some(options));
    let centre =
        |node: usize| layout.node(&node.to_string()).and_then(|label| Some(Point::new(label.x?, label.y?)));
    let centres: Vec<Point> = (0..boxes).map(centre).collect::<Option<_>>()?;
    let line = |(from, to): &(usize, usize)| {
        let (start, end) = (centres.get(*from)?, centres.get(*to)?);
        let half = (WIDTH / 2.0).copysign(end.x - start.x);
        let route = &layout.edge(&from.to_string(), &to.to_string(), None)?.points;
        // Between its ends, every second point is in a column of boxes. The line is straight there.
        let columns = route.iter().take(route.len().saturating_sub(1)).skip(2).step_by(2);
        let across = columns.flat_map(|at| [Point::new(at.x - half, at.y), Point::new(at.x + half, at.y)]);
        let points = [Point::new(start.x + half, start.y)].into_iter().chain(across);
        Some((*from, *to, points.chain([Point::new(end.x - half, end.y)]).collect()))
    };
    let lines = edges.iter().map(line).collect::<Option<_>>()?;
    Some((centres, lines))
}

/// Curves that are level at each point.
fn path(points: &[Point]) -> String {
    let mut path = points.first().map(|start| format!("M{:.0} {:.0}", start.x, start.y)).unwrap_or_default();
    for (from, to) in points.iter().zip(points.iter().skip(1)) {
        let middle = f64::midpoint(from.x, to.x);
        // Writing to a string cannot fail.
        let _ = write!(path, "C{middle:.0} {:.0} {middle:.0} {:.0} {:.0} {:.0}", from.y, to.y, to.x, to.y);
    }
    path
}

/// Leaves out each edge whose ends stay connected without it, such as that from a view to a training set beside its service.
/// The other readers of a view keep their edges, because a service can read both a view and one that is derived from it.
fn without_shortcuts(nodes: &[GraphNode], mut edges: BTreeSet<(usize, usize)>) -> BTreeSet<(usize, usize)> {
    let is = |node: usize, class: &str| nodes.get(node).is_some_and(|node| node.class == class);
    for (from, to) in edges.clone() {
        if is(from, "view") && !is(to, "dataset") {
            continue;
        }
        edges.remove(&(from, to));
        let (mut unvisited, mut seen) = (vec![from], BTreeSet::new());
        while let Some(node) = unvisited.pop() {
            let next = edges.range((node, 0)..=(node, usize::MAX)).map(|(_, next)| *next);
            unvisited.extend(next.filter(|next| seen.insert(*next)));
        }
        if !seen.contains(&to) {
            edges.insert((from, to));
        }
    }
    edges
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drawn(nodes: usize, edges: impl IntoIterator<Item = (usize, usize)>) -> Graph {
        let node = |number: usize| GraphNode {
            class: if number == 0 { "dataset" } else { "view" },
            kind: String::new(),
            name: number.to_string(),
            detail: String::new(),
            summary: String::new(),
            address: String::new(),
            is_marked: false,
        };
        Graph::draw((0..nodes).map(node).collect(), &edges.into_iter().collect()).expect("is drawn")
    }

    #[test]
    fn reader_of_a_view_keeps_its_edge_beside_a_longer_way() {
        assert_eq!(drawn(4, [(3, 2), (2, 1), (3, 1), (1, 0)]).lines.len(), 4);
    }

    #[test]
    fn boxes_lie_apart_inside_the_picture_and_stay_in_place() {
        let edges = || (1..130).map(|node| (node, node / 4)).chain([(5, 0), (3, 20), (20, 3)]);
        let graph = drawn(130, edges());
        assert_eq!((graph.boxes.len(), graph.left_out), (MOST_BOXES, 30));
        for (place, (_, at)) in graph.boxes.iter().enumerate() {
            assert!(
                at.x >= 0.0 && at.y >= 0.0 && at.x + WIDTH <= graph.width && at.y + HEIGHT <= graph.height
            );
            let overlaps =
                |(_, other): &(_, Point)| (other.x - at.x).abs() < WIDTH && (other.y - at.y).abs() < HEIGHT;
            assert!(!graph.boxes[..place].iter().any(overlaps), "box {place}");
        }
        assert!(!graph.lines.iter().any(|(from, to, _)| (*from, *to) == (5, 0)), "5 leads to 0 through 1");
        assert_eq!(graph.to_string(), drawn(130, edges()).to_string());
        assert_eq!(drawn(1, []).boxes.len(), 1);
    }
}
