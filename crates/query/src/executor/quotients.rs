//! Computes a statement again with quotients of 256 bits, if 128 were too few (`docs/design/sql-and-exports.md#large-quotients`).
//!
//! Invariant: the result has the columns that were announced, whatever its values are.

use std::sync::Arc;

use arrow::{
    array::{RecordBatch, RecordBatchOptions},
    compute::{CastOptions, cast_with_options},
    datatypes::SchemaRef,
};
use datafusion::{
    execution::TaskContext,
    physical_plan::{ExecutionPlan, execute_stream},
};
use futures::TryStreamExt;
use lineate_types::{ErrorCode, ErrorKind, Problem, WIDE_QUOTIENTS};

use super::{
    host::Host,
    plain,
    result::{send_rows, send_schema},
};
use crate::{Error, Result, protocol::ToHost, value_sizes::rows_bytes};

/// So much of a result is held back, because a statement cannot begin again after its first row was sent.
const HELD_BYTES: usize = 4 * 1024 * 1024;
/// Each batch counts as at least so much.
const LEAST_BATCH_BYTES: usize = 4 * 1024;

type Operators = (Arc<dyn ExecutionPlan>, Arc<TaskContext>);

/// The rows of a result on their way to the host.
struct Sending<'s> {
    host: &'s Host,
    columns: &'s SchemaRef,
    is_derived: bool,
    has_sent: bool,
}

/// Sends columns and rows. `wide` plans the statement with wide rules.
///
/// # Errors
/// The query fails, or a value does not fit its column.
pub(super) async fn send(
    host: &Host,
    ordinary: Operators,
    wide: impl Future<Output = Result<Operators>>,
    is_derived: bool,
) -> Result<()> {
    let columns = plain::schema(&ordinary.0.schema());
    send_schema(host, &ToHost::Columns, columns.clone())?;
    let mut sending = Sending { host, columns: &columns, is_derived, has_sent: false };
    match sending.all(ordinary).await {
        Err(failure) if is_overflow(&failure) && !sending.has_sent => {
            sending.all(wide.await.map_err(|_| failure)?).await
        }
        other => other.map_err(|failure| with_advice(failure, is_derived)),
    }
}

/// Says how to get wide rules, if they could help.
pub(super) fn with_advice(error: Error, is_derived: bool) -> Error {
    if is_derived || !is_overflow(&error) {
        return error;
    }
    advise_wide_quotients(&error.to_string())
}

/// Lineate's clients follow this advice by themselves.
fn advise_wide_quotients(why: &str) -> Error {
    let text = format!("{why}. For quotients of 256 bits, end the statement with {WIDE_QUOTIENTS}");
    Problem::invalid(text).with_code(ErrorCode::NeedsWideQuotients).into()
}

fn is_overflow(error: &Error) -> bool {
    match error {
        Error::Overflow(_) => true,
        // The engine has no type for a decimal that has too many digits.
        Error::Engine { kind: ErrorKind::Invalid, message } => message.contains("Decimal128"),
        _ => false,
    }
}

impl Sending<'_> {
    async fn all(&mut self, (plan, context): Operators) -> Result<()> {
        let (mut rows, mut held, mut bytes) = (execute_stream(plan, context)?, Vec::new(), 0_usize);
        while let Some(batch) = rows.try_next().await? {
            let batch = self.as_announced(&batch)?;
            bytes = bytes.saturating_add(rows_bytes(&batch, &(0..batch.num_rows())).max(LEAST_BATCH_BYTES));
            held.push(batch);
            if bytes > HELD_BYTES {
                self.flush(&mut held)?;
            }
        }
        self.flush(&mut held)
    }

    fn flush(&mut self, held: &mut Vec<RecordBatch>) -> Result<()> {
        self.has_sent = true;
        held.drain(..).try_for_each(|batch| send_rows(self.host, &batch, 0..batch.num_rows()))
    }

    fn as_announced(&self, rows: &RecordBatch) -> Result<RecordBatch> {
        // Otherwise a value that does not fit would become null.
        let strict = CastOptions { safe: false, ..CastOptions::default() };
        let columns = rows.columns().iter().zip(self.columns.fields()).map(|(values, column)| {
            cast_with_options(values, column.data_type(), &strict).map_err(|_| {
                let why = format!(
                    "a value of `{}` does not fit {}; cast this result to DOUBLE, or to fewer places, such as DECIMAL(38, 4)",
                    column.name(),
                    column.data_type()
                );
                if self.is_derived { Error::Invalid(why) } else { advise_wide_quotients(&why) }
            })
        });
        let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
        Ok(RecordBatch::try_new_with_options(
            self.columns.clone(),
            columns.collect::<Result<_>>()?,
            &options,
        )?)
    }
}
