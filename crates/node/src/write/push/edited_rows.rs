//! Keeps a row that is read, edited and pushed back from changing earlier labels, in a view without times.
//!
//! Such a row still has the event time of its earlier write. It is recognised by that: the view has a row with its key and time, and
//! other values. Any other stated time is meant, as in the correction of a held row.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arrow::{
    array::{Array, AsArray, RecordBatch, TimestampMicrosecondArray},
    datatypes::TimestampMicrosecondType,
};
use lineate_intake::Intake;
use lineate_replica::{
    Replica,
    read::{ViewRows, WantedRows},
};
use lineate_segment::{schema::ViewSchema, segment::TimeRange};
use lineate_types::{Action, EntityKey, Notice, NoticeCode, TimestampUs, ViewDefinition, limits, phrase};
use tokio::task::spawn_blocking;

use super::{InputRows, Pusher, Target, canonical, first_rows::keys_of};
use crate::{Result, work::low_priority::spawn_computation, write::earlier_version::EarlierVersion};

const KEPT: &str = "rows that state their `event_time` also change earlier labels; if they should count from now on, push them without \
                    that column instead";

const MILLISECOND_US: i64 = 1_000;

/// For each key whose rows may be edited ones: their stated time, and the position of the last one in the batch.
type Candidates = BTreeMap<EntityKey, (TimestampUs, usize)>;

/// What becomes of the event times that a batch states.
#[derive(Default)]
pub(super) struct EditedRows {
    /// For each row, whether it counts from now on instead. Empty if no row states a time.
    is_edited: Vec<bool>,
    /// What the caller is told about these times.
    pub(super) notices: Vec<Notice>,
}

impl Pusher {
    /// Finds the edited rows of a batch that arrived at `received`.
    ///
    /// # Errors
    /// The rows do not match the view, or a segment is damaged.
    pub(super) async fn edited_rows(
        &self,
        rows: &InputRows,
        first_row: u64,
        received: TimestampUs,
    ) -> Result<EditedRows> {
        let Some(target) = self.targets.first().filter(|target| target.intake.is_event_time_optional())
        else {
            return Ok(EditedRows::default());
        };

        // Most batches state no time, which only their conversion tells.
        let (bytes, intake, input) = (rows.bytes(), target.intake.anew().written_at(received), rows.clone());
        let convert = move || canonical(&intake, input, first_row).map(|rows| rows.into_batch());
        let batch = if rows.is_small(bytes) { convert() } else { spawn_computation(bytes, convert).await? }?;
        if event_times(&batch, target.intake.schema()).values().iter().all(|time| *time == received.0) {
            return Ok(EditedRows::default());
        }

        // The rows may have been read from any version that gets them.
        let (asked_for, input) = (target.view.clone(), rows.clone());
        let is_alike = |other: &&Target| other.view.is_timeless() && other.view.keys == asked_for.keys;
        let earlier_versions: Vec<Target> = self.targets.iter().skip(1).filter(is_alike).cloned().collect();
        let (replica, up_to) = (self.replica.clone(), self.replica.commands.read_now().await?);
        // Not with low priority, because it locks the rows.
        spawn_blocking(move || {
            let stated = keys_and_times(&asked_for, &batch)?;
            let candidates = candidates(&stated, received);
            let mut has_other_values = compare_stored(&replica, &asked_for, up_to, &candidates, &batch)?;
            // The first version that stores a row decides about it.
            for Target { view, intake, earlier } in &earlier_versions {
                let converted = canonical(&intake.anew().written_at(received), input.clone(), first_row)
                    .map_err(|error| EarlierVersion::explain(earlier.as_ref(), error))?
                    .into_batch();
                for (key, differs) in compare_stored(&replica, view, up_to, &candidates, &converted)? {
                    let row = candidates.get(&key).map(|(_, row)| *row);
                    let adds_value = row.is_some_and(|row| has_added_value(&asked_for, view, &batch, row));
                    has_other_values.entry(key).or_insert(differs || adds_value);
                }
            }
            // A row that is sent again keeps its time, so that it does not overtake the later rows of its key.
            let edited_keys: BTreeSet<EntityKey> =
                has_other_values.into_iter().filter_map(|(key, differs)| differs.then_some(key)).collect();
            Ok(EditedRows::of(&stated, &edited_keys, received))
        })
        .await?
    }
}

impl EditedRows {
    /// `stated` has the key and time of each row. `edited_keys` are those of the edited rows.
    fn of(
        stated: &[(EntityKey, TimestampUs)],
        edited_keys: &BTreeSet<EntityKey>,
        received: TimestampUs,
    ) -> Self {
        let is_edited: Vec<bool> = stated.iter().map(|(key, _)| edited_keys.contains(key)).collect();
        let has_earlier = stated.iter().any(|(key, time)| *time < received && !edited_keys.contains(key));

        let left_out = (!edited_keys.is_empty()).then(|| {
            let message = phrase!(
                "`event_time` is left out of rows that are edited copies of stored ones, so they count from now on; to change earlier \
                 labels, load the rows, or push them with {mapping}";
                mapping = Action::name_column("event_time", "event_time")
            );
            Notice::new(NoticeCode::CountsFromNow, message)
        });
        let kept = has_earlier.then(|| Notice::new(NoticeCode::ChangesPast, KEPT));
        Self { is_edited, notices: left_out.into_iter().chain(kept).collect() }
    }

    /// Gives the edited ones of the canonical rows of an intake the time `received`.
    ///
    /// # Errors
    /// These are not the rows of the batch. That would be a bug.
    pub(super) fn date(
        &self,
        rows: RecordBatch,
        intake: &Intake,
        received: TimestampUs,
    ) -> Result<RecordBatch> {
        if self.is_edited.is_empty() || !intake.is_event_time_optional() {
            return Ok(rows);
        }
        let stated = event_times(&rows, intake.schema());
        let times = stated.values().iter().zip(&self.is_edited);
        let times = times.map(|(time, is_edited)| if *is_edited { received.0 } else { *time });
        let times = TimestampMicrosecondArray::from_iter_values(times).with_timezone_opt(stated.timezone());
        let mut columns = rows.columns().to_vec();
        columns[intake.schema().event_time()] = Arc::new(times);
        Ok(RecordBatch::try_new(rows.schema(), columns)?)
    }
}

/// The keys that state one time, with that time and their last row. A batch with several times for a key has its history, whose order
/// depends on them.
fn candidates(stated: &[(EntityKey, TimestampUs)], received: TimestampUs) -> Candidates {
    let mut last_rows: BTreeMap<&EntityKey, Option<(TimestampUs, usize)>> = BTreeMap::new();
    for (row, (key, time)) in stated.iter().enumerate().filter(|(_, (_, time))| *time != received) {
        let last = last_rows.entry(key).or_insert(Some((*time, row)));
        *last = last.filter(|(first, _)| first == time).map(|_| (*time, row));
    }
    last_rows.into_iter().filter_map(|(key, last)| Some((key.clone(), last?))).collect()
}

/// For each candidate whose key and time a view stores, returns whether the stored values differ from those in `pushed`, which has the
/// columns of that view. Versions of a row that were corrected later do not count. Blocks.
fn compare_stored(
    replica: &Replica,
    view: &ViewDefinition,
    up_to: TimestampUs,
    candidates: &Candidates,
    pushed: &RecordBatch,
) -> Result<BTreeMap<EntityKey, bool>> {
    let times = || candidates.values().map(|(time, _)| *time);
    let Some((min, max)) = times().min().zip(times().max()) else { return Ok(BTreeMap::new()) };
    let wanted = WantedRows {
        keys: Some(candidates.keys().cloned().collect()),
        event_times: TimeRange { min, max: TimestampUs(max.0.saturating_add(MILLISECOND_US)) },
        ..WantedRows::EVERYTHING
    };
    let rows = ViewRows::open(replica, Arc::new(view.clone()), up_to, wanted, &Arc::default())?;
    let schema = ViewSchema::of(view);
    let columns: Vec<usize> = (0..schema.arrow().fields().len()).collect();
    let compare = |rows: &ViewRows, differs: &dyn Fn(&RecordBatch, usize) -> bool| -> Result<_> {
        let mut found = BTreeMap::new();
        rows.read(0..limits::BUCKETS, &columns, None, &mut |batch| {
            for (position, (key, time)) in keys_and_times(view, &batch)?.into_iter().enumerate() {
                // Some clients, such as those in JavaScript, keep only milliseconds.
                let truncated = TimestampUs(time.0.saturating_sub(time.0.rem_euclid(MILLISECOND_US)));
                if let Some((stated, row)) = candidates.get(&key)
                    && [time, truncated].contains(stated)
                {
                    *found.entry(key).or_insert(true) &= differs(&batch.slice(position, 1), *row);
                }
            }
            Ok(())
        })?;
        Ok(found)
    };
    // Each stored row is first taken for a deleted one, which only another deletion repeats.
    let is_deletion = pushed.column(schema.deleted()).as_boolean();
    let mut has_other_values = compare(&rows, &|_, row| !is_deletion.value(row))?;
    // Those that are not deleted have a version that counts.
    let differs =
        |stored: &RecordBatch, row: usize| !have_same_values(&schema, stored, &pushed.slice(row, 1));
    has_other_values.extend(compare(&rows.events_at(TimestampUs::MAX), &differs)?);
    Ok(has_other_values)
}

/// Whether a row of the newest version has a value for a feature that an earlier version lacks. A deletion has none.
fn has_added_value(
    newest: &ViewDefinition,
    earlier: &ViewDefinition,
    rows: &RecordBatch,
    row: usize,
) -> bool {
    let is_deletion = rows.column(ViewSchema::of(newest).deleted()).as_boolean().value(row);
    let added = newest.features.iter().filter(|feature| earlier.feature(feature.name.as_str()).is_none());
    let mut columns = added.filter_map(|feature| rows.column_by_name(feature.column.as_str()));
    !is_deletion && columns.any(|column| column.is_valid(row))
}

/// Whether two rows in the columns of a view are equal after their event times.
fn have_same_values(schema: &ViewSchema, one: &RecordBatch, other: &RecordBatch) -> bool {
    let mut pairs = one.columns().iter().zip(other.columns()).skip(schema.event_time() + 1);
    pairs.all(|(left, right)| left.to_data() == right.to_data())
}

fn keys_and_times(view: &ViewDefinition, rows: &RecordBatch) -> Result<Vec<(EntityKey, TimestampUs)>> {
    let times = event_times(rows, &ViewSchema::of(view)).values().iter().copied().map(TimestampUs);
    Ok(keys_of(view, rows)?.into_iter().zip(times).collect())
}

fn event_times<'r>(rows: &'r RecordBatch, schema: &ViewSchema) -> &'r TimestampMicrosecondArray {
    rows.column(schema.event_time()).as_primitive::<TimestampMicrosecondType>()
}
