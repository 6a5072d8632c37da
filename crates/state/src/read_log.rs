//! Applies what commands do to the [logs of reads](crate::rows::ReadLog), besides writing rows.

use lineate_storage::kv::KvBatch;

use crate::{
    Error, Parts, Position, Result,
    command::{RemoveOldRows, Reply},
};

/// Gives the governed projects their logs. Follows each command that can govern one.
pub(crate) fn follow_governed(parts: &mut impl Parts, batch: &mut KvBatch) {
    let governed = parts.meta().governed().clone();
    parts.rows().keep_reads(&governed, batch);
}

/// Removes the old rows of a log. That has no record: the records of access say how long they are kept.
///
/// # Errors
/// The log keeps some of these rows. That may have changed since the command was made.
pub(crate) fn remove_old_rows(
    parts: &mut impl Parts,
    at: Position,
    old: RemoveOldRows,
    batch: &mut KvBatch,
) -> Result<Reply> {
    parts.rows().check_old_rows(&old)?;
    let now = parts.meta().clock_corrections().time_of(at.commit_time);
    let kept_for = parts.rows().reads_kept_for(old.history);
    if kept_for.is_none_or(|kept_for| old.before > now.saturating_sub(kept_for)) {
        return Err(Error::Conflict(format!(
            "the reads before {} cannot be removed: their project keeps them",
            old.before
        )));
    }
    parts.rows().remove_old_rows(at, old, batch);
    Ok(Reply::Done)
}
