//! Reads the rows that the plan of an erasure counts in a training set.

use arrow::{
    array::{RecordBatch, UInt64Array},
    buffer::BooleanBuffer,
    compute::take_record_batch,
};
use lineate_node::Node;
use lineate_state::meta::DatasetState;
use lineate_types::Hash;

use crate::{Error, Result, spine::StoredSpine};

/// The rows of some entity keys in a training set.
pub struct LocatedInDataset {
    /// The training set, as it was searched.
    pub dataset: DatasetState,
    /// Their numbers, in ascending order. There are none if only the labels of others have values of the keys.
    rows: Vec<usize>,
}

impl LocatedInDataset {
    /// `others` says for each row whether it is about others.
    pub(crate) fn new(dataset: DatasetState, others: &BooleanBuffer) -> Self {
        let own = !others;
        let rows = own.set_indices().collect();
        Self { dataset, rows }
    }

    /// Reads the rows in their order. Row groups without any are skipped. Blocks.
    ///
    /// # Errors
    /// A file is damaged, an erasure or a removal has taken it since the search, or `take` fails.
    pub fn read(
        &self,
        node: &Node,
        take: &mut dyn FnMut(RecordBatch) -> lineate_node::Result<()>,
    ) -> Result<()> {
        let draft = &self.dataset.draft;
        let files: Vec<(Hash, u64)> = match draft.files.is_empty() {
            // Without stored rows, the labels are all that it has.
            true => vec![(draft.spine.physical, draft.rows)],
            false => draft.files.iter().map(|file| (file.physical, file.rows)).collect(),
        };
        let (mut first, mut read) = (0, 0);
        for (file, rows) in files {
            let rows = usize::try_from(rows).expect("invariant: addresses have 64 bits");
            if !self.among(first, rows).is_empty() {
                node.files().ensure_intact(&file)?;
                read +=
                    self.read_file(&StoredSpine::open(node.files().blobs().as_ref(), &file)?, first, take)?;
            }
            first += rows;
        }
        match read == self.rows.len() {
            true => Ok(()),
            false => Err(Error::Output("it has other rows than were recorded".to_owned())),
        }
    }

    /// Reads from a file that begins at a row of the training set. Returns how many rows it has passed on.
    fn read_file(
        &self,
        file: &StoredSpine,
        mut first: usize,
        take: &mut dyn FnMut(RecordBatch) -> lineate_node::Result<()>,
    ) -> Result<usize> {
        let columns: Vec<usize> = (0..file.schema().fields().len()).collect();
        let mut read = 0;
        for window in file.windows() {
            if self.among(first, window.len()).is_empty() {
                first += window.len();
                continue;
            }
            for batch in file.read(&window, &columns)? {
                let batch = batch?;
                let wanted = self.among(first, batch.num_rows());
                if !wanted.is_empty() {
                    let places = UInt64Array::from_iter_values(wanted.iter().map(|row| (row - first) as u64));
                    take(take_record_batch(&batch, &places)?)?;
                }
                read += wanted.len();
                first += batch.num_rows();
            }
        }
        Ok(read)
    }

    /// Those among `count` rows from `first` on.
    fn among(&self, first: usize, count: usize) -> &[usize] {
        let before = |end: usize| self.rows.partition_point(|row| *row < end);
        self.rows
            .get(before(first)..before(first + count))
            .expect("invariant: partition points ascend with their bound")
    }
}
