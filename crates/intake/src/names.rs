//! Which column of a foreign table is which column of a view.
//!
//! For each column of the view, in this order: the name that the caller specifies, the name that the view specifies (`from`), its
//! own name, and a name that differs only in case and punctuation, if there is just one. Other columns are left out. The
//! columns of labels stay, and those that the join uses are found in the same way.

use std::collections::{BTreeMap, BTreeSet};

use arrow::{
    array::{ArrayRef, AsArray},
    datatypes::Schema,
};
use lineate_segment::schema::{COMMIT_TIME_COLUMN, DELETED_COLUMN};
use lineate_types::{Action, ErrorCode, Name, NoticeCode, Phrase, phrase};
use serde::Deserialize;

use crate::{
    Error, Intake, Result,
    conversion_error::{RowNumbers, hint},
    date_and_time::DateAndTime,
    pandas_types::{PERIOD_ADVICE, is_period},
    rows::Column,
};

/// The key of a schema's metadata under which pandas describes a data frame.
const PANDAS: &str = "pandas";

/// The columns in which change feeds say what happened to a row: of Delta Lake, Iceberg and BigQuery, of Snowflake, and of SQL Server.
const CHANGE_COLUMNS: [&str; 3] = ["_change_type", "metadata$action", "__$operation"];

/// The hint about a deletion of an event that lacks a feature.
pub(crate) const WHOLE_DELETIONS: &str =
    "; the deletion of an event needs them, too, with the values that the event has";

/// How the columns of foreign data are found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reading {
    /// For columns of the view: the name of the column in the data.
    pub columns: BTreeMap<String, String>,
    /// Whether every column of the data must be in the view, under its name.
    pub is_strict: bool,
}

/// The columns of a foreign table, by position.
#[derive(Debug, Clone)]
pub(crate) struct FoundColumns {
    /// For each canonical column but the tombstone mark. A table with that mark can lack features, which only deletions
    /// do without. A table that is read row by row can lack any column. Paths have the positions after the last column.
    pub(crate) columns: Vec<Option<usize>>,
    /// The tombstone mark.
    pub(crate) deleted: Option<usize>,
    /// The commit times, if the table is the result of a query, and has them beside the times from which its rows count.
    pub(crate) committed: Option<usize>,
    /// Suggests how to map the first missing feature. Empty if there is none.
    pub(crate) hint: Phrase,
}

/// The part of the metadata of pandas that is used here.
#[derive(Deserialize)]
struct Pandas {
    /// Names of columns, or descriptions of an index that is not stored.
    index_columns: Vec<serde_json::Value>,
}

/// The index of a data frame: names of columns, or descriptions of what is not stored.
fn index(schema: &Schema) -> Vec<serde_json::Value> {
    let pandas = schema.metadata().get(PANDAS).and_then(|text| serde_json::from_str::<Pandas>(text).ok());
    pandas.map_or(Vec::new(), |pandas| pandas.index_columns)
}

/// The index columns of a data frame.
pub(crate) fn index_columns(schema: &Schema) -> BTreeSet<String> {
    index(schema).into_iter().filter_map(|column| column.as_str().map(str::to_owned)).collect()
}

/// Says so if a missing column is the index of a data frame. pandas does not store one whose values have equal steps. If a time is
/// missing, points out a pandas Period.
pub(crate) fn explain_missing(error: Error, foreign: &Schema) -> Error {
    let is_index = |column: &str| {
        index(foreign).iter().any(|index| index.get("name").is_some_and(|name| name.as_str() == Some(column)))
    };
    match error {
        Error::MissingColumn { column, expected, owner, code, .. } if is_index(&column) => {
            let hint =
                "; it is the index of the data frame, which pandas did not store: save `df.reset_index()`";
            Error::MissingColumn { column, expected, owner, hint: hint.into(), code }
        }
        Error::MissingColumn { column, expected, owner, hint, code } if expected == "timestamp" => {
            let period = foreign.fields().iter().find(|field| is_period(field));
            let hint = match period {
                Some(field) => phrase!("{hint}; `{}` {PERIOD_ADVICE}", field.name(); hint = hint),
                None => hint,
            };
            Error::MissingColumn { column, expected, owner, hint, code }
        }
        other => other,
    }
}

/// Whether a column has only the positions of rows: the index of a data frame that was saved as Parquet or CSV. pandas
/// reads the one of a CSV file back as `Unnamed: 0`, and that of a second time as `Unnamed: 0.1`.
pub(crate) fn is_row_index(name: &str) -> bool {
    let is_read_back =
        name.strip_prefix("Unnamed: 0").is_some_and(|rest| rest.is_empty() || rest.starts_with('.'));
    name.is_empty() || name.starts_with("__index_level_") || is_read_back
}

/// Checks a column that is not in the view.
///
/// # Errors
/// It shows that the rows are changes.
pub(crate) fn refuse_change_feed(column: &str) -> Result<()> {
    if !CHANGE_COLUMNS.iter().any(|known| known.eq_ignore_ascii_case(column)) {
        return Ok(());
    }
    Err(Error::Format(phrase!(
        "the column `{column}` shows that this is a change feed, whose deleted rows and old values would be served; load the table \
         itself, or sort the changes by commit, drop the old rows of updates, and replace `{column}` with a boolean column \
         `{DELETED_COLUMN}`"
    )))
}

/// Finds missing columns among others whose names differ only in case and punctuation, if there is no doubt. Returns the names of both.
pub(crate) fn similar<'m, 'o>(
    missing: impl IntoIterator<Item = &'m str>,
    others: impl IntoIterator<Item = &'o str>,
) -> BTreeMap<&'m str, &'o str> {
    let (missing, others) = (by_folded(missing), by_folded(others));
    let pairs = missing.iter().filter_map(|(form, missing)| match (&missing[..], &others.get(form)?[..]) {
        ([missing], [other]) => Some((*missing, *other)),
        _ => None,
    });
    pairs.collect()
}

/// Groups names that are equal without case and punctuation: `Total Amount` and `total_amount`.
fn by_folded<'a>(names: impl IntoIterator<Item = &'a str>) -> BTreeMap<String, Vec<&'a str>> {
    let mut groups: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for name in names {
        groups.entry(folded(name)).or_default().push(name);
    }
    groups
}

/// A name without case and punctuation.
pub fn folded(name: &str) -> String {
    letters(name).collect()
}

/// Whether two names are equal without case and punctuation.
pub(crate) fn are_alike(one: &str, other: &str) -> bool {
    letters(one).eq(letters(other))
}

fn letters(name: &str) -> impl Iterator<Item = char> {
    name.chars().filter(|character| character.is_alphanumeric()).flat_map(char::to_lowercase)
}

impl Intake {
    /// Finds the columns of the view in a table whose columns have these names, and notes what is left out or renamed. With
    /// `is_complete`, every column must be there, except for features if there is a tombstone mark and the rows are not events.
    ///
    /// # Errors
    /// A column is missing or there twice. If the reading is strict, also if one is not in the view.
    pub(crate) fn find_columns(
        &self,
        present: &[&str],
        index: &BTreeSet<String>,
        is_complete: bool,
    ) -> Result<FoundColumns> {
        self.check_reading()?;
        let mut names = Names::of(present);
        let mut found = Vec::with_capacity(self.columns().len());
        for (position, column) in self.columns().iter().enumerate() {
            let named = self.named(column, &mut names, is_complete && column.in_path.is_none());
            found.push(match named {
                Err(Error::UnknownColumn { .. }) if self.may_lack(position) => None,
                named => named?,
            });
        }
        let deleted = names.take(DELETED_COLUMN)?;
        if !self.reading().is_strict {
            self.find_similar(&mut found, &mut names);
        }
        let columns = self.columns().iter().zip(&found).enumerate();
        let mut hint = Phrase::default();
        for (position, (column, _)) in
            columns.filter(|(_, (column, found))| is_complete && found.is_none() && !column.is_derived)
        {
            let may_be_deletions = deleted.is_some() && position >= self.schema().features().start;
            let is_open = may_be_deletions && !self.deletions_need_features();
            if !is_open && self.may_lack(position) {
                continue;
            }
            hint = self.mapping_hint(&column.name, names.left().collect());
            if is_open {
                break;
            }
            return Err(self.missing(
                column,
                if may_be_deletions { phrase!("{WHOLE_DELETIONS}{hint}"; hint = hint) } else { hint },
            ));
        }
        let time_of_day =
            DateAndTime::among(present, self.dialect()).and_then(|both| present.get(both.time?));
        for name in names.left().filter(|name| time_of_day != Some(name) && !self.is_root(name)) {
            self.leave_out(name, index.contains(name))?;
        }
        let has_known_times = self.known_times().is_some_and(|at| matches!(found.get(at), Some(Some(_))));
        let committed = present.iter().position(|name| has_known_times && *name == COMMIT_TIME_COLUMN);
        Ok(FoundColumns { columns: found, deleted, committed, hint })
    }

    /// Suggests how to map a missing column, if one of the remaining columns may contain it. Data often has the first name of a renamed
    /// feature.
    pub(crate) fn mapping_hint(&self, column: &str, left: Vec<&str>) -> Phrase {
        let known = self.columns().iter().find(|known| known.name == column);
        if let Some(path) = known.and_then(|known| self.path_of(known)) {
            return phrase!("; the data has nothing at `{path}`");
        }
        let is_feature = self.is_feature(column);
        let first_name = known.and_then(|known| known.first_name.as_deref());
        match first_name.filter(|name| left.contains(name)) {
            Some(name) => phrase!(
                "; `{name}` was its name before: add `from: {name}` to the feature, or say {mapping}";
                mapping = Action::name_feature(column, name)
            ),
            None if self.may_have_no_times(column, &left) => phrase!(
                "{hint}; for a table without times, define the view without an event time (docs/time.md#tables-without-times)";
                hint = mapping_hint(column, is_feature, left)
            ),
            None => mapping_hint(column, is_feature, left),
        }
    }

    fn is_feature(&self, name: &str) -> bool {
        let position = self.columns().iter().position(|column| column.name == name);
        position.is_some_and(|position| self.schema().features().contains(&position))
    }

    /// Whether a missing column is the event time that a view gets by default in Python, and no other column has a similar name.
    fn may_have_no_times(&self, column: &str, left: &[&str]) -> bool {
        column == "event_timestamp"
            && self.columns().get(self.schema().event_time()).is_some_and(|time| time.name == column)
            && Name::nearest(column, left.iter().copied()).is_none()
    }

    /// The error about a column that is not in the data.
    fn missing(&self, column: &Column, hint: Phrase) -> Error {
        Error::MissingColumn {
            column: column.name.clone(),
            expected: column.data_type.to_string(),
            owner: self.owner().into(),
            hint: phrase!("; every row needs all columns{hint}"; hint = hint),
            code: ErrorCode::MissingColumn,
        }
    }

    /// Checks that only deletions lack features that the whole load lacks. `deleted` is the canonical column with the tombstone marks.
    ///
    /// # Errors
    /// A column is missing, and a row is not a deletion.
    pub(crate) fn check_missing(
        &self,
        found: &FoundColumns,
        deleted: &ArrayRef,
        rows: RowNumbers<'_>,
    ) -> Result<()> {
        let Some(row) = deleted.as_boolean().values().iter().position(|is_deleted| !is_deleted) else {
            return Ok(());
        };
        for (at, (column, position)) in self.columns().iter().zip(&found.columns).enumerate() {
            if position.is_none() && !column.is_derived && !self.may_lack(at) {
                let place = rows.place(row);
                let hint = phrase!("; only deletions need no features, and {place} is not one{hint}"; hint = &found.hint);
                return Err(self.missing(column, hint));
            }
        }
        Ok(())
    }

    /// Leaves out a column that is not in the view, with a notice.
    ///
    /// # Errors
    /// The reading is strict, or the name looks like a mistyped tombstone mark or is that of a change feed.
    pub(crate) fn leave_out(&self, name: &str, is_index: bool) -> Result<()> {
        refuse_change_feed(name)?;
        if is_index || !name.is_empty() && is_row_index(name) {
            self.notices().add(
                NoticeCode::ColumnIgnored,
                name,
                "the index of a data frame, which is left out",
            );
            return Ok(());
        }
        let is_mark = name.starts_with("__") && Name::nearest(name, [DELETED_COLUMN]).is_some();
        if self.reading().is_strict || is_mark {
            let columns = self.columns().iter().map(|column| column.name.as_str());
            return Err(Error::UnknownColumn {
                column: name.to_owned(),
                owner: self.owner().to_owned(),
                hint: hint(name, columns.chain([DELETED_COLUMN])).into(),
            });
        }
        match name {
            "" => self.notices().add(
                NoticeCode::ColumnIgnored,
                name,
                "a column without a name, which is left out",
            ),
            _ => self.notices().add(
                NoticeCode::ColumnIgnored,
                name,
                format_args!("not in {}, and left out", self.owner()),
            ),
        }
        Ok(())
    }

    /// Checks the columns for which the caller gave a name.
    ///
    /// # Errors
    /// One of them is not in the view.
    pub(crate) fn check_reading(&self) -> Result<()> {
        self.dialect().check()?;
        let columns = || self.columns().iter().map(|column| column.name.as_str()).chain([DELETED_COLUMN]);
        let is_in_view = |name: &str| columns().any(|column| column == name);
        match self.reading().columns.iter().find(|(name, _)| !is_in_view(name)) {
            None => Ok(()),
            Some((unknown, source)) => Err(Error::UnknownColumn {
                column: unknown.clone(),
                owner: self.owner().to_owned(),
                hint: match is_in_view(source) {
                    true => phrase!(
                        "; swap the two sides, since the view's name comes first: {mapping}";
                        mapping = mapping(source, self.is_feature(source), unknown)
                    ),
                    false => hint(unknown, columns()).into(),
                },
            }),
        }
    }

    /// Returns the column with the name that the caller or the view specifies, or else with its own name.
    ///
    /// # Errors
    /// The name that the caller gave is not there, although every column must be.
    fn named(&self, column: &Column, names: &mut Names<'_>, is_complete: bool) -> Result<Option<usize>> {
        if let Some(source) = self.reading().columns.get(&column.name) {
            return match names.take(source)? {
                None if is_complete => Err(Error::UnknownColumn {
                    column: source.clone(),
                    owner: "the data".to_owned(),
                    hint: hint(source, names.left()).into(),
                }),
                found => Ok(found),
            };
        }
        if let Some(source) = &column.source
            && let Some(found) = names.take(source)?
        {
            return Ok(Some(found));
        }
        if !self.may_have_own_name(column, &names.all) {
            return Ok(None);
        }
        names.take(&column.name)
    }

    /// Finds missing columns under names that differ only in case and punctuation, if there is no doubt.
    fn find_similar(&self, found: &mut [Option<usize>], names: &mut Names<'_>) {
        if found.iter().all(Option::is_some) {
            return;
        }
        let missing = self.columns().iter().zip(found.iter()).filter(|(_, found)| found.is_none());
        let missing = missing.filter(|(column, _)| self.may_have_own_name(column, &names.all));
        let renamed = similar(missing.map(|(column, _)| column.name.as_str()), names.left());
        for (column, found) in self.columns().iter().zip(found) {
            if let Some(name) = renamed.get(column.name.as_str()) {
                self.notices().add(
                    NoticeCode::ColumnRenamed,
                    name,
                    format_args!("taken as `{}`", column.name),
                );
                *found = names.take(name).ok().flatten();
            }
        }
    }
}

/// Suggests how to map a missing column, if one of the remaining columns may contain it.
pub(crate) fn mapping_hint(column: &str, is_feature: bool, left: Vec<&str>) -> Phrase {
    match Name::nearest(column, left.iter().copied()) {
        Some(near) => {
            phrase!("; did you mean `{near}`? {mapping} says so"; mapping = mapping(column, is_feature, near))
        }
        None if left.is_empty() => Phrase::default(),
        None => phrase!(
            "; if it has another name in the data, say so with {mapping}";
            mapping = mapping(column, is_feature, "NAME")
        ),
    }
}

/// Reads a column of the view from `name` in the data. A definition says that in another place for a feature than for a key or a time.
fn mapping(column: &str, is_feature: bool, name: &str) -> Action {
    if is_feature { Action::name_feature(column, name) } else { Action::name_column(column, name) }
}

/// The names of a table's columns, each taken once.
struct Names<'a> {
    /// Also those that were taken.
    all: Vec<&'a str>,
    /// The positions of the columns with a name.
    positions: BTreeMap<&'a str, Vec<usize>>,
}

impl<'a> Names<'a> {
    fn of(present: &[&'a str]) -> Self {
        let mut positions: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (position, name) in present.iter().enumerate() {
            positions.entry(name).or_default().push(position);
        }
        Self { all: present.to_vec(), positions }
    }

    /// Takes the column of this name, if there is one.
    ///
    /// # Errors
    /// There are two.
    fn take(&mut self, name: &str) -> Result<Option<usize>> {
        match self.positions.remove(name).as_deref() {
            None | Some([]) => Ok(None),
            Some([position]) => Ok(Some(*position)),
            Some(_) => Err(Error::Format(phrase!("column `{name}` occurs twice"))),
        }
    }

    /// The names that were not taken.
    fn left(&self) -> impl Iterator<Item = &'a str> {
        self.positions.keys().copied()
    }
}
