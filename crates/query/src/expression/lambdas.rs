//! Bounds the memory of lambdas. The engine copies the columns and constants of a lambda for each item of its list, so a long text beside
//! a long list would take the product of their sizes.

use arrow::datatypes::DataType;
use datafusion::{
    common::{
        DFSchema,
        tree_node::{TreeNode, TreeNodeRecursion},
    },
    error::Result as EngineResult,
    logical_expr::{Expr, ExprSchemable},
};

use super::makes_long_texts;
use crate::{Error, Result, value_sizes::constant_bytes};

/// What an operator or a value of a fixed size counts.
const PART_BYTES: usize = 16;
/// What a lambda may take for each item.
const ITEM_BYTES: usize = 1024;

/// Checks that each lambda of a planned expression takes little memory for an item.
///
/// # Errors
/// One of them can take more.
pub(super) fn check(expression: &Expr, schema: &DFSchema) -> Result<()> {
    let is_large = |part: &Expr| -> EngineResult<bool> {
        let Expr::Lambda(lambda) = part else { return Ok(false) };
        Ok(item_bytes(&lambda.body, schema)? > ITEM_BYTES)
    };
    match expression.exists(is_large)? {
        true => Err(Error::Invalid(
            "outside of queries, a lambda must be short, and cannot have another lambda, a column of texts or lists, or a function that makes long texts; to search a list, write `array_has` or `array_positions`".to_owned(),
        )),
        false => Ok(()),
    }
}

fn item_bytes(body: &Expr, schema: &DFSchema) -> EngineResult<usize> {
    let is_fixed = |found: DataType| found.is_primitive() || found == DataType::Boolean;
    let mut bytes = 0;
    body.apply(|part| {
        bytes += PART_BYTES
            + match part {
                Expr::Literal(value, _) => constant_bytes(value),
                Expr::Column(_) if !is_fixed(part.get_type(schema)?) => ITEM_BYTES,
                Expr::ScalarFunction(call) if makes_long_texts(call.name()) => ITEM_BYTES,
                Expr::Lambda(_) => ITEM_BYTES,
                _ => 0,
            };
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(bytes)
}
