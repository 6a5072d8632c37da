//! Reads the rows of a training set.

use std::ops::Range;

use arrow::datatypes::SchemaRef;
use lineate_state::meta::DatasetState;
use lineate_training::DatasetRows;

use crate::{
    App, Result, blocking,
    reads::Action,
    streams::{RowStream, read_rows},
    trace,
};

/// The columns of a training set. This reads its first file, so it must run on a blocking thread.
///
/// # Errors
/// The file is missing or damaged.
pub fn schema(app: &App, dataset: &DatasetState) -> Result<SchemaRef> {
    Ok(DatasetRows::new(app.node(), dataset)?.schema().clone())
}

/// Streams the rows of the training set that `find` returns: a range of them, or all. `find` runs on a blocking thread.
///
/// # Errors
/// Those of `find`, too much is being read, or a file is missing or damaged.
pub async fn read(
    app: &App,
    find: impl FnOnce(&App) -> Result<(DatasetState, Option<Range<usize>>)> + Send + 'static,
) -> Result<RowStream> {
    let reader = app.clone();
    let (state, permit, batches) = blocking(move || {
        let (state, rows) = find(&reader)?;
        let permit = reader.stream_permit_for(Some(state.draft.project.clone()))?;
        let all = DatasetRows::new(reader.node(), &state)?;
        let batches = match rows {
            Some(rows) => all.part(rows),
            None => all,
        };
        Ok((state, permit, batches))
    })
    .await?;
    app.record_scan_of_dataset(Action::Download, &state).await?;
    trace::about("dataset", &format!("{}/{}@v{}", state.draft.project, state.draft.name, state.version));
    Ok(read_rows(app, permit, batches.schema().clone(), move |send| {
        for batch in batches {
            send(batch?)?;
        }
        Ok(())
    }))
}
