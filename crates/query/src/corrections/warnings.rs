//! Finds operators that are valid SQL, but often not what their author means. `apply` warns about them.

use std::collections::BTreeSet;

use arrow::datatypes::{DECIMAL128_MAX_PRECISION, DataType};
use datafusion::{
    common::{
        DFSchema, ScalarValue,
        tree_node::{Transformed, TreeNode, TreeNodeRecursion},
    },
    config::ConfigOptions,
    error::Result as EngineResult,
    logical_expr::{
        BinaryExpr, Cast, Expr, ExprSchemable, LogicalPlan, Operator, TryCast, utils::merge_schema,
    },
    optimizer::{AnalyzerRule, analyzer::resolve_grouping_function::ResolveGroupingFunction},
};
use lineate_node::sql::QueryDoubts;
use lineate_types::{Notice, NoticeCode};

use super::{
    Rules,
    relational::{BEFORE_COERCION, confused_names, has_merged_keys},
    released,
    scalar::{
        ChooseTypes, chain_of, choose_types, exact_arithmetic::lost, is_comparison, is_json_field, is_length,
        is_long_number,
    },
};

const DIVISION: &str =
    "`/` of two integers drops the fraction, so 3 / 12 is 0; write `CAST(a AS DOUBLE) / b` for 0.25";
const DIVIDED_LENGTH: &str = "a length or a position in a list is divided as an integer here, so `/` drops the fraction; write `CAST(a AS DOUBLE) / b` to keep it, or cast the length to `BIGINT` to drop it";
const CARET: &str = "`^` of two integers is their exclusive or, so 3 ^ 2 is 1; write `power(a, b)` for 9";
const MONTHS: &str = "in a comparison of lengths, a month has 30 days and a year 360; for the calendar, compare times, as in `born + INTERVAL '18 years' <= asked`";
const TEXT_AS_INTEGER: &str = "text beside an integer is read as an integer, which fails for a text such as '7.5'; cast the text, as in `coalesce(CAST(doc ->> 'a' AS DOUBLE), 0)`";
const ORDER_OF_TEXTS: &str = "a field of JSON is ordered as a text here, so 12 is less than 7; write `CAST(doc ->> 'a' AS DOUBLE)` for numbers, or `AS VARCHAR` if it has texts";
const FIRST_ITEM: &str = "lists start at 1, so `list[0]` is always null; write `list[1]` for the first item";
/// A product gets a warning if its type has fewer digits before the point.
const AMOUNT_DIGITS: u8 = 12;

/// A division of integers, one of which is a length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DividedLength {
    /// Up to the sixth revision, its quotient can have had a fraction.
    LosesFraction,
    /// A quotient of two unsigned lengths never had a fraction.
    Unsigned,
}

impl DividedLength {
    pub(crate) const fn warning(self) -> &'static str {
        match self {
            Self::LosesFraction => DIVIDED_LENGTH,
            Self::Unsigned => DIVISION,
        }
    }
}

/// The warnings about the expression of a feature or a rule, before its types are coerced.
pub(crate) fn of_written(written: Expr, schema: &DFSchema, rules: Rules) -> EngineResult<Vec<Notice>> {
    let mut warnings = Vec::new();
    let coerced = |expression: Expr| expression.transform_up(|part| released::coerce(part, schema));
    let mut found = of_expression(&coerced(written.clone())?.data, schema)?;
    if written
        .exists(|part| Ok(ordered_values(part).into_iter().any(is_json_field) && is_text(part, schema)))?
    {
        found.insert(ORDER_OF_TEXTS.to_owned());
    }
    if let Ok(Transformed { data: typed, .. }) = choose_types(written.clone(), schema, rules) {
        if rules.revision.computes_exactly() {
            warnings.extend(lost::in_expression(&typed, schema));
        }
        typed.apply(|part| {
            found.extend(of_small_product(part, schema));
            Ok(TreeNodeRecursion::Continue)
        })?;
    }
    // A query needs no such warning, because it fails as a whole.
    let marked = without_casts(written).and_then(coerced);
    if marked.and_then(|marked| casts_text_to_integer(&marked.data, schema)).unwrap_or(false) {
        found.insert(TEXT_AS_INTEGER.to_owned());
    }
    warnings.extend(found.into_iter().map(|pitfall| Notice::new(NoticeCode::SqlPitfall, pitfall)));
    warnings.sort_by(|one, other| one.message.cmp(&other.message));
    Ok(warnings)
}

/// The warning if a part is a product of decimals whose places leave no room for ordinary amounts.
fn of_small_product(part: &Expr, schema: &DFSchema) -> Option<String> {
    let Expr::BinaryExpr(BinaryExpr { left, op: Operator::Multiply, right }) = part else { return None };
    let places_of = |value: &Expr| match value.get_type(schema).ok()? {
        DataType::Decimal128(_, scale) => u8::try_from(scale).ok(),
        _ => None,
    };
    // The right operand is the short one in a chain.
    let (of_right, of_left) = (places_of(right)?, places_of(left)?);
    let DataType::Decimal128(DECIMAL128_MAX_PRECISION, _) = part.get_type(schema).ok()? else { return None };
    let (places, kept) = (of_left + of_right, of_left.max(of_right));
    let whole_digits = DECIMAL128_MAX_PRECISION.saturating_sub(places);
    (whole_digits < AMOUNT_DIGITS && places > kept).then(|| {
        format!(
            "a product of decimals has {places} places here, so it overflows from 10^{whole_digits} on; then a feature is null, and a \
             window skips the event; write `CAST(CAST(a AS DECIMAL(76, {of_left})) * b AS DECIMAL(38, {kept}))` for `a * b`"
        )
    })
}

/// Turns each `CAST` into a `TRY_CAST`, so that those which the engine adds can be told from the author's.
fn without_casts(written: Expr) -> EngineResult<Expr> {
    let changed = written.transform(|part| match part {
        Expr::Cast(Cast { expr, field }) => Ok(Transformed::yes(Expr::TryCast(TryCast { expr, field }))),
        other => Ok(Transformed::no(other)),
    });
    Ok(changed?.data)
}

fn casts_text_to_integer(expression: &Expr, schema: &DFSchema) -> EngineResult<bool> {
    expression.exists(|part| match part {
        Expr::Cast(Cast { expr, field }) if field.data_type().is_integer() && expr.as_literal().is_none() => {
            Ok(expr.get_type(schema).is_ok_and(|from| from.is_string()))
        }
        _ => Ok(false),
    })
}

/// The warnings about an expression whose types are coerced.
fn of_expression(expression: &Expr, schema: &DFSchema) -> EngineResult<BTreeSet<String>> {
    let mut found = BTreeSet::new();
    expression.apply(|part| {
        if let Expr::BinaryExpr(BinaryExpr {
            op: op @ (Operator::Divide | Operator::BitwiseXor), right, ..
        }) = part
            && right.get_type(schema)?.is_integer()
        {
            found.insert(if *op == Operator::Divide { DIVISION } else { CARET }.to_owned());
        }
        if chain_of(part).is_some_and(|operators| operators.contains(&Operator::BitwiseXor)) {
            found.insert(CARET.to_owned());
        }
        if let Expr::ScalarFunction(call) = part
            && call.name() == "array_element"
            && matches!(call.args.as_slice(), [_, Expr::Literal(ScalarValue::Int64(Some(0)), _)])
        {
            found.insert(FIRST_ITEM.to_owned());
        }
        if compares_months(part) {
            found.insert(MONTHS.to_owned());
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(found)
}

/// The warnings about an analyzed plan.
pub(crate) fn of_plan(plan: &LogicalPlan) -> EngineResult<QueryDoubts> {
    let mut found = QueryDoubts { confused_names: confused_names(plan)?, ..QueryDoubts::default() };
    plan.apply_with_subqueries(|operator| {
        found.has_merged_keys |= has_merged_keys(operator);
        let schema = merge_schema(&operator.inputs());
        operator.apply_expressions(|expression| {
            found.pitfalls.extend(of_expression(expression, &schema)?);
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    Ok(found)
}

/// The warning if a plan compares, rounds or stores arithmetic that is no longer exact. It takes the plan before its analysis.
pub(crate) fn of_lost_digits(
    written: &LogicalPlan,
    rules: Rules,
    is_stored: bool,
    averages_of: lost::AveragesOf,
) -> EngineResult<Option<String>> {
    let is_double = |part: &Expr| {
        matches!(part, Expr::Literal(ScalarValue::Float64(_), _))
            || is_long_number(part)
            || lost::list_function(part).is_some()
    };
    let mut reads_averages = false;
    written.apply_with_subqueries(|operator| {
        reads_averages |= matches!(operator, LogicalPlan::TableScan(scan) if !averages_of(scan).is_empty());
        Ok(TreeNodeRecursion::Continue)
    })?;
    if !rules.revision.computes_exactly() || !(reads_averages || has_part(written, is_double)?) {
        return Ok(None);
    }
    Ok(with_types(written, rules).and_then(|typed| lost::in_plan(&typed, is_stored, averages_of)))
}

/// Whether a plan divides with a length as integers, as it does if the length is a column of a subquery. Up to the sixth revision,
/// most of these quotients had a fraction, and an ad hoc query cannot keep that revision. It takes the plan before its analysis.
pub(crate) fn of_divided_lengths(written: &LogicalPlan, rules: Rules) -> EngineResult<Option<DividedLength>> {
    if !has_part(written, is_length)? {
        return Ok(None);
    }
    let Some(typed) = with_types(written, rules) else { return Ok(None) };
    let (mut lengths, mut found) = (BTreeSet::new(), None);
    // From the tables upwards, so that a column is known before it is used.
    typed.transform_up_with_subqueries(|operator| {
        let schema = merge_schema(&operator.inputs());
        operator.apply_expressions(|expression| {
            expression.apply(|part| {
                if matches!(part, Expr::BinaryExpr(both) if both.op == Operator::Divide)
                    && is_made_of_length(part, &lengths, &schema)?
                {
                    let is_signed = part.get_type(&schema)?.is_signed_integer();
                    found = if is_signed {
                        Some(DividedLength::LosesFraction)
                    } else {
                        found.or(Some(DividedLength::Unsigned))
                    };
                }
                Ok(TreeNodeRecursion::Continue)
            })?;
            if is_made_of_length(expression, &lengths, &schema)? {
                lengths.insert(expression.qualified_name().1);
            }
            Ok(TreeNodeRecursion::Continue)
        })?;
        if let LogicalPlan::Union(union) = &operator {
            for input in &union.inputs {
                for (given, united) in input.schema().fields().iter().zip(union.schema.fields()) {
                    if lengths.contains(given.name()) {
                        lengths.insert(united.name().clone());
                    }
                }
            }
        }
        Ok(Transformed::no(operator))
    })?;
    Ok(found)
}

/// Whether an integer, or a list of them, is computed of a length, or of a column with one of some names. A cast, a condition, a count or
/// an index in between has a type of its own.
fn is_made_of_length(value: &Expr, names: &BTreeSet<String>, schema: &DFSchema) -> EngineResult<bool> {
    let mut is_found = false;
    value.apply(|part| {
        let has_integers = part.get_type(schema).is_ok_and(|found| match found {
            DataType::List(item) => item.data_type().is_integer(),
            other => other.is_integer(),
        });
        match part {
            _ if !has_integers => return Ok(TreeNodeRecursion::Jump),
            Expr::Cast(_) | Expr::TryCast(_) => return Ok(TreeNodeRecursion::Jump),
            Expr::AggregateFunction(call) if call.func.name() == "count" => {
                return Ok(TreeNodeRecursion::Jump);
            }
            Expr::ScalarFunction(call) if ["array_element", "array_slice"].contains(&call.name()) => {
                if let Some(list) = call.args.first() {
                    is_found |= is_made_of_length(list, names, schema)?;
                }
                return Ok(TreeNodeRecursion::Jump);
            }
            Expr::Column(column) | Expr::OuterReferenceColumn(_, column) => {
                is_found |= names.contains(&column.name);
            }
            Expr::ScalarSubquery(query) => {
                is_found |= query.subquery.schema().fields().iter().any(|field| names.contains(field.name()));
            }
            _ => is_found |= is_length(part),
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(is_found)
}

/// `None` if its types do not fit, which its analysis reports, or depend on the values of parameters.
fn with_types(written: &LogicalPlan, rules: Rules) -> Option<LogicalPlan> {
    let options = ConfigOptions::default();
    let plan = ResolveGroupingFunction::new().analyze(written.clone(), &options).ok()?;
    ChooseTypes(rules).analyze(BEFORE_COERCION.analyze(plan, &options).ok()?, &options).ok()
}

fn has_part(plan: &LogicalPlan, is_wanted: impl Fn(&Expr) -> bool) -> EngineResult<bool> {
    let mut is_found = false;
    plan.apply_with_subqueries(|operator| {
        operator.apply_expressions(|expression| {
            is_found |= expression.exists(|part| Ok(is_wanted(part)))?;
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    Ok(is_found)
}

/// The warning if a plan orders fields of JSON as texts. It takes the plan before its analysis, which adds casts.
pub(crate) fn of_ordered_fields(written: &LogicalPlan) -> EngineResult<Option<String>> {
    // A field is often ordered under the name that a `SELECT` has given it.
    let mut names = BTreeSet::new();
    written.apply_with_subqueries(|operator| {
        let values = match operator {
            LogicalPlan::Projection(list) => &list.expr,
            LogicalPlan::Aggregate(groups) => &groups.group_expr,
            _ => return Ok(TreeNodeRecursion::Continue),
        };
        let columns = values.iter().zip(operator.schema().fields());
        let fields = columns.filter(|(value, _)| is_json_field(without_alias(value)));
        names.extend(fields.map(|(_, column)| column.name().clone()));
        Ok(TreeNodeRecursion::Continue)
    })?;

    let mut is_found = false;
    written.apply_with_subqueries(|operator| {
        let schema = merge_schema(&operator.inputs());
        let is_named = |value: &Expr| {
            matches!(value, Expr::Column(column) if names.contains(&column.name)) && is_text(value, &schema)
        };
        let is_field = |value: &Expr| is_json_field(value) || is_named(value);
        let orders_fields = |part: &Expr| match part {
            // Without a name in between, two fields are compared as numbers.
            Expr::BinaryExpr(BinaryExpr {
                left,
                op: Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq,
                right,
            }) => {
                let both: [&Expr; 2] = [left, right];
                both.into_iter().all(is_field) && both.into_iter().any(is_named)
            }
            Expr::ScalarFunction(_) => {
                ordered_values(part).into_iter().any(is_field) && is_text(part, &schema)
            }
            _ => ordered_values(part).into_iter().any(is_field),
        };
        if let LogicalPlan::Sort(sort) = operator {
            is_found |= sort.expr.iter().any(|key| is_field(&key.expr));
        }
        operator.apply_expressions(|expression| {
            is_found |= expression.exists(|part| Ok(orders_fields(part)))?;
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    Ok(is_found.then(|| ORDER_OF_TEXTS.to_owned()))
}

/// The values that a call sorts by, or of which it takes the least or the greatest.
fn ordered_values(part: &Expr) -> Vec<&Expr> {
    let (name, arguments, keys) = match part {
        Expr::ScalarFunction(call) => (call.name(), &call.args, None),
        Expr::AggregateFunction(call) => (call.func.name(), &call.params.args, Some(&call.params.order_by)),
        Expr::WindowFunction(call) => (call.fun.name(), &call.params.args, Some(&call.params.order_by)),
        _ => return Vec::new(),
    };
    let mut values: Vec<&Expr> = keys.into_iter().flatten().map(|key| &key.expr).collect();
    if ["min", "max", "least", "greatest"].contains(&name) {
        values.extend(arguments);
    }
    values
}

fn without_alias(value: &Expr) -> &Expr {
    if let Expr::Alias(alias) = value { alias.expr.as_ref() } else { value }
}

fn is_text(value: &Expr, schema: &DFSchema) -> bool {
    value.get_type(schema).is_ok_and(|found| found.is_string())
}

fn compares_months(part: &Expr) -> bool {
    match part {
        Expr::BinaryExpr(both) => {
            is_comparison(both.op) && (has_months(&both.left) || has_months(&both.right))
        }
        Expr::Between(range) => has_months(&range.low) || has_months(&range.high),
        _ => false,
    }
}

fn has_months(operand: &Expr) -> bool {
    match operand {
        Expr::Literal(ScalarValue::IntervalMonthDayNano(Some(length)), _) => length.months != 0,
        // In an analyzed plan, it is the argument of a correction.
        Expr::ScalarFunction(call) => matches!(call.args.as_slice(), [only] if has_months(only)),
        _ => false,
    }
}
