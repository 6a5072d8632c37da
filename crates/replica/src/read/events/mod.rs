//! Aggregates over windows of events: which stored columns they need, and how they follow from the runs of a history.

mod inputs;
mod plan;

pub use plan::EventPlan;

use crate::Error;
use lineate_types::HasKind;

impl From<lineate_aggregate::Error> for Error {
    fn from(error: lineate_aggregate::Error) -> Self {
        Self::Query { kind: error.kind(), why: error.to_string() }
    }
}
