//! Applies the steps that erase the rows of entity keys.

use lineate_storage::kv::KvBatch;
use lineate_types::Hash;

use crate::{
    Parts, Position, Result,
    command::{Reply, RowErasureStep},
    rows::{RowErasure, no_erasure},
};

pub(crate) fn erase_rows(
    parts: &mut impl Parts,
    at: Position,
    agent: Hash,
    step: RowErasureStep,
    batch: &mut KvBatch,
) -> Result<Reply> {
    match step {
        RowErasureStep::Begin { keys, order } => {
            let now = parts.meta().clock_corrections().time_of(at.commit_time);
            let keys = keys.into_iter().map(|(tag, until)| (tag, until.unwrap_or(now))).collect();
            let began = at.commit_time;
            let erasure = RowErasure { keys, began, agent, order, rows_gone: None, is_done: false };
            let erasure = parts.rows().begin_erasure(erasure, batch)?;
            return Ok(Reply::RowErasureBegun { erasure });
        }
        RowErasureStep::History(step) => {
            let erasure = parts.rows().check_history_erasure(&step)?;
            // The record comes first, as for a removal of old rows.
            parts.meta().erase_from_history(at, &erasure, &step, batch)?;
            parts.rows().erase(at, step, batch);
        }
        RowErasureStep::HistoriesDone { erasure } => {
            let now = Some(at.commit_time);
            let note = |erasure: &mut RowErasure| erasure.rows_gone = erasure.rows_gone.or(now);
            parts.rows().change_erasure(erasure, note, batch);
        }
        RowErasureStep::Dataset(step) => {
            let erasure = parts.rows().erasures().get(step.erasure).cloned();
            let erasure = erasure.ok_or_else(|| no_erasure(step.erasure))?;
            parts.meta().erase_from_dataset(at, &erasure, step, batch)?;
        }
        RowErasureStep::Rehash(remaining) => parts.meta().rehash(at, agent, &remaining, batch)?,
        RowErasureStep::Finish { erasure } => {
            let known = parts.rows().erasures().get(erasure).cloned();
            if known.is_some_and(|erasure| !erasure.is_done) {
                parts.rows().change_erasure(erasure, |erasure| erasure.is_done = true, batch);
                parts.meta().end_row_erasure(at, batch);
            }
        }
    }
    Ok(Reply::Done)
}
