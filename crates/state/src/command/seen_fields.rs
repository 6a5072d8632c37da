//! What a source has learned about the fields of its data. Its check finds renamed fields with this. Since level 15.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};

/// Which features the rows of a source lack, and which fields they have instead.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct SeenFields {
    /// The fields that were left out. A name can be personal data, so only 16 bits of its hash are kept.
    #[n(0)]
    pub unknown: BTreeSet<u16>,
    /// By the hash of the feature's name in the data.
    #[n(1)]
    pub features: BTreeMap<u64, FieldPresence>,
    /// The features whose fields may be absent, because an operator has accepted that.
    #[n(2)]
    pub optional: BTreeSet<u64>,
    /// By the hash of a path in `where` or `deleted`: whether any of the compared messages has had it.
    /// The same for each value that `where` asks for.
    #[n(3)]
    pub compared: BTreeMap<u64, bool>,
    /// Whether an operator has accepted that states are deleted by messages whose key is not that of their entity. `None` until one is.
    #[n(4)]
    pub trusts_unkeyed_deletions: Option<bool>,
    /// The times of the last transactions of Debezium that have deleted states of erased keys, in microseconds.
    #[n(5)]
    pub erased_deletions: Option<Vec<i64>>,
}

/// How regularly the field of a feature comes. A file counts as one row, and counts of rows stop at 1,000.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct FieldPresence {
    /// How many rows have had it.
    #[n(0)]
    pub present: u32,
    /// How many of the latest rows have it.
    #[n(1)]
    pub run: u32,
    /// How many of the latest rows lack it.
    #[n(2)]
    pub gap: u32,
    /// The longest gap after which it has come.
    #[n(3)]
    pub longest_gap: u32,
    /// Whether 1,000 rows in sequence have had it.
    #[n(4)]
    pub was_regular: bool,
    /// The number of unknown fields when it last came, or last came regularly if it ever has.
    #[n(5)]
    pub unknown_before: u32,
    /// Whether a struct in the latest rows both lacks a field and has an unknown one.
    #[n(6)]
    pub has_other_fields: bool,
}
