//! Explains why no label got values from a view. Only a sample is checked, since all labels would take as long as the join.

use std::slice;

use arrow::array::RecordBatch;
use lineate_node::{HistoryReads, ViewPlan};
use lineate_segment::matcher::{Spine, Visibility};
use lineate_types::{BucketRange, MatchMode, TimestampUs};

use super::{Found, Join, matches::match_range};
use crate::Result;

/// How many of the first labels are checked.
const LABELS: usize = 1_000;
/// Why a view has a plan and a visibility.
const VIEW: &str = "invariant: the view is one of the service";

/// Why no label got values from a view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unanswered {
    /// There are earlier rows for them, which were known or committed only later.
    KnownLater,
    /// All rows of their keys are later.
    BeforeRows,
    /// No row has their keys, or the keys were deleted.
    OtherKeys,
}

impl Join<'_> {
    /// Returns why a view answers no label, although none of its rows expired. `None` if there are no labels, or if they got no keys from features.
    ///
    /// # Errors
    /// A segment or the spine is damaged.
    pub(crate) fn why_unanswered(&self, view: usize) -> Result<Option<Unanswered>> {
        let plan = self.worker.plan.views.get(view).expect(VIEW);
        if plan.events.is_some() || !plan.key_features.is_empty() {
            return Ok(None);
        }
        let Some(labels) = self.first_labels()? else { return Ok(None) };
        let visibility = self.visibility.get(view).expect(VIEW);
        let by_event_time = Visibility { mode: MatchMode::Event, ..visibility.clone() };
        if visibility.mode != MatchMode::Event {
            let sorted = self.keys.sort(slice::from_ref(&labels), &self.time_column)?;
            if self.has_rows(view, sorted.of_view(view), &by_event_time)? {
                return Ok(Some(Unanswered::KnownLater));
            }
        }
        let at_the_end = self.keys.sort_at(view, &labels, TimestampUs::MAX)?;
        Ok(Some(match self.has_rows(view, &at_the_end, &by_event_time)? {
            true => Unanswered::BeforeRows,
            false => Unanswered::OtherKeys,
        }))
    }

    /// Whether most of the first labels have an event in the longest window of a view of aggregates. False if their keys are features.
    ///
    /// # Errors
    /// A segment or the spine is damaged.
    pub(crate) fn have_most_events(&self, view: usize) -> Result<bool> {
        let plan = ViewPlan { events: None, ..self.worker.plan.views.get(view).expect(VIEW).clone() };
        let Some(labels) = self.first_labels()?.filter(|_| plan.key_features.is_empty()) else {
            return Ok(false);
        };
        let visibility =
            Visibility { ttl: plan.view.reach(), ..self.visibility.get(view).expect(VIEW).clone() };
        let sorted = self.keys.sort(slice::from_ref(&labels), &self.time_column)?;
        let (mut found, reads) = (Found::default(), HistoryReads::default());
        for range in BucketRange::all() {
            found +=
                match_range(&self.worker.snapshot, &plan, &visibility, sorted.of_view(view), range, &reads)?
                    .1;
        }
        Ok(found.filled * 2 >= labels.num_rows() as u64)
    }

    fn first_labels(&self) -> Result<Option<RecordBatch>> {
        let Some(window) = self.spine.windows().next() else { return Ok(None) };
        let wanted = self.keys.columns(self.spine.schema(), &self.time_column);
        let Some(labels) = self.spine.read(&window, &wanted)?.next().transpose()? else { return Ok(None) };
        Ok(Some(labels.slice(0, labels.num_rows().min(LABELS))))
    }

    /// Whether a view has a row for any of some labels, even an expired one.
    fn has_rows(&self, view: usize, labels: &Spine, visibility: &Visibility) -> Result<bool> {
        let plan = self.worker.plan.views.get(view).expect(VIEW);
        for range in BucketRange::all() {
            // Not counted in the cost of the join.
            let reads = HistoryReads::default();
            let (_, found) = match_range(&self.worker.snapshot, plan, visibility, labels, range, &reads)?;
            if found != Found::default() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
