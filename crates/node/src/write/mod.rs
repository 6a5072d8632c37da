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
mod past;
mod pauses;
pub(crate) mod progress;
mod push;
mod recent_notices;
mod release;
mod repeated_backfill;
mod revival;
mod uploads;
mod withdraw;

pub use copy_guard::CopyGuard;
pub use earlier_version::{EarlierVersion, Receiver, receivers};
pub(crate) use file_withdrawal::FileWithdrawal;
pub use file_withdrawal::{FileWithdrawalRequest, WithdrawnFile, watched_path};
pub(crate) use fill::{
    Arrivals, FilledUpTo, SurveyedRows, TakeSnapshot, VersionFiller, Versions, event_origins, fill,
};
pub use ingest::{
    ComparedFile, ReplayLoad, SourceFile, SourceLoad, SourceRows, UploadedTable, is_read_without_ids,
};
pub(crate) use ingest::{ValueFill, ingest, plan, replace_all, warning_of_loaded_totals};
pub(crate) use lineate_replica::fair_queue::FairQueue;
pub(crate) use pauses::Pauses;
pub(crate) use push::KeyClaims;
pub use push::{InputRows, LATER_ROW, Push, Pusher, Target, Written};
pub use recent_notices::RecentNotices;
pub(crate) use release::release;
pub(crate) use repeated_backfill::RepeatedBackfill;
pub use revival::RevivalPeriods;
pub use uploads::{Upload, UploadSink, Uploads};
pub use withdraw::{AllLoads, WithdrawRequest};
pub(crate) use withdraw::{Replaced, withdraw};
