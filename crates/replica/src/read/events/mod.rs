//! Aggregates over windows of events: which stored columns they need, and how they follow from the runs of a history.

mod group;
mod inputs;
mod plan;
mod reach;
mod sweep;

pub use plan::EventPlan;

use crate::Error;
use lineate_types::HasKind;

impl From<lineate_aggregate::Error> for Error {
    fn from(error: lineate_aggregate::Error) -> Self {
        match error {
            lineate_aggregate::Error::MapsTooLarge => Self::MapsTooLarge(error),
            _ => Self::Query { kind: error.kind(), why: error.to_string() },
        }
    }
}
