//! Skips the changes that Debezium sends again after a crash (`docs/design/sources.md#the-order-of-debezium`).

use lineate_node::{
    Result,
    sources::findings::{LastingDoubt, LogMark, PositionFindings},
};
use lineate_state::{catalog::sources::Changes, command::SourceStep};

use super::SourceWriter;
use crate::messages::{ChangeKind, Converted};

/// The most marks of a source. Without its mark, a change that is sent again counts like a new one.
const MOST_MARKS: usize = 256;

impl SourceWriter<'_> {
    /// Takes repeated changes out of a batch, and adds the marks behind that batch to its step.
    pub(super) fn skip_repeated_changes(
        &self,
        batch: &mut Converted,
        mut step: SourceStep,
    ) -> Result<SourceStep> {
        if self.stored.source.changes != Some(Changes::Debezium) {
            return Ok(step);
        }
        let Some(position) = &mut step.position else { return Ok(step) };
        let mut findings = PositionFindings::at(Some(&*position));
        findings.logs = self.findings().logs;
        findings.doubts.extend(skip_repeats(batch, &mut findings.logs)?);
        findings.store_in(position);
        Ok(step)
    }
}

/// Takes repeated changes out of a batch, and moves the marks behind it. Returns a doubt if skipped changes may have been new.
pub(super) fn skip_repeats(batch: &mut Converted, marks: &mut Vec<LogMark>) -> Result<Option<LastingDoubt>> {
    let mut has_lost_changes = false;
    let mut counting: Vec<usize> = Vec::with_capacity(batch.changes.len());
    for (row, (change, position)) in batch.changes.iter_mut().zip(&batch.positions).enumerate() {
        // Without a key, a message can go to another partition when it is sent again.
        let sent = batch.sent.envelope(*position).filter(|sent| sent.key.is_some());
        let Some((origin, (sent, (partition, offset)))) =
            change.origin.zip(sent.and_then(|sent| Some((sent, sent.offset?))))
        else {
            counting.push(row);
            continue;
        };

        // Find the mark. The least recent one makes room for a new one.
        let known = marks.iter().position(|mark| (mark.partition, mark.log) == (partition, origin.log));
        if known.is_none() {
            if marks.len() >= MOST_MARKS {
                marks.sort_by_key(|mark| mark.dated_until);
                has_lost_changes |= marks.remove(0).is_repeating;
            }
            // The messages before this one were made before it was sent.
            let dated_until = sent.time.filter(|_| offset > 0).map_or(0, |time| time.0);
            marks.push(LogMark { partition, log: origin.log, dated_until, ..LogMark::default() });
        }
        let at = known.unwrap_or(marks.len() - 1);
        let mark = &mut marks[at];

        // After a failover or a reset of the log, places go back too, but times do not.
        let made_at = change.made_at.0;
        let is_read = change.kind == ChangeKind::Read;
        let place = origin.place.filter(|_| !is_read);
        if place.is_some() && place < mark.place && made_at <= mark.changed_until {
            mark.is_repeating = true;
            continue;
        }

        // A repetition ends with the last change that has counted. Counting that one again does no harm.
        if !(is_read && origin.is_incremental) {
            has_lost_changes |= mark.is_repeating && place != mark.place;
            mark.is_repeating = false;
            mark.place = place;
            mark.changed_until = if place.is_some() { mark.changed_until.max(made_at) } else { 0 };
        }
        change.may_be_backdated = origin.has_connector && made_at < mark.dated_until;
        mark.dated_until = mark.dated_until.max(made_at);
        counting.push(row);
    }
    batch.take_rows(&counting)?;
    Ok(has_lost_changes.then_some(LastingDoubt::SkippedChanges))
}
