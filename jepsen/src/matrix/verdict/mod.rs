//! Whether all answers of a trial are right (`docs/testing.md`).
//!
//! The store says of every write when it was committed, and of every read up to which commit time it includes everything. So it names the
//! order in which all operations took place. If that order explains all answers and agrees with real time, the history is strictly
//! serializable, and so linearizable for each key. [`order`] verifies that. [`cycles`] looks for contradictions in the values alone, and
//! does not trust any time that the store reports.

mod content;
mod cycles;
mod order;

use super::operations::Operations;

/// A row that the store has in the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stored {
    pub(super) key: i64,
    pub(super) value: i64,
    pub(super) commit_us: i64,
}

/// Checks all answers.
///
/// # Errors
/// What is wrong.
pub(super) fn check(operations: &Operations, stored: &[Stored]) -> Result<(), String> {
    content::check(&operations.writes, stored)?;
    order::check(operations, stored)?;
    cycles::check(operations)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::matrix::operations::{Ack, Freshness, Moment, Read, Write};

    /// An acknowledged write. It is committed at the moment at which it ends.
    pub(super) fn write(begun: Moment, ended: Moment, values: &[(i64, i64)]) -> Write {
        let ack = Some(Ack { ended, commit_us: ended as i64 });
        Write { begun, ack, values: values.iter().copied().collect() }
    }

    /// A read of everything up to the moment at which it ends.
    pub(super) fn read(begun: Moment, ended: Moment, values: &[(i64, Option<i64>)]) -> Read {
        let (freshness, values) = (Freshness::Newest, values.iter().copied().collect());
        Read { client: 1, begun, ended, as_of_us: ended as i64, freshness, values }
    }

    /// What the store has after some writes.
    pub(super) fn stored(writes: &[Write]) -> Vec<Stored> {
        let rows = |write: &Write| {
            let commit_us = write.ack.map_or(0, |ack| ack.commit_us);
            let row = |(key, value): (&i64, &i64)| Stored { key: *key, value: *value, commit_us };
            write.values.iter().map(row).collect::<Vec<_>>()
        };
        writes.iter().flat_map(rows).collect()
    }

    pub(super) fn operations(writes: Vec<Write>, reads: Vec<Read>) -> Operations {
        let mut operations = Operations::default();
        (operations.writes, operations.reads) = (writes, reads);
        operations
    }

    #[test]
    fn a_history_without_faults_is_right() {
        let writes =
            vec![write(1, 5, &[(1, 10), (2, 11)]), write(6, 9, &[(1, 12)]), write(7, 20, &[(2, 13)])];
        let reads = vec![
            read(2, 3, &[(1, None)]),
            read(4, 8, &[(1, Some(10)), (2, Some(11))]),
            read(10, 21, &[(1, Some(12)), (2, Some(13))]),
        ];
        let stored = stored(&writes);
        assert_eq!(check(&operations(writes, reads), &stored), Ok(()));
    }
}
