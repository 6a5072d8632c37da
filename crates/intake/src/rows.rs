//! Converts the rows of a view version from foreign Arrow batches.

use std::{collections::BTreeSet, mem, sync::Arc};

use arrow::{
    array::{
        Array, ArrayRef, AsArray, BooleanArray, RecordBatch, RecordBatchOptions, TimestampMicrosecondArray,
        new_null_array,
    },
    buffer::BooleanBuffer,
    datatypes::{DataType as ArrowType, Schema, TimestampMicrosecondType},
};
use lineate_segment::{
    row_bytes,
    run::column_bytes,
    schema::{COMMIT_TIME_COLUMN, CanonicalRows, DELETED_COLUMN, EntityKeys, ViewSchema, arrow_type},
};
use lineate_types::{
    Action, DataType, EventIdentity, KeyType, Name, NoticeCode, Phrase, TimestampUs, ViewDefinition, limits,
    phrase,
};

use crate::{
    Calendar, CreatedTimeRule, Error, Notices, Reading, Result,
    arrow_columns::{ConversionOptions, convert, convert_field},
    conversion_error::RowNumbers,
    date_and_time::join_batch,
    dialect::{Dialect, Tolerance},
    empty::empty_batch,
    files::MissingTimes,
    names::{FoundColumns, explain_missing, index_columns},
    partitions,
    paths::{self, NestedColumn},
    survey::Load,
};

/// The source of the feature with the broken rules, which only a view with held rows has.
const FROM_RULES: &str = "lineate:rules";

/// Reads foreign rows into one view version, and keeps the notices about them. A clone is cheap, and shares the notices.
#[derive(Debug, Clone)]
pub struct Intake {
    schema: ViewSchema,
    /// The canonical columns in order, without the tombstone mark.
    columns: Arc<[Column]>,
    owner: Arc<str>,
    reading: Arc<Reading>,
    naive_times_are_utc: bool,
    may_round: bool,
    /// How long after its event time a row is known that has no created time.
    known_after: Option<CreatedTimeRule>,
    /// Whether the created time is copied from the stated one. Among `columns`, the two then have each other's places, so that all which
    /// concerns the created time of the data applies to the column that the definition names.
    copies_stated_time: bool,
    can_be_live: bool,
    notes_stated_delays: bool,
    identity: Option<EventIdentity>,
    /// The stored columns that are keys in copies of the events.
    second_keys: Arc<[Name]>,
    dialect: Arc<Dialect>,
    /// The files that are loaded together.
    load: Option<Arc<Load>>,
    notices: Notices,
    missing_times: MissingTimes,
}

#[derive(Debug, Clone)]
pub(crate) struct Column {
    pub name: String,
    pub data_type: DataType,
    pub nullable: bool,
    /// The name of the column in the data, if the view specifies one.
    pub source: Option<String>,
    /// Whether rows can lack it, because it follows from another column, the commit time or the path of the file.
    pub is_derived: bool,
    /// The first name of a feature that was renamed.
    pub first_name: Option<String>,
    /// Its value in the path of the file, as a column of one row.
    pub in_path: Option<ArrayRef>,
}

impl Intake {
    /// Creates an intake for a view version.
    pub fn new(view: &ViewDefinition) -> Self {
        let known_after = CreatedTimeRule::of(view, Calendar::Local);
        let column = |name: &Name, data_type, nullable| Column {
            name: name.to_string(),
            data_type,
            nullable,
            source: view.source_of(name).map(str::to_owned),
            is_derived: view.created_time.as_ref() == Some(name) && known_after.is_some(),
            first_name: None,
            in_path: None,
        };
        let keys = view.keys.iter().map(|key| column(&key.name, key.key_type.data_type(), false));
        let event_time = column(&view.event_time, DataType::Timestamp, false);
        let time = |name: &Name| column(name, DataType::Timestamp, true);
        let mut created_times: Vec<Column> = view.times().skip(1).map(time).collect();
        let has_source = view.created_time.as_ref().is_some_and(|name| view.source_of(name).is_some());
        let copies_stated_time = has_source && view.stated_time().is_some();
        if copies_stated_time && let [known, stated] = &mut created_times[..] {
            // Only rows that come from a view have it, such as those of an export.
            (known.source, known.is_derived) = (None, true);
            mem::swap(known, stated);
        }
        let features = view.features.iter().map(|feature| Column {
            first_name: (feature.column != feature.name).then(|| feature.column.to_string()),
            ..column(&feature.name, feature.data_type.clone(), true)
        });
        Self {
            schema: ViewSchema::of(view),
            columns: keys.chain([event_time]).chain(created_times).chain(features).collect(),
            owner: format!("view `{view}`").into(),
            reading: Arc::default(),
            naive_times_are_utc: view.naive_times_are_utc,
            may_round: true,
            known_after,
            copies_stated_time,
            can_be_live: view.can_be_live(),
            notes_stated_delays: false,
            identity: view.identity.clone(),
            second_keys: Arc::default(),
            dialect: Arc::default(),
            load: None,
            notices: Notices::default(),
            missing_times: MissingTimes::default(),
        }
        .with_paths()
    }

    /// Returns the same intake with other rules for finding columns.
    #[must_use]
    pub fn with_reading(self, reading: Reading) -> Self {
        let tolerance = if reading.is_strict { Tolerance::Strict } else { Tolerance::Lenient };
        let dialect = Dialect { tolerance, ..self.dialect.as_ref().clone() };
        Self { reading: Arc::new(reading), ..self.with_dialect(dialect) }.with_paths()
    }

    pub(crate) fn with_dialect(self, dialect: Dialect) -> Self {
        Self { dialect: Arc::new(dialect), ..self }
    }

    pub(crate) fn with_load(self, load: Arc<Load>) -> Self {
        Self { load: Some(load), ..self }
    }

    pub(crate) fn with_columns(self, columns: Vec<Column>) -> Self {
        Self { columns: columns.into(), ..self }
    }

    /// Returns the same intake, which only rounds numbers of Arrow columns to the nearest float if `may_round` is true. It is false if the
    /// rows were not meant for this version of the view.
    #[must_use]
    pub fn with_rounding(self, may_round: bool) -> Self {
        Self { may_round, ..self }
    }

    /// Returns the same intake, which derives created times in this calendar.
    #[must_use]
    pub fn with_calendar(self, calendar: Calendar) -> Self {
        Self { known_after: self.known_after.map(|rule| rule.with_calendar(calendar)), ..self }
    }

    /// Returns the same intake, with a notice if a row states the created time that follows from its event time.
    #[must_use]
    pub fn noting_stated_delays(self) -> Self {
        Self { notes_stated_delays: true, ..self }
    }

    /// Returns the same intake for a client. It leaves missing created times to the server, which knows their calendar.
    #[must_use]
    pub fn without_deriving_created_times(self) -> Self {
        Self { known_after: None, ..self }
    }

    /// Returns the same intake for events that are also kept by the keys in some stored columns.
    #[must_use]
    pub fn with_second_keys(self, columns: &[Name]) -> Self {
        Self { second_keys: columns.into(), ..self }
    }

    /// Returns the same intake for rows that are pushed. Events can lack their created time then, which means the commit time. Files
    /// need it, because their events were known long before they are loaded. A deletion that discards held rows can lack it, too.
    #[must_use]
    pub fn for_pushes(self) -> Self {
        let mut columns = self.columns.to_vec();
        let holds_rows = columns.iter().any(|column| column.source.as_deref() == Some(FROM_RULES));
        let created_time = self.schema.created_time().filter(|_| self.identity.is_some() || holds_rows);
        if let Some(column) = created_time.and_then(|position| columns.get_mut(position)) {
            column.is_derived = true;
        }
        let dialect = Dialect { is_push: true, ..self.dialect().as_ref().clone() };
        Self { columns: columns.into(), ..self }.with_dialect(dialect)
    }

    /// Returns the same intake for rows of a source, which can lack their created time. They then get `known`, unless the view says how it
    /// follows from the event time.
    #[must_use]
    pub fn known_at(self, known: Option<TimestampUs>) -> Self {
        let mut columns = self.columns.to_vec();
        if let Some(column) = self.schema.created_time().and_then(|position| columns.get_mut(position)) {
            let known = known.filter(|_| self.known_after.is_none());
            let times = known.map(|time| TimestampMicrosecondArray::from(vec![time.0]).with_timezone("UTC"));
            (column.is_derived, column.in_path) = (true, times.map(|times| Arc::new(times) as ArrayRef));
        }
        Self { columns: columns.into(), ..self }
    }

    /// Returns the same intake, whose rows get `time` if they and their view have no event time. Call it after [`Self::with_reading`],
    /// because a column that the caller names stays required.
    #[must_use]
    pub fn written_at(self, time: TimestampUs) -> Self {
        if !self.is_event_time_optional() {
            return self;
        }
        let mut columns = self.columns.to_vec();
        if let Some(column) = columns.get_mut(self.schema.event_time()) {
            let times: ArrayRef =
                Arc::new(TimestampMicrosecondArray::from(vec![time.0]).with_timezone("UTC"));
            (column.is_derived, column.in_path) = (true, Some(times));
        }
        self.with_columns(columns)
    }

    /// Whether the view has no event times, and the caller names no column for them.
    pub fn is_event_time_optional(&self) -> bool {
        self.columns.get(self.schema.event_time()).is_some_and(|column| {
            column.source.as_deref() == Some(ViewDefinition::WRITE_TIME)
                && !self.reading.columns.contains_key(&column.name)
        })
    }

    /// Returns the same intake for other data, with its own notices.
    #[must_use]
    pub fn anew(&self) -> Self {
        Self { notices: self.notices.anew(), missing_times: MissingTimes::default(), ..self.clone() }
    }

    /// Returns the notices so far.
    pub fn notices(&self) -> &Notices {
        &self.notices
    }

    /// Counts the refused rows that have no event time.
    pub(crate) fn missing_times(&self) -> &MissingTimes {
        &self.missing_times
    }

    /// Returns the schema of the converted batches.
    pub fn schema(&self) -> &ViewSchema {
        &self.schema
    }

    /// Checks the names and types of the columns of a foreign table before any rows are read.
    ///
    /// # Errors
    /// Those of [`Intake::convert`] for an empty batch.
    pub fn check_schema(&self, foreign: &Schema) -> Result<()> {
        self.columns_of(foreign).map(|_| ())
    }

    /// Finds the columns of a foreign table, and checks their types.
    pub(crate) fn columns_of(&self, foreign: &Schema) -> Result<FoundColumns> {
        let found = self.find_in(foreign)?;
        self.convert_columns(&empty_batch(foreign)?, &found, 0)?;
        Ok(found)
    }

    fn find_in(&self, foreign: &Schema) -> Result<FoundColumns> {
        let mut names: Vec<&str> = foreign.fields().iter().map(|field| field.name().as_str()).collect();
        names.extend(paths::in_schema(foreign, &self.dialect.paths)?);
        let index = if names.len() > self.columns.len() { index_columns(foreign) } else { BTreeSet::new() };
        self.find_columns(&names, &index, true).map_err(|error| explain_missing(error, foreign))
    }

    /// Converts a foreign batch to a canonical one, row for row.
    ///
    /// Columns are matched by name, in any order. The boolean column `__deleted` is optional, and null means false. If all
    /// rows are deletions, features can be missing, except in events. `first_row` is the number of rows of the same table before
    /// this batch, and is used in error messages only.
    ///
    /// # Errors
    /// A column is missing or duplicated, a column or a value cannot be converted exactly, a key or event time is
    /// null, or a key or row is too long.
    pub fn convert(&self, foreign: &RecordBatch, first_row: u64) -> Result<RecordBatch> {
        let foreign = &join_batch(foreign, first_row, &self.dialect, &self.notices)?;
        let rows = self.convert_columns(foreign, &self.find_in(foreign.schema_ref())?, first_row)?;
        self.notices.check_epochs()?;
        Ok(rows)
    }

    /// As [`Intake::convert`], for a batch whose columns were found. The caller checks the columns as a whole after the last batch.
    pub(crate) fn convert_columns(
        &self,
        foreign: &RecordBatch,
        found: &FoundColumns,
        first_row: u64,
    ) -> Result<RecordBatch> {
        let rows = RowNumbers::From(first_row);
        let mut columns: Vec<ArrayRef> = Vec::with_capacity(self.columns.len() + 1);
        let (mut bytes, limit) = (0, limits::INTAKE_COLUMN_BYTES as u64);
        // Absent columns take memory, too.
        let actual = self.least_row_bytes().saturating_mul(foreign.num_rows() as u64);
        if actual > limit {
            return Err(Error::LimitExceeded { what: "bytes of an unpacked batch", actual, limit });
        }
        for (column, position) in self.columns.iter().zip(&found.columns) {
            let found_at = |at: usize| foreign.columns().get(at).zip(foreign.schema_ref().fields().get(at));
            // A path is followed even if the schema lacks it, to note the fields that are there instead.
            let nested = match self.path_of(column) {
                Some(path) => NestedColumn::find(foreign, path, Some(self.options(&column.name)))
                    .map_err(|error| error.of_column(&column.name, rows))?,
                None => None,
            };
            let nested = nested.as_ref().map(|nested| (&nested.values, &nested.field));
            let converted = match position.map(|at| found_at(at).or(nested)) {
                Some(Some((found, field))) => {
                    convert_field(field, found, &column.data_type, self.options(&column.name))
                        .map_err(|error| error.of_typed_column(&column.name, &column.data_type, rows))?
                }
                Some(None) => {
                    return Err(Error::Invalid(format!("column `{}` is missing in a batch", column.name)));
                }
                None => new_null_array(&arrow_type(&column.data_type), foreign.num_rows()),
            };
            // There can be thousands of columns, so limit their total size, too.
            bytes += column_bytes(&converted) as u64;
            if bytes > limit {
                return Err(Error::LimitExceeded {
                    what: "bytes of an unpacked batch",
                    actual: bytes,
                    limit,
                });
            }
            columns.push(converted);
        }
        let committed = found.committed.and_then(|position| foreign.columns().get(position));
        self.keep_arrivals(&mut columns, committed, rows)?;
        let deleted = found.deleted.and_then(|position| foreign.columns().get(position));
        let deleted = self.deleted(deleted, foreign.num_rows(), rows)?;
        self.check_missing(found, &deleted, rows)?;
        columns.push(deleted);
        self.finish(columns, foreign.num_rows(), rows)
    }

    /// Like [`Intake::convert`], but returns a type that proves that the rows are canonical.
    ///
    /// # Errors
    /// Those of [`Intake::convert`].
    pub fn rows_of_batch(&self, foreign: &RecordBatch, first_row: u64) -> Result<CanonicalRows> {
        CanonicalRows::check(self.convert(foreign, first_row)?, &self.schema)
    }

    /// The memory of a row whose values are all null.
    pub(crate) fn least_row_bytes(&self) -> u64 {
        self.columns.iter().map(|column| crate::null_size::null_bytes(&column.data_type)).sum()
    }

    /// Returns the name of the view version for error messages.
    pub(crate) fn owner(&self) -> &str {
        &self.owner
    }

    /// Returns the canonical columns without the tombstone mark.
    pub(crate) fn columns(&self) -> &[Column] {
        &self.columns
    }

    /// Whether a deletion needs the features, too. They say which event it deletes, and under which keys of other entities it counts.
    pub(crate) fn deletions_need_features(&self) -> bool {
        matches!(self.identity, Some(EventIdentity::Columns(_)))
    }

    /// Whether a column is one of those that identify an event.
    pub(crate) fn is_event_id(&self, column: &Column) -> bool {
        let stored = column.first_name.as_deref().unwrap_or(&column.name);
        matches!(&self.identity, Some(EventIdentity::Columns(ids)) if ids.iter().any(|id| id.as_str() == stored))
    }

    /// How the columns of the data are found.
    pub(crate) fn reading(&self) -> &Reading {
        &self.reading
    }

    /// How text is read.
    pub(crate) fn dialect(&self) -> &Arc<Dialect> {
        &self.dialect
    }

    /// The files that are loaded together, if the caller has named them.
    pub(crate) fn load(&self) -> Option<Arc<Load>> {
        self.load.clone()
    }

    /// How the values of a column are read.
    pub(crate) fn options<'a>(&'a self, column: &'a str) -> ConversionOptions<'a> {
        ConversionOptions {
            naive_times_are_utc: self.naive_times_are_utc,
            reports_naive_times: false,
            may_round: self.may_round,
            column,
            dialect: &self.dialect,
            notices: &self.notices,
        }
    }

    /// The position among [`Self::columns`] of the times from which rows count, if the view can be live.
    pub(crate) fn known_times(&self) -> Option<usize> {
        let position = self.schema.created_time().filter(|_| self.can_be_live)?;
        Some(position + usize::from(self.copies_stated_time))
    }

    /// Gives the rows of a query that count from their commit that time. Otherwise they would count from their own times, and reach
    /// labels whose lookups lacked them.
    ///
    /// # Errors
    /// `committed` has no times.
    pub(crate) fn keep_arrivals(
        &self,
        columns: &mut [ArrayRef],
        committed: Option<&ArrayRef>,
        rows: RowNumbers<'_>,
    ) -> Result<()> {
        let known = self.known_times().and_then(|position| columns.get_mut(position));
        let (Some(known), Some(committed)) = (known, committed) else { return Ok(()) };
        if known.null_count() == 0 {
            return Ok(());
        }
        let committed = convert(committed, &DataType::Timestamp, self.options(COMMIT_TIME_COLUMN))
            .map_err(|error| error.of_column(COMMIT_TIME_COLUMN, rows))?;
        let own = known.as_primitive::<TimestampMicrosecondType>().iter();
        let both = own.zip(committed.as_primitive::<TimestampMicrosecondType>());
        let times: TimestampMicrosecondArray = both.map(|(own, committed)| own.or(committed)).collect();
        *known = Arc::new(times.with_timezone("UTC"));
        Ok(())
    }

    /// Converts the tombstone marks of a foreign table. A null or a missing column means false.
    ///
    /// # Errors
    /// The column is not boolean.
    pub(crate) fn deleted(
        &self,
        column: Option<&ArrayRef>,
        length: usize,
        rows: RowNumbers<'_>,
    ) -> Result<ArrayRef> {
        match column {
            Some(column) => {
                let marks = convert(column, &DataType::Bool, self.options(DELETED_COLUMN));
                let marks = marks.map_err(|error| error.of_column(DELETED_COLUMN, rows))?;
                let marks = marks.as_boolean();
                let set =
                    marks.nulls().map_or(marks.values().clone(), |nulls| marks.values() & nulls.inner());
                Ok(Arc::new(BooleanArray::new(set, None)))
            }
            None => Ok(Arc::new(BooleanArray::new(BooleanBuffer::new_unset(length), None))),
        }
    }

    /// Creates a batch from canonical columns, and checks its keys, its event times and the size of its rows. Completes the created times
    /// if they follow from the event times.
    ///
    /// # Errors
    /// A key or an event time is null, a key or a row is too long, or a deletion names no event.
    pub(crate) fn finish(
        &self,
        mut columns: Vec<ArrayRef>,
        length: usize,
        rows: RowNumbers<'_>,
    ) -> Result<RecordBatch> {
        for (column, array) in self.columns.iter().zip(&mut columns) {
            if let Some(value) = &column.in_path {
                *array = partitions::completed(array, value)?;
            }
        }
        self.missing_times.add(columns.get(self.schema.event_time()).map_or(0, |times| times.null_count()));
        for (position, (column, array)) in self.columns.iter().zip(&columns).enumerate() {
            if column.nullable || array.null_count() == 0 {
                continue;
            }
            let at = array.nulls().and_then(|nulls| nulls.iter().position(|valid| !valid)).unwrap_or(0);
            // One null is a fault of that row. Several suggest that the column is no key. Later batches can have more.
            let hint = match array.null_count() {
                nulls @ 2.. if self.schema.key_columns().contains(&position) => phrase!(
                    ", but is in at least {nulls} rows; leave out these rows, or key the view by an id that every \
                     row has, and make this column a feature"
                ),
                _ => Phrase::default(),
            };
            return Err(Error::NullValue {
                place: rows.place(at),
                line: rows.line(at),
                column: column.name.clone(),
                hint,
            });
        }
        self.complete_created_times(&mut columns);
        self.copy_stated_times(&mut columns);
        let options = RecordBatchOptions::new().with_row_count(Some(length));
        let batch = RecordBatch::try_new_with_options(self.schema.arrow().clone(), columns, &options)?;
        self.check_key_lengths(&batch, rows)?;
        self.check_deletions(&batch, rows)?;
        if let Some((row, bytes)) = row_bytes::first_too_long(&batch) {
            let predicate = phrase!("takes {bytes} bytes; at most {} are allowed", limits::ROW_BYTES);
            return Err(Error::UnfitRow { place: rows.place(row), predicate });
        }
        Ok(batch)
    }

    /// Checks that each deletion of an event says which one it deletes.
    fn check_deletions(&self, batch: &RecordBatch, rows: RowNumbers<'_>) -> Result<()> {
        let Some(identity) = &self.identity else { return Ok(()) };
        let deleted = batch.column(self.schema.deleted()).as_boolean().values();
        let EventIdentity::Columns(ids) = identity else {
            let Some(row) = deleted.set_indices().next() else { return Ok(()) };
            let predicate = phrase!(
                "is a deletion, but {} has `identity: row`, so nothing says which event it deletes; name the features that \
                 identify an event, as in {identity}",
                self.owner;
                identity = Action::define("identity", "[payment_id]")
            );
            return Err(Error::UnfitRow { place: rows.place(row), predicate });
        };
        let stored = self.columns.iter().zip(batch.schema_ref().fields()).zip(batch.columns());
        let is_id = |stored: &str| ids.iter().any(|id| id.as_str() == stored);
        for ((column, field), values) in stored.clone() {
            let is_key = self.second_keys.iter().any(|key| key.as_str() == field.name());
            if is_key && deleted.set_indices().any(|row| values.is_null(row)) {
                let why = "is null in a deletion; if the event had a value there, it still counts by that key, so send the deletion again with it";
                self.notices.add(NoticeCode::NullInDeletion, &column.name, why);
            }
        }
        for ((column, _), values) in stored.filter(|((_, field), _)| is_id(field.name())) {
            if let Some(row) = deleted.set_indices().find(|row| values.is_null(*row)) {
                let why = "must not be null in a deletion, because it says which event is deleted".into();
                return Err(Error::Value {
                    place: rows.place(row),
                    line: rows.line(row),
                    column: column.name.clone(),
                    why,
                });
            }
        }
        Ok(())
    }

    /// Rows without a created time get the one that follows from their event time, if the view says how.
    fn complete_created_times(&self, columns: &mut [ArrayRef]) {
        let Some((after, position)) = self.known_after.zip(self.schema.created_time()) else { return };
        let times = |position: usize| {
            columns.get(position).map(|column| column.as_primitive::<TimestampMicrosecondType>())
        };
        let (Some(events), Some(created)) = (times(self.schema.event_time()), times(position)) else {
            return;
        };
        let is_delay = |(event, created): (i64, i64)| {
            after.in_each_calendar(TimestampUs(event)).contains(&TimestampUs(created))
        };
        if self.notes_stated_delays
            && events.iter().zip(created).filter_map(|(event, created)| event.zip(created)).any(is_delay)
        {
            let message = phrase!(
                "a `known_at` that equals the delay counts as left out, so pushed corrections count from now on; to repair the past, \
                 load them with {ingest}";
                ingest = Action::command_ingest()
            );
            self.notices.add(NoticeCode::StatedDelay, "", message);
        }
        let (mut is_delayed, in_stated_zone) =
            (false, self.dialect.zone.map(|zone| after.with_zone(Some(zone))));
        let mut follows = |event: i64| {
            let by_view = after.created_time(TimestampUs(event));
            let stated = in_stated_zone.map_or(by_view, |rule| rule.created_time(TimestampUs(event)));
            is_delayed |= stated > by_view;
            by_view.max(stated).0
        };
        let completed: TimestampMicrosecondArray = events
            .iter()
            .zip(created)
            .map(|(event, created)| created.or_else(|| event.map(&mut follows)))
            .collect();
        if is_delayed {
            let why = "some rows count as known later than the view says, because their period ends later in the stated time zone; set \
                       `time_zone` in the view's `files`, so that corrections and fills count alike";
            self.notices.add(NoticeCode::KnownLater, "", why);
        }
        if let Some(column) = columns.get_mut(position) {
            *column = Arc::new(completed.with_timezone("UTC"));
        }
    }

    /// Moves the stated times to their canonical place. A row counts from its stated time, unless it has a later created time of its own.
    fn copy_stated_times(&self, columns: &mut [ArrayRef]) {
        let Some(position) = self.schema.created_time().filter(|_| self.copies_stated_time) else { return };
        let Some([known, stated]) = columns.get_mut(position..position + 2) else { return };
        mem::swap(known, stated);
        if known.null_count() == known.len() {
            *known = stated.clone();
            return;
        }
        let own = known.as_primitive::<TimestampMicrosecondType>().iter();
        let both = own.zip(stated.as_primitive::<TimestampMicrosecondType>());
        let later: TimestampMicrosecondArray = both.map(|(own, stated)| own.max(stated)).collect();
        *known = Arc::new(later.with_timezone("UTC"));
    }

    fn check_key_lengths(&self, batch: &RecordBatch, rows: RowNumbers<'_>) -> Result<()> {
        let key_types: Vec<KeyType> = self.schema.keys().iter().map(|key| key.key_type).collect();
        let columns: Vec<_> = batch.columns().iter().zip(key_types).collect();
        // In an encoded key, text and bytes take at most twice their length, a tag and two more bytes. Other values take
        // a tag and up to 16 bytes.
        let bound: usize = columns.iter().map(|(column, _)| 2 * longest(column) + 19).sum::<usize>() + 1;
        if bound <= limits::KEY_BYTES {
            return Ok(());
        }
        let keys = EntityKeys::new(&columns)?;
        for row in 0..batch.num_rows() {
            if let Err(cause) = keys.key(row) {
                return Err(Error::Row { place: rows.place(row), why: cause.to_string().into() });
            }
        }
        Ok(())
    }
}

/// Returns the length of the longest value in a text or binary column.
fn longest(column: &ArrayRef) -> usize {
    let offsets: &[i32] = match column.data_type() {
        ArrowType::Utf8 => column.as_string::<i32>().value_offsets(),
        ArrowType::Binary => column.as_binary::<i32>().value_offsets(),
        _ => return 0,
    };
    let lengths = offsets.iter().zip(offsets.iter().skip(1)).map(|(start, end)| end.abs_diff(*start));
    lengths.max().unwrap_or(0) as usize
}
