//! Wide rows: 50 numbers, 1,000 numbers, and a vector of 768 floats. Each kind is a view with a service of its own, and a key of twelve
//! digits, which is what `redis-benchmark` asks for.

use std::{fmt::Write, fs, ops::Range, path::Path, path::PathBuf, sync::Arc};

use arrow::{
    array::{
        ArrayRef, FixedSizeListArray, Float32Array, Float64Array, Int64Array, RecordBatch, StringArray,
        TimestampMicrosecondArray,
    },
    datatypes::{DataType, Field},
};

use super::{
    Log, file,
    generate::{START_US, hash},
};
use crate::{Error, Result};

/// Floats of a vector.
const FLOATS: i32 = 768;
/// Rows made at a time.
const CHUNK_ROWS: u64 = 4_096;

/// A kind of row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wide {
    /// 20 integers, 15 amounts with two decimals, and 15 ratios with all digits.
    Fifty,
    /// 1,000 amounts.
    Thousand,
    /// A vector of 768 floats.
    Vector,
}

impl Wide {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Fifty, Self::Thousand, Self::Vector];

    /// The name of the service, and of its only view.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Fifty => "fifty",
            Self::Thousand => "thousand",
            Self::Vector => "vector",
        }
    }

    /// The number of features.
    pub const fn features(self) -> usize {
        match self {
            Self::Fifty => 50,
            Self::Thousand => 1_000,
            Self::Vector => 1,
        }
    }

    /// The number of rows, given that of the smallest ones.
    pub const fn rows(self, most: u64) -> u64 {
        match self {
            Self::Fifty => most,
            Self::Thousand | Self::Vector => most / 10,
        }
    }

    /// The key of a row for Redis clients.
    pub fn redis_key(self, row: u64) -> String {
        format!("{}:{}", self.name(), key(row))
    }

    /// Writes rows of this kind into a directory.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(self, directory: &Path, rows: u64) -> Result<Log> {
        let path = directory.join(format!("{}.parquet", self.name()));
        let chunks = (0..rows).step_by(CHUNK_ROWS as usize);
        file::write(&path, chunks.map(|start| self.batch(start..rows.min(start + CHUNK_ROWS))))?;
        Ok(Log { view: self.name().to_owned(), path })
    }

    const fn data_type(self, feature: usize) -> &'static str {
        match self {
            Self::Fifty if feature < 20 => "int64",
            Self::Fifty | Self::Thousand => "float64",
            Self::Vector => "'vector<float32,768>'",
        }
    }

    fn batch(self, rows: Range<u64>) -> Result<RecordBatch> {
        let key: ArrayRef = Arc::new(StringArray::from_iter_values(rows.clone().map(key)));
        let times = TimestampMicrosecondArray::from_iter_values(rows.clone().map(|_| START_US));
        let mut columns: Vec<(String, ArrayRef)> =
            vec![("id".into(), key), ("at".into(), Arc::new(times.with_timezone("UTC")))];
        for feature in 0..self.features() {
            columns.push((name(feature), self.column(feature, rows.clone())?));
        }
        Ok(RecordBatch::try_from_iter(columns)?)
    }

    fn column(self, feature: usize, rows: Range<u64>) -> Result<ArrayRef> {
        let numbers = rows.clone().map(move |row| hash(row, feature as u64));
        Ok(match (self, feature) {
            (Self::Fifty, 0..20) => {
                Arc::new(Int64Array::from_iter_values(numbers.map(|hash| (hash % 1_000_000) as i64)))
            }
            (Self::Fifty, 35..) => {
                let ratio = |hash| (hash >> 11) as f64 / (1_u64 << 53) as f64;
                Arc::new(Float64Array::from_iter_values(numbers.map(ratio)))
            }
            (Self::Fifty | Self::Thousand, _) => Arc::new(Float64Array::from_iter_values(
                numbers.map(|hash| (hash % 1_000_000) as f64 / 100.0),
            )),
            (Self::Vector, _) => {
                let floats = rows.flat_map(|row| (0..FLOATS as u64).map(move |float| hash(row, float)));
                let floats =
                    Float32Array::from_iter_values(floats.map(|hash| (hash >> 40) as f32 / 16_777_216.0));
                let element = Arc::new(Field::new("item", DataType::Float32, true));
                Arc::new(FixedSizeListArray::try_new(element, FLOATS, Arc::new(floats), None)?)
            }
        })
    }
}

/// The key of a row.
pub fn key(row: u64) -> String {
    format!("{row:012}")
}

/// The name of a feature.
pub fn name(feature: usize) -> String {
    format!("f{feature:03}")
}

/// Writes definitions and rows into a directory.
///
/// # Errors
/// A file cannot be written.
pub fn write(directory: &Path, most_rows: u64) -> Result<(PathBuf, Vec<Log>)> {
    let logs = Wide::ALL.into_iter().map(|wide| wide.write(directory, wide.rows(most_rows)));
    Ok((write_definitions(directory)?, logs.collect::<Result<_>>()?))
}

/// Writes the definitions of all kinds into a directory.
///
/// # Errors
/// The file cannot be written.
pub fn write_definitions(directory: &Path) -> Result<PathBuf> {
    let definitions = directory.join("wide.yaml");
    fs::write(&definitions, yaml()).map_err(Error::file(&definitions))?;
    Ok(definitions)
}

fn yaml() -> String {
    let (mut views, mut services) = (String::new(), String::new());
    for wide in Wide::ALL {
        let features: Vec<String> = (0..wide.features())
            .map(|feature| format!("{{name: {}, type: {}}}", name(feature), wide.data_type(feature)))
            .collect();
        let (name, features) = (wide.name(), features.join(", "));
        // Writing to a `String` cannot fail.
        let _ = writeln!(views, "  - {{name: {name}, entity: item, event_time: at, features: [{features}]}}");
        let _ = writeln!(services, "  - {{name: {name}, features: [\"{name}.*\"]}}");
    }
    format!(
        "project: wide\nentities:\n  - {{name: item, keys: [{{name: id, type: string}}]}}\nviews:\n{views}services:\n{services}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_hold_a_column_for_each_feature() {
        let directory = tempfile::tempdir().expect("a directory");
        let (definitions, logs) = write(directory.path(), 5_000).expect("writes");
        let rows: Vec<_> = logs.iter().map(|log| file::decode(&log.path).expect("reads")).collect();
        assert_eq!(rows, [5_000, 500, 500]);
        for wide in Wide::ALL {
            assert_eq!(wide.batch(0..3).expect("valid").num_columns(), 2 + wide.features());
        }
        let yaml = fs::read_to_string(definitions).expect("reads");
        assert_eq!(yaml.matches("type: ").count(), 1 + 50 + 1_000 + 1);
    }
}
