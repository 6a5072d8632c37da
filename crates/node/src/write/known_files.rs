//! Files of a load that a view already contains.

use std::collections::BTreeSet;

use lineate_bulk::same_feature;
use lineate_intake::{ForeignFile, Intake};
use lineate_replica::Replica;
use lineate_state::{
    catalog::Catalog,
    meta::{LoadState, Meta},
};
use lineate_types::{
    EventIdentity, Hash, HistoryId, Notice, NoticeCode, TimestampUs, ViewDefinition, ViewId,
};

/// Of some files that a view has, those that were only loaded when it lacked some of its features. In their rows, these are null.
pub(super) fn loaded_without_features(
    meta: &Meta,
    view: &ViewDefinition,
    files: impl Iterator<Item = Hash>,
) -> BTreeSet<Hash> {
    let lacks_features = |from: &&ViewDefinition| {
        let columns: BTreeSet<_> = from.features.iter().map(|feature| &feature.column).collect();
        view.features
            .iter()
            .any(|feature| !columns.contains(&feature.column) && same_feature(from, view, feature).is_none())
    };
    let versions = meta.catalog().every_view();
    // The view can also be filled from others of its entity.
    let versions = versions.filter(|from| {
        from.project == view.project && (from.name == view.name || from.entity == view.entity)
    });
    let narrow: BTreeSet<ViewId> = versions.filter(lacks_features).map(|from| from.id).collect();
    let is_narrow = |load: &LoadState| narrow.contains(&load.view);
    let first_load = |file: &Hash| meta.load(meta.load_of_file(view.history, file)?);
    let mut found: BTreeSet<Hash> =
        files.filter(|file| !narrow.is_empty() && first_load(file).is_some_and(is_narrow)).collect();
    if !found.is_empty() {
        // Some were loaded again since.
        let complete = meta
            .loads_with_hashes(&found)
            .into_iter()
            .filter(|load| load.history == view.history && !is_narrow(load));
        let complete =
            complete.filter(|load| meta.withdrawn_at(load).is_none() && !load.kind().fills_values());
        for file in complete.flat_map(|load| load.files.iter().flatten()) {
            found.remove(file);
        }
    }
    found
}

/// Whether the rows of a file replace those of its earlier load. Events do not if each row is one, or if they were loaded without
/// their ids: they would count twice.
pub(super) fn replaces_its_rows(catalog: &Catalog, view: &ViewDefinition) -> bool {
    let ids = match &view.identity {
        None => return true,
        Some(EventIdentity::Row) => return false,
        Some(EventIdentity::Columns(ids)) => ids,
    };
    let mut versions = catalog.every_view().filter(|version| version.history == view.history);
    versions.all(|version| ids.iter().all(|id| version.features.iter().any(|feature| feature.column == *id)))
}

/// Whether a file has all columns of the view. Reads its first rows, since each row of NDJSON names its columns.
pub(super) fn has_all_columns(intake: &Intake, view: &ViewDefinition, file: &ForeignFile) -> bool {
    // Opening alone would take a column as null that another file of the load has.
    let has_features = |present: BTreeSet<String>| {
        view.features.iter().all(|feature| present.contains(feature.name.as_str()))
    };
    intake.columns_in(file).is_ok_and(has_features)
        && intake.open(file).is_ok_and(|mut batches| batches.next().is_none_or(|first| first.is_ok()))
}

/// Returns notices about files that are all in a view already: why their rows may not be what the view returns.
pub(super) fn notices(replica: &Replica, view: &ViewDefinition, files: &BTreeSet<Hash>) -> Vec<Notice> {
    let last_written = last_commit(replica, view.history);
    let meta = replica.meta();
    let has_some = |load: &LoadState| load.files.iter().flatten().any(|file| files.contains(file));
    let loads = meta
        .loads_with_hashes(files)
        .into_iter()
        .filter(|load| load.history == view.history && has_some(load));
    // Rows of an earlier version can have come with their files.
    let fills =
        meta.filling_loads_of(view.history).map(|(_, load)| load).filter(|load| !load.kind().names_files());
    let last_loaded = loads.chain(fills).map(|load| load.commit_time).max();
    let mut notices = Vec::new();
    let replaces = replaces_its_rows(meta.catalog(), view);
    if replaces && last_written > last_loaded {
        let same = if view.identity.is_some() { "keys, times and ids" } else { "keys and times" };
        let message = format!(
            "{view} got other rows after these files; if {same} are the same, the later rows win until \
             the files are loaded again"
        );
        notices.push(Notice::new(NoticeCode::Outranked, message));
    }
    if !loaded_without_features(&meta, view, files.iter().copied()).is_empty() {
        let why = match replaces {
            true => "the files lack some, or have other types",
            false => "loading the files again would count their events twice, so load them into a new view",
        };
        let is_filled = meta.last_value_fill(view.history).is_some();
        let message = match is_filled {
            true => format!(
                "{view} got features after these files, so their rows have only the values that were filled in since"
            ),
            false => format!("features that {view} got after these files are null in their rows; {why}"),
        };
        notices.push(Notice::new(NoticeCode::FeaturesNull, message));
    }
    notices
}

/// Returns a notice if a file is the copy of a Delta table, and the view may have the rows of an earlier version.
pub(super) fn reloaded_table(replica: &Replica, view: &ViewDefinition, path: &str) -> Option<Notice> {
    let is_reloaded = path.contains(" (Delta version ") && last_commit(replica, view.history).is_some();
    is_reloaded.then(|| Notice::new(
        NoticeCode::DeletedRowsStay,
        format!(
            "the earlier rows of {view} stay, even if they were deleted from the table; to keep the view equal to the table, give it a \
             source with `changes: mirror`"
        ),
    ).in_file(path))
}

/// Whether a history has got other rows since it last got one of these files.
pub(super) fn has_rows_after(replica: &Replica, history: HistoryId, files: &BTreeSet<Hash>) -> bool {
    let last_written = last_commit(replica, history);
    let meta = replica.meta();
    let last = meta.loads_of(history).rfind(|(_, load)| meta.withdrawn_at(load).is_none());
    let last = last.filter(|(_, load)| Some(load.commit_time) >= last_written && !load.kind().fills_values());
    let current: BTreeSet<Hash> =
        last.into_iter().flat_map(|(_, load)| load.files.iter().flatten().copied()).collect();
    let mut loads =
        files.difference(&current).filter_map(|file| meta.load(meta.load_of_file(history, file)?));
    loads.any(|load| Some(load.commit_time) < last_written)
}

/// When the last rows of a history were committed.
fn last_commit(replica: &Replica, history: HistoryId) -> Option<TimestampUs> {
    let rows = replica.rows();
    let history = rows.history(history)?;
    let sealed = history.sealed.values().filter_map(|run| Some(run.segment.commit_times()?.max));
    sealed.chain(history.unsealed().map(|(_, run)| run.summary.last_commit)).max()
}
