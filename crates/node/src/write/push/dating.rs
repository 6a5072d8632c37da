//! Dates the rows of a push just before it is queued. Pushes to one view take turns for that, so each knows all earlier ones.

use arrow::array::RecordBatch;
use bytes::Bytes;
use lineate_replica::{
    Replica,
    queued_events::QueuedPush,
    read::dating::{BatchEvents, Dater, Edits, KeyTest},
    timing::has_live_write,
};
use lineate_segment::schema::ViewSchema;
use lineate_state::{PreparedWrite, command::WriteTiming};
use lineate_types::{Notice, NoticeCode, TimestampUs, ViewDefinition, ViewId, limits};
use tokio::time::{Duration, sleep};

use super::{Part, Pusher, Target, part, timed_part};
use crate::{
    Error, Result,
    write::{
        moves::{WriteTurns, edit_writes},
        past::{note_overtaking, notices_of_edits, sender_of_push},
    },
};

/// A dated time is less than a millisecond ahead. A longer wait would be for a clock that was corrected.
const LONGEST_WAIT_US: i64 = 2_000;

/// What is left to do when a dated push is answered.
pub(super) struct DatedPush {
    replica: Replica,
    queued: QueuedPush,
    /// When its last dated row begins to count.
    counts_from: Option<TimestampUs>,
    notices: Vec<Notice>,
}

impl DatedPush {
    /// Waits until a lookup returns the dated rows, and adds the notices about them.
    pub(super) async fn finish(self, is_repeated: bool, notices: &mut Vec<Notice>) {
        self.queued.finish();
        notices.retain(|notice| self.counts_from.is_some() || notice.code != NoticeCode::StatedDelay);
        notices.extend(self.notices.into_iter().filter(|_| !is_repeated));
        let ahead_us =
            self.counts_from.map_or(0, |time| time.0.saturating_sub(self.replica.commands.now().0));
        if ahead_us > 0 {
            sleep(Duration::from_micros(ahead_us.min(LONGEST_WAIT_US).unsigned_abs())).await;
        }
    }
}

impl Target {
    pub(super) fn dater<'t>(&'t self, replica: &'t Replica) -> Option<Dater<'t>> {
        Dater::of(replica, &self.view, self.intake.schema())
    }
}

impl Pusher {
    /// Whether the rows of a version can need other times, or move events.
    pub(super) fn dates_rows(&self) -> bool {
        self.targets.iter().any(|target| target.dater(&self.replica).is_some())
    }

    /// Whether a write is history or the first live one. Such writes take turns, so that each knows whether the view is live.
    pub(super) fn awaits_live_write(&self, write: &PreparedWrite) -> bool {
        has_timing(write, WriteTiming::History) || self.makes_live(write)
    }

    fn makes_live(&self, write: &PreparedWrite) -> bool {
        has_timing(write, WriteTiming::Live) && !self.has_live_write()
    }

    fn has_live_write(&self) -> bool {
        self.view().is_some_and(|view| has_live_write(&self.replica, view))
    }

    /// Takes the turn of the view, and dates the rows. Batches must come in the order in which they are queued.
    pub(super) async fn date(
        &self,
        command: &mut Bytes,
        write: &mut PreparedWrite,
        turns: &mut WriteTurns,
    ) -> Result<DatedPush> {
        let (replica, newest) =
            (&self.replica, self.targets.first().expect("invariant: a version dates or times the rows"));
        let mut events = self.events_of(write)?;

        // Held rows are few, so they are not listed, and stand for any event. So does the first live write, which all later ones must know.
        let has_held_rows = write.parts.iter().any(|prepared| self.target_of(prepared.view).is_none());
        let hashes: Vec<u64> = events.iter().flatten().flat_map(|events| events.hashes()).collect();
        let listed = (!has_held_rows && !self.makes_live(write)).then_some(hashes.as_slice());
        let (turn, queued) = replica.take_dating_turn(&newest.view, &self.principal, listed).await?;
        turns.dating = Some(turn);
        if has_timing(write, WriteTiming::History) && self.has_live_write() {
            tracing::debug!(view = %newest.view, "a push is prepared again, since its view has become live");
            self.prepare_as_live(command, write)?;
            events = self.events_of(write)?;
        }

        // Date each part that can have other versions. The version that was asked for has the notices.
        let mut dated =
            DatedPush { replica: replica.clone(), queued, counts_from: None, notices: Vec::new() };
        let Some(passed) = write.parts.first().map(|part| part.rows.batch().clone()) else {
            return Ok(dated);
        };
        let now = replica.commands.now();
        for (position, (prepared, events)) in write.parts.iter_mut().zip(events).enumerate() {
            let target = self.target_of(prepared.view).unwrap_or(newest);
            let Some(dater) = target.dater(replica) else { continue };
            let sending = (now, sender_of_push(&replica.meta(), &target.view, self.past));
            let contested = events.map(|events| events.contested(&dater, |_| sending, KeyTest::Buckets));
            if contested.transpose()?.is_some_and(|rows| !rows.contains(&true)) {
                continue;
            }
            // The state refuses rows for a view that is gone.
            let Some(view) = replica.meta().catalog().view_by_id(prepared.view).cloned() else { continue };
            let (is_held, rows, passed) = (view.id != target.view.id, prepared.rows.clone(), passed.clone());
            let timing = prepared.timing;
            let dating = dater.spawn(move |dater| {
                let edits = match is_held {
                    true => dater.date_held((&view, rows.batch()), &passed, sending)?,
                    false => dater.date_prepared(&rows, |_| sending)?,
                };
                Ok((edited_part(&view, rows.batch(), &edits, timing)?, edits))
            });
            let (edited, edits) = dating.await?;
            note_overtaking(replica, &self.principal, target.view.history, &edits.overtaking).await?;
            dated.counts_from = dated.counts_from.max(edits.last_dated);
            if position == 0 {
                dated.notices = notices_of_edits(&target.view, &edits, self.past, true);
            }
            if let Some((encoded, rows)) = edited {
                edit_writes(command, |writes| writes[position] = encoded)?;
                *prepared = rows;
            }
        }
        Ok(dated)
    }

    /// The events of each part. `None` if the part is not dated by itself.
    fn events_of(&self, write: &PreparedWrite) -> Result<Vec<Option<BatchEvents>>> {
        let mut events = Vec::with_capacity(write.parts.len());
        for prepared in &write.parts {
            let dater = self.target_of(prepared.view).and_then(|target| target.dater(&self.replica));
            events.push(dater.map(|dater| dater.events_of(&prepared.rows)).transpose()?);
        }
        Ok(events)
    }

    /// Turns a write of history into a live one. The state would refuse it, and with it the later batches of its session.
    fn prepare_as_live(&self, command: &mut Bytes, write: &mut PreparedWrite) -> Result<()> {
        let now = self.replica.commands.now();
        for (position, prepared) in write.parts.iter_mut().enumerate() {
            let view = self.replica.meta().catalog().view_by_id(prepared.view).cloned();
            let Some(view) = view.filter(ViewDefinition::can_be_live) else { continue };
            let rows = prepared.rows.batch().clone();
            let (encoded, live) = timed_part(&view, rows, &ViewSchema::of(&view), WriteTiming::Live, now)?;
            edit_writes(command, |writes| writes[position] = encoded)?;
            *prepared = live;
        }
        Ok(())
    }

    fn target_of(&self, view: ViewId) -> Option<&Target> {
        self.targets.iter().find(|target| target.view.id == view)
    }
}

fn has_timing(write: &PreparedWrite, timing: WriteTiming) -> bool {
    write.parts.iter().any(|part| part.timing == Some(timing))
}

/// Returns a new part if some rows change.
fn edited_part(
    view: &ViewDefinition,
    rows: &RecordBatch,
    edits: &Edits,
    timing: Option<WriteTiming>,
) -> Result<Option<Part>> {
    if edits.is_empty() {
        return Ok(None);
    }
    let schema = ViewSchema::of(view);
    let (dated, _) = edits.apply(rows, &schema, 0)?;
    if dated.num_rows() > limits::BATCH_ROWS {
        return Err(Error::TooManyMoves);
    }
    part(view.id, dated, &schema, timing).map(Some)
}
