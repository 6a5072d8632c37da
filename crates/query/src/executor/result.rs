//! Sends the result of a query to the host.

use std::{ops::Range, sync::Arc};

use arrow::{array::RecordBatch, datatypes::SchemaRef};
use datafusion::{
    execution::TaskContext,
    physical_plan::{ExecutionPlan, execute_stream},
};
use futures::TryStreamExt;

use super::{host::Host, plain, planned::Planned, table::ScanExec};
use crate::{Error, Result, protocol::ToHost, value_sizes::rows_bytes};

/// Larger batches are split. The server has a few of each query in its memory.
const BATCH_BYTES: usize = 2 * 1024 * 1024;
/// The longest row. With the padding of its buffers, it fits into a message to a client.
const ROW_BYTES: usize = 8 * 1024 * 1024;

/// Sends the parameters and the columns of a statement. For a derived view, also what they depend on.
///
/// # Errors
/// It has an error that is only found when it is optimized.
pub(super) async fn describe(host: &Host, mut planned: Planned) -> Result<()> {
    let warnings = if planned.sources.is_none() { planned.ad_hoc_warnings()? } else { Vec::new() };
    if let Some(sources) = planned.sources.take() {
        host.send(&ToHost::Sources(sources), None)?;
        host.send(&ToHost::Warnings(planned.warnings()?), None)?;
        host.send(&ToHost::PassedKeys(planned.passed_keys()), None)?;
        host.send(&ToHost::Origins(planned.origins()), None)?;
    }
    host.send(&ToHost::Inputs(planned.tables()?), None)?;
    let parameters = planned.parameter_types()?;
    let mut columns = plain::schema(planned.columns().await?.as_ref());
    for (key, value) in warnings {
        Arc::make_mut(&mut columns).metadata.insert(key, value);
    }
    send_schema(host, &ToHost::Parameters, parameters)?;
    send_schema(host, &ToHost::Columns, columns)
}

/// Sends columns and rows. Blocks while the host takes none.
///
/// # Errors
/// The query fails, or a row is too long.
pub(super) async fn send(host: &Host, plan: Arc<dyn ExecutionPlan>, context: Arc<TaskContext>) -> Result<()> {
    let columns = plain::schema(&plan.schema());
    // Before anything is read, because the host can send rows to the client itself.
    send_schema(host, &ToHost::Columns, columns.clone())?;
    if let Some(scan) = plan.downcast_ref::<ScanExec>().filter(|_| columns == plan.schema()) {
        scan.make_result();
    }
    let mut rows = execute_stream(plan, context)?;
    while let Some(batch) = rows.try_next().await? {
        send_rows(host, &plain::batch(&batch, &columns)?, 0..batch.num_rows())?;
    }
    Ok(())
}

pub(super) fn send_schema(host: &Host, message: &ToHost, schema: SchemaRef) -> Result<()> {
    host.send(message, Some(&RecordBatch::new_empty(schema)))
}

pub(super) fn send_rows(host: &Host, batch: &RecordBatch, rows: Range<usize>) -> Result<()> {
    let bytes = rows_bytes(batch, &rows);
    match rows.len() {
        0 => Ok(()),
        1 if bytes > ROW_BYTES => Err(Error::exhausted(format!(
            "a row of the result has {bytes} bytes, but at most {ROW_BYTES} are allowed; return several rows instead"
        ))),
        count if count == 1 || bytes <= BATCH_BYTES => {
            host.send(&ToHost::Rows, Some(&batch.slice(rows.start, count)))
        }
        count => {
            let middle = rows.start + count / 2;
            send_rows(host, batch, rows.start..middle)?;
            send_rows(host, batch, middle..rows.end)
        }
    }
}
