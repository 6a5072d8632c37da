//! Adds whole tables to views, as drivers do it.

use arrow_flight::{
    PutResult,
    sql::{CommandStatementIngest, DoPutUpdateResult, TableExistsOption},
};
use lineate_node::{Pusher, api::Reading};
use lineate_service::{App, Error, Result, streams::Incoming, trace, writes::push};
use prost::Message;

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
    let written = push::write_all(app, &pusher, &mut incoming).await?;
    let result = DoPutUpdateResult { record_count: i64::try_from(written).unwrap_or(i64::MAX) };
    Ok(PutResult { app_metadata: result.encode_to_vec().into() })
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
    push::open(app, &view, &Reading { is_strict: true, ..Reading::default() })
}
