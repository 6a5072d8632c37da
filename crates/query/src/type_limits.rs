//! The types that statements may use.
//!
//! A null takes as much memory as its type says, so a statement could ask for any amount of it with a list of a given length. And encoding
//! a result recurses into its types, on threads with small stacks.

use arrow::datatypes::{DataType, FieldRef, Fields};
use datafusion::{
    error::Result as EngineResult,
    logical_expr::planner::TypePlanner,
    sql::sqlparser::ast::{self, ArrayElemTypeDef},
};
use lineate_types::limits;

use crate::{Error, Result, error::passed_on};

/// How deeply types can be nested. Deeper ones cannot be decoded.
const DEPTH: usize = limits::INTAKE_TYPE_DEPTH;
/// How many types the columns of an operator can consist of. A query that uses a column several times in one value doubles its type.
pub(crate) const TYPES: usize = 4 * limits::FEATURES_PER_SERVICE;

/// Refuses types in statements that are too large, and leaves the others to the query engine.
#[derive(Debug)]
pub(crate) struct TypeLimits;

impl TypePlanner for TypeLimits {
    fn plan_type_field(&self, written: &ast::DataType) -> EngineResult<Option<FieldRef>> {
        check_written(written, DEPTH).map_err(passed_on)?;
        Ok(None)
    }
}

/// Checks a type in a statement, which can have so many levels.
fn check_written(written: &ast::DataType, levels: usize) -> Result<()> {
    let levels = levels.checked_sub(1).ok_or_else(too_deep)?;
    match written {
        ast::DataType::Array(
            ArrayElemTypeDef::SquareBracket(_, Some(_)) | ArrayElemTypeDef::Qualified(_, Some(_)),
        ) => Err(Error::Invalid(
            "lists in statements have no fixed length; write `BIGINT[]` instead of `BIGINT[3]`".to_owned(),
        )),
        ast::DataType::Array(
            ArrayElemTypeDef::SquareBracket(item, None)
            | ArrayElemTypeDef::Qualified(item, None)
            | ArrayElemTypeDef::AngleBracket(item),
        ) => check_written(item, levels),
        ast::DataType::Map(key, value, _) => {
            [key, value].into_iter().try_for_each(|part| check_written(part, levels))
        }
        ast::DataType::Struct(fields, _) => {
            fields.iter().try_for_each(|field| check_written(&field.field_type, levels))
        }
        _ => Ok(()),
    }
}

/// Checks the types of the columns that an operator returns.
///
/// # Errors
/// They are nested too deeply, or too large.
pub(crate) fn check_columns(columns: &Fields) -> Result<()> {
    let mut open: Vec<(&DataType, usize)> = columns.iter().map(|column| (column.data_type(), 1)).collect();
    let mut seen = 0;
    while let Some((data_type, level)) = open.pop() {
        seen += 1;
        if level > DEPTH {
            return Err(too_deep());
        }
        if seen > TYPES {
            return Err(Error::Invalid(format!("the columns consist of more than {TYPES} types")));
        }
        let mut add = |part| open.push((part, level + 1));
        match data_type {
            DataType::List(item)
            | DataType::LargeList(item)
            | DataType::ListView(item)
            | DataType::LargeListView(item)
            | DataType::FixedSizeList(item, _)
            | DataType::Map(item, _)
            | DataType::RunEndEncoded(_, item) => add(item.data_type()),
            DataType::Struct(fields) => fields.iter().for_each(|field| add(field.data_type())),
            DataType::Dictionary(_, values) => add(values),
            _ => {}
        }
    }
    Ok(())
}

fn too_deep() -> Error {
    Error::Invalid(format!("a type has more than {DEPTH} nested levels"))
}
