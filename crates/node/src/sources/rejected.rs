//! Reads the messages of a source that are rejected now.

use std::sync::Arc;

use arrow::array::RecordBatch;
use lineate_replica::read::{WantedRows, WantedVersions};
use lineate_types::{EntityKey, Name, TimestampUs, ViewDefinition, limits};

use crate::{Node, Result, api::Freshness};

/// A commit time up to which this node has everything that was acknowledged.
pub async fn read_point(node: &Node) -> Result<TimestampUs> {
    node.replica().commands.read_within(Freshness::default()).await
}

/// Counts the rejected messages of a view, as of a commit time.
pub async fn count(node: &Node, project: &Name, view: &Name, up_to: TimestampUs) -> Result<u64> {
    let rejected = node.meta().read().catalog().rejected_versions(project, view).pop().cloned();
    let Some(rejected) = rejected else { return Ok(0) };
    let add = |count: &mut u64, rows: RecordBatch| {
        *count += rows.num_rows() as u64;
        Ok(())
    };
    read(node, &rejected, up_to, None, 1, add).await
}

/// Folds the first columns of the current rows of a view with rejected messages, or of those at some places.
pub async fn read<T: Default + Send + 'static>(
    node: &Node,
    rejected: &ViewDefinition,
    up_to: TimestampUs,
    keys: Option<Vec<EntityKey>>,
    columns: usize,
    add: impl Fn(&mut T, RecordBatch) -> Result<()> + Send + 'static,
) -> Result<T> {
    if node.rows().read().history(rejected.history).is_none() {
        return Ok(T::default());
    }
    let versions = WantedVersions::LatestAt(node.time().now().max(node.time().time_of(up_to)));
    let wanted = WantedRows { versions, keys, ..WantedRows::EVERYTHING };
    let rows = node.reads().open_rows(Arc::new(rejected.clone()), up_to, wanted, Arc::default()).await?;
    let reading = tokio::task::spawn_blocking(move || {
        let (mut folded, columns) = (T::default(), (0..columns).collect::<Vec<_>>());
        rows.read(0..limits::BUCKETS, &columns, None, &mut |batch| add(&mut folded, batch))?;
        Ok(folded)
    });
    reading.await?
}
