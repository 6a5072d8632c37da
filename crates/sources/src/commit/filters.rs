//! Applies `where` and `deleted` to the rows of a table, and counts what the conditions have skipped and seen.

use lineate_node::{
    Result,
    api::Messages,
    sources::{
        filters::{KEPT_NULL, value_hashes},
        seen_fields::fingerprint,
    },
};
use lineate_state::catalog::sources::FieldCondition;

use super::SourceWriter;
use crate::messages::FilterCounts;

impl SourceWriter<'_> {
    /// The rows of a table that meet `where`, with `__deleted` in those that meet `deleted`.
    pub(super) fn select_rows(&self, messages: Messages) -> Result<Messages> {
        if self.stored.source.filter.is_none() && self.stored.source.deleted.is_none() {
            return Ok(messages);
        }
        let (selected, counts) = self.targets.converter.select_rows(messages)?;
        self.count_filtered(&counts);
        Ok(selected)
    }

    /// The next step stores which paths have come. The number of skipped messages is not stored, so each task counts anew.
    pub(super) fn count_filtered(&self, counts: &FilterCounts) {
        let source = &self.stored.source;
        let tracks_values =
            source.filter.is_some() || source.deleted.is_some() || counts.keeps_nulls.is_some();
        if !tracks_values && !counts.has_unexamined_nulls {
            return;
        }
        let key = (self.stored.project.clone(), source.view.clone());
        let mut observations = self.node.observations().lock();
        let Some(observation) = observations.get_mut(&key) else { return };
        observation.skipped += counts.skipped;
        observation.has_unexamined_nulls |= counts.has_unexamined_nulls;
        if !tracks_values || !counts.has_compared {
            return;
        }
        let mut seen = match observation.fields.take() {
            Some((start, seen)) if start == self.stored.start => seen,
            _ => self.stored.fields.clone().unwrap_or_default(),
        };
        // What the source no longer compares is forgotten.
        let earlier = std::mem::take(&mut seen.compared);
        let of_nulls = fingerprint(KEPT_NULL);
        if let Some(has_come) = earlier.get(&of_nulls).copied().max(counts.keeps_nulls) {
            seen.compared.insert(of_nulls, has_come);
        }
        for FieldCondition { path, .. } in source.filter.iter().chain(&source.deleted).flatten() {
            let hash = fingerprint(path);
            seen.compared
                .insert(hash, counts.found_paths.contains(path) || earlier.get(&hash) == Some(&true));
        }
        for (position, condition) in source.filter.iter().chain(&source.deleted).flatten().enumerate() {
            for (at, hash) in value_hashes(condition).into_iter().enumerate() {
                let has_come =
                    counts.found_values.contains(&(position, at)) || earlier.get(&hash) == Some(&true);
                seen.compared.insert(hash, has_come);
            }
        }
        observation.fields = Some((self.stored.start, seen));
    }
}
