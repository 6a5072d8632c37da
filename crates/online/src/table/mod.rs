//! The hot table: the rows that lookups of now need, in memory, for every history that a service reads.
//!
//! The apply thread offers it each row that it links, before the read point reaches the row's commit time. A background task merges the
//! older rows, and follows loads, withdrawals and erasures ([`coverage`]). A row that was replaced remains until no reader needs it ([`key_rows`]). In a large cluster,
//! the tables of a node only have the keys of some ranges of buckets (`docs/design/lookups.md#rows-on-other-nodes`).
//!
//! Packing rows when they are written slows large pushes to a history with a table, but the first lookup of a key need not read segments.
//!
//! Invariants:
//! - an answer is the winner among all rows that are visible at its time, or `Unknown`. What is unknown is read from runs and
//!   segments;
//! - memory is bounded. If there is more data, keys that are not looked up are evicted;
//! - nothing that takes as long as a table is large happens on the apply thread, or under one hold of its lock;
//! - lock order: the rows of the state, the hand of [`eviction`], then the tables of histories, in the order of their ids. No thread locks two tables for writing,
//!   or waits for another lock while it holds one for writing.

mod budget;
mod change;
mod coverage;
mod events;
mod eviction;
mod hot_rows;
mod id;
mod key_rows;
mod lock;

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::BuildHasher,
    ops::Range,
    sync::{
        Arc, OnceLock, RwLockReadGuard, RwLockWriteGuard,
        atomic::{AtomicI64, AtomicU64, Ordering},
    },
};

use arrow::array::ArrayRef;
use foldhash::quality::RandomState;
use lineate_aggregate::tree::{EventBatch, EventRow};
use lineate_replica::{Error, Result, expressions::CompileExpression};
use lineate_segment::{Rank, matcher::Visibility, schema::ViewSchema, versions::RowOrder};
use lineate_state::{PreparedPart, catalog::Catalog, meta::Meta, rows::Rows};
use lineate_types::{
    BucketRanges, ClockCorrections, HistoryId, MatchMode, TimestampUs, ViewDefinition, ViewId, Withdrawals,
};
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;

use self::{
    budget::Budget,
    change::KeepFiles,
    coverage::{Coverage, Withdrawn},
    lock::TableLock,
};
use crate::{
    api::CacheStats,
    row::{PackedRow, RowHeader, RowLayout},
};

pub(crate) use change::{Change, ChangeKind, Replacement, Source, ranges_of};
pub(crate) use events::{
    EventTable, KeyedEvent, KeyedTree, Origin, OutdatedKey, Tidied, bytes_of_empty_entry, upcoming_lookups,
    without_columns,
};
pub use events::{WindowMemory, bytes_per_event};
pub(crate) use hot_rows::{CachedRow, Floors, HotRows, Stamp};
pub(crate) use id::TableId;
pub(crate) use key_rows::{KEPT, KeyRows, Winner};

/// The hot tables of a store.
pub(crate) struct HotTable {
    known: RwLock<Known>,
    budget: Arc<Budget>,
    hashing: RandomState,
    /// The last value of [`Rows::generation`].
    generation: AtomicU64,
    /// The number of the last erasure that has left out lost segments.
    placeholder: AtomicU64,
    /// The next shard to evict entries from, counted over all histories.
    hand: Mutex<usize>,
    /// How often a lookup has missed a key whose many events would all evict others.
    costly_misses: AtomicU64,
    /// Expired keys are not searched for before this time.
    next_expiry: AtomicI64,
    /// No copies are dropped for others before this time.
    next_turnover: AtomicI64,
    keep_files: OnceLock<KeepFiles>,
    shards: usize,
    /// Notified when there is background work.
    changed: Arc<Notify>,
    /// Compiles the values and filters of aggregates.
    compile: Option<CompileExpression>,
}

/// The histories that services read.
#[derive(Default)]
struct Known {
    catalog_version: u64,
    histories: BTreeMap<TableId, Arc<HotHistory>>,
    /// For each version of their views, where its rows go.
    targets: BTreeMap<(ViewId, RowOrder), Arc<Target>>,
    /// The tables of aggregates, by the histories of their views.
    events: BTreeMap<HistoryId, Arc<EventTable>>,
    /// For each version of their events or copies, the tables that get its rows.
    event_targets: BTreeMap<ViewId, Arc<[Arc<EventTable>]>>,
}

/// The table of a view that a service reads.
#[derive(Clone)]
pub(crate) enum Table {
    Rows(Arc<HotHistory>),
    Events(Arc<EventTable>),
}

/// The table of one history in one order.
pub(crate) struct HotHistory {
    pub(crate) id: HistoryId,
    pub(crate) order: RowOrder,
    /// The default mode of its view. It is the same in all versions.
    pub(crate) default_mode: MatchMode,
    layout: RwLock<Arc<RowLayout>>,
    rows: TableLock<HotRows>,
}

/// The rows of a view version on their way to the table.
struct Target {
    history: Arc<HotHistory>,
    layout: Arc<RowLayout>,
    /// For each column of the layout, its position in the rows of this version.
    columns: Vec<Option<usize>>,
}

/// A row to offer, with the hash of its key.
pub(crate) type HashedRow = (PackedRow, u64);

/// The memory for which there is a hash table in each history, and the minimum and maximum number of them.
const SHARD_BYTES: usize = 1024 * 1024;
const SHARDS: (usize, usize) = (16, 1024);
/// Rows are added under one lock, so that lookups do not wait long.
const ROWS_AT_ONCE: usize = 64;
/// The orders for which a history can have a table.
const ORDERS: [RowOrder; 2] = [RowOrder::Stored, RowOrder::Events];

impl HotTable {
    /// Tables without rows, which may take `capacity` bytes. A background task fills them.
    pub(crate) fn new(
        meta: &Meta,
        capacity: usize,
        changed: Arc<Notify>,
        compile: Option<CompileExpression>,
    ) -> Self {
        let (fewest, most) = SHARDS;
        let table = Self {
            known: RwLock::default(),
            budget: Arc::new(Budget::new(capacity)),
            hashing: RandomState::default(),
            generation: AtomicU64::new(0),
            placeholder: AtomicU64::new(0),
            hand: Mutex::new(0),
            costly_misses: AtomicU64::new(0),
            next_expiry: AtomicI64::new(TimestampUs::MIN.0),
            next_turnover: AtomicI64::new(TimestampUs::MIN.0),
            keep_files: OnceLock::new(),
            shards: (capacity / SHARD_BYTES).clamp(fewest, most),
            changed,
            compile,
        };
        table.follow_catalog(meta);
        table.follow_withdrawals(meta);
        table
    }

    /// Says how to keep the files that an erasure replaces, until the tables have found the keys that it touched.
    pub(crate) fn keep_files_with(&self, keep: KeepFiles) {
        self.keep_files.get_or_init(|| keep);
    }

    /// Observes a change of the catalog, before it becomes readable.
    pub(crate) fn follow_catalog(&self, meta: &Meta) {
        let catalog = meta.catalog();
        if self.known.read().catalog_version == catalog.version() {
            return;
        }
        let views = catalog.served_views().into_iter();
        let (aggregates, stored): (Vec<_>, Vec<_>) = views.partition(|view| view.aggregates().is_some());
        self.follow_aggregates(catalog, &aggregates);
        let served: BTreeSet<TableId> = stored.iter().map(|view| TableId::of(view)).collect();
        let mut versions: BTreeMap<TableId, Vec<&ViewDefinition>> = BTreeMap::new();
        for view in catalog.every_view() {
            let tables = ORDERS.map(|order| TableId { history: view.history, order });
            for id in tables.into_iter().filter(|id| served.contains(id)) {
                versions.entry(id).or_default().push(view);
            }
        }
        let mut known = self.known.write();
        known.catalog_version = catalog.version();
        known.targets.retain(|_, target| served.contains(&target.history.table_id()));
        known.histories.retain(|id, history| {
            let is_served = served.contains(id);
            if !is_served {
                // Lookups in flight may still use it.
                history.write().end(false);
            }
            is_served
        });
        for (id, versions) in versions {
            if versions.iter().all(|view| known.targets.contains_key(&(view.id, id.order))) {
                continue;
            }
            if let Err(error) = self.learn(&mut known, id, &versions) {
                tracing::error!(history = %id.history, %error, "lookups will read the rows of a history from segments");
            }
        }
        drop(known);
        self.follow_ttls(&stored);
        self.changed.notify_one();
    }

    /// Tells each table when its rows have expired in all of these versions.
    fn follow_ttls(&self, served: &[&ViewDefinition]) {
        let mut ttls = BTreeMap::new();
        for view in served {
            let longest = ttls.entry(TableId::of(view)).or_insert(view.ttl);
            *longest = longest.zip(view.ttl).map(|(one, other)| one.max(other));
        }
        for (id, ttl) in ttls {
            if let Some(history) = self.history(id) {
                history.write().set_ttl(ttl);
            }
        }
    }

    /// Observes withdrawals, before they become readable.
    pub(crate) fn follow_withdrawals(&self, meta: &Meta) {
        if meta.withdrawals().is_empty() {
            return;
        }
        let withdrawn = |history: HistoryId| {
            let rows = meta.withdrawn(history);
            let last = rows.spans().iter().map(|span| span.at).max();
            Withdrawn { rows, since: last.map(|at| meta.clock_corrections().time_of(at)).unwrap_or_default() }
        };
        for history in self.histories() {
            let withdrawn = withdrawn(history.id);
            if *history.read().coverage().withdrawn() != withdrawn {
                history.write().withdraw(withdrawn);
                self.changed.notify_one();
            }
        }
        for table in self.event_tables() {
            let withdrawn = withdrawn(table.recorded_history);
            if *table.read().coverage().withdrawn() != withdrawn {
                table.write().withdraw(withdrawn);
                self.changed.notify_one();
            }
        }
    }

    /// Keeps a table for each of these views of aggregates, and for no others.
    fn follow_aggregates(&self, catalog: &Catalog, served: &[&ViewDefinition]) {
        let (mut before, mut tables) = (self.known.read().events.clone(), BTreeMap::new());
        let served: BTreeMap<HistoryId, _> = served.iter().map(|view| (view.history, *view)).collect();
        for (id, view) in served {
            let new = || EventTable::new(catalog, view, self.compile, self.shards, self.budget.clone());
            match before.remove(&id).map_or_else(|| new().map(Arc::new), Ok) {
                Ok(table) => drop(tables.insert(id, table)),
                Err(error) => tracing::error!(%view, %error, "aggregates cannot be looked up"),
            }
        }
        // Lookups in flight may still use them.
        before.values().for_each(|table| table.write().end(false));
        let mut fed: BTreeMap<HistoryId, Vec<Arc<EventTable>>> = BTreeMap::new();
        tables.values().for_each(|table| fed.entry(table.read_history).or_default().push(table.clone()));
        let views = catalog.every_view().chain(catalog.every_copy());
        let targets = views.filter_map(|view| Some((view.id, fed.get(&view.history)?.as_slice().into())));
        let targets = targets.collect();
        let mut known = self.known.write();
        (known.events, known.event_targets) = (tables, targets);
    }

    /// Adds view versions of a history.
    fn learn(&self, known: &mut Known, id: TableId, versions: &[&ViewDefinition]) -> Result<()> {
        let layout = Arc::new(RowLayout::of(versions.iter().copied())?);
        let default_mode = versions.last().map_or(MatchMode::Event, |view| view.default_mode());
        let history = known.histories.entry(id).or_insert_with(|| {
            let rows = TableLock::new(HotRows::new(self.shards, self.budget.clone()));
            Arc::new(HotHistory {
                id: id.history,
                order: id.order,
                default_mode,
                layout: RwLock::new(layout.clone()),
                rows,
            })
        });
        *history.layout.write() = layout.clone();
        let history = history.clone();
        for view in versions {
            let target = Target::new(history.clone(), layout.clone(), view);
            known.targets.insert((view.id, id.order), Arc::new(target));
        }
        Ok(())
    }

    /// Observes a change of the rows, before it becomes readable.
    pub(crate) fn follow_rows(&self, rows: &Rows) {
        self.follow_erasures(rows);
        // Writes do not change the counter. Their rows are offered.
        if self.generation.swap(rows.generation(), Ordering::Relaxed) == rows.generation() {
            return;
        }
        for history in self.histories() {
            if let Some(changed) = rows.history(history.id) {
                history.write().follow(changed, self.keep_files.get());
            }
        }
        for table in self.event_tables() {
            if let Some(changed) = rows.history(table.read_history) {
                table.write().follow(changed, self.keep_files.get());
            }
        }
        // Also without work for a table, because row files follow the segments.
        self.changed.notify_one();
    }

    /// Observes the erasure without keys that ends in place of one that waits for lost segments.
    fn follow_erasures(&self, rows: &Rows) {
        let last = rows.erasures().last_placeholder();
        if self.placeholder.swap(last, Ordering::Relaxed) != last && last == rows.erasures().begun() {
            self.tables().iter().for_each(|table| table.change_coverage(Coverage::note_lost_erasure));
            self.changed.notify_one();
        }
    }

    /// Adds rows that were just linked, before the read point reaches their commit time.
    pub(crate) fn follow_write(
        &self,
        part: &PreparedPart,
        rows: Range<usize>,
        commit_time: TimestampUs,
        corrections: &ClockCorrections,
    ) {
        let (targets, event_tables) = {
            let known = self.known.read();
            let targets = ORDERS.map(|order| known.targets.get(&(part.view, order)).cloned());
            (targets, known.event_targets.get(&part.view).cloned())
        };
        for table in event_tables.as_deref().unwrap_or_default() {
            if let Err(error) = self.offer_events(table, part, rows.clone(), commit_time, corrections) {
                tracing::error!(history = %table.id, %error, "the table of some aggregates is rebuilt");
                table.write().end(false);
                self.changed.notify_one();
            }
        }
        for target in targets.into_iter().flatten() {
            if let Err(error) = self.offer(&target, part, rows.clone(), commit_time, corrections) {
                tracing::error!(history = %target.history.id, %error, "the hot table of a history is rebuilt");
                target.history.write().end(false);
                self.changed.notify_one();
            }
        }
    }

    fn offer(
        &self,
        target: &Target,
        part: &PreparedPart,
        rows: Range<usize>,
        commit_time: TimestampUs,
        corrections: &ClockCorrections,
    ) -> Result<()> {
        let history = &target.history;
        let (visibility, now) = (history.visibility(corrections.clone()), corrections.time_of(commit_time));
        let outside = || Error::Internal(format!("a write has no rows {rows:?}"));
        let keyed = part.rows.keyed_rows(rows.clone()).ok_or_else(outside)?;
        let (mut headers, mut hashes) = (Vec::with_capacity(rows.len()), Vec::with_capacity(rows.len()));
        {
            let table = history.read();
            for (position, row) in keyed.enumerate() {
                let hash = self.hash(row.key);
                table.note_write(row.key, hash);
                if !table.takes(row.key, row.bucket, hash, row.event_time, now) {
                    continue;
                }
                let rank = Rank {
                    event_time: row.event_time,
                    created_time: row.created_time,
                    commit_time,
                    ordinal: (rows.start + position) as i64,
                };
                headers
                    .push((position, RowHeader::new(row.key, rank, row.deleted, history.order, &visibility)));
                hashes.push(hash);
            }
        }
        if headers.is_empty() {
            return Ok(());
        }
        let batch = match rows.len() == part.rows.rows() {
            true => part.rows.batch().clone(),
            false => part.rows.batch().slice(rows.start, rows.len()),
        };
        let column = |position: &Option<usize>| position.and_then(|position| batch.columns().get(position));
        let columns: Vec<Option<&ArrayRef>> = target.columns.iter().map(column).collect();
        let packed = target.layout.pack(&columns, &headers)?;
        self.add_rows(history, packed.into_iter().zip(hashes), None, now);
        Ok(())
    }

    fn offer_events(
        &self,
        table: &EventTable,
        part: &PreparedPart,
        rows: Range<usize>,
        commit_time: TimestampUs,
        corrections: &ClockCorrections,
    ) -> Result<()> {
        // The rows are linked, so a table that begins later has them among its sources.
        if !table.read().coverage().has_begun() {
            return Ok(());
        }
        let visibility = table.visibility(corrections.clone());
        let outside = || Error::Internal(format!("a write has no rows {rows:?}"));
        let keyed = part.rows.keyed_rows(rows.clone()).ok_or_else(outside)?;
        let events = keyed.enumerate().map(|(position, keyed)| {
            let (event_time, created_time) = (keyed.event_time, keyed.created_time);
            let rank =
                Rank { event_time, created_time, commit_time, ordinal: (rows.start + position) as i64 };
            let visible_at = visibility.visible_at(&rank);
            let row = EventRow {
                row: position,
                rank: table.plan.rank_of(rank, &visibility),
                visible_at,
                deleted: keyed.deleted,
            };
            KeyedEvent { key: keyed.key, hash: self.hash(keyed.key), row }
        });
        let batch = table.batch(&part.rows.batch().slice(rows.start, rows.len()))?;
        self.add_events(
            table,
            &batch,
            &events.collect::<Vec<_>>(),
            Origin::Write,
            corrections.time_of(commit_time),
        );
        Ok(())
    }

    /// Adds rows that were written at `now`, or read then for the change with a clock. Unlocks the table regularly for lookups.
    pub(crate) fn add_rows(
        &self,
        history: &HotHistory,
        rows: impl Iterator<Item = HashedRow>,
        change: Option<u64>,
        now: TimestampUs,
    ) {
        let mut rows = rows.peekable();
        while rows.peek().is_some() {
            let some: Vec<HashedRow> = rows.by_ref().take(ROWS_AT_ONCE).collect();
            let bytes = some.iter().map(|(row, _)| HotRows::KEY_BYTES + row.bytes()).sum();
            if self.budget.missing(bytes) > 0 {
                let expired_before = history.read().expired_before(now);
                if some.iter().any(|(row, _)| row.event_time() >= expired_before) {
                    self.evict_expired(bytes, now);
                }
            }
            // More than are replaced, so that they never accumulate.
            let to_drop = 2 * some.len();
            if some.len() > 1 {
                // Most of the time of an offer is waiting for memory. Lookups can go on meanwhile.
                let table = history.read();
                table.prefetch(some.iter().map(|(_, hash)| *hash));
                table.prefetch_replaced(to_drop, now);
            }
            let mut table = history.write();
            for (row, hash) in some {
                table.offer(row, hash, change, now);
            }
            table.drop_replaced(to_drop, now);
            drop(table);
            self.drop_copies_in_the_way();
        }
    }

    /// Adds events of a batch to a table. Unlocks it regularly for lookups.
    pub(crate) fn add_events(
        &self,
        table: &EventTable,
        batch: &EventBatch,
        events: &[KeyedEvent<'_>],
        origin: Origin,
        now: TimestampUs,
    ) {
        for some in events.chunks(ROWS_AT_ONCE) {
            let needs_room = table.write().offer(batch, some, origin);
            if needs_room {
                self.make_room_to_grow(0, now);
            }
            self.drop_copies_in_the_way();
        }
    }

    /// Adds trees with all stored events of their keys to a table. Unlocks it regularly for lookups.
    pub(crate) fn add_trees(
        &self,
        table: &EventTable,
        trees: Vec<KeyedTree<'_>>,
        origin: Origin,
        now: TimestampUs,
    ) {
        let mut trees = trees.into_iter();
        while trees.len() > 0 {
            let (mut locked, mut needs_room) = (table.write(), false);
            for tree in trees.by_ref().take(ROWS_AT_ONCE) {
                needs_room |= locked.install(tree, origin);
            }
            drop(locked);
            if needs_room {
                self.make_room_to_grow(0, now);
            }
            self.drop_copies_in_the_way();
        }
    }

    /// Restarts all tables, because times of day have changed.
    pub(crate) fn restart(&self) {
        self.tables().iter().for_each(|table| table.end(false));
        self.next_expiry.store(TimestampUs::MIN.0, Ordering::Relaxed);
        self.next_turnover.store(TimestampUs::MIN.0, Ordering::Relaxed);
        self.changed.notify_one();
    }

    /// The table of a history that a service reads.
    pub(crate) fn history(&self, id: TableId) -> Option<Arc<HotHistory>> {
        self.known.read().histories.get(&id).cloned()
    }

    /// The table of a history or of aggregates that a service reads.
    pub(crate) fn table(&self, id: TableId) -> Option<Table> {
        let of_events = || self.known.read().events.get(&id.history).cloned().map(Table::Events);
        self.history(id).map(Table::Rows).or_else(of_events)
    }

    /// Whether a service still reads a table.
    pub(crate) fn has(&self, table: &Table) -> bool {
        match (self.table(table.id()), table) {
            (Some(Table::Rows(known)), Table::Rows(history)) => Arc::ptr_eq(&known, history),
            (Some(Table::Events(known)), Table::Events(table)) => known.has_trees_of(table),
            _ => false,
        }
    }

    /// The tables of all aggregates that services read.
    pub(crate) fn event_tables(&self) -> Vec<Arc<EventTable>> {
        self.known.read().events.values().cloned().collect()
    }

    /// Returns the tables that are outdated, have waiting changes, or do not have these ranges.
    pub(crate) fn to_fill(&self, ranges: BucketRanges) -> Vec<Table> {
        let mut tables = self.tables();
        tables.retain(|table| table.coverage(|coverage| coverage.needs_work(ranges)));
        tables
    }

    /// Whether rows that were erased or removed can still be in memory.
    pub(crate) fn has_erased(&self) -> bool {
        self.tables().iter().any(|table| table.coverage(Coverage::has_erased)) || self.budget.is_freeing()
    }

    /// Whether any table has not merged the rows that existed when it began.
    pub(crate) fn has_new_tables(&self) -> bool {
        self.tables().iter().any(|table| table.coverage(Coverage::is_new))
    }

    /// The limit of the memory of all tables.
    pub(crate) fn capacity_bytes(&self) -> usize {
        self.budget.capacity()
    }

    /// The part of it that new entries can fill.
    pub(crate) fn usable_bytes(&self) -> usize {
        self.budget.usable()
    }

    /// How keys are hashed. This differs from process to process, so that clients cannot choose keys that collide.
    pub(crate) fn hashing(&self) -> RandomState {
        self.hashing.clone()
    }

    /// The hash of a key.
    pub(crate) fn hash(&self, key: &[u8]) -> u64 {
        self.hashing.hash_one(key)
    }

    /// Adds the counters of all tables.
    pub(crate) fn count(&self, stats: &mut CacheStats) {
        self.budget.count(stats);
        stats.folding +=
            self.tables().iter().map(|table| table.coverage(Coverage::backlog) as u64).sum::<u64>();
    }

    /// All tables.
    pub(crate) fn tables(&self) -> Vec<Table> {
        let of_events = self.event_tables().into_iter().map(Table::Events);
        self.histories().into_iter().map(Table::Rows).chain(of_events).collect()
    }

    fn histories(&self) -> Vec<Arc<HotHistory>> {
        self.known.read().histories.values().cloned().collect()
    }
}

impl Table {
    pub(crate) fn id(&self) -> TableId {
        match self {
            Self::Rows(history) => history.table_id(),
            Self::Events(table) => table.table_id(),
        }
    }

    /// The history that it is filled from.
    pub(crate) fn read_history(&self) -> HistoryId {
        match self {
            Self::Rows(history) => history.id,
            Self::Events(table) => table.read_history,
        }
    }

    /// Where the values of each feature are in the rows that lookups find.
    pub(crate) fn layout(&self) -> Arc<RowLayout> {
        match self {
            Self::Rows(history) => history.layout(),
            Self::Events(table) => table.layout.clone(),
        }
    }

    /// Reads which rows it includes, while it is locked.
    pub(crate) fn coverage<T>(&self, read: impl FnOnce(&Coverage) -> T) -> T {
        match self {
            Self::Rows(history) => read(history.read().coverage()),
            Self::Events(table) => read(table.read().coverage()),
        }
    }

    /// Changes which rows it includes.
    pub(crate) fn change_coverage(&self, change: impl FnOnce(&mut Coverage)) {
        match self {
            Self::Rows(history) => {
                let mut table = history.write();
                change(table.coverage_mut());
                table.drop_outdated_copies();
            }
            Self::Events(table) => change(table.write().coverage_mut()),
        }
    }

    /// Ends the table. It is filled again at once, or if it has failed, when the rows of the store change other than by writes.
    pub(crate) fn end(&self, has_failed: bool) {
        match self {
            Self::Rows(history) => history.write().end(has_failed),
            Self::Events(table) => table.write().end(has_failed),
        }
    }

    /// The size of its entries.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Rows(history) => history.read().bytes(),
            Self::Events(table) => table.read().bytes(),
        }
    }

    /// Whether it had no room for some keys.
    pub(crate) fn lacks_keys(&self) -> bool {
        self.coverage(|coverage| coverage.has_begun() && !coverage.is_complete())
    }

    /// Whether it had no room for keys that have not expired at `now`.
    pub(crate) fn lacks_live_keys(&self, now: TimestampUs) -> bool {
        self.lacks_keys()
            && match self {
                Self::Rows(history) => history.read().may_lack_live_rows(now),
                Self::Events(_) => true,
            }
    }
}

impl HotHistory {
    pub(crate) fn table_id(&self) -> TableId {
        TableId { history: self.id, order: self.order }
    }

    /// Locks the table for reading. A thread must not do this twice.
    pub(crate) fn read(&self) -> RwLockReadGuard<'_, HotRows> {
        self.rows.read()
    }

    /// Locks the table for writing. Lookups wait, so keep it short.
    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, HotRows> {
        self.rows.write()
    }

    /// Where the values of each feature are in the packed rows.
    pub(crate) fn layout(&self) -> Arc<RowLayout> {
        self.layout.read().clone()
    }

    /// The approximate memory of a key with a row. Texts and lists only count if the table has rows to tell their size.
    pub(crate) fn key_bytes(&self) -> usize {
        let of_layout = HotRows::KEY_BYTES + self.layout.read().fixed_bytes();
        let table = self.read();
        table.bytes().checked_div(table.entries()).map_or(of_layout, |mean| mean.max(of_layout))
    }

    /// The visibility of rows in the table: mode `served`, without the TTL.
    pub(crate) fn visibility(&self, corrections: ClockCorrections) -> Visibility {
        Visibility {
            mode: MatchMode::Served,
            default_mode: self.default_mode,
            snapshot: TimestampUs::MAX,
            ttl: None,
            corrections,
            withdrawals: Withdrawals::default(),
            late_changes: Default::default(),
        }
    }

    /// The rows that the table leaves out. Locks it for reading.
    pub(crate) fn withdrawn(&self) -> Withdrawals {
        self.read().coverage().withdrawn().rows.clone()
    }
}

impl Target {
    fn new(history: Arc<HotHistory>, layout: Arc<RowLayout>, view: &ViewDefinition) -> Self {
        let schema = ViewSchema::of(view);
        let mut columns = vec![None; layout.schema().fields().len()];
        for position in schema.stated_time().into_iter().chain(schema.features()) {
            let field = schema.arrow().field(position);
            if let Some(column) = layout.position(field.name()).and_then(|column| columns.get_mut(column)) {
                *column = Some(position);
            }
        }
        Self { history, layout, columns }
    }
}
