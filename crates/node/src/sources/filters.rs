//! Says how many messages `where` has skipped, and notices what never comes: the fields and values of conditions, and the nulls of Kafka Connect.

use lineate_state::{
    catalog::sources::{FieldCondition, Source},
    command::SeenFields,
};
use lineate_types::{Action, Phrase, phrase};

use crate::work::seen_fields::fingerprint;

/// Stands in [`SeenFields::compared`] for a null in any optional column with a default.
pub const KEPT_NULL: &str = "=null";
/// The notice about JSON whose schema is in a registry.
pub(super) const UNEXAMINED_NULLS: &str = "the schemas of JSON are not read from the registry, so the check cannot tell whether Kafka \
                                           Connect sends defaults in place of nulls; make sure that `replace.null.with.default` is \
                                           `false` in its converter";

/// Says so if a field that messages should have has never come, or no message has met a condition. `stored` has what was accepted.
pub(super) fn doubt(
    seen: Option<&SeenFields>,
    stored: Option<&SeenFields>,
    source: &Source,
) -> Option<Phrase> {
    if is_missed(seen?, stored, fingerprint(KEPT_NULL)) {
        return Some(phrase!(
            "Kafka Connect may have sent the default of an optional column in place of a null; set `replace.null.with.default` to \
             `false` in its converter and transforms (for Avro, `ignore.default.for.nullables` to `true`), and take a new snapshot; if \
             that is done, or such columns have no nulls, run {accept} once while the source is running";
            accept = Action::accept_gap(&source.view)
        ));
    }
    if let Some((text, _)) = absent_fields(seen, source).into_iter().find(|(_, is_optional)| !is_optional) {
        return Some(text.into());
    }
    let FieldCondition { path, values, .. } = unmet_condition(seen?, stored, source)?;
    Some(phrase!(
        "all messages were skipped, since none has had {} in `{path}`; correct `where` and replay the source; if that value is only \
         rare, wait for it, or run {accept} while the source is running",
        values.join(" or ");
        accept = Action::accept_gap(&source.view)
    ))
}

/// Whether the doubt of a source is about a field that has never come. That cannot be accepted, and hides the doubts that can.
pub fn shows_absent_field(seen: &SeenFields, stored: &SeenFields, source: &Source) -> bool {
    !is_missed(seen, Some(stored), fingerprint(KEPT_NULL))
        && absent_fields(Some(seen), source).iter().any(|(_, is_optional)| !is_optional)
}

/// Ends the doubt about nulls, or else about the first condition that no message has met, and returns what was accepted.
pub fn accept_unmet(seen: &SeenFields, stored: &mut SeenFields, source: &Source) -> Option<String> {
    if is_missed(seen, Some(&*stored), fingerprint(KEPT_NULL)) {
        stored.optional.insert(fingerprint(KEPT_NULL));
        return Some("the defaults of optional columns do not stand for nulls".to_owned());
    }
    let condition = unmet_condition(seen, Some(&*stored), source)?;
    stored.optional.extend(value_hashes(condition));
    Some(format!("no message has met the condition on `{}`", condition.path))
}

fn unmet_condition<'s>(
    seen: &SeenFields,
    stored: Option<&SeenFields>,
    source: &'s Source,
) -> Option<&'s FieldCondition> {
    source.filter.iter().flatten().find(|condition| {
        !condition.is_negated && value_hashes(condition).into_iter().all(|hash| is_missed(seen, stored, hash))
    })
}

/// Whether a value has never come, and no operator has accepted that.
fn is_missed(seen: &SeenFields, stored: Option<&SeenFields>, hash: u64) -> bool {
    seen.compared.get(&hash) == Some(&false) && stored.is_none_or(|stored| !stored.optional.contains(&hash))
}

/// The keys in [`SeenFields::compared`] of the values of a condition.
pub fn value_hashes(FieldCondition { path, values, .. }: &FieldCondition) -> Vec<u64> {
    values.iter().map(|value| fingerprint(&format!("{path}={value}"))).collect()
}

/// A line for each condition with values that no message has had. Null cannot be misspelt.
fn absent_values(seen: Option<&SeenFields>, source: &Source) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for condition in source.filter.iter().chain(&source.deleted).flatten() {
        let hashed = condition.values.iter().zip(value_hashes(condition));
        let absent: Vec<&str> = hashed
            .filter(|(_, hash)| seen.is_some_and(|seen| seen.compared.get(hash) == Some(&false)))
            .map(|(value, _)| value.as_str())
            .filter(|value| *value != "null")
            .collect();
        let line = format!("no message has had {} in `{}`", absent.join(" or "), condition.path);
        if !absent.is_empty() && !lines.contains(&line) {
            lines.push(line);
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

/// Whether [`notices`] names a field or a value that has never come.
pub(super) fn has_unmet_condition(seen: Option<&SeenFields>, source: &Source) -> bool {
    absent_fields(seen, source).iter().any(|(_, is_optional)| *is_optional)
        || !absent_values(seen, source).is_empty()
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
