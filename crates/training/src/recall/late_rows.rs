//! The rows of all entities that got late rows or lost rows, for comparing answers without reading segments again.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arrow::{
    array::{Array, ArrayRef, new_null_array},
    datatypes::{FieldRef, Schema, SchemaRef},
};
use lineate_node::{Cancellation, Node, ViewPlan, ViewRows, api::OnProgress};
use lineate_segment::{
    Rank,
    logical_hash::ColumnHasher,
    matcher::{Outcome, Spine, Winner},
    run::{KeyRef, RowSource, RunKeys, WantedTimes},
};
use lineate_types::{BucketRange, EntityKey, Hash, HistoryId, KeyError, TimestampUs, Withdrawals, limits};

use super::{arrivals::Arrivals, phase::Phase};
use crate::{Error, Result};

/// The rows of one history that were committed or withdrawn in a period: after its first time, up to the second one.
pub(super) struct Changes {
    rows: ViewRows,
    period: (TimestampUs, TimestampUs),
    withdrawn: Withdrawals,
}

/// The rows of one history, all versions of each.
pub(super) struct LateRows {
    /// The number of late rows among them.
    count: u64,
    /// The keys and times in each run.
    keys: Vec<Arc<RunKeys>>,
    /// The numbers of the rows in each run, ascending.
    rows: Vec<Vec<u32>>,
    /// The values of each feature, by its name in storage.
    values: BTreeMap<String, Values>,
}

/// The hash of each value of a feature.
struct Values {
    /// The hash of a missing value.
    null: Hash,
    /// The hashes of the rows in each run.
    of_runs: Vec<Vec<Hash>>,
}

impl Changes {
    pub(super) fn new(
        node: &Node,
        history: HistoryId,
        rows: ViewRows,
        period: (TimestampUs, TimestampUs),
    ) -> Self {
        Self { rows, period, withdrawn: node.meta().read().withdrawn(history) }
    }

    /// Returns the entities of the rows, and the number of rows that were committed in the period.
    ///
    /// # Errors
    /// There are too many entities, or a segment is damaged.
    pub(super) fn entities(
        &self,
        progress: &OnProgress,
        cancellation: &Cancellation,
    ) -> Result<(BTreeSet<EntityKey>, u64)> {
        let (mut entities, mut count, runs) = (BTreeSet::new(), 0, self.runs());
        let searched = Phase::begin(progress, "finding late rows", runs.len() as u64, "segments");
        let damaged = |cause: KeyError| lineate_node::Error::Corrupt(format!("a stored key: {cause}"));
        for run in runs {
            self.visit(run.as_ref(), cancellation, |key, ranks| {
                count += ranks.filter(|rank| self.is_in_period(rank.commit_time)).count() as u64;
                entities.insert(EntityKey::from_bytes(key.bytes.to_vec()).map_err(damaged)?);
                check_room(entities.len())
            })?;
            searched.add(1);
        }
        Ok((entities, count))
    }

    /// The rows that were committed in the period, and are not withdrawn.
    ///
    /// # Errors
    /// A segment is damaged.
    pub(super) fn arrivals(&self, cancellation: &Cancellation) -> Result<Arrivals> {
        self.timed(cancellation, |committed| self.withdrawn.at(committed).is_none().then_some(committed))
    }

    /// What has changed before the period, if rows from that time were withdrawn in it: other rows count in their place, which a reader
    /// from before these has missed. Earlier withdrawals count as arrivals.
    ///
    /// # Errors
    /// A segment is damaged.
    pub(super) fn uncovered(self, cancellation: &Cancellation) -> Result<Arrivals> {
        let after = self.period.0;
        if !self.withdrawn.spans().iter().any(|span| span.first <= after && self.is_in_period(span.at)) {
            return Ok(Arrivals::default());
        }
        let earlier = Self { period: (TimestampUs::MIN, after), ..self };
        earlier.timed(cancellation, |committed| earlier.withdrawn.at(committed).or(Some(committed)))
    }

    /// The rows for whose commit time `changed_at` returns a time in the period.
    fn timed(
        &self,
        cancellation: &Cancellation,
        changed_at: impl Fn(TimestampUs) -> Option<TimestampUs>,
    ) -> Result<Arrivals> {
        let mut arrivals = Arrivals::default();
        for run in self.runs() {
            self.visit(run.as_ref(), cancellation, |_, ranks| {
                for rank in ranks {
                    if let Some(time) = changed_at(rank.commit_time).filter(|time| self.is_in_period(*time)) {
                        arrivals.add(time, rank.event_time);
                    }
                }
                Ok(())
            })?;
        }
        Ok(arrivals)
    }

    /// The runs that may have the rows.
    fn runs(&self) -> Vec<Arc<dyn RowSource>> {
        let spans = self.withdrawn.spans().iter().filter(|span| self.is_in_period(span.at));
        let before_spans = spans.map(|span| TimestampUs(span.first.0.saturating_sub(1)));
        self.rows.runs_after(before_spans.fold(self.period.0, Ord::min))
    }

    /// Calls `take` with each key of a run that has such rows, and with their ranks.
    fn visit(
        &self,
        run: &dyn RowSource,
        cancellation: &Cancellation,
        mut take: impl FnMut(KeyRef<'_>, &mut dyn Iterator<Item = Rank>) -> Result<()>,
    ) -> Result<()> {
        // The keys and times of one range are in memory.
        for range in BucketRange::all() {
            cancellation.check()?;
            let keys = run.keys_in(range.buckets())?;
            let is_change = |entry: &usize| {
                let committed = keys.commit_time(*entry);
                self.is_in_period(committed)
                    || self.withdrawn.at(committed).is_some_and(|at| self.is_in_period(at))
            };
            for (position, key) in keys.keys().iter().enumerate() {
                let mut ranks =
                    keys.rows_of(position).filter(is_change).map(|entry| keys.rank(entry)).peekable();
                // A run in memory returns all keys each time.
                if range.buckets().contains(&key.bucket.0) && ranks.peek().is_some() {
                    take(key, &mut ranks)?;
                }
            }
        }
        Ok(())
    }

    fn is_in_period(&self, time: TimestampUs) -> bool {
        self.period.0 < time && time <= self.period.1
    }
}

impl LateRows {
    /// Reads the rows of all entities with changes. `plans` have the features to compare.
    ///
    /// # Errors
    /// There are too many rows, or a segment is damaged.
    pub(super) fn read(
        changes: &Changes,
        plans: &[ViewPlan],
        progress: &OnProgress,
        cancellation: &Cancellation,
    ) -> Result<Self> {
        let (entities, count) = changes.entities(progress, cancellation)?;
        let times = vec![TimestampUs::MAX; entities.len()];
        let spine = Spine::new(&entities.into_iter().map(Some).collect::<Vec<_>>(), &times)?;
        let runs: &[Arc<dyn RowSource>] = if spine.is_empty() { &[] } else { changes.rows.runs() };
        let wanted: Vec<KeyRef<'_>> = spine.keys().iter().collect();
        let searched = Phase::begin(progress, "finding rows of the same keys", runs.len() as u64, "segments");
        let mut keys: Vec<Arc<RunKeys>> = Vec::with_capacity(runs.len());
        for run in runs {
            keys.push(run.keys_for(&wanted, WantedTimes::All)?);
            searched.add(1);
        }
        let rows: Vec<Vec<u32>> = keys.iter().map(|keys| rows_of(keys, &spine)).collect();
        let found: usize = rows.iter().map(Vec::len).sum();
        check_room(found)?;
        let mut features: BTreeMap<&str, &FieldRef> = BTreeMap::new();
        for field in plans.iter().flat_map(|plan| plan.features.fields()) {
            features.insert(field.name(), field);
        }
        // Each row is read once for each feature.
        let read = Phase::begin(progress, "reading values", (found * features.len()) as u64, "rows");
        let mut values = BTreeMap::new();
        for (name, field) in features {
            cancellation.check()?;
            values.insert(name.to_owned(), Values::read(field, runs, &rows, &read)?);
        }
        Ok(Self { count, keys, rows, values })
    }

    /// The number of late rows.
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// The keys and times in each run.
    pub(super) fn keys(&self) -> impl Iterator<Item = &RunKeys> {
        self.keys.iter().map(AsRef::as_ref)
    }

    /// Returns the hash of the value that a label gets. `feature` is the name in storage.
    pub(super) fn answer(&self, feature: &str, winner: Option<&Winner>) -> &Hash {
        let values = self.values.get(feature).expect("invariant: every feature of the views was read");
        let Some(winner) = winner.filter(|winner| winner.outcome == Outcome::Live) else {
            return &values.null;
        };
        let run = winner.run as usize;
        let place = self.rows.get(run).and_then(|rows| rows.binary_search(&winner.row).ok());
        let value = place.and_then(|place| values.of_runs.get(run)?.get(place));
        value.expect("invariant: answers differ only for entities whose rows were read")
    }
}

impl Values {
    fn read(field: &FieldRef, runs: &[Arc<dyn RowSource>], rows: &[Vec<u32>], read: &Phase) -> Result<Self> {
        let schema: SchemaRef = Arc::new(Schema::new(vec![field.clone()]));
        let hasher = ColumnHasher::new(field)?;
        let hash = |value: &ArrayRef| -> Result<Hash> {
            let mut hasher = hasher.clone();
            hasher.update(value)?;
            Ok(hasher.finish())
        };
        let mut of_runs = Vec::with_capacity(runs.len());
        for (run, rows) in runs.iter().zip(rows) {
            let mut hashes = Vec::with_capacity(rows.len());
            let at_once = (limits::TRAINING_BATCH_BYTES / run.row_bytes(&schema).max(1)).max(1);
            for rows in rows.chunks(at_once) {
                gather(run.as_ref(), rows, &schema, &mut |values| {
                    for row in 0..values.len() {
                        hashes.push(hash(&values.slice(row, 1))?);
                    }
                    Ok(())
                })?;
                read.add(rows.len());
            }
            of_runs.push(hashes);
        }
        Ok(Self { null: hash(&new_null_array(field.data_type(), 1))?, of_runs })
    }
}

/// Reads the values of a feature, in parts if they are too large for one array.
fn gather(
    run: &dyn RowSource,
    rows: &[u32],
    feature: &SchemaRef,
    take: &mut dyn FnMut(&ArrayRef) -> Result<()>,
) -> Result<()> {
    match run.gather(rows, feature) {
        Err(lineate_segment::Error::LimitExceeded { .. }) if rows.len() > 1 => {
            let (first, second) = rows.split_at(rows.len() / 2);
            gather(run, first, feature, take)?;
            gather(run, second, feature, take)
        }
        gathered => take(gathered?.column(0)),
    }
}

/// The withdrawals that were not made in a period.
pub(super) fn outside_of(all: &Withdrawals, (after, up_to): (TimestampUs, TimestampUs)) -> Withdrawals {
    Withdrawals::default()
        .with(all.spans().iter().copied().filter(|span| span.at <= after || up_to < span.at))
}

/// Returns the numbers of the rows of some entities in a run.
fn rows_of(run: &RunKeys, entities: &Spine) -> Vec<u32> {
    let wanted = run.keys().iter().enumerate().filter(|(_, key)| entities.keys().find(*key).is_some());
    wanted
        .flat_map(|(position, _)| run.rows_of(position).map(move |entry| run.row_number(position, entry)))
        .collect()
}

fn check_room(rows: usize) -> Result<()> {
    if rows <= limits::RECALLED_ROWS {
        return Ok(());
    }
    Err(Error::ResourceExhausted(format!(
        "the entities of these rows have more than {} rows; name a single load, or a later time",
        limits::RECALLED_ROWS
    )))
}
