//! Describes a new version of a view: what differs, what that breaks, and what may be a mistake.

use lineate_types::{
    Action, DataType, DurationUs, Feature, Notice, Phrase, TimestampUs, ViewDefinition, phrase,
};

use super::{doubt, entity::show_keys};

pub(super) fn differences(old: &ViewDefinition, new: &ViewDefinition) -> Vec<String> {
    let mut lines = Vec::new();
    let mut differs = |what: &str, old: String, new: String| {
        if old != new {
            lines.push(format!("{what}: {old} -> {new}"));
        }
    };
    let or_none = |text: Option<String>| text.unwrap_or_else(|| "none".into());
    differs("revision", old.revision.to_string(), new.revision.to_string());
    differs("entity", old.entity.to_string(), new.entity.to_string());
    differs("keys", show_keys(&old.keys), show_keys(&new.keys));
    differs("event_time", old.event_time.to_string(), new.event_time.to_string());
    differs("created_time", or_none(old.known_when()), or_none(new.known_when()));
    let shown = |duration: Option<DurationUs>| or_none(duration.map(|duration| duration.to_string()));
    differs("ttl", shown(old.ttl), shown(new.ttl));
    differs("retention", shown(old.retention), shown(new.retention));
    differs("identity", or_none(old.written_identity()), or_none(new.written_identity()));
    differs("naive_times are UTC", old.naive_times_are_utc.to_string(), new.naive_times_are_utc.to_string());
    let files = |view: &ViewDefinition| or_none(view.files.as_ref().map(ToString::to_string));
    differs("files", files(old), files(new));
    // Of the columns that have another name in the data, only those that the other version lacks.
    let sources = |view: &ViewDefinition, other: &ViewDefinition| {
        let derived = view.created_time.as_ref().filter(|_| view.known_after().is_some());
        let sources = view.sources.iter().flatten().filter(|(name, _)| Some(*name) != derived);
        let sources = sources.filter(|(name, source)| other.source_of(name) != Some(source.as_str()));
        let sources: Vec<String> = sources.map(|(name, source)| format!("{name} from `{source}`")).collect();
        or_none(Some(sources.join(", ")).filter(|sources| !sources.is_empty()))
    };
    let (old_written, new_written) = (old.as_written(), new.as_written());
    differs("names in the data", sources(&old_written, &new_written), sources(&new_written, &old_written));
    let renamed = |feature: &Feature, features: &[Feature]| {
        let same = features.iter().find(|other| other.column == feature.column);
        same.filter(|other| other.name != feature.name).map(|other| other.name.clone())
    };
    for feature in &new.features {
        if let Some(was) = renamed(feature, &old.features) {
            lines.push(format!("{was} -> {}", feature.name));
            continue;
        }
        match old.feature(feature.name.as_str()) {
            None => lines.push(format!("+ {} {}", feature.name, feature.data_type)),
            Some((_, was)) if was.data_type != feature.data_type => {
                lines.push(format!("{}: {} -> {}", feature.name, was.data_type, feature.data_type));
            }
            Some(_) => {}
        }
    }
    let is_taken_over = |same_name: &Feature| renamed(same_name, &old.features).is_some();
    let gone = old.features.iter().filter(|feature| {
        new.feature(feature.name.as_str()).is_none_or(|(_, same_name)| is_taken_over(same_name))
    });
    let gone = gone.filter(|feature| renamed(feature, &new.features).is_none());
    lines.extend(gone.map(|feature| format!("- {} {}", feature.name, feature.data_type)));
    if lines.is_empty() {
        lines.push("the order of its features".into());
    }
    lines
}

/// The old and the new type of a feature, if such types keep the rows of every earlier version out of a new one.
pub(super) fn never_filled<'a>(
    sources: &[&'a ViewDefinition],
    view: &'a ViewDefinition,
) -> Option<(&'a DataType, &'a DataType)> {
    let misfit = |from: &'a ViewDefinition| {
        view.features.iter().find_map(|feature| {
            let old = from.features.iter().find(|old| old.column == feature.column)?;
            old.data_type.never_becomes(&feature.data_type).then_some((&old.data_type, &feature.data_type))
        })
    };
    let misfits: Option<Vec<_>> = sources.iter().copied().map(misfit).collect();
    misfits?.into_iter().next()
}

/// If features were added or renamed, says what must change in writes to the view that name no version.
pub(super) fn new_columns(present: &ViewDefinition, view: &ViewDefinition) -> Option<String> {
    let is_new = |feature: &&Feature| present.features.iter().all(|known| known.name != feature.name);
    let names: Vec<String> =
        view.features.iter().filter(is_new).map(|feature| format!("`{}`", feature.name)).collect();
    (!names.is_empty()).then(|| {
        format!(
            "rows written to {} must include {}, null if unknown; writes to {present} need no change",
            view.name,
            names.join(", ")
        )
    })
}

/// If a feature is gone and the only new one of its type may be the same under another name, says how to keep its values.
pub(super) fn likely_renames(old: &ViewDefinition, new: &ViewDefinition) -> Vec<Phrase> {
    let lacks = |view: &ViewDefinition, feature: &Feature| {
        view.features.iter().all(|other| other.name != feature.name && other.column != feature.column)
    };
    let gone: Vec<&Feature> = old.features.iter().filter(|feature| lacks(new, feature)).collect();
    let added: Vec<&Feature> = new.features.iter().filter(|feature| lacks(old, feature)).collect();
    let only = |features: &[&Feature], data_type: &DataType| {
        let mut of_type = features.iter().filter(|feature| feature.data_type == *data_type);
        of_type.next().map(|feature| feature.name.clone()).filter(|_| of_type.next().is_none())
    };
    let renames = gone.iter().filter_map(|feature| {
        let (was, name) = (only(&gone, &feature.data_type)?, only(&added, &feature.data_type)?);
        Some(phrase!(
            "if `{name}` is `{was}` under a new name, add {set_was} to it, and it keeps its values";
            set_was = Action::define("was", &was)
        ))
    });
    renames.collect()
}

/// Explains a TTL that may be meant as months, or as no limit.
pub(super) fn surprising_ttl(ttl: DurationUs) -> Option<String> {
    const MINUTE_US: i64 = 60_000_000;
    match (ttl.0 / MINUTE_US, ttl.0 % MINUTE_US) {
        (0, 0) => Some("ttl 0s: a row counts only at its exact event time; without `ttl`, for ever".into()),
        (1..=24, 0) => Some(format!("ttl {ttl}: `m` is minutes; write `31d` for a month")),
        _ => None,
    }
}

/// Warns if rows expire by the time they are known. It is no error, because mode `event` still finds them.
pub(super) fn early_expiry(view: &ViewDefinition) -> Option<Notice> {
    let (ttl, after) = (view.ttl?, view.known_after()?);
    let event_time = TimestampUs(0);
    (after.created_time(event_time) >= event_time.saturating_add(ttl)).then(|| {
        doubt(format!("rows are known after {after}, but expire after {ttl}; ttl counts from the event time"))
    })
}
