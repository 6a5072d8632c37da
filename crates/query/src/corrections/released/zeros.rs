//! -0.0 was less than 0.0 inside of a list, a map or a struct. The engine takes them for equal.
//!
//! From the second revision on, the corrections drop the sign in lists and structs, so only that in maps is left.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, AsArray, make_array},
    datatypes::{DataType, Float32Type, Float64Type},
};
use datafusion::{
    common::{DFSchema, float_semantics::has_float_leaf, tree_node::Transformed},
    error::Result as EngineResult,
    logical_expr::{Aggregate, BinaryExpr, Expr, ExprSchemable, LogicalPlan, Operator, Projection},
    optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule},
};
use lineate_types::Revision;

use super::casts::parts;
use crate::corrections::scalar::{compared, kernel::Kernel, replace};

/// Moves each float with a minus one step down. Their order stays, and none is -0.0.
///
/// As a rule of the optimizer, it does so for the keys of joins and groups, which include those of `DISTINCT` and of subqueries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct SignedZeros {
    is_only_in_maps: bool,
    /// Whether it moves them back.
    is_reversed: bool,
}

impl SignedZeros {
    pub(super) fn new(revision: Revision) -> Self {
        Self { is_only_in_maps: revision.corrects_sql(), is_reversed: false }
    }

    /// Keeps the zeros apart that a coerced part compares.
    pub(super) fn restore(self, mut part: Expr, schema: &DFSchema) -> Expr {
        let is_in_items = |list: &Expr| {
            list.get_type(schema)
                .is_ok_and(|found| parts(&found).iter().any(|item| self.is_for_type(item.data_type())))
        };
        let (operands, returns_them) = match &mut part {
            // The engine can only make a join of a correlated aggregate if its key is a plain column.
            Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right })
                if left.contains_outer() || right.contains_outer() =>
            {
                (Vec::new(), false)
            }
            Expr::ScalarFunction(call) => {
                let is_wanted = match call.name() {
                    "nullif" => call.args.iter().any(|value| self.is_for(value, schema)),
                    "array_has" => call.args.first().is_some_and(is_in_items),
                    "array_distinct" | "array_except" | "array_intersect" | "array_union" => {
                        call.args.iter().any(is_in_items)
                    }
                    _ => false,
                };
                let returns_them = is_wanted && call.name() != "array_has";
                (call.args.iter_mut().filter(|_| is_wanted).collect(), returns_them)
            }
            other => {
                let mut operands: Vec<&mut Expr> = compared(other);
                if !operands.iter().any(|operand| self.is_for(operand, schema)) {
                    operands.clear();
                }
                (operands, false)
            }
        };
        for operand in operands {
            replace(operand, |value| self.call(value));
        }
        if returns_them { self.reversed().call(part) } else { part }
    }

    fn reversed(self) -> Self {
        Self { is_reversed: true, ..self }
    }

    /// Whether a value can have such a zero, and has not just been moved.
    fn is_for(self, value: &Expr, schema: &DFSchema) -> bool {
        Self::of(value) != Some(&self) && value.get_type(schema).is_ok_and(|found| self.is_for_type(&found))
    }

    fn is_for_type(self, whole: &DataType) -> bool {
        if self.is_only_in_maps && !matches!(whole, DataType::Map(..)) {
            parts(whole).iter().any(|part| self.is_for_type(part.data_type()))
        } else {
            whole.is_nested() && has_float_leaf(whole)
        }
    }

    /// Returns `None` unless a key can have such a zero.
    fn in_groups(self, groups: &Aggregate) -> EngineResult<Option<LogicalPlan>> {
        let is_moved = |key: &Expr| self.is_for(key, groups.input.schema());
        let has_sets = groups.group_expr.iter().any(|key| matches!(key, Expr::GroupingSet(_)));
        if has_sets || !groups.group_expr.iter().any(is_moved) {
            return Ok(None);
        }
        let moved = |key: &Expr| if is_moved(key) { self.call(key.clone()) } else { key.clone() };
        let keys = groups.group_expr.iter().map(moved).collect();
        let grouped = Aggregate::try_new(groups.input.clone(), keys, groups.aggr_expr.clone())?;
        let mut columns = Vec::new();
        for (new, old) in grouped.schema.columns().into_iter().zip(groups.schema.columns()) {
            columns.push(if new == old {
                Expr::Column(new)
            } else {
                self.reversed().call(Expr::Column(new)).alias_qualified(old.relation, old.name)
            });
        }
        let list = Projection::try_new(columns, Arc::new(LogicalPlan::Aggregate(grouped)))?;
        Ok(Some(LogicalPlan::Projection(list)))
    }
}

impl OptimizerRule for SignedZeros {
    fn name(&self) -> &str {
        Self::NAME
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::BottomUp)
    }

    fn rewrite(
        &self,
        mut plan: LogicalPlan,
        _: &dyn OptimizerConfig,
    ) -> EngineResult<Transformed<LogicalPlan>> {
        let mut has_changed = false;
        if let LogicalPlan::Join(join) = &mut plan {
            for (left, right) in &mut join.on {
                if self.is_for(left, join.left.schema()) {
                    replace(left, |key| self.call(key));
                    replace(right, |key| self.call(key));
                    has_changed = true;
                }
            }
        }
        if let LogicalPlan::Aggregate(groups) = &plan
            && let Some(grouped) = self.in_groups(groups)?
        {
            return Ok(Transformed::yes(grouped));
        }
        Ok(Transformed::new_transformed(plan, has_changed))
    }
}

impl Kernel for SignedZeros {
    const NAME: &'static str = "signed_zeros";

    fn compute(&self, values: &ArrayRef) -> EngineResult<ArrayRef> {
        let step = |has_minus: bool| i32::from(has_minus) * if self.is_reversed { -1 } else { 1 };
        Ok(match values.data_type() {
            DataType::Float64 if !self.is_only_in_maps => {
                let moved = |value: f64| {
                    f64::from_bits(
                        value.to_bits().saturating_add_signed(step(value.is_sign_negative()).into()),
                    )
                };
                Arc::new(values.as_primitive::<Float64Type>().unary::<_, Float64Type>(moved))
            }
            DataType::Float32 if !self.is_only_in_maps => {
                let moved = |value: f32| {
                    f32::from_bits(value.to_bits().saturating_add_signed(step(value.is_sign_negative())))
                };
                Arc::new(values.as_primitive::<Float32Type>().unary::<_, Float32Type>(moved))
            }
            other => {
                let is_only_in_maps = self.is_only_in_maps && !matches!(other, DataType::Map(..));
                let inner = Self { is_only_in_maps, ..*self };
                let (whole, mut moved) = (values.to_data(), Vec::new());
                for part in whole.child_data() {
                    moved.push(inner.compute(&make_array(part.clone()))?.to_data());
                }
                make_array(whole.into_builder().child_data(moved).build()?)
            }
        })
    }
}
