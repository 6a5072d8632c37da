//! The lineage graph.

use lineate_ledger::{
    Commitment, Record,
    graph::{self, At, Cursor, Graph, WalkOptions, WalkPage, Walker},
    merkle::TreeHash,
    record::{self, Certainty, Kind, Role},
    render::{self, RenderContext, RunDetails},
};
use lineate_node::{
    Approved,
    api::{self, OnProgress, StoreCheck},
};
use lineate_proto::v1::{
    Approval, ApproveRequest, Checkpoint, DiffEvent, DiffReply, DiffRequest, Direction, Drawing, Edge,
    EraseRequest, EraseRowsEvent, EraseRowsRequest, Erasure, Link, LinkRequest, Node, NodeDetail,
    RecallEvent, RecallReply, RecallRequest, Removal, RemoveEvent, RemoveRequest, ShowNodeRequest,
    TraceReply, TraceRequest, Unsealed, VerifyEvent, VerifyReport, VerifyRequest,
    lineage_server::Lineage,
    verify_event::Event,
    verify_report::{Check, Finding},
};
use lineate_state::meta::LedgerState;
use lineate_types::{Hash, NodeRef, TimestampUs, limits};

use super::{
    Service, blocking, diff, erase, erase_rows,
    head::Head,
    recall, remove, show, verify,
    work::{self, Events},
};
use crate::{Error, Result, app::App, reader, service::service};

/// How many edges a walk visits before it releases the ledger lock for a moment.
const GRAPH_SLICE: usize = 1_024;

/// What a link can say: what leads from a node to one that it came from, or from a run to what it made.
const LINK_ROLES: [Role; 9] = [
    Role::WasDerivedFrom,
    Role::Used,
    Role::WasGeneratedBy,
    Role::Generated,
    Role::WasRevisionOf,
    Role::HadMember,
    Role::HadPlan,
    Role::SpecializationOf,
    Role::About,
];

service! {
    impl Lineage for Service, |Service(app), request| {
        type VerifyStream = Events<VerifyEvent>;
        type EraseRowsStream = Events<EraseRowsEvent>;
        type RemoveWithProgressStream = Events<RemoveEvent>;
        type DiffWithProgressStream = Events<DiffEvent>;
        type RecallWithProgressStream = Events<RecallEvent>;

        fn trace(TraceRequest) -> TraceReply = {
            let (app, request) = (app.clone(), request.into_inner());
            blocking(move || trace(&app, &request)).await?
        };
        fn show(ShowNodeRequest) -> NodeDetail = {
            let (app, node) = (app.clone(), request.into_inner().node);
            blocking(move || show::node(&app, &wanted(&app, &node)?)).await?
        };
        fn verify(VerifyRequest) -> Events<VerifyEvent> = verify(app, request.into_inner())?;
        fn erase(EraseRequest) -> Erasure = erase::texts(app, request.into_inner()).await?;
        fn erase_rows(EraseRowsRequest) -> Events<EraseRowsEvent> =
            erase_rows::run(app, request.into_inner())?;
        fn remove(RemoveRequest) -> Removal = remove::nodes(app, request.into_inner()).await?;
        fn remove_with_progress(RemoveRequest) -> Events<RemoveEvent> =
            remove::with_progress(app, request.into_inner())?;
        fn approve(ApproveRequest) -> Approval = approve(app, request.into_inner()).await?;
        fn link(LinkRequest) -> Link = link(app, request.into_inner()).await?;
        fn diff(DiffRequest) -> DiffReply = {
            let (app, request) = (app.clone(), request.into_inner());
            blocking(move || diff::nodes(&app, &request, &|_| ())).await?
        };
        fn diff_with_progress(DiffRequest) -> Events<DiffEvent> = diff::with_progress(app, request.into_inner());
        fn recall(RecallRequest) -> RecallReply = recall::datasets(app, request.into_inner()).await?;
        fn recall_with_progress(RecallRequest) -> Events<RecallEvent> =
            recall::with_progress(app, request.into_inner())?;
    }
}

/// Verifies a node or the whole store. Streams progress, then the report.
fn verify(app: &App, request: VerifyRequest) -> Result<Events<VerifyEvent>> {
    let VerifyRequest { node, head } = request;
    let head = head.map(|head| Head::read(&head)).transpose()?;
    let wanted = match node.as_str() {
        "" => {
            app.check_everywhere()?;
            None
        }
        node => Some(app.own_node(&reader::node(node)?)?),
    };
    let worker = app.clone();
    work::run(
        app,
        |progress| async move {
            let mut report = match wanted {
                None => store_report(&worker, progress).await?,
                Some(node) => verify::node(&worker, &node, progress).await?,
            };
            if let Some(head) = head {
                head.prove(&worker, &mut report);
            }
            Ok(report)
        },
        |progress| VerifyEvent { event: Some(Event::Progress(progress)) },
        |report| VerifyEvent { event: Some(Event::Report(report)) },
    )
}

/// Parses a node that the caller may ask for. Finds agents also by name, for which it reads from disk, so it must run on a blocking
/// thread.
///
/// # Errors
/// The text is not a node, there is no such agent, or the caller lacks the role in the project of the node.
pub(super) fn wanted(app: &App, text: &str) -> Result<NodeRef> {
    app.own_node(&named(app, text)?)
}

/// Parses a node, and finds agents by name.
fn named(app: &App, text: &str) -> Result<NodeRef> {
    let node = reader::node(text)?;
    let NodeRef::Agent(principal) = &node else { return Ok(node) };
    // Checked before the name is looked up. The error would tell whether this person is known.
    app.check_everywhere()?;
    match app.node().agent(principal)? {
        Some(agent) => Ok(NodeRef::Id(agent)),
        None => {
            let hint = "; it caused no record, or its name was erased".to_owned();
            Err(lineate_ledger::Error::UnknownNode { node, hint }.into())
        }
    }
}

async fn link(app: &App, request: LinkRequest) -> Result<Link> {
    let requester = reader::requester(app.principal(), request.position)?;
    let columns = request
        .columns
        .into_iter()
        .map(|link| record::ColumnLink { column: link.column, source: link.source });
    let role = reader::word("relation", &request.role, &LINK_ROLES, Role::WasDerivedFrom)?;
    let own = |node: &str| app.own_node(&reader::node(node)?);
    let (from, to) = (own(&request.from)?, own(&request.to)?);
    let link = api::LinkRequest {
        from,
        role,
        to,
        columns: columns.collect(),
        certainty: reader::word("certainty", &request.certainty, &Certainty::ALL, Certainty::Claimed)?,
        foreign: reader::foreign_metadata(request.foreign),
    };
    let id = app.node().link(requester, link).await?;
    let app = app.clone();
    let linked = move || {
        let recorded = app.node().meta().read().ledger().record(&id)?;
        let Some(Record::Link(link)) = recorded else {
            return Err(Error::Stopped(format!("link {id} is missing after it was recorded")));
        };
        let notes = (note(&app, link.from), note(&app, link.to));
        let meta = app.node().meta().read();
        let node = |id, note| meta.ledger().graph().node(id).map(|node| message(&node, note));
        Ok(Link {
            from: node(link.from, notes.0),
            role: link.role.to_string(),
            to: node(link.to, notes.1),
            record: id.to_string(),
            checkpoint: Some(newest(meta.ledger())),
        })
    };
    blocking(linked).await
}

async fn approve(app: &App, request: ApproveRequest) -> Result<Approval> {
    let ApproveRequest { node, note, position } = request;
    let (requester, node) =
        (reader::requester(app.principal(), position)?, app.own_node(&reader::node(&node)?)?);
    let Approved { node, record } = app.node().approve(requester, &node, &note).await?;
    let app = app.clone();
    let approved = move || {
        let note = self::note(&app, node);
        let meta = app.node().meta().read();
        Ok(Approval {
            node: meta.ledger().graph().node(node).map(|node| message(&node, note)),
            record: record.to_string(),
            checkpoint: Some(newest(meta.ledger())),
        })
    };
    blocking(approved).await
}

/// Walks the graph from a node. What it leads to is shown also in other projects, or the answer would not be complete. A file leads to what
/// was made of it in the projects of the caller.
///
/// # Errors
/// The node does not exist, or the caller lacks the role in its project.
pub(crate) fn trace(app: &App, request: &TraceRequest) -> Result<TraceReply> {
    let cursor = (!request.cursor.is_empty()).then(|| Cursor::decode(&request.cursor)).transpose();
    let cursor = cursor.map_err(|_| Error::Invalid("the cursor is not from an earlier trace".into()))?;
    let node = match &cursor {
        Some(cursor) => NodeRef::Id(cursor.start()),
        None => named(app, &request.node)?,
    };
    // Also for a cursor: it can be made up, or come from another caller.
    app.own_node(&node)?;
    let limit = match request.limit {
        0 => limits::TRACE_NODES,
        limit => limit as usize,
    };
    // Read this before the ledger. Otherwise a run that is sealed in between would be missing in both.
    let runs = app.node().unsealed_runs();
    let mut walker = {
        let meta = app.node().meta().read();
        let graph = meta.ledger().graph();
        let walker = if let Some(cursor) = &cursor {
            Walker::resume(graph, cursor, limit)?
        } else {
            let at = At::from(reader::time(request.at_us));
            let start = graph.start(&node, meta.catalog().default_project(), at)?;
            let direction = match request.direction() {
                Direction::Down => graph::Direction::Down,
                Direction::Up | Direction::Unspecified => graph::Direction::Up,
            };
            let (depth, agents) = (request.depth, request.agents);
            let trace = WalkOptions { direction, depth, at, limit, agents, committed: false };
            Walker::begin(graph, start, &trace)?
        };
        walker.starting_at(graph, |start| app.may_see(start))?
    };
    in_slices(app, |graph, most| Ok(walker.advance(graph, most)))?;
    let walk = walker.page();
    let unsealed = runs.beside(&walk)?;
    let root = app.node().meta().read().ledger().tree().root_at(walk.size)?;
    let note = |id: Hash| note(app, id);
    let context = RenderContext { note: &note, unsealed: &unsealed, root: Some(root) };
    let drawing = match request.drawing() {
        Drawing::Unspecified => String::new(),
        Drawing::Tree => {
            let marked = |id: Hash| match was_removed(app, id, walk.size) {
                true => Some("(removed)".to_owned()),
                false => note(id),
            };
            render::tree(&walk, RenderContext { note: &marked, unsealed: &unsealed, root: Some(root) })
        }
        Drawing::Json => pretty(&render::json(&walk, context)),
        Drawing::Dot => render::dot(&walk, context),
        Drawing::ProvJson => pretty(&render::prov_json(&walk, context)),
        Drawing::Openlineage => {
            pretty(&render::openlineage(&walk, context, &|run| run_details(app, run, walk.size)))
        }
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
        cursor: walk.cursor.as_ref().map(Cursor::encode).unwrap_or_default().into(),
        checkpoint: Some(checkpoint(walk.size, root)),
    })
}

/// When a record was removed, if it was.
pub(super) fn removed_at(ledger: &LedgerState, id: Hash) -> Option<TimestampUs> {
    // Removals of projects are about the first record, which stays.
    ledger.removed_at(&id).filter(|_| ledger.entry(&id).is_some_and(|entry| entry.seq > 0))
}

/// Whether a record had been removed when the ledger had this size.
fn was_removed(app: &App, id: Hash, size: u64) -> bool {
    let meta = app.node().meta().read();
    let Some(removed) = removed_at(meta.ledger(), id) else { return false };
    meta.ledger().entry_at(size.saturating_sub(1)).is_some_and(|last| removed <= last.commit_time)
}

/// The details of a run, or of the run that an event belongs to, when the ledger had this size. None if the record is neither, or if it
/// is damaged, which `verify` reports.
pub(super) fn run_details(app: &App, id: Hash, size: u64) -> Option<RunDetails> {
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
pub(super) fn in_slices(app: &App, mut advance: impl FnMut(&Graph, usize) -> Result<bool>) -> Result<()> {
    while !advance(app.node().meta().read().ledger().graph(), GRAPH_SLICE)? {}
    Ok(())
}

/// The sealed text that describes a node: the path of a source, the name of an agent, the text of an assertion. None if the caller may not
/// read its project.
pub(crate) fn note(app: &App, id: Hash) -> Option<String> {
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
            // The id of an agent is the commitment to its name.
            None => Commitment(id),
        };
        (sealed, meta.ledger().erased().contains(&sealed))
    };
    if is_erased {
        return Some("(erased)".to_owned());
    }
    // A damaged text is omitted here; `verify` reports it.
    app.node().text(sealed)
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
pub(super) fn message(node: &graph::Node, note: Option<String>) -> Node {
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

/// The head of the ledger.
pub(super) fn newest(ledger: &LedgerState) -> Checkpoint {
    checkpoint(ledger.size(), ledger.tree().root())
}

/// The first `size` entries of the ledger.
pub(super) fn checkpoint(size: u64, root: TreeHash) -> Checkpoint {
    let root = if size == 0 { Vec::new() } else { root.as_bytes().to_vec() };
    Checkpoint { size, root: root.into() }
}

/// Checks the whole store, and lists what was erased.
async fn store_report(app: &App, progress: OnProgress) -> Result<VerifyReport> {
    let report = report(app.node().verify_store(progress).await?);
    let app = app.clone();
    let (erasures, erasures_left_out) = blocking(move || Ok(erase::recorded(&app))).await?;
    Ok(VerifyReport { erasures, erasures_left_out, ..report })
}

/// Converts the check of the whole store to a report.
fn report(check: StoreCheck) -> VerifyReport {
    let findings = check.faults.into_iter().map(|fault| Finding {
        kind: fault.kind.as_str().to_owned(),
        subject: fault.subject,
        problem: fault.problem,
        needed_by: fault.needed_by,
        needed_by_count: fault.needed_by_count,
        ..Finding::default()
    });
    let findings: Vec<Finding> = findings.collect();
    let checks = [
        ("ledger entries hashed", check.entries, 0),
        ("raft log files read", check.log_files, check.log_bytes),
        ("stored state read", u64::from(check.state_pairs.is_some()), 0),
        ("blobs hashed", check.blobs, check.bytes),
        ("sealed texts opened", check.texts, 0),
        ("erased sealed texts", check.texts_gone, 0),
        ("removed, records checked", check.removed, 0),
        ("unreferenced blobs, kept", check.unnamed_blobs, check.unnamed_bytes),
    ];
    let checks = checks.into_iter().map(|(name, count, bytes)| Check { name: name.to_owned(), count, bytes });
    let node = check.node.map(|node| Check {
        name: format!("only node {node} was checked; ask each other node with --addr"),
        count: 1,
        bytes: 0,
    });
    VerifyReport {
        verified: findings.is_empty(),
        checkpoint: Some(checkpoint(check.entries, check.root)),
        checks: checks.chain(node).collect(),
        findings,
        ..VerifyReport::default()
    }
}

fn pretty(value: &serde_json::Value) -> String {
    format!("{value:#}\n")
}
