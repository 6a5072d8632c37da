//! Writes added functions and operators in terms of others.

use std::{mem, ops::ControlFlow};

use datafusion::sql::sqlparser::{
    ast::{
        AccessExpr, BinaryOperator, CastKind, DataType, Expr, Function, FunctionArg, FunctionArgExpr,
        FunctionArguments, LambdaFunction, OrderBySort, TypedString, Value, ValueWithSpan, Visit, VisitMut,
    },
    dialect::GenericDialect,
    parser::Parser,
};

use super::{find, syntax::takes_lambda, times::MULTIPLY_INTERVAL};
use crate::{Error, Result, corrections::is_far, walk::visit_expressions_mut};

/// What a function or an operator stands for.
struct Template {
    names: &'static [&'static str],
    /// How it is written, with one word for each operand.
    operands: &'static [&'static str],
    /// `$1`, `$2` and so on are the operands.
    sql: &'static str,
    kind: Kind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Scalar,
    /// It takes `FILTER`, `DISTINCT` and `OVER`.
    Aggregate,
    /// It only takes `FILTER`. Its SQL repeats operands, and has a `FILTER` of its own.
    OfGroups,
}

const ZONE: &str = "AT TIME ZONE";
const TIMES_INTERVAL: &str = "* INTERVAL";
const TO_JSON: &str = "CAST(… AS JSON)";
/// The aggregates in the SQL of templates. They get the clauses of the call.
const AGGREGATES: [&str; 5] = ["array_agg", "count", "first_value", "sum", "var_samp"];

const TEMPLATES: &[Template] = &[
    scalar(&["->"], &["json", "key"], "json_field($1, $2)"),
    scalar(&["->>"], &["json", "key"], "json_field_string($1, $2)"),
    scalar(&[TO_JSON], &["text"], "json_extract($1, '$')"),
    scalar(&["json_array_length"], &["json"], "json_items($1)"),
    scalar(&["json_array_length"], &["json", "path"], "json_items(json_extract($1, $2))"),
    scalar(&[ZONE], &["time", "zone"], "timezone($2, $1)"),
    scalar(&[TIMES_INTERVAL], &["interval", "factor"], "multiply_interval($1, $2)"),
    scalar(&["datediff"], &["'day'", "start", "end"], "date_diff($1, $2, $3)"),
    scalar(&["year"], &["time"], "date_part('year', $1)"),
    scalar(&["quarter"], &["time"], "date_part('quarter', $1)"),
    scalar(&["month"], &["time"], "date_part('month', $1)"),
    scalar(&["week"], &["time"], "date_part('week', $1)"),
    scalar(&["day"], &["time"], "date_part('day', $1)"),
    scalar(&["dayofweek"], &["time"], "date_part('dow', $1)"),
    scalar(&["dayofyear"], &["time"], "date_part('doy', $1)"),
    scalar(&["hour"], &["time"], "date_part('hour', $1)"),
    scalar(&["minute"], &["time"], "date_part('minute', $1)"),
    scalar(&["second"], &["time"], "date_part('second', $1)"),
    scalar(&["if"], &["condition", "a", "b"], "CASE WHEN $1 THEN $2 ELSE $3 END"),
    scalar(&["mod"], &["a", "b"], "$1 % $2"),
    scalar(&["md5_number_lower"], &["text"], "lower_half(md5($1))"),
    // `regexp_match` has no whole match, and leaves out the groups that take no part in it.
    scalar(
        &["regexp_extract"],
        &["text", "pattern"],
        "regexp_replace($1, '^(?s:.*?)(' || $2 || ')(?s:.*)|^(?s:.*)', '${1}')",
    ),
    scalar(
        &["regexp_extract"],
        &["text", "pattern", "group"],
        "regexp_replace($1, '^(?s:.*?)(' || $2 || ')(?s:.*)|^(?s:.*)', '${' || (CAST($3 AS TINYINT UNSIGNED) + 1) || '}')",
    ),
    Template { names: &["variance"], operands: &["value"], sql: "var_samp($1)", kind: Kind::Aggregate },
    Template {
        names: &["count_if"],
        operands: &["condition"],
        sql: "sum(CASE $1 WHEN true THEN 1 WHEN false THEN 0 END)",
        kind: Kind::Aggregate,
    },
    // The value decides between equal keys. It is in a list, because the engine fails if it sorts by one expression twice.
    Template {
        names: &["max_by", "arg_max"],
        operands: &["value", "key"],
        sql: "first_value($1 ORDER BY ($2) DESC, [$1]) FILTER (WHERE $1 IS NOT NULL AND $2 IS NOT NULL)",
        kind: Kind::OfGroups,
    },
    Template {
        names: &["min_by", "arg_min"],
        operands: &["value", "key"],
        sql: "first_value($1 ORDER BY ($2), [$1]) FILTER (WHERE $1 IS NOT NULL AND $2 IS NOT NULL)",
        kind: Kind::OfGroups,
    },
    Template {
        names: &["mode"],
        operands: &["value"],
        sql: "longest_run(array_sort(array_agg($1) FILTER (WHERE $1 IS NOT NULL)))",
        kind: Kind::OfGroups,
    },
    // As doubles, 0.07 times 100 is a little more than 7. The last factor takes back such errors of rounding.
    Template {
        names: &["percentile_disc", "quantile_disc"],
        operands: &["value", FRACTION],
        sql: "array_element(array_sort(array_agg($1) FILTER (WHERE $1 IS NOT NULL)), greatest(CAST(ceil(CAST($2 AS DOUBLE) * count($1) * CAST(0.999999999999999 AS DOUBLE)) AS BIGINT), 1))",
        kind: Kind::OfGroups,
    },
];
/// The operand that must be a constant from 0 to 1.
const FRACTION: &str = "0.5";
/// What [`guard_epochs`] puts around a value.
const WITHOUT_YEARS: Template = scalar(&[], &["value"], "without_years($1)");

/// The name of the function that a part calls, or of its operator if that is an added one.
pub(super) fn name_of(part: &Expr) -> Option<String> {
    let operator = match part {
        Expr::Function(Function { name, args: FunctionArguments::List(_), .. }) => {
            let [name] = name.0.as_slice() else { return None };
            return Some(name.as_ident()?.value.to_lowercase());
        }
        Expr::BinaryOp { op: BinaryOperator::Arrow, .. } => "->",
        Expr::BinaryOp { op: BinaryOperator::LongArrow, .. } => "->>",
        Expr::BinaryOp { left, op: BinaryOperator::Multiply, right }
            if is_interval(left) || is_interval(right) =>
        {
            TIMES_INTERVAL
        }
        Expr::AtTimeZone { time_zone, .. } if !is_quoted(time_zone) => ZONE,
        Expr::Cast {
            kind: CastKind::Cast | CastKind::DoubleColon,
            data_type: DataType::JSON | DataType::JSONB,
            ..
        } => TO_JSON,
        _ => return None,
    };
    Some(operator.to_owned())
}

pub(super) fn has_template(name: &str) -> bool {
    templates_of(name).next().is_some()
}

/// Makes `epoch` fail for an interval with years, if a tree has an added form that makes intervals. They can come through columns and lists.
/// Its other forms have been replaced before. Only the fourth revision needs this.
///
/// # Errors
/// As [`replace`].
pub(super) fn guard_epochs(tree: &mut (impl Visit + VisitMut)) -> Result<()> {
    let makes_intervals =
        |part: &Expr| name_of(part).filter(|name| name == "age" || name == MULTIPLY_INTERVAL);
    if find(&*tree, makes_intervals).is_none() {
        return Ok(());
    }
    let guard = |part: &mut Expr| {
        // Constants are no added forms, and keep their values.
        if let Some(value) = epoch_operand(part)
            && !matches!(*value, Expr::Interval(_) | Expr::Value(_))
        {
            match WITHOUT_YEARS.filled(&mut [mem::replace(value, Expr::value(Value::Null))], None) {
                Ok(guarded) => *value = guarded,
                Err(error) => return ControlFlow::Break(error),
            }
        }
        ControlFlow::Continue(())
    };
    visit_expressions_mut(tree, guard).break_value().map_or(Ok(()), Err)
}

/// Replaces a part if it is an added form. Its operands have been replaced before.
///
/// # Errors
/// It is misused.
pub(super) fn replace(part: &mut Expr) -> Result<()> {
    count_far_time_in_microseconds(part);
    if let Expr::Lambda(lambda) = part {
        call_for_lists(&mut lambda.body);
        return check_fields(lambda);
    }
    let Some(name) = name_of(part) else { return Ok(()) };
    if takes_lambda(&name) {
        return match part {
            Expr::Function(call) if ends_with_lambda(call) => Ok(()),
            _ => Err(Error::Invalid(format!("write `{name}(list, x -> …)`"))),
        };
    }
    if !has_template(&name) {
        return Ok(());
    }
    let (mut operands, call) = match mem::replace(part, Expr::value(Value::Null)) {
        Expr::Function(mut call) => {
            (take_arguments(&name, &mut call).ok_or_else(|| misused(&name))?, Some(call))
        }
        operator => (operands_of(operator)?, None),
    };
    let template = templates_of(&name).find(|template| template.operands.len() == operands.len());
    let template = template.ok_or_else(|| misused(&name))?;
    if let Some(call) = &call {
        template.check(&name, call, &operands)?;
    }
    *part = template.filled(&mut operands, call.as_ref())?;
    Ok(())
}

impl Template {
    fn check(&self, name: &str, call: &Function, operands: &[Expr]) -> Result<()> {
        let refused = |why: &str| Err(Error::Invalid(format!("`{name}` {why}")));
        let is_distinct =
            matches!(&call.args, FunctionArguments::List(list) if list.duplicate_treatment.is_some());
        let is_plain = !is_distinct && call.over.is_none();
        let has_filter =
            |part: &Expr| matches!(part, Expr::Function(Function { filter: Some(_), .. })).then_some(());
        let mut copied = operands.iter().chain(call.filter.as_deref());
        let mut named = self.operands.iter().zip(operands);
        match self.kind {
            Kind::Scalar if !is_plain || call.filter.is_some() => Err(misused(name)),
            Kind::Scalar | Kind::Aggregate => Ok(()),
            Kind::OfGroups if !is_plain => refused(
                "takes neither `OVER` nor `DISTINCT`; compute it with `GROUP BY`, and join the result",
            ),
            // Otherwise the copies would multiply with each level.
            Kind::OfGroups if copied.any(|operand| find(operand, has_filter).is_some()) => {
                refused("cannot contain this aggregate; select that in a `WITH` query first")
            }
            Kind::OfGroups if named.any(|(word, operand)| *word == FRACTION && !is_fraction(operand)) => {
                refused("takes a constant from 0 to 1, such as 0.95")
            }
            Kind::OfGroups => Ok(()),
        }
    }

    /// Its SQL with the operands, and with the clauses of a call.
    fn filled(&self, operands: &mut [Expr], call: Option<&Function>) -> Result<Expr> {
        let parsed =
            Parser::new(&GenericDialect).try_with_sql(self.sql).and_then(|mut parser| parser.parse_expr());
        let mut filled =
            parsed.map_err(|cause| Error::internal(format!("`{}` is not SQL: {cause}", self.sql)))?;
        // A part is visited after its operands, so the parameters of the statement itself are never seen here.
        let _: ControlFlow<()> = visit_expressions_mut(&mut filled, |part: &mut Expr| {
            if let Some(operand) = position_of(part).and_then(|position| operands.get_mut(position)) {
                *part = match self.kind {
                    Kind::OfGroups => operand.clone(),
                    Kind::Scalar | Kind::Aggregate => mem::replace(operand, Expr::value(Value::Null)),
                };
            } else if let (Expr::Function(inner), Some(call)) = (part, call)
                && AGGREGATES.contains(&inner.name.to_string().as_str())
            {
                add_clauses(inner, call);
            }
            ControlFlow::Continue(())
        });
        Ok(filled)
    }
}

const fn scalar(
    names: &'static [&'static str],
    operands: &'static [&'static str],
    sql: &'static str,
) -> Template {
    Template { names, operands, sql, kind: Kind::Scalar }
}

fn templates_of(name: &str) -> impl Iterator<Item = &'static Template> {
    TEMPLATES.iter().filter(move |template| template.names.contains(&name))
}

fn misused(name: &str) -> Error {
    let forms: Vec<String> =
        templates_of(name).map(|template| format!("`{name}({})`", template.operands.join(", "))).collect();
    Error::Invalid(format!("write {}", forms.join(" or ")))
}

/// Removes the arguments from a call. What `WITHIN GROUP` sorts is the first one. `None` if it has a clause that no template takes.
fn take_arguments(name: &str, call: &mut Function) -> Option<Vec<Expr>> {
    let FunctionArguments::List(list) = &mut call.args else { return None };
    if !list.clauses.is_empty() || call.null_treatment.is_some() || call.parameters != FunctionArguments::None
    {
        return None;
    }
    let sorted = match call.within_group.as_slice() {
        [] => None,
        [key]
            if ["mode", "percentile_disc"].contains(&name) && key.options.sort != Some(OrderBySort::Desc) =>
        {
            Some(key.expr.clone())
        }
        _ => return None,
    };
    let arguments = mem::take(&mut list.args).into_iter().map(|argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => Some(value),
        _ => None,
    });
    sorted.into_iter().map(Some).chain(arguments).collect()
}

/// The operands of an operator that [`name_of`] knows, in the order of its template.
fn operands_of(operator: Expr) -> Result<Vec<Expr>> {
    Ok(match operator {
        Expr::BinaryOp { left, op: BinaryOperator::Multiply, right } if !is_interval(&left) => {
            vec![*right, *left]
        }
        // As in PostgreSQL, the arrow would take the joined texts for its JSON.
        Expr::BinaryOp { left, .. }
            if matches!(*left, Expr::BinaryOp { op: BinaryOperator::StringConcat, .. }) =>
        {
            return Err(Error::Invalid("after `||`, write parentheses: `a || (doc ->> 'b')`".to_owned()));
        }
        Expr::BinaryOp { left, right, .. } => vec![*left, *right],
        Expr::AtTimeZone { timestamp, time_zone } => vec![*timestamp, *time_zone],
        Expr::Cast { expr, .. } => vec![*expr],
        _ => Vec::new(),
    })
}

fn add_clauses(aggregate: &mut Function, call: &Function) {
    aggregate.over.clone_from(&call.over);
    aggregate.filter = match (call.filter.clone(), aggregate.filter.take()) {
        (Some(left), Some(right)) => Some(Box::new(Expr::BinaryOp { left, op: BinaryOperator::And, right })),
        (written, own) => written.or(own),
    };
    if let (FunctionArguments::List(own), FunctionArguments::List(written)) =
        (&mut aggregate.args, &call.args)
    {
        own.duplicate_treatment = written.duplicate_treatment;
    }
}

/// Makes a constant such as `TIMESTAMP '9999-12-31'` a `TIMESTAMP(6)`. Without its digits, it would have nanoseconds.
fn count_far_time_in_microseconds(part: &mut Expr) {
    if lacks_digits(part)
        && let Expr::Cast { data_type, .. } | Expr::TypedString(TypedString { data_type, .. }) = part
        && let DataType::Timestamp(digits, _) = data_type
    {
        *digits = Some(6);
    }
}

/// Whether a part makes a time with nanoseconds of a far constant.
fn lacks_digits(part: &Expr) -> bool {
    let (Expr::Cast { data_type, .. } | Expr::TypedString(TypedString { data_type, .. })) = part else {
        return false;
    };
    matches!(data_type, DataType::Timestamp(None, _)) && is_far_constant(part)
}

/// Whether a value is a text with a date that nanoseconds cannot hold, or a cast of one.
fn is_far_constant(part: &Expr) -> bool {
    match part {
        Expr::Value(value) | Expr::TypedString(TypedString { value, .. }) => {
            value.clone().into_string().is_some_and(|text| is_far(&text))
        }
        Expr::Nested(inner)
        | Expr::Cast { kind: CastKind::Cast | CastKind::DoubleColon, expr: inner, .. } => {
            is_far_constant(inner)
        }
        _ => false,
    }
}

/// The value of which a part extracts the `epoch`.
fn epoch_operand(part: &mut Expr) -> Option<&mut Expr> {
    let is_date_part = name_of(part).is_some_and(|name| name == "date_part" || name == "datepart");
    let (unit, value) = match part {
        Expr::Extract { field, expr, .. } => (field.to_string(), &mut **expr),
        Expr::Function(Function { args: FunctionArguments::List(list), .. }) if is_date_part => {
            let [unit, FunctionArg::Unnamed(FunctionArgExpr::Expr(value))] = list.args.as_mut_slice() else {
                return None;
            };
            (unit.to_string(), value)
        }
        _ => return None,
    };
    unit.to_lowercase().contains("epoch").then_some(value)
}

/// Refuses `x.field` for the parameter of a lambda. The engine would read a column of a table `x` instead.
fn check_fields(lambda: &LambdaFunction) -> Result<()> {
    let parameter_before_dot = |part: &Expr| {
        let first = match part {
            Expr::CompoundIdentifier(names) => names.first()?,
            Expr::CompoundFieldAccess { root, access_chain } => match (&**root, access_chain.first()) {
                (Expr::Identifier(name), Some(AccessExpr::Dot(_))) => name,
                _ => return None,
            },
            _ => return None,
        };
        let is_parameter = lambda.params.iter().any(|it| it.name.value.eq_ignore_ascii_case(&first.value));
        is_parameter.then(|| first.to_string())
    };
    find(&*lambda.body, parameter_before_dot).map_or(Ok(()), |name| {
        Err(Error::Invalid(format!(
            "for a field of the parameter of a lambda, write `{name}['field']`; if `{name}` is a table, rename the parameter"
        )))
    })
}

/// Whether a value is written as an interval, or as a multiple of one.
fn is_interval(value: &Expr) -> bool {
    match value {
        Expr::Interval(_) | Expr::Cast { data_type: DataType::Interval { .. }, .. } => true,
        Expr::Nested(inner) | Expr::UnaryOp { expr: inner, .. } => is_interval(inner),
        Expr::Function(call) => call.name.to_string() == MULTIPLY_INTERVAL,
        _ => false,
    }
}

fn is_quoted(value: &Expr) -> bool {
    matches!(value, Expr::Value(ValueWithSpan { value: Value::SingleQuotedString(_), .. }))
}

fn is_fraction(value: &Expr) -> bool {
    let Expr::Value(ValueWithSpan { value: Value::Number(digits, _), .. }) = value else { return false };
    digits.parse::<f64>().is_ok_and(|number| (0.0..=1.0).contains(&number))
}

/// Writes `[a, b]` as `make_array(a, b)`. Between brackets, DataFusion takes the parameter of a lambda for a column.
fn call_for_lists(body: &mut Expr) {
    let _ = visit_expressions_mut(body, |part| {
        if let Expr::Array(list) = part
            && !list.elem.is_empty()
        {
            let parser = Parser::new(&GenericDialect {}).try_with_sql("make_array()");
            let mut call =
                parser.and_then(|mut parser| parser.parse_expr()).expect("invariant: this is a call");
            if let Expr::Function(Function { args: FunctionArguments::List(arguments), .. }) = &mut call {
                let items = mem::take(&mut list.elem).into_iter();
                arguments.args =
                    items.map(|item| FunctionArg::Unnamed(FunctionArgExpr::Expr(item))).collect();
                *part = call;
            }
        }
        ControlFlow::<()>::Continue(())
    });
}

fn ends_with_lambda(call: &Function) -> bool {
    let FunctionArguments::List(list) = &call.args else { return false };
    matches!(list.args.as_slice(), [_, FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Lambda(_)))])
}

/// The position of the operand for which a part of a template stands.
fn position_of(part: &Expr) -> Option<usize> {
    let Expr::Value(ValueWithSpan { value: Value::Placeholder(name), .. }) = part else { return None };
    name.strip_prefix('$')?.parse::<usize>().ok()?.checked_sub(1)
}
