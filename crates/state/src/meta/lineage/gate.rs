//! The evaluations that servers have computed, and the gate of promotions. The state only makes sure that no promotion goes around its gate.

use std::collections::BTreeMap;

use lineate_ledger::{
    Record,
    record::{self, Assertion, Kind},
};
use lineate_storage::kv::{KvBatch, OrderedKv};
use lineate_types::{Hash, Name, TimestampUs};
use minicbor::{Decode, Encode};

use crate::{
    Error, Position, Result,
    catalog::watches::Gate,
    codec,
    command::{Evaluate, Promote, PromoteThroughGate, Reply},
    level::Level,
    meta::{Meta, layout, ledger::ledger_state::erasable, unrecorded},
    scan::scan_kind,
};

/// An evaluation that a server has computed. It stays if its model or test set is removed, since the labels were used all the same.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct EvaluationState {
    /// Its record.
    #[n(0)]
    pub record: Hash,
    /// When it was recorded.
    #[n(1)]
    pub created: TimestampUs,
    /// Its content.
    #[n(2)]
    pub draft: Evaluate,
}

impl Meta {
    /// The evaluations that servers have computed, oldest first.
    pub fn evaluations(&self) -> &[EvaluationState] {
        &self.evaluations
    }

    pub(crate) fn evaluate(
        &mut self,
        at: Position,
        agent: Hash,
        draft: Evaluate,
        batch: &mut KvBatch,
    ) -> Result<Reply> {
        self.check_level(Level::WATCHES, "an evaluation")?;
        if draft.split.is_some() || draft.group.is_some() {
            self.check_level(Level::RANKING_FEATURES, "an evaluation of a part or of groups")?;
        }
        if draft.groups.is_some() {
            self.check_level(Level::GOVERNANCE, "an evaluation by a member of a group")?;
        }
        self.record_of_kind(&draft.model, Kind::Model, "model")?;
        [&draft.test, &draft.outputs]
            .into_iter()
            .try_for_each(|set| self.record_of_kind(set, Kind::Dataset, "dataset"))?;
        let mut metrics = BTreeMap::new();
        for (name, value) in &draft.metrics {
            let value = value.parse().map_err(|cause| Error::Invalid(format!("metric `{name}`: {cause}")))?;
            metrics.insert(name.clone(), value);
        }
        let evaluation = Record::Evaluation(record::Evaluation {
            project: self.ledger.project_of(&draft.model).ok_or_else(|| unrecorded("a model".to_owned()))?,
            model: draft.model,
            metrics,
            dataset: Some(draft.test),
            principal: erasable(agent),
            foreign: None,
        });
        let record = self.ledger.append(&evaluation, at.commit_time, batch)?;
        let state = EvaluationState { record, created: at.commit_time, draft };
        batch.put(layout::evaluation(at.commit_time), codec::encode(&state));
        self.evaluations.push(state);
        Ok(Reply::Recorded { record })
    }

    /// The records of the versions that have had an alias of a model, from the last promotion to the first.
    ///
    /// # Errors
    /// A record is damaged.
    pub fn holders(&self, project: &Name, model: &Name, alias: &Name) -> Result<Vec<Hash>> {
        let (mut holders, mut next) = (Vec::new(), self.last_promotion(project, model, alias));
        // Each promotion refers to an earlier one, so the loop ends.
        while let Some(Record::Promotion(promotion)) =
            next.map(|id| self.ledger.record(&id)).transpose()?.flatten()
        {
            holders.push(promotion.model);
            next = promotion.previous;
        }
        Ok(holders)
    }

    /// The gate that a version must pass to get an alias. There is none for a version that has had the alias.
    ///
    /// # Errors
    /// A record is damaged.
    pub fn gate_before(
        &self,
        project: &Name,
        model: &Name,
        version: u32,
        alias: &Name,
    ) -> Result<Option<&Gate>> {
        let gate = self.catalog.monitor(project, model, alias).and_then(|monitor| monitor.gate.as_ref());
        let promoted = self.model_versions(project, model).iter().find(|state| state.version == version);
        let Some((gate, promoted)) = gate.zip(promoted) else { return Ok(None) };
        Ok((!self.holders(project, model, alias)?.contains(&promoted.record)).then_some(gate))
    }

    /// Applies a promotion that has tried no gate.
    pub(crate) fn promote_without_gate(
        &mut self,
        at: Position,
        agent: Hash,
        promote: Promote,
        batch: &mut KvBatch,
    ) -> Result<Reply> {
        self.require_approval(agent, &promote)?;
        let Promote { project, model, version, alias, .. } = &promote;
        if self.gate_before(project, model, *version, alias)?.is_some() {
            return Err(Error::Conflict(format!(
                "{model}@{alias} has a gate, which v{version} has not passed; promote it again"
            )));
        }
        self.promote(at, agent, promote, batch)
    }

    /// Applies a promotion, and records the report of its gate as an assertion about the version.
    pub(crate) fn promote_through_gate(
        &mut self,
        at: Position,
        agent: Hash,
        command: PromoteThroughGate,
        batch: &mut KvBatch,
    ) -> Result<Reply> {
        self.check_level(Level::WATCHES, "a gate")?;
        let PromoteThroughGate { promote, gate, current, report } = command;
        let Promote { project, model, version, alias, .. } = promote.clone();
        if self.gate_before(&project, &model, version, &alias)? != Some(&gate)
            || self.holders(&project, &model, &alias)?.first() != current.as_ref()
        {
            return Err(Error::Conflict(format!(
                "{model}@{alias} or its gate changed while v{version} was tried; promote it again"
            )));
        }
        self.require_approval(agent, &promote)?;
        let reply = self.promote(at, agent, promote, batch)?;
        if let Reply::Promoted { record: about, .. } = reply {
            let predicate = Name::new(Assertion::GATE).expect("invariant: lowercase letters are a name");
            let assertion = Assertion {
                project,
                about,
                predicate,
                value: Some(erasable(report)),
                replaces: None,
                principal: erasable(agent),
                foreign: None,
                review: None,
            };
            self.ledger.append(&Record::Assertion(assertion), at.commit_time, batch)?;
        }
        Ok(reply)
    }

    pub(in crate::meta) fn restore_evaluations(&mut self, kv: &dyn OrderedKv, tree: &str) -> Result<()> {
        scan_kind(kv, tree, layout::EVALUATION, |_, value| {
            self.evaluations.push(codec::decode("evaluation", value)?);
            Ok(())
        })
    }
}
