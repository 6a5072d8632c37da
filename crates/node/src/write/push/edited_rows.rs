//! Keeps a row that is read, edited and pushed back from changing earlier labels, in a view without times.
//!
//! Such a row still has the event time of its earlier write. It is recognised by that: the view has a row with its key and time. Any
//! other stated time is meant, as in the correction of a held row.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arrow::{
    array::{AsArray, RecordBatch, TimestampMicrosecondArray},
    datatypes::TimestampMicrosecondType,
};
use lineate_intake::{Intake, Notice, NoticeKind};
use lineate_replica::{
    Replica,
    read::{ViewRows, WantedRows},
};
use lineate_segment::{schema::ViewSchema, segment::TimeRange};
use lineate_types::{EntityKey, TimestampUs, ViewDefinition, limits};
use tokio::task::spawn_blocking;

use super::{InputRows, Pusher, canonical, first_rows::keys_of};
use crate::{Result, work::low_priority::spawn_computation};

const LEFT_OUT: &str = "`event_time` is left out of rows that repeat the key and time of a stored row, so they count from now on; to \
                        change earlier labels, load the rows, or push them with `--column event_time=event_time`";
const KEPT: &str = "rows that state their `event_time` also change earlier labels; if they should count from now on, push them without \
                    that column instead";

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
        let asked_for = target.view.clone();
        let versions = self.targets.iter().map(|target| &target.view);
        let versions: Vec<ViewDefinition> =
            versions.filter(|view| view.is_timeless() && view.keys == asked_for.keys).cloned().collect();
        let (replica, up_to) = (self.replica.clone(), self.replica.commands.read_now().await?);
        // Not with low priority, because it locks the rows.
        spawn_blocking(move || {
            let stated = keys_and_times(&asked_for, &batch)?;
            let candidates = only_times(&stated, received);
            let mut stored = BTreeSet::new();
            for view in &versions {
                stored.extend(stored_among(&replica, view, up_to, &candidates)?);
            }
            Ok(EditedRows::of(&stated, &stored, received))
        })
        .await?
    }
}

impl EditedRows {
    /// `stated` has the key and time of each row. `edited_keys` are those whose only time is stored.
    fn of(
        stated: &[(EntityKey, TimestampUs)],
        edited_keys: &BTreeSet<EntityKey>,
        received: TimestampUs,
    ) -> Self {
        let is_edited: Vec<bool> = stated.iter().map(|(key, _)| edited_keys.contains(key)).collect();
        let has_earlier = stated.iter().any(|(key, time)| *time < received && !edited_keys.contains(key));
        let notice = |kind, message: &str| Notice {
            kind,
            file: String::new(),
            column: String::new(),
            message: message.to_owned(),
            rows: 0,
        };
        let left_out = (!edited_keys.is_empty()).then(|| notice(NoticeKind::Converted, LEFT_OUT));
        let kept = has_earlier.then(|| notice(NoticeKind::Replaced, KEPT));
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

/// The keys that state one time, with that time. A batch with several times for a key has its history, whose order depends on them.
fn only_times(
    stated: &[(EntityKey, TimestampUs)],
    received: TimestampUs,
) -> BTreeMap<EntityKey, TimestampUs> {
    let mut times: BTreeMap<&EntityKey, Option<TimestampUs>> = BTreeMap::new();
    for (key, time) in stated.iter().filter(|(_, time)| *time != received) {
        let only = times.entry(key).or_insert(Some(*time));
        *only = only.filter(|first| first == time);
    }
    times.into_iter().filter_map(|(key, time)| Some((key.clone(), time?))).collect()
}

/// Returns those of some keys that have a row at their time. Blocks.
fn stored_among(
    replica: &Replica,
    view: &ViewDefinition,
    up_to: TimestampUs,
    times: &BTreeMap<EntityKey, TimestampUs>,
) -> Result<Vec<EntityKey>> {
    let mut stored = Vec::new();
    let Some((min, max)) = times.values().min().zip(times.values().max()) else { return Ok(stored) };
    let wanted = WantedRows {
        keys: Some(times.keys().cloned().collect()),
        event_times: TimeRange { min: *min, max: *max },
        ..WantedRows::EVERYTHING
    };
    let rows = ViewRows::open(replica, Arc::new(view.clone()), up_to, wanted, &Arc::default())?;
    let columns: Vec<usize> = (0..=ViewSchema::of(view).event_time()).collect();
    rows.read(0..limits::BUCKETS, &columns, None, &mut |batch| {
        let found = keys_and_times(view, &batch)?.into_iter();
        stored.extend(found.filter(|(key, time)| times.get(key) == Some(time)).map(|(key, _)| key));
        Ok(())
    })?;
    Ok(stored)
}

fn keys_and_times(view: &ViewDefinition, rows: &RecordBatch) -> Result<Vec<(EntityKey, TimestampUs)>> {
    let times = event_times(rows, &ViewSchema::of(view)).values().iter().copied().map(TimestampUs);
    Ok(keys_of(view, rows)?.into_iter().zip(times).collect())
}

fn event_times<'r>(rows: &'r RecordBatch, schema: &ViewSchema) -> &'r TimestampMicrosecondArray {
    rows.column(schema.event_time()).as_primitive::<TimestampMicrosecondType>()
}
