//! Answers lookups: from the hot table, from other nodes, or from runs and segments. Also keeps the hot table filled.
//!
//! No lock is held while decoding segments or across an await.

mod deleted_events;
mod events;
mod fill;
mod fit;
mod forget;
mod hot_row;
mod key_lists;
mod low_priority;
mod nodes;
mod past;
mod row_files;
mod size;
mod steps;
mod stored_rows;
mod touched;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use lineate_replica::{
    Error, Observers, Replica, Result, StoreClock, api::Freshness, expressions::CompileExpression,
    peers::Peers,
};
use lineate_segment::{matcher::Visibility, run::column_bytes};
use lineate_state::meta::Meta;
use lineate_types::{
    Bucket, BucketRange, ErrorKind, HasKind, MatchMode, Name, PastTime, PeerId, Problem, VersionedName,
    limits,
};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore, watch},
    time::timeout,
};

use crate::api::CacheStats;
use crate::{
    found_rows::FoundRows,
    keys::LookupKeys,
    moment::Moment,
    plan::{LookupPlan, PlannedView, Plans},
    row::PackedRow,
    row_files::RowFiles,
    table::{CachedRow, HotTable, Table},
};
use nodes::Nodes;
use row_files::Pace;
use size::Size;

/// Entities whose on-demand features are computed without a handoff to another thread.
const COMPUTED_INLINE: usize = 64;
/// Bytes of their rows and of what the request has beside the keys. Some functions, such as `levenshtein`, take as many steps as the square
/// of the size.
const COMPUTED_BYTES_INLINE: usize = 16 * 1024;
/// How long a lookup may wait for a blocking thread.
const LOAD_WAIT: Duration = Duration::from_secs(10);
/// Keys that are looked up under one lock on a blocking thread.
const KEYS_AT_ONCE: usize = 256;

/// What lookups keep in memory. Updated when the state changes.
pub struct LookupCaches {
    plans: Plans,
    hot: HotTable,
    /// Notified when the hot table lacks rows.
    changed: Arc<Notify>,
    /// Whether the hot table was filled since the node was opened.
    is_filled: watch::Sender<bool>,
}

/// A copy of the row of each entity in a view.
type RowCopies = Vec<Option<PackedRow>>;

/// Copies of the rows of some keys, as far as they are known.
#[derive(Debug, Default)]
struct KnownRows {
    /// The row of each key. `None` if there is none, or if it is unknown.
    rows: RowCopies,
    /// The positions of the keys whose rows are unknown.
    unknown: Vec<usize>,
}

/// Answers lookups. Clones share the caches.
#[derive(Clone)]
pub struct Online {
    replica: Replica,
    caches: Arc<LookupCaches>,
    /// Limits how many lookups run on blocking threads at a time.
    loads: Arc<Semaphore>,
    counts: Arc<Counts>,
    nodes: Arc<Nodes>,
    row_files: Option<Arc<RowFiles>>,
    /// Locked while row files are written or deleted.
    file_pace: Arc<Mutex<Pace>>,
}

/// Has garbage removed when it is dropped.
#[derive(Debug)]
struct Collecting(Arc<Notify>);

#[derive(Default)]
struct Counts {
    hits: AtomicU64,
    remote_hits: AtomicU64,
    misses: AtomicU64,
}

impl LookupCaches {
    /// Empty caches, with a hot table of at most `cache_bytes`. The state must not change before they observe it.
    pub fn new(meta: &Meta, cache_bytes: usize) -> Self {
        Self::with_expressions(meta, cache_bytes, None)
    }

    /// Like [`Self::new`], for a program that can compile the values and filters of aggregates.
    pub fn with_expressions(meta: &Meta, cache_bytes: usize, compile: Option<CompileExpression>) -> Self {
        let changed = Arc::new(Notify::new());
        let hot = HotTable::new(meta, cache_bytes, changed.clone(), compile);
        // Even if nothing is to be filled yet, since the log may define services that the stored state lacks.
        let is_filled = watch::Sender::new(false);
        Self { plans: Plans::new(meta), hot, changed, is_filled }
    }

    /// The observers that keep the caches up to date.
    pub fn observers(self: &Arc<Self>, clock: Arc<StoreClock>) -> Observers {
        let (of_meta, of_rows, of_writes) = (self.clone(), self.clone(), self.clone());
        let corrected = clock.clone();
        Observers {
            meta: Box::new(move |meta| {
                of_meta.hot.follow_catalog(meta);
                of_meta.hot.follow_withdrawals(meta);
                of_meta.plans.follow(meta);
                // Packed rows contain times of day, which depend on the corrections.
                if corrected.follow(meta.clock_corrections()) {
                    of_meta.hot.restart();
                }
            }),
            rows: Box::new(move |rows| of_rows.hot.follow_rows(rows)),
            writes: Box::new(move |part, rows, commit_time| {
                of_writes.hot.follow_write(part, rows, commit_time, &clock.corrections());
            }),
        }
    }

    fn set_filled(&self) {
        self.is_filled.send_replace(true);
    }
}

impl Online {
    /// `peers` are the other nodes, if the store is a cluster.
    pub fn new(replica: Replica, caches: Arc<LookupCaches>, peers: Option<Arc<dyn Peers>>) -> Self {
        let loads = Arc::new(Semaphore::new(limits::LOOKUP_LOADS));
        let (blobs, changed) = (replica.blobs.clone(), replica.changed.clone());
        caches.hot.keep_files_with(Box::new(move |files| {
            Box::new((blobs.keep(Arc::new(files)), Collecting(changed.clone())))
        }));
        Self {
            replica,
            caches,
            loads,
            counts: Arc::default(),
            nodes: Arc::new(Nodes::new(peers)),
            row_files: None,
            file_pace: Arc::new(Mutex::new(Pace::new())),
        }
    }

    /// Returns the resolved plan of a service. It is computed once per catalog version.
    ///
    /// # Errors
    /// Returns an error if the service does not exist. The message suggests the nearest name.
    #[inline]
    pub fn plan(&self, project: Option<&Name>, service: &VersionedName) -> Result<Arc<LookupPlan>> {
        self.caches.plans.get(&self.replica, self.hot(), project, service)
    }

    /// Returns the plan of some features, each given by its view and its name.
    ///
    /// # Errors
    /// Returns an error if there is no such view or feature, or if no service reads the rows of a view.
    pub fn plan_of(&self, project: Option<&Name>, features: &[(Name, Name)]) -> Result<Arc<LookupPlan>> {
        self.caches.plans.of_features(&self.replica, self.hot(), project, features)
    }

    /// Returns the plan of a service for a lookup at a [`Self::moment`], and the moment with the mode of the lookup. At a past time, the
    /// default is `served`: the answer of the version that the name referred to then. If there was none, the newest version is looked up in
    /// the default modes of its views.
    ///
    /// # Errors
    /// Returns an error if the service does not exist, or if the version that answered then was removed.
    pub fn plan_at(
        &self,
        project: Option<&Name>,
        service: &VersionedName,
        moment: Moment,
    ) -> Result<(Arc<LookupPlan>, Moment)> {
        let plan = self.plan(project, service)?;
        if moment.is_now || moment.mode.is_some_and(|mode| mode != MatchMode::Served) {
            return Ok((plan, moment));
        }
        let newest = &plan.service().service;
        let at = moment.corrections.commit_time_at(moment.at);
        let then = self.replica.meta().service_version_at(&newest.project, service, at);
        let Some(version) = then else { return Ok((plan, moment)) };
        let moment = Moment { mode: Some(MatchMode::Served), ..moment };
        if version == newest.version {
            return Ok((plan, moment));
        }
        let then = VersionedName { name: service.name.clone(), version: Some(version) };
        let plan = self.plan(project, &then).map_err(|error| match error.kind() {
            ErrorKind::NotFound | ErrorKind::Conflict => Error::NotFound(format!(
                "{error}. It answered at {}; in another mode than `served`, the newest version answers",
                moment.at
            )),
            _ => error,
        })?;
        Ok((plan, moment))
    }

    /// Whether nothing was defined or removed since a plan was computed.
    #[inline]
    pub fn is_current(&self, plan: &LookupPlan) -> bool {
        self.caches.plans.is_current(plan)
    }

    /// The version of the current catalog.
    #[inline]
    pub fn catalog_version(&self) -> u64 {
        self.caches.plans.catalog_version()
    }

    /// Returns the time of a lookup: now, or `at`. Obtain it first: only then is this node sure to know the newest version of the
    /// service.
    ///
    /// # Errors
    /// Returns an error if the leader cannot be reached and no earlier time is fresh enough, or if `at` is in the future.
    pub async fn moment(&self, at: Option<PastTime>, freshness: Freshness) -> Result<Moment> {
        // A lookup may complete without ever waiting. Yield regularly, so that a client that sends lookups in a loop
        // does not block other tasks.
        tokio::task::coop::consume_budget().await;
        let commands = &self.replica.commands;
        let as_of = match at {
            Some(at) => commands.read_at("time", at.time, freshness).await?,
            None => commands.read_present(freshness).await?,
        };
        // After the read point, so that all corrections up to it are included.
        let corrections = commands.clock_corrections();
        Ok(match at {
            Some(PastTime { time: at, mode }) => {
                Moment { at, as_of, is_now: false, mode, corrections, late_changes: Default::default() }
            }
            None => Moment::now(as_of, corrections),
        })
    }

    /// Finds the rows of some entities at a [`Self::moment`], and makes a reply of them.
    ///
    /// # Errors
    /// Returns an error if there are too many entities, if too many lookups read segments, or if one is damaged.
    pub async fn look_up<T: Send + 'static>(
        &self,
        plan: &Arc<LookupPlan>,
        keys: LookupKeys,
        moment: Moment,
        reply: impl FnOnce(&FoundRows<'_>) -> T + Send + 'static,
    ) -> Result<T> {
        let entities = keys.entities();
        if entities > limits::LOOKUP_ENTITIES {
            return Err(Error::TooManyEntities { entities });
        }
        let size = Size::default();
        // Absent values take room, too.
        size.reserve_reply(entities.saturating_mul(plan.reply_bytes))?;
        if !plan.is_plain {
            return Box::pin(self.look_up_in_steps(plan, keys, moment, size.shared(), reply)).await;
        }
        let reply = match Effort::of(plan, &keys) {
            Effort::Small if moment.is_now => {
                match self.reply_from_memory(plan, &keys, &moment, &size, reply) {
                    Ok(reply) => return reply,
                    Err(unused) => unused,
                }
            }
            Effort::Medium if moment.is_now => match self.copy_from_memory(plan, &keys, &moment, &size)? {
                Some(copies) => return reply_of(plan, &keys, &moment, &copies, reply),
                None => reply,
            },
            _ => reply,
        };
        size.restart();
        // Boxed, so that the future of a lookup from memory stays small.
        Box::pin(self.look_up_elsewhere(plan, keys, moment, size, reply)).await
    }

    /// The rest of [`Self::look_up`], for a reply that is large, or needs rows that are not in the tables.
    async fn look_up_elsewhere<T: Send + 'static>(
        &self,
        plan: &Arc<LookupPlan>,
        keys: LookupKeys,
        moment: Moment,
        size: Size,
        reply: impl FnOnce(&FoundRows<'_>) -> T + Send + 'static,
    ) -> Result<T> {
        if keys.has_repeated_key() {
            return self.look_up_in_steps(plan, keys, moment, size.shared(), reply).await;
        }
        let (mut found, size) = (Vec::new(), size.shared());
        if moment.is_now && !self.nodes.has_all_ranges() {
            let views: Vec<_> = plan.views.iter().map(|view| (&view.rows, keys.built(view.keys))).collect();
            found = self.find_on_nodes(&views, &moment, &size).await?;
            let is_known = found.iter().zip(&plan.views).all(|(known, view)| known.answers(view));
            let copies = found.iter().map(|view| &view.rows);
            if is_known
                && Effort::of(plan, &keys) != Effort::Large
                && is_computed_quickly(plan, &keys, copies)
            {
                let copies: Vec<RowCopies> = found.into_iter().map(|view| view.rows).collect();
                return reply_of(plan, &keys, &moment, &copies, reply);
            }
        }
        let plan = plan.clone();
        self.on_blocking_thread(&size, move |online, size| {
            online.reply_from_copies(&plan, &keys, &moment, found, size, reply)
        })
        .await
    }

    /// Runs work that may read segments or take long.
    async fn on_blocking_thread<T: Send + 'static>(
        &self,
        size: &Arc<Size>,
        work: impl FnOnce(&Self, &Size) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let permit = self.permit_to_read().await?;
        let (online, size) = (self.clone(), size.clone());
        let working = tokio::task::spawn_blocking(move || {
            let done = work(&online, &size);
            // Released here, because the work continues even if the caller disconnects.
            drop(permit);
            done
        });
        working.await?
    }

    /// If a lookup has one entity, and only other nodes have its rows in memory: one of them, and the range of buckets that it is in.
    #[inline]
    pub fn other_holder(&self, keys: &LookupKeys) -> Option<(PeerId, BucketRange)> {
        if self.nodes.has_all_ranges() {
            return None;
        }
        let range = Bucket::of_key(keys.only()?).range();
        Some((self.nodes.other_holder(range)?, range))
    }

    /// Waits until a lookup may read segments.
    async fn permit_to_read(&self) -> Result<OwnedSemaphorePermit> {
        let permit = timeout(LOAD_WAIT, self.loads.clone().acquire_owned()).await.map_err(|_| {
            Problem::busy(
                "too many lookups read segments; retry later, or increase `cache_bytes` so that they need not",
            )
        })?;
        permit.map_err(|_| Error::Internal("the semaphore of lookups is closed".into()))
    }

    /// The size of the hot table, and the counters of lookups since the node was opened.
    pub fn stats(&self) -> CacheStats {
        let mut stats = CacheStats {
            hits: self.counts.hits.load(Ordering::Relaxed),
            remote_hits: self.counts.remote_hits.load(Ordering::Relaxed),
            misses: self.counts.misses.load(Ordering::Relaxed),
            ..CacheStats::default()
        };
        self.hot().count(&mut stats);
        stats
    }

    /// Whether the hot table was filled since the node was opened. Until then, lookups are slow.
    #[inline]
    pub fn is_filled(&self) -> bool {
        *self.caches.is_filled.borrow()
    }

    /// Waits until the hot table was filled once.
    pub async fn filled(&self) {
        // `self` owns the sender, so this only ends when the condition holds.
        let _ = self.caches.is_filled.subscribe().wait_for(|is_filled| *is_filled).await;
    }

    /// Whether the table of a history that services read was never filled.
    pub fn is_filling_tables(&self) -> bool {
        self.hot().has_new_tables()
    }

    /// Whether erased rows can still be in the hot table or in a row file.
    pub fn has_erased_rows(&self) -> bool {
        self.hot().has_erased()
            || self.row_files.as_ref().is_some_and(|files| files.has_removed_rows(&self.replica.rows()))
    }

    /// Releases the segments with erased rows that hot tables keep, by emptying these. For a node whose fills have ended.
    pub fn release_erased(&self) {
        if self.hot().has_erased() {
            self.hot().restart();
        }
    }

    #[inline]
    fn hot(&self) -> &HotTable {
        &self.caches.hot
    }

    /// The current time, for rows that are read before a lookup requests them.
    fn present(&self) -> Moment {
        let (now, corrections) = (self.replica.commands.now(), self.replica.commands.clock_corrections());
        Moment::now(corrections.commit_time_at(now), corrections)
    }

    /// Makes a small reply of now while the hot tables are locked. If they lack rows, returns `reply`.
    fn reply_from_memory<T, F: FnOnce(&FoundRows<'_>) -> T>(
        &self,
        plan: &LookupPlan,
        keys: &LookupKeys,
        moment: &Moment,
        size: &Size,
        reply: F,
    ) -> std::result::Result<Result<T>, F> {
        let tables: Vec<_> = plan.tables.iter().map(|history| history.read()).collect();
        let mut bytes = 0;
        let mut rows = FoundRows::new(plan, moment, keys.entities());
        for (view, of_view) in plan.views.iter().zip(&plan.service.views) {
            let Some(table) = view.table.and_then(|table| tables.get(table)) else { return Err(reply) };
            let visibility = moment.visibility(of_view);
            let mut has_deleted_event = false;
            let has_all = table.find_all(keys.built(view.keys), moment.at, |row| {
                has_deleted_event |= view.looks_past(row);
                bytes += row.map_or(0, PackedRow::bytes);
                rows.push(row, &visibility);
            });
            if !has_all || has_deleted_event {
                return Err(reply);
            }
        }
        let found = keys.entities() * plan.views.len();
        self.counts.hits.fetch_add(found as u64, Ordering::Relaxed);
        Ok(size.reserve_reply(bytes).map(|()| reply(&rows)))
    }

    /// Copies the rows of a lookup of now, for a reply that is not made while the hot tables are locked. Returns `None` if the tables lack
    /// rows, or if computing on-demand features may take long.
    fn copy_from_memory(
        &self,
        plan: &LookupPlan,
        keys: &LookupKeys,
        moment: &Moment,
        size: &Size,
    ) -> Result<Option<Vec<RowCopies>>> {
        let mut copies = Vec::with_capacity(plan.views.len());
        for view in &plan.views {
            let Some(table) = view.table.and_then(|table| plan.tables.get(table)) else { return Ok(None) };
            let (mut rows, mut copied) = (Vec::with_capacity(keys.entities()), Result::Ok(()));
            let has_all = table.read().find_all(keys.built(view.keys), moment.at, |row| {
                if copied.is_ok() {
                    copied = size.add(row).map(|()| rows.push(row.cloned()));
                }
            });
            copied?;
            if !has_all || !view.is_answered_by(&rows) {
                return Ok(None);
            }
            copies.push(rows);
        }
        if !is_computed_quickly(plan, keys, &copies) {
            return Ok(None);
        }
        let found = keys.entities() * plan.views.len();
        self.counts.hits.fetch_add(found as u64, Ordering::Relaxed);
        Ok(Some(copies))
    }

    /// Makes a reply from copies of the rows, so that the hot tables are not locked for long. Reads what they lack. `found` has what is
    /// known of each view, and is empty if nothing was looked for.
    fn reply_from_copies<T>(
        &self,
        plan: &LookupPlan,
        keys: &LookupKeys,
        moment: &Moment,
        found: Vec<KnownRows>,
        size: &Size,
        reply: impl FnOnce(&FoundRows<'_>) -> T,
    ) -> Result<T> {
        let mut found = found.into_iter();
        let copies =
            (0..plan.views.len()).map(|view| self.copy_rows(plan, view, keys, moment, found.next(), size));
        reply_of(plan, keys, moment, &copies.collect::<Result<Vec<_>>>()?, reply)
    }

    /// Returns the row of each entity in a view. `found` is what is known of them, if they were looked for.
    fn copy_rows(
        &self,
        plan: &LookupPlan,
        view: usize,
        keys: &LookupKeys,
        moment: &Moment,
        found: Option<KnownRows>,
        size: &Size,
    ) -> Result<RowCopies> {
        let missing = || Error::Internal(format!("`{}` has no view {view}", plan.name()));
        let planned = plan.views.get(view).ok_or_else(missing)?;
        let table = &planned.rows;
        let keys: Vec<(&[u8], u64)> = keys.built(planned.keys).iter().collect();
        let found = match found {
            _ if !moment.is_now => KnownRows::nothing(keys.len()),
            Some(found) => found,
            None => {
                let mut found = KnownRows::default();
                for some in keys.chunks(KEYS_AT_ONCE) {
                    found.append(self.find_known(table, some, moment, size)?);
                }
                found
            }
        };
        let moment = self.with_late_changes(moment, &planned.definition, &keys)?;
        let greatest = self.read_unknown(table, &keys, found, &moment, size)?;
        self.replace_deleted(&planned.definition, table, &keys, greatest, &moment, size)
    }

    /// Copies those rows of some keys that are in a table, under one lock. Aggregates take longer, so each key has its own.
    fn find_known(
        &self,
        table: &Table,
        keys: &[(&[u8], u64)],
        moment: &Moment,
        size: &Size,
    ) -> Result<KnownRows> {
        let (mut rows, mut unknown) = (Vec::with_capacity(keys.len()), Vec::new());
        match table {
            Table::Rows(history) => {
                let table = history.read();
                table.prefetch_many(keys);
                for (position, (key, hash)) in keys.iter().enumerate() {
                    rows.push(match table.find(key, *hash, moment.at) {
                        CachedRow::Row(row) => {
                            size.add(Some(row))?;
                            Some(row.clone())
                        }
                        CachedRow::Nothing => None,
                        CachedRow::Unknown => {
                            unknown.push(position);
                            None
                        }
                    });
                }
            }
            Table::Events(table) => {
                for (position, (key, hash)) in keys.iter().enumerate() {
                    // A key with a null has no bytes, and no aggregates.
                    let row = if key.is_empty() { None } else { table.find(key, *hash, moment.at, None) };
                    if row.is_none() && !key.is_empty() {
                        unknown.push(position);
                    }
                    size.add(row.as_ref())?;
                    rows.push(row);
                }
            }
        }
        self.counts.hits.fetch_add((keys.len() - unknown.len()) as u64, Ordering::Relaxed);
        Ok(KnownRows { rows, unknown })
    }

    /// Reads the unknown rows of some keys from runs and segments, and returns the rows of all.
    fn read_unknown(
        &self,
        table: &Table,
        keys: &[(&[u8], u64)],
        mut found: KnownRows,
        moment: &Moment,
        size: &Size,
    ) -> Result<RowCopies> {
        if moment.is_now && !found.unknown.is_empty() {
            self.find_untouched(table, keys, &mut found, moment, size)?;
        }
        let KnownRows { mut rows, mut unknown } = found;
        if moment.is_now {
            self.counts.misses.fetch_add(unknown.len() as u64, Ordering::Relaxed);
        }
        // Keys with a null have no rows.
        unknown.retain(|position| keys.get(*position).is_some_and(|(key, _)| !key.is_empty()));
        if unknown.is_empty() {
            return Ok(rows);
        }
        let wanted: Vec<(&[u8], u64)> =
            unknown.iter().filter_map(|position| keys.get(*position).copied()).collect();
        let read = match table {
            Table::Rows(history) => {
                let served = history.visibility(moment.corrections.clone());
                let mode = moment.mode.unwrap_or(served.default_mode);
                let visibility = match moment.is_now {
                    true => served,
                    false => Visibility {
                        mode,
                        snapshot: moment.as_of,
                        late_changes: moment.late_changes.clone(),
                        ..served
                    },
                };
                self.read_rows(history, &wanted, &visibility, moment, size)?
            }
            Table::Events(table) => self.read_aggregates(table, &wanted, moment, size)?,
        };
        for (position, read) in unknown.into_iter().zip(read) {
            if let Some(row) = rows.get_mut(position) {
                *row = read;
            }
        }
        Ok(rows)
    }
}

impl Drop for Collecting {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

impl KnownRows {
    /// The rows of some keys, all unknown.
    fn nothing(keys: usize) -> Self {
        Self { rows: vec![None; keys], unknown: (0..keys).collect() }
    }

    /// Whether nothing is left to read for these keys of a view.
    fn answers(&self, view: &PlannedView) -> bool {
        self.unknown.is_empty() && view.is_answered_by(&self.rows)
    }

    /// Adds what is known of the next keys.
    fn append(&mut self, next: Self) {
        let start = self.rows.len();
        self.rows.extend(next.rows);
        self.unknown.extend(next.unknown.into_iter().map(|position| start + position));
    }
}

/// How a reply is made if all rows are in memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Effort {
    /// On this thread, while the hot tables are locked.
    Small,
    /// On this thread, from copies of the rows.
    Medium,
    /// On a blocking thread, from copies of the rows.
    Large,
}

impl Effort {
    fn of(plan: &LookupPlan, keys: &LookupKeys) -> Self {
        let entities = keys.entities();
        match &plan.service.on_demand {
            None if entities <= plan.entities_locked() => Self::Small,
            None if entities <= plan.entities_copied() => Self::Medium,
            None => Self::Large,
            // On-demand features are not computed while the hot tables are locked.
            Some(on_demand) => {
                let quickly_computed = plan.entities_locked().min(COMPUTED_INLINE);
                let is_quick = on_demand.is_compiled() && entities <= quickly_computed;
                if is_quick { Self::Medium } else { Self::Large }
            }
        }
    }
}

/// Whether no other thread is needed to compute the on-demand features, if there are any. `copies` has a list of rows for each view.
fn is_computed_quickly<'r>(
    plan: &LookupPlan,
    keys: &LookupKeys,
    copies: impl IntoIterator<Item = &'r RowCopies>,
) -> bool {
    if plan.service.on_demand.is_none() {
        return true;
    }
    let request: usize = keys.request().iter().map(column_bytes).sum();
    let rows: usize = copies.into_iter().flatten().flatten().map(PackedRow::bytes).sum();
    request + rows <= COMPUTED_BYTES_INLINE
}

/// Makes a reply from copies of the rows, one list for each view. Computes the on-demand features.
fn reply_of<T>(
    plan: &LookupPlan,
    keys: &LookupKeys,
    moment: &Moment,
    copies: &[RowCopies],
    reply: impl FnOnce(&FoundRows<'_>) -> T,
) -> Result<T> {
    let mut rows = FoundRows::new(plan, moment, keys.entities());
    for (of_view, copies) in plan.service.views.iter().zip(copies) {
        let visibility = moment.visibility(of_view);
        copies.iter().for_each(|row| rows.push(row.as_ref(), &visibility));
    }
    let computed = rows.compute(keys.request())?;
    Ok(reply(&rows.with_computed(&computed)))
}
