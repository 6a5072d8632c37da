//! The accounts of a production day, and the oracle for their lookups.
//!
//! Each write gives some keys a new version, which is also their event time. All values are functions of key and version. So the right
//! answer follows from the [`Step`] of the day and the number of pushes.

use std::{ops::RangeInclusive, path::Path, sync::Arc};

use arrow::{
    array::{ArrayRef, Int64Array, RecordBatch, StringArray},
    error::ArrowError,
};
use lineate_client::{Rows, RowsPayload, ipc};

use super::{
    file,
    generate::{START_US, chunks, hash, integers, times},
    purchases::{self, KEYS},
};
use crate::Result;

/// The entity.
pub(crate) const ENTITY: &str = "account";
/// The view, and the service with all its features and then the windows of [`purchases`].
pub(crate) const NAME: &str = "accounts";
/// The key whose rows are erased. No push has it.
pub(crate) const ERASED: u64 = 3;
/// Rows of a push.
pub(crate) const PUSHED_ROWS: u64 = 20;
/// Keys of a lookup.
pub(crate) const LOOKED_UP: u64 = 10;
const NUMBERS: [&str; 10] = ["n0", "n1", "n2", "n3", "n4", "n5", "n6", "n7", "n8", "n9"];
const TEXT: &str = "tag";
/// The versions of the two snapshots and of the wrong file. Those of pushes follow.
const YESTERDAY: u64 = 0;
const TODAY: u64 = 1;
const WRONG: u64 = 2;
/// One key in so many is active, one active key in so many is pushed to, and one key in so many is in the wrong file.
const ACTIVE_EVERY: u64 = 10;
const PUSHED_EVERY: u64 = 4;
const WRONG_EVERY: u64 = 50;

/// What happens during the day, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Step {
    Morning,
    Snapshot,
    WrongLoad,
    Withdrawal,
    Erasure,
    Apply,
    Restart,
}

impl Step {
    pub(crate) const ALL: [Self; 7] = [
        Self::Morning,
        Self::Snapshot,
        Self::WrongLoad,
        Self::Withdrawal,
        Self::Erasure,
        Self::Apply,
        Self::Restart,
    ];
}

/// So many accounts, a multiple of 800. The first tenth of them is active.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Accounts(pub(crate) u64);

/// The definitions after a step.
pub(crate) fn definitions(step: Step) -> String {
    let numbers = NUMBERS.map(|name| format!("{{name: {name}, type: int64}}")).join(", ");
    let (view, service) = match step >= Step::Apply {
        true => (
            "  - {name: limits, entity: account, event_time: at, features: [{name: daily, type: int64}]}\n",
            "  - {name: scoring, features: [\"accounts.n0\", \"limits.*\"]}\n",
        ),
        false => ("", ""),
    };
    let [entities, purchases] = purchases::definitions(&KEYS);
    let windows = KEYS.map(|key| format!("\"{}.*\"", key.view)).join(", ");
    format!(
        "project: day\nentities:\n{entities}views:\n{purchases}  \
         - {{name: {NAME}, entity: {ENTITY}, event_time: at, features: [{numbers}, {{name: {TEXT}, type: string}}]}}\n{view}\
         services:\n  - {{name: {NAME}, features: [\"{NAME}.*\", {windows}]}}\n{service}"
    )
}

impl Accounts {
    /// Writes the file that a step loads.
    pub(crate) fn write(self, step: Step, path: &Path) -> Result<u64> {
        let version = match step {
            Step::Morning => YESTERDAY,
            Step::WrongLoad => WRONG,
            _ => TODAY,
        };
        let is_in_file = |key: &u64| version != WRONG || is_in_wrong_file(*key);
        let batches = chunks(self.0).map(|keys| rows(&keys.filter(is_in_file).collect::<Vec<_>>(), version));
        file::write(path, batches.map(|batch| Ok(batch?)))
    }

    /// The rows of a push. Pushes are numbered from 1, and go through their keys again and again.
    pub(crate) fn push(self, number: u64) -> Result<Rows> {
        let first = number % self.blocks() * PUSHED_ROWS;
        let keys: Vec<u64> = (first..first + PUSHED_ROWS).map(|place| place * PUSHED_EVERY).collect();
        let payload = RowsPayload::ArrowIpc(ipc::encode(&rows(&keys, WRONG + number)?)?);
        Ok(Rows { payload, first_row: 0 })
    }

    /// The first key of a lookup: the erased key, or a key of the push with this number.
    pub(crate) fn first_key(self, lookup: u64, push: u64) -> u64 {
        if lookup.is_multiple_of(10) { ERASED } else { push % self.blocks() * PUSHED_ROWS * PUSHED_EVERY }
    }

    /// Whether the features of the view, with which an answer begins, are those of one moment: after one of these steps, and after one
    /// of these pushes.
    pub(crate) fn is_right(
        self,
        keys: &[u64],
        answer: &[ArrayRef],
        steps: RangeInclusive<Step>,
        pushes: RangeInclusive<u64>,
    ) -> bool {
        Step::ALL.into_iter().filter(|step| steps.contains(step)).any(|step| {
            pushes.clone().any(|pushes| {
                let versions = keys.iter().map(|key| Some((*key, self.version(*key, step, pushes)?)));
                answer.starts_with(&features(&versions.collect::<Vec<_>>()))
            })
        })
    }

    /// The version of a key after a step and so many pushes. `None` if it has no row.
    fn version(self, key: u64, step: Step, pushes: u64) -> Option<u64> {
        let block = key / PUSHED_EVERY / PUSHED_ROWS;
        let is_pushed = key.is_multiple_of(PUSHED_EVERY) && block < self.blocks() && block <= pushes;
        let last_push = if is_pushed { pushes - (pushes - block) % self.blocks() } else { 0 };
        match step {
            _ if last_push > 0 => Some(WRONG + last_push),
            _ if key == ERASED && step >= Step::Erasure => None,
            Step::WrongLoad if is_in_wrong_file(key) => Some(WRONG),
            Step::Morning => Some(YESTERDAY),
            _ => Some(TODAY),
        }
    }

    /// After so many pushes, their keys repeat.
    fn blocks(self) -> u64 {
        self.0 / ACTIVE_EVERY / PUSHED_EVERY / PUSHED_ROWS
    }
}

fn is_in_wrong_file(key: u64) -> bool {
    key % WRONG_EVERY == 1
}

/// The features of rows, each given by key and version.
fn features(rows: &[Option<(u64, u64)>]) -> Vec<ArrayRef> {
    let values =
        |column: u64| rows.iter().map(move |row| row.map(|(key, version)| hash(hash(key, version), column)));
    let numbers = (0..NUMBERS.len() as u64).map(|column| {
        let numbers: Int64Array = values(column).map(|value| Some((value? % 1_000_000) as i64)).collect();
        Arc::new(numbers) as ArrayRef
    });
    let tags: StringArray = values(NUMBERS.len() as u64).map(|value| Some(format!("{:x}", value?))).collect();
    numbers.chain([Arc::new(tags) as ArrayRef]).collect()
}

fn rows(keys: &[u64], version: u64) -> std::result::Result<RecordBatch, ArrowError> {
    let features = features(&keys.iter().map(|key| Some((*key, version))).collect::<Vec<_>>());
    let ids = ("id", integers(keys.iter().map(|key| *key as i64)));
    let times = ("at", times(keys.iter().map(|_| START_US + version as i64)));
    let features = NUMBERS.into_iter().chain([TEXT]).zip(features);
    let columns = [ids, times].into_iter().chain(features);
    RecordBatch::try_from_iter_with_nullable(columns.map(|(name, column)| (name, column, true)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oracle_takes_only_answers_of_one_possible_moment() {
        // Push 1 has key 80, and push 2 key 0. Key 1 is in the wrong file.
        let (accounts, keys) = (Accounts(1_600), [80, 0, 1, ERASED]);
        let is_right = |versions: [Option<u64>; 4], steps, pushes| {
            let rows: Vec<_> =
                keys.iter().zip(versions).map(|(key, version)| Some((*key, version?))).collect();
            accounts.is_right(&keys, &features(&rows), steps, pushes)
        };
        let answer = [Some(3), Some(TODAY), Some(WRONG), Some(TODAY)];
        assert!(is_right(answer, Step::WrongLoad..=Step::Withdrawal, 0..=2));
        assert!(!is_right(answer, Step::WrongLoad..=Step::WrongLoad, 2..=3), "a push is missing");
        assert!(!is_right(answer, Step::Withdrawal..=Step::Erasure, 1..=1), "a row was withdrawn");
        let answer = [Some(5), Some(4), Some(TODAY), None];
        assert!(is_right(answer, Step::Erasure..=Step::Erasure, 3..=3));
        assert!(!is_right(answer, Step::Morning..=Step::Withdrawal, 3..=3), "nothing was erased yet");
        let half_loaded = [Some(TODAY), Some(YESTERDAY), Some(TODAY), Some(TODAY)];
        assert!(!is_right(half_loaded, Step::Morning..=Step::Snapshot, 0..=0));
    }
}
