//! Records that rows were removed because of their age.

use lineate_ledger::{Record, record::Assertion};
use lineate_storage::kv::KvBatch;
use lineate_types::{Hash, Name};

use crate::{
    Error, Position, Result,
    command::{RemoveOldRows, Reply},
    meta::{Meta, ledger::ledger_state::erasable},
};

/// The predicate of an assertion that rows of a view were removed. The view itself stays.
const RETENTION: &str = "retention";

impl Meta {
    /// Records a removal of old rows about the newest version of their view.
    ///
    /// # Errors
    /// The definitions keep some of these rows. They may have changed since the command was made.
    pub(crate) fn record_old_rows(
        &mut self,
        at: Position,
        agent: Hash,
        old: &RemoveOldRows,
        batch: &mut KvBatch,
    ) -> Result<Reply> {
        let RemoveOldRows { history, before, note, .. } = old;
        let now = self.clock_corrections().time_of(at.commit_time);
        let is_allowed =
            self.catalog.kept_for(*history).is_some_and(|kept_for| *before <= now.saturating_sub(kept_for));
        // The removal from the original has a record.
        if is_allowed && self.catalog.every_copy().any(|copy| copy.history == *history) {
            return Ok(Reply::Done);
        }
        let versions = self.catalog.views().filter(|view| view.history == *history);
        let newest = versions.max_by_key(|view| view.version).filter(|_| is_allowed);
        let Some(view) = newest else {
            return Err(Error::Conflict(format!(
                "the rows before {before} of history {history} cannot be removed: its view keeps them"
            )));
        };
        let record = Record::Assertion(Assertion {
            project: view.project.clone(),
            about: self.recorded_view(view.id)?,
            predicate: Name::new(RETENTION).expect("invariant: lowercase letters are a name"),
            value: Some(erasable(*note)),
            replaces: None,
            principal: erasable(agent),
            foreign: None,
            review: None,
        });
        self.replace_row_table(at, agent, *history, old.table.as_ref(), batch)?;
        Ok(Reply::Recorded { record: self.ledger.append(&record, at.commit_time, batch)? })
    }
}
