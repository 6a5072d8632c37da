//! The nodes of the graph. A node contains what is needed to name and label a record.

use std::fmt;

use lineate_types::{Hash, Name, NodeKind, TimestampUs};

use super::{Graph, Slot, titles::of_version};
use crate::{
    Error, Result,
    record::{
        Assertion, Collection, Erasure, Evaluation, Kind, Link, Load, Promotion, Record, Run, RunEvent, Seal,
        SigningKey,
    },
};

/// A record or an agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    /// The id of the record. For an agent: the commitment to its name.
    pub id: Hash,
    /// The kind of the record; `None` for an agent.
    pub kind: Option<Kind>,
    /// The sequence number of the entry. For an agent: that of the first record that refers to it.
    pub seq: u64,
    /// The commit time of that entry.
    pub commit_time: TimestampUs,
    /// The project; `None` for an agent.
    pub project: Option<Name>,
    /// The name by which it can be found: its own name, `l` and the number of a load, the job of a run, the alias of a
    /// promotion, or the model of an evaluation.
    pub name: Option<Name>,
    /// The version. Runs of a job and promotions of an alias are numbered from 1 in log order. An evaluation has the
    /// version of its model.
    pub version: Option<u32>,
    /// The number of rows, if it has any.
    pub rows: Option<u64>,
    /// The hash of a source's file, by which it can be found. It is not part of the record (see [`Graph::set_file`]).
    pub file: Option<Hash>,
    /// Describes a node without a name, such as the first commit time of a sealed run, the predicate of an assertion
    /// or the size of a collection.
    pub detail: Option<String>,
}

impl Node {
    pub(super) const fn agent(id: Hash, seq: u64, commit_time: TimestampUs) -> Self {
        Self {
            id,
            kind: None,
            seq,
            commit_time,
            project: None,
            name: None,
            version: None,
            rows: None,
            file: None,
            detail: None,
        }
    }

    /// Returns the kind that users write in names; `None` if records of this kind have no names.
    pub const fn node_kind(&self) -> Option<NodeKind> {
        match self.kind {
            Some(kind) => kind.node_kind(),
            None => Some(NodeKind::Agent),
        }
    }

    /// Returns the name of the kind.
    pub const fn word(&self) -> &'static str {
        match (self.node_kind(), self.kind) {
            (Some(kind), _) => kind.as_str(),
            (None, Some(kind)) => kind.as_str(),
            (None, None) => NodeKind::Agent.as_str(),
        }
    }

    /// Returns the title: `dataset:flights/delays@v3`, or `source:b3:1234abcd5678` for a file. Without a name, it is
    /// the kind and the detail: `seal from 2024-05-01T00:00:00.000000Z`.
    pub fn title(&self) -> String {
        let word = self.word();
        if let Some(file) = self.file {
            return format!("{word}:b3:{}", file.short());
        }
        match (&self.project, &self.name, self.version, &self.detail) {
            (Some(project), Some(name), Some(version), _) => format!("{word}:{project}/{name}@v{version}"),
            (Some(project), Some(name), None, _) => format!("{word}:{project}/{name}"),
            (_, _, _, Some(detail)) => format!("{word} {detail}"),
            _ => word.to_owned(),
        }
    }
}

/// Formats a label: `dataset:flights/delays@v3  336,776 rows  b3:1234abcd5678`.
impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.title())?;
        if let Some(rows) = self.rows {
            write!(f, "  {} {}", grouped(rows), if rows == 1 { "row" } else { "rows" })?;
        }
        write!(f, "  b3:{}", self.id.short())
    }
}

/// `1 row`, `1,024 rows`.
pub fn counted(number: u64, noun: &str) -> String {
    format!("{} {noun}{}", grouped(number), if number == 1 { "" } else { "s" })
}

/// Formats a number with a comma between groups of three digits.
pub fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (position, digit) in digits.chars().enumerate() {
        if position > 0 && (digits.len() - position).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

impl Graph {
    /// Creates the node of a record that is about to be added.
    pub(super) fn describe(
        &self,
        seq: u64,
        commit_time: TimestampUs,
        record: &Record,
        id: Hash,
    ) -> Result<Node> {
        let (name, version) = match record {
            Record::Load(Load { load_id, .. }) => {
                let name =
                    Name::new(format!("l{load_id}")).expect("invariant: a letter and digits are a name");
                (Some(name), None)
            }
            Record::Run(Run { project, job, .. }) => {
                (Some(job.clone()), Some(self.next_version(NodeKind::Run, project, job)))
            }
            Record::Promotion(Promotion { project, alias, .. }) => {
                (Some(alias.clone()), Some(self.next_version(NodeKind::Deployment, project, alias)))
            }
            Record::Evaluation(Evaluation { model, .. }) => match self.node(*model) {
                Some(model) => (model.name, model.version),
                None => (None, None),
            },
            _ => match record.name() {
                Some((_, name, version)) => (Some(name.clone()), Some(version)),
                None => (None, None),
            },
        };
        let detail = match record {
            Record::Seal(Seal { first_commit, .. }) => Some(format!("from {first_commit}")),
            Record::Assertion(Assertion { predicate, .. }) => Some(predicate.to_string()),
            Record::Collection(Collection { members, .. }) => {
                Some(format!("of {} members", grouped(members.len() as u64)))
            }
            Record::RunEvent(RunEvent { state, .. }) => state.map(|state| state.to_string()),
            Record::Link(Link { role, .. }) => Some(role.to_string()),
            Record::SigningKey(SigningKey { key, .. }) => Some(Hash::from_bytes(*key).short()),
            Record::Erasure(Erasure { rows: Some(rows), .. }) => {
                Some(format!("of {} {}", grouped(*rows), if *rows == 1 { "row" } else { "rows" }))
            }
            Record::Erasure(Erasure { texts, .. }) => {
                let texts = texts.len() as u64;
                Some(format!("of {} {}", grouped(texts), if texts == 1 { "text" } else { "texts" }))
            }
            _ => None,
        };
        let node = Node {
            id,
            kind: Some(record.kind()),
            seq,
            commit_time,
            project: record.project().cloned(),
            name,
            version,
            rows: record.rows(),
            file: None,
            detail,
        };
        let shares_its_name = matches!(record, Record::Evaluation(_));
        match self.named_like(&node) {
            Some(existing) if !shares_its_name => Err(Error::DuplicateName { node: node.title(), existing }),
            _ => Ok(node),
        }
    }

    /// Returns the node in a slot.
    pub(super) fn node_at(&self, slot: Slot) -> Node {
        let stored = self.at_slot(slot);
        let title = self.titles.get(stored.title);
        Node {
            id: stored.id,
            kind: title.kind,
            seq: stored.seq.into(),
            commit_time: self.time_of(stored.seq.into()),
            project: title.project.clone(),
            name: title.name.clone(),
            version: title.is_versioned().then_some(stored.version),
            rows: self.rows_at(slot),
            file: self.files.get(&slot).copied(),
            detail: self.details.get(stored.detail).map(str::to_owned),
        }
    }

    pub(super) fn rows_at(&self, slot: Slot) -> Option<u64> {
        let place = self.rows.binary_search_by_key(&slot, |(of, _)| *of).ok()?;
        self.rows.get(place).map(|(_, rows)| *rows)
    }

    /// Returns the next version of a name whose versions are numbered by the graph.
    fn next_version(&self, kind: NodeKind, project: &Name, name: &Name) -> u32 {
        let last = self.titles.named(kind, project, name).last();
        last.map_or(1, |(last, _)| last.saturating_add(1))
    }

    /// Returns the record with the same kind, project, name and version.
    fn named_like(&self, node: &Node) -> Option<Hash> {
        let versions = self.titles.named(node.node_kind()?, node.project.as_ref()?, node.name.as_ref()?);
        let (_, first) = of_version(versions, node.version.unwrap_or(1)).first()?;
        Some(self.at_slot(*first).id)
    }
}
