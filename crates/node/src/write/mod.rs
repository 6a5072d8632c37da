//! Writes rows: batches that are pushed, and files that are loaded.
//!
//! All expensive work happens before a command is proposed. Applying the command only adds the prepared rows to the
//! state.

mod backfills;
mod copy_guard;
pub(crate) mod copy_writer;
mod earlier_version;
mod file_withdrawal;
mod fill;
mod ingest;
mod known_files;
mod load_report;
pub(crate) mod moves;
mod pauses;
mod push;
mod recent_notices;
mod release;
mod revival;
mod source;
mod uploads;
mod withdraw;

pub(crate) use copy_guard::CopyGuard;
pub(crate) use earlier_version::{Receiver, receivers};
pub(crate) use file_withdrawal::FileWithdrawal;
pub use file_withdrawal::{FileWithdrawalRequest, WithdrawnFile, watched_path};
pub(crate) use fill::{Versions, event_origins, fill};
pub use ingest::{ComparedFile, SourceFile};
pub(crate) use ingest::{
    ReplayLoad, SourceLoad, SourceRows, UploadedTable, ValueFill, ingest, is_read_without_ids, plan,
};
pub(crate) use lineate_replica::fair_queue::FairQueue;
pub(crate) use pauses::Pauses;
pub(crate) use push::KeyClaims;
pub use push::{InputRows, LATER_ROW, Push, Pusher, Written};
pub use recent_notices::RecentNotices;
pub(crate) use release::release;
pub(crate) use revival::RevivalPeriods;
pub(crate) use source::{
    ChangeKind, Converted, Converter, FilterCounts, Rejected, RejectedChange, RowChange,
    has_keys_in_message_key, is_keyed_by_entity, rejected_rows,
};
pub use uploads::{Upload, UploadSink, Uploads};
pub use withdraw::WithdrawRequest;
pub(crate) use withdraw::withdraw;
