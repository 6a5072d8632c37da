//! Walks that pass over loads, compared with those that list them all.

use std::collections::BTreeMap;

use lineate_ledger::{
    Error,
    graph::{Direction, Graph, WalkOptions, Walker},
    record::Kind,
    render::{self, RenderContext},
};
use lineate_types::Hash;

use crate::{graph::Ledger, samples};

/// A run of two training sets, which have 1,000 and all 1,280 loads of a view.
struct BusyView {
    ledger: Ledger,
    view: Hash,
    sources: Vec<Hash>,
    loads: Vec<Hash>,
    run: Hash,
}

fn busy_view() -> BusyView {
    let mut ledger = Ledger::with(&[samples::genesis()]);
    let view = ledger.add(&samples::view("weather", 1, None));
    let service = ledger.add(&samples::service(1, &[view]));
    let sources: Vec<Hash> =
        (0..1_280).map(|number| ledger.add(&samples::source(&format!("{number}.csv")))).collect();
    let loads: Vec<Hash> = (1..)
        .zip(&sources)
        .map(|(number, source)| ledger.add(&samples::load(number, view, &[*source])))
        .collect();
    let all: Vec<Hash> = loads.chunks(64).map(|loads| ledger.add(&samples::collection(loads))).collect();
    let mut early = all[..15].to_vec();
    early.push(ledger.add(&samples::collection(&loads[960..1_000])));
    let first = ledger.add(&samples::dataset(1, service, &[], &early));
    let second = ledger.add(&samples::dataset(2, service, &[], &all));
    let run = ledger.add(&samples::run(1, &[first, second]));
    BusyView { ledger, view, sources, loads, run }
}

fn totals(graph: &Graph, start: Hash, direction: Direction, marks: BTreeMap<Hash, &'static str>) -> String {
    let options = WalkOptions { direction, limit: 1, ..WalkOptions::default() };
    let mut walker = Walker::begin(graph, start, &options).expect("there");
    walker.count_only(marks);
    walker.advance(graph, usize::MAX);
    let page = walker.page();
    assert!(page.is_complete() && page.edges.is_empty());
    render::totals(&page, walker.take_totals().expect("has counted"), RenderContext::nothing())
}

/// Adds a load for each of some loads, which was computed from it.
fn refreshes(ledger: &mut Ledger, inputs: &[Hash]) -> Vec<Hash> {
    let view = ledger.add(&samples::view("derived", 1, None));
    (10_000..)
        .zip(inputs)
        .map(|(number, input)| ledger.add(&samples::load(number, view, &[*input])))
        .collect()
}

#[test]
fn totals_count_each_record_once_and_keep_marks_apart() {
    let BusyView { ledger, view, loads, run, .. } = busy_view();
    let marks = BTreeMap::from([(loads[700], "withdrawn"), (loads[900], "withdrawn")]);
    for (start, direction) in [(run, Direction::Up), (view, Direction::Down)] {
        let text = totals(&ledger.graph, start, direction, marks.clone());
        assert!(text.contains("1,278 loads of flights/weather  127,800 rows  first l1 on"), "{text}");
        assert!(text.contains("last l901 on 1970-01-01  withdrawn"), "{text}");
        assert_eq!(text.contains("1,280 sources of flights/weather"), direction == Direction::Up, "{text}");
    }
}

#[test]
fn the_totals_of_many_views_fit_a_screen() {
    let BusyView { mut ledger, view, loads, .. } = busy_view();
    for number in 2_000..2_070 {
        let derived = ledger.add(&samples::view(&format!("derived{number}"), 1, None));
        ledger.add(&samples::load(number, derived, &loads[..1]));
    }
    let text = totals(&ledger.graph, view, Direction::Down, BTreeMap::new());
    assert!(text.lines().count() < 10 && text.contains("1,350 loads  "), "{text}");
}

#[test]
fn refreshes_with_the_same_mark_share_a_line_of_a_tree() {
    let BusyView { mut ledger, view, loads, .. } = busy_view();
    let refreshed = refreshes(&mut ledger, &loads[..30]);
    let note = |id: Hash| refreshed[10..].contains(&id).then(|| "made from withdrawn rows".to_owned());
    let options = WalkOptions { direction: Direction::Down, ..WalkOptions::default() };
    let page = ledger.graph.walk(view, &options).expect("there");
    let text = render::folded_tree(&page, RenderContext { note: &note, ..RenderContext::nothing() }).text;
    let marked: Vec<&str> = text.lines().filter(|line| line.contains("withdrawn")).collect();
    assert!(marked.len() == 1 && marked[0].contains("20 loads  2,000 rows  first l10010"), "{text}");
}

#[test]
fn an_outline_bounds_inputs_and_withdrawn_refreshes() {
    let BusyView { mut ledger, view, loads, .. } = busy_view();
    let refreshed = refreshes(&mut ledger, &loads);
    let service = samples::service(1, &[view]).id();
    let set = ledger.add(&samples::dataset(3, service, &[], &refreshed));
    for load in refreshed.iter().chain(&loads[700..701]) {
        ledger.add(&samples::assertion(*load, "withdrawal", "wrong"));
    }
    let mut walker = Walker::begin(&ledger.graph, set, &WalkOptions::default()).expect("there");
    walker.stop_at_collections(&ledger.graph);
    walker.advance(&ledger.graph, usize::MAX);
    assert!(walker.page().nodes.len() < 1_120);
    assert!(walker.has_reached(&ledger.graph, &loads[700]));
}

#[test]
fn a_walk_that_stops_at_collections_keeps_withdrawn_loads() {
    let BusyView { mut ledger, loads, run, .. } = busy_view();
    ledger.add(&samples::assertion(loads[700], "withdrawal", "wrong"));
    let mut walker = Walker::begin(&ledger.graph, run, &WalkOptions::default()).expect("there");
    walker.stop_at_collections(&ledger.graph);
    walker.advance(&ledger.graph, usize::MAX);
    let page = walker.page();
    let kept = page.nodes.iter().filter(|found| found.node.kind == Some(Kind::Load));
    assert_eq!(kept.map(|found| found.node.id).collect::<Vec<_>>(), [loads[700]]);
    assert!(page.depth_limited);
}

#[test]
fn the_index_follows_runs_and_links_and_is_restored() {
    let BusyView { mut ledger, view, sources, loads, run } = busy_view();
    let collection = samples::collection(&loads[..64]).id();
    assert_eq!(ledger.graph.readers_of_view(view, u64::MAX).len(), 1);
    assert_eq!(ledger.graph.rows_leading_to_all_users(view, u64::MAX).len(), 20);
    assert!(ledger.graph.named_rows_of_view(view, u64::MAX).is_empty());
    assert_eq!(ledger.graph.views_of_plain_rows(collection), Some(vec![view]));

    ledger.add(&samples::run(2, &[collection]));
    ledger.add(&samples::link(run, loads[99]));
    ledger.add(&samples::link(sources[3], run));
    assert_eq!(ledger.graph.named_rows_of_view(view, u64::MAX), [loads[99], collection]);
    assert!(ledger.graph.rows_leading_to_all_users(view, u64::MAX).contains(&loads[99]));
    assert_eq!(ledger.graph.views_of_plain_rows(collection), None);

    let section = ledger.graph.section(0..ledger.graph.size());
    let restored = Graph::restore([Ok::<_, Error>(section)]).expect("is intact");
    assert_eq!(format!("{restored:?}"), format!("{:?}", ledger.graph));
}
