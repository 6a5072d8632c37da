//! Counts what `where` skips, and notices conditions whose fields never come. This is not stored, so each task counts anew.

use lineate_state::catalog::sources::{FieldCondition, Source};

use super::SourceWriter;
use crate::{Result, api::Messages, write::FilterCounts};

impl SourceWriter<'_> {
    /// The rows of a table that meet `where`, with `__deleted` in those that meet `deleted`.
    pub(super) fn select_rows(&self, messages: Messages) -> Result<Messages> {
        if self.stored.source.filter.is_none() && self.stored.source.deleted.is_none() {
            return Ok(messages);
        }
        let (selected, counts) = self.targets.converter.select_rows(messages)?;
        self.count_filtered(counts);
        Ok(selected)
    }

    pub(super) fn count_filtered(&self, counts: FilterCounts) {
        let key = (self.stored.project.clone(), self.stored.source.view.clone());
        if let Some(observation) = self.node.observations().lock().get_mut(&key) {
            let seen = &mut observation.filtered;
            seen.skipped += counts.skipped;
            seen.has_compared |= counts.has_compared;
            seen.found_paths.extend(counts.found_paths);
        }
    }
}

/// Says so if a field that messages should have has never come.
pub(super) fn doubt(seen: &FilterCounts, source: &Source) -> Option<String> {
    absent_fields(seen, source).into_iter().find(|(_, is_optional)| !is_optional).map(|(text, _)| text)
}

/// The number of skipped messages, and the optional fields that have never come.
pub(super) fn notices(seen: &FilterCounts, source: &Source) -> Vec<String> {
    let plural = if seen.skipped == 1 { "" } else { "s" };
    let skipped = (seen.skipped > 0).then(|| {
        format!("skipped {} message{plural} since this node began to follow the source", seen.skipped)
    });
    let optional = absent_fields(seen, source).into_iter().filter(|(_, is_optional)| *is_optional);
    skipped.into_iter().chain(optional.map(|(text, _)| text)).collect()
}

/// A line for each path that no message has had, and whether that is ordinary: producers leave out nulls and unset marks.
fn absent_fields(seen: &FilterCounts, source: &Source) -> Vec<(String, bool)> {
    let mut all = Vec::new();
    for (setting, conditions) in [("where", &source.filter), ("deleted", &source.deleted)] {
        for FieldCondition { path, values, .. } in conditions.iter().flatten() {
            if seen.has_compared && !seen.found_paths.contains(path) {
                let is_optional =
                    values.iter().any(|value| value == "null" || (setting == "deleted" && value == "true"));
                let text = format!(
                    "no message has had the field `{path}`; if it has another name, correct `{setting}` in the source"
                );
                all.push((text, is_optional));
            }
        }
    }
    all
}
