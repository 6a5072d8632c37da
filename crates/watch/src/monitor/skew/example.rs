//! Finds the predictions that recorded findings refer to.

use std::collections::{BTreeMap, BTreeSet};

use lineate_node::Node;
use lineate_types::limits;

use super::{
    sample::{READ_ROWS, id_of, position_of, rows_to_read},
    sampled_windows,
};
use crate::{
    LogPosition, Present, Result, blocking,
    monitor::log::{Log, Window},
};

/// The ids of some rows of the samples for a last window. Rows that are gone have none.
pub(in crate::monitor) async fn find_ids(
    node: &Node,
    log: &Log,
    present: Present,
    last: Window,
    wanted: BTreeSet<LogPosition>,
) -> Result<BTreeMap<LogPosition, String>> {
    // The log can have grown since the samples were drawn, so twice as much of it may be read.
    let mut parts = Vec::new();
    for window in sampled_windows(last) {
        parts.push((log.open(node, present, window).await?, 2 * READ_ROWS));
    }
    blocking(move || {
        // Samples come from the first buckets, so these are searched first.
        let mut ids = BTreeMap::new();
        let mut buckets = 0..1_u16;
        while !buckets.is_empty() && ids.len() < wanted.len() {
            for (predictions, rows_left) in parts.iter_mut().filter(|(_, rows_left)| *rows_left > 0) {
                let most = rows_to_read(&buckets, *rows_left);
                predictions.read_ids(buckets.clone(), most, &mut |rows| {
                    *rows_left = rows_left.saturating_sub(rows.num_rows());
                    for row in 0..rows.num_rows() {
                        let position = position_of(&rows, row);
                        if wanted.contains(&position) {
                            ids.insert(position, id_of(&rows, row));
                        }
                    }
                    Ok(())
                })?;
            }
            buckets = buckets.end..(2 * buckets.end).min(limits::BUCKETS);
        }
        Ok(ids)
    })
    .await
}
