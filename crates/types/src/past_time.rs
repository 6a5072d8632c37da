//! The time of a historical lookup.

use crate::{MatchMode, TimestampUs};

/// A time to look up features at, and which rows count then.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PastTime {
    /// The point in time.
    pub time: TimestampUs,
    /// Which rows count. `None` asks for what the service answered then, as [`MatchMode::Served`]; or if it did not exist yet, for what
    /// a training set has, with the default mode of each view.
    pub mode: Option<MatchMode>,
}

impl From<TimestampUs> for PastTime {
    fn from(time: TimestampUs) -> Self {
        Self { time, mode: None }
    }
}
