//! Tells a directory that a job has written again under new file names from one whose old files were cleaned up.
//!
//! In both, loaded files vanish and others appear. Only after a rewrite do the new files repeat the keys and event times of the old ones.
//! The evidence is in the lineage and the rows, so it outlasts a restart, and any time between the deletion and the new files.

use std::collections::BTreeSet;

use lineate_node::{sources::SourceFile, watched_path};
use lineate_state::LoadId;
use lineate_types::{EventIdentity, Hash};

use crate::{commit::SourceWriter, reader::Failure, task::Task};

/// The load whose vanished files a new one seems to replace. `content` is the tag of its bytes, and `listed` has the paths of all files
/// that match now.
pub(crate) async fn replaced_load(
    task: &Task,
    writer: &SourceWriter<'_>,
    listed: &BTreeSet<String>,
    path: &str,
    file: &SourceFile,
    content: Hash,
) -> Result<Option<LoadId>, Failure> {
    let view = writer.views().find(|view| view.identity == Some(EventIdentity::Row));
    let Some(view) = view.or_else(|| writer.views().next()) else { return Ok(None) };
    let loads = match task.node.writes().overlapping_loads(view, file).await {
        // Loading it finds the same error, and rejects it.
        Err(error) if SourceWriter::is_about_content(&error) => return Ok(None),
        loads => loads?,
    };
    let connection = format!("{}/", writer.stored().source.connection);
    let replaced =
        loads.iter().find(|(_, names)| have_vanished(names, &connection, directory_of(path), listed));
    let Some((load, _)) = replaced else { return Ok(None) };
    // A file that only has another name is skipped like any copy.
    if was_loaded(task, content) {
        return Ok(None);
    }
    Ok(Some(*load))
}

/// Why a file of events without ids is rejected if it replaces the files of a load.
pub(crate) fn refusal(load: LoadId) -> String {
    format!(
        "its directory seems to be rewritten: it repeats keys and event times of load:l{load}, whose files there are gone, and the view \
         has `identity: row`, so these events would count twice; to follow rewrites, name the id of the events in `identity`, and add \
         `changes: mirror` to the source; or withdraw the loads of the replaced files, `lineate ingest` all that their directories have \
         now, and run `lineate source retry`; if its events are new, ingest it, and discard it here"
    )
}

fn was_loaded(task: &Task, content: Hash) -> bool {
    let meta = task.node.meta().read();
    meta.files_of_source(&task.project, &task.view)
        .is_some_and(|known| known.values().any(|file| file.loaded == Some(content)))
}

/// Whether a file is in a partition, or is named as Spark, PyArrow and Dask do it. Other directories are often inboxes that are emptied at
/// once, and there the exports of one day can share keys and dates.
pub(crate) fn is_output_of_job(path: &str) -> bool {
    let (directory, name) = path.rsplit_once('/').unwrap_or(("", path));
    directory.contains('=') || name.starts_with("part-") || name.starts_with("part.")
}

/// Whether a load had files in a directory, and none of them is listed. Their names are `CONNECTION/PATH (VERSION)`.
fn have_vanished(names: &[String], connection: &str, directory: &str, listed: &BTreeSet<String>) -> bool {
    let paths = names.iter().filter_map(|name| watched_path(name.strip_prefix(connection)?));
    let paths: Vec<&str> = paths.filter(|path| directory_of(path) == directory).collect();
    !paths.is_empty() && paths.into_iter().all(|path| !listed.contains(path))
}

pub(crate) fn directory_of(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(directory, _)| directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_directory_that_lost_all_files_of_a_load_can_be_rewritten() {
        let names =
            ["d=1/a (1).csv", "d=1/b.csv", "d=2/c.csv"].map(|path| format!("lake/{path} (9 bytes, ETag 1)"));
        let listed = BTreeSet::from(["d=1/a (1).csv".to_owned()]);
        let vanished =
            ["d=1", "d=2", "d=3"].map(|directory| have_vanished(&names, "lake/", directory, &listed));
        assert_eq!(vanished, [false, true, false]);
    }
}
