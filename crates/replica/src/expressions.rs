//! Expressions of on-demand features.
//!
//! `lineate-query` compiles them, and the program passes the compiler to the node. So lookups and training sets
//! evaluate expressions without linking a query engine.

use std::{fmt, sync::Arc};

use arrow::{
    array::{ArrayRef, RecordBatch},
    datatypes::{Schema, SchemaRef},
};
use lineate_segment::schema::arrow_field;
use lineate_state::catalog::CheckedExpression;
use lineate_types::DataType;

use crate::Result;

/// Why a program has no engine, and what to do.
pub(crate) const WITHOUT_SQL: &str =
    "it was built without SQL; `cargo install --locked --path crates/lineate` builds all of it";

/// Computes one value for each row. The value depends on nothing but the row.
pub trait Expression: fmt::Debug + Send + Sync {
    /// Computes the values of some rows, which have the columns that the expression was compiled for.
    ///
    /// # Errors
    /// A row has no value, such as after a division by zero.
    fn evaluate(&self, rows: &RecordBatch) -> Result<ArrayRef>;
}

/// An expression that can be evaluated.
#[derive(Debug, Clone)]
pub struct CompiledExpression {
    /// The type of its values.
    pub data_type: DataType,
    /// The positions of the columns that it uses, in ascending order.
    pub inputs: Vec<usize>,
    /// The expression. Its rows have only these columns.
    pub expression: Arc<dyn Expression>,
}

/// Compiles an expression in SQL over some columns.
///
/// # Errors
/// The expression is invalid, too large, or has other values each time.
pub type CompileExpression = fn(&str, &SchemaRef) -> Result<CompiledExpression>;

/// Finds the type and the inputs of an expression over columns, which are given by name and type. Says what is wrong with it.
pub fn check(
    compile: Option<CompileExpression>,
    text: &str,
    columns: &[(String, DataType)],
) -> std::result::Result<CheckedExpression, String> {
    let compile =
        compile.ok_or_else(|| format!("this program cannot compute on-demand features: {WITHOUT_SQL}"))?;
    let fields = columns.iter().map(|(name, data_type)| arrow_field(name, data_type, true));
    let schema = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
    let compiled = compile(text, &schema).map_err(|error| error.to_string())?;
    let inputs = compiled.inputs.iter().filter_map(|position| columns.get(*position));
    let inputs = inputs.map(|(name, _)| name.clone()).collect();
    Ok(CheckedExpression { data_type: compiled.data_type, inputs })
}
