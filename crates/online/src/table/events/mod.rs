//! The table of a view of aggregates: for each key, a tree of its events within the longest window. If a window has no start, the tree
//! also has a summary of all older events. A large key has summaries for most of its windows, too.
//!
//! It is named by the history of the view, which has no rows, and is fed from the history of the events or of their copy. It shares the
//! budget and the rules of [coverage](super::coverage) with the tables of rows. Values and filters are computed outside its lock.

mod entry;
mod trees;

use std::{
    env,
    sync::{Arc, RwLockReadGuard, RwLockWriteGuard},
    time::Instant,
};

use arrow::{
    array::{ArrayRef, RecordBatch, RecordBatchOptions, new_null_array},
    datatypes::{FieldRef, Schema, SchemaRef},
};
use lineate_aggregate::{
    Windows,
    tree::{EventBatch, EventRow, EventTree, PartSizes, Shape, Value},
};
use lineate_replica::{Result, expressions::CompileExpression, read::EventPlan};
use lineate_segment::{Rank, matcher::Visibility, versions::RowOrder};
use lineate_state::catalog::Catalog;
use lineate_types::{
    Aggregates, ClockCorrections, HistoryId, MatchMode, TimestampUs, ViewDefinition, Withdrawals,
};
use parking_lot::{Condvar, Mutex, MutexGuard};

pub(crate) use self::entry::bytes_of_empty_entry;
use self::trees::EventTrees;
use super::{TableId, budget::Budget, coverage::Untouched, lock::TableLock};
use crate::row::{PackedRow, RowHeader, RowLayout};

pub(crate) use trees::{Origin, OutdatedKey, Tidied, upcoming_lookups};

/// The most events whose values a lookup counts one by one. It holds the lock, so the apply thread waits, and other lookups wait behind it.
const COUNTED_LOCKED: u64 = 65_536;
/// Keys share this many turns for reading their parts.
const PART_TURNS: usize = 32;
/// Tests set this variable, so that keys with a few events have parts.
const TINY_PARTS: &str = "LINEATE_TEST_TINY_PARTS";

/// The table of one version of a view of aggregates. Clones share the trees.
#[derive(Clone)]
pub(crate) struct EventTable {
    /// The history of the view.
    pub(crate) id: HistoryId,
    /// The history with the events.
    pub(crate) read_history: HistoryId,
    /// The same, or the one that it is a copy of.
    pub(super) recorded_history: HistoryId,
    pub(crate) default_mode: MatchMode,
    /// The plan of all features of the view.
    pub(crate) plan: Arc<EventPlan>,
    /// Where the aggregates are in the result of a lookup. Its cells have the order of the features.
    pub(crate) layout: Arc<RowLayout>,
    /// The stored columns that events are made from.
    pub(crate) columns: SchemaRef,
    pub(crate) shape: Arc<Shape>,
    trees: Arc<TableLock<EventTrees>>,
    /// Lookups that need the same parts take turns, so that only the first one reads them.
    part_turns: Arc<[Mutex<()>; PART_TURNS]>,
    /// Wakes the lookups that wait for the reader of a large key. Its mutex is taken before the lock of the trees.
    released: Arc<(Mutex<()>, Condvar)>,
    selection: Selection,
}

/// The aggregates that lookups compute.
#[derive(Clone)]
struct Selection {
    /// Computes them from runs and segments.
    plan: Arc<EventPlan>,
    /// Reads them from trees.
    shape: Arc<Shape>,
    /// The positions of the others, which are null.
    omitted: Vec<usize>,
}

/// An event to offer, with its key.
#[derive(Clone, Copy)]
pub(crate) struct KeyedEvent<'k> {
    pub(crate) key: &'k [u8],
    pub(crate) hash: u64,
    pub(crate) row: EventRow,
}

/// A tree that was built outside the table, with its key.
pub(crate) struct KeyedTree<'k> {
    pub(crate) key: &'k [u8],
    pub(crate) hash: u64,
    pub(crate) tree: EventTree,
}

/// Estimates of the memory that lookups of some aggregates need.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WindowMemory {
    /// For each event within the longest window.
    pub per_event: usize,
    /// For all older events of a key. It is zero unless a window has no start.
    pub per_key: usize,
    /// A key with more events than this in its windows keeps only summaries of most of them.
    pub large_key: usize,
    /// For each of those events.
    pub per_folded_event: usize,
    /// The positions of the aggregates that need each event of their windows even then.
    pub unsummarized: Vec<usize>,
}

/// The memory that lookups need for each event within the longest window of some aggregates, unless its key is large. This is an estimate.
/// It is zero if the aggregates are invalid.
pub fn bytes_per_event(aggregates: &Aggregates) -> usize {
    WindowMemory::of(aggregates).map_or(0, |memory| memory.per_event)
}

impl WindowMemory {
    /// `None` if the aggregates are invalid.
    pub fn of(aggregates: &Aggregates) -> Option<Self> {
        let windows = Windows::new(&aggregates.features).ok()?;
        let shape = Shape::new(&windows.with_tie_breakers(&[], &aggregates.features), None);
        Some(Self {
            per_event: shape.bytes_per_event(),
            per_key: shape.bytes_per_fold(),
            large_key: shape.part_sizes().large_key,
            per_folded_event: shape.bytes_per_folded_event(),
            unsummarized: shape.unsummarized(),
        })
    }
}

impl EventTable {
    /// An empty table that does not know of any events yet. Compiles nothing.
    pub(super) fn new(
        catalog: &Catalog,
        view: &ViewDefinition,
        compile: Option<CompileExpression>,
        shards: usize,
        budget: Arc<Budget>,
    ) -> Result<Self> {
        let features: Vec<usize> = (0..view.features.len()).collect();
        let plan = Arc::new(EventPlan::of(catalog, view, &features, compile)?);
        let events = view.aggregates().and_then(|aggregates| catalog.view_by_id(aggregates.events));
        let has_created_time = events.is_some_and(|events| events.created_time.is_some());
        let shape = if has_created_time { Shape::new } else { Shape::without_created_times };
        let sizes = if env::var_os(TINY_PARTS).is_some() { PartSizes::TINY } else { PartSizes::USUAL };
        let shape =
            Arc::new(shape(plan.windows(), plan.id_columns().map(AsRef::as_ref)).with_part_sizes(sizes));
        let ids = plan.id_columns().into_iter().flat_map(|ids| ids.fields());
        let other_ids = ids.filter(|id| plan.columns().column_with_name(id.name()).is_none());
        let columns: Vec<FieldRef> = plan.columns().fields().iter().chain(other_ids).cloned().collect();
        let trees = EventTrees::new(shards, shape.clone(), plan.windows(), budget);
        Ok(Self {
            id: view.history,
            read_history: view.read_history(),
            recorded_history: view.recorded_history(),
            default_mode: view.default_mode(),
            layout: Arc::new(RowLayout::of([view])?),
            columns: Arc::new(Schema::new(columns)),
            selection: Selection { plan: plan.clone(), shape: shape.clone(), omitted: Vec::new() },
            plan,
            shape,
            trees: Arc::new(TableLock::new(trees)),
            part_turns: Arc::default(),
            released: Arc::default(),
        })
    }

    /// The same table for lookups that only use some columns. They skip the other aggregates with `by`, which take time for each group
    /// and can have too many.
    ///
    /// # Errors
    /// Returns an error if the catalog lacks the events of the view. That would be a bug.
    pub(crate) fn for_columns(
        &self,
        catalog: &Catalog,
        view: &ViewDefinition,
        used: &[&str],
        compile: Option<CompileExpression>,
    ) -> Result<Self> {
        let aggregates = view.aggregates().into_iter().flat_map(|aggregates| &aggregates.features);
        let (mut kept, mut omitted): (Vec<usize>, Vec<usize>) = (Vec::new(), Vec::new());
        for (position, (feature, aggregate)) in view.features.iter().zip(aggregates).enumerate() {
            let column = feature.column.as_str();
            if aggregate.by.is_none() || used.contains(&column) {
                kept.push(position);
            } else {
                omitted.extend(self.layout.position(column));
            }
        }
        let mut table = self.clone();
        if !omitted.is_empty() {
            let plan = Arc::new(EventPlan::of(catalog, view, &kept, compile)?);
            let shape = Arc::new(self.shape.without_maps(&omitted));
            table.selection = Selection { plan, shape, omitted };
        }
        Ok(table)
    }

    /// The plan of the aggregates that lookups compute.
    pub(crate) fn selected_plan(&self) -> &EventPlan {
        &self.selection.plan
    }

    /// Whether both are clones of one table.
    pub(super) fn has_trees_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.trees, &other.trees)
    }

    pub(crate) fn table_id(&self) -> TableId {
        TableId { history: self.id, order: RowOrder::Stored }
    }

    /// Locks the table for reading. A thread must not do this twice.
    pub(crate) fn read(&self) -> RwLockReadGuard<'_, EventTrees> {
        self.trees.read()
    }

    /// Locks the table for writing. Lookups wait, so keep it short.
    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, EventTrees> {
        self.trees.write()
    }

    /// Waits until no other thread reads parts of a key. The turn is taken before any lock.
    pub(crate) fn take_turn(&self, hash: u64) -> MutexGuard<'_, ()> {
        self.part_turns
            .get(hash as usize % PART_TURNS)
            .expect("invariant: a remainder is below the length")
            .lock()
    }

    /// Waits while another thread reads the events of a large key, but not beyond a deadline. Returns whether it has waited for the end
    /// of a reading. The caller must have no reservation.
    pub(crate) fn await_reader(&self, key: &[u8], hash: u64, deadline: Instant) -> bool {
        let (mutex, released) = &*self.released;
        let is_awaited = || self.read().is_awaited(key, hash);
        is_awaited() && !released.wait_while_until(&mut mutex.lock(), |()| is_awaited(), deadline).timed_out()
    }

    /// Wakes the callers of [`Self::await_reader`], because reservations have ended.
    pub(crate) fn announce_release(&self) {
        let (mutex, released) = &*self.released;
        drop(mutex.lock());
        released.notify_all();
    }

    /// Compiles the values and filters, unless that is done. The table only begins afterwards, so the apply thread never compiles.
    ///
    /// # Errors
    /// Returns an error if this program cannot compile one of them.
    pub(crate) fn compile(&self) -> Result<()> {
        if !self.plan.is_compiled() || !self.read().coverage().has_begun() {
            self.plan.inputs(&without_columns(1)?)?;
        }
        Ok(())
    }

    /// The visibility of events in the table: mode `served`.
    pub(crate) fn visibility(&self, corrections: ClockCorrections) -> Visibility {
        let (mode, default_mode) = (MatchMode::Served, self.default_mode);
        Visibility {
            mode,
            default_mode,
            snapshot: TimestampUs::MAX,
            ttl: None,
            corrections,
            withdrawals: Withdrawals::default(),
            late_changes: Default::default(),
        }
    }

    /// The events that the table leaves out. Locks it for reading.
    pub(crate) fn withdrawn(&self) -> Withdrawals {
        self.read().coverage().withdrawn().rows.clone()
    }

    /// Whether a window has no start, so that trees fold their old events.
    pub(crate) fn has_lifetime(&self) -> bool {
        self.plan.windows().has_lifetime()
    }

    /// The approximate memory of the folded events of some keys.
    pub(crate) fn bytes_of_folds(&self, keys: usize) -> usize {
        keys.saturating_mul(self.shape.bytes_per_fold())
    }

    /// The approximate memory of some events.
    pub(crate) fn bytes_of(&self, events: usize) -> usize {
        events.saturating_mul(self.shape.bytes_per_event())
    }

    /// Computes the values and ids of stored rows of any version of the events.
    ///
    /// # Errors
    /// Returns an error if a column has another type. That would be a bug.
    pub(crate) fn batch(&self, rows: &RecordBatch) -> Result<EventBatch> {
        let column = |field: &FieldRef| {
            let found = rows.column_by_name(field.name()).cloned();
            found.unwrap_or_else(|| new_null_array(field.data_type(), rows.num_rows()))
        };
        let ids = self.plan.id_columns().into_iter().flat_map(|ids| ids.fields());
        let ids: Vec<ArrayRef> = ids.map(column).collect();
        Ok(EventBatch::new(&self.shape, rows.num_rows(), &self.plan.inputs(rows)?, &ids)?)
    }

    /// Returns the aggregates of a key at a time, or `None` if the table does not know its events or would be locked for too long.
    pub(crate) fn find(
        &self,
        key: &[u8],
        hash: u64,
        at: TimestampUs,
        untouched: Option<Untouched>,
    ) -> Option<PackedRow> {
        let (mut row, empty) = (self.layout.begin_aggregates(&header(key, at)), EventTree::default());
        let trees = self.read();
        let tree = trees.find(key, hash, at, untouched, &empty)?;
        if tree.uncounted_events(&self.selection.shape, at) > COUNTED_LOCKED {
            return None;
        }
        // After a failure, outdated parts are read again, or else all events. That reports the error if it recurs.
        tree.read(&self.selection.shape, at, |feature, value| row.set(feature, value)).ok()?;
        drop(trees);
        for feature in &self.selection.omitted {
            row.set(*feature, Value::Null);
        }
        row.finish().ok()
    }

    /// Packs the aggregates of some keys at a time, given one row for each key. The columns are those of [`Self::selected_plan`].
    ///
    /// # Errors
    /// Returns an error if the columns are not the features. That would be a bug.
    pub(crate) fn pack<'k>(
        &self,
        keys: impl Iterator<Item = &'k [u8]>,
        aggregates: &RecordBatch,
        at: TimestampUs,
    ) -> Result<Vec<PackedRow>> {
        let headers: Vec<_> = keys.map(|key| header(key, at)).enumerate().collect();
        let mut given = aggregates.columns().iter();
        let columns: Vec<Option<&ArrayRef>> = (0..self.layout.schema().fields().len())
            .map(|feature| if self.selection.omitted.contains(&feature) { None } else { given.next() })
            .collect();
        self.layout.pack(&columns, &headers)
    }
}

/// A batch that only has a number of rows.
pub(crate) fn without_columns(rows: usize) -> Result<RecordBatch> {
    let options = RecordBatchOptions::new().with_row_count(Some(rows));
    Ok(RecordBatch::try_new_with_options(Arc::new(Schema::empty()), Vec::new(), &options)?)
}

/// The event time of aggregates is the time of the lookup.
fn header(key: &[u8], at: TimestampUs) -> RowHeader<'_> {
    let rank = Rank { event_time: at, created_time: None, commit_time: at, ordinal: 0 };
    RowHeader { key, rank, is_undated: false, visible_at: at, deleted: false }
}
