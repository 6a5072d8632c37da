//! Shows one node: its record, related records, and the erasable texts that they commit to.
//!
//! Records are returned as canonical bytes, so that the caller can hash them. The size of an answer is limited; it
//! contains the number of items that were left out.

use std::collections::BTreeSet;

use lineate_ledger::{
    Commitment, Entry, Record,
    graph::{self, At, Direction},
    record::{Assertion, Kind, Role, RunState},
};
use lineate_node::OpenedText;
use lineate_proto::v1::{
    Checkpoint, Edge, NodeDetail, SealedText,
    node_detail::{Move, Related},
    sealed_text::State,
};
use lineate_state::meta::{LedgerState, Meta};
use lineate_types::{Hash, Name, NodeRef, limits};

use crate::{App, Result, lineage, messages};

/// What the ledger has about a node.
struct NodeFacts {
    node: graph::Node,
    record: Option<Record>,
    related: Vec<(graph::Node, Record)>,
    related_left_out: u64,
    named: Vec<graph::Node>,
    aliases: Vec<String>,
    moves: Vec<Move>,
    moves_left_out: u64,
    /// The commitments, and whether each text was erased.
    texts: Vec<(Commitment, bool)>,
    checkpoint: Checkpoint,
}

/// Shows a node.
///
/// # Errors
/// The node does not exist.
pub fn node(app: &App, name: &str) -> Result<NodeDetail> {
    let wanted = &lineage::checked_node(app, name)?;
    let found = find(app, &app.node().meta().read(), wanted)?;
    // Their erasable texts are in `texts`.
    let message = |node: &graph::Node| lineage::message(node, None);
    let edges = found.record.iter().flat_map(Record::edges).map(|edge| Edge {
        from: found.node.id.to_string(),
        to: edge.target.to_string(),
        role: edge.role.to_string(),
        ..Edge::default()
    });
    let (run, run_state) = run_of(&app.node().meta().read(), found.node.id, found.record.as_ref())?.unzip();
    let marks = lineage::withdrawn::WithdrawalMarks::at(app, u64::MAX);
    Ok(NodeDetail {
        approvals: lineage::approvals::as_of(app, &found.node.id, None)?,
        withdrawal: marks.of(&found.node.id).unwrap_or_default(),
        run: run.as_ref().map(message),
        run_state: run_state.map(|state| state.to_string()).unwrap_or_default(),
        edges: edges.collect(),
        record: found.record.as_ref().map(Record::encode).unwrap_or_default().into(),
        node: Some(lineage::message(&found.node, lineage::note(app, found.node.id))),
        related: found
            .related
            .iter()
            .map(|(node, record)| Related { node: Some(message(node)), record: record.encode().into() })
            .collect(),
        related_left_out: found.related_left_out,
        named: found.named.iter().map(message).collect(),
        texts: texts(app, &found.texts),
        aliases: found.aliases,
        moves: found.moves,
        moves_left_out: found.moves_left_out,
        checkpoint: Some(found.checkpoint),
        removed_at_us: lineage::removed_at(app.node().meta().read().ledger(), found.node.id)
            .map(|time| time.0),
    })
}

fn find(app: &App, meta: &Meta, wanted: &NodeRef) -> Result<NodeFacts> {
    let ledger = meta.ledger();
    let node = meta.resolve(wanted)?;
    let record = ledger.record(&node.id)?;
    let (related, related_left_out) = fitting(ledger, related(meta, &node, record.as_ref()))?;
    let (mut aliases, mut all_moves) = (Vec::new(), Vec::new());
    if let Some(Record::Model(model)) = &record {
        let versions = meta.model_versions(&model.project, &model.name);
        let shown = versions.iter().find(|state| state.record == node.id);
        aliases.extend(shown.iter().flat_map(|state| &state.aliases).map(Name::to_string));
        all_moves = moves(ledger, versions.iter().map(|state| state.record))?;
    }
    let moves_left_out = all_moves.len().saturating_sub(limits::SHOWN_RECORDS);
    let moves = all_moves.split_off(moves_left_out);
    let records = || record.iter().chain(related.iter().map(|(_, record)| record));
    let named: BTreeSet<Hash> = records()
        .flat_map(Record::edges)
        .filter(|edge| !edge.role.is_agency())
        .map(|edge| edge.target)
        .take(limits::SHOWN_RECORDS)
        .collect();
    let movers = moves.iter().filter_map(|moved| moved.principal.parse().ok().map(Commitment));
    // Records can be related to those of other projects.
    let is_readable = |record: &&Record| record.project().is_none_or(|project| app.may_use(project));
    let committed = records().filter(is_readable).flat_map(Record::commitments);
    let texts: BTreeSet<Commitment> = committed.chain(movers).collect();
    Ok(NodeFacts {
        named: named.iter().filter_map(|id| ledger.graph().node(*id)).collect(),
        texts: texts.into_iter().map(|text| (text, ledger.erased().contains(&text))).collect(),
        checkpoint: messages::newest_checkpoint(ledger),
        node,
        record,
        related,
        related_left_out,
        aliases,
        moves,
        moves_left_out: moves_left_out as u64,
    })
}

/// The run that a record is or that made it, with its present state.
fn run_of(meta: &Meta, id: Hash, record: Option<&Record>) -> Result<Option<(graph::Node, RunState)>> {
    let ledger = meta.ledger();
    let named = match record {
        Some(Record::Run(_)) => Some(id),
        _ => {
            let mut edges = record.into_iter().flat_map(Record::edges);
            edges.find(|edge| edge.role == Role::WasGeneratedBy).map(|edge| edge.target)
        }
    };
    let run = named.and_then(|named| meta.back_from(named).last());
    let Some(last) = run.and_then(|run| ledger.last_of_run(&run)) else { return Ok(None) };
    // Newest first, because a finished run says so in its last event.
    for id in meta.back_from(last) {
        let state = match ledger.record(&id)? {
            Some(Record::Run(run)) => Some(run.state),
            Some(Record::RunEvent(event)) => event.state,
            _ => None,
        };
        if state.is_some() {
            return Ok(run.and_then(|run| ledger.graph().node(run)).zip(state));
        }
    }
    Ok(None)
}

/// The records that are related to a node. Those of a training set are behind those of the run, because it can refer to more nodes than
/// an answer names.
fn related(meta: &Meta, node: &graph::Node, record: Option<&Record>) -> Vec<Hash> {
    let ledger = meta.ledger();
    let naming = |id: Hash, role: Role| {
        let edges = ledger.graph().edges(id, Direction::Down, At::Newest);
        edges.filter(move |edge| edge.role == role).map(|edge| edge.target)
    };
    let later = |kind: Kind, role: Role| {
        naming(node.id, role).filter(move |id| ledger.entry(id).is_some_and(|entry| entry.kind == kind))
    };
    let run_and_events = |last: Hash| meta.run_and_events(last).into_iter().rev();
    let mut related: Vec<Hash> = match record {
        Some(Record::Load(load)) => load.sources.clone(),
        Some(Record::Seal(seal)) => seal.sources.clone().unwrap_or_default(),
        Some(Record::Model(model)) => {
            let run: Vec<Hash> = run_and_events(model.run).collect();
            let inputs = run.iter().flat_map(|id| ledger.graph().edges(*id, Direction::Up, At::Newest));
            let is_dataset = |id: &Hash| ledger.entry(id).is_some_and(|entry| entry.kind == Kind::Dataset);
            let datasets: Vec<Hash> = inputs.map(|edge| edge.target).filter(is_dataset).collect();
            run.into_iter().chain(datasets).chain(later(Kind::Evaluation, Role::Used)).collect()
        }
        Some(Record::Run(_)) => {
            let records: Vec<Hash> =
                run_and_events(ledger.last_of_run(&node.id).unwrap_or(node.id)).collect();
            let made = records.iter().flat_map(|id| naming(*id, Role::WasGeneratedBy));
            records.iter().skip(1).copied().chain(made).collect()
        }
        Some(Record::Source(_)) => {
            later(Kind::Load, Role::WasDerivedFrom).chain(later(Kind::Seal, Role::WasDerivedFrom)).collect()
        }
        _ => Vec::new(),
    };
    // A long run must not push approvals out of the answer.
    let mut assertions: Vec<Hash> =
        ledger.graph().assertions_about(&node.id).map(|entry| entry.record).collect();
    // The pages of a row table are large, and only for checkers.
    assertions.retain(|id| {
        let predicate = ledger.graph().node(*id).and_then(|assertion| assertion.detail);
        predicate.as_deref() != Some(lineate_ledger::row_table::ROW_TABLE)
    });
    let place = related
        .len()
        .min(limits::SHOWN_RECORDS.saturating_sub(assertions.len()).max(limits::SHOWN_RECORDS / 2));
    related.splice(place..place, assertions);
    for kind in [Kind::Link, Kind::Erasure] {
        if node.kind == Some(Kind::View) {
            let entries = ledger.graph().about_view(&node.id).filter(|entry| entry.kind == kind);
            related.extend(entries.map(|entry| entry.record));
        } else {
            related.extend(later(kind, Role::About));
        }
    }
    let mut seen = BTreeSet::new();
    related.retain(|id| seen.insert(*id));
    related
}

/// The related records that fit into an answer, and the number of those that do not.
fn fitting(ledger: &LedgerState, related: Vec<Hash>) -> Result<(Vec<(graph::Node, Record)>, u64)> {
    let (mut fitting, mut left_out, mut bytes) = (Vec::new(), 0, 0);
    for id in related {
        // The others are not read.
        if fitting.len() == limits::SHOWN_RECORDS || bytes > limits::SHOWN_BYTES {
            left_out += 1;
            continue;
        }
        let (Some(node), Some(record)) = (ledger.graph().node(id), ledger.record(&id)?) else { continue };
        bytes += record.encode().len();
        if bytes <= limits::SHOWN_BYTES {
            fitting.push((node, record));
        } else {
            left_out += 1;
        }
    }
    Ok((fitting, left_out))
}

/// The alias history of a model, oldest first. A promotion is followed by the removal of its alias, if that was removed.
fn moves(ledger: &LedgerState, versions: impl Iterator<Item = Hash>) -> Result<Vec<Move>> {
    let promotions = versions.flat_map(|version| {
        ledger.graph().edges(version, Direction::Down, At::Newest).filter(|edge| edge.role == Role::Used)
    });
    let title = |id: Hash| ledger.graph().node(id).map(|node| node.title()).unwrap_or_default();
    let model_of = |promotion: Hash| {
        let mut inputs = ledger.graph().edges(promotion, Direction::Up, At::Newest);
        inputs.find(|edge| edge.role == Role::Used).map(|edge| title(edge.target))
    };
    let mut moves: Vec<(Entry, Move)> = Vec::new();
    for edge in promotions {
        let (Some(Record::Promotion(promotion)), Some(entry)) =
            (ledger.record(&edge.target)?, ledger.entry(&edge.target))
        else {
            continue;
        };
        let previous = promotion.previous.filter(|previous| ledger.removed_at(previous).is_none());
        let before = previous.and_then(model_of);
        let moved = |entry: &Entry, from: String, to: String, principal: Commitment| Move {
            alias: promotion.alias.to_string(),
            from,
            to,
            commit_time_us: ledger.clock_corrections().time_of(entry.commit_time).0,
            principal: principal.to_string(),
            record: entry.record.to_string(),
        };
        let to = title(promotion.model);
        moves.push((entry, moved(&entry, before.unwrap_or_default(), to.clone(), promotion.principal)));
        let removal = ledger.assertions_about(&edge.target)?.into_iter();
        let removal = removal.filter(|(_, assertion)| assertion.predicate.as_str() == Assertion::REMOVAL);
        for (entry, assertion) in removal {
            moves.push((entry, moved(&entry, to.clone(), String::new(), assertion.principal)));
        }
    }
    moves.sort_by_key(|(entry, _)| entry.seq);
    Ok(moves.into_iter().map(|(_, moved)| moved).collect())
}

/// Opens as many texts as fit into an answer.
fn texts(app: &App, commitments: &[(Commitment, bool)]) -> Vec<SealedText> {
    let mut bytes = 0;
    let opened = commitments.iter().map(|(commitment, is_erased)| {
        let (state, text) = match app.node().texts().open_text(*commitment) {
            _ if *is_erased => (State::Erased, Vec::new()),
            Ok(OpenedText::Text(text)) => (State::Kept, text),
            Ok(OpenedText::Erased) => (State::Erased, Vec::new()),
            Err(_) => (State::Damaged, Vec::new()),
        };
        bytes += text.len();
        let (state, text) = match bytes <= limits::SHOWN_BYTES {
            true => (state, text),
            false => (State::LeftOut, Vec::new()),
        };
        // The text was just opened, so the salt can be read too.
        let salt =
            (state == State::Kept).then(|| app.node().texts().salt(*commitment).ok().flatten()).flatten();
        SealedText {
            commitment: commitment.to_string(),
            state: state.into(),
            text: text.into(),
            salt: salt.map(|salt| salt.to_vec()).unwrap_or_default().into(),
        }
    });
    opened.collect()
}
