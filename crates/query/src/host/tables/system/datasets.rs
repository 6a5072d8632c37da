//! `system.datasets`.

use lineate_node::Node;
use lineate_types::Name;

use super::{
    PAGE_ROWS, Page, SystemTable,
    values::{
        ColumnType::{Number, Text, Time},
        row,
    },
};
use crate::host::session::Session;

/// One row for each version of a training set.
pub(super) const DATASETS: SystemTable = SystemTable {
    name: "datasets",
    columns: &[
        ("project", Text),
        ("name", Text),
        ("version", Number),
        ("service", Text),
        ("service_version", Number),
        ("mode", Text),
        ("snapshot", Time),
        ("rows", Number),
        ("bytes", Number),
        ("created", Time),
        ("record", Text),
    ],
    read: |session, node| datasets(session, node, None),
};

/// A project, and a name in it.
pub(super) type FullName = (Name, Name);

fn datasets(session: &Session, node: &Node, last: Option<FullName>) -> Page {
    let meta = node.meta().read();
    let datasets = meta.datasets().map(|dataset| ((&dataset.draft.project, &dataset.draft.name), dataset));
    let (datasets, end) = next_names(datasets, last.as_ref(), PAGE_ROWS);
    let datasets = datasets.into_iter().filter(|dataset| session.may_read(Some(&dataset.draft.project)));
    let shown = datasets.map(|dataset| {
        let draft = &dataset.draft;
        row![
            &draft.project,
            &draft.name,
            dataset.version,
            &draft.service,
            draft.service_version,
            draft.mode.map(|mode| mode.as_str()),
            session.corrections.time_of(draft.snapshot),
            draft.all_rows(),
            draft
                .parts
                .as_ref()
                .map_or_else(|| draft.files.iter().map(|file| file.bytes).sum(), |parts| parts.bytes()),
            session.corrections.time_of(dataset.created),
            dataset.record,
        ]
    });
    Page::part(shown.collect(), end, self::datasets)
}

/// Takes the versions of the names behind `last`, until there are `most` or a little more, and the last name. The versions are sorted by
/// their names, and those of one name stay together.
pub(super) fn next_names<'m, T>(
    versions: impl Iterator<Item = ((&'m Name, &'m Name), T)>,
    last: Option<&FullName>,
    most: usize,
) -> (Vec<T>, Option<FullName>) {
    let last = last.map(|(project, name)| (project, name));
    let (mut taken, mut end) = (Vec::new(), None);
    for (name, version) in versions.skip_while(|(name, _)| Some(*name) <= last) {
        if taken.len() >= most && end != Some(name) {
            break;
        }
        end = Some(name);
        taken.push(version);
    }
    (taken, end.map(|(project, name)| (project.clone(), name.clone())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_versions_are_read_once_whatever_is_added() {
        let name = |text: &str| Name::new(text).expect("a name");
        let mut versions: Vec<(FullName, u32)> = Vec::new();
        for (project, of_project, count) in [("a", "x", 2), ("a", "y", 3), ("b", "x", 1), ("b", "z", 2)] {
            versions.extend((1..=count).map(|version| ((name(project), name(of_project)), version)));
        }
        let expected: Vec<u32> = versions.iter().map(|(_, version)| *version).collect();
        let (mut read, mut pages, mut last) = (Vec::new(), 0, None);
        loop {
            let sorted = versions.iter().map(|((project, name), version)| ((project, name), *version));
            let (taken, end) = next_names(sorted, last.as_ref(), 2);
            if end.is_none() {
                break;
            }
            read.extend(taken);
            (pages, last) = (pages + 1, end);
            versions.insert(0, ((name("a"), name("before")), 1));
        }
        assert_eq!((read, pages), (expected, 3));
    }
}
