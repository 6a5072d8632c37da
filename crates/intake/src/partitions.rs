//! Columns in the names of directories, such as `city=Berlin/`, as Hive, Spark and DuckDB write them.

use arrow::{
    array::{Array, ArrayRef, UInt32Array},
    compute::{is_null, kernels::zip::zip, take},
};
use lineate_types::{DataType, percent_decode};

use crate::{Error, ForeignFile, Result, arrow_columns::ConversionOptions, names::folded, text::Builder};

/// The value of rows that have none.
const NULL: &str = "__HIVE_DEFAULT_PARTITION__";

/// A column that has one value in a whole file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Partition {
    pub(crate) name: String,
    pub(crate) value: Option<String>,
}

impl Partition {
    /// The partitions in the name of a file, from the outside in. Of two with the same name, the inner one counts.
    pub(crate) fn all_of(file: &ForeignFile) -> Vec<Self> {
        Self::in_path(file.name())
    }

    fn in_path(path: &str) -> Vec<Self> {
        let decoded = |text: &str| percent_decode(text).map_or_else(|_| text.to_owned(), String::from);
        let mut left = 0_usize;
        // `..` leaves the directory before it.
        let directories = path.rsplit(['/', '\\']).skip(1).filter(|directory| {
            let is_entered = left == 0;
            match *directory {
                ".." => left += 1,
                "." | "" => {}
                _ => left = left.saturating_sub(1),
            }
            is_entered
        });
        let mut found: Vec<Self> = Vec::new();
        for (name, value) in directories.filter_map(|directory| directory.split_once('=')) {
            let name = decoded(name);
            if !name.is_empty() && found.iter().all(|inner| inner.name != name) {
                found.insert(0, Self { name, value: (value != NULL).then(|| decoded(value)) });
            }
        }
        found
    }

    /// Those whose columns are not in the file itself, which has these names.
    pub(crate) fn beside(file: &ForeignFile, names: &[impl AsRef<str>]) -> Vec<Self> {
        let mut found = Self::all_of(file);
        found.retain(|partition| {
            let form = folded(&partition.name);
            names.iter().all(|name| folded(name.as_ref()) != form)
        });
        found
    }

    /// The names of those that do not have the same value in all files. The others can be part of the place where a table is kept.
    pub(crate) fn varying(files: &[ForeignFile]) -> Vec<String> {
        let all: Vec<Vec<Self>> = files.iter().map(Self::all_of).collect();
        let Some(first) = all.first() else { return Vec::new() };
        let is_common = |partition: &&Self| all.iter().all(|of_file| of_file.contains(partition));
        let common: Vec<&Self> = first.iter().filter(is_common).collect();
        let varying = all.iter().flatten().filter(|partition| !common.contains(partition));
        let names: std::collections::BTreeSet<&String> = varying.map(|partition| &partition.name).collect();
        names.into_iter().cloned().collect()
    }

    /// Its value as a column of one row. It is read like a field of CSV.
    ///
    /// # Errors
    /// It is not of this type.
    pub(crate) fn column(&self, data_type: &DataType, options: ConversionOptions<'_>) -> Result<ArrayRef> {
        let mut builder = Builder::new(data_type, options);
        match &self.value {
            None => builder.push_null(),
            Some(text) => builder.push_field(text, text.is_empty()).map_err(|error| Error::Value {
                place: "its directory".to_owned(),
                line: None,
                column: options.column.to_owned(),
                why: error.why,
            })?,
        }
        options.notices.record("columns from the path", &self.name);
        builder.finish()
    }
}

/// The columns in the directories of a path, such as `city=Berlin/`, with their values.
pub fn partitions_in(path: &str) -> Vec<(String, Option<String>)> {
    Partition::in_path(path).into_iter().map(|partition| (partition.name, partition.value)).collect()
}

/// A column that has the only value of `one` so many times.
pub(crate) fn repeated(one: &ArrayRef, rows: usize) -> Result<ArrayRef> {
    Ok(take(one, &UInt32Array::from(vec![0; rows]), None)?)
}

/// A column with the only value of `one` in place of its nulls.
pub(crate) fn completed(column: &ArrayRef, one: &ArrayRef) -> Result<ArrayRef> {
    let all = repeated(one, column.len())?;
    if column.null_count() == column.len() { Ok(all) } else { Ok(zip(&is_null(column)?, &all, column)?) }
}
