//! Functions that make large values from small ones. If there is no memory for a value, the whole process ends. So lists that are as long
//! as a number says are left out, also those with a length in their type, and lists with any number of copies of a text. Texts are bounded.

use std::{iter, sync::Arc};

use arrow::{
    array::{Array, AsArray},
    compute::{cast, concat, kernels::length::length},
    datatypes::{DataType, Int64Type},
};
use datafusion::{
    error::{DataFusionError, Result as EngineResult},
    logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature},
};
use lineate_types::limits;

use super::few_steps::{FewSteps, LEVENSHTEIN};
use crate::{
    Error,
    error::passed_on,
    value_sizes::{OFFSET_BYTES, value_bytes},
};

/// The functions that on-demand features cannot use.
const LEFT_OUT: [&str; 9] = [
    "array_repeat",
    "array_replace_all",
    "array_replace_n",
    "array_resize",
    "arrays_zip",
    "arrow_cast",
    "arrow_try_cast",
    "generate_series",
    "range",
];
/// The functions that can return much longer texts than they get, or lists of them. Others, such as `translate` and `upper`, only exchange characters.
const BOUNDED: [&str; 12] = [
    "array_to_string",
    "concat",
    "concat_ws",
    "encode",
    "lpad",
    "regexp_match",
    "regexp_replace",
    "repeat",
    "replace",
    "rpad",
    "string_to_array",
    "to_char",
];

/// The most bytes of a character.
const CHARACTER_BYTES: u128 = 4;
/// The most bytes that a character of a format stands for: `%+` is a whole time with its zone.
const FORMAT_BYTES: u128 = 20;
/// How much longer than its arguments a text can be, unless it is short.
const GROWTH: u128 = 4;
/// The longest text.
const MOST_BYTES: u128 = GROWTH * limits::ROW_BYTES as u128;
/// Bytes that may be computed in one step. Much of it can turn out to be not needed.
const STEP_BYTES: u128 = 64 * 1024 * 1024;

/// Returns the functions that compute values, with these limits.
pub(super) fn bounded(functions: Vec<Arc<ScalarUDF>>) -> Vec<Arc<ScalarUDF>> {
    let allowed = functions.into_iter().filter(|function| !LEFT_OUT.contains(&function.name()));
    let with_limit = |function: Arc<ScalarUDF>| {
        if BOUNDED.contains(&function.name()) {
            Arc::new(ScalarUDF::new_from_impl(Bounded { function }))
        } else if function.name() == LEVENSHTEIN {
            Arc::new(ScalarUDF::new_from_impl(FewSteps { function }))
        } else {
            function
        }
    };
    allowed.map(with_limit).collect()
}

/// Whether a function can return [`limits::SQL_TEXT_BYTES`] for short arguments.
pub(crate) fn makes_long_texts(function: &str) -> bool {
    BOUNDED.contains(&function)
}

/// One of the [`BOUNDED`] functions. Whether it fails for a row depends on that row alone, so that lookups and training sets agree.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Bounded {
    function: Arc<ScalarUDF>,
}

/// An argument or a result.
pub(super) struct Column {
    kind: Kind,
    /// Of each row. Null has none.
    sizes: Vec<u128>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Texts and bytes, by their length.
    Bytes,
    /// Lists, by the number of their items.
    Items,
    /// Integers, which are their own size.
    Number,
}

impl Column {
    pub(super) fn of(values: &ColumnarValue, rows: usize) -> EngineResult<Self> {
        // A constant is measured once.
        let copies = if matches!(values, ColumnarValue::Scalar(_)) { rows } else { 1 };
        let values = values.to_array(1)?;
        let (kind, sizes) = match values.data_type() {
            // They have no length.
            other if other.is_null() || other.is_temporal() => {
                return Ok(Self { kind: Kind::Bytes, sizes: vec![0; rows] });
            }
            integer if integer.is_integer() => (Kind::Number, values),
            other => (if other.is_nested() { Kind::Items } else { Kind::Bytes }, length(&values)?),
        };
        let sizes = cast(&sizes, &DataType::Int64)?;
        let sizes = sizes.as_primitive::<Int64Type>().iter();
        let sizes = sizes.map(|size| u128::try_from(size.unwrap_or_default()).unwrap_or_default());
        Ok(Self { kind, sizes: sizes.flat_map(|size| iter::repeat_n(size, copies)).collect() })
    }

    /// Like [`Self::of`], but a list counts with the bytes of its texts.
    fn of_result(values: &ColumnarValue, rows: usize) -> EngineResult<Self> {
        let mut result = Self::of(values, rows)?;
        if result.kind == Kind::Items {
            let lists = values.to_array(1)?;
            for (row, size) in result.sizes.iter_mut().enumerate() {
                // A constant has one row.
                let row = if row < lists.len() { row } else { 0 };
                let bytes = value_bytes(lists.as_ref(), &(row..row + 1)) as u128;
                *size = bytes.saturating_sub(OFFSET_BYTES as u128 * (*size + 1));
            }
        }
        Ok(result)
    }

    pub(super) fn size(&self, row: usize) -> u128 {
        self.sizes.get(row).copied().unwrap_or_default()
    }
}

/// Returns the most bytes that a function can return, given the sizes of its arguments. The items of lists are not counted.
fn estimated(function: &str, arguments: &[u128]) -> u128 {
    let all: u128 = arguments.iter().sum();
    match (function, arguments) {
        ("array_to_string", [items, others @ ..]) => items * others.iter().sum::<u128>(),
        ("concat_ws", [separator, ..]) => all + separator * arguments.len() as u128,
        ("encode", _) => 2 * all,
        ("lpad" | "rpad", [_, characters, ..]) => characters * CHARACTER_BYTES,
        ("repeat", [text, count, ..]) => text * count,
        ("replace", [text, replaced, by]) => text + text / replaced.max(&1) * by.saturating_sub(*replaced),
        // Each character can become an item.
        ("string_to_array", [text, ..]) => (text + 1) * (1 + OFFSET_BYTES as u128),
        // Each group takes two characters of the pattern, and can have the whole text.
        ("regexp_match", [text, pattern, ..]) => (text + OFFSET_BYTES as u128) * (1 + pattern / 2),
        ("to_char", [_, format]) => format * FORMAT_BYTES,
        // Each match adds the replacement, which can name the match, or a part of it, in every second character. Without flags there is
        // one match, and otherwise up to one for each character, and one at the end.
        ("regexp_replace", [text, _, by, flags @ ..]) => {
            let matches = if flags.is_empty() { 1 } else { text + 1 };
            matches * by + text * (1 + by / 2)
        }
        _ => all,
    }
}

/// Returns the most bytes that a function may return for a row.
fn allowed(arguments: &[Column], row: usize) -> u128 {
    if arguments.iter().any(|argument| argument.kind == Kind::Items) {
        return MOST_BYTES;
    }
    let texts = arguments.iter().filter(|argument| argument.kind == Kind::Bytes);
    let bytes: u128 = texts.map(|text| text.size(row)).sum();
    (GROWTH * bytes).clamp(limits::SQL_TEXT_BYTES as u128, MOST_BYTES)
}

impl Bounded {
    /// Computes the values of some rows, in as many steps as the estimates for them need.
    fn compute(&self, arguments: ScalarFunctionArgs, estimates: &[u128]) -> EngineResult<ColumnarValue> {
        if estimates.iter().sum::<u128>() <= STEP_BYTES {
            return self.function.invoke_with_args(arguments);
        }
        let half = estimates.len() / 2;
        if half == 0 {
            return Err(self.too_long(estimates.iter().sum(), STEP_BYTES));
        }
        let (first, second) = estimates.split_at(half);
        let part = |start: usize, estimates: &[u128]| {
            let args = arguments.args.iter().map(|argument| match argument {
                ColumnarValue::Array(values) => ColumnarValue::Array(values.slice(start, estimates.len())),
                constant @ ColumnarValue::Scalar(_) => constant.clone(),
            });
            let args = args.collect();
            let part = ScalarFunctionArgs { args, number_rows: estimates.len(), ..arguments.clone() };
            self.compute(part, estimates)?.into_array(estimates.len())
        };
        let (first, second) = (part(0, first)?, part(half, second)?);
        Ok(ColumnarValue::Array(concat(&[first.as_ref(), second.as_ref()])?))
    }

    fn too_long(&self, bytes: u128, most: u128) -> DataFusionError {
        let name = self.function.name();
        let why = format!("`{name}` could return a text of {bytes} bytes, but at most {most} are allowed");
        passed_on(Error::Invalid(why))
    }
}

impl ScalarUDFImpl for Bounded {
    fn name(&self) -> &str {
        self.function.name()
    }

    fn aliases(&self) -> &[String] {
        self.function.aliases()
    }

    fn signature(&self) -> &Signature {
        self.function.signature()
    }

    fn coerce_types(&self, arguments: &[DataType]) -> EngineResult<Vec<DataType>> {
        self.function.coerce_types(arguments)
    }

    fn return_type(&self, arguments: &[DataType]) -> EngineResult<DataType> {
        self.function.return_type(arguments)
    }

    fn invoke_with_args(&self, arguments: ScalarFunctionArgs) -> EngineResult<ColumnarValue> {
        let is_constant = arguments.args.iter().all(|argument| matches!(argument, ColumnarValue::Scalar(_)));
        let rows = if is_constant { 1 } else { arguments.number_rows };
        let columns = arguments.args.iter().map(|argument| Column::of(argument, rows));
        let columns = columns.collect::<EngineResult<Vec<Column>>>()?;
        let mut of_row = vec![0; columns.len()];
        let estimates = (0..rows).map(|row| {
            of_row.iter_mut().zip(&columns).for_each(|(size, column)| *size = column.size(row));
            estimated(self.function.name(), &of_row)
        });
        let made = self.compute(arguments, &estimates.collect::<Vec<u128>>())?;
        for (row, bytes) in Column::of_result(&made, rows)?.sizes.into_iter().enumerate() {
            // The optimizer computes constants, and makes copies of them before they are checked.
            let most = if is_constant { limits::SQL_TEXT_BYTES as u128 } else { allowed(&columns, row) };
            if bytes > most {
                return Err(self.too_long(bytes, most));
            }
        }
        Ok(made)
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions, StringArray};

    use super::*;
    use crate::expression::compile;

    /// Computes an expression over the columns `a`, `b` and `c`, and must use all of them.
    fn computed(expression: &str, rows: &[[&str; 3]]) -> Result<Vec<String>, String> {
        let column = |position: usize| -> ArrayRef {
            Arc::new(rows.iter().map(|row| Some(row[position])).collect::<StringArray>())
        };
        let rows = RecordBatch::try_from_iter([("a", column(0)), ("b", column(1)), ("c", column(2))]);
        let rows = rows.expect("a table");
        let compiled = compile(expression, &rows.schema()).expect(expression);
        let values = compiled.expression.evaluate(&rows).map_err(|error| error.to_string())?;
        let values = values.as_string::<i32>();
        Ok((0..values.len()).map(|row| values.value(row).to_owned()).collect())
    }

    #[test]
    fn a_short_text_does_not_become_a_long_one() {
        let long = "x".repeat(5_000);
        for (expression, row, made) in [
            ("replace(a, b, c)", ["x.y.z", ".", ", "], "x, y, z"),
            ("regexp_replace(a, b, c, 'g')", ["x1y22z", "[0-9]+", "<\\0>"], "x<1>y<22>z"),
            ("concat(a, b, c)", ["x", "", "z"], "xz"),
            ("concat_ws(a, b, c)", ["-", "y", "z"], "y-z"),
            ("concat(lpad(a, 3, b), c)", ["7", "0", "!"], "007!"),
        ] {
            assert_eq!(computed(expression, &[row]), Ok(vec![made.to_owned()]), "{expression}");
        }
        for expression in ["replace(a, b, c)", "regexp_replace(a, b, c, 'g')"] {
            let refusal = computed(expression, &[["x", "x", "y"], [long.as_str(), "x", long.as_str()]]);
            assert!(refusal.expect_err(expression).contains("could return a text of"), "{expression}");
        }
    }

    #[test]
    fn constants_that_would_need_much_memory_or_time_are_refused() {
        let columns = Arc::new(arrow::datatypes::Schema::empty());
        for (expression, why) in [
            ("repeat('x', 1000000000000)", "could return"),
            ("lpad('x', 2000000000)", "could return"),
            ("array_to_string(string_to_array(repeat(',', 30000), ','), repeat('x', 30000))", "could return"),
            ("regexp_match(repeat('x', 30000), '((((((((.*))))))))')[1]", "could return"),
            ("repeat('x', 30000) || repeat('y', 30000)", "a constant becomes"),
            ("levenshtein(repeat('x', 30000), repeat('y', 30000))", "steps"),
            ("cardinality(array_repeat(1, 1000000000000))", "array_repeat"),
            ("cardinality(range(1000000000000))", "range"),
        ] {
            let one_row = RecordBatchOptions::new().with_row_count(Some(1));
            let row =
                RecordBatch::try_new_with_options(columns.clone(), Vec::new(), &one_row).expect("a row");
            let values =
                compile(expression, &columns).and_then(|compiled| compiled.expression.evaluate(&row));
            let refusal = values.expect_err(expression).to_string();
            assert!(refusal.contains(why), "{expression}: {refusal}");
        }
        assert!(compile("levenshtein(repeat('x', 2000), repeat('y', 2000))", &columns).is_err());
    }

    #[test]
    fn a_long_text_can_be_changed() {
        let long = "<x>".repeat(20_000);
        let made = computed("concat(replace(a, b, c), c)", &[[long.as_str(), "<", "&lt;"]]);
        assert_eq!(made, Ok(vec!["&lt;x>".repeat(20_000) + "&lt;"]));
    }

    #[test]
    fn rows_that_could_need_much_memory_are_computed_in_steps() {
        let (long, by) = ("x".repeat(10_000), "y".repeat(1_000));
        let pattern = |row: usize| if row.is_multiple_of(7) { "^x" } else { "z" };
        let rows: Vec<[&str; 3]> = (0..50).map(|row| [long.as_str(), pattern(row), by.as_str()]).collect();
        let changed = by.clone() + &long[1..];
        let expected = (0..50_usize).map(|row| if row.is_multiple_of(7) { &changed } else { &long });
        let made = computed("regexp_replace(a, b, c, 'g')", &rows).expect("computes");
        assert!(made.iter().eq(expected));
    }
}
