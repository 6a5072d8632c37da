//! The part of a command that replaces the row table of a history (`docs/design/erasure-and-backup.md#row-tables`).

use std::collections::BTreeSet;

use lineate_ledger::row_table::PlaceSpans;
use lineate_types::{Hash, HistoryId};
use minicbor::{Decode, Encode};

use super::RewrittenBlob;

/// What the state knows of a row table. The counts and hashes are in its pages.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct RowTable {
    /// The commitments to the pages.
    #[n(0)]
    pub pages: Vec<Hash>,
    /// The loads and seals that the pages speak of. Their own hashes no longer count.
    #[n(1)]
    pub listed: PlaceSpans,
    /// Those of them that have lost all rows.
    #[n(2)]
    pub emptied: PlaceSpans,
    /// Those that have lost rows in an erasure that wrote the table.
    #[n(3)]
    pub erased: PlaceSpans,
    /// Those whose rows did not match their hash.
    #[n(4)]
    pub changed: PlaceSpans,
    /// Those whose own hashes cover erased rows, and are still to be erased.
    #[n(5)]
    pub with_old_hashes: PlaceSpans,
}

/// Replaces the row table of a history. Since level 16.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct RowTableChange {
    /// The new table.
    #[n(0)]
    pub table: RowTable,
    /// The commitments to the pages that it was made from.
    #[n(1)]
    pub replaced: Vec<Hash>,
    /// The blobs that contained these pages.
    #[n(2)]
    pub rewritten: Vec<RewrittenBlob>,
}

/// Erases the own hashes of some loads and seals in [`RowTable::with_old_hashes`]. Since level 16.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct OldHashesErasure {
    /// The erasure.
    #[n(0)]
    pub erasure: u64,
    /// The history.
    #[n(1)]
    pub history: HistoryId,
    /// The commitments to the pages of the table that was read.
    #[n(2)]
    pub pages: Vec<Hash>,
    /// The commitments to the hashes.
    #[n(3)]
    pub texts: BTreeSet<Hash>,
    /// The blobs that contained them.
    #[n(4)]
    pub rewritten: Vec<RewrittenBlob>,
    /// Whether no others are left.
    #[n(5)]
    pub is_last: bool,
}
