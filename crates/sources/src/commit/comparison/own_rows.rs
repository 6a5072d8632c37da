//! Tells which stored rows came from earlier files of an uploaded table. One load can also have other files.

use std::{collections::BTreeMap, ops::Range, sync::OnceLock};

use lineate_ledger::Record;
use lineate_node::{Error, Result};
use lineate_replica::Replica;
use lineate_state::meta::LedgerState;
use lineate_types::{Hash, HistoryId};

use super::digests::RowDigest;

/// The rows of the files whose names match some patterns. The default has none.
#[derive(Default)]
pub(super) struct OwnRows {
    patterns: Vec<glob::Pattern>,
    /// By history and commit time.
    loads: BTreeMap<(HistoryId, i64), LoadOfFiles>,
}

struct LoadOfFiles {
    record: Hash,
    first_ordinal: u64,
    /// Ascending. They are read when a row needs them, because a range of event times has rows of few loads.
    own_ordinals: OnceLock<Vec<Range<u64>>>,
}

impl OwnRows {
    pub(super) fn new(
        replica: &Replica,
        histories: impl Iterator<Item = HistoryId>,
        names: &[String],
    ) -> Result<Self> {
        let mut own = Self::default();
        for name in names {
            let pattern = glob::Pattern::new(name)
                .map_err(|cause| Error::Invalid(format!("`{name}` is no pattern of file names: {cause}")))?;
            own.patterns.push(pattern);
        }
        let meta = replica.meta();
        for history in histories {
            for (_, load) in meta.loads_of(history).filter(|(_, load)| !load.kind().is_copy()) {
                let is_of_format_2 = Some(load.commit_time) <= meta.ledger().upgraded_until();
                let first_ordinal =
                    if is_of_format_2 { LedgerState::FIRST_LOADED_ORDINAL.cast_unsigned() } else { 0 };
                let files = LoadOfFiles { record: load.record, first_ordinal, own_ordinals: OnceLock::new() };
                own.loads.insert((history, load.commit_time.0), files);
            }
        }
        Ok(own)
    }

    /// Whether a stored row of a history is one of them. Blocks.
    pub(super) fn has(&self, replica: &Replica, history: HistoryId, row: RowDigest) -> Result<bool> {
        let Some(load) = self.loads.get(&(history, row.rank[1])) else { return Ok(false) };
        let ranges = if let Some(ranges) = load.own_ordinals.get() {
            ranges
        } else {
            let ranges = self.read_ordinals(replica, &load.record)?;
            load.own_ordinals.get_or_init(|| ranges)
        };
        Ok(is_among(ranges, load.first_ordinal, row.rank[2].cast_unsigned()))
    }

    /// The rows of a load are numbered in the order of its files. A file whose name was erased matches no pattern.
    fn read_ordinals(&self, replica: &Replica, load: &Hash) -> Result<Vec<Range<u64>>> {
        let mut ranges: Vec<Range<u64>> = Vec::new();
        let record = replica.meta().ledger().record(load)?;
        let Some(Record::Load(load)) = record else { return Ok(ranges) };
        let mut start: u64 = 0;
        for id in &load.sources {
            // The lock is released before the text is read.
            let record = replica.meta().ledger().record(id)?;
            let Some(Record::Source(source)) = record else { break };
            let Some(file) = source.file else { break };
            if replica.text(source.path).is_some_and(|name| self.matches(&name)) {
                ranges.push(start..start + file.rows);
            }
            start += file.rows;
            // A load of differences goes on with the compared files, which have no rows.
            if start >= load.rows {
                break;
            }
        }
        Ok(ranges)
    }

    fn matches(&self, name: &str) -> bool {
        let options = glob::MatchOptions { require_literal_separator: true, ..glob::MatchOptions::new() };
        self.patterns.iter().any(|pattern| pattern.matches_with(name, options))
    }
}

/// Whether an ordinal is in one of some ascending ranges, which are counted from `first_ordinal`.
fn is_among(ranges: &[Range<u64>], first_ordinal: u64, ordinal: u64) -> bool {
    let Some(row) = ordinal.checked_sub(first_ordinal) else { return false };
    let position = ranges.partition_point(|range| range.end <= row);
    ranges.get(position).is_some_and(|range| range.contains(&row))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_pushed_with_a_load_of_format_2_is_of_no_file() {
        let ranges = [0..1, 1..1, 2..4];
        let of_format_2 = LedgerState::FIRST_LOADED_ORDINAL.cast_unsigned();
        for first in [0, of_format_2] {
            let own: Vec<u64> = (0..5).filter(|row| is_among(&ranges, first, first + row)).collect();
            assert_eq!(own, [0, 2, 3]);
        }
        assert!(!is_among(&ranges, of_format_2, 0));
    }
}
