//! Expressions of on-demand features.
//!
//! `lineate-query` compiles them, and the program passes the compiler to the node. So lookups and training sets
//! evaluate expressions without linking a query engine.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use arrow::{
    array::{ArrayRef, RecordBatch},
    datatypes::{Schema, SchemaRef},
};
use lineate_segment::schema::arrow_field;
use lineate_state::catalog::CheckedExpression;
use lineate_types::{DataType, Notice, Revision};

use crate::Result;

/// Why a program has no engine, and what to do.
pub(crate) const WITHOUT_SQL: &str =
    "it was built without SQL; `cargo install --locked --path crates/lineate` builds all of it";

/// The key in the metadata of columns that tells the compiler the revision.
const REVISION_KEY: &str = "lineate.revision";

pub(crate) static FAILURES: AtomicU64 = AtomicU64::new(0);

/// Computes one value for each row. The value depends on nothing but the row.
pub trait Expression: fmt::Debug + Send + Sync {
    /// Computes the values of some rows, which have the columns that the expression was compiled for.
    ///
    /// # Errors
    /// A row has no value, such as after a division by zero.
    fn evaluate(&self, rows: &RecordBatch) -> Result<ArrayRef>;

    /// What its author should know about it.
    fn review(&self) -> Review {
        Review::default()
    }
}

/// What the author of an expression should know about it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Review {
    /// One sentence for each operator that may not mean what it seems to. It names the alternative, but not the expression.
    pub warnings: Vec<Notice>,
    /// Whether the latest revision could return another value or type than the first one, or refuses the expression.
    pub is_corrected: bool,
    /// If the values of the revisions only differ in rare cases, these cases: "for NaN or -0.0".
    pub differs_only: Option<&'static str>,
    /// The revisions after the second that changed its values, in ascending order, each with the cases: "for a float beside a decimal".
    pub changes: Vec<(Revision, &'static str)>,
}

impl Review {
    /// The cases of the earliest change that a revision lacks. Not for the first revision, which has [`Self::differs_only`].
    pub fn difference_since(&self, revision: Revision) -> Option<&'static str> {
        let change_in = |later| self.changes.iter().find(|(changed_in, _)| *changed_in == later);
        revision.successors().find_map(change_in).map(|(_, cases)| *cases)
    }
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
    check_in(Revision::LATEST, compile, text, columns)
}

/// Like [`check`], by the rules of a revision.
pub fn check_in(
    revision: Revision,
    compile: Option<CompileExpression>,
    text: &str,
    columns: &[(String, DataType)],
) -> std::result::Result<CheckedExpression, String> {
    let compile =
        compile.ok_or_else(|| format!("this program cannot compute on-demand features: {WITHOUT_SQL}"))?;
    let compiled = compile(text, &schema_of(columns, revision)).map_err(|error| error.to_string())?;
    let inputs = compiled.inputs.iter().filter_map(|position| columns.get(*position));
    let inputs = inputs.map(|(name, _)| name.clone()).collect();
    Ok(CheckedExpression { data_type: compiled.data_type, inputs })
}

/// Reviews an expression. One that cannot be compiled counts as corrected.
pub fn review(compile: Option<CompileExpression>, text: &str, columns: &[(String, DataType)]) -> Review {
    let compiled = compile.and_then(|compile| compile(text, &schema_of(columns, Revision::LATEST)).ok());
    compiled
        .map_or(Review { is_corrected: true, ..Review::default() }, |compiled| compiled.expression.review())
}

/// The same columns, for an expression that is compiled by the rules of a revision.
pub fn with_revision(columns: &Schema, revision: Revision) -> SchemaRef {
    Arc::new(columns.clone().with_metadata([(REVISION_KEY.to_owned(), revision.to_string())]))
}

/// The revision that [`with_revision`] has set, or else the latest one.
pub fn revision_of(columns: &Schema) -> Revision {
    match columns.metadata().get(REVISION_KEY).and_then(|number| number.parse::<u32>().ok()) {
        Some(number) if number == Revision::CHECKER.number() => Revision::CHECKER,
        number => number.and_then(Revision::new).unwrap_or(Revision::LATEST),
    }
}

/// How often an expression of a feature has failed for a row in this process, so that its value was null.
pub fn failures() -> u64 {
    FAILURES.load(Ordering::Relaxed)
}

fn schema_of(columns: &[(String, DataType)], revision: Revision) -> SchemaRef {
    let fields = columns.iter().map(|(name, data_type)| arrow_field(name, data_type, true));
    with_revision(&Schema::new(fields.collect::<Vec<_>>()), revision)
}
