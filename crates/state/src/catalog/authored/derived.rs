//! The schedule of a derived view in a file, and the plan of its query.

use std::collections::BTreeSet;

use lineate_types::{DataType, ViewDefinition};
use serde::{Deserialize, Serialize};

/// The schedule of a derived view.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Refresh {
    /// The length of a period, such as `1d`.
    pub every: String,
    /// The start of the first period: a date, or a time with its zone. Default: the present period.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    /// No period begins after this date or time. It needs `since`. Default: the schedule has no end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
}

/// What a query reads and returns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueryPlan {
    /// The view versions that it reads, as the query engine saw them. Their ids are provisional.
    pub inputs: Vec<ViewDefinition>,
    /// The columns of its result.
    pub columns: Vec<QueryColumn>,
}

/// A column of the result of a query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueryColumn {
    /// Its name, which can be any text.
    pub name: String,
    /// Its type. If no feature can have it, the name of that type.
    pub data_type: Result<DataType, String>,
    /// The columns that it depends on, each with the position of its view in [`QueryPlan::inputs`].
    pub sources: BTreeSet<(usize, String)>,
}
