//! The rows of sources: how their messages become rows or are rejected, one by one.

mod convert;
mod envelopes;
mod placeholders;
mod rejected;

pub(crate) use convert::{Converted, Converter};
pub(crate) use rejected::{Rejected, RejectedChange, rejected_rows};
