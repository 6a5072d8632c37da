//! Bounds the memory of lambdas. The engine copies the columns and constants of a lambda for each item of its list, so a long text beside
//! a long list takes the product of their sizes. And in a chain of calls, each `x -> x || x` doubles the texts.

use std::{mem, sync::LazyLock};

use arrow::{array::ArrayRef, datatypes::DataType};
use datafusion::{
    common::{
        internal_datafusion_err,
        tree_node::{Transformed, TreeNode, TreeNodeRecursion},
    },
    error::Result as EngineResult,
    logical_expr::{
        ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
    },
};

use super::{long_texts::Column, makes_long_texts};
use crate::{
    Error, Result,
    error::passed_on,
    value_sizes::{constant_bytes, value_bytes},
};

const NAME: &str = "few_items";
/// What an operator or a value takes for each item, without the bytes of a text or a list.
const PART_BYTES: usize = 16;
/// What a lambda may take at once. Callers halve the rows for which an expression fails, so only a row that needs more alone has no value.
const MOST_BYTES: u128 = 64 * 1024 * 1024;

/// It is volatile, because a constant list must be counted for each row, and the optimizer would compute it once.
static SIGNATURE: LazyLock<Signature> = LazyLock::new(|| Signature::variadic_any(Volatility::Volatile));

/// Returns its first argument, which is the list of a lambda, if the lambda takes little memory for it. The other arguments are the columns
/// in the lambda.
#[derive(Debug, Default, PartialEq, Eq, Hash)]
struct FewItems {
    /// What the operators and constants of the lambda take for each item.
    item_bytes: usize,
    /// How often the lambda uses its parameter.
    copies: usize,
}

/// Makes each lambda of a planned expression fail before it takes much memory.
///
/// # Errors
/// One of them has a part whose size is not known in advance.
pub(super) fn bounded(expression: Expr) -> Result<Expr> {
    let changed = expression.transform_up(|mut part| {
        if let Expr::HigherOrderFunction(call) = &mut part
            && let [list, Expr::Lambda(lambda)] = call.args.as_mut_slice()
        {
            *list = with_limit(mem::take(list), &lambda.body)?;
        }
        Ok(Transformed::yes(part))
    })?;
    Ok(changed.data)
}

fn with_limit(list: Expr, body: &Expr) -> EngineResult<Expr> {
    let refused = |what: &str| {
        passed_on(Error::Invalid(format!(
            "outside of queries, a lambda must be short, and cannot have {what}"
        )))
    };
    let (mut limit, mut arguments) = (FewItems::default(), vec![list]);
    body.apply(|part| {
        limit.item_bytes += PART_BYTES;
        match part {
            Expr::Literal(value, _) => limit.item_bytes += constant_bytes(value),
            Expr::LambdaVariable(_) => limit.copies += 1,
            Expr::Column(_) => arguments.push(part.clone()),
            Expr::Lambda(_) => return Err(refused("another lambda; to search a list, write `array_has`")),
            Expr::ScalarFunction(call) if makes_long_texts(call.name()) => {
                return Err(refused(&format!("`{}`, which can make long texts", call.name())));
            }
            _ => {}
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(ScalarUDF::new_from_impl(limit).call(arguments))
}

impl ScalarUDFImpl for FewItems {
    fn name(&self) -> &str {
        NAME
    }

    fn signature(&self) -> &Signature {
        &SIGNATURE
    }

    fn return_type(&self, arguments: &[DataType]) -> EngineResult<DataType> {
        arguments.first().cloned().ok_or_else(|| internal_datafusion_err!("`{NAME}` has no list"))
    }

    fn invoke_with_args(&self, arguments: ScalarFunctionArgs) -> EngineResult<ColumnarValue> {
        let (lists, columns) =
            arguments.args.split_first().ok_or_else(|| internal_datafusion_err!("`{NAME}` has no list"))?;
        let (items, values) = (Column::of(lists, arguments.number_rows)?, lists.to_array(1)?);
        let columns = columns.iter().map(|column| column.to_array(1)).collect::<EngineResult<Vec<_>>>()?;
        let of_row = |row: usize| {
            let copied: u128 = columns.iter().map(|column| row_bytes(column, row)).sum();
            items.size(row) * (self.item_bytes as u128 + copied)
                + self.copies as u128 * row_bytes(&values, row)
        };
        let bytes: u128 = (0..arguments.number_rows).map(of_row).sum();
        if bytes <= MOST_BYTES {
            return Ok(lists.clone());
        }
        Err(passed_on(Error::Invalid(format!(
            "a lambda could take {bytes} bytes, but at most {MOST_BYTES} are allowed; use a shorter list"
        ))))
    }
}

fn row_bytes(values: &ArrayRef, row: usize) -> u128 {
    // A constant has one row.
    let row = if row < values.len() { row } else { 0 };
    value_bytes(values.as_ref(), &(row..row + 1)) as u128
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{AsArray, RecordBatch, StringArray};

    use super::*;
    use crate::compile;

    #[test]
    fn a_lambda_fails_before_it_takes_much_memory() {
        let computed = |expression: &str, text: &str| {
            let texts: ArrayRef = Arc::new(StringArray::from(vec![text]));
            let rows = RecordBatch::try_from_iter([("s", texts)]).expect("a table");
            let values = compile(expression, &rows.schema()).expect(expression).expression.evaluate(&rows);
            values.map(|found| found.as_boolean().value(0)).map_err(|error| error.to_string())
        };
        let beside = "any_match(string_to_array(s, ','), item -> item || ',b' = s)";
        assert_eq!(computed(beside, "a,b"), Ok(true));
        assert!(computed(beside, &"item,".repeat(10_000)).expect_err("is long").contains("could take"));
        assert_eq!(computed("any_match([s || 'b'], x -> array_has([x], 'ab'))", "a"), Ok(true));
        let eightfold = |list: &str| format!("array_transform({list}, x -> [x, x, x, x, x, x, x, x])");
        let chain = format!("{} IS NULL", eightfold(&eightfold("[s]")));
        assert_eq!(computed(&chain, "a"), Ok(false));
        assert!(computed(&chain, &"a".repeat(2_000_000)).expect_err("grows").contains("could take"));
    }
}
