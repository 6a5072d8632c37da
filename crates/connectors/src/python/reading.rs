//! One reading of a table by a child: its columns first, and then the rows of those that the view uses.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use arrow::{
    array::{AsArray, RecordBatch},
    datatypes::{Field, Schema, SchemaRef, TimestampMicrosecondType},
    ipc::reader::StreamReader,
};
use lineate_sources::{
    PythonDatabase, PythonReader,
    reader::{Content, Envelope, Failure, Messages, Request, Sink},
};
use lineate_types::TimestampUs;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::child::{Child, Frame, confused};
use crate::tables;

/// The first request.
#[derive(Serialize)]
struct Opening<'a> {
    database: &'static str,
    connection: &'a str,
    options: BTreeMap<String, String>,
    directory: Option<&'a Path>,
    table: &'a str,
}

/// The answer to it.
#[derive(Deserialize)]
struct Table {
    columns: Vec<String>,
    /// Equal for equal contents, if the system can tell.
    state: Option<String>,
    /// When it was last written, in microseconds, if the system can tell.
    written_at: Option<i64>,
}

/// The second request.
#[derive(Serialize)]
struct Selection<'a> {
    columns: &'a [&'a str],
    /// The types of the features that are whole columns. Many databases have no type for booleans, lists or maps.
    types: BTreeMap<String, String>,
    /// If set, each batch has its values as a further, last column.
    cursor: Option<&'a str>,
    /// The zone of cursor values that have none.
    zone: Option<&'a str>,
    range: Option<CursorRange>,
    most_rows: usize,
}

/// Cursor values in microseconds. Both ends are inclusive.
#[derive(Debug, Clone, Copy, Serialize)]
pub(super) struct CursorRange {
    pub(super) from: Option<i64>,
    pub(super) to: i64,
}

/// What ends the rows.
#[derive(Deserialize)]
struct Trailer {
    rows: u64,
    origin: String,
    greatest_cursor: Option<i64>,
}

/// A table that a child has opened.
pub(super) struct Reading<'a> {
    request: &'a Request,
    name: &'a str,
    cursor: Option<&'a str>,
    child: Child,
    table: Table,
}

/// The rows that a reading has sent.
pub(super) struct SentRows {
    pub(super) rows: u64,
    /// When they were read.
    pub(super) time: TimestampUs,
    /// The statement, or the snapshot of the table.
    pub(super) origin: String,
    /// The greatest cursor value among them.
    pub(super) last_cursor: Option<i64>,
    /// The same in the whole table, if only a range was read.
    pub(super) greatest_cursor: Option<i64>,
}

impl<'a> Reading<'a> {
    /// Starts a child, and checks that the table has the columns of the view.
    pub(super) fn open(
        request: &'a Request,
        reader: &PythonReader,
        name: &'a str,
        cursor: Option<&'a str>,
        sink: &mut Sink,
    ) -> Result<Self, Failure> {
        let options = request.connection.read_options().map_err(Failure::outage)?;
        let database = match reader.database {
            PythonDatabase::Sql => "sql",
            PythonDatabase::Iceberg => "iceberg",
        };
        let (connection, directory) = (request.connection.name.as_str(), reader.directory.as_deref());
        if directory.is_some_and(|directory| directory.to_str().is_none()) {
            return Err(Failure::outage(format!(
                "the `directory` of connection `{connection}` is not UTF-8"
            )));
        }
        let mut child = Child::start(reader)?;
        child.request(&Opening { database, connection, options, directory, table: name });
        let Frame::Table(table) = child.next_frame(sink)? else {
            return Err(confused("rows before their columns"));
        };
        let reading = Self { request, name, cursor, child, table: parsed(&table)? };

        if let Some(cursor) = cursor.filter(|cursor| !reading.names().contains(cursor)) {
            return Err(Failure::outage(format!(
                "table {name} has no column `{cursor}` for `cursor`; letter case matters"
            )));
        }
        // Drivers choose types by the values of each batch, so those are checked later.
        let fields = reading
            .selected()
            .into_iter()
            .map(|name| Field::new(name, arrow::datatypes::DataType::Null, true));
        sink.columns(Schema::new(fields.collect::<Vec<_>>()))?;
        if let Some(time) = reading.table.written_at {
            sink.modified_at(TimestampUs(time))?;
        }
        Ok(reading)
    }

    /// Equal for equal contents of the table, if its system can tell.
    pub(super) fn state(&self) -> Option<&str> {
        self.table.state.as_deref()
    }

    /// The notice about the columns that are not read.
    pub(super) fn notices(&self) -> Vec<String> {
        let mut names = self.names();
        names.retain(|name| Some(*name) != self.cursor);
        tables::left_out(&names, &self.selected()).into_iter().collect()
    }

    /// Sends all rows, or those in a range of the cursor. Each has the value of its cursor as its time, or else that of the reading,
    /// which is after the `last` one.
    pub(super) fn send(
        mut self,
        range: Option<CursorRange>,
        last: Option<TimestampUs>,
        sink: &mut Sink,
    ) -> Result<SentRows, Failure> {
        let columns: Vec<String> = self.selected().into_iter().map(str::to_owned).collect();
        let types = self.feature_types();
        self.child.request(&Selection {
            columns: &columns.iter().map(String::as_str).collect::<Vec<_>>(),
            types,
            cursor: self.cursor,
            zone: self.request.columns.zone.as_deref(),
            range,
            most_rows: self.request.most_messages,
        });
        let mut frame = self.child.next_frame(sink)?;
        // Only now, so that no value has a time before its commit.
        let time =
            sink.now().max(last.map_or(TimestampUs::MIN, |last| TimestampUs(last.0.saturating_add(1))));
        let mut sent =
            SentRows { rows: 0, time, origin: String::new(), last_cursor: None, greatest_cursor: None };

        let mut checked: Option<SchemaRef> = None;
        while let Frame::Rows(stream) = &frame {
            let undecodable = |_| confused("rows that are no Arrow stream");
            for batch in StreamReader::try_new(stream.as_slice(), None).map_err(undecodable)? {
                self.send_batch(batch.map_err(undecodable)?, stream.len(), &mut checked, &mut sent, sink)?;
            }
            frame = self.child.next_frame(sink)?;
        }

        let Frame::Trailer(trailer) = frame else { return Err(confused("its columns twice")) };
        let Trailer { rows, origin, greatest_cursor } = parsed(&trailer)?;
        if rows != sent.rows {
            return Err(confused(&format!("{} rows, but counted {rows}", sent.rows)));
        }
        Ok(SentRows { origin, greatest_cursor, ..sent })
    }

    /// `checked` are the last columns that were found to fit the view.
    fn send_batch(
        &self,
        mut batch: RecordBatch,
        bytes: usize,
        checked: &mut Option<SchemaRef>,
        sent: &mut SentRows,
        sink: &mut Sink,
    ) -> Result<(), Failure> {
        let last_column = batch.num_columns().checked_sub(1).filter(|_| self.cursor.is_some());
        let cursors = last_column.map(|last| batch.remove_column(last));
        let cursors = cursors.as_ref().map(|column| {
            column
                .as_primitive_opt::<TimestampMicrosecondType>()
                .ok_or_else(|| confused("a cursor that is no time"))
        });
        let cursors: Vec<Option<i64>> = cursors.transpose()?.into_iter().flatten().collect();
        if checked.as_ref() != Some(batch.schema_ref()) {
            sink.columns(batch.schema_ref().as_ref().clone())?;
            *checked = Some(Arc::clone(batch.schema_ref()));
        }

        // A local time that occurs twice is taken for the later one, which can be ahead.
        let time_of = |row: usize| cursors.get(row).copied().flatten().map(|cursor| cursor.min(sent.time.0));
        sent.last_cursor = sent.last_cursor.max((0..cursors.len()).filter_map(time_of).max());
        let (length, prefix) = (batch.num_rows(), format!("{}/{}", self.name, sent.time));
        let most =
            (self.request.most_bytes / (bytes / length.max(1)).max(1)).clamp(1, self.request.most_messages);
        for offset in (0..length).step_by(most) {
            let rows = offset..length.min(offset + most);
            let envelope = |row: usize| Envelope {
                place: format!("{prefix}/{}", sent.rows + row as u64 + 1),
                time: Some(time_of(row).map_or(sent.time, TimestampUs)),
                ..Envelope::default()
            };
            let content = Content::Arrow(batch.slice(offset, rows.len()));
            sink.rows(Messages { envelopes: rows.map(envelope).collect(), content })?;
        }
        sent.rows += length as u64;
        Ok(())
    }

    /// For each column that is a feature: its type in the newest version that has it.
    fn feature_types(&self) -> BTreeMap<String, String> {
        let (names, mut types) = (self.names(), BTreeMap::new());
        for (feature, data_type) in &self.request.columns.feature_types {
            let path = feature.first().filter(|from| from.contains('.'));
            for name in tables::selected(std::slice::from_ref(feature), &names) {
                if path.is_none_or(|path| path.as_str() == name || !path.starts_with(name)) {
                    types.entry(name.to_owned()).or_insert_with(|| data_type.to_string());
                }
            }
        }
        types.insert(tables::DELETED.to_owned(), "bool".to_owned());
        types
    }

    fn names(&self) -> Vec<&str> {
        self.table.columns.iter().map(String::as_str).collect()
    }

    fn selected(&self) -> Vec<&str> {
        tables::selected(&self.request.columns.used, &self.names())
    }
}

fn parsed<T: DeserializeOwned>(json: &[u8]) -> Result<T, Failure> {
    serde_json::from_slice(json).map_err(|_| confused("a frame that this release cannot read"))
}
