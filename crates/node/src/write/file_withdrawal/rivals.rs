//! Finds the rows whose order against those that stay would change, because these get a new commit time. Blocks.

use lineate_replica::{Replica, read::TiedRows};
use lineate_segment::segment::SegmentInfo;
use lineate_state::catalog::watches::holds_rows_of;
use lineate_types::{TimestampUs, ViewDefinition, WithdrawnSpan};

use super::{files::refusal, remainder::Remainder};
use crate::Result;

/// Compares the rows that stay in one history with those of the same or another one.
pub(super) struct RivalSearch {
    copies: Vec<SegmentInfo>,
    searched: ViewDefinition,
    by_created_time: bool,
}

impl RivalSearch {
    /// `family` has a version for each history of the view and of its held rows.
    pub(super) fn all_for(remainder: &Remainder, family: &[ViewDefinition]) -> Vec<Self> {
        let search = |searched: &ViewDefinition| {
            // A release compares held rows with those of all histories.
            let is_held = holds_rows_of(&remainder.view).or(holds_rows_of(searched)).is_some();
            (is_held || searched.history == remainder.view.history).then(|| Self {
                copies: remainder.written.segments.clone(),
                searched: searched.clone(),
                // If readers date corrections, one would pass for the first version, and reach earlier labels.
                by_created_time: !is_held && (searched.known_after().is_none() || searched.can_be_live()),
            })
        };
        family.iter().filter_map(search).collect()
    }

    /// Refuses if rivals were committed within some time, and names the first commit with one.
    pub(super) fn check(&self, replica: &Replica, after: TimestampUs, up_to: TimestampUs) -> Result<()> {
        if self.count(replica, after, up_to)? == 0 {
            return Ok(());
        }
        let (mut clear, mut first) = (after, up_to);
        while first.0 - clear.0 > 1 {
            let middle = TimestampUs(clear.0 + (first.0 - clear.0) / 2);
            if self.count(replica, clear, middle)? == 0 {
                clear = middle;
            } else {
                first = middle;
            }
        }
        let meta = replica.meta();
        let write = match meta.loads_between(self.searched.history, first, first).next() {
            Some((id, _)) => format!("load:l{}", id.0),
            None => format!("the push at {}", meta.clock_corrections().time_of(first)),
        };
        Err(refusal(&format!(
            "{write} into {} has rows with the keys and times of rows in the other files, and their order would be lost; withdraw \
             that first and write it again afterwards, or correct the rows of the file with a further load",
            self.searched
        )))
    }

    /// Counts the rivals that were committed within some time, and are not withdrawn.
    pub(super) fn count(&self, replica: &Replica, after: TimestampUs, up_to: TimestampUs) -> Result<u64> {
        if after >= up_to || self.copies.is_empty() {
            return Ok(0);
        }
        let withdrawn = replica.meta().withdrawn(self.searched.history);
        let mut count = 0;
        for span in
            withdrawn.rest_of(WithdrawnSpan { first: TimestampUs(after.0 + 1), last: up_to, at: up_to })
        {
            let written = TiedRows {
                view: &self.searched,
                after: TimestampUs(span.first.0 - 1),
                up_to: span.last,
                by_created_time: self.by_created_time,
            };
            count += written.with_pending(replica, &self.copies)?;
        }
        Ok(count)
    }
}
