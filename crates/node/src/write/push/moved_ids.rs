//! Tells a writer whose late rows have stored ids at other event times. Few batches are sampled, so that pushes stay quick.

use std::time::{Duration, Instant};

use arrow::{array::AsArray, datatypes::TimestampMicrosecondType};
use lineate_replica::read::dating::has_moved_ids;
use lineate_segment::segment::TimeRange;
use lineate_state::PreparedWrite;
use lineate_types::{DurationUs, EventIdentity, Notice, NoticeCode, TimestampUs, Withdrawals};
use tokio::task::spawn_blocking;

use super::Pusher;

/// A batch that begins with a younger event is not sampled.
const LATE: DurationUs = DurationUs(60_000_000);
/// The least pause that a sample costs. It costs more if it took over a hundredth of that.
const PAUSE: Duration = Duration::from_secs(10);
/// The pauses that a quiet view saves up.
const SAVED_PAUSES: u32 = 32;
/// The pause after a notice.
const SILENCE: Duration = Duration::from_secs(3_600);

impl Pusher {
    /// Whether the ids of a batch are to be sampled. If so, the next sample waits.
    pub(super) fn takes_sample(&self, write: &PreparedWrite) -> bool {
        let Some((target, part)) = self.targets.first().zip(write.parts.first()) else { return false };
        let has_ids = matches!(&target.view.identity, Some(EventIdentity::Columns(ids)) if !ids.is_empty());
        let first_row = part.rows.keyed_rows(0..1).and_then(|mut rows| rows.next());
        let is_late =
            || first_row.is_some_and(|row| row.event_time < self.replica.commands.now().saturating_sub(LATE));
        if !(has_ids && part.view == target.view.id && is_late()) {
            return false;
        }
        let now = Instant::now();
        let earliest = now.checked_sub(SAVED_PAUSES * PAUSE).unwrap_or(now);
        let mut next_samples = self.replica.event_turns.next_samples.lock();
        let next = next_samples.entry(self.history).or_insert(earliest);
        let is_due = *next <= now;
        if is_due {
            *next = earliest.max(*next) + PAUSE;
        }
        is_due
    }

    /// A push goes on if stored rows cannot be read for this.
    pub(super) async fn notice_of_moved_ids(&self, write: &PreparedWrite) -> Option<Notice> {
        let (replica, targets) = (self.replica.clone(), self.targets.clone());
        let rows = write.parts.first()?.rows.batch().clone();
        let start = Instant::now();
        let sampling = spawn_blocking(move || {
            let target =
                targets.first().filter(|target| !replica.meta().catalog().has_unique_ids(&target.view))?;
            let schema = target.intake.schema();
            let times = rows.column(schema.event_time()).as_primitive::<TimestampMicrosecondType>().values();
            let period =
                TimeRange { min: TimestampUs(*times.iter().min()?), max: TimestampUs(*times.iter().max()?) };
            has_moved_ids(&replica, &target.view, (schema, &rows), period, &Withdrawals::default()).ok()
        });
        let has_moved = matches!(sampling.await, Ok(Some(true)));
        let further_pause = if has_moved { SILENCE } else { (100 * start.elapsed()).saturating_sub(PAUSE) };
        *self.replica.event_turns.next_samples.lock().get_mut(&self.history)? += further_pause;
        let message = "most of these ids are stored already with another event time, so their events now count twice; if the times were \
                       corrected, declare `unique_ids: true` on the view, and send the rows again";
        has_moved.then(|| Notice::new(NoticeCode::MovedIds, message))
    }
}
