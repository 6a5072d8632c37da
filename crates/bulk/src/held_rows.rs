//! Which held rows are due for their view (`docs/design/checks.md#held-rows`).
//!
//! Invariant: a held row keeps its place in the order of writes. A release never lets it overtake a row that was written after it.
//! That is decided anew from the rows that count now, so a withdrawal needs to know nothing about it.

mod columns;
mod discards;
mod fates;
mod read_set;
mod write_order;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet, HashSet},
    ops::Range,
    sync::Arc,
};

use arrow::{
    array::{Array, ArrayRef, AsArray, RecordBatch},
    compute::filter_record_batch,
};
use lineate_intake::{Notice, NoticeKind};
use lineate_replica::{Error, Replica, Result, read::ViewRows};
use lineate_segment::{Rank, matcher::Spine, run::KeyRef, versions::RowOrder};
use lineate_state::{
    catalog::{Catalog, watches::BROKEN_RULES},
    meta::Meta,
};
use lineate_types::{
    BucketRange, ClockCorrections, EntityKey, EventIdentity, Feature, HistoryId, Name, Revision, TimestampUs,
    ViewDefinition, limits,
};

pub use self::read_set::ReadSet;
pub(crate) use self::write_order::{MARKER, WriteOrder};
use self::{
    columns::{Event, History, fingerprints, id_positions},
    fates::{Created, Kind, Origin, Rivals, Row},
    write_order::ORDERED_ROWS,
};
use crate::same_feature;

/// About how much memory the rows take that are decided at a time, unless one bucket has more.
const STEP_BYTES: u64 = 64 * 1024 * 1024;
/// Up to so many keys of a step are looked up in the view. For more, it is scanned.
const LISTED_KEYS: usize = 1024;
/// Estimates of what is kept beside its values for a held row, and for a row of the view.
const HELD_ROW_BYTES: u64 = 1024;
const VIEW_ROW_BYTES: u64 = 64;

/// One history of held rows, and the rows of their view.
pub struct HeldRows {
    /// All rows of that history.
    pub rows: ViewRows,
    /// For each feature of the view, the name that it has in them.
    pub sources: Vec<Option<Name>>,
    to: ViewDefinition,
    /// That history, and then the others with held rows of the view.
    of_held: Vec<History>,
    /// The histories of the view. There are none if no row replaces another.
    of_view: Vec<History>,
    copies: Copies,
    /// From which commit time on writes have markers.
    ordered_since: Option<TimestampUs>,
    /// Whether some version reads the released rows with a missing created time as the lowest.
    has_stored_order: bool,
    corrections: ClockCorrections,
}

/// What a release does with a row.
#[derive(Clone, Copy)]
pub struct Decision {
    /// Whether it is released.
    pub fate: Fate,
    /// The created time that it is released with.
    pub created_time: Option<TimestampUs>,
}

/// The loads that have copied rows within a view and its held rows, by their history and commit time.
struct Copies(BTreeMap<(HistoryId, TimestampUs), Copied>);

#[derive(Clone, Copy)]
struct Copied {
    from: HistoryId,
    up_to: TimestampUs,
    origin: Origin,
}

/// What becomes of a row of the view with held rows. A greater one wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fate {
    /// It is released if it passes the rules.
    Due,
    /// Another row has its identity, and their order is not known. It stays.
    Undecided,
    /// A later row has its identity.
    Replaced,
    /// It was released or discarded, or it was dropped and is still replaced.
    Gone,
    /// It is no held row, but ends one.
    Tombstone,
}

/// The feature of the held rows that has the values of a feature of any version of their view. Both can have been renamed since.
fn held_feature<'h>(
    catalog: &Catalog,
    held: &'h ViewDefinition,
    view: &ViewDefinition,
    feature: &Feature,
) -> Option<&'h Feature> {
    let (newest, newest_held) =
        (catalog.view_versions(&view.project, &view.name).pop()?, catalog.held_versions(view).pop()?);
    let (_, today) = newest_held.feature(same_feature(newest, view, feature)?.name.as_str())?;
    same_feature(held, newest_held, today)
}

impl HeldRows {
    /// Opens the rows that `from` holds for `to`, up to a commit time. Blocks.
    ///
    /// # Errors
    /// A segment is missing or damaged.
    pub fn open(
        replica: &Replica,
        from: &ViewDefinition,
        to: &ViewDefinition,
        up_to: TimestampUs,
    ) -> Result<Self> {
        let meta = replica.meta();
        let catalog = meta.catalog();
        let with_sources = |view: &ViewDefinition| {
            let source = |feature| match view.name == to.name {
                true => same_feature(view, to, feature),
                false => held_feature(catalog, view, to, feature),
            };
            (view.clone(), to.features.iter().map(|it| Some(source(it)?.name.clone())).collect::<Vec<_>>())
        };
        let versions = catalog.view_versions(&to.project, &to.name);
        let is_in_use = |id| {
            id == to.id
                || catalog.live_services().any(|it| it.features.iter().any(|feature| feature.view == id))
                || catalog.views().any(|it| it.derived().is_some() && it.inputs().contains(&id))
        };
        let has_stored_order = versions
            .iter()
            .any(|it| it.history == to.history && RowOrder::of(it) == RowOrder::Stored && is_in_use(it.id));
        let others = newest_of_histories(catalog.held_versions(to)).filter(|it| it.history != from.history);
        let of_held: Vec<_> = [from].into_iter().chain(others).map(with_sources).collect();
        let can_replace =
            |view: &&ViewDefinition| view.keys == to.keys && to.identity != Some(EventIdentity::Row);
        let of_view: Vec<_> = newest_of_histories(versions).filter(can_replace).map(with_sources).collect();
        let copies =
            Copies::of(&meta, &of_held.iter().chain(&of_view).map(|(view, _)| view).collect::<Vec<_>>());
        let ordered_since = meta.revisions_since();
        drop(meta);
        let open = |views: Vec<_>| -> Result<Vec<History>> {
            let open = |(view, sources)| History::open(replica, view, sources, TimestampUs::MIN, up_to);
            views.into_iter().map(open).collect()
        };
        let (of_held, of_view) = (open(of_held)?, open(of_view)?);
        let own = of_held.first().expect("invariant: `from` is the first");
        Ok(Self {
            rows: own.rows.clone(),
            sources: own.sources.clone(),
            to: to.clone(),
            of_held,
            of_view,
            copies,
            ordered_since,
            has_stored_order,
            corrections: replica.commands.clock_corrections(),
        })
    }

    /// The fate of each row of a range. Rows with the same keys and times come in the order in which they were written.
    ///
    /// # Errors
    /// A segment is damaged.
    pub fn fates(&self, range: BucketRange) -> Result<Vec<Fate>> {
        let mut fates = Vec::new();
        for buckets in self.steps(range.buckets())? {
            fates.extend(self.decide(buckets, &mut ReadSet::default())?.iter().map(|decision| decision.fate));
        }
        Ok(fates)
    }

    /// Splits some buckets into ranges for which [`Self::decide`] needs little memory.
    ///
    /// # Errors
    /// The rows in memory cannot be read.
    #[doc(hidden)]
    pub fn steps(&self, buckets: Range<u16>) -> Result<Vec<Range<u16>>> {
        steps(buckets, &self.of_held, &self.of_view)
    }

    /// Decides about each of [`Self::rows`] in some buckets. Adds the keys and times on which that depends to `read`.
    ///
    /// # Errors
    /// A segment is damaged.
    #[doc(hidden)]
    pub fn decide(&self, buckets: Range<u16>, read: &mut ReadSet) -> Result<Vec<Decision>> {
        let (mut rows, mut own_rows, wanted) = (Vec::new(), None, RefCell::new(ReadSet::default()));
        let keys = RefCell::new(BTreeSet::new());
        let note = |key: KeyRef<'_>, rank: &Rank| {
            wanted.borrow_mut().insert(key, rank);
            if keys.borrow().len() <= LISTED_KEYS {
                keys.borrow_mut().insert(key.bytes.to_vec());
            }
            true
        };
        for history in &self.of_held {
            history.read(
                buckets.clone(),
                None,
                |_| true,
                note,
                |batch, ranks| self.add_rows(history, batch, ranks, &mut rows),
            )?;
            if *own_rows.get_or_insert(rows.len()) == 0 {
                return Ok(Vec::new());
            }
        }
        let mut rivals = self.rivals(buckets, keys.into_inner(), &wanted.borrow())?;
        read.merge(wanted.into_inner());

        let mut written: Vec<(usize, &Row)> = rows.iter().enumerate().collect();
        written.sort_unstable_by_key(|(_, row)| {
            (row.event.key_and_time, row.rank.commit_time, row.rank.ordinal)
        });
        let mut decisions = vec![Decision { fate: Fate::Gone, created_time: None }; own_rows.unwrap_or(0)];
        for group in written.chunk_by(|(_, a), (_, b)| a.event.key_and_time == b.event.key_and_time) {
            let rows: Vec<&Row> = group.iter().map(|(_, row)| *row).collect();
            let dated = rows.iter().filter(|row| {
                self.has_stored_order && row.kind == Kind::Held && row.rank.created_time.is_some()
            });
            let dated: HashSet<Event> = dated.map(|row| row.event).collect();
            for ((position, row), fate) in group.iter().zip(rivals.fates(&rows)) {
                // In the stored order, a created time would make it win over all later corrections without one.
                let stays_null = self.has_stored_order
                    && row.created == Created::Null
                    && !dated.contains(&row.event)
                    && !rivals.has_created_time(&row.event);
                if let Some(decision) = decisions.get_mut(*position) {
                    let created_time = row.rank.created_time.or(row.implied_created.filter(|_| !stays_null));
                    *decision = Decision { fate, created_time };
                }
            }
        }
        Ok(decisions)
    }

    /// Passes on some columns of the rows that are still held, as [`ViewRows::read`] does.
    ///
    /// # Errors
    /// A segment is damaged, or `take` fails.
    #[doc(hidden)]
    pub fn read_waiting(
        &self,
        columns: &[usize],
        take: &mut dyn FnMut(RecordBatch) -> Result<()>,
    ) -> Result<()> {
        for buckets in self.steps(0..limits::BUCKETS)? {
            let mut decisions = self.decide(buckets.clone(), &mut ReadSet::default())?.into_iter();
            self.rows.read(buckets, columns, None, &mut |rows| {
                let waits = decisions.by_ref().take(rows.num_rows()).map(|it| it.fate < Fate::Gone);
                take(filter_record_batch(&rows, &waits.collect::<Vec<_>>().into())?)
            })?;
        }
        Ok(())
    }

    /// Says if released rows may hide some that were written between the snapshot and the commit. Only a store below level 7 commits such
    /// a release. Blocks.
    pub fn overwritten(
        &self,
        replica: &Replica,
        up_to: TimestampUs,
        committed: TimestampUs,
    ) -> Option<Notice> {
        let count = || {
            let mut read = ReadSet::default();
            for buckets in self.steps(0..limits::BUCKETS)? {
                self.decide(buckets, &mut read)?;
            }
            read.written(replica, self, up_to, TimestampUs(committed.0 - 1))
        };
        let (what, rows) = match count() {
            Ok(0) => return None,
            Ok(rows) => ("rows were".to_owned(), rows),
            // The load is committed, so this must not fail the request.
            Err::<_, Error>(error) => (format!("{error}; so it is not known whether rows were"), 0),
        };
        let message = format!(
            "{what} written meanwhile with the same keys and times; the released ones may hide them, so write them again"
        );
        Some(Notice { kind: NoticeKind::Replaced, file: String::new(), column: String::new(), message, rows })
    }

    /// Appends a batch of a history of held rows.
    fn add_rows(
        &self,
        history: &History,
        batch: &RecordBatch,
        ranks: Vec<Rank>,
        rows: &mut Vec<Row>,
    ) -> Result<()> {
        let feature = |position| history.feature(batch, &self.to, position);
        let features: Arc<[ArrayRef]> = (0..self.to.features.len()).map(feature).collect();
        let (events, values) =
            (Event::of_rows(batch, &self.to, feature)?, fingerprints(batch, history.schema.deleted())?);
        let is_deleted = batch.column(history.schema.deleted()).as_boolean();
        let rules = history.column(batch, BROKEN_RULES).and_then(|rules| rules.as_string_opt::<i32>());
        for (index, ((rank, event), values)) in ranks.into_iter().zip(events).zip(values).enumerate() {
            let copied = self.copies.get(history, &rank);
            let into_view = self.of_view.iter().find_map(|view| self.copies.get(view, &rank));
            let kind = match copied {
                _ if !is_deleted.value(index) => Kind::Held,
                Some(Copied { from, up_to, .. }) if from == history.view.history => {
                    Kind::Receipt { up_to, is_view_read: into_view.is_some() }
                }
                _ if rules.is_some_and(|it| it.is_valid(index) && it.value(index) == MARKER) => Kind::Marker,
                _ => Kind::Discard,
            };
            let created = self.created(history, &rank);
            rows.push(Row {
                kind,
                event,
                rank,
                created,
                implied_created: self.implied_created(created, rank),
                copied_up_to: into_view.filter(|it| matches!(it.origin, Origin::Copied)).map(|it| it.up_to),
                is_ordered: self.ordered_since.is_some_and(|since| since < rank.commit_time)
                    && rank.ordinal < ORDERED_ROWS,
                values,
                features: features.clone(),
                index,
            });
        }
        Ok(())
    }

    fn rivals(&self, buckets: Range<u16>, keys: BTreeSet<Vec<u8>>, wanted: &ReadSet) -> Result<Rivals> {
        let keys: Vec<_> = keys.into_iter().map(|key| EntityKey::from_bytes(key).ok()).collect();
        let only = (keys.len() <= LISTED_KEYS)
            .then(|| Spine::new(&keys, &vec![TimestampUs::MAX; keys.len()]))
            .transpose()?;
        let mut rivals = Rivals::default();
        for history in &self.of_view {
            let ids: Vec<&Name> =
                id_positions(&self.to).filter_map(|at| history.sources.get(at)?.as_ref()).collect();
            let add = |batch: &RecordBatch, ranks: Vec<Rank>| {
                let events = Event::of_rows(batch, &self.to, |at| history.feature(batch, &self.to, at))?;
                for (event, rank) in events.into_iter().zip(ranks) {
                    let origin = self.copies.get(history, &rank).map_or(Origin::Written, |it| it.origin);
                    rivals.add(event, self.created(history, &rank), rank.commit_time, origin);
                }
                Ok(())
            };
            history.read(
                buckets.clone(),
                only.as_ref(),
                |name| ids.contains(&name),
                |key, rank| wanted.contains(key, rank),
                add,
            )?;
        }
        Ok(rivals)
    }

    fn created(&self, history: &History, rank: &Rank) -> Created {
        if history.view.created_time.is_none() || self.to.created_time.is_none() {
            return Created::Undeclared;
        }
        let derived = || Some(self.to.known_after()?.created_time(rank.event_time));
        rank.created_time.or_else(derived).map_or(Created::Null, Created::At)
    }

    /// The created time by which a row without one ranks. If its version had none, that is its commit time, as in a fill.
    fn implied_created(&self, created: Created, rank: Rank) -> Option<TimestampUs> {
        let order = match created {
            Created::Null => RowOrder::in_revision(&self.to, Revision::LATEST),
            Created::Undeclared if self.to.known_after().is_none() => RowOrder::Events,
            _ => return None,
        };
        order.key(Rank { commit_time: self.corrections.time_of(rank.commit_time), ..rank }).created_time
    }
}

impl Copies {
    /// `views` has a version for each history that is read.
    fn of(meta: &Meta, views: &[&ViewDefinition]) -> Self {
        let is_read = |history| views.iter().any(|view| view.history == history);
        let copies = meta.loads().filter(|(_, load)| is_read(load.history)).filter_map(|(_, load)| {
            let filled = load.filled_from?;
            let from = meta.catalog().view_by_id(filled.view)?;
            let origin = match is_read(from.history) && !load.fills_values() {
                true => Origin::Copied,
                false => Origin::Unknown(filled.up_to),
            };
            let copied = Copied { from: from.history, up_to: filled.up_to, origin };
            // The rows of another view are new to this one.
            views
                .iter()
                .any(|view| view.name == from.name)
                .then_some(((load.history, load.commit_time), copied))
        });
        Self(copies.collect())
    }

    fn get(&self, history: &History, rank: &Rank) -> Option<Copied> {
        self.0.get(&(history.view.history, rank.commit_time)).copied()
    }
}

/// `versions` are in ascending order.
fn newest_of_histories(versions: Vec<&ViewDefinition>) -> impl Iterator<Item = &ViewDefinition> {
    versions.into_iter().map(|view| (view.history, view)).collect::<BTreeMap<_, _>>().into_values()
}

fn steps(buckets: Range<u16>, of_held: &[History], of_view: &[History]) -> Result<Vec<Range<u16>>> {
    let mut bytes = 1;
    for history in of_held {
        let all = history.rows.statistics(&history.schema.features().collect::<Vec<_>>())?;
        bytes += all.bytes + all.rows * HELD_ROW_BYTES;
    }
    for history in of_view {
        bytes += history.rows.statistics(&[])?.rows * VIEW_ROW_BYTES;
    }
    let all = u64::from(limits::BUCKETS);
    let width = (STEP_BYTES * all / bytes).clamp(1, all) as u16;
    Ok(buckets.clone().step_by(width.into()).map(|start| start..buckets.end.min(start + width)).collect())
}
