//! Finds each feature of a source whose field never came, or stopped coming while an unknown one appeared.

use std::collections::{BTreeMap, BTreeSet};

use lineate_state::{
    catalog::sources::name_in_data,
    command::{FieldPresence, SeenFields},
};
use lineate_types::{Action, Hash, Name, Notice, NoticeCode, Phrase, ViewDefinition, limits, phrase};

/// Where counts of rows stop. So many rows in sequence make a field regular, and are too long a gap for any field.
pub const MANY_ROWS: u32 = 1_000;
/// An optional field has stopped once its gap is so many times its longest one.
const GAP_FACTOR: u32 = 10;
/// An optional field is not missed until it has come so often.
const RARE_ROWS: u32 = 10;
/// The most features that a doubt names.
const NAMED_FEATURES: usize = 8;

/// Counts a batch or a file. `unknown` and `absent` are the columns of its notices. `rows_of` returns, for a feature and its position
/// among the features, whether each row has its field.
pub fn count(
    seen: &mut SeenFields,
    view: &ViewDefinition,
    unknown: &BTreeSet<String>,
    absent: &BTreeSet<String>,
    rows_of: impl Fn(&Name, usize) -> Vec<bool>,
) {
    let unknown_before = seen.unknown.len() as u32;
    add_unknown(seen, unknown.iter());
    // What the view no longer reads is forgotten.
    let earlier = std::mem::take(&mut seen.features);
    for (position, feature) in view.features.iter().enumerate() {
        let key = key_of(view, &feature.name);
        let mut presence = earlier.get(&key).copied().unwrap_or_default();
        count_rows(
            &mut presence,
            &rows_of(&feature.name, position),
            unknown_before,
            seen.unknown.len() as u32,
        );
        presence.has_other_fields = absent.contains(&format!("{}.*", feature.name));
        seen.features.insert(key, presence);
    }
}

/// Notes fields that are left out.
pub fn add_unknown<'a>(seen: &mut SeenFields, fields: impl Iterator<Item = &'a String>) {
    for field in fields.filter(|field| !field.is_empty()) {
        if seen.unknown.len() < limits::NOTICES {
            seen.unknown.insert(fingerprint(field) as u16);
        }
    }
}

/// Counts files by the notices of their reading, in the order of `names`.
pub fn count_files<'a>(
    seen: &mut SeenFields,
    view: &ViewDefinition,
    names: impl Iterator<Item = &'a str>,
    notices: &[Notice],
) {
    let mut by_file: BTreeMap<&str, Vec<&Notice>> = BTreeMap::new();
    for notice in notices {
        by_file.entry(notice.file.as_str()).or_default().push(notice);
    }
    for name in names {
        let of_file = by_file.remove(name).unwrap_or_default();
        if of_file.iter().any(|notice| notice.code == NoticeCode::NoRows) {
            continue;
        }
        let columns = |is_wanted: fn(NoticeCode) -> bool| -> BTreeSet<String> {
            of_file
                .iter()
                .filter(|notice| is_wanted(notice.code))
                .map(|notice| notice.column.clone())
                .collect()
        };
        let unknown = columns(|code| code == NoticeCode::ColumnIgnored);
        count(seen, view, &unknown, &columns(NoticeCode::is_absence), |feature, _| {
            let is_absent = of_file
                .iter()
                .any(|notice| notice.column == feature.as_str() && notice.code == NoticeCode::AbsentFromFile);
            vec![!is_absent]
        });
    }
}

/// Keeps the doubts about renames after a file of a mirror was counted, since its files from before a rename can be read last. `before`
/// has the counts without this file, and `stored` those of the last reading.
pub fn keep_renames(seen: &mut SeenFields, before: &SeenFields, stored: &SeenFields, notices: &[Notice]) {
    let has_unknown = notices.iter().any(|notice| notice.code == NoticeCode::ColumnIgnored);
    for (key, presence) in &mut seen.features {
        let renamed_in = |counts: &SeenFields| {
            counts
                .features
                .get(key)
                .copied()
                .filter(|earlier| seems_renamed(earlier, counts.unknown.len() as u32))
        };
        let Some(doubted) = renamed_in(stored) else { continue };
        if renamed_in(before).is_some() || (presence.gap > 0 && has_unknown) {
            *presence = FieldPresence { unknown_before: 0, ..doubted };
        }
    }
}

/// Why some features of a view may have missed values. Only what is `stored` says which of them are optional.
pub(crate) fn doubt(seen: &SeenFields, stored: Option<&SeenFields>, view: &ViewDefinition) -> Option<Phrase> {
    let named = |is_meant: &dyn Fn(&FieldPresence) -> bool| {
        let all = view.features.iter().map(|feature| &feature.name);
        let all =
            all.filter(|name| stored.is_none_or(|stored| !stored.optional.contains(&key_of(view, name))));
        let mut meant = all.filter(|name| seen.features.get(&key_of(view, name)).is_some_and(is_meant));
        let names: Vec<String> =
            meant.by_ref().take(NAMED_FEATURES).map(|name| format!("`{name}`")).collect();
        match meant.count() {
            0 => (!names.is_empty()).then(|| names.join(", ")),
            more => Some(format!("{} and {more} more", names.join(", "))),
        }
    };
    let reasons = [
        named(&has_never_come).map(|names| format!("no row so far has a field for {names}")),
        named(&|presence: &FieldPresence| seems_renamed(presence, seen.unknown.len() as u32))
            .map(|names| format!("its latest rows have no field for {names}, while a new field is left out")),
        named(&|presence: &FieldPresence| presence.has_other_fields).map(|names| {
            format!("the latest values of {names} lack a field of their type, and have another one")
        }),
    ];
    let reasons: Vec<String> = reasons.into_iter().flatten().collect();
    (!reasons.is_empty()).then(|| {
        phrase!(
            "{}; if a field has another name or path, say so with `from` in its feature; if it is optional, run {accept}",
            reasons.join("; ");
            accept = Action::accept_gap(&view.name)
        )
    })
}

/// Makes the features optional about which there is a doubt, and returns their names.
pub fn accept(seen: &SeenFields, stored: &mut SeenFields, view: &ViewDefinition) -> Vec<String> {
    let is_doubtful = |presence: &FieldPresence| {
        has_never_come(presence)
            || seems_renamed(presence, seen.unknown.len() as u32)
            || presence.has_other_fields
    };
    // What the view no longer reads is forgotten.
    let earlier = std::mem::take(&mut stored.optional);
    stored.optional.extend(seen.compared.keys().filter(|value| earlier.contains(*value)));
    let mut accepted = Vec::new();
    for feature in &view.features {
        let key = key_of(view, &feature.name);
        if earlier.contains(&key) {
            stored.optional.insert(key);
        } else if seen.features.get(&key).is_some_and(is_doubtful) {
            stored.optional.insert(key);
            accepted.push(format!("`{}`", feature.name));
        }
    }
    accepted
}

/// `rows` says whether each row has the field, the earliest first. The numbers of unknown fields are those before and after all of them.
fn count_rows(presence: &mut FieldPresence, rows: &[bool], unknown_before: u32, unknown_after: u32) {
    let one_more = |count: u32| count.saturating_add(1).min(MANY_ROWS);
    let mut has_come = false;
    for has_field in rows {
        if *has_field {
            presence.longest_gap = presence.longest_gap.max(presence.gap);
            presence.present = one_more(presence.present);
            presence.run = one_more(presence.run);
            presence.gap = 0;
            presence.was_regular |= presence.run == MANY_ROWS;
            // While producers are replaced one by one, a regular field still comes now and then beside its successor.
            has_come |= presence.run == MANY_ROWS || !presence.was_regular;
        } else {
            presence.run = 0;
            presence.gap = one_more(presence.gap);
        }
    }
    if has_come {
        // If these rows end without the field, their new fields can have appeared after it.
        let still_comes = presence.gap == 0 && (presence.run == MANY_ROWS || !presence.was_regular);
        presence.unknown_before = if still_comes { unknown_after } else { unknown_before };
    }
}

fn has_never_come(presence: &FieldPresence) -> bool {
    presence.present == 0 && presence.gap > 0
}

fn seems_renamed(presence: &FieldPresence, unknown: u32) -> bool {
    let least_rows = if presence.longest_gap == 0 { 1 } else { RARE_ROWS };
    let usual_gap = presence.longest_gap.saturating_mul(GAP_FACTOR).min(MANY_ROWS - 1);
    presence.present >= least_rows && presence.gap > usual_gap && unknown > presence.unknown_before
}

fn key_of(view: &ViewDefinition, feature: &Name) -> u64 {
    fingerprint(name_in_data(view, feature))
}

/// Stands for the name of a field, so that the name itself need not be kept.
pub fn fingerprint(name: &str) -> u64 {
    Hash::of(name.as_bytes()).as_bytes().first_chunk().map_or(0, |first| u64::from_le_bytes(*first))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each batch has `x` for a row with the field and `-` for one without, and `+` if it has a new unknown field.
    fn is_doubt_after(batches: &str) -> bool {
        let mut presence = FieldPresence::default();
        let mut unknown = 0;
        for batch in batches.split(' ') {
            let rows: Vec<bool> = batch.chars().filter(|row| *row != '+').map(|row| row == 'x').collect();
            let before = unknown;
            unknown += u32::from(batch.contains('+'));
            count_rows(&mut presence, &rows, before, unknown);
        }
        has_never_come(&presence) || seems_renamed(&presence, unknown)
    }

    #[test]
    fn a_field_is_missed_if_it_never_came_or_gave_way_to_a_new_one() {
        let optional = "-x".repeat(10);
        let regular = "x".repeat(1_000);
        let gone = "-".repeat(11);
        for batches in ["-", "x -+", "xx--+", "x - -+"] {
            assert!(is_doubt_after(batches), "{batches}");
        }
        for batches in ["", "- x", "x -", "x+ -", "x -+ x"] {
            assert!(!is_doubt_after(batches), "{batches}");
        }
        assert!(!is_doubt_after(&format!("-x {gone}+")));
        assert!(!is_doubt_after(&format!("{optional} ---+")));
        assert!(is_doubt_after(&format!("{optional} {gone}+")));
        assert!(is_doubt_after(&format!("{regular} x-x+ -x {gone}")));
    }
}
