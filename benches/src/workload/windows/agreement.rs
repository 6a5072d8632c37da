//! Compares the training set of a peer with ours, value by value.

use std::{fs::File, path::Path};

use arrow::{
    array::{RecordBatch, RecordBatchReader},
    compute::concat_batches,
};
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;

use super::numbers;
use crate::{
    Error, Result,
    data::events::{FUNCTIONS, STATS, WINDOWS},
};

/// By how much a sum or an average may differ: this share of it, or of 1 if it is less. A missing cent is far more in a small sum.
const TOLERANCE: f64 = 1e-5;

/// How two training sets differ.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Agreement {
    /// Counts and maxima that differ, and sums and averages that differ by more than the tolerance.
    pub(super) wrong: u64,
    /// Sums of windows with events.
    pub(super) sums: u64,
    /// Those of them that are not the same float.
    pub(super) other_sums: u64,
    /// The greatest relative difference of these.
    pub(super) worst: f64,
}

impl Agreement {
    /// Compares two Parquet files whose rows are in the order of the labels.
    pub(super) fn of(ours: &Path, theirs: &Path) -> Result<Self> {
        let (ours, theirs) = (read(ours)?, read(theirs)?);
        if ours.num_rows() != theirs.num_rows() {
            return Err(Error::Wrong(format!(
                "{} rows, and a peer has {}",
                ours.num_rows(),
                theirs.num_rows()
            )));
        }
        let mut agreement = Self::default();
        for function in FUNCTIONS {
            for (window, _) in WINDOWS {
                let name = format!("{function}_{window}");
                let ours = numbers(&ours, &format!("{STATS}__{name}"))?;
                for (ours, theirs) in ours.into_iter().zip(numbers(&theirs, &name)?) {
                    agreement.add(function, ours, theirs);
                }
            }
        }
        Ok(agreement)
    }

    fn add(&mut self, function: &str, ours: Option<f64>, theirs: Option<f64>) {
        let (Some(ours), Some(theirs), "sum" | "avg") = (ours, theirs, function) else {
            self.wrong += u64::from(ours != theirs);
            return;
        };
        let difference = (ours - theirs).abs();
        let is_close = difference <= TOLERANCE * ours.abs().max(1.0);
        self.wrong += u64::from(!is_close);
        if function == "sum" && ours != 0.0 {
            self.sums += 1;
            self.other_sums += u64::from(ours != theirs);
            self.worst = self.worst.max(difference / ours.abs());
        }
    }
}

fn read(path: &Path) -> Result<RecordBatch> {
    let file = File::open(path).map_err(Error::file(path))?;
    let reader = ParquetRecordBatchReaderBuilder::try_new(file)?.build()?;
    let schema = reader.schema();
    Ok(concat_batches(&schema, &reader.collect::<std::result::Result<Vec<_>, _>>()?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sums_and_averages_may_differ_a_little() {
        let wrong = |function, ours, theirs| {
            let mut agreement = Agreement::default();
            agreement.add(function, ours, theirs);
            (agreement.wrong, agreement.other_sums)
        };
        assert_eq!(wrong("sum", Some(0.3), Some(0.3)), (0, 0));
        assert_eq!(wrong("sum", Some(0.3), Some(0.1 + 0.2)), (0, 1));
        assert_eq!(wrong("sum", Some(0.3), Some(0.31)), (1, 1));
        assert_eq!(wrong("avg", Some(0.3), Some(f64::NAN)), (1, 0));
        assert_eq!(wrong("avg", None, Some(0.0)), (1, 0));
        assert_eq!(wrong("max", Some(0.3), Some(0.1 + 0.2)), (1, 0));
        assert_eq!(wrong("max", None, None), (0, 0));
    }
}
