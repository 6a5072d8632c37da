//! An expression in SQL that is compiled when its first value is needed. On-demand features and aggregates use it.
//!
//! Invariant: a value depends only on the inputs of its row, not on the rows that are computed together with it.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicU64, Ordering},
};

use arrow::{
    array::{Array, ArrayRef, RecordBatch, RecordBatchOptions, new_null_array},
    compute::concat,
    datatypes::{DataType as ArrowType, SchemaRef},
};
use lineate_storage::catch_panic;
use lineate_types::{ErrorKind, HasKind, Notice, NoticeCode, Revision};

use crate::{
    Error, Result,
    expressions::{CompileExpression, Expression, FAILURES, WITHOUT_SQL, with_revision},
};

/// Rows that are computed at a time. Their intermediate results fit into the CPU cache.
pub(super) const ROWS_AT_ONCE: usize = 8_192;

/// An expression over some columns.
#[derive(Debug)]
pub(super) struct RowExpression {
    source: ExpressionSource,
    compile: Option<CompileExpression>,
    compiled: OnceLock<Compiled>,
    /// The rows for which it has failed.
    failures: AtomicU64,
}

/// What a definition says about an expression.
#[derive(Debug)]
pub(super) struct ExpressionSource {
    /// What errors call it.
    pub(super) name: String,
    /// What errors say that it is: "an on-demand feature".
    pub(super) role: String,
    pub(super) text: String,
    pub(super) revision: Revision,
    /// The columns that it uses.
    pub(super) inputs: SchemaRef,
    pub(super) data_type: ArrowType,
}

/// An expression, or why it cannot be compiled.
type Compiled = std::result::Result<Arc<dyn Expression>, (ErrorKind, String)>;

impl RowExpression {
    /// Without `compile`, it cannot be computed.
    pub(super) fn new(source: ExpressionSource, compile: Option<CompileExpression>) -> Self {
        Self { source, compile, compiled: OnceLock::new(), failures: AtomicU64::new(0) }
    }

    #[inline]
    pub(super) fn is_compiled(&self) -> bool {
        self.compiled.get().is_some()
    }

    /// Computes the values of some rows, given the columns of the inputs. If the expression fails for a row, the value is null.
    pub(super) fn compute(&self, inputs: Vec<ArrayRef>, rows: usize) -> Result<ArrayRef> {
        self.compute_counting(inputs, rows, true)
    }

    /// Like [`Self::compute`]. Failures only count if it `counts`, so that rows can be computed twice.
    pub(super) fn compute_counting(
        &self,
        inputs: Vec<ArrayRef>,
        rows: usize,
        counts: bool,
    ) -> Result<ArrayRef> {
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        let inputs = RecordBatch::try_new_with_options(self.source.inputs.clone(), inputs, &options)?;
        let expression = self.expression()?;
        let most = ROWS_AT_ONCE;
        if rows <= most {
            return self.values(expression, &inputs, counts);
        }
        let parts = (0..rows).step_by(most);
        let parts =
            parts.map(|start| self.values(expression, &inputs.slice(start, most.min(rows - start)), counts));
        let parts = parts.collect::<Result<Vec<ArrayRef>>>()?;
        Ok(concat(&parts.iter().map(AsRef::as_ref).collect::<Vec<&dyn Array>>())?)
    }

    /// The compiled expression. Compiling takes longer than most lookups, so it is done once, and not before a value is needed. Others that
    /// need one meanwhile wait.
    fn expression(&self) -> Result<&dyn Expression> {
        let compile = || self.compile().map_err(|error| (error.kind(), error.to_string()));
        match self.compiled.get_or_init(compile) {
            Ok(expression) => Ok(expression.as_ref()),
            Err((kind, why)) => Err(Error::Query { kind: *kind, why: why.clone() }),
        }
    }

    fn compile(&self) -> Result<Arc<dyn Expression>> {
        let ExpressionSource { name, role, text, inputs, revision, .. } = &self.source;
        let compile = self.compile.ok_or_else(|| {
            Error::Invalid(format!("`{name}` is {role}, which this program cannot compute: {WITHOUT_SQL}"))
        })?;
        let compiled = compile(text, &with_revision(inputs, *revision))?;
        if compiled.inputs.len() != inputs.fields().len() {
            return Err(Error::Internal(format!(
                "`{name}` does not use the columns that its definition names"
            )));
        }
        Ok(compiled.expression)
    }

    /// Says how often it has failed, if it has.
    pub(super) fn failures(&self) -> Option<Notice> {
        let (ExpressionSource { name, role, .. }, count) =
            (&self.source, self.failures.load(Ordering::Relaxed));
        let times = match count {
            0 => return None,
            1 => "once".to_owned(),
            _ => format!("{count} times"),
        };
        let message = format!(
            "`{name}`, {role}, failed {times} and was null instead; run it in a query to see why, such as an overflow or a division by zero"
        );
        Some(Notice::new(NoticeCode::ExpressionFailed, message).with_cause(times))
    }

    /// The cause is not logged, because it quotes values.
    fn count_failure(&self) {
        FAILURES.fetch_add(1, Ordering::Relaxed);
        if self.failures.fetch_add(1, Ordering::Relaxed) == 0 {
            let ExpressionSource { name, role, .. } = &self.source;
            tracing::info!(name, role, "an expression failed for a row, so its value is null");
        }
    }

    fn values(&self, expression: &dyn Expression, rows: &RecordBatch, counts: bool) -> Result<ArrayRef> {
        let count = rows.num_rows();
        // The engine panics for some values. That is a failure like any other, and must not stop the thread that applies the log.
        match catch_panic(|| expression.evaluate(rows)).map_err(Error::Internal).flatten() {
            Ok(values) if values.len() == count && values.data_type() == &self.source.data_type => Ok(values),
            Ok(values) => Err(Error::Internal(format!(
                "`{}` has {} values of type {} for {count} rows",
                self.source.name,
                values.len(),
                values.data_type()
            ))),
            Err(_) if count <= 1 => {
                if counts && count == 1 {
                    self.count_failure();
                }
                Ok(new_null_array(&self.source.data_type, count))
            }
            Err(_) => {
                let (first, second) = (rows.slice(0, count / 2), rows.slice(count / 2, count - count / 2));
                let (first, second) =
                    (self.values(expression, &first, counts)?, self.values(expression, &second, counts)?);
                Ok(concat(&[first.as_ref(), second.as_ref()])?)
            }
        }
    }
}
