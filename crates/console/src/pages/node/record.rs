//! The page of any other record, such as a file, a load or a run.

use lineate_ledger::{
    Commitment, Record, graph,
    record::{Assertion, Kind},
    render::{self, RecordContext},
};
use lineate_proto::v1;
use lineate_service::{
    App,
    lineage::{files, note},
};
use lineate_types::{Hash, TimestampUs};
use serde_json::{Value, json};

use super::detail::{Detail, may_write};
use crate::{
    failure::Result,
    html::{Block, Cell, Facts, Notice, Page, Section, Table, Tone, links, words},
    pages::{explain, lineage, parts},
};

/// The items of a list that are shown.
const LISTED: usize = 50;
/// Marks an object as a link to a node. No name of a parameter or metric is empty.
const LINK: &str = "";

/// Reads from disk, so it must run on a blocking thread.
pub(super) fn page(app: &App, node: &graph::Node, detail: &Detail) -> Result<Page> {
    let (id, title) = (node.id.to_string(), node.title());
    let text = detail.shown.node.as_ref().and_then(|node| node.note.as_deref());
    let name = match (node.kind, text) {
        (Some(Kind::Source) | None, Some(text)) => words::cut_middle(text, 120),
        (Some(Kind::Assertion), _) => plain_title(node),
        _ => title
            .split_once('/')
            .filter(|_| node.name.is_some())
            .map_or(title.as_str(), |(_, name)| name)
            .to_owned(),
    };
    let project = node.project.as_ref().map(|project| Cell::from("in").and(parts::project(project.as_str())));
    let state = (node.kind == Some(Kind::Run)).then(|| match detail.shown.run_state.as_str() {
        "completed" => Cell::badge("completed", Tone::Good),
        state @ ("failed" | "aborted") => Cell::badge(state, Tone::Bad),
        state => Cell::badge(state, Tone::Plain),
    });
    let removed = detail
        .removed()
        .map(|at| Notice::warning(format!("This was removed at {}. Its record stays.", words::time(at))));
    let ledger = Facts::default()
        .add("Recorded", Cell::time(node.commit_time))
        .add("Position", Cell::number(node.seq))
        .add("Id", Cell::code(&id));
    let reference =
        if node.name.is_some() && node.kind != Some(Kind::Evaluation) { title.clone() } else { id.clone() };
    let commands = Section::commands(
        &format!("lineate show {reference}\nlineate trace {reference} --down"),
        &format!("store.trace(\"{reference}\", down=True)"),
    );
    let has_lineage = !matches!(node.kind, None | Some(Kind::Genesis | Kind::SigningKey | Kind::Access));
    let down = if matches!(node.kind, Some(Kind::Source | Kind::Load | Kind::Seal)) { u32::MAX } else { 1 };
    let can_be_approved = matches!(node.kind, Some(Kind::Source | Kind::Load | Kind::Run));
    let with_rows = node.project.as_ref().filter(|_| matches!(node.kind, Some(Kind::Load | Kind::Seal)));
    let predictions = with_rows.and_then(|project| explain::of_rows(app, project, &reference));
    let query = text.filter(|text| node.kind == Some(Kind::Source) && files::is_query(text));
    Ok(Page::new(&name)
        .about(Cell::from(lineage::label(node, text)).and(project))
        .badges(state.into())
        .action("What depends on it", links::impact(&id))
        .notices(removed.into_iter().chain(detail.withdrawal()))
        .wide(has_lineage.then(|| lineage::around(app, node, 1, down)).transpose()?)
        .main(query.map(|query| Section::new("Query", Block::code("SQL", query))))
        .main(Section::new("Record", fields(app, detail)))
        .main(related(app, detail))
        .side(Section::new("In the ledger", ledger))
        .side(predictions)
        .side(can_be_approved.then(|| detail.approvals(may_write(app, node))))
        .side(has_lineage.then(|| detail.verification("Hashes this record and all that it was made from.")))
        .elsewhere(commands))
}

fn fields(app: &App, detail: &Detail) -> Facts {
    let Ok(record) = Record::decode(&detail.shown.record) else {
        return Facts::default()
            .add("Kind", "An agent: a caller that caused records. It has none of its own.");
    };
    let text = |commitment: Commitment| detail.text(&commitment.to_string());
    let node = |id: Hash| json!({LINK: id.to_string()});
    let mut fields = render::record(&record, RecordContext { text: &text, node: &node });
    // The record of a run has the state in which it began. Later events change that.
    if matches!(record, Record::Run(_)) && !detail.shown.run_state.is_empty() {
        fields.insert("state".to_owned(), detail.shown.run_state.as_str().into());
    }
    let mut facts = Facts::default();
    for (name, value) in &fields {
        facts = match value {
            Value::Object(members) if !members.contains_key(LINK) => {
                let member =
                    |(member, value)| (format!("{}: {member}", words::label(name)), cell(app, value));
                facts.add_all(members.iter().take(10 * LISTED).map(member))
            }
            value => facts.add(&words::label(name), cell(app, value)),
        };
    }
    facts
}

fn cell(app: &App, value: &Value) -> Cell {
    match value {
        Value::Null => Cell::default(),
        Value::Number(number) => number.as_u64().map_or_else(|| number.to_string().into(), Cell::number),
        Value::String(text) if text.starts_with("b3:") => Cell::code(text),
        Value::String(text) => words::cut(text, 2_000).into(),
        Value::Bool(flag) => if *flag { "yes" } else { "no" }.into(),
        Value::Array(items) => {
            let more =
                (items.len() > LISTED).then(|| Cell::quiet(&format!("and {} more", items.len() - LISTED)));
            Cell::joined(items.iter().take(LISTED).map(|item| cell(app, item)).chain(more), ", ")
        }
        Value::Object(members) => match members.get(LINK).and_then(Value::as_str) {
            Some(id) => link(app, id),
            None => {
                let known = members.iter().filter(|(_, value)| !value.is_null());
                Cell::joined(known.map(|(name, value)| Cell::quiet(name).and(cell(app, value))), " ")
            }
        },
    }
}

/// The title of a record. An assertion is named by what it says.
fn plain_title(node: &graph::Node) -> String {
    match node.detail.as_deref().filter(|_| node.kind == Some(Kind::Assertion)) {
        Some(Assertion::REMAINING_ROWS) => "Hash of the rows left after an erasure".to_owned(),
        Some(Assertion::UNVERIFIED_ROWS) => "Hash of rows that could not be verified".to_owned(),
        Some(Assertion::CHANGED_ROWS) => "Rows did not match their hash".to_owned(),
        Some(predicate) => words::label(predicate),
        None => node.title(),
    }
}

/// A link to a record by its id. A file is named by its path.
fn link(app: &App, id: &str) -> Cell {
    let Some(node) = id.parse().ok().and_then(|id| app.records().node(id)) else { return Cell::hash(id) };
    let path = (node.kind == Some(Kind::Source)).then(|| note(app, node.id)).flatten();
    let name = Cell::from(path.map_or_else(|| plain_title(&node), |path| words::cut_middle(&path, 100)));
    if app.may_see(&node) { name.to(links::node(id)) } else { name }
}

fn related(app: &App, detail: &Detail) -> Option<Section> {
    let row = |(node, record): &(v1::Node, Record)| {
        let said = match record {
            Record::Assertion(assertion) if !assertion.is_hash_of_rows() => {
                assertion.value.map(|value| detail.words(value)).unwrap_or_default()
            }
            _ => String::new(),
        };
        vec![
            link(app, &node.id).below(&said),
            node.rows.map(Cell::number).into(),
            Cell::time(TimestampUs(node.commit_time_us)),
        ]
    };
    let table = Table::new(&["Record", "Rows", "Recorded"]).numbers([1]).at_most(2 * LISTED);
    (!detail.related.is_empty())
        .then(|| Section::new("Related records", table.rows(detail.related.iter().map(row))))
}
