//! Single records, nodes and texts, for protocols that have their own picture of the graph.
//!
//! Each call holds the lock of the state only while it runs. Records never change, so several calls agree on those that they all see.
//!
//! Listings leave out what the caller may not see. What is asked for by its id is returned in any project, as a trace returns what a node
//! leads to: callers only pass ids that they reached from a node for which they checked the role.

use std::ops::Range;

use lineate_ledger::{
    Commitment, Entry, Record, SealedText,
    graph::{At, Direction, Graph, Node},
    record::{Kind, Role},
};
use lineate_node::{
    OpenedText,
    api::{ForeignName, ImportRequest, Imported, RunRequest, SourceRequest},
};
use lineate_types::{Hash, NodeRef, RunRef};

use crate::{App, Error, Result, access::Need};

/// Reads the ledger for one request. Records and texts are on disk, so reading them belongs on a blocking thread.
#[derive(Clone, Copy)]
pub struct Records<'a>(&'a App);

/// Records among which the latest ones are searched, if the caller may not see all.
const SEARCHED: usize = 10_000;

impl App {
    /// The records of the store.
    pub fn records(&self) -> Records<'_> {
        Records(self)
    }

    /// Whether a node is hidden from the caller because it tells who has access: a change of access, or an agent that only such changes
    /// name. One change can be about several projects, so the caller must audit all.
    pub(crate) fn hides_access(&self, graph: &Graph, id: Hash) -> bool {
        graph.is_about_access(id) && !self.caller().meets_everywhere(Need::Audit)
    }

    /// # Errors
    /// A reference means a node that is [hidden](Self::hides_access).
    pub(crate) fn check_not_about_access(&self, wanted: &NodeRef) -> Result<()> {
        // Such nodes have no names.
        if matches!(wanted, NodeRef::Named { .. } | NodeRef::Alias { .. }) {
            return Ok(());
        }
        let meta = self.node().meta().read();
        match meta.resolve(wanted).is_ok_and(|node| self.hides_access(meta.ledger().graph(), node.id)) {
            true => Err(Error::Forbidden(format!(
                "this tells who has access, and `{}` lacks the role `audit` for all projects; auditors of a project query \
                 `system.grants`",
                self.principal()
            ).into())),
            false => Ok(()),
        }
    }
}

impl Records<'_> {
    /// The number of entries in the ledger.
    pub fn size(self) -> u64 {
        self.0.node().meta().read().ledger().size()
    }

    /// The entry of a record.
    pub fn entry(self, id: &Hash) -> Option<Entry> {
        self.0.node().meta().read().ledger().entry(id)
    }

    /// The entries of one kind in a range of positions.
    pub fn entries(self, positions: &Range<u64>, kind: Kind) -> Vec<Entry> {
        let meta = self.0.node().meta().read();
        let all = meta.ledger().graph().entries_from(positions.start);
        all.take_while(|entry| entry.seq < positions.end).filter(|entry| entry.kind == kind).collect()
    }

    /// The record with an id.
    ///
    /// # Errors
    /// It is lost or damaged.
    pub fn record(self, id: &Hash) -> Result<Option<Record>> {
        Ok(self.0.node().meta().read().ledger().record(id)?)
    }

    /// The record of an entry.
    ///
    /// # Errors
    /// It is lost or damaged.
    pub fn record_of(self, entry: &Entry) -> Result<Record> {
        Ok(self.0.node().meta().read().ledger().record_of(entry)?)
    }

    /// The node with an id.
    pub fn node(self, id: Hash) -> Option<Node> {
        self.0.node().meta().read().ledger().graph().node(id)
    }

    /// The node that a reference means.
    ///
    /// # Errors
    /// There is none.
    pub fn resolve(self, reference: &NodeRef) -> Result<Node> {
        Ok(self.0.node().meta().read().resolve(reference)?)
    }

    /// Visits the nodes of one kind that the caller may see, in log order. `visit` runs under the lock, and must not call the store.
    pub fn for_each(self, kind: Kind, visit: impl FnMut(Node)) {
        let meta = self.0.node().meta().read();
        let ledger = meta.ledger();
        let nodes = ledger.entries_of(kind).filter_map(|entry| ledger.graph().node(entry.record));
        nodes.filter(|node| self.0.may_see(node)).for_each(visit);
    }

    /// The newest nodes that the caller may see, newest first.
    pub fn latest(self, count: usize) -> Vec<Node> {
        let meta = self.0.node().meta().read();
        let ledger = meta.ledger();
        let entries = (0..ledger.size()).rev().take(SEARCHED).filter_map(|seq| ledger.entry_at(seq));
        let nodes = entries.filter_map(|entry| ledger.graph().node(entry.record));
        nodes.filter(|node| self.0.may_see(node)).take(count).collect()
    }

    /// The first node that an edge with this role leads to.
    pub fn neighbour(self, id: Hash, direction: Direction, role: Role) -> Option<Hash> {
        let meta = self.0.node().meta().read();
        let mut edges = meta.ledger().graph().edges(id, direction, At::Newest);
        edges.find(|edge| edge.role == role).map(|edge| edge.target)
    }

    /// The versions that a run or one of its events wrote.
    pub fn generated_by(self, id: Hash) -> Vec<Hash> {
        let meta = self.0.node().meta().read();
        let edges = meta.ledger().graph().edges(id, Direction::Down, At::Newest);
        edges.filter(|edge| edge.role == Role::WasGeneratedBy).map(|edge| edge.target).collect()
    }

    /// The links that name a node.
    pub fn links(self, id: Hash) -> Vec<Hash> {
        let meta = self.0.node().meta().read();
        let graph = meta.ledger().graph();
        let is_link = |id: &Hash| graph.node(*id).is_some_and(|node| node.kind == Some(Kind::Link));
        graph.edges(id, Direction::Down, At::Newest).map(|edge| edge.target).filter(is_link).collect()
    }

    /// The run that wrote a version.
    pub fn writer(self, version: Hash) -> Option<Node> {
        self.run_of(self.neighbour(version, Direction::Up, Role::WasGeneratedBy)?)
    }

    /// The run of a record that is a run itself, or an event of one.
    pub fn run_of(self, id: Hash) -> Option<Node> {
        self.node(self.neighbour(id, Direction::Up, Role::About).unwrap_or(id))
    }

    /// The record of a run.
    ///
    /// # Errors
    /// There is no such run.
    pub fn run(self, run: &RunRef) -> Result<Hash> {
        Ok(self.0.node().records().run(run)?)
    }

    /// The last event of a run, or the run if it has none.
    pub fn last_of_run(self, run: Hash) -> Hash {
        self.0.node().meta().read().ledger().last_of_run(&run).unwrap_or(run)
    }

    /// The records of a run and of its events that came after one of them, newest first. Without `after`, all.
    pub fn of_run(self, run: Hash, after: Option<Hash>) -> Vec<Hash> {
        let meta = self.0.node().meta().read();
        let last = meta.ledger().last_of_run(&run).unwrap_or(run);
        meta.back_from(last).take_while(|id| Some(*id) != after).collect()
    }

    /// A text; none if it was erased or cannot be read.
    pub fn text(self, commitment: Commitment) -> Option<String> {
        self.0.node().texts().text(commitment)
    }

    /// A text as bytes, or why there is none.
    ///
    /// # Errors
    /// Its file cannot be read.
    pub fn open_text(self, commitment: Commitment) -> Result<OpenedText> {
        Ok(self.0.node().texts().open_text(commitment)?)
    }

    /// A text with its salt; none if it was erased.
    ///
    /// # Errors
    /// It is lost or damaged.
    pub fn erasable_text(self, commitment: Commitment) -> Result<Option<SealedText>> {
        Ok(self.0.node().texts().sealed_text(commitment)?)
    }

    /// Those of some items whose texts are not erased.
    pub fn not_erased<T: Copy>(self, items: &[T], text: impl Fn(&T) -> Commitment) -> Vec<T> {
        let meta = self.0.node().meta().read();
        let erased = meta.ledger().erased();
        items.iter().copied().filter(|item| !erased.contains(&text(item))).collect()
    }

    /// Records what another tool reported, under names by which it is found again.
    ///
    /// # Errors
    /// It is invalid, or the caller may not write in its project.
    pub async fn import(self, request: ImportRequest) -> Result<Hash> {
        let writer = self.0.for_writing()?;
        match &request.what {
            Imported::Source(SourceRequest { project, .. }) | Imported::Run(RunRequest { project, .. }) => {
                writer.project(project.clone()).map(drop)?;
            }
            Imported::RunEvent(event) => writer.check_run(&event.run)?,
            // A job writes one end, and only reads the other.
            Imported::Link(link) => {
                writer.check_node(&link.from)?;
                self.0.for_reading()?.check_node(&link.to)?;
            }
        }
        Ok(self.0.node().records().import(self.0.principal(), request).await?)
    }

    /// The records that were imported under a name, oldest first.
    ///
    /// # Errors
    /// This node does not lead.
    pub async fn imported(self, name: &ForeignName) -> Result<Vec<Hash>> {
        Ok(self.0.node().records().imported(name).await?)
    }

    /// Like [`Self::imported`], from a position on, and with their positions.
    ///
    /// # Errors
    /// This node does not lead.
    pub async fn imported_from(self, name: &ForeignName, first: u32) -> Result<Vec<(u32, Hash)>> {
        Ok(self.0.node().records().imported_from(name, first).await?)
    }
}
