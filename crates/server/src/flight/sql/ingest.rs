//! Adds whole tables to views, as drivers do it.

use arrow_flight::{
    PutResult,
    sql::{CommandStatementIngest, DoPutUpdateResult, TableExistsOption},
};
use lineate_node::{InputRows, Pusher, api::Reading};
use lineate_types::{HasKind, limits};
use prost::Message;

use crate::{
    Error, Result,
    app::App,
    flight::incoming::{Arrived, Incoming},
    grpc, trace,
};

/// Writes the rows of a table to a view, and returns their number. `project` is that of a view which is named without one.
///
/// # Errors
/// The request is not a plain append to a view, or a row does not fit. Rows before it stay.
pub(super) async fn rows(
    app: &App,
    command: CommandStatementIngest,
    project: String,
    mut incoming: Incoming,
) -> Result<PutResult> {
    let pusher = pusher(app, command, project)?;
    let written = write_all(app, &pusher, &mut incoming).await?;
    let result = DoPutUpdateResult { record_count: i64::try_from(written).unwrap_or(i64::MAX) };
    Ok(PutResult { app_metadata: result.encode_to_vec().into() })
}

/// Writes all rows of a stream, and returns their number.
///
/// # Errors
/// A row does not fit. Rows before it stay, and the error says how many.
pub(in crate::flight) async fn write_all(app: &App, pusher: &Pusher, incoming: &mut Incoming) -> Result<u64> {
    let mut written = 0;
    let writing = write(app, pusher, incoming, &mut written).await;
    writing.map_err(|error| match written {
        0 => error,
        _ => {
            let why = format!("{error}; {written} rows before that were written");
            lineate_node::Error::Query { kind: error.kind(), why }.into()
        }
    })?;
    Ok(written)
}

fn pusher(app: &App, command: CommandStatementIngest, project: String) -> Result<Pusher> {
    let app = &app.for_writing()?;
    let adds_rows =
        command.table_definition_options.is_none_or(|mode| mode.if_exists() == TableExistsOption::Append);
    let is_in_transaction = command.transaction_id.is_some_and(|id| !id.is_empty());
    if !adds_rows || command.temporary || is_in_transaction {
        return Err(Error::Invalid(
            "rows can only be added to a view that exists, without a transaction; use the mode `append`"
                .to_owned(),
        ));
    }
    let project = command.schema.filter(|schema| !schema.is_empty()).unwrap_or(project);
    let view = if project.is_empty() { command.table } else { format!("{project}/{}", command.table) };
    trace::about("view", &view);
    // A driver cannot show which columns were left out.
    grpc::pusher(app, &view, &Reading { is_strict: true, ..Reading::default() })
}

async fn write(app: &App, pusher: &Pusher, incoming: &mut Incoming, written: &mut u64) -> Result<()> {
    while let Some(Arrived { batch, .. }) = incoming.next().await? {
        for first in (0..batch.num_rows()).step_by(limits::INTAKE_BATCH_ROWS) {
            let rows = limits::INTAKE_BATCH_ROWS.min(batch.num_rows() - first);
            let push = pusher.prepare(InputRows::Arrow(batch.slice(first, rows)), *written, None).await?;
            let rows = pusher.write(push).await?.await?.rows;
            app.metrics().rows_written(rows);
            *written += rows;
        }
    }
    Ok(())
}
