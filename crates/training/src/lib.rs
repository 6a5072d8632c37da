//! Training sets: point-in-time joins of a spine with a service at a snapshot, which can be reproduced exactly.
//!
//! The spine is stored first, then joined one window at a time, and written column by column. Verifying repeats the join from the
//! segments and compares the hashes.
//!
//! Invariants:
//! - the columns depend only on the spine, the service version, the mode and the snapshot;
//! - spine rows keep their order, duplicates and columns;
//! - memory does not depend on the size of the set. It is bounded by one window, and per thread by the keys and times of one range
//!   of a run;
//! - verifying never uses the stored output to compute the expected result.

mod added_columns;
mod batch;
mod columns;
mod compare;
mod create;
mod entity_labels;
mod error;
mod files;
mod join;
mod label_files;
mod label_sample;
mod label_search;
mod leaks;
mod located_rows;
mod lost_keys;
mod missing_refreshes;
mod missing_values;
mod parts;
mod preview;
mod queries;
mod recall;
mod remaining_hashes;
mod removed_rows;
mod repeat;
mod returning_rows;
mod row_erasure;
mod rows;
mod scheduled_reads;
mod spine;
mod split;
mod stored_file;
mod swept_rows;
mod targets;
mod threads;
mod time_column;
mod uncorrected;
mod unsearched_places;
mod verify;
mod worker;

pub use batch::{AllEntities, BatchJoin, BatchLabels, BatchTime};
pub use compare::{LabelChanges, compare_labels};
pub use create::{DatasetReport, DatasetRequest, create};
pub use error::{Error, Result};
pub use join::{LabelJoin, ViewCost, joined_schema, labels_at_once, match_labels};
pub use label_files::LabelOptions;
pub use leaks::{Certainty, Leak, LeakFinding, LeakReport, find_leaks};
pub use located_rows::LocatedInDataset;
pub use parts::{
    BegunParts, JoinedPart, Part, PartsRequest, PartsToCommit, Ticket, begin_parts, commit_parts, join_part,
    list_parts, refuse_parts, verify_part,
};
pub use preview::{Preview, PreviewLabels, PreviewPlan};
pub use queries::is_query;
pub use recall::recall_where_possible;
pub use recall::{ChangedDataset, Corrections, Recall, Uncompared, recall, uncompared};
pub use repeat::{
    Amendment, InputRead, InputVerdict, LoggedLookups, LookupComparison, LookupInput, LookupMode,
    RepeatedLookups, RowLoss, SkewCause, SkewedValue, UnseenRows, differing_rows, visit_ranks_after,
};
pub use row_erasure::{
    ErasureReport, LocatedRows, RowsOfDataset, RowsOfKeys, erase_entities, erase_rows_again,
    finish_row_erasures, locate_rows, plan_erasure,
};
pub use rows::DatasetRows;
pub use scheduled_reads::{RefreshWaiter, due_refreshes};
pub use stored_file::DatasetFile;
pub use targets::{Target, Targets};
pub use uncorrected::equal_without_corrections;
pub use unsearched_places::places_that_sweeps_miss;
pub use verify::{ColumnCheck, FileCheck, VerifyReport, verify};
