//! The rows of a source between two times, which Feast materializes or reads back.
//!
//! Feast knows neither corrections nor deletions. So of the rows with the same keys and times, only the one that a lookup would choose is
//! returned, and a deletion is a row without values.
//!
//! Views are not read with SQL, which cannot tell apart the rows of one commit with the same times, and would sort what is stored in order.

use std::{collections::BTreeSet, ops::Range, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray, RecordBatch, UInt64Array},
    compute::{concat_batches, nullif, partition, take_record_batch},
    datatypes::{Field, Int64Type, Schema, SchemaRef, TimestampMicrosecondType},
    error::ArrowError,
};
use lineate_node::{WantedRows, ranked_history_schema};
use lineate_proto::v1::SqlTicket;
use lineate_segment::{
    Rank,
    schema::{COMMIT_TIME_COLUMN, DELETED_COLUMN, ORDINAL_COLUMN},
    segment::TimeRange,
    versions::RowOrder,
};
use lineate_service::{App, Error, Result, blocking, datasets, sql, streams::RowStream, trace, views};
use lineate_types::{ClockCorrections, Name, TimestampUs, ViewDefinition, limits};

use super::{Command, EventTimes, quoted, source};
use crate::feast::name;

/// How often an answer may have one column: under its name in the source, and as the client spells it. Each is a copy of the values.
const NAMES_PER_COLUMN: usize = 2;

/// Which rows of a key are returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Versions {
    /// Those of all times.
    All,
    /// The one with the greatest event time, even if it has expired.
    Latest,
}

/// Makes the answer from the rows of a view, which come key by key in the order of their ranks. It has the greatest row of each group.
struct LastRows {
    /// The columns that are read, as positions in [`ranked_history_schema`]: those that the rows of a group share, the mark of deletions, and others.
    read: Vec<usize>,
    /// How many columns the rows of a group share.
    shared: usize,
    /// For each column of the answer, its position among those that are read, and whether it is a feature.
    answered: Vec<(usize, bool)>,
    schema: SchemaRef,
    /// The positions of the parts of a rank among the columns that are read. `None` if the last row of a group is the greatest.
    rank: Option<[usize; 4]>,
    /// The greatest row of the last group so far. That group may continue in the next batch.
    pending: Option<RecordBatch>,
}

/// Streams the columns that a command names, under these names.
///
/// # Errors
/// There is no such source or column, too much is being read, or a file is damaged.
pub(super) async fn rows(app: &App, command: &Command, versions: Versions) -> Result<RowStream> {
    let saved = source::saved(app, &command.data_source_name)?;
    if let Some(dataset) = saved.filter(|_| versions == Versions::All) {
        let project = dataset.draft.project.clone();
        let table = format!("{}@v{}__dataset", dataset.draft.name, dataset.version);
        let reader = app.clone();
        let schema = blocking(move || datasets::rows::schema(&reader, &dataset)).await?;
        let statement = of_dataset(command, &table, &schema)?;
        let ticket = SqlTicket { statement, project: project.to_string(), ..SqlTicket::default() };
        return sql::rows(app, ticket, Arc::default()).await;
    }
    let views = source::views(app, &command.data_source_name).await?;
    let (view, mut last_rows) = of_any_view(command, views, versions)?;
    trace::about("view", view.name.as_str());
    let EventTimes { start, end } = command.event_times()?;
    let event_times =
        TimeRange { min: start.unwrap_or(TimestampUs::MIN), max: end.unwrap_or(TimestampUs::MAX) };
    let wanted = WantedRows { event_times, ..WantedRows::EVERYTHING };

    let (schema, read) = (last_rows.schema.clone(), last_rows.read.clone());
    views::rows::converted(app, view, wanted, schema, move |opened, send| {
        opened.read(0..limits::BUCKETS, &read, None, &mut |batch| send(last_rows.add(batch)?))?;
        if let Some(last) = &last_rows.pending {
            send(last_rows.answer(last).map_err(lineate_segment::Error::from)?)?;
        }
        Ok(())
    })
    .await
}

impl LastRows {
    /// # Errors
    /// The view lacks a column, or has other keys or another event time, or a column is named too often.
    fn new(command: &Command, view: &ViewDefinition, versions: Versions) -> Result<Self> {
        let columns = source::columns(view);
        let find = |asked: &str| -> Result<Name> {
            let converted = name(asked);
            let found = columns.iter().find(|column| column.in_source == asked);
            let found = found.or_else(|| columns.iter().find(|column| *column.name == converted));
            found.map(|column| column.name.clone()).ok_or_else(|| missing(command, view.name.as_str(), asked))
        };
        let mut shared: Vec<Name> = view.keys.iter().map(|key| key.name.clone()).collect();
        let keys =
            command.join_key_columns.iter().map(|key| find(key)).collect::<Result<BTreeSet<Name>>>()?;
        let has_keys = keys.is_empty() || keys == shared.iter().cloned().collect::<BTreeSet<Name>>();
        if !has_keys || find(&command.timestamp_field)? != view.event_time {
            return Err(Error::Invalid(format!(
                "the rows of the data source `{}` are in `{}`, which has other keys or another event time; \
                 define a view with those of the feature view",
                command.data_source_name, view.name
            )));
        }
        if versions == Versions::All {
            shared.push(view.event_time.clone());
            shared.extend(view.created_time.clone());
        }

        let history = ranked_history_schema(view);
        let position =
            |column: &str| history.index_of(column).expect("invariant: it is a column of the view");
        let mut read: Vec<usize> = shared.iter().map(|column| position(column.as_str())).collect();
        read.push(position(DELETED_COLUMN));
        let mut also_read = |in_history: usize| {
            let in_read = read.iter().position(|known| *known == in_history).unwrap_or(read.len());
            if in_read == read.len() {
                read.push(in_history);
            }
            in_read
        };
        let created = view.created_time.as_ref().filter(|_| RowOrder::of(view) == RowOrder::Events);
        let rank = created.map(|created| {
            [view.event_time.as_str(), created.as_str(), COMMIT_TIME_COLUMN, ORDINAL_COLUMN]
                .map(|column| also_read(position(column)))
        });
        // Feast names no features if a transformation needs all columns.
        let others: Vec<&str> = match command.feature_name_columns.is_empty() {
            true => columns.iter().map(|column| column.in_source).collect(),
            false => Vec::new(),
        };
        let (mut answered, mut fields) = (Vec::<(usize, bool)>::new(), Vec::new());
        for asked in asked_columns(command, &others) {
            let column = find(asked)?;
            let in_history = position(column.as_str());
            let in_read = also_read(in_history);
            if answered.iter().filter(|(known, _)| *known == in_read).count() == NAMES_PER_COLUMN {
                return Err(Error::Invalid(format!(
                    "more than {NAMES_PER_COLUMN} names stand for the column `{column}` of `{}`; name it once",
                    view.name
                )));
            }
            answered.push((in_read, view.feature(column.as_str()).is_some()));
            fields.push(Field::new(asked, history.field(in_history).data_type().clone(), true));
        }
        Ok(Self {
            read,
            shared: shared.len(),
            answered,
            schema: Arc::new(Schema::new(fields)),
            rank,
            pending: None,
        })
    }

    /// Takes the next rows, and returns the answer for the groups that have ended.
    fn add(&mut self, batch: RecordBatch) -> Result<RecordBatch, ArrowError> {
        let rows = match self.pending.take() {
            Some(pending) => concat_batches(batch.schema_ref(), [&pending, &batch])?,
            None => batch,
        };
        let shared: Vec<ArrayRef> = rows.columns().iter().take(self.shared).cloned().collect();
        let mut groups = match shared.is_empty() {
            true => Some(0..rows.num_rows()).filter(|all| !all.is_empty()).into_iter().collect(),
            false => partition(&shared)?.ranges(),
        };
        self.pending = groups.pop().map(|group| rows.slice(self.greatest(&rows, group), 1));
        let last =
            UInt64Array::from_iter_values(groups.into_iter().map(|group| self.greatest(&rows, group) as u64));
        self.answer(&take_record_batch(&rows, &last)?)
    }

    /// The row of a group that a lookup would choose.
    fn greatest(&self, rows: &RecordBatch, group: Range<usize>) -> usize {
        let last = group.end - 1;
        let Some([event, created, commit, ordinal]) = self.rank else { return last };
        let [events, created, commits] = [event, created, commit]
            .map(|column| rows.column(column).as_primitive::<TimestampMicrosecondType>());
        let ordinals = rows.column(ordinal).as_primitive::<Int64Type>();
        let rank = |row: usize| Rank {
            event_time: TimestampUs(events.value(row)),
            created_time: created.is_valid(row).then(|| TimestampUs(created.value(row))),
            commit_time: TimestampUs(commits.value(row)),
            ordinal: ordinals.value(row),
        };
        // Commit times are read with their corrections.
        group.max_by_key(|row| RowOrder::Events.key(rank(*row), &ClockCorrections::default())).unwrap_or(last)
    }

    /// Some rows in the columns of the answer.
    fn answer(&self, rows: &RecordBatch) -> Result<RecordBatch, ArrowError> {
        let is_deleted = rows.column(self.shared).as_boolean();
        let mut columns = Vec::with_capacity(self.answered.len());
        for &(position, is_feature) in &self.answered {
            let values = rows.column(position);
            columns.push(if is_feature { nullif(values.as_ref(), is_deleted)? } else { values.clone() });
        }
        RecordBatch::try_new(self.schema.clone(), columns)
    }
}

/// The first view that can answer a command. If none can, returns why the first one cannot.
fn of_any_view(
    command: &Command,
    views: Vec<ViewDefinition>,
    versions: Versions,
) -> Result<(ViewDefinition, LastRows)> {
    let mut first_error = None;
    for view in views {
        match LastRows::new(command, &view, versions) {
            Ok(last_rows) => return Ok((view, last_rows)),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    Err(first_error.expect("invariant: a source that was found has a view"))
}

/// The query of a training set. Its features are `view__feature`, and Feast may name them without the view.
fn of_dataset(command: &Command, table: &str, schema: &Schema) -> Result<String> {
    let columns: Vec<&str> = schema.fields().iter().map(|field| field.name().as_str()).collect();
    let find = |asked: &str| -> Result<String> {
        let converted = name(asked);
        let ending = format!("__{converted}");
        let found = columns
            .iter()
            .find(|column| **column == asked)
            .or_else(|| columns.iter().find(|column| name(column) == converted))
            // Features follow the labels.
            .or_else(|| columns.iter().rfind(|column| column.ends_with(&ending)));
        found.map(|column| (*column).to_owned()).ok_or_else(|| missing(command, table, asked))
    };
    let mut selected = Vec::new();
    for asked in asked_columns(command, &[]) {
        selected.push(format!("{} AS {}", quoted(&find(asked)?), quoted(asked)));
    }
    let condition = command.event_times()?.condition(&find(&command.timestamp_field)?);
    Ok(format!("SELECT {} FROM {} WHERE {condition}", selected.join(", "), quoted(table)))
}

/// The columns that a command names, and then some others, each once.
fn asked_columns<'a>(command: &'a Command, others: &[&'a str]) -> Vec<&'a str> {
    let named = command.join_key_columns.iter().chain(&command.feature_name_columns);
    let created = command.created_timestamp_column.as_ref().filter(|column| !column.is_empty());
    let named = named.chain([&command.timestamp_field]).chain(created).map(String::as_str);
    let mut known = BTreeSet::new();
    named.chain(others.iter().copied()).filter(|column| known.insert(*column)).collect()
}

fn missing(command: &Command, table: &str, column: &str) -> Error {
    Error::Invalid(format!(
        "the rows of the data source `{}` are in `{table}`, which has no column `{column}`; the server only \
         has the columns that were defined",
        command.data_source_name
    ))
}
