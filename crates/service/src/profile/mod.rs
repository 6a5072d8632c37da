//! What the values of a column look like: how many are missing, their range, and a histogram.

mod column;

use std::sync::Arc;

use arrow::{
    array::AsArray,
    compute::{filter, not},
};
use lineate_node::{WantedRows, api::Freshness, history_schema};
use lineate_training::DatasetRows;
use lineate_types::{Name, ViewDefinition, limits};

use crate::{
    App, Error, Result, blocking, datasets, lookup,
    reads::Action,
    views::{activity, rows::check_readable},
};
use column::Profiler;

pub use column::{Bin, Profile};

/// Of a view with more rows, those of some entities are read.
const VIEW_ROWS: u64 = 10_000_000;
/// Of a training set, the first rows are read that have about so many values.
const DATASET_VALUES: usize = 20_000_000;

/// The profiles of some columns.
#[derive(Debug)]
pub struct Profiles {
    /// The name and the profile of each column.
    pub columns: Vec<(String, Profile)>,
    /// Whether only some of the rows were read.
    pub is_partial: bool,
}

/// Profiles a feature over all versions of the rows of its view, without tombstones.
///
/// # Errors
/// The view has no such feature or no rows of its own, the caller lacks the role in its project, or too much is being read.
pub async fn of_feature(app: &App, view: &ViewDefinition, feature: &Name) -> Result<Profiles> {
    check_readable(app, view)?;
    let (permit, schema) = (app.stream_permit_for(Some(view.project.clone()))?, history_schema(view));
    let (position, field) = schema
        .column_with_name(feature.as_str())
        .ok_or_else(|| Error::Invalid(format!("{view} has no feature `{feature}`")))?;
    let (mut profiler, name) = (Profiler::new(field), feature.to_string());
    let columns = [position, schema.fields().len() - 2];
    let share = VIEW_ROWS as f64 / activity::extent(app, view)?.rows.max(VIEW_ROWS) as f64;
    let buckets = (f64::from(limits::BUCKETS) * share).ceil() as u16;
    let up_to = lookup::time(app, None, Freshness::default()).await?.read_point();
    app.record_scan_of_view(Action::Query, view).await?;
    let reads = app.node().reads();
    let rows = reads.open_rows(Arc::new(view.clone()), up_to, WantedRows::EVERYTHING, Arc::default()).await?;
    blocking(move || {
        let _permit = permit;
        rows.read_share(0..buckets, &columns, limits::BATCH_ROWS, &Default::default(), &mut |batch| {
            let kept = not(batch.column(1).as_boolean()).and_then(|kept| filter(batch.column(0), &kept));
            profiler.add(&kept.map_err(lineate_segment::Error::from)?)
        })?;
        Ok(Profiles { columns: vec![(name, profiler.finish())], is_partial: buckets < limits::BUCKETS })
    })
    .await
}

/// Profiles some columns of a training set.
///
/// # Errors
/// It does not exist, the caller lacks the role in its project, too much is being read, or a file is damaged.
pub async fn of_dataset(app: &App, dataset: &str, columns: Vec<String>) -> Result<Profiles> {
    let (permit, state, app) = (app.stream_permit()?, datasets::find(app, dataset)?, app.clone());
    app.record_scan_of_dataset(Action::Query, &state).await?;
    blocking(move || {
        let _permit = permit;
        let rows = DatasetRows::new(app.node(), &state)?;
        let positions: Vec<usize> =
            columns.iter().filter_map(|name| rows.schema().index_of(name).ok()).collect();
        let most = (DATASET_VALUES / positions.len().max(1)).min(state.draft.rows as usize);
        let rows = rows.part(0..most).select(positions)?;
        let schema = rows.schema().clone();
        let mut profilers: Vec<Profiler> = schema.fields().iter().map(|field| Profiler::new(field)).collect();
        for batch in rows {
            profilers
                .iter_mut()
                .zip(batch?.columns())
                .try_for_each(|(profiler, column)| profiler.add(column))?;
        }
        let names = schema.fields().iter().map(|field| field.name().clone());
        let columns = names.zip(profilers.into_iter().map(Profiler::finish)).collect();
        Ok(Profiles { columns, is_partial: (most as u64) < state.draft.rows })
    })
    .await
}
