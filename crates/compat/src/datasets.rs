//! Datasets by the names that they have in other systems. Those know no projects, so several projects can have versions of one dataset.

pub(super) mod aliases;

use std::collections::BTreeSet;

use lineate_node::api::ForeignName;
use lineate_service::{App, Result, catalog};
use lineate_types::{Hash, Name, NodeRef};
use tokio::runtime::Handle;

use aliases::Aliases;

/// Colons of an id. Further ones belong to its name.
const COLONS: usize = 64;

/// The namespace and the name of a dataset.
pub(super) type DatasetId = (String, String);

/// Both as one text, which the records of its versions have.
pub(super) fn location((namespace, name): &DatasetId) -> String {
    format!("{namespace}/{name}")
}

/// The name of a version that the other system has named.
pub(super) fn version(namespace: &str, name: &str, version: &str) -> ForeignName {
    ForeignName::new("dataset version", [namespace, name, version])
}

/// The name that all versions of a dataset share, except those that only one project knows.
pub(super) fn dataset(namespace: &str, name: &str) -> ForeignName {
    ForeignName::new("dataset", [namespace, name])
}

/// The name of a version that a project knows only because its runs read it. `version` is that of the other system, or empty.
pub(super) fn read_in(project: &Name, namespace: &str, name: &str, version: &str) -> ForeignName {
    ForeignName::new("dataset read in", [project.as_str(), namespace, name, version])
}

/// The ways to divide `NAMESPACE:NAME`, since both can have colons. Each is looked up, so there are only some.
pub(super) fn divisions(id: &str) -> impl Iterator<Item = (&str, &str)> {
    let colons = id.match_indices(':').take(COLONS);
    colons.filter_map(|(at, _)| Some((id.get(..at)?, id.get(at + 1..)?)))
}

/// Whether the caller may read the project of a version.
pub(super) fn may_read(reading: &App, version: &Hash) -> bool {
    reading.check_node(&NodeRef::Id(*version)).is_ok()
}

/// The records with a name that the caller may read, oldest first. Not for async tasks: it blocks.
///
/// # Errors
/// This node does not lead.
pub(super) fn readable(reading: &App, name: &ForeignName) -> Result<Vec<Hash>> {
    let mut records = Handle::current().block_on(reading.records().imported(name))?;
    records.retain(|record| may_read(reading, record));
    Ok(records)
}

/// Returns the versions that all projects share of a dataset with these names, or those that the other system calls `named`. The newest
/// one is the last.
///
/// # Errors
/// This node does not lead.
pub(super) async fn imported(app: &App, aliases: &Aliases, named: Option<&str>) -> Result<Vec<Hash>> {
    let records = app.records();
    let mut all = Vec::new();
    for known in aliases.periods.iter().map(|(name, _)| name).collect::<BTreeSet<_>>() {
        let (namespace, name) = known;
        let name = named.map_or_else(|| dataset(namespace, name), |named| version(namespace, name, named));
        let versions = records.imported(&name).await?;
        if aliases.is_plain() {
            return Ok(versions);
        }
        all.extend(versions.into_iter().enumerate().filter_map(|(number, id)| {
            let place =
                records.entry(&id).map(|entry| entry.seq).filter(|place| aliases.had(known, *place))?;
            // A first version that no run wrote only stands in for those under the other names.
            Some((number > 0 || records.writer(id).is_some(), place, id))
        }));
    }
    all.sort_unstable();
    Ok(all.into_iter().map(|(.., id)| id).collect())
}

/// Returns the versions of a dataset that the caller may read, under all its names. The newest one is the last.
///
/// # Errors
/// This node does not lead.
pub(super) async fn versions(reading: &App, namespace: &str, name: &str) -> Result<Vec<Hash>> {
    versions_of(reading, &aliases::of(reading, namespace, name).await?).await
}

/// The same, if its names are known.
///
/// # Errors
/// This node does not lead.
pub(super) async fn versions_of(reading: &App, aliases: &Aliases) -> Result<Vec<Hash>> {
    let mut versions = Vec::new();
    for project in &catalog::projects(reading) {
        for (namespace, name) in &aliases.names {
            versions.extend(reading.records().imported(&read_in(project, namespace, name, "")).await?);
        }
    }
    versions.extend(imported(reading, aliases, None).await?);
    versions.retain(|version| may_read(reading, version));
    Ok(versions)
}

/// The last of [`versions_of`]. Not for async tasks: it blocks.
///
/// # Errors
/// This node does not lead.
pub(super) fn newest(reading: &App, aliases: &Aliases) -> Result<Option<Hash>> {
    Ok(Handle::current().block_on(versions_of(reading, aliases))?.pop())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_divided_at_each_of_its_first_colons() {
        let found: Vec<_> = divisions("s3://a:b").collect();
        assert_eq!(found, [("s3", "//a:b"), ("s3://a", "b")]);
        assert_eq!(divisions(&":".repeat(10_000)).count(), COLONS);
    }
}
