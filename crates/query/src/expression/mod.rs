//! Compiles the expressions of on-demand features. Lookups and training sets evaluate them on their own threads, without a runtime.
//!
//! They are SQL and not a language of their own, because people know SQL and can try an expression in a query.
//!
//! Invariant: the value of an expression depends on nothing but its inputs. So a training set has the values that a lookup had.

mod few_steps;
mod lambdas;
mod long_texts;

use std::sync::{Arc, OnceLock};

use arrow::{
    array::{ArrayRef, RecordBatch},
    datatypes::{DataType as ArrowType, SchemaRef, TimeUnit},
};
use datafusion::{
    common::{
        DFSchema,
        tree_node::{TreeNode, TreeNodeRecursion},
    },
    execution::{SessionState, SessionStateDefaults},
    logical_expr::{Expr, Volatility},
    physical_expr::{PhysicalExpr, expressions::cast},
    sql::sqlparser::ast::ExprWithAlias,
};
use lineate_node::expressions::{CompiledExpression, Expression, Review, revision_of};
use lineate_segment::schema::{arrow_type, lineate_type, lineate_type_of};
use lineate_types::{DataType, OnDemandFeature, Revision};
pub(crate) use long_texts::makes_long_texts;

use crate::{
    Error, Result, additions,
    corrections::{self, Rules, warnings, with_whole_microseconds},
    plan_checks::{check_constants, check_size},
    statement,
};

/// The functions and settings of expressions. They run in the server, so their functions are bounded.
fn engine(rules: Rules) -> &'static SessionState {
    const REVISIONS: usize = Revision::LATEST.number() as usize;
    static ENGINES: [[OnceLock<SessionState>; 2]; REVISIONS] =
        [const { [const { OnceLock::new() }; 2] }; REVISIONS];
    // The checker of certificates has the engine of the first revision.
    let position = rules.revision.combined_with(Revision::FIRST).number() as usize - 1;
    ENGINES[position][usize::from(rules.is_wide)].get_or_init(|| {
        let functions = long_texts::bounded(SessionStateDefaults::default_scalar_functions());
        corrections::for_expressions(rules, statement::config(), functions).build()
    })
}

/// Functions that are said to be constant, but change with the release.
pub(crate) const OF_RELEASE: [&str; 1] = ["version"];

/// Compiles an expression over some columns, by the revision that their metadata names, or else the latest one.
///
/// # Errors
/// The expression is invalid, too large, or has other values each time.
pub fn compile(text: &str, columns: &SchemaRef) -> lineate_node::Result<CompiledExpression> {
    Ok(compiled(text, columns)?)
}

/// An expression as a revision reads it.
struct Simplified {
    expression: Expr,
    /// The positions of the columns that it uses, and these columns.
    inputs: Vec<usize>,
    schema: DFSchema,
    /// Whether it can have a quotient for which 128 bits are too few.
    can_need_wide_rules: bool,
}

fn planned(rules: Rules, text: &str, schema: &DFSchema) -> Result<Expr> {
    let mut parsed = ExprWithAlias { expr: statement::parse_expression(text, rules.revision)?, alias: None };
    let has_time = schema.has_column_with_unqualified_name(OnDemandFeature::AS_OF);
    let compared = statement::compared_names(&parsed.expr);
    additions::as_of::rewrite(&mut parsed.expr, has_time)?;
    additions::rewrite(&mut parsed.expr, rules.revision)?;
    let planned = engine(rules)
        .create_logical_expr_from_sql_expr(parsed, schema)
        .map_err(|cause| Error::from(cause).with_advice_on_text(&compared))?;
    check(&planned)?;
    check_size(&planned)?;
    lambdas::bounded(planned)
}

fn simplified(rules: Rules, text: &str, columns: &SchemaRef) -> Result<Simplified> {
    let all = DFSchema::try_from(columns.clone())?;
    let mut planned = planned(rules, text, &all)?;
    if rules.revision == Revision::CHECKER && text.starts_with(Revision::SINCE_SIXTH) {
        planned = corrections::with_numbers_of_checker(planned, &all)?;
    }
    let used = planned.column_refs().into_iter();
    let mut inputs: Vec<usize> = used.filter_map(|column| all.maybe_index_of_column(column)).collect();
    inputs.sort_unstable();
    let schema = DFSchema::try_from(columns.project(&inputs).map_err(lineate_node::Error::from)?)?;
    let expression = corrections::simplified(rules, engine(rules), planned.clone(), &schema)?;
    let can_need_wide_rules = corrections::can_need_wide_rules(rules, planned, &schema)?;
    Ok(Simplified { expression, inputs, schema, can_need_wide_rules })
}

fn compiled(text: &str, columns: &SchemaRef) -> Result<CompiledExpression> {
    let revision = revision_of(columns);
    let rules = Rules::of(revision);
    let Simplified { expression: simplified, inputs, schema, can_need_wide_rules } =
        simplified(rules, text, columns)?;
    let columns = schema.inner().clone();
    // Lengths and positions are unsigned in the engine, but `int64` as features.
    let mut types = columns.fields().iter().filter_map(|field| lineate_type(field));
    let keeps_unsigned = types.any(|input| input.contains(&DataType::UInt64));
    check_constants(&simplified)?;
    let computed =
        engine(rules).create_physical_expr(with_whole_microseconds(simplified, &schema), &schema)?;
    let found = computed.data_type(&columns)?;
    let data_type = match found {
        // A difference with a constant time or a date. A node that only knows the first revision could not compile it.
        ArrowType::Duration(TimeUnit::Nanosecond)
            if revision.corrects_sql() || revision == Revision::CHECKER =>
        {
            DataType::Duration
        }
        _ => type_of(&found, keeps_unsigned).ok_or_else(|| wrong_type(&found))?,
    };
    let physical = cast(computed, &columns, arrow_type(&data_type))?;
    let wide =
        can_need_wide_rules.then(|| with_wide_rules(revision, text, &columns, &data_type).ok()).flatten();
    let expression = Computed { physical, wide, text: text.to_owned(), schema };
    // What fails without rows always fails.
    expression.evaluate(&RecordBatch::new_empty(columns))?;
    Ok(CompiledExpression { data_type, inputs, expression: Arc::new(expression) })
}

/// The same expression with quotients of 256 bits. `columns` are those that it uses.
fn with_wide_rules(
    revision: Revision,
    text: &str,
    columns: &SchemaRef,
    result: &DataType,
) -> Result<Arc<dyn PhysicalExpr>> {
    let rules = Rules { is_wide: true, ..Rules::of(revision) };
    let schema = DFSchema::try_from(columns.clone())?;
    let expression = with_whole_microseconds(simplified(rules, text, columns)?.expression, &schema);
    let computed = engine(rules).create_physical_expr(expression, &schema)?;
    Ok(cast(computed, columns, arrow_type(result))?)
}

/// Checks that an expression consists of constants, columns, operators and functions that return the same each time.
///
/// # Errors
/// It has something else.
fn check(expression: &Expr) -> Result<()> {
    let mut refused = None;
    expression.apply(|part| {
        refused = refusal(part);
        Ok(if refused.is_some() { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    })?;
    refused.map_or(Ok(()), |why| Err(Error::Invalid(why)))
}

/// Why a part of an expression is not allowed.
fn refusal(part: &Expr) -> Option<String> {
    match part {
        Expr::ScalarFunction(call) => {
            let name = call.func.name();
            let is_constant = call.func.signature().volatility == Volatility::Immutable;
            (!is_constant || OF_RELEASE.contains(&name)).then(|| {
                let of_time = if name == "now" || name.starts_with("current_") { ", or use `as_of()`" } else { "" };
                format!(
                    "`{name}` does not always return the same, so training sets could not repeat it; send its value as a column of `request`{of_time}"
                )
            })
        }
        Expr::Alias(_)
        | Expr::Column(_)
        | Expr::Literal(..)
        | Expr::BinaryExpr(_)
        | Expr::Like(_)
        | Expr::SimilarTo(_)
        | Expr::Not(_)
        | Expr::IsNotNull(_)
        | Expr::IsNull(_)
        | Expr::IsTrue(_)
        | Expr::IsFalse(_)
        | Expr::IsUnknown(_)
        | Expr::IsNotTrue(_)
        | Expr::IsNotFalse(_)
        | Expr::IsNotUnknown(_)
        | Expr::Negative(_)
        | Expr::Between(_)
        | Expr::Case(_)
        | Expr::Cast(_)
        | Expr::TryCast(_)
        | Expr::InList(_)
        | Expr::HigherOrderFunction(_)
        | Expr::Lambda(_)
        | Expr::LambdaVariable(_) => None,
        other => Some(format!("`{other}` is not a value of one row")),
    }
}

/// The type of a feature with the values of an expression. `None` for lists and other nested values.
fn type_of(found: &ArrowType, keeps_unsigned: bool) -> Option<DataType> {
    Some(match found {
        ArrowType::Int8 | ArrowType::Int16 | ArrowType::UInt8 | ArrowType::UInt16 => DataType::Int32,
        ArrowType::UInt64 if keeps_unsigned => DataType::UInt64,
        ArrowType::Duration(TimeUnit::Second | TimeUnit::Millisecond) => DataType::Duration,
        ArrowType::UInt32 | ArrowType::UInt64 => DataType::Int64,
        ArrowType::Float16 => DataType::Float32,
        ArrowType::LargeUtf8 | ArrowType::Utf8View => DataType::String,
        ArrowType::LargeBinary | ArrowType::BinaryView => DataType::Bytes,
        ArrowType::FixedSizeBinary(16) => DataType::Uuid,
        ArrowType::Timestamp(..) => DataType::Timestamp,
        ArrowType::Date64 => DataType::Date,
        ArrowType::Dictionary(_, values) => type_of(values, keeps_unsigned)?,
        found if found.is_nested() => return None,
        found => lineate_type_of(found)?,
    })
}

fn wrong_type(found: &ArrowType) -> Error {
    Error::Invalid(match found {
        ArrowType::Interval(_) | ArrowType::Duration(_) => {
            format!(
                "its values are of type {found}, which no feature can have; take the seconds with `extract(epoch FROM …)`"
            )
        }
        ArrowType::List(_) | ArrowType::LargeList(_) | ArrowType::FixedSizeList(..) => {
            "its values are lists, but they must be numbers, text, times or other single values; take an element with \
             `…[1]`, the length with `cardinality(…)`, or a text with `array_to_string(…, ',')`"
                .to_owned()
        }
        ArrowType::Map(..) | ArrowType::Struct(_) => {
            "its values are maps or structs, but they must be numbers, text, times or other single values; take one \
             with `…['name']`"
                .to_owned()
        }
        _ => format!(
            "its values are of type {found}, but they must be numbers, text, times or other single values; use CAST"
        ),
    })
}

/// A compiled expression.
#[derive(Debug)]
struct Computed {
    physical: Arc<dyn PhysicalExpr>,
    /// Computes a row for which that fails.
    wide: Option<Arc<dyn PhysicalExpr>>,
    text: String,
    schema: DFSchema,
}

impl Computed {
    /// The expression as the seventh revision or a later one reads it, to be compared with what one before these does.
    fn without_needless_signs(&self, revision: Revision) -> Result<Expr> {
        let rules = Rules::of(revision);
        let planned = corrections::without_needless_signs(planned(rules, &self.text, &self.schema)?)?;
        corrections::simplified(rules, engine(rules), planned, &self.schema)
    }

    /// Where an expression that the seventh revision has changed can have other values.
    fn cases_of_seventh_revision(&self, seventh: Option<&Expr>) -> &'static str {
        let text = self.text.to_lowercase();
        match seventh {
            Some(read) if corrections::has_length(read) => "for the type of a length in a list",
            Some(_) if text.contains("date_bin") => "for the bins of local times",
            Some(read) if corrections::follows_local_clock(read) => "for days on which the clocks change",
            _ => "for the last digit of a number that is compared or rounded",
        }
    }
}

impl Expression for Computed {
    fn evaluate(&self, rows: &RecordBatch) -> lineate_node::Result<ArrayRef> {
        let values_of = |physical: &Arc<dyn PhysicalExpr>| {
            physical.evaluate(rows).and_then(|values| values.into_array_of_size(rows.num_rows()))
        };
        // Callers halve the rows that fail. So how a row is computed does not depend on those beside it.
        let values = values_of(&self.physical).or_else(|failure| match &self.wide {
            Some(wide) if rows.num_rows() == 1 => values_of(wide).map_err(|_| failure),
            _ => Err(failure),
        });
        Ok(values.map_err(Error::from)?)
    }

    fn review(&self) -> Review {
        let Self { text, schema, .. } = self;
        let read =
            |revision| simplified(Rules::of(revision), text, schema.inner()).ok().map(|read| read.expression);
        let warnings = || -> Result<_> {
            let rules = Rules::of(revision_of(schema.inner()));
            let mut written = planned(rules, text, schema)?;
            if rules.revision.compares_text_as_numbers() {
                written = corrections::with_compared_numbers(written, schema)?;
            }
            Ok(warnings::of_written(written, schema, rules)?)
        };
        let [first, fourth, fifth, sixth, seventh] =
            [Revision::FIRST, Revision::FOURTH, Revision::FIFTH, Revision::SIXTH, Revision::SEVENTH]
                .map(read);
        let [trimmed, latest] =
            [Revision::SEVENTH, Revision::LATEST].map(|later| self.without_needless_signs(later).ok());
        let in_eighth = (seventh != read(Revision::EIGHTH)).then_some("for rare arguments of a function");
        let in_seventh =
            (sixth != seventh && sixth != trimmed).then(|| self.cases_of_seventh_revision(trimmed.as_ref()));
        let in_sixth = (fifth != sixth).then_some("for comparisons of numbers in JSON or text");
        let in_fifth = (fourth != fifth).then_some("for the seconds of a duration or an interval");
        let in_fourth = match read(Revision::THIRD) != fourth {
            true if planned(Rules::of(Revision::FIFTH), text, schema)
                .is_ok_and(|it| corrections::has_long_number(&it)) =>
            {
                Some("for digits that a float64 does not hold")
            }
            true if text.to_lowercase().contains("nvl2") => {
                Some("for `nvl2`, or for a float beside a decimal")
            }
            true => Some("for a float beside a decimal"),
            false => self.wide.as_ref().map(|_| "for quotients from 10^21 on"),
        };
        let changes = [
            (Revision::FOURTH, in_fourth),
            (Revision::FIFTH, in_fifth),
            (Revision::SIXTH, in_sixth),
            (Revision::SEVENTH, in_seventh),
            (Revision::EIGHTH, in_eighth),
        ];
        Review {
            changes: changes.into_iter().filter_map(|(revision, cases)| Some((revision, cases?))).collect(),
            warnings: warnings().into_iter().flatten().collect(),
            is_corrected: first != latest,
            differs_only: first.zip(latest).and_then(|(first, latest)| {
                corrections::rare_difference(engine(Rules::of(Revision::FIRST)), &first, latest, schema)
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use arrow::{
        array::{AsArray, Float64Array, StringArray},
        compute::{and_kleene, or_kleene},
        datatypes::{Field, Float64Type, Schema},
    };

    use super::*;

    fn columns() -> SchemaRef {
        let field = |name: &str, data_type: ArrowType| Field::new(name, data_type, true);
        Arc::new(Schema::new(vec![
            field("amount", ArrowType::Float64),
            field("country", ArrowType::Utf8),
            field("customer__average", ArrowType::Float64),
        ]))
    }

    #[test]
    fn expressions_say_their_type_and_the_columns_that_they_use() {
        for (text, data_type, inputs) in [
            ("amount / customer__average", "float64", vec![0, 2]),
            ("upper(country) = 'DE'", "bool", vec![1]),
            ("coalesce(customer__average, 0) > 5", "bool", vec![2]),
            ("CASE WHEN amount > 10 THEN 'high' ELSE country END", "string", vec![0, 1]),
            ("CAST(amount AS DECIMAL(10, 2))", "decimal(10,2)", vec![0]),
            ("character_length(country)", "int32", vec![1]),
            ("date_trunc('day', to_timestamp(country))", "timestamp", vec![1]),
            ("to_timestamp(country) - DATE '2024-01-01'", "duration", vec![1]),
            ("1 + 1", "int64", vec![]),
        ] {
            let compiled = compile(text, &columns()).unwrap_or_else(|error| panic!("{text}: {error}"));
            assert_eq!(
                (compiled.data_type.to_string(), compiled.inputs),
                (data_type.to_owned(), inputs),
                "{text}"
            );
        }
    }

    #[test]
    fn only_what_can_be_repeated_is_compiled() {
        for (text, why) in [
            ("amount * random()", "`random` does not always return the same"),
            ("now()", "`now` does not"),
            ("uuid()", "`uuid` does not"),
            ("version()", "`version` does not"),
            ("sum(amount)", "sum"),
            ("lag(amount) OVER (ORDER BY amount)", "cannot have `OVER`"),
            ("(SELECT 1)", "is not a value of one row"),
            ("amount + tip", "tip"),
            ("make_array(amount)", "single values; take an element"),
            ("named_struct('a', amount)", "single values; take one"),
            ("CAST(NULL AS BIGINT[2000000000]) IS NULL", "no fixed length"),
            ("repeat('x', 30000) || repeat('y', 30000) || country", "a constant becomes a text of"),
            ("any_match([amount], a -> any_match([a], b -> a = b))", "a lambda must be short"),
            (
                "any_match([amount], amount -> amount > 1)",
                "parameter `amount` of a lambda has the name of a column",
            ),
            ("any_match([country], code -> repeat(code, 30000) = '')", "a lambda must be short"),
            ("NULL", "use CAST"),
            ("amount amount", "not one expression"),
        ] {
            let refusal = compile(text, &columns()).expect_err(text).to_string();
            assert!(refusal.contains(why), "{text}: {refusal}");
        }
    }

    #[test]
    fn an_expression_that_doubles_with_each_operator_is_refused() {
        let text = format!("amount > 1{}", " BETWEEN true AND true".repeat(20));
        let refusal = compile(&text, &columns()).expect_err("is too large").to_string();
        assert!(refusal.contains("becomes too large"), "{refusal}");
    }

    #[test]
    fn two_lists_give_what_each_gives_alone() {
        let values = [Some(1.0), Some(2.0), Some(3.0), Some(5.0), None];
        let amounts: Float64Array = values.iter().flat_map(|amount| [*amount; 5]).collect();
        let averages: Float64Array = values.repeat(5).into();
        let rows = [("amount", Arc::new(amounts) as ArrayRef), ("customer__average", Arc::new(averages))];
        let rows = RecordBatch::try_from_iter(rows).expect("a table");
        let computed = |text: &str| {
            let CompiledExpression { expression, inputs, .. } = compile(text, &rows.schema()).expect(text);
            expression.evaluate(&rows.project(&inputs).expect("has them")).expect(text).as_boolean().clone()
        };
        let lists =
            ["1, 2", "3, 4", "1, NULL", "1, nullif(2, 2)", "1, customer__average", "customer__average"];
        let tests = lists.iter().flat_map(|list| ["IN", "NOT IN"].map(|is| format!("amount {is} ({list})")));
        let others = [
            "(amount = 3 OR amount = 5)",
            "NOT (amount <> 3 AND amount <> 5)",
            "(true AND amount IN (3, 5))",
        ];
        let tests: Vec<String> = tests.chain(others.map(str::to_owned)).collect();
        for (left, right) in tests.iter().flat_map(|left| tests.iter().map(move |right| (left, right))) {
            let (first, second) = (computed(left), computed(right));
            for (operator, expected) in
                [("AND", and_kleene(&first, &second)), ("OR", or_kleene(&first, &second))]
            {
                let text = format!("{left} {operator} {right}");
                assert_eq!(computed(&text), expected.expect("combines"), "{text}");
            }
        }
    }

    #[test]
    fn expressions_are_computed_without_a_runtime() {
        let CompiledExpression { expression, .. } =
            compile("amount * 2 + character_length(country)", &columns()).expect("compiles");
        let amounts: ArrayRef = Arc::new(Float64Array::from(vec![Some(1.5), None]));
        let countries: ArrayRef = Arc::new(StringArray::from(vec!["DE", "FR"]));
        let rows =
            RecordBatch::try_from_iter([("amount", amounts), ("country", countries)]).expect("a table");
        let values = expression.evaluate(&rows).expect("computes");
        assert_eq!(values.as_primitive::<Float64Type>().iter().collect::<Vec<_>>(), [Some(5.0), None]);
    }
}
