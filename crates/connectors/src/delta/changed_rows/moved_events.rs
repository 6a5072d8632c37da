//! Tells events that a version has moved from those that it has dropped, for a source that keeps the dropped ones.

use std::collections::{HashMap, HashSet};

use arrow::array::RecordBatch;
use lineate_sources::reader::Failure;

use super::{ChangedRows, RowIdentity, RowSender, Side};

impl ChangedRows<'_> {
    /// Whether the version removes an event, and adds its id with other keys or another time. `ids` are the columns of the id.
    pub(in crate::delta) fn moves_events(
        &self,
        ids: &[String],
        sender: &mut RowSender<'_>,
    ) -> Result<bool, Failure> {
        let Some(identity_pass) = self.passes(1).pop() else { return Ok(false) };
        let by_id = ChangedRows { keys: ids, ..*self };
        for pass in by_id.passes(2 * self.count(Side::Old, sender)?) {
            let ids_and_identities = |batch: &RecordBatch| -> Result<Vec<[RowIdentity; 2]>, Failure> {
                let identities = identity_pass.rows_where(batch, |_| true)?;
                let mut rows = pass.rows_where(batch, |_| true)?;
                self.retain_identified(batch, &mut rows);
                Ok(rows.into_iter().map(|(row, id)| [id, identities[row].1]).collect())
            };

            // Collect the old events. If several share an id, a new row with an old id is no sign of a move.
            let mut removed: HashMap<RowIdentity, RowIdentity> = HashMap::new();
            let mut shares_ids = false;
            self.version.read_side(Side::Old, self.keys, &mut |batch| {
                for [id, identity] in ids_and_identities(&batch)? {
                    shares_ids |= removed.insert(id, identity).is_some_and(|other| other != identity);
                }
                sender.alive()
            })?;
            if shares_ids {
                return Ok(false);
            }

            // Find the ids that come back only in another place.
            let mut elsewhere: HashSet<RowIdentity> = HashSet::new();
            self.version.read_side(Side::New, self.keys, &mut |batch| {
                for [id, identity] in ids_and_identities(&batch)? {
                    if removed.get(&id) == Some(&identity) {
                        removed.remove(&id);
                    } else if removed.contains_key(&id) {
                        elsewhere.insert(id);
                    }
                }
                sender.alive()
            })?;
            if elsewhere.iter().any(|id| removed.contains_key(id)) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
