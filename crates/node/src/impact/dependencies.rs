//! The edges of a record: those in the ledger, and those that follow from the catalog and from the order of records.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use lineate_ledger::{
    Record,
    graph::{Direction, Node, Relation},
    record::{Kind, Role, RunState},
};
use lineate_state::{
    LoadId,
    catalog::watches::holds_rows_of,
    meta::{DatasetState, LoadState, Meta},
};
use lineate_types::{Hash, HistoryId, TimestampUs, ViewDefinition, ViewId};

use super::timed_datasets::TimedDatasets;
use crate::meta::{QUERY_JOB, empty_parameter};

/// How a record depends on another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Dependency {
    /// A load or seal was written to a view.
    WrittenTo,
    /// A view answers with the rows of a load or seal.
    Stores,
    /// Two versions of a view have one history.
    SharesRows,
    /// A view has windows over another one, by any key, or is derived from it.
    Computed,
    /// A view was filled from another one.
    Filled,
    /// A view gets its held rows when they are released.
    Held,
    /// A service reads a view: for its features, its keys or its on-demand features.
    Serves,
    /// A training set was made with a service.
    Joined,
    /// A training set has a feature of a view as a target.
    Target,
    /// A collection has a load, a seal or another collection.
    Member,
    /// A training set, refresh, fill or release has read a load, a seal or a collection.
    ReadRows,
    /// A run or a link names a view or service as an input.
    Names,
    /// Such a run names no rows, and could read a load or seal.
    CouldRead,
    /// A run or a recorded query has any other input.
    Input,
    /// An event continues a run.
    Continues,
    /// A run has made a record.
    Output,
    /// A model was registered before its run reported any input.
    LaterInput,
    /// A record was made from a file, or a link says what it was made from.
    MadeFrom,
}

/// A dependency, and the record at its other end.
pub(super) type Edge = (Dependency, Hash);

/// Lists edges within a prefix of the ledger, and caches what many records share.
#[derive(Debug, Default)]
pub struct Dependencies {
    size: u64,
    views: OnceCell<ViewIndex>,
    /// Pairs of a source and the view that was filled from it.
    fills: OnceCell<BTreeSet<(ViewId, ViewId)>>,
    readers: BTreeMap<HistoryId, Vec<Reader>>,
    /// For each run, the records that depend on one of its events without naming it.
    of_runs: BTreeMap<Hash, Vec<(Hash, Edge)>>,
    unlisted: Unlisted,
    pub(super) timed: Option<TimedDatasets>,
}

/// The far ends of [`Dependency::CouldRead`], by history. Every load can have such an edge to every run, so a walk lists each end once.
#[derive(Debug, Default)]
struct Unlisted {
    are_taken: bool,
    readers: BTreeMap<HistoryId, Vec<Reader>>,
    /// Loads and seals, with the commit times at which they could be read.
    rows: BTreeMap<HistoryId, Vec<(Hash, Range<TimestampUs>)>>,
}

#[derive(Debug, Default)]
struct ViewIndex {
    by_record: BTreeMap<Hash, ViewId>,
    /// The versions with a history, and the windows over them.
    by_history: BTreeMap<HistoryId, Vec<Hash>>,
}

/// A record that names a view but no rows, with the commit times between which it can have read.
#[derive(Debug, Clone, Copy)]
struct Reader {
    record: Hash,
    first: TimestampUs,
    last: TimestampUs,
}

impl Reader {
    fn could_read(&self, visible: &Range<TimestampUs>) -> bool {
        visible.start < self.last && self.first < visible.end
    }
}

impl Dependencies {
    /// For the first `size` entries of the ledger.
    pub fn at(size: u64) -> Self {
        Self { size, ..Self::default() }
    }

    /// Begins a walk that follows all edges that it lists, which a trace with a greatest depth does not.
    pub fn begin_walk(&mut self) {
        self.unlisted = Unlisted { are_taken: true, ..Unlisted::default() };
        if let Some(timed) = &mut self.timed {
            timed.unlisted.clear();
        }
    }

    /// Whether something that happened at a commit time is within the prefix.
    pub(super) fn has_happened(&self, meta: &Meta, time: Option<TimestampUs>) -> bool {
        let last = meta.ledger().entry_at(self.size.saturating_sub(1));
        time.zip(last).is_some_and(|(time, last)| time <= last.commit_time)
    }

    pub(super) fn has_record(&self, meta: &Meta, id: &Hash) -> bool {
        meta.ledger().entry(id).is_some_and(|entry| entry.seq < self.size)
    }

    /// All edges of a record in one direction, except [`Self::possible_readers`].
    pub(super) fn of(&mut self, meta: &Meta, id: Hash, kind: Kind, direction: Direction) -> Vec<Edge> {
        let mut edges = self.recorded(meta, id, kind, direction);
        edges.extend(self.inferred(meta, id, kind, direction));
        let stored = match (kind, direction) {
            (Kind::Load | Kind::Seal, Direction::Down) => {
                self.related(meta, id, Direction::Up, Role::SpecializationOf)
            }
            (Kind::View, Direction::Up) => self.related(meta, id, Direction::Down, Role::SpecializationOf),
            _ => Vec::new(),
        };
        edges.extend(stored.into_iter().map(|far| (Dependency::Stores, far)));
        if (kind, direction) == (Kind::View, Direction::Down) {
            let written = self.related(meta, id, Direction::Down, Role::SpecializationOf);
            edges.extend(written.into_iter().map(|far| (Dependency::WrittenTo, far)));
        }
        if let Some(view) = self.view(meta, id) {
            edges.extend(self.between_views(meta, view, direction));
        }
        edges
    }

    /// Like [`Self::of`] upwards, without the edges from a view to its loads and seals, which can be many.
    pub(super) fn up_without_rows(&mut self, meta: &Meta, id: Hash, kind: Kind) -> Vec<Edge> {
        self.without_rows(meta, id, kind, Direction::Up)
    }

    /// Like [`Self::of`], without the edges from a view to its loads and seals, or from these down to their view.
    pub(super) fn without_rows(
        &mut self,
        meta: &Meta,
        id: Hash,
        kind: Kind,
        direction: Direction,
    ) -> Vec<Edge> {
        let mut edges = self.recorded(meta, id, kind, direction);
        edges.extend(self.inferred(meta, id, kind, direction));
        if let Some(view) = self.view(meta, id) {
            edges.extend(self.between_views(meta, view, direction));
        }
        edges
    }

    /// The edges from a view to those of its loads, seals and collections that a run or a link names.
    pub(super) fn named_rows(&self, meta: &Meta, view: Hash) -> Vec<Edge> {
        let named = meta.ledger().graph().named_rows_of_view(view, self.size);
        named.into_iter().map(|rows| (Dependency::WrittenTo, rows)).collect()
    }

    /// Enough loads and seals of a history to reach every record that has one of them as an input.
    pub(super) fn rows_leading_to_all_users(&self, meta: &Meta, history: HistoryId) -> Vec<Hash> {
        let views = self.views_of(meta, history).into_iter();
        views.flat_map(|view| meta.ledger().graph().rows_leading_to_all_users(view, self.size)).collect()
    }

    /// The edges from a load or seal to the records that name its view, and could read it.
    pub(super) fn possible_readers(&mut self, meta: &Meta, id: Hash, kind: Kind) -> Vec<Edge> {
        let history = matches!(kind, Kind::Load | Kind::Seal).then(|| self.history_of(meta, id)).flatten();
        let Some(history) = history else { return Vec::new() };
        if !self.unlisted.readers.contains_key(&history) {
            let readers = self.readers(meta, history).to_vec();
            self.unlisted.readers.insert(history, readers);
        }
        // Without readers, the record of a seal need not be read.
        let readers = self.unlisted.readers.get_mut(&history).filter(|readers| !readers.is_empty());
        let Some(readers) = readers else { return Vec::new() };
        let visible = visible(meta, id);
        let listed = list(readers, self.unlisted.are_taken, |one| one.could_read(&visible));
        listed.into_iter().map(|one| (Dependency::CouldRead, one.record)).collect()
    }

    /// The view versions that a training set was joined with.
    pub(super) fn joined_views<'m>(&self, meta: &'m Meta, dataset: Hash) -> Vec<&'m ViewDefinition> {
        let plans = self.related(meta, dataset, Direction::Up, Role::HadPlan);
        plans.into_iter().filter_map(|plan| self.view(meta, plan)).collect()
    }

    /// The view version with this record, or those that the service with this record reads.
    pub(super) fn named_views<'m>(&self, meta: &'m Meta, record: Hash) -> Vec<&'m ViewDefinition> {
        let served = self.related(meta, record, Direction::Up, Role::HadMember);
        served.into_iter().chain([record]).filter_map(|view| self.view(meta, view)).collect()
    }

    /// The view version that a load or seal was written to.
    pub(super) fn written_view<'m>(&self, meta: &'m Meta, rows: Hash) -> Option<&'m ViewDefinition> {
        self.view(meta, meta.ledger().graph().relations(rows, Direction::Up, self.size).next()?.far)
    }

    /// The definition of the view version with this record.
    pub(super) fn view<'m>(&self, meta: &'m Meta, record: Hash) -> Option<&'m ViewDefinition> {
        meta.catalog().view_by_id(*self.index(meta).by_record.get(&record)?)
    }

    /// The view versions that answer with the rows of a history.
    pub(super) fn views_of(&self, meta: &Meta, history: HistoryId) -> Vec<Hash> {
        self.index(meta).by_history.get(&history).cloned().unwrap_or_default()
    }

    /// The loads and seals of a history.
    pub(super) fn rows_of(&self, meta: &Meta, history: HistoryId) -> Vec<Hash> {
        let views = self.views_of(meta, history).into_iter();
        views.flat_map(|view| self.related(meta, view, Direction::Down, Role::SpecializationOf)).collect()
    }

    /// The records that name a view with this history, or a service that reads it.
    pub(super) fn naming(&self, meta: &Meta, history: HistoryId) -> BTreeSet<Hash> {
        let views = self.views_of(meta, history).into_iter();
        let mut edges: Vec<Edge> =
            views.flat_map(|view| self.recorded(meta, view, Kind::View, Direction::Down)).collect();
        for service in ends(&edges, Dependency::Serves) {
            edges.extend(self.recorded(meta, service, Kind::Service, Direction::Down));
        }
        ends(&edges, Dependency::Names)
    }

    /// Those of them that name no rows, and could read between these commit times.
    pub(super) fn could_read(
        &mut self,
        meta: &Meta,
        history: HistoryId,
        visible: &Range<TimestampUs>,
    ) -> Vec<Hash> {
        self.readers(meta, history)
            .iter()
            .filter(|one| one.could_read(visible))
            .map(|one| one.record)
            .collect()
    }

    /// The last commit time at which one of some records can have read a view that it names without its rows. A computed view has no such
    /// time.
    pub fn last_read(
        &mut self,
        meta: &Meta,
        view: Hash,
        is_among: impl Fn(&Hash) -> bool,
    ) -> Option<TimestampUs> {
        let history = self.view(meta, view)?.recorded_history();
        let readers = self.readers(meta, history).iter().filter(|one| is_among(&one.record));
        readers.map(|one| one.last).filter(|last| *last < TimestampUs::MAX).max()
    }

    /// The commit time from which a record can have read its inputs: for an event, that of its run.
    pub(super) fn began(&self, meta: &Meta, id: Hash) -> TimestampUs {
        let entry = meta.ledger().entry(&self.run_of(meta, id)).filter(|entry| entry.kind != Kind::View);
        entry.map_or(TimestampUs::MIN, |entry| entry.commit_time)
    }

    fn index(&self, meta: &Meta) -> &ViewIndex {
        self.views.get_or_init(|| {
            let mut index = ViewIndex::default();
            for view in meta.catalog().every_view() {
                let Some(record) = meta.view_record(view.id) else { continue };
                index.by_record.insert(record, view.id);
                index.by_history.entry(view.recorded_history()).or_default().push(record);
            }
            index
        })
    }

    /// The other ends of the edges with a role, without those that were added later.
    fn related(&self, meta: &Meta, id: Hash, direction: Direction, role: Role) -> Vec<Hash> {
        let relations = meta.ledger().graph().relations(id, direction, self.size);
        relations.filter(|one| one.role == role && !one.is_learned).map(|one| one.far).collect()
    }

    /// The edges that records state, except those from a view down to its loads and seals.
    fn recorded(&self, meta: &Meta, id: Hash, kind: Kind, direction: Direction) -> Vec<Edge> {
        let edge = |relation: Relation| {
            let dependency = match direction {
                Direction::Up => classify(&relation, kind, relation.kind),
                Direction::Down => classify(&relation, relation.kind, kind),
            };
            Some((dependency?, relation.far))
        };
        let graph = meta.ledger().graph();
        let mut edges: Vec<Edge> = if (kind, direction) == (Kind::View, Direction::Down) {
            graph.readers_of_view(id, self.size).into_iter().filter_map(edge).collect()
        } else {
            graph.relations(id, direction, self.size).filter_map(edge).collect()
        };
        // The store repeats the inputs of a computed view as links.
        let computed = ends(&edges, Dependency::Computed);
        edges.retain(|(dependency, far)| *dependency != Dependency::Names || !computed.contains(far));
        // The other views of a training set are reached through its service.
        edges.retain(|&(dependency, far)| {
            let (dataset, view) = if direction == Direction::Up { (id, far) } else { (far, id) };
            dependency != Dependency::Target || !target_features(meta, dataset, view).is_empty()
        });
        edges
    }

    fn between_views(&self, meta: &Meta, view: &ViewDefinition, direction: Direction) -> Vec<Edge> {
        let versions = self.views_of(meta, view.history).into_iter().filter_map(|id| self.view(meta, id));
        let versions = versions.filter(|other| other.history == view.history && other.id != view.id);
        let mut edges: Vec<_> = versions.map(|other| (Dependency::SharesRows, other.id)).collect();
        let fills = self.fills.get_or_init(|| {
            let fills =
                meta.filling_loads().filter_map(|(_, load)| Some((load.kind().copied_from()?.view, load)));
            fills
                .filter(|(_, load)| self.has_record(meta, &load.record))
                .map(|(from, load)| (from, load.view))
                .collect()
        });
        let fills =
            fills.iter().map(|(from, to)| if direction == Direction::Down { (from, to) } else { (to, from) });
        edges.extend(
            fills
                .filter(|(near, far)| **near == view.id && near != far)
                .map(|(_, far)| (Dependency::Filled, *far)),
        );
        // Upstream, held rows only count once they are released, which is a fill.
        if let Some(name) = holds_rows_of(view).filter(|_| direction == Direction::Down) {
            let is_removed = |id| {
                self.has_happened(
                    meta,
                    meta.view_record(id).and_then(|record| meta.ledger().removed_at(&record)),
                )
            };
            let named = meta
                .catalog()
                .every_view()
                .filter(|other| other.project == view.project && other.name.as_str() == name);
            edges.extend(
                named.filter(|other| !is_removed(other.id)).map(|other| (Dependency::Held, other.id)),
            );
        }
        let edges =
            edges.into_iter().filter_map(|(dependency, id)| Some((dependency, meta.view_record(id)?)));
        edges.filter(|(_, far)| self.has_record(meta, far)).collect()
    }

    /// The edges that follow from what a run reported, and when.
    fn inferred(&mut self, meta: &Meta, id: Hash, kind: Kind, direction: Direction) -> Vec<Edge> {
        match (direction, kind) {
            (Direction::Down, Kind::RunEvent) => {
                let run = self.run_of(meta, id);
                let own = self.of_run(meta, run).iter().filter(|(_, (_, event))| *event == id);
                own.map(|(user, (dependency, _))| (*dependency, *user)).collect()
            }
            (Direction::Down, _) => Vec::new(),
            (Direction::Up, _) => self.inferred_inputs(meta, id, kind),
        }
    }

    fn inferred_inputs(&mut self, meta: &Meta, id: Hash, kind: Kind) -> Vec<Edge> {
        let (mut edges, mut has_definition) = (Vec::new(), false);
        for input in meta.ledger().graph().relations(id, Direction::Up, self.size) {
            let is_named = input.is_learned || input.role == Role::Used;
            has_definition |= is_named && matches!(input.kind, Kind::View | Kind::Service);
            if (is_named && input.kind == Kind::Run) || kind == Kind::Model {
                let run = self.run_of(meta, input.far);
                edges.extend(
                    self.of_run(meta, run).iter().filter(|(user, _)| *user == id).map(|(_, edge)| *edge),
                );
            }
        }
        if !has_definition {
            return edges;
        }
        let named = ends(&self.recorded(meta, id, kind, Direction::Up), Dependency::Names);
        let views = named.into_iter().flat_map(|one| self.named_views(meta, one));
        for history in views.map(ViewDefinition::recorded_history).collect::<BTreeSet<_>>() {
            let Some(reader) = self.reader(meta, id, history) else { continue };
            if !self.unlisted.rows.contains_key(&history) {
                let rows = self.rows_of(meta, history).into_iter().map(|rows| (rows, visible(meta, rows)));
                self.unlisted.rows.insert(history, rows.collect());
            }
            let rows = self.unlisted.rows.entry(history).or_default();
            let listed = list(rows, self.unlisted.are_taken, |(_, visible)| reader.could_read(visible));
            edges.extend(listed.into_iter().map(|(rows, _)| (Dependency::CouldRead, rows)));
        }
        edges
    }

    /// The history of a load, a seal or a collection.
    pub(super) fn history_of(&self, meta: &Meta, rows: Hash) -> Option<HistoryId> {
        // The first edge of a collection leads to a member, and that of a load or seal to its view.
        let first = |id: Hash| meta.ledger().graph().relations(id, Direction::Up, self.size).next();
        let next = |one: &Relation| is_rows(one.kind).then(|| first(one.far)).flatten();
        Some(self.view(meta, std::iter::successors(first(rows), next).last()?.far)?.history)
    }

    fn readers(&mut self, meta: &Meta, history: HistoryId) -> &[Reader] {
        if !self.readers.contains_key(&history) {
            let readers = self
                .naming(meta, history)
                .into_iter()
                .filter_map(|id| self.reader(meta, id, history))
                .collect();
            self.readers.insert(history, readers);
        }
        self.readers.get(&history).map_or(&[], Vec::as_slice)
    }

    /// Whether a record is a query that lists all that it has read of a history. Another run can name a load, and read others too.
    fn lists_its_rows(&self, meta: &Meta, record: Hash, history: HistoryId) -> bool {
        let graph = meta.ledger().graph();
        // A run that goes on, or registers a model, only shares the name of the job.
        let goes_on =
            |user: Relation| is_event(&user) || (user.role, user.kind) == (Role::WasGeneratedBy, Kind::Model);
        if !graph.node(record).is_some_and(|node| is_query(&node))
            || graph.relations(record, Direction::Down, self.size).any(goes_on)
        {
            return false;
        }
        // Clients record a query as completed. A run that was started or imported can read more later.
        let Ok(Some(Record::Run(run))) = meta.ledger().record(&record) else { return false };
        if run.state != RunState::Completed || run.foreign.is_some() {
            return false;
        }
        let mut rows = graph.relations(record, Direction::Up, self.size).filter(|input| is_rows(input.kind));
        run.parameters.contains_key(&empty_parameter(history))
            || rows.any(|input| self.history_of(meta, input.far) == Some(history))
    }

    /// `None` for a query that says which rows of the history it has read.
    fn reader(&self, meta: &Meta, record: Hash, history: HistoryId) -> Option<Reader> {
        let (graph, entry) = (meta.ledger().graph(), meta.ledger().entry(&record)?);
        if self.lists_its_rows(meta, record, history) {
            return None;
        }
        // A run can name its inputs first, and read them at any time before its last output.
        let steps = self.with_events(meta, self.run_of(meta, record)).into_iter();
        let users = steps.flat_map(|step| graph.relations(step, Direction::Down, self.size));
        let outputs =
            users.filter(|user| user.is_learned || matches!(user.role, Role::WasGeneratedBy | Role::Used));
        let times =
            outputs.filter_map(|output| meta.ledger().entry(&output.far)).map(|made| made.commit_time);
        let last = match entry.kind {
            Kind::Run | Kind::RunEvent => times.fold(entry.commit_time, Ord::max),
            Kind::View => TimestampUs::MAX,
            _ => entry.commit_time,
        };
        Some(Reader { record, first: self.began(meta, record), last })
    }

    /// The run of an event, and any other record as it is.
    fn run_of(&self, meta: &Meta, id: Hash) -> Hash {
        let first = meta.ledger().graph().relations(id, Direction::Up, self.size).next();
        first.filter(|one| one.role == Role::About && one.kind == Kind::Run).map_or(id, |run| run.far)
    }

    /// A run and its events, oldest first.
    fn with_events(&self, meta: &Meta, run: Hash) -> Vec<Hash> {
        let events = meta.ledger().graph().relations(run, Direction::Down, self.size).filter(is_event);
        [run].into_iter().chain(events.map(|event| event.far)).collect()
    }

    fn of_run(&mut self, meta: &Meta, run: Hash) -> &[(Hash, Edge)] {
        if !self.of_runs.contains_key(&run) {
            let users = self.users_of_events(meta, run);
            self.of_runs.insert(run, users);
        }
        self.of_runs.get(&run).map_or(&[], Vec::as_slice)
    }

    fn users_of_events(&self, meta: &Meta, run: Hash) -> Vec<(Hash, Edge)> {
        let (graph, mut users, mut last_event) = (meta.ledger().graph(), Vec::new(), None);
        // A record that names a run means all that the run had reported by then. Links come last.
        for user in graph.relations(run, Direction::Down, self.size) {
            if is_event(&user) {
                last_event = Some(user.far);
            } else if user.is_learned || user.role == Role::Used {
                users.extend(last_event.map(|event| (user.far, (Dependency::MadeFrom, event))));
            }
        }
        let Some(last_event) = last_event else { return users };
        let steps = self.with_events(meta, run);
        let has_input =
            |step: &Hash| graph.relations(*step, Direction::Up, self.size).any(|one| one.role == Role::Used);
        for step in steps.iter().take(steps.iter().position(has_input).unwrap_or(0)) {
            let models =
                graph.relations(*step, Direction::Down, self.size).filter(|made| made.kind == Kind::Model);
            users.extend(models.map(|model| (model.far, (Dependency::LaterInput, last_event))));
        }
        users
    }
}

/// Whether a record is the run that stands for a query.
pub(super) fn is_query(node: &Node) -> bool {
    node.kind == Some(Kind::Run) && node.name.as_ref().is_some_and(|job| job.as_str() == QUERY_JOB)
}

/// The features of a view that a training set has as targets. Both are given by their records.
pub(super) fn target_features(meta: &Meta, dataset: Hash, view: Hash) -> BTreeSet<String> {
    let Some(node) = meta.ledger().graph().node(dataset) else { return BTreeSet::new() };
    if let Some(set) = stored_dataset(meta, &node) {
        let targets = set.draft.spine.targets().iter();
        let of_view = targets.filter(|target| meta.view_record(target.view) == Some(view));
        return of_view.map(|target| target.feature.to_string()).collect();
    }
    let Ok(Some(Record::Dataset(removed))) = meta.ledger().record(&dataset) else { return BTreeSet::new() };
    let targets = removed.spine.targets.into_iter().flatten();
    targets.filter(|target| target.view == view).map(|target| target.feature.to_string()).collect()
}

/// The training set with this node, unless it was removed.
pub(super) fn stored_dataset<'m>(meta: &'m Meta, node: &Node) -> Option<&'m DatasetState> {
    let versions = meta.dataset_versions(node.project.as_ref()?, node.name.as_ref()?);
    versions.get(versions.binary_search_by_key(&node.version?, |set| set.version).ok()?)
}

/// The load with this record.
pub fn load_of(meta: &Meta, record: Hash) -> Option<(LoadId, &LoadState)> {
    let name = meta.ledger().graph().node(record).filter(|node| node.kind == Some(Kind::Load))?.name?;
    let id = LoadId(name.as_str().strip_prefix('l')?.parse().ok()?);
    Some((id, meta.load(id)?))
}

/// The commit time up to which a refresh or a fill has read.
pub(super) fn read_up_to(meta: &Meta, id: LoadId, load: &LoadState) -> TimestampUs {
    let refreshed = meta.refresh_change(id).map(|(position, _)| position.up_to);
    refreshed.or(load.kind().copied_from().map(|from| from.up_to)).unwrap_or(load.commit_time)
}

/// What an edge of the ledger means. `None` if no data flows along it.
fn classify(relation: &Relation, later: Kind, earlier: Kind) -> Option<Dependency> {
    let is_definition = matches!(earlier, Kind::View | Kind::Service);
    Some(match relation.role {
        _ if relation.is_learned && is_definition => Dependency::Names,
        Role::Generated if relation.is_learned => Dependency::Output,
        _ if relation.is_learned => Dependency::MadeFrom,
        Role::Used if is_definition => Dependency::Names,
        Role::Used => Dependency::Input,
        Role::WasGeneratedBy => Dependency::Output,
        Role::WasDerivedFrom if is_definition => Dependency::Computed,
        Role::WasDerivedFrom if is_rows(earlier) => Dependency::ReadRows,
        Role::WasDerivedFrom => Dependency::MadeFrom,
        Role::HadMember if is_definition => Dependency::Serves,
        Role::HadMember => Dependency::Member,
        Role::HadPlan if earlier == Kind::Service => Dependency::Joined,
        Role::HadPlan if earlier == Kind::View => Dependency::Target,
        Role::SpecializationOf => Dependency::WrittenTo,
        Role::About | Role::WasRevisionOf if later == Kind::RunEvent => Dependency::Continues,
        // A reported output is reached by the edge that is learned from it.
        Role::HadPlan
        | Role::Generated
        | Role::About
        | Role::WasRevisionOf
        | Role::PartOf
        | Role::Invalidated
        | Role::WasAttributedTo
        | Role::WasAssociatedWith => return None,
    })
}

/// The commit times at which rows of a load or seal could be read; all times if its record is damaged.
fn visible(meta: &Meta, rows: Hash) -> Range<TimestampUs> {
    if let Some((_, load)) = load_of(meta, rows) {
        return load.commit_time..meta.withdrawn_at(load).unwrap_or(TimestampUs::MAX);
    }
    match meta.ledger().record(&rows) {
        Ok(Some(Record::Seal(seal))) => seal.first_commit..TimestampUs::MAX,
        _ => TimestampUs::MIN..TimestampUs::MAX,
    }
}

/// Returns the wanted items, and removes them if they are taken.
fn list<T: Clone>(items: &mut Vec<T>, are_taken: bool, is_wanted: impl Fn(&T) -> bool) -> Vec<T> {
    match are_taken {
        true => items.extract_if(.., |item| is_wanted(item)).collect(),
        false => items.iter().filter(|item| is_wanted(item)).cloned().collect(),
    }
}

fn ends(edges: &[Edge], wanted: Dependency) -> BTreeSet<Hash> {
    edges.iter().filter(|(dependency, _)| *dependency == wanted).map(|(_, far)| *far).collect()
}

pub(super) fn is_rows(kind: Kind) -> bool {
    matches!(kind, Kind::Load | Kind::Seal | Kind::Collection)
}

fn is_event(relation: &Relation) -> bool {
    relation.role == Role::About && relation.kind == Kind::RunEvent && !relation.is_learned
}
