//! What a planned statement may do: it only reads, and none of its expressions and types becomes huge.
//!
//! The optimizer moves conditions below other operators, and replaces columns by what computes them. So the condition of
//! `SELECT * FROM (SELECT x + x AS x FROM (SELECT x + x AS x FROM …)) WHERE x > 1` doubles with each level. Sizes are computed here
//! without writing the expressions out. Some operators, such as `BETWEEN`, are replaced by several copies of their operands. These count too.
//!
//! The optimizer also computes constants, so sizes include how long these can become.
//!
//! A query that passes and still is too large only ends its executor. These checks tell its author at once, and why.

use std::collections::HashMap;

use datafusion::{
    common::{
        ScalarValue, TableReference,
        tree_node::{TreeNode, TreeNodeRecursion},
    },
    error::Result as EngineResult,
    logical_expr::{
        BinaryExpr, Case, Expr, LogicalPlan,
        Operator::{RegexIMatch, RegexMatch, RegexNotIMatch, RegexNotMatch},
        expr::InList,
    },
    prelude::SQLOptions,
};
use lineate_types::limits;

use crate::{
    BATCH_ROWS, Error, Result,
    error::passed_on,
    expression::makes_long_texts,
    statement::{INFORMATION_SCHEMA, no_settings},
    type_limits::check_columns,
    value_sizes,
};

/// The size of an operator, a function or a column. A short constant has the size 1, so that lists can be long.
const TERM: u64 = 16;
/// The largest expression.
const MOST: u64 = 1024 * 1024;
/// So many bytes of a constant add 1 to its size. So the largest expression becomes a constant of about 256 MiB.
const UNIT_BYTES: usize = 256;
/// What a parameter or a function adds that can be a long text.
const LONG_TEXT: u64 = (limits::SQL_TEXT_BYTES / UNIT_BYTES) as u64;
/// What expressions have beyond this size is added up for the whole statement, and can be twice [`MOST`].
const SMALL: u64 = 512;
/// Bytes of all constant texts of an on-demand feature.
const CONSTANT_BYTES: usize = limits::SQL_MEMORY_BYTES / BATCH_ROWS;

/// How deeply subqueries in expressions can be nested. Optimizing them takes twice as long with each level.
const NESTED_SUBQUERIES: usize = 12;

/// The functions whose comparison with a constant becomes two comparisons of their argument.
const WITH_RANGE: [&str; 3] = ["date_part", "date_trunc", "floor"];
/// The most alternatives of a regular expression that become comparisons.
const ALTERNATIVES: u64 = 4;
/// The most items of a list after `IN` that become comparisons.
const COMPARED_ITEMS: usize = 3;
/// Only one in [`SHORT_CONDITION_SHARE`] copies of a condition of `CASE` counts if it has at most this size. Few long `CASE`s are replaced,
/// and they cannot multiply without larger conditions.
const SHORT_CONDITION: u64 = 4 * SMALL;
const SHORT_CONDITION_SHARE: u64 = 8;

/// The sizes of the expressions that compute columns, by the names of the columns. If several have a name, the largest one counts.
type Sizes = HashMap<String, u64>;

/// Checks a statement before it is optimized.
///
/// # Errors
/// It does more than reading, or is too large.
pub(crate) fn check(plan: &LogicalPlan) -> Result<()> {
    let only_reads =
        SQLOptions::new().with_allow_ddl(false).with_allow_dml(false).with_allow_statements(false);
    only_reads.verify_plan(plan)?;
    check_subqueries(plan, NESTED_SUBQUERIES)?;
    columns(plan, &Sizes::new(), &mut 0)?;
    Ok(())
}

/// Checks that an expression over stored columns does not become too large when it is simplified.
///
/// # Errors
/// It could.
pub(crate) fn check_size(expression: &Expr) -> Result<()> {
    size(expression, &Sizes::new(), &mut 0)?;
    Ok(())
}

/// Checks that a plan has at most so many levels of subqueries in expressions.
fn check_subqueries(plan: &LogicalPlan, levels: usize) -> EngineResult<TreeNodeRecursion> {
    plan.apply(|operator| {
        operator.apply_subqueries(|subquery| {
            let Some(left) = levels.checked_sub(1) else {
                let why =
                    format!("subqueries in expressions are nested more than {NESTED_SUBQUERIES} levels deep");
                return Err(passed_on(Error::Invalid(why)));
            };
            check_subqueries(subquery, left)
        })
    })
}

/// Checks the constants of an expression that was optimized. Each is copied to every row that is computed at the same time, except
/// those in lists: these are only compared with each row.
///
/// # Errors
/// They are long texts.
pub(crate) fn check_constants(expression: &Expr) -> EngineResult<()> {
    let (mut all, mut listed) = (0, 0);
    expression.apply(|part| {
        if let Expr::InList(InList { list, .. }) = part {
            listed += list.iter().map(constant_bytes).sum::<usize>();
        }
        let bytes = constant_bytes(part);
        within("a constant becomes a text", bytes, limits::SQL_TEXT_BYTES)?;
        all += bytes;
        Ok(TreeNodeRecursion::Continue)
    })?;
    within("all constants together are texts", all - listed, CONSTANT_BYTES)
}

fn within(what: &str, bytes: usize, most: usize) -> EngineResult<()> {
    if bytes <= most {
        return Ok(());
    }
    Err(passed_on(Error::Invalid(format!("{what} of {bytes} bytes, but at most {most} are allowed"))))
}

fn constant_bytes(expression: &Expr) -> usize {
    if let Expr::Literal(value, _) = expression { text_bytes(value) } else { 0 }
}

fn text_bytes(value: &ScalarValue) -> usize {
    match value {
        ScalarValue::Utf8(Some(text))
        | ScalarValue::LargeUtf8(Some(text))
        | ScalarValue::Utf8View(Some(text)) => text.len(),
        ScalarValue::Binary(Some(bytes))
        | ScalarValue::LargeBinary(Some(bytes))
        | ScalarValue::BinaryView(Some(bytes)) => bytes.len(),
        _ => 0,
    }
}

/// The sizes of the columns of a plan. `outer` has the columns of the query around it, if it is a subquery. `total` adds up the
/// large expressions of the statement.
fn columns(plan: &LogicalPlan, outer: &Sizes, total: &mut u64) -> EngineResult<Vec<u64>> {
    match plan {
        LogicalPlan::TableScan(scan) => check_table(&scan.table_name)?,
        // This is the engine's own operator, which the corrections do not know. It is only planned after `|>`.
        LogicalPlan::AsOfJoin(_) => {
            return Err(passed_on(Error::Invalid(
                "write `ASOF JOIN` after `FROM`, not after `|>`".to_owned(),
            )));
        }
        _ => {}
    }
    check_columns(plan.schema().fields()).map_err(passed_on)?;
    let (mut visible, mut below) = (outer.clone(), Vec::new());
    for input in plan.inputs() {
        let sizes = columns(input, outer, total)?;
        for (field, size) in input.schema().fields().iter().zip(&sizes) {
            let known = visible.entry(field.name().clone()).or_default();
            *known = (*known).max(*size);
        }
        below.extend(sizes);
    }
    plan.apply_subqueries(|subquery| {
        columns(subquery, &visible, total)?;
        Ok(TreeNodeRecursion::Continue)
    })?;
    let mut computed = Vec::new();
    plan.apply_expressions(|expression| {
        computed.push(size(expression, &visible, total)?);
        Ok(TreeNodeRecursion::Continue)
    })?;
    let shown = plan.schema().fields().len();
    let largest = |sizes: &[u64]| vec![sizes.iter().copied().max().unwrap_or(TERM); shown];
    Ok(match plan {
        LogicalPlan::Projection(_) => computed,
        // Conditions move below groups, but not below what is computed for each group.
        LogicalPlan::Aggregate(aggregate) => {
            computed.truncate(aggregate.group_expr.len());
            largest(&computed)
        }
        _ if below.len() == shown => below,
        _ => largest(&below),
    })
}

/// The size of an expression with its columns written out.
fn size(expression: &Expr, visible: &Sizes, total: &mut u64) -> EngineResult<u64> {
    let size = written_out(expression, visible)?;
    *total = total.saturating_add(size.saturating_sub(SMALL));
    if size <= MOST && *total <= 2 * MOST {
        return Ok(size);
    }
    let why = "an expression becomes too large, because it repeats columns that are expressions or long texts, or nests operators such as `BETWEEN`, `CASE` and `coalesce` too deeply";
    Err(passed_on(Error::Invalid(why.to_owned())))
}

/// The size of an expression with its columns written out, and with the copies that the optimizer can make of its operands.
fn written_out(expression: &Expr, visible: &Sizes) -> EngineResult<u64> {
    let mut size = match expression {
        Expr::Column(column) | Expr::OuterReferenceColumn(_, column) => {
            visible.get(&column.name).copied().unwrap_or(TERM)
        }
        Expr::Literal(value, _) => 1 + (value_sizes::constant_bytes(value) / UNIT_BYTES) as u64,
        Expr::Placeholder(_) => TERM + LONG_TEXT,
        Expr::ScalarFunction(call) if makes_long_texts(call.func.name()) => TERM + LONG_TEXT,
        _ => TERM,
    };
    let mut position = 0;
    expression.apply_children(|operand| {
        let once = written_out(operand, visible)?;
        size = size.saturating_add(once.saturating_mul(copies(expression, position, once)));
        position += 1;
        Ok(if size <= MOST { TreeNodeRecursion::Continue } else { TreeNodeRecursion::Stop })
    })?;
    Ok(size)
}

/// How many copies the optimizer can make of the operand at a position, which has a size.
fn copies(expression: &Expr, position: usize, size: u64) -> u64 {
    match (expression, position) {
        (Expr::Between(_), 0) => 2,
        // It is compared in two subqueries, and each comparison is a condition of `CASE`.
        (Expr::SetComparison(_), 0) => 6,
        (Expr::InList(InList { list, .. }), 0) => list.len().clamp(1, COMPARED_ITEMS) as u64,
        (
            Expr::BinaryExpr(BinaryExpr {
                op: RegexMatch | RegexIMatch | RegexNotMatch | RegexNotIMatch,
                ..
            }),
            0,
        ) => ALTERNATIVES,
        (Expr::ScalarFunction(call), _) => match call.func.name() {
            // They become a `CASE`.
            "coalesce" | "nvl" if position + 1 < call.args.len() => {
                1 + condition_copies(call.args.len() - 1 - position, false, size)
            }
            "nvl2" if position == 0 => 2,
            "array_has" if position == 1 => COMPARED_ITEMS as u64,
            "regexp_like" if position == 0 => ALTERNATIVES,
            name if WITH_RANGE.contains(&name) => 2,
            _ => 1,
        },
        // Its operands are a condition and a result in turn.
        (Expr::Case(Case { expr: None, when_then_expr: branches, .. }), _) if position.is_multiple_of(2) => {
            // Only the first results are examined, because this is asked for each condition.
            let has_constants = branches.iter().take(3).all(|(_, result)| !result.any_column_refs());
            let following = branches.len().saturating_sub(position / 2);
            match branches.first().map(|(_, result)| result.as_ref()) {
                Some(Expr::Literal(ScalarValue::Boolean(_), _)) if has_constants => following as u64 + 1,
                _ => condition_copies(following, has_constants, size),
            }
        }
        _ => 1,
    }
}

/// The copies of a condition of `CASE` that has a size, and is the first of so many. If the results are true or false, each branch
/// repeats the conditions before it. That is done for two branches, or for any number if the results are constants.
fn condition_copies(branches: usize, has_constants: bool, size: u64) -> u64 {
    let all = branches as u64 + 1;
    let of_two = all.min(3);
    match has_constants {
        true if size > SHORT_CONDITION => all,
        true => of_two.max(all / SHORT_CONDITION_SHARE),
        false => of_two,
    }
}

/// Refuses the settings of the query engine. They show paths of the server.
fn check_table(table: &TableReference) -> EngineResult<()> {
    // The query engine finds its tables by their names in any case.
    if table.schema() == Some(INFORMATION_SCHEMA) && table.table().eq_ignore_ascii_case("df_settings") {
        return Err(passed_on(no_settings()));
    }
    Ok(())
}
