//! Delta tables in the data directory.

use std::path::{self, Path};

use lineate_proto::v1::{LinkDeltaTableRequest, LinkedDeltaTable};

use crate::{App, Result, catalog::view_named, messages::parse, reads::Action, trace};

/// Creates, updates or deletes the table of a view. If no version is named, the tables of all versions are deleted.
///
/// # Errors
/// The view does not exist or cannot have such a table, or too much other work is running.
pub async fn link(app: &App, request: LinkDeltaTableRequest) -> Result<LinkedDeltaTable> {
    let LinkDeltaTableRequest { view: name, stop } = request;
    let _permit = app.heavy_permit()?;
    let view = view_named(app, &name)?;
    trace::about("view", &name);
    if stop {
        let directory = match parse::reference("view", &name)?.name.version {
            Some(_) => app.node().exports().unlink_delta_table(view).await?,
            None => app.node().exports().unlink_delta_tables(view).await?,
        };
        return Ok(LinkedDeltaTable { directory: shown(&directory), ..LinkedDeltaTable::default() });
    }
    // Other programs read the files of the table without the store, so only this is recorded.
    app.record_scan_of_view(Action::Download, &view).await?;
    let (table, up_to) = app.node().exports().link_delta_table(view).await?;
    Ok(LinkedDeltaTable {
        directory: shown(&table.directory),
        version: table.version,
        rows: table.rows,
        time_us: app.time_us(up_to),
    })
}

/// A path for a caller that has another working directory.
fn shown(directory: &Path) -> String {
    path::absolute(directory).unwrap_or_else(|_| directory.to_owned()).display().to_string()
}
