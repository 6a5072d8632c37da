//! Datasets by the names that they have in other systems. Those know no projects, so several projects can have versions of one dataset.

use lineate_node::api::ForeignName;
use lineate_service::{App, Result, catalog};
use lineate_types::{Hash, Name, NodeRef};

/// Colons of an id. Further ones belong to its name.
const COLONS: usize = 64;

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

/// Returns the versions of a dataset that the caller may read. The newest one is the last.
///
/// # Errors
/// This node does not lead.
pub(super) async fn versions(reading: &App, namespace: &str, name: &str) -> Result<Vec<Hash>> {
    let mut versions = Vec::new();
    for project in &catalog::projects(reading) {
        versions.extend(reading.records().imported(&read_in(project, namespace, name, "")).await?);
    }
    versions.extend(reading.records().imported(&dataset(namespace, name)).await?);
    versions.retain(|version| may_read(reading, version));
    Ok(versions)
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
