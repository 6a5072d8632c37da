//! Counts the current values that a load would change: looks its keys up now, with and without its rows.

use std::ops::ControlFlow;

use arrow::{array::make_comparator, compute::SortOptions};
use lineate_segment::segment::SegmentInfo;
use lineate_types::{TimestampUs, ViewDefinition};

use super::{ComparedKeys, PendingLoad};
use crate::{Cancellation, Result, replica::Replica};

/// How a load would change what lookups return now. A missing value counts as null.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ChangedValues {
    /// The keys in the load.
    pub keys: u64,
    /// Those of them with another value.
    pub changed_keys: u64,
    /// Those of the changed ones that have no current row yet.
    pub new_keys: u64,
    /// The keys outside the load that lose their current row.
    pub removed_keys: u64,
    /// For each feature of the view, the number of other values.
    pub of_features: Vec<u64>,
}

/// Compares the current rows of a view with those that it would have if some segments were committed right after `up_to`. Calls
/// `on_keys` with the number of keys so far. Blocks.
///
/// # Errors
/// A segment is missing or damaged, or the work is cancelled.
pub fn changed_values(
    replica: &Replica,
    view: &ViewDefinition,
    segments: &[SegmentInfo],
    up_to: TimestampUs,
    cancellation: &Cancellation,
    on_keys: impl Fn(u64),
) -> Result<ChangedValues> {
    PendingLoad { replica, view, segments, stored_rows_stay: true, up_to, cancellation }
        .changed_values(on_keys)
}

impl PendingLoad<'_> {
    /// See [`changed_values`].
    ///
    /// # Errors
    /// Those of [`changed_values`].
    pub fn changed_values(&self, on_keys: impl Fn(u64)) -> Result<ChangedValues> {
        let mut changes =
            ChangedValues { of_features: vec![0; self.view.features.len()], ..ChangedValues::default() };
        self.look_up(self.committed_at(), !self.stored_rows_stay, |compared| {
            changes.add(compared)?;
            on_keys(changes.keys);
            Ok(ControlFlow::Continue(()))
        })?;
        Ok(changes)
    }
}

impl ChangedValues {
    fn add(&mut self, ComparedKeys { keys, are_loaded, before, after }: &ComparedKeys<'_>) -> Result<()> {
        let mut changed = vec![false; keys.len()];
        for ((old, new), count) in before.features.iter().zip(&after.features).zip(&mut self.of_features) {
            let compare = make_comparator(old, new, SortOptions::default())?;
            for (_, is_changed) in
                changed.iter_mut().enumerate().filter(|(key, _)| compare(*key, *key).is_ne())
            {
                *is_changed = true;
                *count += 1;
            }
        }
        if !are_loaded {
            self.removed_keys += before.event_times.iter().flatten().count() as u64;
            return Ok(());
        }
        for (is_changed, event_time) in changed.into_iter().zip(&before.event_times) {
            self.keys += 1;
            self.changed_keys += u64::from(is_changed);
            self.new_keys += u64::from(is_changed && event_time.is_none());
        }
        Ok(())
    }
}
