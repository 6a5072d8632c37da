//! Reads the rows of a test set: all of a training set, or one part of its split.

use arrow::{
    array::{ArrayRef, BooleanArray, BooleanBufferBuilder, RecordBatch},
    compute::filter_record_batch,
    datatypes::SchemaRef,
};
use lineate_node::Node;
use lineate_state::meta::DatasetState;
use lineate_statistics::Kind;
use lineate_training::DatasetRows;
use lineate_types::{Name, SPLIT_COLUMN, SPLIT_PARTS};

use crate::{Result, invalid, unreadable};

/// Some rows of a training set, in their order. All reading blocks.
#[derive(Clone)]
pub(super) struct TestRows {
    node: Node,
    pub(super) set: DatasetState,
    /// Which rows are in the part. `None` for all.
    chosen: Option<BooleanArray>,
}

impl TestRows {
    pub(super) fn new(node: &Node, set: &DatasetState, split: Option<&str>) -> Result<Self> {
        lineate_training::refuse_parts(set)?;
        let all = Self { node: node.clone(), set: set.clone(), chosen: None };
        let Some(part) = split else { return Ok(all) };
        check_part(set, part)?;
        let mut chosen = BooleanBufferBuilder::new(0);
        for batch in all.batches(vec![position_of(set, SPLIT_COLUMN)?])? {
            let see = |text: Option<&[u8]>| chosen.append(text == Some(part.as_bytes()));
            Kind::Text.texts(batch?.column(0), see).map_err(unreadable)?;
        }
        Ok(Self { chosen: Some(BooleanArray::new(chosen.finish(), None)), ..all })
    }

    /// The rows of the other parts. `None` if these are all rows.
    pub(super) fn others(&self) -> Option<Self> {
        let unchosen = BooleanArray::new(!self.chosen.as_ref()?.values(), None);
        Some(Self { node: self.node.clone(), set: self.set.clone(), chosen: Some(unchosen) })
    }

    pub(super) fn count(&self) -> u64 {
        self.chosen.as_ref().map_or(self.set.draft.rows, |chosen| chosen.true_count() as u64)
    }

    pub(super) fn schema(&self, positions: Vec<usize>) -> Result<SchemaRef> {
        Ok(DatasetRows::new(&self.node, &self.set)?.select(positions)?.schema().clone())
    }

    /// The columns at some positions. A batch can be empty.
    pub(super) fn batches(
        &self,
        positions: Vec<usize>,
    ) -> Result<impl Iterator<Item = Result<RecordBatch>> + use<>> {
        let (chosen, mut done) = (self.chosen.clone(), 0);
        let of_part = move |batch: Result<RecordBatch>| -> Result<RecordBatch> {
            let Some(chosen) = &chosen else { return batch };
            let all = batch?;
            let marks = chosen.slice(done, all.num_rows());
            done += all.num_rows();
            filter_record_batch(&all, &marks).map_err(unreadable)
        };
        Ok(DatasetRows::new(&self.node, &self.set)?.select(positions)?.map(of_part))
    }

    pub(super) fn column(&self, position: usize) -> Result<Vec<ArrayRef>> {
        self.batches(vec![position])?.map(|batch| Ok(batch?.column(0).clone())).collect()
    }
}

/// `holdout@v1`, or ``the part `test` of holdout@v1``.
pub(super) fn title(set: &DatasetState, split: Option<&str>) -> String {
    let part = split.map(|part| format!("the part `{part}` of ")).unwrap_or_default();
    format!("{part}{}@v{}", set.draft.name, set.version)
}

/// Checks that a training set is split into a part with this name.
pub(super) fn check_part(set: &DatasetState, part: &str) -> Result<()> {
    if !SPLIT_PARTS.contains(&part) {
        return Err(invalid(format!("a split has the parts {}; name one of them", SPLIT_PARTS.join(", "))));
    }
    match set.draft.spine.split {
        Some(_) => Ok(()),
        None => Err(invalid(format!(
            "{} is not split, so it has no part `{part}`; use all its rows, or a version that is split",
            title(set, None)
        ))),
    }
}

/// The column with a name, or the only feature that has it in its view.
pub(super) fn position_of(set: &DatasetState, name: &str) -> Result<usize> {
    let names = || set.draft.columns.iter().map(|column| column.name.as_str());
    let features: Vec<usize> = names()
        .enumerate()
        .filter(|(_, column)| column.split_once("__").is_some_and(|(_, own)| own == name))
        .map(|(at, _)| at)
        .collect();
    let only = features.first().copied().filter(|_| features.len() == 1);
    names().position(|column| column == name).or(only).ok_or_else(|| {
        let near = Name::nearest(name, names()).map(|near| format!("; did you mean `{near}`?"));
        invalid(format!("the test set has no column `{name}`{}", near.unwrap_or_default()))
    })
}
