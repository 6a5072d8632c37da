//! The lineage graph: tracing it from a node, and the nodes as messages.

pub(crate) mod approvals;
pub mod columns;
pub(crate) mod coverage;
pub mod diff;
pub mod files;
pub mod flow;
pub mod links;
pub mod readers;
pub mod recall;
pub mod show;
pub mod withdrawn;

use std::collections::{BTreeMap, BTreeSet};

use lineate_ledger::{
    Commitment, Record,
    graph::{self, At, Cursor, Graph, WalkOptions, WalkPage, Walker},
    record::Kind,
    render::{self, RenderContext, RunDetails},
};
use lineate_node::{
    UnsealedRuns,
    impact::{self, Dependencies},
};
use lineate_proto::v1::{Direction, Drawing, Edge, Node, TraceReply, TraceRequest, Unsealed};
use lineate_state::meta::LedgerState;
use lineate_types::{AccessRole, Hash, Name, NodeRef, TimestampUs, limits};

use crate::{
    App, Error, Result,
    messages::{self, parse},
};

/// How many edges a walk visits before it releases the ledger lock for a moment.
const GRAPH_SLICE: usize = 1_024;
/// How many facts about the reading of a file a tree shows.
const DRAWN_FACTS: usize = 4;
/// The most pages of a walk that are drawn as one folded tree. They are all in memory.
const FOLDED_PAGES: usize = 20;
/// No further page is added to a folded tree that has this many edges.
const FOLDED_EDGES: usize = 5 * limits::TRACE_EDGES;
/// A lineage of more than a page is drawn as totals if its folded tree has more lines.
const SCREEN_LINES: usize = 60;

/// Why an answer lacks some of what the rows have reached.
pub(crate) const HIDDEN: &str = "the rows may reach a project that you cannot read";

/// Whether the report of a withdrawal or an erasure may name what is in a project.
pub(crate) fn may_name(app: &App, project: &Name) -> bool {
    app.caller().has_in(AccessRole::Read, project) || !app.protects_records()
}

/// Parses a node that the caller may ask for. Finds agents also by name, for which it reads from disk, so it must run on a blocking
/// thread.
///
/// # Errors
/// The text is not a node, there is no such agent, or the caller lacks the role in the project of the node.
pub(crate) fn checked_node(app: &App, text: &str) -> Result<NodeRef> {
    app.own_node(&named(app, text)?)
}

/// The node that a text names. Reads from disk, so it must run on a blocking thread.
///
/// # Errors
/// There is no such node, or the caller lacks the role in its project.
pub fn resolve(app: &App, text: &str) -> Result<graph::Node> {
    app.records().resolve(&checked_node(app, text)?)
}

/// Parses a node, and finds agents by name.
fn named(app: &App, text: &str) -> Result<NodeRef> {
    let node = parse::node(text)?;
    let NodeRef::Agent(principal) = &node else { return Ok(node) };
    // Checked before the name is looked up. The error would tell whether this person is known.
    app.check_everywhere()?;
    let agent = app.node().access().agent(principal)?;
    // A refusal would tell that this person was granted access.
    match agent.filter(|agent| !app.hides_access(app.node().meta().read().ledger().graph(), *agent)) {
        Some(agent) => Ok(NodeRef::Id(agent)),
        None => {
            let hint = "; it caused no record, or its name was erased".to_owned();
            Err(lineate_ledger::Error::UnknownNode { node, hint: hint.into() }.into())
        }
    }
}

/// Walks the graph from a node. What it leads to is shown also in other projects, or the answer would not be complete. A file leads to what
/// was made of it in the projects of the caller. A file of a model or a training set stands for that.
///
/// It reports no progress: a walk has no known total, and the limits on its answer keep it short.
///
/// # Errors
/// The node does not exist, or the caller lacks the role in its project.
pub fn trace(app: &App, request: &TraceRequest) -> Result<TraceReply> {
    let first_page = trace_pages(app, request, 1, false)?;
    let wants_all_folded =
        request.fold && request.drawing() == Drawing::Tree && request.limit == 0 && request.cursor.is_empty();
    if !first_page.complete && wants_all_folded && request.depth.is_none() {
        let joined = trace_pages(app, request, FOLDED_PAGES, false)?;
        if joined.complete && joined.drawing.lines().count() <= SCREEN_LINES {
            return Ok(joined);
        }
        return trace_pages(app, request, 1, true);
    }
    let has_room = first_page.folded && fits_one_answer(&first_page.drawing);
    if first_page.complete || request.limit != 0 || !has_room {
        return Ok(first_page);
    }
    // A line of a folded tree can stand for thousands of records, so many pages can fit in one answer.
    let joined = trace_pages(app, request, FOLDED_PAGES, false)?;
    Ok(if fits_one_answer(&joined.drawing) { joined } else { first_page })
}

/// Whether a tree is no longer than a page, and leaves room in its message.
fn fits_one_answer(tree: &str) -> bool {
    tree.len() <= limits::MESSAGE_BYTES / 2 && tree.lines().count() <= limits::TRACE_NODES
}

/// Answers with up to `most_pages` pages of a trace as one. Totals take the place of a tree, and always have one page.
fn trace_pages(app: &App, request: &TraceRequest, most_pages: usize, as_totals: bool) -> Result<TraceReply> {
    let cursor = (!request.cursor.is_empty()).then(|| Cursor::decode(&request.cursor)).transpose();
    let cursor = cursor.map_err(|_| Error::Invalid("the cursor is not from an earlier trace".into()))?;
    let node = match &cursor {
        Some(cursor) => NodeRef::Id(cursor.start()),
        None => {
            let node = named(app, &request.node)?;
            files::owner(app, &node)?.unwrap_or(node)
        }
    };
    // Also for a cursor: it can be made up, or come from another caller.
    app.own_node(&node)?;
    let limit = match request.limit {
        0 => limits::TRACE_NODES,
        limit => limit as usize,
    };
    // Read this before the ledger. Otherwise a run that is sealed in between would be missing in both.
    let runs = app.node().records().unsealed_runs();
    let mut walker = {
        let meta = app.node().meta().read();
        let graph = meta.ledger().graph();
        let (start, walker) = if let Some(cursor) = &cursor {
            (cursor.start(), Walker::resume(graph, cursor, limit)?)
        } else {
            let at = At::from(parse::time(request.at_us));
            let start = graph.start(&node, meta.catalog().default_project(), at)?;
            let direction = match request.direction() {
                Direction::Down => graph::Direction::Down,
                Direction::Up | Direction::Unspecified => graph::Direction::Up,
            };
            let (depth, agents) = (request.depth, request.agents);
            let trace = WalkOptions { direction, depth, at, limit, agents, committed: false };
            (start, Walker::begin(graph, start, &trace)?.along_all_dependencies())
        };
        let walker = walker.also_from(graph, &impact::loads_beside(&meta, start))?;
        walker.starting_at(graph, |start| app.may_see(start))?
    };
    let marks = withdrawn::WithdrawalMarks::at(app, walker.size());
    if as_totals {
        walker.count_only(marks.in_short());
    }
    let walk = match request.drawing() {
        // A cursor of level 7 has counted no inferred edges for this drawing.
        Drawing::Openlineage if !walker.has_all_dependencies() => {
            in_slices(app, |graph, most| Ok(walker.advance(graph, most)))?;
            walker.page()
        }
        _ => {
            let mut dependencies = Dependencies::at(walker.size());
            // A cursor can have a greatest depth, too.
            if cursor.is_none() && request.depth.is_none() {
                dependencies.begin_walk();
            }
            joined_pages(most_pages, || {
                fill_page(app, &mut dependencies, &mut walker);
                walker.page()
            })
        }
    };
    let unsealed = unsealed_rows(app, &runs, &walker, &walk)?;
    let root = app.node().meta().read().ledger().tree().root_at(walk.size)?;
    let note = |id: Hash| marks.of(&id).or_else(|| note(app, id));
    let context = RenderContext { note: &note, unsealed: &unsealed, root: Some(root) };
    let mut folded = false;
    let drawing = match request.drawing() {
        Drawing::Unspecified => String::new(),
        Drawing::Tree => {
            let marked = |id: Hash| match was_removed(app, id, walk.size) {
                true => Some("(removed)".to_owned()),
                false if was_retired(app, id, walk.size) => Some("(retired)".to_owned()),
                false => note(id).map(|note| render::joined_lines(&note) + &reading_note(app, id)),
            };
            let context = RenderContext { note: &marked, unsealed: &unsealed, root: Some(root) };
            if let Some(totals) = walker.take_totals() {
                folded = true;
                render::totals(&walk, totals, context)
            } else if request.fold {
                let tree = render::folded_tree(&walk, context);
                folded = tree.is_folded;
                tree.text
            } else {
                render::tree(&walk, context)
            }
        }
        Drawing::Json => pretty(&with_readings(app, render::json(&walk, context), &walk)),
        Drawing::Dot => render::dot(&walk, context),
        Drawing::ProvJson => pretty(&render::prov_json(&walk, context)),
        Drawing::Openlineage => pretty(&render::openlineage(&as_reported(&walk), context, &|run| {
            run_details(app, run, walk.size)
        })),
        Drawing::Cyclonedx => pretty(&render::cyclonedx(&walk, context)),
    };
    let (nodes, edges) = match request.drawing() {
        Drawing::Unspecified => (nodes(&walk, context), edges(&walk)),
        _ => (Vec::new(), Vec::new()),
    };
    Ok(TraceReply {
        start: walk.start.to_string(),
        nodes,
        edges,
        drawing,
        complete: walk.is_complete(),
        depth_limited: walk.depth_limited,
        folded,
        cursor: walk.cursor.as_ref().map(Cursor::encode).unwrap_or_default().into(),
        checkpoint: Some(messages::checkpoint(walk.size, root)),
    })
}

/// Joins consecutive pages of a walk. The result has the cursor of the last one.
fn joined_pages(most_pages: usize, mut next_page: impl FnMut() -> WalkPage) -> WalkPage {
    let mut walk = next_page();
    for _ in 1..most_pages {
        if walk.is_complete() || walk.edges.len() >= FOLDED_EDGES {
            break;
        }
        let page = next_page();
        walk.nodes.extend(page.nodes);
        walk.edges.extend(page.edges);
        walk.depth_limited = page.depth_limited;
        walk.cursor = page.cursor;
    }
    walk
}

/// The pushed rows without a record that belong to a page of a trace, by view.
fn unsealed_rows(
    app: &App,
    runs: &UnsealedRuns,
    walker: &Walker,
    walk: &WalkPage,
) -> Result<BTreeMap<Hash, render::Unsealed>> {
    let is_whole = |view: &Hash| walker.has_whole(app.node().meta().read().ledger().graph(), view);
    let mut unsealed = runs.beside(walk)?;
    unsealed.retain(|view, _| is_whole(view));
    if walk.direction == graph::Direction::Down || !unsealed.is_empty() {
        return Ok(unsealed);
    }
    let views = walk.nodes.iter().filter(|found| found.node.kind == Some(Kind::View));
    let (whole, others): (BTreeSet<Hash>, BTreeSet<Hash>) =
        views.map(|found| found.node.id).partition(is_whole);
    // A service or a computed view has all rows of the views that it reads.
    unsealed = runs.of_views(walk, &whole, None)?;
    // A run that only names a view could read the rows that were pushed before it ended.
    let mut dependencies = Dependencies::at(walk.size);
    for view in others {
        let last_read = {
            let meta = app.node().meta().read();
            dependencies.last_read(&meta, view, |reader| walker.has_reached(meta.ledger().graph(), reader))
        };
        if last_read.is_some() {
            unsealed.extend(runs.of_views(walk, &[view].into(), last_read)?);
        }
    }
    Ok(unsealed)
}

/// A page without the edges that no record states. Events of OpenLineage repeat what was reported, and cannot mark an input as inferred.
pub(crate) fn as_reported(walk: &WalkPage) -> WalkPage {
    let mut reported = walk.clone();
    reported.edges.retain(|edge| !edge.is_unrecorded());
    reported
}

/// When a record was removed, if it was.
pub(crate) fn removed_at(ledger: &LedgerState, id: Hash) -> Option<TimestampUs> {
    // Removals of projects are about the first record, which stays.
    ledger.removed_at(&id).filter(|_| ledger.entry(&id).is_some_and(|entry| entry.seq > 0))
}

/// Whether a record had been removed when the ledger had this size.
fn was_removed(app: &App, id: Hash, size: u64) -> bool {
    let meta = app.node().meta().read();
    let Some(removed) = removed_at(meta.ledger(), id) else { return false };
    meta.ledger().entry_at(size.saturating_sub(1)).is_some_and(|last| removed <= last.commit_time)
}

/// Whether a service version had been retired when the ledger had this size.
fn was_retired(app: &App, id: Hash, size: u64) -> bool {
    app.node().meta().read().ledger().graph().retirement_of(&id).is_some_and(|entry| entry.seq < size)
}

/// The details of a run, or of the run that an event belongs to, when the ledger had this size. None if the record is neither, or if it
/// is damaged, which `verify` reports.
pub(crate) fn run_details(app: &App, id: Hash, size: u64) -> Option<RunDetails> {
    let meta = app.node().meta().read();
    let ledger = meta.ledger();
    let (id, run) = match ledger.record(&id).ok()?? {
        Record::RunEvent(event) => (event.run, ledger.record(&event.run).ok()??),
        record => (id, record),
    };
    let Record::Run(run) = run else { return None };
    let records = meta.run_and_events(ledger.last_of_run(&id)?);
    let last = records.into_iter().find(|id| ledger.entry(id).is_some_and(|entry| entry.seq < size))?;
    Some(RunDetails { uuid: run.run, job: run.job, state: meta.run_facts(last).ok()??.state })
}

/// Walks the graph in slices until `advance` returns true. `advance` gets the maximum number of edges to visit, so that
/// commands wait for one slice at most.
///
/// # Errors
/// Those of `advance`.
pub(crate) fn in_slices(app: &App, mut advance: impl FnMut(&Graph, usize) -> Result<bool>) -> Result<()> {
    while !advance(app.node().meta().read().ledger().graph(), GRAPH_SLICE)? {}
    Ok(())
}

/// Advances a trace along all dependencies to the end of its page, in slices.
pub(crate) fn fill_page(app: &App, dependencies: &mut Dependencies, walker: &mut Walker) {
    while !dependencies.advance(&app.node().meta().read(), walker, GRAPH_SLICE) {}
}

/// The erasable text that describes a node: the path of a source, the name of an agent, the text of an assertion. None if the caller may not
/// read its project.
pub fn note(app: &App, id: Hash) -> Option<String> {
    let (sealed, is_erased) = {
        let meta = app.node().meta().read();
        let node = meta.ledger().graph().node(id);
        let project = node.as_ref().and_then(|node| node.project.as_ref());
        if project.is_some_and(|project| !app.may_use(project)) {
            return None;
        }
        let sealed = match node.and_then(|node| node.kind) {
            // Other records have no such text, and are not read.
            Some(Kind::Source | Kind::Assertion) => match meta.ledger().record(&id).ok()?? {
                Record::Source(source) => source.path,
                Record::Assertion(assertion) => assertion.value?,
                _ => return None,
            },
            Some(_) => return None,
            None if app.hides_access(meta.ledger().graph(), id) => return None,
            // The id of an agent is the commitment to its name.
            None => Commitment(id),
        };
        (sealed, meta.ledger().erased().contains(&sealed))
    };
    if is_erased {
        return Some("(erased)".to_owned());
    }
    // A damaged text is omitted here; `verify` reports it.
    app.node().texts().text(sealed)
}

/// How the file of a source was read, if its record says so and the caller may read its project.
fn read_as(app: &App, id: Hash) -> Option<BTreeMap<String, String>> {
    let meta = app.node().meta().read();
    meta.ledger().entry(&id).filter(|entry| entry.kind == Kind::Source)?;
    let Record::Source(source) = meta.ledger().record(&id).ok()?? else { return None };
    source.read_as_by_subject().filter(|_| app.may_use(&source.project))
}

/// What follows the path of a source in a tree: the first facts about how it was read.
fn reading_note(app: &App, id: Hash) -> String {
    let Some(facts) = read_as(app, id) else { return String::new() };
    let first = facts.iter().take(DRAWN_FACTS).map(|(subject, value)| format!("{subject}: {value}"));
    let more = (facts.len() > DRAWN_FACTS).then(|| format!("{} more", facts.len() - DRAWN_FACTS));
    format!("  ({})", first.chain(more).collect::<Vec<_>>().join(", "))
}

/// Adds `read_as` to the sources in the JSON of a walk.
fn with_readings(app: &App, mut drawing: serde_json::Value, walk: &WalkPage) -> serde_json::Value {
    let nodes = drawing.get_mut("nodes").and_then(serde_json::Value::as_array_mut).into_iter().flatten();
    for (node, found) in nodes.filter_map(serde_json::Value::as_object_mut).zip(&walk.nodes) {
        node.extend(
            read_as(app, found.node.id).map(|facts| ("read_as".to_owned(), serde_json::json!(facts))),
        );
    }
    drawing
}

fn nodes(walk: &WalkPage, context: RenderContext<'_>) -> Vec<Node> {
    let unsealed = |id: &Hash| context.unsealed.get(id).map(unsealed);
    walk.nodes
        .iter()
        .map(|found| Node {
            depth: found.depth,
            depth_limited: found.depth_limited,
            unsealed: unsealed(&found.node.id),
            ..message(&found.node, (context.note)(found.node.id))
        })
        .collect()
}

fn unsealed(rows: &render::Unsealed) -> Unsealed {
    let render::Unsealed { rows, at_most, since } = *rows;
    Unsealed { rows, at_most, since_us: since.0 }
}

fn edges(walk: &WalkPage) -> Vec<Edge> {
    walk.edges
        .iter()
        .map(|edge| Edge {
            from: edge.from.to_string(),
            to: edge.to.to_string(),
            role: edge.role.as_str().to_owned(),
            link: edge.link.map(|link| link.record.to_string()).unwrap_or_default(),
            certainty: edge.link.map(|link| link.certainty.to_string()).unwrap_or_default(),
        })
        .collect()
}

/// A node as a message.
pub(crate) fn message(node: &graph::Node, note: Option<String>) -> Node {
    Node {
        id: node.id.to_string(),
        kind: node.word().to_owned(),
        title: node.title(),
        rows: node.rows,
        note,
        commit_time_us: node.commit_time.0,
        sequence: node.seq,
        depth: 0,
        depth_limited: false,
        unsealed: None,
    }
}

fn pretty(value: &serde_json::Value) -> String {
    format!("{value:#}\n")
}
