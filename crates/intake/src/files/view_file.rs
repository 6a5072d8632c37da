//! Prepares an intake for one file of a load: the columns that its path has, and the survey of its other rows.

use std::{collections::BTreeSet, sync::Arc};

use arrow::array::Array;
use lineate_segment::schema::{DELETED_COLUMN, arrow_field};
use lineate_types::{DataType, FileOptions, NoticeCode};

use super::{ForeignFile, Packing, Sheet};
use crate::{
    Error, Intake, Reading, Result,
    dialect::{Change, Dialect},
    names::refuse_change_feed,
    notices::ABSENT_FROM_FILE,
    partitions::Partition,
    rows::Column,
    survey::{Load, Matched, Survey},
    text::Cells,
    values,
};

impl Intake {
    /// Returns the same intake with what the user has stated about files. If that is invalid, reading fails.
    #[must_use]
    pub fn with_file_options(self, options: FileOptions) -> Self {
        let dialect = self.dialect().stating(options);
        self.with_dialect(dialect)
    }

    /// Returns the same intake, for which every feature can be absent if `is_allowed`. It is then null, with a notice. Otherwise a feature
    /// can only be absent from a file if another row of the load has it, and never from a stream.
    #[must_use]
    pub fn allowing_absent_fields(self, is_allowed: bool) -> Self {
        let dialect = Dialect { allows_absent: is_allowed, ..self.dialect().as_ref().clone() };
        self.with_dialect(dialect)
    }

    /// Returns the same intake for a source, whose producer can change its schema at any time. A struct can have further fields or lack
    /// some, and files can lack features. The notices tell the check of the source what may have been renamed.
    #[must_use]
    pub fn allowing_schema_changes(self) -> Self {
        let dialect = Dialect { allows_schema_changes: true, ..self.dialect().as_ref().clone() };
        self.with_dialect(dialect)
    }

    /// Returns the same intake for a load of so many files, which `open` returns by position. They are only opened if a file leaves
    /// something open that the others may decide. Without this, each file is a load of its own.
    #[must_use]
    pub fn for_load(
        self,
        count: usize,
        open: impl Fn(usize) -> Result<ForeignFile> + Send + Sync + 'static,
    ) -> Self {
        self.with_load(Load::new(count, Arc::new(open)))
    }

    /// The columns of the view that a file lacks and the names of its directories have, such as `city=Berlin/`, with their values. These
    /// are written as in an export, so `01` and `1` are the same number.
    ///
    /// # Errors
    /// The path has such names, and they do not fit their columns, or the file is damaged or of an unknown format.
    pub fn partitions_used(&self, file: &ForeignFile) -> Result<Vec<(String, Option<String>)>> {
        file.naming(|| {
            if Partition::all_of(file).is_empty() {
                return Ok(Vec::new());
            }
            let intake = self.for_file(file)?;
            let used = intake.columns().iter().filter_map(|column| {
                let (value, field) =
                    (column.in_path.as_ref()?, arrow_field(&column.name, &column.data_type, true));
                Some((column.name.clone(), value.is_valid(0).then(|| values::text(&field, value, 0))))
            });
            Ok(used.collect())
        })
    }

    /// The name of the stated sheet, if a file is a workbook that has other tables. Its bytes alone do not identify the rows then.
    ///
    /// # Errors
    /// The workbook is damaged, or lacks the sheet.
    pub fn sheet_used(&self, file: &ForeignFile) -> Result<Option<String>> {
        let Some(stated) = &self.dialect().stated.sheet else { return Ok(None) };
        file.naming(|| {
            let packing = Packing::of(file)?;
            let sheet = packing.is_workbook.then(|| Sheet::find(file, packing, Some(stated))).transpose()?;
            Ok(sheet.filter(|sheet| !sheet.is_default).map(|sheet| sheet.name))
        })
    }

    /// The name of the sheet that is read, stated or not, if a file is a workbook.
    ///
    /// # Errors
    /// The workbook is damaged, lacks the stated sheet, or has several and none is stated.
    pub fn sheet_read(&self, file: &ForeignFile) -> Result<Option<String>> {
        file.naming(|| {
            let (packing, stated) = (Packing::of(file)?, self.dialect().stated.sheet.as_deref());
            let sheet = packing.is_workbook.then(|| Sheet::find(file, packing, stated)).transpose()?;
            Ok(sheet.map(|sheet| sheet.name))
        })
    }

    /// The same intake for a file, with its own notices.
    ///
    /// # Errors
    /// The options are invalid, or a value in the path does not fit its column.
    pub(super) fn for_file(&self, file: &ForeignFile) -> Result<Self> {
        self.dialect().check()?;
        let (looking, load) =
            (self.for_looking(), self.load().unwrap_or_else(|| Load::of(std::slice::from_ref(file))));
        let matcher = Arc::new(move |names: &[String]| looking.matched(names));
        let survey = Some(Arc::new(Survey::new(Some(file), load, self.dialect(), matcher)));
        let intake = self.anew().with_dialect(Dialect { survey, ..self.dialect().as_ref().clone() });
        intake.dialect().record(intake.notices());
        let mut columns = self.columns().to_vec();
        for (at, partition) in self.partitions(file)? {
            let Some(column) = columns.get_mut(at) else { continue };
            column.in_path = Some(partition.column(&column.data_type, intake.options(&column.name))?);
            column.is_derived = true;
            let message = format_args!("taken from the names of directories, as `{}`", column.name);
            intake.notices().add(NoticeCode::ColumnRenamed, &partition.name, message);
        }
        Ok(intake.with_columns(columns))
    }

    /// Whether rows can lack a column, which is then null. Notes that they do.
    pub(crate) fn may_lack(&self, position: usize) -> bool {
        let Some(column) = self.columns().get(position).filter(|column| column.nullable) else {
            return false;
        };
        let dialect = self.dialect();
        let is_optional = |survey: &Arc<Survey>| {
            let wanted = self.columns().iter().filter(|column| column.nullable && !column.is_derived);
            let wanted: Vec<&str> = wanted.map(|column| column.name.as_str()).collect();
            if dialect.allows_schema_changes {
                if survey.file_has_column(&column.name, &wanted) {
                    return true;
                }
                self.notices().add(NoticeCode::AbsentFromFile, &column.name, ABSENT_FROM_FILE);
            }
            survey.has_column(&column.name, &wanted)
                || (dialect.allows_schema_changes && self.whole_file_may_lack(column, survey, &wanted))
        };
        let survey = dialect.rows_for_absent().filter(|_| !self.reading().is_strict);
        if !dialect.allows_absent && !survey.is_some_and(is_optional) {
            return false;
        }
        dialect.change(self.notices(), &column.name, Change::Absent).is_ok()
    }

    /// Whether a file of a source can lack a feature in all its rows.
    fn whole_file_may_lack(&self, column: &Column, survey: &Survey, features: &[&str]) -> bool {
        // Without their ids, events would replace each other.
        if self.is_event_id(column) {
            return false;
        }
        // A file without any feature is probably a list of keys.
        let mut others = self.columns().iter().filter(|other| other.nullable && !other.is_derived);
        others.any(|other| !self.is_event_id(other) && survey.has_column(&other.name, features))
    }

    /// The same intake for finding columns. It is not strict, which would refuse the index of a data frame: reading the rows checks that.
    pub(super) fn for_looking(&self) -> Self {
        let lenient = Reading { is_strict: false, ..self.reading().clone() };
        self.anew().with_reading(lenient).with_dialect(self.dialect().for_looking())
    }

    /// For each column of the view, its position among these names.
    fn positions(&self, names: &[String]) -> Vec<Option<usize>> {
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        self.find_columns(&names, &BTreeSet::new(), false).map(|found| found.columns).unwrap_or_default()
    }

    fn matched(&self, names: &[String]) -> Vec<Option<Matched>> {
        let mut matched = vec![None; names.len()];
        for (column, position) in self.columns().iter().zip(self.positions(names)) {
            // A name that the caller has misspelled must not pass for an absent one.
            let is_named = |at: &usize| {
                self.reading().columns.get(&column.name).is_none_or(|name| names.get(*at) == Some(name))
            };
            if let Some(slot) = position.filter(is_named).and_then(|position| matched.get_mut(position)) {
                let is_text = matches!(column.data_type, DataType::String | DataType::Json | DataType::Bytes);
                *slot = Some(Matched { column: column.name.clone(), is_text });
            }
        }
        matched
    }

    /// The partitions of a file for columns that it lacks, with the positions of these in the view.
    fn partitions(&self, file: &ForeignFile) -> Result<Vec<(usize, Partition)>> {
        let partitions = Partition::all_of(file);
        if partitions.is_empty() {
            return Ok(Vec::new());
        }
        let looking = self.for_looking();
        let names = Cells::first_names(file, self.dialect())?;
        if partitions.iter().any(|partition| partition.name == DELETED_COLUMN)
            && !names.iter().any(|name| name == DELETED_COLUMN)
        {
            let why = "it is in the name of a directory; write it into the files".into();
            return Err(Error::ColumnType { column: DELETED_COLUMN.to_owned(), why });
        }
        let in_file = looking.positions(&names);
        let of_path: Vec<String> = partitions.iter().map(|partition| partition.name.clone()).collect();
        let in_path = looking.positions(&of_path);
        let mut unused = of_path.iter().enumerate().filter(|(at, _)| !in_path.contains(&Some(*at)));
        unused.try_for_each(|(_, name)| refuse_change_feed(name))?;
        let lacking =
            in_file.into_iter().zip(in_path).enumerate().filter(|(_, (in_file, _))| in_file.is_none());
        Ok(lacking.filter_map(|(at, (_, in_path))| Some((at, partitions.get(in_path?)?.clone()))).collect())
    }
}
