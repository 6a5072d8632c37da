//! Warns where arithmetic on a decimal is compared, rounded or stored after it has become a double, as in `round(sum(price * 0.5), 2)`.
//!
//! It takes what [`super::correct`] has left. A value that was followed is no double there.

use std::collections::{BTreeMap, HashMap};

use arrow::datatypes::DataType;
use datafusion::{
    common::{
        Column, DFSchema, ScalarValue,
        tree_node::{TreeNode, TreeNodeRecursion},
    },
    logical_expr::{
        Cast, Distinct, Expr, ExprSchemable, LogicalPlan, TableScan, TryCast,
        expr::{InSubquery, SetComparison},
        utils::{grouping_set_to_exprlist, merge_schema},
    },
};
use lineate_state::catalog::INEXACT_AVERAGE;
use lineate_types::{Notice, NoticeCode};

use super::{
    formula::Formula,
    reading::{is_arithmetic, is_exact, is_marked, rounding_of},
};
use crate::corrections::scalar::{
    alternatives, constants::Digits, decimals::digits_of, is_comparison, long_numbers::LongNumber,
};

/// The functions and aggregates that have exact results for decimals, and compute new numbers.
const COMPUTING: &str = "sum avg median power rounded_quotient rounded_product";
/// Those that return some of their arguments or items.
const PASSING: &str = "min max first_value last_value nth_value any_value lag lead array_agg abs nvl2 widen make_array \
                       array_element array_any_value array_min array_max array_append array_prepend array_concat array_compact \
                       array_distinct array_pop_back array_pop_front array_reverse array_slice flatten \
                       round floor ceil trunc";
/// Those that compute with the items of a list, and make floats of them first.
const ON_FLOAT_ITEMS: [&str; 3] = ["array_sum", "array_avg", "array_product"];

/// Finds the columns of a table that are averages of decimals, each with whether it is the double nearest to the exact average.
pub(crate) type AveragesOf = fn(&TableScan) -> BTreeMap<String, bool>;

/// Why a number is a double.
#[derive(Clone)]
enum Cause {
    /// A number that is written with a point.
    Written(String),
    /// The `avg` of a window or a pool.
    Average,
    /// A function of [`ON_FLOAT_ITEMS`] that was given decimals.
    ListFunction(&'static str),
}

impl Cause {
    /// The one to name. While a number has another cause, casting a written number cures nothing.
    fn of_both(first: Option<Self>, second: Option<Self>) -> Option<Self> {
        if matches!(second, Some(Self::Average | Self::ListFunction(_))) { second } else { first.or(second) }
    }
}

/// What a number is made of, if no float of a table, a function or a written cast is among that.
#[derive(Clone, Default)]
struct Origin {
    has_decimal: bool,
    /// One of its doubles.
    double: Option<Cause>,
    /// A double that is in its arithmetic, which therefore rounds.
    computed_with: Option<Cause>,
    /// The most places of the exact number that it stands for, unless it is computed.
    places: usize,
}

impl Origin {
    fn of_all(origins: impl IntoIterator<Item = Option<Self>>) -> Option<Self> {
        origins.into_iter().try_fold(Self::default(), |all, next| {
            let next = next?;
            Some(Self {
                has_decimal: all.has_decimal || next.has_decimal,
                double: Cause::of_both(all.double, next.double),
                computed_with: Cause::of_both(all.computed_with, next.computed_with),
                places: all.places.max(next.places),
            })
        })
    }

    fn of_type(number: &DataType) -> Option<Self> {
        let places = places_of(number);
        is_exact(number).then(|| Self { has_decimal: number.is_decimal(), places, ..Self::default() })
    }

    fn of_average(is_nearest: bool) -> Self {
        let nearest =
            Self { has_decimal: true, double: Some(Cause::Average), computed_with: None, places: usize::MAX };
        if is_nearest { nearest } else { nearest.computed() }
    }

    fn computed(self) -> Self {
        Self { computed_with: Cause::of_both(self.computed_with, self.double.clone()), ..self }
    }
}

/// The origins of the columns with doubles that an operator can name.
type Columns = HashMap<Column, Origin>;

/// Visits each part once.
#[derive(Default)]
struct Search {
    /// What the warning names.
    found: Option<Cause>,
    /// `None` for an expression, which reads no tables.
    averages_of: Option<AveragesOf>,
}

/// The warning for a plan whose types are chosen. If its result is stored, nothing can tell later what a float was made of.
pub(in crate::corrections) fn in_plan(
    plan: &LogicalPlan,
    is_stored: bool,
    averages_of: AveragesOf,
) -> Option<String> {
    let mut search = Search { found: None, averages_of: Some(averages_of) };
    let results = search.columns(plan, &Columns::new());
    if is_stored {
        results.into_iter().for_each(|result| search.decides(&[result]));
    }
    search.warning().map(|warning| warning.message.to_string())
}

/// The warning for an expression whose types are chosen.
pub(in crate::corrections) fn in_expression(expression: &Expr, schema: &DFSchema) -> Option<Notice> {
    let mut search = Search::default();
    search.origin(expression, schema, &Columns::new());
    search.warning()
}

impl Search {
    fn warning(self) -> Option<Notice> {
        let number = match self.found? {
            Cause::Written(number) => number,
            Cause::Average => return Some(Notice::new(NoticeCode::SqlPitfall, INEXACT_AVERAGE)),
            Cause::ListFunction(name) => {
                return Some(Notice::new(
                    NoticeCode::InexactArithmetic,
                    format!(
                        "arithmetic on a decimal and the other items of its list is done with floats in `{name}`, so this result can be wrong; use \
                     the `sum` of a window, a pool or a query, which is exact, or write `CAST({name}(...) AS DOUBLE)` if you want a float"
                    ),
                ));
            }
        };
        let digits = Digits::of_text(&number);
        let (precision, scale) = (digits.count(), digits.places);
        Some(Notice::new(
            NoticeCode::InexactArithmetic,
            format!(
                "arithmetic on a decimal and {number} has become a float before it is compared, rounded or stored, so the result can be \
             wrong; write `CAST({number} AS DECIMAL({precision}, {scale}))`, and likewise for its other numbers with a point, or cast the \
             decimal to `DOUBLE` if you want a float"
            ),
        ))
    }

    /// Notes that some values are compared with each other, or that one is rounded or stored.
    fn decides(&mut self, operands: &[Option<Origin>]) {
        let origin = Origin::of_all(operands.iter().cloned()).filter(|origin| origin.has_decimal);
        self.found = self.found.take().or_else(|| origin?.computed_with);
    }

    /// Notes that a value is rounded, to a number of places if that is known. Dropping some of its places but not all is arithmetic of
    /// its own: the double nearest to 9.995 becomes 9.99.
    fn rounds(&mut self, operands: &[Option<Origin>], places: Option<usize>) {
        let origin = Origin::of_all(operands.iter().cloned()).map(|origin| {
            let is_safe = places.is_some_and(|places| places == 0 || places >= origin.places);
            if is_safe { origin } else { origin.computed() }
        });
        self.decides(&[origin]);
    }

    /// The origin of each column of a plan. `outer` has the columns of the queries around it.
    fn columns(&mut self, plan: &LogicalPlan, outer: &Columns) -> Vec<Option<Origin>> {
        let (mut visible, mut of_inputs) = (outer.clone(), Vec::new());
        for input in plan.inputs() {
            let origins = self.columns(input, outer);
            let named = input.schema().columns().into_iter().zip(origins.clone());
            visible.extend(named.filter_map(|(column, origin)| Some((column, origin?))));
            of_inputs.push(origins);
        }
        let (schema, mut computed) = (merge_schema(&plan.inputs()), Vec::new());
        let mut compute = |expression: &Expr| computed.push(self.origin(expression, &schema, &visible));
        if let LogicalPlan::Aggregate(groups) = plan {
            let keys = grouping_set_to_exprlist(&groups.group_expr).unwrap_or_default();
            keys.into_iter().chain(&groups.aggr_expr).for_each(compute);
        } else {
            let _ = plan.apply_expressions(|expression| {
                compute(expression);
                Ok(TreeNodeRecursion::Continue)
            });
        }

        let count = plan.schema().fields().len();
        let in_all_rows = |rows: &[&[Option<Origin>]]| -> Vec<Option<Origin>> {
            (0..count).map(|at| Origin::of_all(rows.iter().map(|row| row.get(at)?.clone()))).collect()
        };
        let origins = match plan {
            LogicalPlan::TableScan(scan) => {
                let averages = self.averages_of.map(|averages_of| averages_of(scan)).unwrap_or_default();
                let fields = plan.schema().fields().iter();
                fields.map(|field| averages.get(field.name()).copied().map(Origin::of_average)).collect()
            }
            LogicalPlan::Projection(_) => computed,
            LogicalPlan::Window(_) => [of_inputs.concat(), computed].concat(),
            LogicalPlan::Aggregate(groups) => {
                // Sets of groups have a column with their id between the keys and the aggregates.
                let aggregates = computed.split_off(computed.len() - groups.aggr_expr.len());
                computed.resize(count - aggregates.len(), None);
                [computed, aggregates].concat()
            }
            LogicalPlan::Unnest(lists) => {
                let of_input = of_inputs.concat();
                lists.dependency_indices.iter().map(|at| of_input.get(*at)?.clone()).collect()
            }
            LogicalPlan::Distinct(Distinct::On(first)) => computed.split_off(first.on_expr.len()),
            LogicalPlan::Values(_) => in_all_rows(&computed.chunks(count.max(1)).collect::<Vec<_>>()),
            LogicalPlan::Union(_) | LogicalPlan::RecursiveQuery(_) | LogicalPlan::SubqueryAlias(_) => {
                in_all_rows(&of_inputs.iter().map(Vec::as_slice).collect::<Vec<_>>())
            }
            _ => plan.schema().columns().iter().map(|column| visible.get(column).cloned()).collect(),
        };
        let fields = plan.schema().fields().iter().enumerate();
        fields
            .map(|(at, field)| Origin::of_type(field.data_type()).or_else(|| origins.get(at)?.clone()))
            .collect()
    }

    fn origin(&mut self, value: &Expr, schema: &DFSchema, columns: &Columns) -> Option<Origin> {
        let mut operands = Vec::new();
        let _ = value.apply_children(|operand| {
            operands.push(self.origin(operand, schema, columns));
            Ok(TreeNodeRecursion::Continue)
        });
        let written = |number: String| {
            let places = Digits::of_text(&number).places;
            Some(Origin { double: Some(Cause::Written(number)), places, ..Origin::default() })
        };
        let of_call = |name: &str, arguments: usize| {
            let is_in = |list: &str| list.split_whitespace().any(|listed| listed == name);
            let origin = Origin::of_all(operands.iter().take(arguments).cloned())?;
            if is_in(COMPUTING) { Some(origin.computed()) } else { is_in(PASSING).then_some(origin) }
        };

        let of_double = match value {
            Expr::Literal(ScalarValue::Float64(Some(number)), _) if number.is_finite() => {
                written(digits_of(*number))
            }
            Expr::Column(column) | Expr::OuterReferenceColumn(_, column) => columns.get(column).cloned(),
            Expr::Alias(_) | Expr::Negative(_) => Origin::of_all(operands),
            Expr::Cast(Cast { field, .. }) | Expr::TryCast(TryCast { field, .. })
                if is_exact(field.data_type()) =>
            {
                self.rounds(&operands, Some(places_of(field.data_type())));
                None
            }
            Expr::Cast(cast) if !is_marked(cast) => Origin::of_all(operands),
            // Its operands have its type, which is slow to find in a long chain.
            Expr::BinaryExpr(both) if is_arithmetic(both.op) => {
                return Origin::of_all(operands).map(Origin::computed);
            }
            Expr::BinaryExpr(both) if !is_comparison(both.op) => return None,
            Expr::BinaryExpr(_) | Expr::Between(_) | Expr::InList(_) => {
                self.decides(&operands);
                return None;
            }
            Expr::InSubquery(InSubquery { subquery, .. })
            | Expr::SetComparison(SetComparison { subquery, .. }) => {
                operands.extend(self.columns(&subquery.subquery, columns));
                self.decides(&operands);
                return None;
            }
            Expr::Exists(test) => {
                self.columns(&test.subquery.subquery, columns);
                return None;
            }
            Expr::ScalarSubquery(query) => {
                self.columns(&query.subquery, columns).into_iter().next().flatten()
            }
            Expr::Case(case) => {
                // The tested value comes first, then `WHEN` and `THEN` in turn, and then `ELSE`.
                let branches = operands.split_off(usize::from(case.expr.is_some()));
                let (pairs, otherwise) = branches.as_chunks::<2>();
                operands.extend(pairs.iter().map(|[when, _]| when.clone()));
                self.decides(&operands);
                Origin::of_all(pairs.iter().map(|[_, then]| then).chain(otherwise).cloned())
            }
            Expr::AggregateFunction(call) => of_call(call.func.name(), call.params.args.len()),
            Expr::WindowFunction(call) => of_call(call.fun.name(), call.params.args.len()),
            Expr::ScalarFunction(call) if let Some(name) = list_function(value) => {
                let has_decimals = call.args.iter().any(|list| is_list_of_decimals(list, schema));
                let of_decimals = Origin {
                    has_decimal: true,
                    double: Some(Cause::ListFunction(name)),
                    ..Origin::default()
                };
                if has_decimals { Some(of_decimals) } else { Origin::of_all(operands) }.map(Origin::computed)
            }
            Expr::ScalarFunction(call) => {
                let mut kept_places = None;
                if call.name() == "nullif" {
                    self.decides(&operands);
                } else if rounding_of(call.name()).is_some() {
                    kept_places = call.args.get(1).map_or(Some(0), written_count);
                    self.rounds(&operands, kept_places);
                }
                match (LongNumber::of(value), Formula::of_call(value)) {
                    (Some(number), _) => written(number.text().to_owned()),
                    // It is the nearest double, so only further arithmetic rounds.
                    (_, Some((formula, _))) => Some(Origin {
                        has_decimal: operands.iter().flatten().any(|input| input.has_decimal),
                        double: formula.written_number().map(Cause::Written),
                        computed_with: None,
                        places: formula.rounded_places().unwrap_or(usize::MAX),
                    }),
                    // Its other arguments are texts that choose the order.
                    _ if call.name() == "array_sort" => operands.into_iter().next().flatten(),
                    _ if alternatives(value).is_empty() => {
                        of_call(call.name(), call.args.len()).map(|origin| Origin {
                            places: origin.places.min(kept_places.unwrap_or(usize::MAX)),
                            ..origin
                        })
                    }
                    _ => Origin::of_all(operands),
                }
            }
            _ => None,
        };
        Origin::of_type(&value.get_type(schema).ok()?).or(of_double)
    }
}

/// The name of the function of [`ON_FLOAT_ITEMS`] that an expression calls.
pub(in crate::corrections) fn list_function(value: &Expr) -> Option<&'static str> {
    let Expr::ScalarFunction(call) = value else { return None };
    ON_FLOAT_ITEMS.into_iter().find(|name| *name == call.name())
}

/// Whether an argument is a list of decimals, before it is cast to the type that its function takes.
fn is_list_of_decimals(argument: &Expr, schema: &DFSchema) -> bool {
    let has_decimals = match argument.get_type(schema) {
        Ok(DataType::List(item) | DataType::LargeList(item) | DataType::FixedSizeList(item, _)) => {
            item.data_type().is_decimal()
        }
        _ => false,
    };
    has_decimals || matches!(argument, Expr::Cast(cast) if is_list_of_decimals(&cast.expr, schema))
}

/// The places of a decimal type, or 0.
fn places_of(number: &DataType) -> usize {
    match number {
        DataType::Decimal128(_, scale) | DataType::Decimal256(_, scale) => {
            usize::try_from(*scale).unwrap_or(0)
        }
        _ => 0,
    }
}

/// The value of an argument that is a written count, also if it has been cast to the type that its function takes.
fn written_count(argument: &Expr) -> Option<usize> {
    match argument {
        Expr::Literal(ScalarValue::Int64(Some(count)), _) => usize::try_from(*count).ok(),
        Expr::Literal(ScalarValue::Int32(Some(count)), _) => usize::try_from(*count).ok(),
        Expr::Cast(cast) => written_count(&cast.expr),
        _ => None,
    }
}
