//! Notices about loaded rows that meet stored versions of themselves.

use std::collections::BTreeSet;

use lineate_intake::Notice;
use lineate_replica::read::outranked_rows;
use lineate_segment::segment::SegmentInfo;
use lineate_types::{TimestampUs, ViewDefinition};
use tokio::task::spawn_blocking;

use super::Loading;
use crate::{
    Result,
    write::backfills::{notice_of_lost_values, notice_of_outranked},
};

impl Loading<'_> {
    /// Says if rows of some uncommitted segments lose to stored ones, or can replace backfilled values.
    pub(super) async fn collisions(
        &self,
        view: &ViewDefinition,
        segments: &[SegmentInfo],
    ) -> Result<Vec<Notice>> {
        let lost = notice_of_lost_values(self.replica, view, || {
            segments.iter().map(|info| info.event_times.min).min()
        });
        let replaced = self.replaced_commits(view);
        let replica = self.replica.clone();
        let cancellation = self.cancellation.clone();
        let loaded_view = view.clone();
        let segments = segments.to_vec();
        let counted = spawn_blocking(move || {
            outranked_rows(&replica, &loaded_view, &segments, &replaced, &cancellation)
        })
        .await?;
        self.cancellation.check()?;
        // A load must succeed even if stored rows cannot be read, since it may be their repair.
        let outranked = counted.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot compare a load with the stored rows");
            0
        });
        Ok(lost.into_iter().chain(notice_of_outranked(view, outranked)).collect())
    }

    /// The commit times of the loads that are withdrawn with this one.
    fn replaced_commits(&self, view: &ViewDefinition) -> BTreeSet<TimestampUs> {
        let Some(replaced) = self.replaced else { return BTreeSet::new() };
        let meta = self.replica.meta();
        let loads = replaced.loads(&meta).into_iter().filter(|(_, load)| load.history == view.history);
        loads.map(|(_, load)| load.commit_time).collect()
    }
}
