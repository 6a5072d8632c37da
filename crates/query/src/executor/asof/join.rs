//! The join as a part of a logical plan.

use std::{cmp::Ordering, fmt, sync::Arc};

use datafusion::{
    common::{DFSchemaRef, internal_err},
    error::Result as EngineResult,
    logical_expr::{Expr, JoinType, LogicalPlan, Operator, UserDefinedLogicalNodeCore, build_join_schema},
};

/// Each row of the left table with the closest row of the right one.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct AsofJoin {
    pub(super) left: LogicalPlan,
    pub(super) right: LogicalPlan,
    /// How the time of the left row compares to that of the right one.
    operator: Operator,
    times: (Expr, Expr),
    /// Pairs that must be equal.
    keys: Vec<(Expr, Expr)>,
    schema: DFSchemaRef,
}

impl AsofJoin {
    /// Joins two tables. In each pair, the first value is of the left one.
    ///
    /// # Errors
    /// The tables have columns of the same name.
    pub(super) fn new(
        left: LogicalPlan,
        right: LogicalPlan,
        operator: Operator,
        times: (Expr, Expr),
        keys: Vec<(Expr, Expr)>,
    ) -> EngineResult<Self> {
        let schema = Arc::new(build_join_schema(left.schema(), right.schema(), &JoinType::Left)?);
        Ok(Self { left, right, operator, times, keys, schema })
    }

    /// Whether the earliest of the later rows is wanted, and not the latest of the earlier ones.
    pub(super) fn wants_earliest(&self) -> bool {
        matches!(self.operator, Operator::Lt | Operator::LtEq)
    }

    /// Whether rows with equal times do not match.
    pub(super) fn is_strict(&self) -> bool {
        matches!(self.operator, Operator::Lt | Operator::Gt)
    }

    /// What both tables are sorted by: the keys, then the time.
    pub(super) fn order(&self) -> (Vec<&Expr>, Vec<&Expr>) {
        self.keys.iter().chain([&self.times]).map(|(left, right)| (left, right)).unzip()
    }
}

/// The query engine only needs to know whether two of them are equal.
impl PartialOrd for AsofJoin {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        (self == other).then_some(Ordering::Equal)
    }
}

impl UserDefinedLogicalNodeCore for AsofJoin {
    fn name(&self) -> &'static str {
        "AsofJoin"
    }

    fn inputs(&self) -> Vec<&LogicalPlan> {
        vec![&self.left, &self.right]
    }

    fn schema(&self) -> &DFSchemaRef {
        &self.schema
    }

    fn expressions(&self) -> Vec<Expr> {
        let pairs = [&self.times].into_iter().chain(&self.keys);
        pairs.flat_map(|(left, right)| [left.clone(), right.clone()]).collect()
    }

    fn fmt_for_explain(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (left, right) = &self.times;
        write!(f, "AsofJoin: {left} {} {right}", self.operator)?;
        self.keys.iter().try_for_each(|(left, right)| write!(f, ", {left} = {right}"))
    }

    fn with_exprs_and_inputs(&self, expressions: Vec<Expr>, inputs: Vec<LogicalPlan>) -> EngineResult<Self> {
        let (pairs, _) = expressions.as_chunks::<2>();
        let mut pairs = pairs.iter().map(|[left, right]| (left.clone(), right.clone()));
        let mut inputs = inputs.into_iter();
        match (inputs.next(), inputs.next(), pairs.next()) {
            (Some(left), Some(right), Some(times)) => {
                Self::new(left, right, self.operator, times, pairs.collect())
            }
            _ => internal_err!("a join has two inputs and a condition"),
        }
    }

    fn necessary_children_exprs(&self, output_columns: &[usize]) -> Option<Vec<Vec<usize>>> {
        let of_left = self.left.schema().fields().len();
        let (left, right): (Vec<usize>, Vec<usize>) =
            output_columns.iter().copied().partition(|column| *column < of_left);
        Some(vec![left, right.into_iter().map(|column| column - of_left).collect()])
    }
}
