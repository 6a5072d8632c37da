//! Tells where old data can bring back a version of an event that an erased version had replaced (`docs/reference/erasure.md`).
//!
//! The store does not remember these events, since they tell whom a person dealt with. It only knows the periods that they were in.

use lineate_replica::Replica;
use lineate_segment::segment::SegmentInfo;
use lineate_state::rows::History;
use lineate_types::{Notice, NoticeCode, TimestampUs, ViewDefinition};

/// The event times at which erasures of second keys may have taken replaced versions from a view. The bounds are inclusive.
pub struct RevivalPeriods(Vec<(TimestampUs, TimestampUs)>);

impl RevivalPeriods {
    /// Locks the definitions, and then the rows.
    pub fn of(replica: &Replica, view: &ViewDefinition) -> Self {
        if !replica.erases_replaced_versions(view) {
            return Self(Vec::new());
        }
        let clock = replica.commands.clock_corrections();
        let erased = replica.rows().history(view.history).map(History::erased_periods).unwrap_or_default();
        // Stored periods are whole days, which would include the events that have happened since.
        let periods = erased.iter().filter_map(|erased| {
            erased.rows.period.map(|(first, last)| (first, last.min(clock.time_of(erased.at))))
        });
        Self(periods.collect())
    }

    /// Whether there is no such period.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether an event time lies in one of the periods.
    pub fn contains(&self, event_time: TimestampUs) -> bool {
        self.overlaps(event_time, event_time)
    }

    /// Adds a warning, if one is due, to a text which says that a source may read old data again.
    pub fn with_warning(&self, text: String) -> String {
        if self.is_empty() {
            return text;
        }
        format!(
            "{text}; events were erased by a second key, and if an earlier version of one is read again, it counts again, so delete \
             that event"
        )
    }

    /// Warns if new segments with old data can have such a version.
    pub(super) fn notice(&self, segments: &[SegmentInfo]) -> Option<Notice> {
        let may_revive = segments.iter().any(|one| self.overlaps(one.event_times.min, one.event_times.max));
        may_revive.then(|| Notice::new(
            NoticeCode::ErasedEventsReturn,
            "events of this period were erased by a second key; if one of these rows is an earlier version of such an \
                      event, it counts again, so delete that event",
        ))
    }

    fn overlaps(&self, oldest: TimestampUs, newest: TimestampUs) -> bool {
        self.0.iter().any(|&(first, last)| first <= newest && oldest <= last)
    }
}
