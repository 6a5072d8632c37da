//! Remembers at which event times the segments of views with a delay have rows that state a later created time.
//!
//! The manifest cannot tell, so the times of a segment are read once, when a late row first falls into its period.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use lineate_intake::CreatedTimeRule;
use lineate_segment::{run::RowSource, segment::Segment};
use lineate_types::{Hash, TimestampUs, ViewId};
use parking_lot::Mutex;

use crate::Result;

/// The most event times that are listed for one segment.
const TIMES_OF_SEGMENT: usize = 4096;
/// The most that are listed for all. Each segment counts as some more.
const TIMES_OF_ALL: usize = 1 << 22;
const SEGMENT_WEIGHT: usize = 16;
/// Rows whose times are read at once, roughly.
const STEP_ROWS: u64 = 1 << 20;

/// The event times of one segment, ascending. `None` if any of its times can be among them.
pub(crate) type ListedTimes = Option<Arc<[TimestampUs]>>;

/// What is known of the segments of all views.
#[derive(Default)]
pub(crate) struct StatedTimes(Mutex<KnownSegments>);

#[derive(Default)]
struct KnownSegments {
    times: BTreeMap<(ViewId, Hash), ListedTimes>,
    weight: usize,
}

impl StatedTimes {
    /// Returns `None` if the segment was not read yet.
    pub(crate) fn get(&self, view: ViewId, segment: Hash) -> Option<ListedTimes> {
        self.0.lock().times.get(&(view, segment)).cloned()
    }

    /// Reads the times of a segment. Blocks.
    pub(crate) fn add(&self, view: ViewId, delay: CreatedTimeRule, segment: &Segment) -> Result<()> {
        let times = list_times(delay, segment)?;
        let mut known = self.0.lock();
        if known.weight > TIMES_OF_ALL {
            *known = KnownSegments::default();
        }
        known.weight += SEGMENT_WEIGHT + times.as_ref().map_or(0, |times| times.len());
        known.times.insert((view, segment.info().segment), times);
        Ok(())
    }
}

/// Whether a created time is later than the delay makes it.
pub(crate) fn is_beyond(delay: CreatedTimeRule, event_time: TimestampUs, created: TimestampUs) -> bool {
    let [utc, local] = delay.in_each_calendar(event_time);
    created > utc.min(local) && created != utc.max(local)
}

fn list_times(delay: CreatedTimeRule, segment: &Segment) -> Result<ListedTimes> {
    let info = segment.info();
    let buckets = info.first_bucket.0..info.last_bucket.0 + 1;
    let width = (buckets.len() as u64 / info.rows.div_ceil(STEP_ROWS).max(1)).max(1) as u16;
    let mut times = BTreeSet::new();
    for start in buckets.clone().step_by(width.into()) {
        let held = RowSource::keys_in(segment, start..buckets.end.min(start + width))?;
        for entry in (0..held.keys().len()).flat_map(|position| held.rows_of(position)) {
            let event_time = held.event_time(entry);
            if held.created_time(entry).is_some_and(|created| is_beyond(delay, event_time, created)) {
                times.insert(event_time);
            }
            if times.len() > TIMES_OF_SEGMENT {
                return Ok(None);
            }
        }
    }
    Ok(Some(times.into_iter().collect()))
}
