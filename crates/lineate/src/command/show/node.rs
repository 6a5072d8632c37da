//! A node of the lineage graph as it is shown: its record, and the records that say more of it.
//!
//! Records are read here from their canonical bytes and hashed again, so that what is shown is what the id commits to.

use std::collections::BTreeMap;

use lineate_client::v1::{CheckResult, Node, NodeDetail, SealedText, node_detail::Move, sealed_text::State};
use lineate_ledger::{
    Record,
    record::Assertion,
    render::{self, RecordContext},
};
use lineate_types::Hash;
use serde_json::{Map, Value, json};

use super::{
    super::{approve, check, diff},
    fields,
    named_hashes::with_named_hashes,
    run,
};
use crate::{
    error::Error,
    output::{
        Page, Report, checkpoint, number,
        table::{Side, Table},
    },
};

/// A node with its records read.
pub(super) struct Shown {
    detail: NodeDetail,
    /// All that its record says; none for an agent.
    fields: Option<Map<String, Value>>,
    related: Vec<(Node, Map<String, Value>)>,
    texts: BTreeMap<String, Value>,
    /// Of a model: the reports of the gates that it was promoted through.
    pub(super) gates: Vec<CheckResult>,
}

impl Shown {
    /// Reads the records of an answer.
    ///
    /// # Errors
    /// A record does not match its id, or this release does not know its kind.
    pub(super) fn new(detail: NodeDetail) -> Result<Self, Error> {
        let texts: BTreeMap<String, Value> =
            detail.texts.iter().map(|text| (text.commitment.clone(), text_value(text))).collect();
        let titles: BTreeMap<&str, &str> =
            detail.named.iter().map(|node| (node.id.as_str(), node.title.as_str())).collect();
        let known = RecordContext {
            text: &|sealed| texts.get(&sealed.to_string()).cloned().unwrap_or(Value::Null),
            node: &|id| {
                let id = id.to_string();
                json!({"title": titles.get(id.as_str()), "id": id})
            },
        };
        let read = |node: &Node, bytes: &[u8]| {
            record_of(node, bytes).map(|record| fields::with_sample_named(render::record(&record, known)))
        };
        let fields = match &detail.node {
            Some(node) if !detail.record.is_empty() => Some(read(node, &detail.record)?),
            _ => None,
        };
        let mut related = Vec::with_capacity(detail.related.len());
        for other in &detail.related {
            let node = other.node.clone().unwrap_or_default();
            let fields = read(&node, &other.record)?;
            related.push((node, fields));
        }
        Ok(Self { detail, fields, related, texts, gates: Vec::new() })
    }

    /// The name of the model version, if the node is one, and was promoted through a gate.
    pub(super) fn model_with_gates(&self) -> Option<&str> {
        let is_gate =
            |fields: &Map<String, Value>| fields.get("predicate").is_some_and(|it| it == Assertion::GATE);
        let model = self.detail.node.as_ref()?.title.strip_prefix("model:")?;
        (self.detail.removed_at_us.is_none() && self.related.iter().any(|(_, fields)| is_gate(fields)))
            .then_some(model)
    }

    fn who(&self, moved: &Move) -> Value {
        self.texts.get(&moved.principal).cloned().unwrap_or(Value::Null)
    }
}

/// The record with these bytes, whose hash must be the id of the node.
fn record_of(node: &Node, bytes: &[u8]) -> Result<Record, Error> {
    let record = Record::decode(bytes)
        .map_err(|cause| Error::Record { id: node.id.clone(), why: cause.to_string() })?;
    let id = Record::id_of(record.kind(), bytes);
    match node.id.parse::<Hash>() == Ok(id) {
        true => Ok(record),
        false => Err(Error::Record { id: node.id.clone(), why: format!("its bytes hash to {id}") }),
    }
}

fn text_value(text: &SealedText) -> Value {
    let state = match text.state() {
        State::Kept => "kept",
        State::Erased => "erased",
        State::Damaged => "damaged",
        State::LeftOut | State::Unspecified => "left out",
    };
    let kept = (text.state() == State::Kept).then(|| render::sealed_text(&text.text));
    let salt = Some(hex::encode(&text.salt)).filter(|salt| !salt.is_empty());
    json!({"commitment": text.commitment, "state": state, "text": kept, "salt": salt})
}

impl Report for Shown {
    fn text(&self, page: &mut Page) {
        let detail = &self.detail;
        let Some(node) = &detail.node else { return };
        let rows = node.rows.map(|rows| number::counted(rows, "row")).unwrap_or_default();
        page.title(&node.title, &rows);
        let mut facts = vec![
            ("removed".to_owned(), detail.removed_at_us.map(number::time).unwrap_or_default()),
            ("warning".to_owned(), detail.withdrawal.clone()),
            (
                "note".to_owned(),
                self.fields.is_none().then(|| node.note.clone()).flatten().unwrap_or_default(),
            ),
            (
                "recorded".to_owned(),
                format!("{} as entry {}", number::time(node.commit_time_us), node.sequence),
            ),
            ("record".to_owned(), node.id.clone()),
            ("aliases".to_owned(), detail.aliases.join(", ")),
        ];
        let (own, related) = run::with_events_merged(detail, self.fields.clone(), self.related.clone());
        facts.extend(own.iter().flat_map(fields::facts));
        page.facts(facts);
        own.iter().for_each(|all| fields::tables(page, all));
        for (other, all) in &related {
            page.gap();
            let approval = detail.approvals.iter().find(|approval| approval.record == other.id);
            let remark = approval.filter(|approval| approval.self_approved).map(approve::verb);
            page.title(&fields::label(&other.title, &other.id), remark.unwrap_or_default());
            if let Some(gate) = self.gates.iter().find(|gate| gate.record == other.id) {
                check::show_result(page, gate, true);
                continue;
            }
            let recorded = ("recorded".to_owned(), number::time(other.commit_time_us));
            page.facts([recorded].into_iter().chain(fields::facts(all)));
            fields::tables(page, all);
        }
        if !detail.moves.is_empty() {
            page.gap();
            page.table(&self.moves());
        }
        let left_out =
            [(detail.related_left_out, "related record"), (detail.moves_left_out, "earlier promotion")];
        for (count, what) in left_out.into_iter().filter(|(count, _)| *count > 0) {
            page.note(&format!("{} not shown; see `lineate trace --down`", number::counted(count, what)));
        }
        page.note(&checkpoint::place(detail.checkpoint.as_ref()));
    }

    fn json(&self) -> Value {
        let detail = &self.detail;
        let mut document = diff::node(&detail.node.clone().unwrap_or_default());
        let edges = detail.edges.iter().map(|edge| json!({"to": edge.to, "role": edge.role}));
        let related = self.related.iter().map(|(node, fields)| {
            let mut document = diff::node(node);
            document["fields"] = with_named_hashes(&node.kind, fields);
            document
        });
        let moves = detail.moves.iter().map(|moved| {
            json!({
                "alias": moved.alias,
                "from": number::text_or_null(&moved.from),
                "to": number::text_or_null(&moved.to),
                "commit_time": number::time_or_null(moved.commit_time_us),
                "principal": self.who(moved),
                "record": moved.record,
            })
        });
        let own = detail.node.as_ref().zip(self.fields.as_ref());
        document["fields"] = own.map(|(node, fields)| with_named_hashes(&node.kind, fields)).into();
        document["edges"] = edges.collect();
        document["related"] = related.collect();
        document["related_left_out"] = json!(detail.related_left_out);
        document["run_state"] = number::text_or_null(&detail.run_state);
        if !detail.withdrawal.is_empty() {
            document["withdrawal"] = json!(detail.withdrawal);
        }
        if !self.gates.is_empty() {
            document["gates"] = self.gates.iter().map(check::result_document).collect();
        }
        if !detail.approvals.is_empty() {
            document["approvals"] = detail.approvals.iter().map(approve::document).collect();
        }
        document["aliases"] = json!(detail.aliases);
        document["promotions"] = moves.collect();
        document["promotions_left_out"] = json!(detail.moves_left_out);
        document["record"] = hex::encode(&detail.record).into();
        checkpoint::put(&mut document, detail.checkpoint.as_ref());
        document
    }
}

impl Shown {
    /// The alias history of a model.
    fn moves(&self) -> Table {
        let mut table = Table::new([
            ("ALIAS", Side::Left),
            ("FROM", Side::Left),
            ("TO", Side::Left),
            ("WHEN", Side::Left),
            ("BY", Side::Left),
        ]);
        for moved in &self.detail.moves {
            let version = |title: &str| title.rsplit('/').next().unwrap_or_default().to_owned();
            table.row([
                moved.alias.clone(),
                version(&moved.from),
                if moved.to.is_empty() { "(removed)".to_owned() } else { version(&moved.to) },
                number::time(moved.commit_time_us),
                fields::shown(&self.who(moved)),
            ]);
        }
        table
    }
}
