//! Counts what is read of a segment.

use std::sync::Arc;

use arrow::datatypes::Schema;

use super::Segment;
use crate::segment::ReadCounts;

impl Segment {
    /// Returns the same segment, which counts what is read through it.
    #[must_use]
    pub fn counting(&self, counts: &Arc<ReadCounts>) -> Self {
        Self {
            info: self.info.clone(),
            file: self.file.counting(counts),
            index: self.index.clone(),
            metadata: self.metadata.clone(),
            row_group_starts: self.row_group_starts.clone(),
            event_time: self.event_time.clone(),
            created_time: self.created_time.clone(),
            held_keys: self.held_keys.clone(),
        }
    }

    /// Returns the number of pages of the event times and of some columns.
    pub fn pages(&self, columns: &Schema) -> u64 {
        let metadata = self.metadata.metadata();
        let schema = metadata.file_metadata().schema_descr();
        let is_wanted = |leaf: usize| {
            let field = self.stored_schema().fields().get(schema.get_column_root_idx(leaf));
            field.is_some_and(|field| {
                field.name() == self.event_time.name() || columns.column_with_name(field.name()).is_some()
            })
        };
        let leaves =
            (0..metadata.file_metadata().schema_descr().num_columns()).filter(|leaf| is_wanted(*leaf));
        let chunks = leaves.flat_map(|leaf| (0..metadata.num_row_groups()).map(move |group| (group, leaf)));
        let pages = chunks.filter_map(|(group, leaf)| metadata.page_index()?.num_data_pages(group, leaf));
        pages.sum::<usize>() as u64
    }
}
