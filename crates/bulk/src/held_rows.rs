//! Which held rows are due for their view (`docs/design/checks.md#held-rows`).
//!
//! Invariant: a held row keeps its place in the order of writes. A release never lets it overtake a row that was written after it.
//! That is decided anew from the rows that count now, so a withdrawal needs to know nothing about it.

mod columns;
mod discards;
mod fates;
mod write_order;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet, HashMap},
    ops::Range,
    sync::Arc,
};

use arrow::{
    array::{Array, ArrayRef, AsArray, RecordBatch},
    compute::filter_record_batch,
};
use lineate_intake::Notice;
use lineate_replica::{Replica, Result, read::ViewRows};
use lineate_segment::{Rank, matcher::Spine, run::KeyRef, versions::RowOrder};
use lineate_state::{
    catalog::{Catalog, watches::BROKEN_RULES},
    level::Level,
    meta::Meta,
};
use lineate_types::{
    BucketRange, ClockCorrections, EntityKey, EventIdentity, Feature, HistoryId, Name, Revision, TimestampUs,
    ViewDefinition, limits,
};

pub(crate) use self::write_order::{MARKER, WriteOrder};
use self::{
    columns::{Event, History, fingerprints, id_positions},
    fates::{Created, Kind, Origin, Rivals, Row},
    write_order::ORDERED_ROWS,
};
use crate::{CreatedTimes, copied::overwritten, same_feature};

/// About how much memory the rows take that are decided at a time, unless one bucket has more.
const STEP_BYTES: u64 = 64 * 1024 * 1024;
/// Up to so many keys of a step are looked up in the view. For more, it is scanned.
const LISTED_KEYS: usize = 1024;
/// Estimates of what is kept beside its values for a held row, and for a row of the view.
const HELD_ROW_BYTES: u64 = 1024;
const VIEW_ROW_BYTES: u64 = 64;

/// The event times of some keys.
type EventTimes = HashMap<Vec<u8>, BTreeSet<TimestampUs>>;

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
    /// For held rows and their copies. A write to an earlier version is held with the delay of that version.
    created_times: CreatedTimes,
    corrections: ClockCorrections,
}

/// What a release does with a row.
#[derive(Clone, Copy)]
pub struct Decision {
    /// Whether it is released.
    pub fate: Fate,
    /// The created time that it is released with.
    pub created_time: Option<TimestampUs>,
    /// Why it is [`Fate::Undecided`].
    pub doubt: Option<Doubt>,
}

/// Why releasing a row could give a wrong value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Doubt {
    /// Another row has its identity, and their order is not known.
    Order,
    /// Its created time was either stated, or derived by a version with another delay.
    Delay,
    /// It has no created time, and is read in both orders. With one, it would hide later corrections without one from lookups. Without
    /// one, it would hide those that were created before the release from windows.
    Revision,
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
    /// It stays, because it is not known how it ranks among the rows with its identity.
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
        let created_times = CreatedTimes::of_any_version(&meta, to);
        let has_stored_order = is_read_in_stored_order(&meta, to.history);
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
            let open = |(view, sources)| History::open(replica, view, to, sources, up_to);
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
            created_times,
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
            fates.extend(self.decide(buckets)?.iter().map(|decision| decision.fate));
        }
        Ok(fates)
    }

    /// Splits some buckets into ranges for which [`Self::decide`] needs little memory.
    ///
    /// # Errors
    /// The rows in memory cannot be read.
    #[doc(hidden)]
    pub fn steps(&self, buckets: Range<u16>) -> Result<Vec<Range<u16>>> {
        let mut bytes = 1;
        for history in &self.of_held {
            let all = history.rows.statistics(&history.schema.features().collect::<Vec<_>>())?;
            bytes += all.bytes + all.rows * HELD_ROW_BYTES;
        }
        for history in &self.of_view {
            bytes += history.rows.statistics(&[])?.rows * VIEW_ROW_BYTES;
        }
        let all = u64::from(limits::BUCKETS);
        let width = (STEP_BYTES * all / bytes).clamp(1, all) as u16;
        Ok(buckets.clone().step_by(width.into()).map(|start| start..buckets.end.min(start + width)).collect())
    }

    /// Decides about each of [`Self::rows`] in some buckets.
    ///
    /// # Errors
    /// A segment is damaged.
    #[doc(hidden)]
    pub fn decide(&self, buckets: Range<u16>) -> Result<Vec<Decision>> {
        let (mut rows, mut own_rows, wanted) = (Vec::new(), None, RefCell::new(EventTimes::new()));
        let note = |key: KeyRef<'_>, rank: &Rank| {
            wanted.borrow_mut().entry(key.bytes.to_vec()).or_default().insert(rank.event_time);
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
        let mut rivals = self.rivals(buckets, &wanted.into_inner())?;

        let mut written: Vec<(usize, &Row)> = rows.iter().enumerate().collect();
        written.sort_unstable_by_key(|(_, row)| {
            (row.event.key_and_time, row.rank.commit_time, row.rank.ordinal)
        });
        let mut decisions =
            vec![Decision { fate: Fate::Gone, created_time: None, doubt: None }; own_rows.unwrap_or(0)];
        for group in written.chunk_by(|(_, a), (_, b)| a.event.key_and_time == b.event.key_and_time) {
            let rows: Vec<&Row> = group.iter().map(|(_, row)| *row).collect();
            let fates = rivals.fates(&rows);
            let decided: Vec<Decision> =
                rows.iter().zip(fates).map(|(row, fate)| self.decision(row, fate, &rivals)).collect();
            // A version is not released without its undated correction.
            let undated = rows.iter().zip(&decided).filter(|(_, it)| it.doubt == Some(Doubt::Revision));
            let corrected_at: HashMap<Event, _> =
                undated.map(|(row, _)| (row.event, row.implied_created)).collect();
            for ((position, row), mut own) in group.iter().zip(decided) {
                if own.fate == Fate::Due
                    && corrected_at.get(&row.event).is_some_and(|at| own.created_time < *at)
                {
                    (own.fate, own.doubt) = (Fate::Undecided, Some(Doubt::Revision));
                }
                if let Some(decision) = decisions.get_mut(*position) {
                    *decision = own;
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
            let mut decisions = self.decide(buckets.clone())?.into_iter();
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
        overwritten(replica, &self.to, up_to, committed)
    }

    /// Completes the fate that a row has by its place.
    fn decision(&self, row: &Row, fate: Fate, rivals: &Rivals) -> Decision {
        let hides_undated =
            self.has_stored_order && row.created == Created::Null && !rivals.has_created_time(&row.event);
        let doubt = match fate {
            Fate::Undecided => Some(Doubt::Order),
            Fate::Due | Fate::Replaced if row.fits_other_delay => Some(Doubt::Delay),
            // An event of its own has no corrections.
            Fate::Due if hides_undated && row.implied_created.is_some() && row.event.id.is_some() => {
                Some(Doubt::Revision)
            }
            _ => None,
        };
        let created_time = self.created_times.of_row(row.rank.event_time, row.rank.created_time);
        Decision {
            fate: if doubt.is_some() { Fate::Undecided } else { fate },
            created_time: created_time.or(row.implied_created.filter(|_| !hides_undated)),
            doubt,
        }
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
            let created = self.created(history, &self.created_times, &rank);
            rows.push(Row {
                kind,
                event,
                rank,
                created,
                implied_created: self.implied_created(created, rank),
                copied_up_to: into_view.filter(|it| matches!(it.origin, Origin::Copied)).map(|it| it.up_to),
                fits_other_delay: created != self.created(history, &history.created_times, &rank),
                is_ordered: self.ordered_since.is_some_and(|since| since < rank.commit_time)
                    && rank.ordinal < ORDERED_ROWS,
                values,
                features: features.clone(),
                index,
            });
        }
        Ok(())
    }

    fn rivals(&self, buckets: Range<u16>, wanted: &EventTimes) -> Result<Rivals> {
        let listed = || {
            let keys: Vec<_> = wanted.keys().map(|key| EntityKey::from_bytes(key.clone()).ok()).collect();
            Spine::new(&keys, &vec![TimestampUs::MAX; keys.len()])
        };
        let only = (wanted.len() <= LISTED_KEYS).then(listed).transpose()?;
        let mut rivals = Rivals::default();
        for history in &self.of_view {
            let ids: Vec<&Name> =
                id_positions(&self.to).filter_map(|at| history.sources.get(at)?.as_ref()).collect();
            let add = |batch: &RecordBatch, ranks: Vec<Rank>| {
                let events = Event::of_rows(batch, &self.to, |at| history.feature(batch, &self.to, at))?;
                for (event, rank) in events.into_iter().zip(ranks) {
                    let origin = self.copies.get(history, &rank).map_or(Origin::Written, |it| it.origin);
                    let times = if matches!(origin, Origin::Copied) {
                        &self.created_times
                    } else {
                        &history.created_times
                    };
                    rivals.add(event, self.created(history, times, &rank), rank.commit_time, origin);
                }
                Ok(())
            };
            history.read(
                buckets.clone(),
                only.as_ref(),
                |name| ids.contains(&name),
                |key, rank| wanted.get(key.bytes).is_some_and(|times| times.contains(&rank.event_time)),
                add,
            )?;
        }
        Ok(rivals)
    }

    fn created(&self, history: &History, times: &CreatedTimes, rank: &Rank) -> Created {
        if history.view.created_time.is_none() || self.to.created_time.is_none() {
            return Created::Undeclared;
        }
        let of_copy = times.of_row(rank.event_time, rank.created_time);
        times.comparable(rank.event_time, of_copy).map_or(Created::Null, Created::At)
    }

    /// The created time by which a row without one ranks. If its version had none, that is its commit time, as in a fill.
    fn implied_created(&self, created: Created, rank: Rank) -> Option<TimestampUs> {
        let order = match created {
            Created::Null => RowOrder::in_revision(&self.to, Revision::LATEST),
            Created::Undeclared if self.to.known_after().is_none() => RowOrder::Events,
            _ => return None,
        };
        order.key(rank, &self.corrections).created_time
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

/// Whether a service, a derived view in use or a node of an earlier release ranks the rows of a history with a missing created time as the lowest.
fn is_read_in_stored_order(meta: &Meta, history: HistoryId) -> bool {
    let catalog = meta.catalog();
    let features = catalog.live_services().flat_map(|service| &service.features);
    let served: BTreeSet<_> = features.map(|feature| feature.view).collect();
    let is_in_use = |view: &&ViewDefinition| {
        served.contains(&view.id)
            || catalog
                .view_versions(&view.project, &view.name)
                .pop()
                .is_some_and(|newest| newest.id == view.id)
    };
    let in_use = catalog.views().filter(is_in_use).flat_map(|view| catalog.with_inputs(view));
    let queried = in_use.filter(|view| view.derived().is_some()).flat_map(|view| view.inputs());
    let mut read = served.iter().copied().chain(queried).filter_map(|id| catalog.view_by_id(id));
    meta.level() < Level::REVISIONS
        || read.any(|view| view.history == history && RowOrder::of(view) == RowOrder::Stored)
}

/// `versions` are in ascending order.
fn newest_of_histories(versions: Vec<&ViewDefinition>) -> impl Iterator<Item = &ViewDefinition> {
    versions.into_iter().map(|view| (view.history, view)).collect::<BTreeMap<_, _>>().into_values()
}
