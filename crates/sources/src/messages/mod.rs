//! The rows of sources: how their messages become rows or are rejected, one by one.

mod change_origin;
mod change_reader;
mod conditions;
mod connect_values;
mod convert;
mod debezium_message;
mod envelopes;
mod json_fields;
mod kept_envelopes;
mod local_times;
mod message_keys;
mod placeholders;
mod rejected;
mod rejection_code;
mod untyped_values;

pub(crate) use change_reader::{ChangeKind, RowChange, has_keys_in_message_key, is_keyed_by_entity};
pub(crate) use convert::{Converted, Converter};
pub use local_times::{LOCAL_TIME, with_local_times};
pub(crate) use rejected::{Rejected, RejectedChange, rejected_rows};
pub(crate) use rejection_code::{RejectionCode, RejectionReason};

/// What `where` and `deleted` have seen in some messages.
#[derive(Debug, Clone, Default)]
pub(crate) struct FilterCounts {
    /// The messages that `where` has left out.
    pub(crate) skipped: u64,
    /// Whether any message was compared.
    pub(crate) has_compared: bool,
    /// The paths that some message has had.
    pub(crate) found_paths: std::collections::BTreeSet<String>,
    /// The values that some message has had: the position of their condition (`where`, then `deleted`), and their position in it.
    pub(crate) found_values: std::collections::BTreeSet<(usize, usize)>,
    /// True if an optional column with a default was null. Otherwise false if one that is read had its default, which Kafka Connect
    /// can have written for a null.
    pub(crate) keeps_nulls: Option<bool>,
    /// Whether Debezium has sent JSON whose schema, with the defaults of its columns, is in a registry.
    pub(crate) has_unexamined_nulls: bool,
    /// Whether the view has a time zone, and a time has come as a number that no schema explains.
    pub(crate) has_doubtful_zone: bool,
}
