//! Reads the rows that a model was trained on: all of a training set, or some parts of its split.

use arrow::{
    array::{BooleanArray, BooleanBufferBuilder, RecordBatch},
    compute::filter_record_batch,
    datatypes::SchemaRef,
};
use lineate_node::Node;
use lineate_state::meta::DatasetState;
use lineate_statistics::Kind;
use lineate_training::DatasetRows;
use lineate_types::SPLIT_COLUMN;

use crate::{Result, invalid, parts::Parts, unreadable};

/// The rows of some parts of a training set. Of a distributed set, they are those in its sample. All reading blocks.
pub(super) struct TrainedRows<'a> {
    node: &'a Node,
    set: &'a DatasetState,
    /// Which rows are in the parts. `None` for all.
    chosen: Option<BooleanArray>,
}

/// The batches of one column of [`TrainedRows`]. A batch can be empty.
pub(super) struct TrainedColumn {
    all: DatasetRows,
    /// Which of the rows that are still to come are in the parts. `None` for all.
    chosen: Option<BooleanArray>,
}

impl<'a> TrainedRows<'a> {
    pub(super) fn new(node: &'a Node, set: &'a DatasetState, parts: Parts) -> Result<Self> {
        let all = Self { node, set, chosen: None };
        let Some(names) = parts.names() else { return Ok(all) };
        let position = set.draft.columns.iter().position(|column| column.name == SPLIT_COLUMN);
        let mut chosen = BooleanBufferBuilder::new(0);
        for batch in all.column(position.ok_or_else(|| invalid("its training set is not split"))?)? {
            let mark =
                |part: Option<&[u8]>| chosen.append(names.iter().any(|name| part == Some(name.as_bytes())));
            Kind::Text.texts(batch?.column(0), mark).map_err(unreadable)?;
        }
        Ok(Self { chosen: Some(BooleanArray::new(chosen.finish(), None)), ..all })
    }

    pub(super) fn column(&self, position: usize) -> Result<TrainedColumn> {
        let all = DatasetRows::all_or_sample(self.node, self.set)?.select(vec![position])?;
        Ok(TrainedColumn { all, chosen: self.chosen.clone() })
    }
}

impl TrainedColumn {
    pub(super) fn schema(&self) -> &SchemaRef {
        self.all.schema()
    }
}

impl Iterator for TrainedColumn {
    type Item = Result<RecordBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        let batch = self.all.next()?;
        let (Ok(rows), Some(chosen)) = (&batch, &mut self.chosen) else { return Some(batch) };
        let marks = chosen.slice(0, rows.num_rows());
        *chosen = chosen.slice(marks.len(), chosen.len() - marks.len());
        Some(filter_record_batch(rows, &marks).map_err(unreadable))
    }
}
