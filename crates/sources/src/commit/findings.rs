//! Keeps lasting doubts in the position of a source, and ends them when an operator accepts them.

use std::collections::BTreeSet;

use lineate_node::{
    Result,
    sources::findings::{LastingDoubt, PositionFindings},
};
use lineate_state::{catalog::sources::Origin, command::SourceStep};
use lineate_types::{Principal, TimestampUs};
use serde_json::{Map, Value};

use super::SourceWriter;

impl SourceWriter<'_> {
    /// Those at the committed position.
    pub(super) fn findings(&self) -> PositionFindings {
        self.stored_position().and_then(|state| serde_json::from_str(&state).ok()).unwrap_or_default()
    }

    /// Adds new doubts to the step of a topic, and the stored ones, which its reader only learns when it starts.
    pub(super) fn with_topic_doubts(
        &self,
        mut step: SourceStep,
        mut doubts: BTreeSet<LastingDoubt>,
    ) -> SourceStep {
        if !matches!(self.stored.source.origin, Origin::Topic { .. }) {
            return step;
        }
        if step.position.is_none() && !doubts.is_empty() {
            let meta = self.node.meta().read();
            step.position = meta
                .source(&self.stored.project, &self.stored.source.view)
                .and_then(|stored| stored.position.clone());
        }
        doubts.extend(self.findings().doubts);
        if let Some(position) = &mut step.position
            && !doubts.is_empty()
        {
            let mut findings = PositionFindings::at(Some(&*position));
            findings.doubts.extend(doubts);
            findings.store_in(position);
        }
        step
    }

    /// Whether a comparison at this time would delete a row that has taken the place of a later one, because its own `ttl` has ended.
    pub(crate) fn has_expired_rows(&self, at: TimestampUs) -> bool {
        self.findings().restored_until.is_some_and(|until| until < at.0)
    }

    /// Ends the wait for a fill, the first lasting doubt, or else those about fields, and records that. Returns what was accepted.
    ///
    /// # Errors
    /// It is outdated, or this node does not lead.
    pub(crate) async fn accept_doubt(self, principal: &Principal) -> Result<Option<String>> {
        let mut findings = PositionFindings::at(self.stored.position.as_ref());
        let is_unfilled = self.check_filled().is_err();
        let accepted = if is_unfilled {
            findings.unfilled = Some(self.targets.newest.history.0);
            Some("the newest version starts without the rows of earlier ones")
        } else {
            findings.pop_doubt().map(|doubt| doubt.finding(&self.stored.source.origin))
        };
        let Some((accepted, mut position)) = accepted.zip(self.stored.position.clone()) else {
            return self.accept_absent_fields(principal).await;
        };
        findings.store_in(&mut position);
        // Without the time of its last comparison, a Delta mirror reads its whole table.
        if is_unfilled
            && matches!(self.stored.source.origin, Origin::Delta { .. })
            && let Ok(mut fields) = serde_json::from_str::<Map<String, Value>>(&position.state)
        {
            fields.retain(|name, _| name != "compared");
            position.state = Value::Object(fields).to_string();
        }
        let step = SourceStep {
            expected: Some(self.stored.number),
            position: Some(position),
            ..SourceStep::default()
        };
        let source = (&self.stored.project, &self.stored.source.view);
        self.node.sources().step(principal, source, step, Some(accepted)).await?;
        Ok(Some(accepted.to_owned()))
    }
}
