//! Converts spines: the time and key columns become canonical, and all other columns keep their values, except that the index
//! of a data frame is left out. Those of a file get the types with which they are stored ([`crate::FileSchema`]).

mod files;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arrow::{
    array::{Array, ArrayRef, RecordBatch, RecordBatchOptions},
    datatypes::{DataType as ArrowType, Field, Schema, SchemaRef},
};
use lineate_segment::{
    logical_hash::logical_type_text,
    schema::{arrow_field, timestamp_type},
};
use lineate_types::{Action, DataType, ErrorCode, FileOptions, KeyType, NoticeCode, Phrase, phrase};

use crate::{
    Error, Notices, Result,
    arrow_columns::{ConversionOptions, convert_field},
    conversion_error::{ConversionError, RowNumbers, hint},
    date_and_time::join_batch,
    dialect::Dialect,
    empty::empty_batch,
    names::{explain_missing, is_row_index, similar},
    pandas_types,
    survey::Load,
};
pub(crate) use files::PathColumns;
pub use files::columns_among;

/// The name of a spine in error messages.
pub(crate) const OWNER: &str = "the spine";

/// Reads the spine of a training set, and keeps the notices about it. Clones share the notices.
#[derive(Debug, Clone)]
pub struct SpineIntake {
    time_column: String,
    /// Whether the rows have times. A list of entities does not.
    has_time: bool,
    keys: BTreeMap<String, KeyType>,
    /// Keys by the names that they have in the data of their views.
    sources: BTreeMap<String, String>,
    /// The other columns that the join uses.
    request: BTreeMap<String, DataType>,
    outputs: BTreeSet<String>,
    naive_times_are_utc: bool,
    dialect: Arc<Dialect>,
    /// The files that are being read.
    load: Option<Arc<Load>>,
    notices: Notices,
}

impl SpineIntake {
    /// Creates an intake for spines with this time column and these key columns. The key types are those of the views.
    /// Without `naive_times_are_utc`, timestamps without a zone are rejected in these columns.
    ///
    /// # Errors
    /// A column is used with two different types.
    pub fn new(
        time_column: &str,
        keys: impl IntoIterator<Item = (String, KeyType)>,
        naive_times_are_utc: bool,
    ) -> Result<Self> {
        let mut known: BTreeMap<String, KeyType> = BTreeMap::new();
        for (name, key_type) in keys {
            if let Some(other) = known.insert(name.clone(), key_type).filter(|other| *other != key_type) {
                return Err(Error::Invalid(format!(
                    "spine column `{name}` is mapped to keys of types {other} and {key_type}; \
                     use two columns"
                )));
            }
        }
        if let Some(key_type) = known.get(time_column).filter(|key_type| **key_type != KeyType::Timestamp) {
            return Err(Error::Invalid(format!(
                "spine column `{time_column}` is the time and is also mapped to a key of type {key_type}; \
                 use another column for the key"
            )));
        }
        Ok(Self {
            time_column: time_column.to_owned(),
            has_time: true,
            keys: known,
            sources: BTreeMap::new(),
            request: BTreeMap::new(),
            outputs: BTreeSet::new(),
            naive_times_are_utc,
            dialect: Arc::default(),
            load: None,
            notices: Notices::default(),
        })
    }

    /// Creates an intake for a list of entities, which has no time. These columns become canonical, and must exist.
    pub fn without_time(columns: impl IntoIterator<Item = (String, DataType)>) -> Self {
        Self {
            time_column: String::new(),
            has_time: false,
            keys: BTreeMap::new(),
            sources: BTreeMap::new(),
            request: columns.into_iter().collect(),
            outputs: BTreeSet::new(),
            naive_times_are_utc: false,
            dialect: Arc::default(),
            load: None,
            notices: Notices::default(),
        }
    }

    /// Adds columns that on-demand features are computed from. They become canonical, too, and must exist.
    ///
    /// # Errors
    /// The time has another type among them.
    pub fn with_request(mut self, columns: impl IntoIterator<Item = (String, DataType)>) -> Result<Self> {
        self.request.extend(columns);
        let of_time = self.request.get(&self.time_column);
        if let Some(data_type) = of_time.filter(|data_type| **data_type != DataType::Timestamp) {
            return Err(Error::Invalid(format!(
                "spine column `{}` is the time, but on-demand features need it as {data_type}; \
                 select another time column",
                self.time_column
            )));
        }
        Ok(self)
    }

    /// Sets the names of the columns that the join will add. Spines that already have one of them are rejected.
    #[must_use]
    pub fn with_outputs(mut self, outputs: impl IntoIterator<Item = String>) -> Self {
        self.outputs.extend(outputs);
        self
    }

    /// Sets the names that keys have in the data of their views (`from`): each such name with its key. A spine may have them instead.
    #[must_use]
    pub fn with_sources(mut self, sources: impl IntoIterator<Item = (String, String)>) -> Self {
        self.sources.extend(sources);
        self
    }

    /// Sets what the user has stated about the files. If that is invalid, opening them fails.
    #[must_use]
    pub fn with_file_options(self, options: FileOptions) -> Self {
        Self { dialect: Arc::new(self.dialect.stating(options)), ..self }
    }

    /// Returns the schema of a converted spine: the same columns in the same order, with canonical names and types for the
    /// time and the keys, and without the index of a data frame.
    ///
    /// # Errors
    /// Those of [`SpineIntake::convert`] for an empty batch.
    pub fn schema(&self, foreign: &Schema) -> Result<SchemaRef> {
        Ok(self.convert(&empty_batch(foreign)?, 0)?.schema())
    }

    /// Converts a batch of a spine, row for row. Keys can be null, but times cannot. `first_row` is the number of rows
    /// of the same table before this batch, and is used in error messages only.
    ///
    /// # Errors
    /// The time or a key column is missing or cannot be converted without loss, or a time is null. A column is
    /// duplicated, has the name of an output, or has a type without a logical hash.
    pub fn convert(&self, foreign: &RecordBatch, first_row: u64) -> Result<RecordBatch> {
        let foreign = &join_batch(foreign, first_row, &self.dialect, &self.notices)?;
        let labels = self.convert_rows(foreign, RowNumbers::From(first_row))?;
        self.notices.check_epochs()?;
        Ok(labels)
    }

    /// As [`SpineIntake::convert`], but the caller checks the columns as a whole after the last batch.
    pub(crate) fn convert_rows(&self, foreign: &RecordBatch, rows: RowNumbers<'_>) -> Result<RecordBatch> {
        let present: Vec<&str> =
            foreign.schema_ref().fields().iter().map(|field| field.name().as_str()).collect();
        let times: Vec<&str> = foreign
            .schema_ref()
            .fields()
            .iter()
            .filter(|field| {
                matches!(field.data_type(), ArrowType::Timestamp(..) | ArrowType::Date32 | ArrowType::Date64)
            })
            .map(|field| field.name().as_str())
            .collect();
        let names =
            self.names_of(&present, &times).map_err(|error| explain_missing(error, foreign.schema_ref()))?;
        let mut fields: Vec<Arc<Field>> = Vec::with_capacity(foreign.num_columns());
        let mut columns: Vec<ArrayRef> = Vec::with_capacity(foreign.num_columns());
        for ((field, column), name) in foreign.schema_ref().fields().iter().zip(foreign.columns()).zip(names)
        {
            let Some(data_type) = self.wanted(name) else {
                if is_row_index(name) {
                    let index = "the index of a data frame, which is left out";
                    self.notices.add(NoticeCode::ColumnIgnored, name, index);
                    continue;
                }
                logical_type_text(field).map_err(|cause| Error::ColumnType {
                    column: name.to_owned(),
                    why: cause.to_string().into(),
                })?;
                pandas_types::note_kept(field, &self.notices);
                fields.push(field.clone());
                columns.push(column.clone());
                continue;
            };
            let converted = convert_field(field, column, &data_type, self.options(name))
                .map_err(|error| error.of_typed_column(name, &data_type, rows))?;
            if name == self.time_column {
                if let Some(at) = converted.nulls().and_then(|nulls| nulls.iter().position(|valid| !valid)) {
                    return Err(ConversionError::value(at, "the time must not be null").of_column(name, rows));
                }
                fields.push(Arc::new(Field::new(name, timestamp_type(), false)));
            } else {
                fields.push(Arc::new(arrow_field(name, &data_type, true)));
            }
            columns.push(converted);
        }
        let options = RecordBatchOptions::new().with_row_count(Some(foreign.num_rows()));
        Ok(RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), columns, &options)?)
    }

    /// Returns the canonical type of a column that the join uses, or `None` for any other column.
    pub(crate) fn wanted(&self, name: &str) -> Option<DataType> {
        if self.has_time && name == self.time_column {
            return Some(DataType::Timestamp);
        }
        let of_key = self.keys.get(name).map(|key_type| key_type.data_type());
        of_key.or_else(|| self.request.get(name).cloned())
    }

    /// Returns the notices so far.
    pub fn notices(&self) -> &Notices {
        &self.notices
    }

    pub(crate) fn naive_times_are_utc(&self) -> bool {
        self.naive_times_are_utc
    }

    pub(crate) fn has_time(&self) -> bool {
        self.has_time
    }

    /// How text is read.
    pub(crate) fn dialect(&self) -> &Arc<Dialect> {
        &self.dialect
    }

    /// How the values of a column are read.
    pub(crate) fn options<'a>(&'a self, column: &'a str) -> ConversionOptions<'a> {
        ConversionOptions {
            naive_times_are_utc: self.naive_times_are_utc,
            reports_naive_times: true,
            may_round: true,
            column,
            dialect: &self.dialect,
            notices: &self.notices,
        }
    }

    /// Returns the names of the columns in the converted spine. If one that the join uses is missing, another column gets its name: the
    /// only one whose name differs just in case and punctuation, or else the only one that a view names (`from`). `times` are the columns
    /// with times or dates, for the error about a missing time.
    ///
    /// # Errors
    /// A name is duplicated or belongs to an output, or the time or a key column is missing.
    pub(crate) fn names_of<'a>(&'a self, present: &[&'a str], times: &[&str]) -> Result<Vec<&'a str>> {
        let mut names = present.to_vec();
        for (wanted, other) in self.renamed(present) {
            self.notices.add(
                NoticeCode::ColumnRenamed,
                other,
                format_args!("taken as `{wanted}`, which is its name in the training set"),
            );
            names.iter_mut().filter(|name| **name == other).for_each(|name| *name = wanted);
        }
        self.check_names(&names, times)?;
        Ok(names)
    }

    /// The missing columns that the join uses, each with the one that gets its name.
    fn renamed<'a>(&'a self, present: &[&'a str]) -> BTreeMap<&'a str, &'a str> {
        // A column can be both the time and a key.
        let missing: BTreeSet<&str> = self.used().filter(|name| !present.contains(name)).collect();
        let mut others: Vec<&str> =
            present.iter().copied().filter(|name| self.wanted(name).is_none()).collect();
        let mut renamed = similar(missing.iter().copied(), others.iter().copied());
        others.retain(|name| renamed.values().all(|taken| taken != name));
        for key in missing {
            let is_source = |name: &&str| self.sources.get(*name).is_some_and(|of| of == key);
            let mut found = others.iter().copied().filter(is_source);
            if let (Some(only), None) = (found.next(), found.next()) {
                renamed.entry(key).or_insert(only);
            }
        }
        renamed
    }

    /// The columns that the join uses: the time, the keys, and those for on-demand features.
    fn used(&self) -> impl Iterator<Item = &str> {
        let others = self.keys.keys().chain(self.request.keys()).map(String::as_str);
        self.has_time.then_some(self.time_column.as_str()).into_iter().chain(others)
    }

    /// Checks the column names of a spine.
    ///
    /// # Errors
    /// A name is duplicated or belongs to an output, or the time or a key column is missing.
    fn check_names(&self, names: &[&str], times: &[&str]) -> Result<()> {
        let mut present = BTreeSet::new();
        for name in names.iter().copied() {
            if !present.insert(name) && !is_row_index(name) {
                return Err(Error::Format(phrase!("column `{name}` occurs twice")));
            }
            if self.outputs.contains(name) {
                return Err(Error::Format(phrase!(
                    "column `{name}` of the spine has the same name as a column that the join adds; rename it"
                )));
            }
        }
        match self.used().find(|name| !present.contains(name)) {
            Some(missing) => Err(Error::MissingColumn {
                column: missing.to_owned(),
                expected: self.wanted(missing).map_or(String::new(), |wanted| wanted.to_string()),
                owner: OWNER.into(),
                hint: match hint(missing, present) {
                    near if missing == self.time_column => time_hint(missing, &near, times),
                    near => near.into(),
                },
                code: match () {
                    () if missing == self.time_column => ErrorCode::MissingColumn,
                    () if self.keys.contains_key(missing) => ErrorCode::MissingKey,
                    () => ErrorCode::MissingRequestData,
                },
            }),
            None => Ok(()),
        }
    }
}

/// Says how to select the time of the labels. `near` suggests a column with a similar name, or is empty.
fn time_hint(column: &str, near: &str, times: &[&str]) -> Phrase {
    let mut named = times.iter().filter(|name| !is_row_index(name));
    match (named.next(), named.next()) {
        (Some(only), None) if near.is_empty() => {
            phrase!(
                "; it is the time of each label, and only `{only}` has times; select it with {time}";
                time = Action::option_time()
            )
        }
        (None, _) if near.is_empty() => phrase!(
            "; it is the time of each label, and no column is of a time type; convert one, or add one, in pandas \
             `df[\"{column}\"] = pd.Timestamp(\"2024-01-01\", tz=\"UTC\")`"
        ),
        _ => phrase!(
            "; it is the time of each label, select another column with {time}{near}";
            time = Action::option_time()
        ),
    }
}
