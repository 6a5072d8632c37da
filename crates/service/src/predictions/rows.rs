//! Turns predictions into rows of their log, and writes them.
//!
//! Features are typed columns and not one JSON text, so that queries can compare them and models can train on them.

use std::{collections::BTreeSet, iter::repeat_n, sync::Arc};

use arrow::{
    array::{
        Array, ArrayRef, AsArray, NullArray, RecordBatch, RecordBatchOptions, StringArray,
        TimestampMicrosecondArray,
    },
    datatypes::{DataType as ArrowType, Field, Schema, TimestampMicrosecondType},
};
use lineate_intake::convert_columns;
use lineate_node::{InputRows, LogLayout, ServicePlan, api::Reading};
use lineate_proto::v1::{self, LogPredictionsReply};
use lineate_types::{
    AccessRole, DataType, DurationUs, Name, Notice, NoticeCode, SessionPosition, VersionedName,
};

use super::definition::{Log, fixed};
use crate::{App, Error, Result, messages::parse, writes::push};

/// The time that a lookup asked for, among the columns of [`Predictions::new`].
pub(super) const AT: &str = "at";
const REQUEST_ID_BYTES: usize = 255;

/// Values with their field, whose metadata can say how they are to be read.
pub(super) type Column = (Field, ArrayRef);

/// A version of a model, and its log.
pub(super) struct Destination {
    /// `project/name@vN`.
    model: String,
    log: Log,
}

/// Predictions that have asked the same version of a service.
pub(super) struct Predictions {
    /// The version of the service, with its project if the caller named it.
    service: String,
    /// The project and the name of that service.
    asked: (Name, Name),
    /// What the log has of the service.
    columns: Vec<(String, DataType)>,
    /// One for each of these columns.
    values: Vec<Column>,
    ids: Column,
    outputs: Column,
    request_ids: Option<Column>,
    /// The time that each lookup was for, and when the store was read.
    times: Vec<(i64, i64)>,
}

impl Predictions {
    /// `own` and `values` are the `predictions` and `values` of a `LogPredictionRowsRequest`. Blocks.
    ///
    /// # Errors
    /// There is no such service, the caller may not look it up, or a column is missing or wrong.
    pub(super) fn new(app: &App, service: &str, own: &RecordBatch, values: &RecordBatch) -> Result<Self> {
        let reference = parse::reference("service", service)?;
        if reference.name.version.is_none() {
            let advice = format!("write the one that the lookup named, such as `{service}@v1`");
            return Err(Error::Invalid(format!("`{service}` has no version; {advice}")));
        }
        let reader = app.with_role(AccessRole::Read);
        let project = reader.project_of_lookup(reference.project, &reference.name.name, false)?;
        let plan = app.node().definitions().service_plan(project.as_ref(), &reference.name);
        let plan =
            plan.map_err(|error| app.without_other_services(project.as_ref(), &reference.name, error))?;
        let columns = LogLayout::columns_of(&app.catalog(), &plan.service)
            .ok_or_else(|| lineate_node::Error::NotFound(format!("a view of `{service}` was removed")))?;
        if own.num_rows() != values.num_rows() {
            let (outputs, entities) = (own.num_rows(), values.num_rows());
            return Err(one_for_each("predictions", outputs, entities));
        }
        let known = [LogLayout::KEY, LogLayout::OUTPUT, LogLayout::TIME, AT, LogLayout::REQUEST_ID];
        let mut names = own.schema_ref().fields().iter().map(|field| field.name().as_str());
        if let Some(unknown) = names.find(|name| !known.contains(name)) {
            let known = known.join(", ");
            return Err(Error::Invalid(format!(
                "the predictions have `{unknown}`; their columns are {known}"
            )));
        }
        let optional = |name: &'static str, data_type| {
            let column = own.column_by_name(name).map(|_| converted(own, name, data_type));
            column.transpose().map(|column| column.filter(|(_, array)| array.null_count() < array.len()))
        };
        let request_ids = optional(LogLayout::REQUEST_ID, DataType::String)?;
        let texts = request_ids.iter().flat_map(|(_, ids)| ids.as_string::<i32>()).flatten();
        texts.into_iter().try_for_each(check_request_id)?;
        let (_, as_of) = converted(own, LogLayout::TIME, DataType::Timestamp)?;
        if as_of.null_count() > 0 {
            return Err(Error::Invalid("a prediction has no `as_of`; send that of its lookup".into()));
        }
        let as_of = as_of.as_primitive::<TimestampMicrosecondType>().values();
        let mut times: Vec<(i64, i64)> = as_of.iter().map(|as_of| (*as_of, *as_of)).collect();
        if let Some((_, asked)) = optional(AT, DataType::Timestamp)? {
            for ((at, _), asked) in times.iter_mut().zip(asked.as_primitive::<TimestampMicrosecondType>()) {
                *at = asked.unwrap_or(*at);
            }
        }
        Ok(Self {
            service: service.to_owned(),
            asked: (plan.service.project.clone(), plan.service.name.clone()),
            values: of_service(&plan, &columns, values)?,
            columns,
            ids: column(own, LogLayout::KEY)?,
            outputs: column(own, LogLayout::OUTPUT)?,
            request_ids,
            times,
        })
    }

    /// When the lookup of each prediction read the store.
    pub(super) fn read_times_us(&self) -> impl Iterator<Item = i64> {
        self.times.iter().map(|(_, as_of)| *as_of)
    }

    /// Chooses the columns of the log. Returns the values under their names there.
    fn place(
        &self,
        layout: &mut LogLayout,
        output: &DataType,
        ttl: Option<DurationUs>,
    ) -> Option<Vec<Column>> {
        let named = |name: String, (field, array): &Column| (field.clone().with_name(name), array.clone());
        let names = layout.place_service(&self.columns)?;
        let mut placed: Vec<Column> =
            names.into_iter().zip(&self.values).map(|(name, one)| named(name, one)).collect();
        placed.push(self.ids.clone());
        if *self.outputs.0.data_type() != ArrowType::Null {
            placed.push(named(layout.place(LogLayout::OUTPUT, output)?, &self.outputs));
        }
        if let Some(ids) = &self.request_ids {
            placed.push(named(layout.place(LogLayout::REQUEST_ID, &DataType::String)?, ids));
        }
        // With the time that it was looked up for, such a prediction would be too old for the log at once.
        let is_old = |(at, as_of): &(i64, i64)| ttl.is_some_and(|ttl| as_of.saturating_sub(*at) >= ttl.0);
        let event_times = self.times.iter().map(|times| Some(if is_old(times) { times.1 } else { times.0 }));
        placed.push(timestamps(LogLayout::TIME, event_times));
        if self.times.iter().any(is_old) {
            let name = layout.place(LogLayout::LOOKED_UP_AT, &DataType::Timestamp)?;
            placed.push(timestamps(&name, self.times.iter().map(|times| is_old(times).then_some(times.0))));
        }
        placed.push(repeated(LogLayout::SERVICE, &self.service, self.times.len()));
        Some(placed)
    }
}

impl Destination {
    /// Blocks.
    ///
    /// # Errors
    /// There is no such model, the caller neither writes in its project nor serves what it was trained on, or the retention is no duration.
    pub(super) fn of(app: &App, model: &str, retention: &str) -> Result<Self> {
        let retention = Some(retention).filter(|text| !text.is_empty()).map(str::parse::<DurationUs>);
        let retention =
            retention.transpose().map_err(|cause| Error::Invalid(format!("retention: {cause}")))?;
        let found =
            app.with_role(AccessRole::Write).served_model(model.strip_prefix("model:").unwrap_or(model))?;
        let (project, name) = (found.draft.project, found.draft.name);
        let model = format!("{project}/{name}@v{}", found.version);
        Ok(Self { model, log: Log { project, name: LogLayout::view_of(&name), retention } })
    }

    /// Defines the log, with a column for outputs of a type.
    pub(super) async fn define(self, app: &App, output: Option<DataType>) -> Result<LogPredictionsReply> {
        let place = move |layout: &mut LogLayout, _| match &output {
            Some(output) => layout.place(LogLayout::OUTPUT, output).map(drop),
            None => Some(()),
        };
        let (layout, ()) = self.log.define(app, place).await?;
        Ok(self.reply(&layout))
    }

    /// Writes predictions as one batch. The log gets the columns that it lacks.
    pub(super) async fn write(
        self,
        app: &App,
        predictions: Predictions,
        output: DataType,
        position: Option<SessionPosition>,
    ) -> Result<LogPredictionsReply> {
        self.check_service(app, &predictions)?;
        let rows = predictions.times.len();
        let place = move |layout: &mut LogLayout, ttl| predictions.place(layout, &output, ttl);
        let (layout, mut columns) = self.log.define(app, place).await?;
        columns.push(repeated(LogLayout::MODEL, &self.model, rows));
        let view = VersionedName { name: self.log.name.clone(), version: None };
        // A strict reading would refuse outputs whose fields have capitals.
        let (project, reading) = (Some(&self.log.project), Reading::default());
        let pusher = app.node().writes().pusher_named(app.principal(), project, &view, &reading)?;
        // They belong to other services, or to outputs of other types.
        let features = pusher.view().into_iter().flat_map(|view| &view.features);
        let mut absent: BTreeSet<&str> = features.map(|feature| feature.name.as_str()).collect();
        columns.iter().for_each(|(field, _)| _ = absent.remove(field.name().as_str()));
        columns.extend(absent.iter().map(|name| plain(name, Arc::new(NullArray::new(rows)))));
        let ack = push::write_once(app, &pusher, InputRows::Arrow(batch(columns, rows)?), position).await?;
        let mut reply = self.reply(&layout);
        let is_news = |notice: &v1::Notice| {
            !notice.known_code().is_some_and(NoticeCode::is_absence)
                && !absent.contains(notice.column.as_str())
        };
        reply.notices.extend(ack.notices.into_iter().filter(is_news));
        let (rows, duplicate, commit_time_us) = (ack.rows, ack.duplicate, ack.commit_time_us);
        Ok(LogPredictionsReply { rows, duplicate, commit_time_us, ..reply })
    }

    /// Checks that the caller writes in the project of the log, or serves the service that the predictions have asked.
    fn check_service(&self, app: &App, predictions: &Predictions) -> Result<()> {
        let (project, service) = &predictions.asked;
        match *project == self.log.project || app.serves(project, service) {
            true => app.require_logging(project, service),
            false => app.for_writing()?.check_project(&self.log.project),
        }
    }

    fn reply(&self, layout: &LogLayout) -> LogPredictionsReply {
        let Log { project, name: view, .. } = &self.log;
        let notice = |(usual, name): &(String, String)| {
            let message = format!("`{usual}` of {project}/{view} has other values; these are in `{name}`");
            v1::Notice::from(Notice::new(NoticeCode::ColumnRenamed, message).in_column(name))
        };
        LogPredictionsReply {
            model: self.model.clone(),
            view: view.to_string(),
            notices: layout.renamed.iter().map(notice).collect(),
            ..LogPredictionsReply::default()
        }
    }
}

/// The values of the columns of a service. What was sent with the lookup is converted as the lookup did it.
fn of_service(
    plan: &ServicePlan,
    columns: &[(String, DataType)],
    values: &RecordBatch,
) -> Result<Vec<Column>> {
    let naive_times_are_utc = plan.views.iter().all(|view| view.view.naive_times_are_utc);
    let features: BTreeSet<&str> = plan.output.fields().iter().map(|field| field.name().as_str()).collect();
    let sources = plan.key_sources();
    let find = |(name, data_type): &(String, DataType)| {
        if features.contains(name.as_str()) {
            return column(values, name);
        }
        // A key can have the name that it has in the data.
        let other_names = sources.iter().filter(|(_, key)| key.as_str() == name).map(|(source, _)| source);
        let mut names = [name].into_iter().chain(other_names);
        let (field, array) =
            column(values, names.find(|one| values.column_by_name(one).is_some()).unwrap_or(name))?;
        let sent = batch(vec![(field.with_name(name), array)], values.num_rows())?;
        let own = Name::new(name.as_str()).map_err(|cause| Error::Invalid(cause.to_string()))?;
        column(&convert_columns(&sent, [(&own, data_type.clone())].into_iter(), naive_times_are_utc)?, name)
    };
    columns.iter().map(find).collect()
}

pub(super) fn check_request_id(id: &str) -> Result<()> {
    match id.len() {
        0..=REQUEST_ID_BYTES => Ok(()),
        bytes => {
            Err(Error::Invalid(format!("the request id has {bytes} bytes, and may have {REQUEST_ID_BYTES}")))
        }
    }
}

pub(super) fn one_for_each(what: &str, count: usize, entities: usize) -> Error {
    Error::Invalid(format!("there are {count} {what} for {entities} entities; each that is logged needs one"))
}

fn column(rows: &RecordBatch, name: &str) -> Result<Column> {
    let found = rows.schema_ref().column_with_name(name);
    let (position, field) = found.ok_or_else(|| {
        Error::Invalid(format!("`{name}` is missing; a prediction is logged with all that its model got"))
    })?;
    Ok((field.clone(), rows.column(position).clone()))
}

/// A column with another type. Text can stand for every type.
pub(super) fn converted(rows: &RecordBatch, name: &'static str, data_type: DataType) -> Result<Column> {
    column(&convert_columns(rows, [(&fixed(name), data_type)].into_iter(), false)?, name)
}

pub(super) fn plain(name: &str, array: ArrayRef) -> Column {
    (Field::new(name, array.data_type().clone(), true), array)
}

pub(super) fn repeated(name: &str, text: &str, rows: usize) -> Column {
    plain(name, Arc::new(StringArray::from_iter_values(repeat_n(text, rows))))
}

pub(super) fn timestamps(name: &str, times: impl Iterator<Item = Option<i64>>) -> Column {
    plain(name, Arc::new(times.collect::<TimestampMicrosecondArray>().with_timezone("UTC")))
}

pub(super) fn batch(columns: Vec<Column>, rows: usize) -> Result<RecordBatch> {
    let (fields, arrays): (Vec<Field>, Vec<ArrayRef>) = columns.into_iter().unzip();
    let rows = RecordBatchOptions::new().with_row_count(Some(rows));
    let batch = RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), arrays, &rows);
    Ok(batch.map_err(lineate_segment::Error::from)?)
}
