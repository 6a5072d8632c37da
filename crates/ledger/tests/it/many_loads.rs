//! Walks that pass over loads, compared with those that list them all.

use std::collections::BTreeSet;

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

#[test]
fn counted_twins_make_the_same_tree_from_few_records() {
    let BusyView { ledger, view, loads, run, .. } = busy_view();
    let note = |id: Hash| (id == loads[700]).then(|| "withdrawn".to_owned());
    let context = RenderContext { note: &note, ..RenderContext::nothing() };
    for (start, direction) in [(run, Direction::Up), (view, Direction::Down)] {
        let options = WalkOptions { direction, ..WalkOptions::default() };
        let whole = ledger.graph.walk(start, &options).expect("there");
        let mut walker = Walker::begin(&ledger.graph, start, &options).expect("there");
        walker.count_twins(BTreeSet::from([loads[700]]));
        walker.advance(&ledger.graph, usize::MAX);
        let page = walker.page();
        assert!(page.nodes.len() < 220, "{}", page.nodes.len());
        let tree = render::folded_tree_with_twins(&page, context, walker.take_twins());
        assert_eq!(tree.text, render::folded_tree(&whole, context).text);
    }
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
