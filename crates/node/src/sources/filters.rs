//! Counts what `where` skips, and notices conditions whose fields or values never come.

use lineate_state::{
    catalog::sources::{FieldCondition, Source},
    command::SeenFields,
};

use super::SourceWriter;
use crate::{Result, api::Messages, work::seen_fields::fingerprint, write::FilterCounts};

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
        if source.filter.is_none() && source.deleted.is_none() {
            return;
        }
        let key = (self.stored.project.clone(), source.view.clone());
        let mut observations = self.node.observations().lock();
        let Some(observation) = observations.get_mut(&key) else { return };
        observation.skipped += counts.skipped;
        if !counts.has_compared {
            return;
        }
        let mut seen = match observation.fields.take() {
            Some((start, seen)) if start == self.stored.start => seen,
            _ => self.stored.fields.clone().unwrap_or_default(),
        };
        // What the source no longer compares is forgotten.
        let earlier = std::mem::take(&mut seen.compared);
        for FieldCondition { path, .. } in source.filter.iter().chain(&source.deleted).flatten() {
            let hash = fingerprint(path);
            seen.compared
                .insert(hash, counts.found_paths.contains(path) || earlier.get(&hash) == Some(&true));
        }
        for (position, condition) in source.filter.iter().flatten().enumerate() {
            for (at, hash) in value_hashes(condition).into_iter().enumerate() {
                let has_come =
                    counts.found_values.contains(&(position, at)) || earlier.get(&hash) == Some(&true);
                seen.compared.insert(hash, has_come);
            }
        }
        observation.fields = Some((self.stored.start, seen));
    }
}

/// Says so if a field that messages should have has never come, or no message has met a condition. `stored` has what was accepted.
pub(super) fn doubt(
    seen: Option<&SeenFields>,
    stored: Option<&SeenFields>,
    source: &Source,
) -> Option<String> {
    if let Some((text, _)) = absent_fields(seen, source).into_iter().find(|(_, is_optional)| !is_optional) {
        return Some(text);
    }
    let FieldCondition { path, values, .. } = unmet_condition(seen?, stored, source)?;
    Some(format!(
        "all messages were skipped, since none has had {} in `{path}`; correct `where` and replay the source; if that value is only \
         rare, wait for it, or run `lineate source resume {} --accept-gap` while the source is running",
        values.join(" or "),
        source.view
    ))
}

/// Ends the doubt about the first condition that no message has met, and returns what was accepted.
pub(super) fn accept_unmet(seen: &SeenFields, stored: &mut SeenFields, source: &Source) -> Option<String> {
    let condition = unmet_condition(seen, Some(&*stored), source)?;
    stored.optional.extend(value_hashes(condition));
    Some(format!("no message has met the condition on `{}`", condition.path))
}

fn unmet_condition<'s>(
    seen: &SeenFields,
    stored: Option<&SeenFields>,
    source: &'s Source,
) -> Option<&'s FieldCondition> {
    let is_missed = |hash: &u64| {
        seen.compared.get(hash) == Some(&false) && stored.is_none_or(|stored| !stored.optional.contains(hash))
    };
    source
        .filter
        .iter()
        .flatten()
        .find(|condition| !condition.is_negated && value_hashes(condition).iter().all(is_missed))
}

/// The keys in [`SeenFields::compared`] of the values of a condition.
fn value_hashes(FieldCondition { path, values, .. }: &FieldCondition) -> Vec<u64> {
    values.iter().map(|value| fingerprint(&format!("{path}={value}"))).collect()
}

/// A line for each condition of `where` with values that no message has had.
fn absent_values(seen: Option<&SeenFields>, source: &Source) -> Vec<String> {
    let mut lines = Vec::new();
    for condition in source.filter.iter().flatten().filter(|condition| !condition.is_negated) {
        let hashed = condition.values.iter().zip(value_hashes(condition));
        let absent: Vec<&str> = hashed
            .filter(|(_, hash)| seen.is_some_and(|seen| seen.compared.get(hash) == Some(&false)))
            .map(|(value, _)| value.as_str())
            .collect();
        if !absent.is_empty() {
            lines.push(format!("no message has had {} in `{}`", absent.join(" or "), condition.path));
        }
    }
    lines
}

/// The number of skipped messages, and the optional fields and the values that have never come.
pub(super) fn notices(count: u64, seen: Option<&SeenFields>, source: &Source) -> Vec<String> {
    let plural = if count == 1 { "" } else { "s" };
    let skipped = (count > 0)
        .then(|| format!("skipped {count} message{plural} since this node began to follow the source"));
    let optional = absent_fields(seen, source).into_iter().filter(|(_, is_optional)| *is_optional);
    skipped.into_iter().chain(optional.map(|(text, _)| text)).chain(absent_values(seen, source)).collect()
}

/// A line for each path that no message has had, and whether that is ordinary: producers leave out nulls and unset marks.
fn absent_fields(seen: Option<&SeenFields>, source: &Source) -> Vec<(String, bool)> {
    let mut all = Vec::new();
    for (setting, conditions) in [("where", &source.filter), ("deleted", &source.deleted)] {
        for FieldCondition { path, values, .. } in conditions.iter().flatten() {
            if seen.is_some_and(|seen| seen.compared.get(&fingerprint(path)) == Some(&false)) {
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
