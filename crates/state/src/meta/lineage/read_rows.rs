//! The loads and seals whose rows a run has read, such as a query. It names them as a training set does: in collections if there are many.

use std::collections::BTreeSet;

use lineate_storage::kv::KvBatch;
use lineate_types::{Hash, TimestampUs, ViewId};

use super::inputs::Inputs;
use crate::{Error, Position, Result, command::Reply, level::Level, meta::Meta};

impl Meta {
    /// The records that stand for the rows of a view up to a commit time, which must be sealed. `None` if they include collections that
    /// [`Command::CollectRows`](crate::command::Command::CollectRows) has yet to record.
    ///
    /// # Errors
    /// There is no such view.
    pub fn records_of_read_rows(&self, view: ViewId, up_to: TimestampUs) -> Result<Option<BTreeSet<Hash>>> {
        let Inputs { listed, .. } = self.inputs_of_view(view, up_to)?;
        // A collection is recorded after its members.
        Ok(Some(listed).filter(|listed| listed.iter().all(|id| self.ledger.entry(id).is_some())))
    }

    pub(crate) fn collect_rows(
        &mut self,
        at: Position,
        view: ViewId,
        up_to: TimestampUs,
        batch: &mut KvBatch,
    ) -> Result<Reply> {
        self.check_level(Level::WITHDRAWALS, "collecting loads")?;
        for collection in &self.inputs_of_view(view, up_to)?.collections {
            self.ledger.append(collection, at.commit_time, batch)?;
        }
        Ok(Reply::Done)
    }

    fn inputs_of_view(&self, view: ViewId, up_to: TimestampUs) -> Result<Inputs> {
        let view = self.catalog.view_by_id(view).ok_or_else(|| Error::no_view(view))?;
        self.inputs_at(&view.project, &[view.recorded_history()].into(), up_to)
    }
}
