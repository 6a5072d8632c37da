//! Gives the current time to the pushed or sourced corrections that would lose with the created time of their view's delay, or whose
//! first version is held (`docs/design/definitions.md#created-times-that-follow-from-event-times`).

mod earlier_batches;
mod shown_times;

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
};

use arrow::{
    array::{Array, AsArray, RecordBatch, TimestampMicrosecondArray},
    datatypes::TimestampMicrosecondType,
};
use lineate_intake::{Calendar, CreatedTimeRule};
use lineate_segment::{
    Rank,
    matcher::Spine,
    merge::ScannedKeys,
    run::{EncodedKeys, KeyRef},
    schema::ViewSchema,
    segment::{SegmentInfo, TimeRange},
    versions::{has_late_changes, id_fields},
};
use lineate_state::{catalog::watches::holds_rows_of, meta::Meta};
use lineate_types::{EntityKey, EventIdentity, Feature, Name, Revision, TimestampUs, ViewDefinition, ViewId};

pub use self::earlier_batches::EarlierBatches;
use super::{
    stored_versions::{event_ids, for_each_version, schema_of_ids},
    value_files::event_name,
};
use crate::{
    Error, Result,
    read::{ViewRows, WantedRows, late_change_rule::readers_in_use},
    replica::Replica,
    stated_times::is_beyond,
};

/// The rows whose stored versions are searched at once.
const SEARCHED_ROWS: usize = 16_384;
/// After so many rows, a batch leaves further unknown segments to later ones, and only searches its keys in them.
const LISTED_ROWS: u64 = 1 << 20;

/// Dates the corrections of one view version with a delay. All batches are its canonical rows. Internal.
#[derive(Clone)]
pub struct CorrectionDates {
    view: Arc<ViewDefinition>,
    schema: ViewSchema,
    delay: CreatedTimeRule,
    /// Whether a row that equals a stored version keeps the delay.
    skips_repeats: bool,
}

/// A row of a batch whose created time has passed.
#[derive(Clone, Copy)]
struct PastRow {
    row: usize,
    event_time: TimestampUs,
    created: TimestampUs,
}

impl CorrectionDates {
    /// Returns `None` if no definition lets the corrections of this view count from their commit.
    pub fn of(meta: &Meta, view: &ViewDefinition) -> Option<Self> {
        let delay = CreatedTimeRule::of(view, Calendar::Local)?;
        let is_dated = has_late_changes(view, Revision::SIXTH)
            && holds_rows_of(view).is_none()
            && (view.revision >= Revision::SIXTH
                || meta.catalog().views_in(view.history).any(|version| version.revision >= Revision::SIXTH)
                || readers_in_use(meta, view.history)
                    .iter()
                    .any(|(revision, _)| *revision >= Revision::SIXTH));
        is_dated.then(|| Self {
            view: Arc::new(view.clone()),
            schema: ViewSchema::of(view),
            delay,
            skips_repeats: false,
        })
    }

    /// Says whether a row that equals a stored version keeps the delay, and so loses again. Rewritten files repeat their unchanged rows.
    #[must_use]
    pub fn skipping_repeats(self, skips_repeats: bool) -> Self {
        Self { skips_repeats, ..self }
    }

    /// The view version.
    pub fn view(&self) -> ViewId {
        self.view.id
    }

    /// Its columns.
    pub fn schema(&self) -> &ViewSchema {
        &self.schema
    }

    /// Whether a row has the created time of the delay, and that has passed. No other row is ever dated.
    pub fn has_overdue(&self, rows: &RecordBatch, now: TimestampUs) -> bool {
        self.past_rows(rows, now).any(|row| self.has_delay(&row))
    }

    /// Whether a row states a later time than the delay, and that has passed.
    pub fn has_stated(&self, rows: &RecordBatch, now: TimestampUs) -> bool {
        self.past_rows(rows, now).any(|row| is_beyond(self.delay, row.event_time, row.created))
    }

    /// Whether [`Self::dated`] can change a row. Reads no run.
    pub fn may_lose(&self, replica: &Replica, rows: &RecordBatch, now: TimestampUs) -> bool {
        let overdue = self.overdue(rows, now);
        self.has_stated(rows, now)
            || !self.contested_times(replica, &overdue).0.is_empty()
            || !self.held_views(replica, &overdue).is_empty()
    }

    /// Returns the rows with the created time `now` for those that would lose or pass for first versions, or `None` if none would. Blocks.
    ///
    /// # Errors
    /// A segment is missing or damaged.
    pub fn dated(
        &self,
        replica: &Replica,
        rows: &RecordBatch,
        now: TimestampUs,
    ) -> Result<Option<RecordBatch>> {
        if !self.has_overdue(rows, now) {
            return Ok(None);
        }
        self.dated_after(&mut EarlierBatches::default(), replica, rows, now)
    }

    /// Like [`Self::dated`], for the next batch of a file.
    ///
    /// # Errors
    /// A segment is missing or damaged, or a row of an earlier batch of a watched file got the current time and should have lost to one of
    /// this batch.
    pub fn dated_after(
        &self,
        earlier: &mut EarlierBatches,
        replica: &Replica,
        rows: &RecordBatch,
        now: TimestampUs,
    ) -> Result<Option<RecordBatch>> {
        let mut overdue = self.overdue(rows, now);
        self.list_unknown_segments(replica, &overdue)?;
        let (contested, _) = self.contested_times(replica, &overdue);
        let may_be_held = !self.held_views(replica, &overdue).is_empty();
        if contested.is_empty() && !may_be_held && earlier.stated.is_empty() && !self.has_stated(rows, now) {
            return Ok(None);
        }

        // Find the last row of each event that states a time in the batch itself.
        let encoded = EncodedKeys::of(rows, &self.schema)?;
        let keys: Vec<KeyRef<'_>> = encoded.iter().collect();
        let ids = event_ids(rows, &id_fields(&self.view).unwrap_or_default())?;
        let event = |row: &PastRow| ids.get(row.row).map(|id| event_name(keys[row.row], row.event_time, id));
        let stated =
            self.past_rows(rows, now).filter(|row| is_beyond(self.delay, row.event_time, row.created));
        let last_stated: HashMap<Vec<u8>, usize> =
            stated.filter_map(|row| Some((event(&row)?, row.row))).collect();
        // Only a watched file can be rejected. A table would be stuck, so there such a row gets the current time, too, and wins.
        let mut raised: HashSet<usize> = HashSet::new();
        for (event, row) in &last_stated {
            let is_outranked = earlier.dated.may_have(event);
            if is_outranked && (self.skips_repeats || earlier.dated.is_full()) {
                return Err(Error::Invalid(
                    "the file corrects an event without a created time, and states one in a much later row; \
                     give each correction a created time, or keep one row for each event"
                        .to_owned(),
                ));
            }
            raised.extend(is_outranked.then_some(*row));
            earlier.stated.insert(event);
        }

        // A row before that one is meant to lose, as in a history that is pushed again.
        let held = self.held_events(replica, &keys, &overdue)?;
        overdue.retain(|row| {
            let Some(event) = event(row) else { return false };
            match last_stated.get(&event) {
                Some(last) => *last < row.row,
                None => {
                    contested.contains(&row.event_time)
                        || held.contains(&event)
                        || earlier.stated.may_have(&event)
                }
            }
        });

        // First versions keep the delay. Readers would take the correction of a held row for one.
        let stored = self.stored_events(replica, &keys, &overdue, now)?;
        overdue.retain(|row| {
            let Some(event) = event(row) else { return false };
            match stored.get(&event) {
                Some(last_created) => *last_created > row.created || earlier.stated.may_have(&event),
                None => held.contains(&event),
            }
        });

        // The unchanged rows of a rewritten file keep the delay, too.
        if self.skips_repeats {
            let deleted = rows.column(self.schema.deleted()).as_boolean();
            let mut positions: HashMap<Option<Vec<u8>>, Vec<usize>> = HashMap::new();
            for row in overdue.iter().filter(|row| !deleted.value(row.row)) {
                positions.entry(event(row)).or_default().push(row.row);
            }
            let mut repeated: HashSet<usize> = HashSet::new();
            Self::search(replica, &self.view, &self.schema, &keys, &overdue, |name, _, batch, position| {
                for &row in positions.get(&Some(name)).into_iter().flatten() {
                    // Stored rows begin with the canonical columns.
                    let mut columns = rows.columns().iter().zip(batch.columns());
                    if columns
                        .all(|(new, old)| new.slice(row, 1).to_data() == old.slice(position, 1).to_data())
                    {
                        repeated.insert(row);
                    }
                }
            })?;
            overdue.retain(|row| !repeated.contains(&row.row));
        }
        overdue.extend(self.past_rows(rows, now).filter(|row| raised.contains(&row.row)));
        for row in &mut overdue {
            row.created = now;
            if let Some(event) = event(row) {
                earlier.dated.insert(&event);
            }
        }
        self.with_created_times(rows, &overdue)
    }

    /// Whether a row whose delay has passed is a further version of a stored event. Blocks.
    ///
    /// # Errors
    /// A segment is missing or damaged.
    pub fn has_corrections(&self, replica: &Replica, rows: &RecordBatch, now: TimestampUs) -> Result<bool> {
        let overdue = self.overdue(rows, now);
        let encoded = EncodedKeys::of(rows, &self.schema)?;
        let keys: Vec<KeyRef<'_>> = encoded.iter().collect();
        let ids = event_ids(rows, &id_fields(&self.view).unwrap_or_default())?;
        let event = |row: &PastRow| ids.get(row.row).map(|id| event_name(keys[row.row], row.event_time, id));
        let stored = self.stored_events(replica, &keys, &overdue, now)?;
        Ok(overdue.iter().filter_map(event).any(|event| stored.contains_key(&event)))
    }

    /// Returns a batch with other created times in some rows, or `None` if there are no such rows.
    fn with_created_times(&self, rows: &RecordBatch, changed: &[PastRow]) -> Result<Option<RecordBatch>> {
        let Some(column) = self.schema.created_time() else { return Ok(None) };
        if changed.is_empty() {
            return Ok(None);
        }
        let mut times = rows.column(column).as_primitive::<TimestampMicrosecondType>().values().to_vec();
        for row in changed {
            times[row.row] = row.created.0;
        }
        let mut columns = rows.columns().to_vec();
        columns[column] = Arc::new(TimestampMicrosecondArray::from(times).with_timezone("UTC"));
        Ok(Some(RecordBatch::try_new(rows.schema(), columns)?))
    }

    fn past_rows(&self, rows: &RecordBatch, now: TimestampUs) -> impl Iterator<Item = PastRow> {
        let times =
            |column: usize| rows.column(column).as_primitive::<TimestampMicrosecondType>().values().clone();
        let event_times = times(self.schema.event_time());
        // With a delay, no created time is null.
        let created_times = self.schema.created_time().map(times);
        (0..rows.num_rows()).filter_map(move |row| {
            let created = TimestampUs(created_times.as_ref()?[row]);
            (created <= now).then_some(PastRow { row, event_time: TimestampUs(event_times[row]), created })
        })
    }

    fn has_delay(&self, row: &PastRow) -> bool {
        self.delay.in_each_calendar(row.event_time).contains(&row.created)
    }

    fn overdue(&self, rows: &RecordBatch, now: TimestampUs) -> Vec<PastRow> {
        self.past_rows(rows, now).filter(|row| self.has_delay(row)).collect()
    }

    /// Returns those event times of some rows at which a run may state a later time, and the segments of which that is only assumed.
    fn contested_times(
        &self,
        replica: &Replica,
        rows: &[PastRow],
    ) -> (BTreeSet<TimestampUs>, Vec<SegmentInfo>) {
        let Some(period) = period_of(rows) else { return Default::default() };
        let shortest_lag = rows.iter().map(|row| row.created.0.saturating_sub(row.event_time.0)).min();
        let mut ranges: Vec<TimeRange> = Vec::new();
        let mut lists: Vec<Arc<[TimestampUs]>> = Vec::new();
        let mut unknown = Vec::new();
        if let Some(history) = replica.rows().history(self.view.history) {
            for (_, run) in history.unsealed().filter(|(_, run)| run.rows.longest_lag_us() > shortest_lag) {
                let times = run.rows.earliest_event_time().zip(run.rows.latest_event_time());
                ranges.extend(times.map(|(min, max)| TimeRange { min, max }));
            }
            for info in history.sealed.values().map(|run| &run.segment) {
                if info.event_times.max < period.min || period.max < info.event_times.min {
                    continue;
                }
                match replica.stated_times.get(self.view.id, info.segment) {
                    Some(Some(times)) if times.is_empty() => {}
                    Some(Some(times)) => lists.push(times),
                    Some(None) => ranges.push(info.event_times),
                    None => {
                        ranges.push(info.event_times);
                        unknown.push(info.clone());
                    }
                }
            }
        }
        let is_contested = |time: &TimestampUs| {
            ranges.iter().any(|range| (range.min..=range.max).contains(time))
                || lists.iter().any(|times| times.binary_search(time).is_ok())
        };
        (rows.iter().map(|row| row.event_time).filter(is_contested).collect(), unknown)
    }

    /// Reads the times of some segments in the period of some rows, so that later batches need not search them.
    fn list_unknown_segments(&self, replica: &Replica, rows: &[PastRow]) -> Result<()> {
        let _opening = replica.blobs.pin();
        let mut listed = 0;
        for info in self.contested_times(replica, rows).1 {
            let segment = replica.blobs.open_segment(&info)?;
            replica.stated_times.add(self.view.id, self.delay, &segment)?;
            listed += info.rows;
            if listed >= LISTED_ROWS {
                break;
            }
        }
        Ok(())
    }

    /// Returns the stored events with the keys and event times of some rows, each with its last created time that has passed. `keys` are
    /// those of the whole batch.
    fn stored_events(
        &self,
        replica: &Replica,
        keys: &[KeyRef<'_>],
        rows: &[PastRow],
        now: TimestampUs,
    ) -> Result<HashMap<Vec<u8>, TimestampUs>> {
        let mut events: HashMap<Vec<u8>, TimestampUs> = HashMap::new();
        Self::search(replica, &self.view, &schema_of_ids(&self.view), keys, rows, |event, rank, _, _| {
            let last_created = events.entry(event).or_insert(TimestampUs::MIN);
            if let Some(created) = rank.created_time.filter(|created| *created <= now) {
                *last_created = created.max(*last_created);
            }
        })?;
        Ok(events)
    }

    /// Returns the versions of the view with the held rows, newest first. They have no identity, so they get that of this view. Those
    /// that lack a part of it are left out.
    fn held_versions(&self, replica: &Replica) -> Vec<ViewDefinition> {
        let meta = replica.meta();
        let mut ids: Vec<&Feature> = self.own_ids();
        let mut versions = Vec::new();
        for held in meta.catalog().held_versions(&self.view).into_iter().rev() {
            // Follow the features from version to version, because their names and columns can both change.
            let mut columns: Vec<Name> = Vec::new();
            for id in &mut ids {
                let same_name = held.features.iter().find(|feature| feature.name == id.name);
                let same_column = held.features.iter().find(|feature| feature.column == id.column);
                // The view and its held rows can have different columns for a feature.
                let same =
                    if versions.is_empty() { same_name.or(same_column) } else { same_column.or(same_name) };
                if let Some(feature) = same {
                    columns.push(feature.column.clone());
                    *id = feature;
                }
            }
            if columns.len() == ids.len() {
                versions
                    .push(ViewDefinition { identity: Some(EventIdentity::Columns(columns)), ..held.clone() });
            }
        }
        versions
    }

    fn own_ids(&self) -> Vec<&Feature> {
        let names = self.view.id_features().into_iter().flatten();
        names.filter_map(|name| Some(self.view.feature(name.as_str())?.1)).collect()
    }

    /// Gives the identity of one of [`Self::held_versions`] the types that it has in this view, so that their ids can be compared.
    fn with_own_id_types(&self, mut held: ViewDefinition) -> ViewDefinition {
        for (id, own) in id_fields(&held).into_iter().flatten().zip(self.own_ids()) {
            if let Some(feature) =
                held.features.iter_mut().find(|feature| id.name() == feature.column.as_str())
            {
                feature.data_type.clone_from(&own.data_type);
            }
        }
        held
    }

    /// Returns a definition for each history and identity that may hold rows in the period of some rows. Reads no run.
    fn held_views(&self, replica: &Replica, rows: &[PastRow]) -> Vec<ViewDefinition> {
        let Some(period) = period_of(rows) else { return Vec::new() };
        let mut views = self.held_versions(replica);
        views.dedup_by(|older, newer| older.history == newer.history && older.identity == newer.identity);
        views.retain(|held| {
            let all_rows = replica.rows();
            let Some(history) = all_rows.history(held.history) else { return false };
            let mut ranges: Vec<TimeRange> =
                history.sealed.values().map(|run| run.segment.event_times).collect();
            for (_, run) in history.unsealed() {
                let times = run.rows.earliest_event_time().zip(run.rows.latest_event_time());
                ranges.extend(times.map(|(min, max)| TimeRange { min, max }));
            }
            ranges.iter().any(|range| range.min <= period.max && period.min <= range.max)
        });
        views
    }

    /// Returns the events with the keys and event times of some rows of which a rule has held a version, even if that was discarded.
    fn held_events(
        &self,
        replica: &Replica,
        keys: &[KeyRef<'_>],
        rows: &[PastRow],
    ) -> Result<HashSet<Vec<u8>>> {
        let mut events = HashSet::new();
        for held in self.held_views(replica, rows) {
            let schema = schema_of_ids(&held);
            let identified = Arc::new(self.with_own_id_types(held));
            Self::search(replica, &identified, &schema, keys, rows, |event, _, batch, position| {
                if !batch.column(schema.deleted()).as_boolean().value(position) {
                    events.insert(event);
                }
            })?;
        }
        Ok(events)
    }

    /// Reads the stored rows with the keys and event times of some rows. `take` gets the event, rank, batch and position of each.
    fn search(
        replica: &Replica,
        view: &Arc<ViewDefinition>,
        schema: &ViewSchema,
        keys: &[KeyRef<'_>],
        rows: &[PastRow],
        mut take: impl FnMut(Vec<u8>, Rank, &RecordBatch, usize),
    ) -> Result<()> {
        for rows in rows.chunks(SEARCHED_ROWS) {
            let Some(event_times) = period_of(rows) else { continue };
            let mut places: HashMap<&[u8], HashSet<TimestampUs>> = HashMap::new();
            for row in rows {
                places.entry(keys[row.row].bytes).or_default().insert(row.event_time);
            }
            let listed: Vec<Option<EntityKey>> =
                places.keys().map(|key| EntityKey::from_bytes(key.to_vec()).ok()).collect();
            let spine = Spine::new(&listed, &vec![TimestampUs::MAX; listed.len()])?;
            let wanted = WantedRows {
                keys: Some(listed.into_iter().flatten().collect()),
                event_times,
                ..WantedRows::EVERYTHING
            };
            let stored = ViewRows::open(replica, view.clone(), TimestampUs::MAX, wanted, &Arc::default())?;
            let is_wanted = |key: KeyRef<'_>, rank: &Rank| {
                places.get(key.bytes).is_some_and(|times| times.contains(&rank.event_time))
                    && !stored.withdrawals().has(rank.commit_time)
            };
            for_each_version(view, schema, stored.runs(), ScannedKeys::Listed(&spine), is_wanted, &mut take)?;
        }
        Ok(())
    }
}

fn period_of(rows: &[PastRow]) -> Option<TimeRange> {
    let times = || rows.iter().map(|row| row.event_time);
    Some(TimeRange { min: times().min()?, max: times().max()? })
}
