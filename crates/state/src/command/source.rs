//! The input files of loads and training sets.

use lineate_types::{Hash, limits};
use minicbor::{Decode, Encode};

use crate::level::Level;

/// The most bytes of the facts about how one file was read.
const FILE_FACT_BYTES: usize = 16 * 1024;
/// The most bytes of those about all files of a load or training set.
const COMMAND_FACT_BYTES: usize = 2 * 1024 * 1024;
/// What the encoding adds to a fact, at most.
const FACT_OVERHEAD_BYTES: usize = 7;

/// An input file of a load or a training set.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SourceDraft {
    /// The BLAKE3 hash of its bytes.
    #[n(0)]
    pub physical: Hash,
    /// The size in bytes.
    #[n(1)]
    pub bytes: u64,
    /// The number of rows.
    #[n(2)]
    pub rows: u64,
    /// `parquet`, `csv`, `ndjson` or `arrow`.
    #[n(3)]
    pub format: String,
    /// The commitment to its path.
    #[n(4)]
    pub path: Hash,
    /// The commitment to `physical`. The record of the file contains it.
    #[n(5)]
    pub hashes: Hash,
    /// How it was read, as in its record. Since level 4.
    #[n(6)]
    pub read_as: Option<Vec<(String, String)>>,
    /// What identifies it among loaded files instead of `physical`, if some of its values are in its path. Since level 4.
    #[n(7)]
    pub identity: Option<Hash>,
    /// The hash of the name of its load, if it is the first file of one with a name. Since level 11; before, that was its identity.
    #[n(8)]
    pub load_name: Option<Hash>,
}

impl SourceDraft {
    /// Returns what is recorded about how one of so many files was read. The facts about all of them fit into a command.
    pub fn recorded_facts(mut facts: Vec<(String, String)>, files: usize) -> Option<Vec<(String, String)>> {
        let (all, mut room) = (facts.len(), FILE_FACT_BYTES.min(COMMAND_FACT_BYTES / files.max(1)));
        facts.retain(|(subject, value)| {
            let bytes = subject.len() + value.len() + FACT_OVERHEAD_BYTES;
            let fits = bytes <= room.min(limits::RECORD_LABEL_BYTES);
            room -= if fits { bytes } else { 0 };
            fits
        });
        if facts.len() < all {
            facts.push(("facts left out".to_owned(), (all - facts.len()).to_string()));
        }
        facts.sort();
        facts.dedup();
        Some(facts).filter(|facts| !facts.is_empty())
    }

    /// The hash by which loads know it.
    pub(crate) fn known_by(&self) -> Hash {
        self.identity.unwrap_or(self.physical)
    }

    /// The level of the store that it needs.
    pub(crate) fn level(&self) -> Level {
        if self.load_name.is_some() {
            return Level::RANKING_FEATURES;
        }
        if self.read_as.is_some() || self.identity.is_some() { Level::FILES } else { Level::FIRST }
    }

    pub(super) fn commitments(&self) -> [Hash; 2] {
        [self.path, self.hashes]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn facts_that_do_not_fit_are_counted() {
        let facts =
            |count: usize| (0..count).map(|number| (format!("{number:03}"), "x".repeat(90))).collect();
        assert_eq!(SourceDraft::recorded_facts(facts(0), 1), None);
        assert_eq!(SourceDraft::recorded_facts(facts(100), 1), Some(facts(100)));
        let mut fitting: Vec<(String, String)> = facts(5);
        fitting.push(("facts left out".into(), "95".into()));
        assert_eq!(SourceDraft::recorded_facts(facts(100), limits::LOAD_FILES), Some(fitting));
    }
}
