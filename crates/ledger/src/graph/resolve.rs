//! Resolves references of users to nodes: `dataset:delays`, `model:flights/m@production`, `source:b3:…`, `b3:…`.

use std::collections::BTreeSet;

use lineate_types::{
    Action, Hash, HashPrefix, Name, NodeKind, NodeRef, Phrase, VersionedName, limits, phrase,
};

use super::{At, Direction, Graph, Node, Slot, titles::of_version};
use crate::{Error, Result, index::Prefixed, record::Role};

/// What a reference points to.
enum Target {
    Node(Slot),
    /// A file, by the hash of its content. Several sources can have the same file.
    File(Hash),
}

impl Graph {
    /// Resolves a reference within a prefix of the log.
    ///
    /// Without a version, it is the newest one. `job:NAME` is the newest run of the job, and a file is the newest
    /// source with this content. Without a project, it is the default project, or else the only project.
    ///
    /// # Errors
    /// [`Error::UnknownNode`], with a suggestion if possible, [`Error::AmbiguousProject`] or [`Error::AmbiguousId`].
    pub fn resolve(&self, node: &NodeRef, default_project: Option<&Name>, at: At) -> Result<Node> {
        let size = self.size_at(at);
        let found = match self.target(node, default_project, size)? {
            Target::Node(found) => Some(found),
            Target::File(file) => self.newest_source(&file, size),
        };
        found.map(|found| self.node_at(found)).ok_or_else(|| unknown(node, String::new()))
    }

    /// Returns all versions of a name, oldest first. Unlike [`Graph::resolve`], it does not compare an unknown name with all others.
    pub fn versions_of(&self, kind: NodeKind, project: &Name, name: &Name) -> Vec<Node> {
        self.titles.named(kind, project, name).iter().map(|(_, slot)| self.node_at(*slot)).collect()
    }

    /// Returns the start of a walk: the id of a node or the hash of a file. From a file, the walk starts at all
    /// sources with this content.
    ///
    /// # Errors
    /// Those of [`Graph::resolve`].
    pub fn start(&self, node: &NodeRef, default_project: Option<&Name>, at: At) -> Result<Hash> {
        Ok(match self.target(node, default_project, self.size_at(at))? {
            Target::Node(found) => self.at_slot(found).id,
            Target::File(file) => file,
        })
    }

    /// Returns the sources of a file, oldest first. Empty if the reference means a record, or nothing.
    pub fn sources_of_file(&self, node: &NodeRef) -> Vec<Node> {
        if !matches!(node, NodeRef::File(_) | NodeRef::Id(_) | NodeRef::Prefix(_)) {
            return Vec::new();
        }
        match self.target(node, None, self.size()) {
            Ok(Target::File(file)) => {
                self.starts(file, self.size()).into_iter().map(|source| self.node_at(source)).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Returns the nodes at which a walk from [`Graph::start`] starts, within the first `size` entries.
    pub(super) fn starts(&self, start: Hash, size: u64) -> Vec<Slot> {
        let slots = match self.slot(&start) {
            Some(slot) => vec![slot],
            None => self.by_file.get(&start).cloned().unwrap_or_default(),
        };
        slots.into_iter().filter(|slot| self.is_within(*slot, size)).collect()
    }

    fn target(&self, node: &NodeRef, default_project: Option<&Name>, size: u64) -> Result<Target> {
        match node {
            NodeRef::Id(id) => match self.slot(id).or_else(|| self.former_ids.get(id).copied()) {
                Some(found) if self.is_within(found, size) => Ok(Target::Node(found)),
                Some(found) => Err(unknown(node, self.not_yet(found))),
                None if self.is_file(id, size) => Ok(Target::File(*id)),
                None => Err(unknown(node, String::new())),
            },
            NodeRef::Prefix(prefix) => {
                let ids = prefix.range();
                let near = self.by_id.range(Prefixed::between(ids.start(), ids.end())).map(Prefixed::number);
                let mut nodes: Vec<Slot> =
                    near.filter(|slot| ids.contains(&self.at_slot(*slot).id)).collect();
                nodes.extend(self.former_ids.range(prefix.range()).map(|(_, slot)| *slot));
                nodes.sort_by_key(|slot| self.at_slot(*slot).id);
                nodes.dedup();
                let nodes = nodes.into_iter().filter(|slot| self.is_within(*slot, size)).map(Target::Node);
                self.only(node, nodes.chain(self.files(prefix, size)).collect())
            }
            NodeRef::File(prefix) => self.only(node, self.files(prefix, size).collect()),
            NodeRef::Agent(_) => {
                Err(unknown(node, "; write its id here, which `lineate show` prints".to_owned()))
            }
            NodeRef::Alias { project, model, alias } => {
                let named = VersionedName { name: model.clone(), version: None };
                let project = project.clone();
                let model = NodeRef::Named { kind: NodeKind::Model, project, name: named };
                let newest = self.named(&model, default_project, size)?;
                self.promoted(node, newest, alias, size).map(Target::Node)
            }
            NodeRef::Named { .. } => self.named(node, default_project, size).map(Target::Node),
        }
    }

    /// Returns the files whose hash starts with a prefix.
    fn files(&self, prefix: &HashPrefix, size: u64) -> impl Iterator<Item = Target> {
        let files = self.by_file.range(prefix.range()).map(|(file, _)| *file);
        files.filter(move |file| self.is_file(file, size)).map(Target::File)
    }

    fn is_file(&self, hash: &Hash, size: u64) -> bool {
        self.newest_source(hash, size).is_some()
    }

    /// Returns the newest source of a file within the first `size` entries.
    fn newest_source(&self, file: &Hash, size: u64) -> Option<Slot> {
        let sources = self.by_file.get(file)?;
        let within = sources.partition_point(|slot| self.is_within(*slot, size));
        within.checked_sub(1).and_then(|last| sources.get(last)).copied()
    }

    /// Returns the only match of a prefix.
    fn only(&self, node: &NodeRef, mut found: Vec<Target>) -> Result<Target> {
        if found.len() > 1 {
            let candidates = found.iter().take(limits::AMBIGUOUS_IDS).map(|target| match target {
                Target::Node(found) => {
                    let found = self.node_at(*found);
                    format!("{} ({})", found.id, found.title())
                }
                Target::File(file) => format!("{}:{file}", NodeKind::Source),
            });
            let (candidates, count) = (candidates.collect(), found.len());
            return Err(Error::AmbiguousId { node: Box::new(node.clone()), count, candidates });
        }
        found.pop().ok_or_else(|| match node {
            NodeRef::File(_) => unknown(node, Error::UNKNOWN_FILE.to_owned()),
            _ => unknown(node, String::new()),
        })
    }

    /// Returns the model version that an alias points to: the model of the last promotion of this alias for this model
    /// name, unless the alias was removed after it.
    fn promoted(&self, node: &NodeRef, model: Slot, alias: &Name, size: u64) -> Result<Slot> {
        let title = self.titles.get(self.at_slot(model).title);
        let project = title.project.as_ref();
        let aliases = project.and_then(|project| self.titles.names(NodeKind::Deployment, project));
        let of = |number: u32| {
            let promotions = self.titles.versions(number).iter().rev().map(|(_, slot)| *slot);
            let within = promotions.filter(|slot| self.is_within(*slot, size));
            let mut of_model = within.filter_map(|slot| {
                let mut models =
                    self.edges_of(slot, Direction::Up, size).filter(|(role, _)| *role == Role::Used);
                let (_, promoted) = models.next()?;
                let is_of_model = self.titles.get(self.at_slot(promoted).title).name == title.name;
                is_of_model.then_some((slot, promoted))
            });
            of_model.next().filter(|(slot, _)| !self.is_removed(*slot, size)).map(|(_, promoted)| promoted)
        };
        let found = aliases.and_then(|aliases| aliases.get(alias)).and_then(|number| of(*number));
        found.ok_or_else(|| {
            let known = aliases.into_iter().flatten().filter(|(_, number)| of(**number).is_some());
            let known: Vec<&str> =
                known.take(limits::AMBIGUOUS_IDS).map(|(known, _)| known.as_str()).collect();
            let hint = match known.as_slice() {
                [] => phrase!("; the model has no alias, create one with {promote}"; promote = Action::command_promote()),
                known => phrase!("; the aliases of the model are {}", known.join(", ")),
            };
            unknown(node, hint)
        })
    }

    /// Whether the first `size` entries say that a record was removed.
    fn is_removed(&self, slot: Slot, size: u64) -> bool {
        self.removals_of(slot).any(|removal| self.is_within(removal, size))
    }

    /// Resolves a name.
    fn named(&self, node: &NodeRef, default_project: Option<&Name>, size: u64) -> Result<Slot> {
        let NodeRef::Named { kind, project, name } = node else { return Err(unknown(node, String::new())) };
        if *kind == NodeKind::Source {
            let hint = "; find a file by its hash, as source:b3:HEX with the output of `b3sum`";
            return Err(unknown(node, hint));
        }
        let project = match project.as_ref().or(default_project) {
            Some(project) => project.clone(),
            None => self.only_project(node)?,
        };
        let kind = if *kind == NodeKind::Job { NodeKind::Run } else { *kind };
        let Some(names) = self.titles.names(kind, &project) else {
            return Err(unknown(node, self.other_projects(kind, &project)));
        };
        let Some(number) = names.get(&name.name) else {
            let near = Name::nearest(name.name.as_str(), names.keys().map(Name::as_str));
            let hint = near.map(|near| format!("; did you mean `{near}`?")).unwrap_or_default();
            return Err(unknown(node, hint));
        };
        let versions = self.titles.versions(*number);
        let wanted = name.version.map_or(versions, |version| of_version(versions, version));
        let newest = wanted.iter().rev().find(|(_, slot)| self.is_within(*slot, size));
        match newest {
            Some((_, slot)) => Ok(*slot),
            None => Err(unknown(node, self.versions_hint(wanted, versions, name.version.is_some(), size))),
        }
    }

    fn only_project(&self, node: &NodeRef) -> Result<Name> {
        let mut projects: Vec<Name> = self.titles.projects().into_iter().cloned().collect();
        match (projects.pop(), projects.is_empty()) {
            (Some(only), true) => Ok(only),
            (Some(last), false) => {
                projects.push(last);
                Err(Error::AmbiguousProject { node: node.clone(), projects })
            }
            (None, _) => Err(unknown(node, "; the ledger has no records yet".to_owned())),
        }
    }

    fn other_projects(&self, kind: NodeKind, project: &Name) -> String {
        let known: BTreeSet<&str> = self.titles.projects().into_iter().map(Name::as_str).collect();
        if known.contains(project.as_str()) {
            return format!("; project `{project}` has no {kind}");
        }
        match Name::nearest(project.as_str(), known) {
            Some(near) => format!("; there is no project `{project}`, did you mean `{near}`?"),
            None => format!("; there is no project `{project}`"),
        }
    }

    /// Says which versions of a name there are. `wanted` are the nodes of the requested version.
    fn versions_hint(
        &self,
        wanted: &[(u32, Slot)],
        versions: &[(u32, Slot)],
        is_version_given: bool,
        size: u64,
    ) -> String {
        if let Some((_, first)) = wanted.first().filter(|_| is_version_given) {
            return self.not_yet(*first);
        }
        let is_visible = |(_, slot): &&(u32, Slot)| self.is_within(*slot, size);
        let (oldest, newest) = (versions.iter().find(is_visible), versions.iter().rev().find(is_visible));
        match (oldest, newest) {
            (Some((only, _)), Some((last, _))) if only == last => format!("; the only version is v{only}"),
            (Some((oldest, _)), Some((newest, _))) => format!("; the versions are v{oldest} to v{newest}"),
            _ => versions.first().map(|(_, first)| self.not_yet(*first)).unwrap_or_default(),
        }
    }

    fn not_yet(&self, slot: Slot) -> String {
        let seq = u64::from(self.at_slot(slot).seq);
        format!(" at the requested point; it was recorded at {} as entry {seq}", self.time_of(seq))
    }
}

fn unknown(node: &NodeRef, hint: impl Into<Phrase>) -> Error {
    Error::UnknownNode { node: node.clone(), hint: hint.into() }
}
