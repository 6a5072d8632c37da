//! Approvals for an alias, and the rule of four eyes (`docs/models/gates.md`). Since level 12.
//!
//! People and groups are their agents here. No message has a name, because sessions keep the replies of commands.

use std::collections::BTreeSet;

use lineate_ledger::{
    Commitment, Entry, Record,
    graph::{At, Direction},
    record::{Assertion, Kind, Review, Role},
};
use lineate_storage::kv::KvBatch;
use lineate_types::{Hash, Name, VersionedName};

use super::{gate::EvaluationState, trained::ModelState};
use crate::{
    Error, Position, Result,
    catalog::watches::ApprovalCheck,
    command::{ApproveFor, Promote, Reply},
    level::Level,
    meta::{Meta, ledger::ledger_state::erasable},
};

impl Meta {
    /// The agents that made a record. For a model version, also those that wrote to its run before it was registered: the start of a run
    /// can be one of its events.
    pub fn authors(&self, record: &Hash) -> BTreeSet<Hash> {
        let is_model = self.ledger.entry(record).is_some_and(|entry| entry.kind == Kind::Model);
        let mut inputs = self.ledger.graph().edges(*record, Direction::Up, At::Newest);
        let last = inputs.find(|edge| is_model && edge.role == Role::WasGeneratedBy).map(|edge| edge.target);
        let of_run = last.into_iter().flat_map(|last| self.back_from(last));
        of_run.chain([*record]).flat_map(|id| self.agents_of(id)).collect()
    }

    /// Says whether a version has the approval that it needs to get an alias. Without a `promoter`, it is assumed not to be the approver.
    ///
    /// # Errors
    /// A record is damaged.
    pub fn check_approval(
        &self,
        model: &ModelState,
        alias: &Name,
        promoter: Option<Hash>,
    ) -> Result<ApprovalCheck> {
        let (project, name) = (&model.draft.project, &model.draft.name);
        let approvers = self.catalog.approvers(project, name, alias);
        if approvers.is_empty() || self.holders(project, name, alias)?.contains(&model.record) {
            return Ok(ApprovalCheck::NotNeeded);
        }
        // The graph knows the agents of a record, so the assertions of other callers are not read.
        let assertions = self.ledger.graph().assertions_about(&model.record);
        let candidates: Vec<Entry> = assertions
            .filter(|entry| self.agents_of(entry.record).any(|agent| approvers.contains(&agent)))
            .collect();
        let mut newest_objection = None;
        for entry in candidates.iter().rev() {
            let Record::Assertion(approval) = self.ledger.record_of(entry)? else { continue };
            if approval.approved_alias() != Some(alias) {
                continue;
            }
            let objection = match promoter == Some(approval.principal.0) {
                true => Some("its approver cannot also promote the version"),
                false => self.objection_to(entry, &approval, approvers)?,
            };
            let Some(objection) = objection else { return Ok(ApprovalCheck::Given(entry.record)) };
            newest_objection = newest_objection.or(Some((entry.record, objection)));
        }
        let needed = format!("it needs an approval for `{alias}` by an approver of the gate");
        Ok(ApprovalCheck::Missing(match newest_objection {
            Some((record, objection)) => {
                format!("{needed}, and {record} does not count, because {objection}")
            }
            None => needed,
        }))
    }

    /// Why an approval does not count for a gate with these approvers, whichever caller promotes. `None` if it does.
    ///
    /// # Errors
    /// A record is damaged.
    pub fn objection_to(
        &self,
        entry: &Entry,
        approval: &Assertion,
        approvers: &[Hash],
    ) -> Result<Option<&'static str>> {
        let mut matched = approval.review.iter().flat_map(|review| &review.approvers);
        if !matched.any(|name| approvers.contains(&name.0)) {
            return Ok(Some("it did not match an approver of the gate"));
        }
        if self.is_linked_since(&approval.about, entry.seq)? {
            return Ok(Some("a link has added to the lineage of the version since"));
        }
        self.dependence(approval.principal.0, &approval.about)
    }

    /// Whether an evaluation counts when a gate with these approvers judges the version with the record `candidate`.
    ///
    /// # Errors
    /// A record is damaged.
    pub fn is_independent_evaluation(
        &self,
        evaluation: &EvaluationState,
        candidate: &Hash,
        approvers: &[Hash],
    ) -> Result<bool> {
        let Some(agent) = self.agents_of(evaluation.record).next() else { return Ok(false) };
        let mut names = evaluation.draft.groups.iter().flatten().chain([&agent]);
        Ok(names.any(|name| approvers.contains(name)) && self.dependence(agent, candidate)?.is_none())
    }

    /// Records an approval for an alias, with the approvers of its gate that the agent is or belongs to.
    pub(crate) fn approve_for(
        &mut self,
        at: Position,
        agent: Hash,
        command: ApproveFor,
        batch: &mut KvBatch,
    ) -> Result<Reply> {
        self.check_level(Level::GOVERNANCE, "an approval for an alias")?;
        let ApproveFor { model, alias, note, groups } = command;
        if VersionedName::is_version(alias.as_str()) {
            return Err(Error::Invalid(format!(
                "`{alias}` looks like a version; name an alias such as `production`"
            )));
        }
        let Some(ModelState { draft, .. }) = self.models().find(|state| state.record == model) else {
            return Err(Error::Invalid(
                "only a model version that was not removed can be approved for an alias".into(),
            ));
        };
        let listed = self.catalog.approvers(&draft.project, &draft.name, &alias).iter().copied();
        let approvers = listed.filter(|name| *name == agent || groups.contains(name)).map(erasable).collect();
        let record = Record::Assertion(Assertion {
            project: draft.project.clone(),
            about: model,
            predicate: Name::new(Assertion::APPROVAL).expect("invariant: lowercase letters are a name"),
            value: Some(erasable(note)),
            replaces: None,
            principal: erasable(agent),
            foreign: None,
            review: Some(Review { alias, approvers }),
        });
        Ok(Reply::Recorded { record: self.ledger.append(&record, at.commit_time, batch)? })
    }

    /// Refuses a promotion by an agent that lacks an approval.
    pub(super) fn require_approval(&self, agent: Hash, promote: &Promote) -> Result<()> {
        let Promote { project, model, version, alias, .. } = promote;
        let state = self.model_versions(project, model).iter().find(|state| state.version == *version);
        match state.map(|state| self.check_approval(state, alias, Some(agent))).transpose()? {
            Some(ApprovalCheck::Missing(why)) => {
                Err(Error::Conflict(format!("{model}@v{version} does not pass the gate of `{alias}`: {why}")))
            }
            _ => Ok(()),
        }
    }

    /// The agents that a record names.
    fn agents_of(&self, record: Hash) -> impl Iterator<Item = Hash> {
        let edges = self.ledger.graph().edges(record, Direction::Up, At::Newest);
        edges.filter(|edge| edge.role.is_agency()).map(|edge| edge.target)
    }

    /// Why an agent is not certain to be another principal than the authors of a version. A principal whose name is erased comes back as
    /// a new agent. So two agents only differ for certain if both had their names at one time.
    fn dependence(&self, agent: Hash, model: &Hash) -> Result<Option<&'static str>> {
        let (authors, erased) = (self.authors(model), self.ledger.erased());
        if authors.contains(&agent) {
            return Ok(Some("it is self-approved: its approver registered the version or wrote to its run"));
        }
        if erased.contains(&erasable(agent)) {
            return Ok(Some("the name of its approver was erased"));
        }
        let nameless: BTreeSet<Commitment> =
            authors.into_iter().map(erasable).filter(|author| erased.contains(author)).collect();
        if nameless.is_empty() {
            return Ok(None);
        }
        let first_seen = self.ledger.graph().node(agent).map_or(u64::MAX, |node| node.seq);
        for entry in self.ledger.entries_of(Kind::Erasure).take_while(|entry| entry.seq < first_seen) {
            if let Record::Erasure(erasure) = self.ledger.record_of(&entry)?
                && !erasure.texts.is_disjoint(&nameless)
            {
                return Ok(Some(
                    "its approver is newer than the erasure of an author's name, and may be that author",
                ));
            }
        }
        Ok(None)
    }

    /// Whether a link after an entry of the ledger says where a model version came from. Its record commits to the rest, and to its files.
    fn is_linked_since(&self, model: &Hash, seq: u64) -> Result<bool> {
        for edge in self.ledger.graph().edges(*model, Direction::Down, At::Newest) {
            let entry = self.ledger.entry(&edge.target);
            let Some(entry) = entry.filter(|entry| entry.kind == Kind::Link && entry.seq > seq) else {
                continue;
            };
            if let Record::Link(link) = self.ledger.record_of(&entry)?
                && *model == (if link.role == Role::Generated { link.to } else { link.from })
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
