//! Reads the lookups behind the rows of a log. The rows have the columns of [`lineate_node::ranked_history_schema`].

use std::{collections::BTreeSet, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray, RecordBatch, StringArray},
    compute::cast,
    datatypes::{DataType, TimestampMicrosecondType},
    error::ArrowError,
};
use lineate_node::{LogLayout, PredictionLog, ServicePlan};
use lineate_segment::schema::COMMIT_TIME_COLUMN;
use lineate_state::catalog::Catalog;
use lineate_training::LoggedLookups;
use lineate_types::{Name, TimestampUs, ViewDefinition};
use serde_json::Value;

pub(super) use crate::predictions::cells::{cell, model, model_title, text};
use crate::{App, Result};

/// A version of a service, and where a log has its columns.
pub(super) struct LoggedService {
    pub(super) plan: Arc<ServicePlan>,
    /// The keys that are sent, each with its name in the log.
    pub(super) keys: Vec<(String, Name)>,
    /// The other values that are sent, likewise.
    pub(super) request: Vec<(String, Name)>,
    /// The name of each column of the output, if the log has it.
    pub(super) features: Vec<Option<Name>>,
    /// The columns that can have the time of the lookup, before `as_of`.
    times: Vec<Name>,
    /// Those that can have the prediction.
    pub(super) outputs: Vec<Name>,
}

impl LoggedService {
    /// The service that rows name by a title, also if it was retired or removed. The inner error says why its lookups cannot be read.
    pub(super) fn of(
        app: &App,
        catalog: &Catalog,
        view: &ViewDefinition,
        title: &str,
    ) -> Result<std::result::Result<Self, String>> {
        let found = PredictionLog::of(view).and_then(|log| Some((log, log.service(catalog, title)?)));
        let Some((log, (service, columns))) = found else {
            return Ok(Err(format!("the log names the service `{title}`, which does not exist")));
        };
        let plan = Arc::new(app.node().reads().plan_in(catalog, service)?);
        let logged = |column: &str| columns.get(column).map(|feature| feature.name.clone());
        let keys: Vec<Name> = plan.key_columns()?.into_iter().map(|(name, _)| name).collect();
        let request = plan.request_columns().iter().map(|(name, _)| name).filter(|name| !keys.contains(name));
        let sent = |name: &Name| Some((name.to_string(), logged(name.as_str())?));
        let request: Option<Vec<_>> = request.map(sent).collect();
        let Some((keys, request)) = keys.iter().map(sent).collect::<Option<Vec<_>>>().zip(request) else {
            return Ok(Err(format!("{view} lacks a column that lookups of {service} send")));
        };
        let taken: BTreeSet<&Name> = columns.values().map(|feature| &feature.name).collect();
        let is_output = |name: &&Name| {
            !taken.contains(*name)
                && (name.as_str() == LogLayout::OUTPUT || name.as_str().starts_with("output_"))
        };
        Ok(Ok(Self {
            features: plan.output.fields().iter().map(|field| logged(field.name())).collect(),
            times: log.lookup_times(|name| taken.contains(name)).into_iter().cloned().collect(),
            outputs: view.features.iter().map(|feature| &feature.name).filter(is_output).cloned().collect(),
            plan,
            keys,
            request,
        }))
    }

    /// The lookups of some rows that name this service.
    pub(super) fn lookups(&self, app: &App, rows: &RecordBatch) -> Result<LoggedLookups> {
        let column = |name: &Name| rows.column_by_name(name.as_str()).cloned();
        let sent = self.keys.iter().chain(&self.request);
        let sent = sent.filter_map(|(name, logged)| Some((name.clone(), column(logged)?))).collect();
        let values: Vec<Option<ArrayRef>> = self.features.iter().map(|name| column(name.as_ref()?)).collect();
        let mut times = times_in(rows, LogLayout::TIME);
        for past in self.times.iter().rev().filter_map(column) {
            for (time, past) in times.iter_mut().zip(past.as_primitive::<TimestampMicrosecondType>()) {
                *time = past.map_or(*time, TimestampUs);
            }
        }
        let corrections = app.node().time().clock_corrections();
        let logged =
            times_in(rows, COMMIT_TIME_COLUMN).into_iter().map(|time| corrections.commit_time_at(time));
        Ok(LoggedLookups::new(sent, times, logged.collect(), values)?)
    }

    /// The prediction in the first row.
    pub(super) fn output(&self, rows: &RecordBatch) -> Value {
        let has_value =
            |name: &&Name| rows.column_by_name(name.as_str()).is_some_and(|column| column.is_valid(0));
        self.outputs.iter().find(has_value).map_or(Value::Null, |name| cell(rows, name.as_str(), 0))
    }
}

/// The values of a column of times that is never null.
pub(super) fn times_in(rows: &RecordBatch, name: &str) -> Vec<TimestampUs> {
    let column =
        rows.column_by_name(name).and_then(|column| column.as_primitive_opt::<TimestampMicrosecondType>());
    column.into_iter().flat_map(|times| times.values().iter().copied()).map(TimestampUs).collect()
}

/// The values of a column as text.
pub(super) fn texts_in(rows: &RecordBatch, name: &str) -> std::result::Result<StringArray, ArrowError> {
    let column = rows.column(rows.schema_ref().index_of(name)?);
    Ok(cast(column, &DataType::Utf8)?.as_string::<i32>().clone())
}
