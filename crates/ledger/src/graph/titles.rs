//! What many nodes have in common, so that it is stored once: kind, project and name, and the texts that describe nodes.

use std::collections::{BTreeMap, BTreeSet};

use lineate_types::{Name, NodeKind};

use super::Slot;
use crate::record::Kind;

/// The kind, project and name of some nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Title {
    /// `None` for agents.
    pub(super) kind: Option<Kind>,
    pub(super) project: Option<Name>,
    pub(super) name: Option<Name>,
}

impl Title {
    /// The kind that users write in names, and the project and the name. `None` if the nodes have no name.
    fn full_name(&self) -> Option<(NodeKind, &Name, &Name)> {
        Some((self.kind?.node_kind()?, self.project.as_ref()?, self.name.as_ref()?))
    }

    /// Whether the nodes have versions. All nodes with a name do, except loads, whose names are used once.
    pub(super) fn is_versioned(&self) -> bool {
        self.name.is_some() && self.kind != Some(Kind::Load)
    }
}

/// All titles. Nodes refer to them by number.
#[derive(Debug, Clone, Default)]
pub(super) struct Titles {
    titles: Vec<Title>,
    /// The nodes of each title, by version and then in log order. Only evaluations of the same model version share a
    /// version. Empty for titles without a name.
    versions: Vec<Vec<(u32, Slot)>>,
    by_name: BTreeMap<(NodeKind, Name), BTreeMap<Name, u32>>,
    unnamed: BTreeMap<(Option<Kind>, Option<Name>), u32>,
}

impl Titles {
    /// Returns the title with a number.
    pub(super) fn get(&self, number: u32) -> &Title {
        self.titles.get(number as usize).expect("invariant: titles are numbered here, and never removed")
    }

    /// Returns the number of a title. Adds the title if it is new.
    pub(super) fn number(&mut self, title: &Title) -> u32 {
        let next = self.titles.len() as u32;
        let number = match title.full_name() {
            Some((kind, project, name)) => {
                let names = self.by_name.entry((kind, project.clone())).or_default();
                *names.entry(name.clone()).or_insert(next)
            }
            None => *self.unnamed.entry((title.kind, title.project.clone())).or_insert(next),
        };
        if number == next {
            self.titles.push(title.clone());
            self.versions.push(Vec::new());
        }
        number
    }

    /// Makes a node findable by its name and version, if it has a name.
    pub(super) fn add_node(&mut self, number: u32, version: u32, slot: Slot) {
        if self.get(number).name.is_none() {
            return;
        }
        if let Some(versions) = self.versions.get_mut(number as usize) {
            let node = (version, slot);
            // Nearly all nodes have the newest version. A search would miss the processor's cache several times.
            match versions.last() {
                Some(last) if *last > node => {
                    versions.insert(versions.partition_point(|known| *known < node), node);
                }
                _ => versions.push(node),
            }
        }
    }

    /// Returns the nodes of a title, by version and then in log order.
    pub(super) fn versions(&self, number: u32) -> &[(u32, Slot)] {
        self.versions.get(number as usize).map_or(&[], Vec::as_slice)
    }

    /// Returns the names of one kind in a project, with the numbers of their titles. `None` if there are none.
    pub(super) fn names(&self, kind: NodeKind, project: &Name) -> Option<&BTreeMap<Name, u32>> {
        self.by_name.get(&(kind, project.clone()))
    }

    /// Returns all nodes of a name, by version and then in log order.
    pub(super) fn named(&self, kind: NodeKind, project: &Name, name: &Name) -> &[(u32, Slot)] {
        let number = self.names(kind, project).and_then(|names| names.get(name));
        number.map_or(&[], |number| self.versions(*number))
    }

    /// Returns all projects with names.
    pub(super) fn projects(&self) -> BTreeSet<&Name> {
        self.by_name.keys().map(|(_, project)| project).collect()
    }
}

/// Texts that describe nodes. Nodes refer to them by number.
#[derive(Debug, Clone, Default)]
pub(super) struct Details {
    texts: Vec<String>,
    numbers: BTreeMap<String, u32>,
}

impl Details {
    /// Returns the text with a number.
    pub(super) fn get(&self, number: u32) -> Option<&str> {
        self.texts.get(number as usize).map(String::as_str)
    }

    /// Returns the number of a text. Adds the text if it is new.
    pub(super) fn number(&mut self, text: &str) -> u32 {
        if let Some(number) = self.numbers.get(text) {
            return *number;
        }
        let number = self.texts.len() as u32;
        self.texts.push(text.to_owned());
        self.numbers.insert(text.to_owned(), number);
        number
    }
}

/// Returns the part of some nodes that has a version.
pub(super) fn of_version(nodes: &[(u32, Slot)], version: u32) -> &[(u32, Slot)] {
    let start = nodes.partition_point(|(known, _)| *known < version);
    let end = nodes.partition_point(|(known, _)| *known <= version);
    nodes.get(start..end).unwrap_or_default()
}
