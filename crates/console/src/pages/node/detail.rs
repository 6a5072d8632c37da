//! What the ledger has about a node: its record, its approvals, and the texts that these commit to.

use lineate_ledger::{Commitment, Record, graph, record::Assertion, render};
use lineate_proto::v1::{self, NodeDetail, sealed_text::State};
use lineate_service::{
    App,
    lineage::{links::new_approval_key, show},
};
use lineate_types::TimestampUs;
use serde_json::Value;

use crate::{
    failure::Result,
    html::{Block, Cell, Form, Notice, Section, Table, Tone},
};

/// A node with its related records.
pub(super) struct Detail {
    pub(super) shown: NodeDetail,
    pub(super) related: Vec<(v1::Node, Record)>,
    id: String,
    /// Whether the caller has the role `audit` in its project.
    audits: bool,
}

impl Detail {
    /// Reads from disk, so it must run on a blocking thread.
    pub(super) fn of(app: &App, node: &graph::Node) -> Result<Self> {
        let id = node.id.to_string();
        let shown = show::node(app, &id)?;
        let related = shown
            .related
            .iter()
            .filter_map(|one| Some((one.node.clone()?, Record::decode(&one.record).ok()?)));
        let audits = node.project.as_ref().is_some_and(|project| app.audits(project));
        Ok(Self { related: related.collect(), shown, id, audits })
    }

    pub(super) fn removed(&self) -> Option<TimestampUs> {
        self.shown.removed_at_us.map(TimestampUs)
    }

    /// The text behind a commitment, or why there is none.
    pub(super) fn text(&self, commitment: &str) -> Value {
        let text = self.shown.texts.iter().find(|text| text.commitment == commitment);
        match text.map(|text| (text.state(), &text.text)) {
            Some((State::Kept, text)) => render::sealed_text(text),
            Some((State::Erased, _)) => "(erased)".into(),
            Some((State::Damaged, _)) => "(damaged)".into(),
            _ => "(not shown)".into(),
        }
    }

    pub(super) fn words(&self, commitment: Commitment) -> String {
        self.words_of(&commitment.to_string())
    }

    pub(super) fn words_of(&self, commitment: &str) -> String {
        match self.text(commitment) {
            Value::String(text) => text,
            other => other.to_string(),
        }
    }

    /// The caller who made a related record, which is given by its id.
    pub(super) fn principal_of(&self, id: &str) -> String {
        let principal =
            self.related.iter().find(|(node, _)| node.id == id).and_then(|(_, record)| record.principal());
        principal.map_or_else(|| "(not shown)".to_owned(), |principal| self.words(principal))
    }

    /// Says that it was withdrawn, or made from withdrawn rows.
    pub(super) fn withdrawal(&self) -> Option<Notice> {
        let mark = &self.shown.withdrawal;
        (!mark.is_empty()).then(|| Notice::bad(format!("This was {mark}.")))
    }

    /// The approvals, and a form for one more if the caller may write or audit.
    pub(super) fn approvals(&self, may_write: bool) -> Section {
        let rows = self.related.iter().filter_map(|(node, record)| match record {
            Record::Assertion(Assertion { predicate, principal, value, about, .. })
                if predicate.as_str() == Assertion::APPROVAL && about.to_string() == self.id =>
            {
                let note = value.map(|note| self.words(note)).unwrap_or_default();
                let approval = self.shown.approvals.iter().find(|approval| approval.record == node.id);
                Some(vec![
                    Cell::from(self.words(*principal)).and(approval.map(remarks)).below(&note),
                    Cell::time(TimestampUs(node.commit_time_us)),
                ])
            }
            _ => None,
        });
        let form = Form::post("approve", "Approve")
            .hidden("name", &self.id)
            .hidden("key", &new_approval_key())
            .line("note", "Note", "", "what you checked");
        let form = match self.shown.node.as_ref().is_some_and(|node| node.kind == "model") {
            true => form.line("for", "For alias", "", "if a gate asks"),
            false => form,
        };
        let table =
            Table::new(&["By", "When"]).or("none yet; an approval stays in the ledger for good").at_most(50);
        Section::new("Approvals", table.rows(rows)).and_all((may_write || self.audits).then(|| form.into()))
    }

    /// The form that verifies the node.
    pub(super) fn verification(&self, what: &str) -> Section {
        Section::new("Proofs", Block::quiet(what))
            .and(Form::post("verify", "Verify").hidden("name", &self.id))
    }
}

/// Whether an author gave an approval, which alias it is for, and the approvers of its gate that it matched.
fn remarks(approval: &v1::RecordedApproval) -> Cell {
    let purpose = match (approval.alias.as_str(), approval.approvers.join(", ")) {
        ("", _) => None,
        (alias, names) if names.is_empty() => Some(format!("for {alias}")),
        (alias, names) => Some(format!("for {alias}, as approver {names}")),
    };
    Cell::from(approval.self_approved.then(|| Cell::badge("self-approved", Tone::Warning)))
        .and(purpose.as_deref().map(Cell::quiet))
}

/// Whether the caller may write in the project of a node, and so approve and promote it.
pub(super) fn may_write(app: &App, node: &graph::Node) -> bool {
    app.for_writing().is_ok_and(|writer| node.project.as_ref().is_some_and(|project| writer.may_use(project)))
}
