//! Gives each operator its final types, from the fourth revision on.
//!
//! While a statement is planned, a `CASE` or a `UNION` has the type of its first branch, and a float beside a decimal has that of a
//! decimal. The engine copies these types to places where it never updates them: references to an outer query, the rows of `VALUES`, and
//! the table from which a recursive query reads.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, Schema};
use datafusion::{
    catalog::{
        cte_worktable::CteWorkTable,
        default_table_source::{provider_as_source, source_as_provider},
    },
    common::{
        DFSchema, DFSchemaRef,
        tree_node::{Transformed, TreeNode},
    },
    error::Result as EngineResult,
    logical_expr::{
        Expr, ExprSchemable, Extension, LogicalPlan, LogicalPlanBuilder, Projection, RecursiveQuery, Union,
        Values,
        expr_rewriter::coerce_plan_expr_for_schema,
        type_coercion::binary::{comparison_coercion, type_union_coercion, type_union_resolution},
        utils::merge_schema,
    },
};

use super::{
    Rewritten,
    bits::{Whole, can_have_fraction},
    choose_types,
    constants::{noted, with_outer_notes},
    exact_arithmetic,
    exact_constants::{converted, exact_type, is_long_decimal},
    kernel::Kernel,
    map_computed,
    mixed_numbers::{Operand, Use, common_type, has, has_float},
    with_new_schema,
};
use crate::corrections::Rules;

/// Applies [`choose_types`] to a plan. Unlike the engine, it visits the inputs of an operator before its subqueries.
pub(super) struct FinalTypes {
    rules: Rules,
    /// The columns of the queries around the current one. The nearest is the last.
    scopes: Vec<Scope>,
    /// The names and columns of the recursive queries around it.
    recursions: Vec<(String, DFSchemaRef)>,
    has_new_types: bool,
}

struct Scope {
    columns: DFSchemaRef,
    /// The same, [`noted`].
    noted: DFSchemaRef,
}

impl FinalTypes {
    pub(super) fn new(rules: Rules) -> Self {
        Self { rules, scopes: Vec::new(), recursions: Vec::new(), has_new_types: false }
    }

    pub(super) fn of(&mut self, plan: LogicalPlan) -> EngineResult<LogicalPlan> {
        let plan = match plan {
            LogicalPlan::RecursiveQuery(query) => return self.of_recursion(query),
            LogicalPlan::Join(mut join) if is_lateral(&join.right) => {
                join.left = Arc::new(self.of(Arc::unwrap_or_clone(join.left))?);
                let columns = join.left.schema().clone();
                self.scopes.push(Scope { noted: noted(&columns, &[join.left.as_ref()]), columns });
                join.right = Arc::new(self.of(Arc::unwrap_or_clone(join.right))?);
                self.scopes.pop();
                LogicalPlan::Join(join)
            }
            other => other.map_children(|input| self.of(input).map(Transformed::yes))?.data,
        };
        let schema = Arc::new(merge_schema(&plan.inputs()));
        let note = if self.rules.revision.computes_exactly() { exact_arithmetic::noted } else { noted };
        let inputs = note(&schema, &plan.inputs());
        self.scopes.push(Scope { columns: schema.clone(), noted: inputs.clone() });
        let plan = plan.map_subqueries(|subquery| self.of(subquery).map(Transformed::yes))?.data;
        self.scopes.pop();
        let inputs = with_outer_notes(inputs, self.scopes.iter().map(|scope| &scope.noted));
        self.of_operator(plan, &schema, &inputs)
    }

    /// Takes an operator whose inputs and subqueries have their final types. `inputs` is `schema` with notes on constants.
    fn of_operator(
        &mut self,
        plan: LogicalPlan,
        schema: &DFSchema,
        inputs: &DFSchema,
    ) -> EngineResult<LogicalPlan> {
        let has_added_casts =
            matches!(plan, LogicalPlan::Values(_)) && self.rules.revision.computes_exactly();
        let typed = map_computed(plan, |mut expression| {
            if has_added_casts {
                exact_arithmetic::mark_outer_cast(&mut expression);
            }
            choose_types(self.with_outer_types(expression)?.data, inputs, self.rules)
        })?;
        self.has_new_types |= match typed.data {
            LogicalPlan::Union(_) | LogicalPlan::Values(_) => true,
            LogicalPlan::Filter(_) => false,
            _ => typed.transformed,
        };
        let plan = match typed.data {
            LogicalPlan::Union(union) => LogicalPlan::Union(of_union(union)?),
            LogicalPlan::Values(values) => LogicalPlan::Values(of_values(values)?),
            LogicalPlan::Join(mut join) => {
                let [of_left, of_right] =
                    [&join.left, &join.right].map(|side| noted(side.schema(), &[side.as_ref()]));
                for (left, right) in &mut join.on {
                    comparable(left, &of_left, right, &of_right)?;
                }
                LogicalPlan::Join(join)
            }
            // The expressions of an `ASOF JOIN` are pairs of keys.
            LogicalPlan::Extension(Extension { node }) => {
                let mut keys = node.expressions();
                for [left, right] in keys.as_chunks_mut::<2>().0 {
                    comparable(left, inputs, right, inputs)?;
                }
                let inputs = node.inputs().into_iter().cloned().collect();
                LogicalPlan::Extension(Extension { node: node.with_exprs_and_inputs(keys, inputs)? })
            }
            LogicalPlan::Subquery(mut subquery) => {
                for column in &mut subquery.outer_ref_columns {
                    *column = self.with_outer_types(std::mem::take(column))?.data;
                }
                LogicalPlan::Subquery(subquery)
            }
            LogicalPlan::TableScan(scan) => {
                let table = source_as_provider(&scan.source).ok();
                let name =
                    table.as_ref().and_then(|it| it.downcast_ref::<CteWorkTable>()).map(CteWorkTable::name);
                match self.recursions.iter().rfind(|(own, _)| Some(own.as_str()) == name) {
                    Some((name, columns)) => work_table(name, columns)?,
                    None => LogicalPlan::TableScan(scan),
                }
            }
            other => other,
        };
        if self.has_new_types { with_new_schema(plan, schema) } else { Ok(plan) }
    }

    /// All rounds have the types of the first.
    fn of_recursion(&mut self, query: RecursiveQuery) -> EngineResult<LogicalPlan> {
        let planned = query.static_term.schema().clone();
        let first = self.of(Arc::unwrap_or_clone(query.static_term))?;
        let mut next = Arc::unwrap_or_clone(query.recursive_term);
        if let LogicalPlan::Projection(list) = next {
            let types = planned.fields().iter().zip(first.schema().fields());
            let values = list.expr.into_iter().zip(types).map(|(value, (planned, last))| {
                match planned.data_type() == last.data_type() && !last.data_type().is_integer() {
                    true => value,
                    false => without_added_cast(value, planned.data_type()),
                }
            });
            next = LogicalPlan::Projection(Projection::try_new(values.collect(), list.input)?);
        }
        self.has_new_types = true;
        self.recursions.push((query.name.clone(), first.schema().clone()));
        let next =
            coerce_plan_expr_for_schema(keeping_fractions(self.of(next)?, first.schema())?, first.schema())?;
        self.recursions.pop();
        LogicalPlanBuilder::from(first).to_recursive_query(query.name, next, query.is_distinct)?.build()
    }

    fn with_outer_types(&self, expression: Expr) -> Rewritten {
        if self.scopes.is_empty() {
            return Ok(Transformed::no(expression));
        }
        expression.transform_up(|part| {
            let Expr::OuterReferenceColumn(planned, column) = &part else { return Ok(Transformed::no(part)) };
            let mut columns = self.scopes.iter().rev().flat_map(|scope| scope.columns.iter());
            let found = columns
                .find(|(table, field)| *table == column.relation.as_ref() && *field.name() == column.name);
            Ok(match found.filter(|(_, last)| last.data_type() != planned.data_type()) {
                Some((_, last)) => Transformed::yes(Expr::OuterReferenceColumn(last.clone(), column.clone())),
                None => Transformed::no(part),
            })
        })
    }
}

/// Whether the right side of a join names columns of the left one.
fn is_lateral(side: &LogicalPlan) -> bool {
    match side {
        LogicalPlan::SubqueryAlias(alias) => is_lateral(&alias.input),
        other => matches!(other, LogicalPlan::Subquery(_)),
    }
}

/// Makes a later round of a recursive query fail for a fraction in a column of integers.
fn keeping_fractions(round: LogicalPlan, first: &DFSchema) -> EngineResult<LogicalPlan> {
    const WHY: &str = "a column of a recursive query has the type of its first `SELECT`, which is an integer here and holds no fraction; cast that value to DOUBLE or to a decimal";
    let columns = round.schema().clone();
    let values = columns.iter().zip(first.fields()).map(|((table, field), wanted)| {
        let value = Expr::from((table, field));
        match wanted.data_type().is_integer() && can_have_fraction(&value, &columns) {
            true => Whole(WHY).call(value).alias_qualified(table.cloned(), field.name()),
            false => value,
        }
    });
    let values: Vec<Expr> = values.collect();
    if values.iter().all(|value| matches!(value, Expr::Column(_))) {
        return Ok(round);
    }
    Projection::try_new(values, Arc::new(round)).map(LogicalPlan::Projection)
}

fn work_table(name: &str, columns: &DFSchema) -> EngineResult<LogicalPlan> {
    let fields: Vec<Field> =
        columns.fields().iter().map(|it| it.as_ref().clone().with_nullable(true)).collect();
    let columns = Schema::new_with_metadata(fields, columns.metadata().clone());
    let table = provider_as_source(Arc::new(CteWorkTable::new(name, Arc::new(columns))));
    LogicalPlanBuilder::scan(name.to_owned(), table, None)?.build()
}

/// Converts two keys to one type. If there is none, the engine reports that.
fn comparable(
    left: &mut Expr,
    of_left: &DFSchema,
    right: &mut Expr,
    of_right: &DFSchema,
) -> EngineResult<()> {
    let operands = [Operand::of(left, of_left)?, Operand::of(right, of_right)?];
    let common = match exact_type(&operands, Use::Compared, false)? {
        None => common_type(&operands, comparison_coercion, Use::Compared)?,
        exact => exact,
    };
    if let Some(common) = common {
        *left = std::mem::take(left).cast_to(&common, of_left)?;
        *right = std::mem::take(right).cast_to(&common, of_right)?;
    }
    Ok(())
}

fn of_union(mut union: Union) -> EngineResult<Union> {
    // The engine gives the names of the result only to projections. Its optimizer expects them in each input if unions are nested.
    for input in &mut union.inputs {
        let mut names = input.schema().fields().iter().zip(union.schema.fields());
        if !matches!(**input, LogicalPlan::Projection(_))
            && names.any(|(own, wanted)| own.name() != wanted.name())
        {
            *input = Arc::new(LogicalPlan::Projection(Projection::new_from_schema(
                input.clone(),
                input.schema().clone(),
            )));
        }
    }
    let mut inputs: Vec<_> = union.inputs.iter().map(|input| Operand::columns(input).into_iter()).collect();
    let mut floats = Vec::new();
    for _ in union.schema.fields() {
        let operands: Vec<Operand> = inputs.iter_mut().filter_map(Iterator::next).collect();
        floats.push(common_type(&operands, type_union_coercion, Use::Returned)?.filter(has_float));
    }
    if floats.iter().any(Option::is_some) {
        for input in &mut union.inputs {
            let columns = with_types(input.schema(), &floats)?;
            *input = Arc::new(coerce_plan_expr_for_schema(input.as_ref().clone(), &columns)?);
        }
        union.schema = with_types(&union.schema, &floats)?;
    }
    Ok(union)
}

/// Chooses the types of the columns of numbers again, if they have a float or a decimal.
fn of_values(Values { schema, mut values }: Values) -> EngineResult<Values> {
    let (nothing, mut types) = (DFSchema::empty(), Vec::new());
    for (position, field) in schema.fields().iter().enumerate() {
        let written =
            |row: &Vec<Expr>| without_added_cast(row[position].clone().unalias(), field.data_type());
        let column: Vec<Expr> = values.iter().map(written).collect();
        // The planner has given its type to each null.
        let typed = column.iter().filter(|value| !value.as_literal().is_some_and(|it| it.is_null()));
        let operands = typed.map(|value| Operand::of(value, &nothing)).collect::<EngineResult<Vec<_>>>()?;
        let is_mixed = has(field.data_type(), DataType::is_numeric)
            && operands.iter().any(|operand| operand.has_float() || operand.given.is_decimal());
        let resolution =
            |one: &DataType, other: &DataType| type_union_resolution(&[one.clone(), other.clone()]);
        // Only a long number is a constant of such a type.
        let has_long_number = column
            .iter()
            .filter_map(Expr::as_literal)
            .any(|it| !it.is_null() && is_long_decimal(&it.data_type()));
        if has_long_number && let Some(exact) = exact_type(&operands, Use::Returned, true)? {
            for (row, value) in values.iter_mut().zip(&column) {
                row[position] = converted(value, &exact, &nothing)?;
            }
            types.push(Some(exact));
            continue;
        }
        let common = if is_mixed { common_type(&operands, resolution, Use::Returned)? } else { None };
        if let Some(common) = &common {
            for (row, value) in values.iter_mut().zip(column) {
                row[position] = value.cast_to(common, &nothing)?;
            }
        }
        types.push(common);
    }
    Ok(Values { schema: with_types(&schema, &types)?, values })
}

/// Removes the cast with which the planner has converted a value. A written one stays, because `relational::prepare` has doubled it.
fn without_added_cast(value: Expr, planned: &DataType) -> Expr {
    // `DOUBLE '0.1'` is planned as one cast of a text.
    let is_text = |inner: &Expr| inner.as_literal().is_some_and(|it| it.data_type().is_string());
    match value {
        Expr::Alias(mut alias) => {
            *alias.expr = without_added_cast(*alias.expr, planned);
            Expr::Alias(alias)
        }
        Expr::Cast(cast) if cast.field.data_type() == planned && !is_text(&cast.expr) => *cast.expr,
        other => other,
    }
}

/// The same columns, some with other types.
fn with_types(columns: &DFSchema, types: &[Option<DataType>]) -> EngineResult<DFSchemaRef> {
    let fields = columns.iter().zip(types).map(|((table, field), new)| {
        let data_type = new.as_ref().unwrap_or(field.data_type()).clone();
        (table.cloned(), Arc::new(field.as_ref().clone().with_data_type(data_type)))
    });
    DFSchema::new_with_metadata(fields.collect(), columns.metadata().clone()).map(Arc::new)
}
