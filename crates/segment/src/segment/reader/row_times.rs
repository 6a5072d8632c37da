//! Reads the times and marks of the rows of a segment. Matching mostly needs event times, so the others are read only if they are
//! wanted, and if the manifest does not already say enough.

use std::{ops::Range, sync::Arc};

use arrow::{
    array::{Array, AsArray, TimestampMicrosecondArray},
    datatypes::{DataType as ArrowType, Field, Int64Type, Schema},
};
use lineate_types::TimestampUs;

use super::{Segment, SegmentCommit};
use crate::{
    Result,
    run::{CommitTimes, CreatedTimes, RowTimes, WantedTimes},
    schema::{COMMIT_TIME_COLUMN, DELETED_COLUMN, ORDINAL_COLUMN},
};

/// Which columns with times and marks are read besides the event times.
struct TimeColumns {
    created: bool,
    commit: bool,
    deleted: bool,
    ordinal: bool,
}

impl Segment {
    /// Reads the event times for ranges of rows, which must be in ascending order, and the other times if they are wanted.
    pub(super) fn times(&self, ranges: &[Range<u32>], wanted: WantedTimes<'_>) -> Result<RowTimes> {
        let read = self.columns_for(wanted);
        let mut fields = vec![self.event_time.clone()];
        fields.extend(self.created_time.clone().filter(|_| read.created));
        if read.deleted {
            fields.push(Arc::new(Field::new(DELETED_COLUMN, ArrowType::Boolean, false)));
        }
        if read.ordinal {
            fields.push(Arc::new(Field::new(ORDINAL_COLUMN, ArrowType::Int64, false)));
        }
        if read.commit {
            let data_type = self.event_time.data_type().clone();
            fields.push(Arc::new(Field::new(COMMIT_TIME_COLUMN, data_type, false)));
        }
        let batch = self.read(ranges, &Arc::new(Schema::new(fields)))?;
        let missing =
            |name: &str| self.file.corrupt(format!("column `{name}` is missing or has another type"));
        let times = |name: &str| -> Result<&TimestampMicrosecondArray> {
            let column = batch.column_by_name(name).and_then(|column| column.as_primitive_opt());
            column.ok_or_else(|| missing(name))
        };
        let created = self.created_time.as_ref().filter(|_| read.created);
        let created = created.map(|field| times(field.name())).transpose()?;
        let created = created.filter(|created| created.null_count() < created.len());
        let deleted = match read.deleted {
            true => {
                let column = batch.column_by_name(DELETED_COLUMN).and_then(|column| column.as_boolean_opt());
                Some(column.ok_or_else(|| missing(DELETED_COLUMN))?)
            }
            false => None,
        };
        let ordinal = match read.ordinal {
            true => {
                let column = batch.column_by_name(ORDINAL_COLUMN);
                let column = column.and_then(|column| column.as_primitive_opt::<Int64Type>());
                Some(column.ok_or_else(|| missing(ORDINAL_COLUMN))?.values().clone())
            }
            false => None,
        };
        Ok(RowTimes {
            event: times(self.event_time.name())?.values().clone(),
            created: created.map(|created| CreatedTimes {
                values: created.values().clone(),
                nulls: created.nulls().filter(|nulls| nulls.null_count() > 0).cloned(),
            }),
            commit: match read.commit {
                true => CommitTimes::Column(times(COMMIT_TIME_COLUMN)?.values().clone()),
                false => CommitTimes::Constant(self.latest_commit()),
            },
            ordinal,
            deleted: deleted
                .filter(|deleted| deleted.true_count() > 0)
                .map(|deleted| deleted.values().clone()),
        })
    }

    /// Decides which columns are read for the wanted times.
    fn columns_for(&self, wanted: WantedTimes<'_>) -> TimeColumns {
        let has_commit_times = matches!(self.info.commit, SegmentCommit::Column(_));
        let visibility = match wanted {
            WantedTimes::All => {
                return TimeColumns { created: true, commit: has_commit_times, deleted: true, ordinal: true };
            }
            WantedTimes::ToSee(visibility) => visibility,
        };
        // The commit time also replaces a missing created time.
        let sees_commits = visibility.uses_commit_time()
            || visibility.uses_created_time()
            || self.info.has_withdrawn(&visibility.withdrawals);
        TimeColumns {
            created: visibility.uses_created_time() && self.info.created_times.is_some(),
            commit: has_commit_times && (sees_commits || self.latest_commit() > visibility.snapshot),
            deleted: self.info.tombstones > 0,
            ordinal: false,
        }
    }

    /// The greatest commit time of the rows.
    fn latest_commit(&self) -> TimestampUs {
        self.info.commit_times().map_or(TimestampUs::MAX, |times| times.max)
    }
}
