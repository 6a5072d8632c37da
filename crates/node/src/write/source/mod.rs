//! The rows of sources: how their messages become rows or are rejected, one by one.

mod change_reader;
mod conditions;
mod connect_values;
mod convert;
mod debezium_message;
mod envelopes;
mod json_fields;
mod kept_envelopes;
mod message_keys;
mod placeholders;
mod rejected;

pub(crate) use crate::work::sources::FilterCounts;
pub(crate) use change_reader::{ChangeKind, RowChange, has_keys_in_message_key, is_keyed_by_entity};
pub(crate) use convert::{Converted, Converter};
pub(crate) use rejected::{Rejected, RejectedChange, rejected_rows};
