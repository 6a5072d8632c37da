//! Access to rows for queries, exports and copies.

use std::sync::Arc;

use arrow::array::RecordBatch;
use lineate_segment::segment::ReadCounts;
use lineate_types::{EntityKey, HistoryId, TimestampUs, ViewDefinition};

use super::Node;
use crate::{Result, RowRange, ViewRows, WantedRows, read::count_rows, work::Cancellation};

impl Node {
    /// The version of the current catalog. Takes no lock. It includes all definitions up to an earlier [`Node::lookup_time`].
    pub fn catalog_version(&self) -> u64 {
        self.inner.online.catalog_version()
    }

    /// Opens rows of a view that were committed up to a time that was obtained with [`Node::lookup_time`], or before that. Unlike
    /// [`Node::snapshot`], this seals nothing, so any node of a cluster can do it. `reads` counts what is read of segments.
    ///
    /// # Errors
    /// Returns an error if a segment is missing or damaged.
    pub async fn open_rows(
        &self,
        view: Arc<ViewDefinition>,
        up_to: TimestampUs,
        wanted: WantedRows,
        reads: Arc<ReadCounts>,
    ) -> Result<ViewRows> {
        let replica = self.inner.replica.clone();
        tokio::task::spawn_blocking(move || ViewRows::open(&replica, view, up_to, wanted, &reads)).await?
    }

    /// Returns the row of a key that a lookup with the read point `up_to` finds, or no rows if it is absent, deleted or expired. Returns
    /// `None` if the hot table of this node does not know it; then [`Node::open_rows`] does. `up_to` is obtained as for that method.
    /// `columns` are one or more positions of keys, times and features in [`history_schema`](crate::history_schema). Locks the hot table
    /// for a moment.
    ///
    /// # Errors
    /// Returns an error if a column does not exist.
    pub fn hot_row(
        &self,
        view: &ViewDefinition,
        key: &EntityKey,
        up_to: TimestampUs,
        columns: &[usize],
    ) -> Result<Option<RecordBatch>> {
        self.inner.online.hot_row(view, key, up_to, columns)
    }

    /// Opens all versions of the rows that were committed within the time of a range. It must end as in [`Node::open_rows`].
    ///
    /// # Errors
    /// Returns an error if a segment is missing or damaged.
    pub async fn open_row_range(&self, view: Arc<ViewDefinition>, range: &RowRange) -> Result<ViewRows> {
        let (replica, range) = (self.inner.replica.clone(), range.clone());
        tokio::task::spawn_blocking(move || ViewRows::open_range(&replica, view, &range)).await?
    }

    /// Returns the number of rows of a history in each range. They must end as in [`Node::open_rows`].
    /// Dropping the returned future ends the work.
    ///
    /// # Errors
    /// Returns an error if a segment is missing or damaged.
    pub async fn count_rows(&self, history: HistoryId, ranges: Vec<RowRange>) -> Result<Vec<u64>> {
        let replica = self.inner.replica.clone();
        let count = move |cancellation: Cancellation| count_rows(&replica, history, &ranges, &cancellation);
        self.work(
            |cancellation| async move { tokio::task::spawn_blocking(move || count(cancellation)).await? },
        )
        .await
    }
}
