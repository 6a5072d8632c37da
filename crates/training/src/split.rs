//! Splits labels into parts for training, validation and test (`docs/formats/training-set-files.md#splits`).
//!
//! Invariant: the part of a label depends only on the rule and on the label's own time or key. So a label is in the same part in every
//! training set with this rule, whatever the other labels are.

use std::{fmt, sync::Arc};

use arrow::{
    array::{ArrayRef, AsArray, RecordBatch, StringArray},
    datatypes::{DataType, Field, Schema, TimestampMicrosecondType},
};
use lineate_node::ServicePlan;
use lineate_segment::{logical_hash::ColumnHasher, schema::EntityKeys};
use lineate_state::command::{SpineDraft, SplitDraft};
use lineate_types::{
    DurationUs, Hash, KeyType, Name, Notice, NoticeCode, SPLIT_COLUMN, SPLIT_PARTS, TimestampUs,
};

use crate::{Error, Result, spine::StoredSpine};

const HASH_DOMAIN: &str = "lineate 2026 split v1";
const USAGE: &str = "write `time:VALIDATION_FROM,TEST_FROM`, such as `time:2024-05-01,2024-06-01` or `time:2024-06-01,gap=28d`, or \
    `key:TRAIN,VALIDATION,TEST` in percent, such as `key:80,10,10`";
const TRAIN: usize = 0;
const VALIDATION: usize = 1;
const TEST: usize = 2;
/// Labels in a gap stay in the set, but belong to no part.
const GAP: usize = 3;
const GAP_NAME: &str = "gap";

/// How labels are split. Its text is the canonical form, which is recorded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Split {
    /// Each part begins at its time, inclusive, and ends `gap` before the next one.
    Time { validation: TimestampUs, test: TimestampUs, gap: DurationUs },
    /// The percentages of the keys in each part.
    Key { columns: Vec<(Name, KeyType)>, percents: [u8; 3] },
}

impl Split {
    /// Parses a rule for the labels of a service.
    ///
    /// # Errors
    /// The text is not a rule, or names a column that is not a key of the service.
    pub(crate) fn parse(rule: &str, plan: &ServicePlan) -> Result<Self> {
        let parsed = match rule.split_once(':') {
            Some(("time", times)) => by_time(times),
            Some(("key", percents)) => by_key(None, percents, plan.key_columns()?),
            Some((by, percents)) if by.starts_with("key=") => {
                by_key(by.strip_prefix("key="), percents, plan.key_columns()?)
            }
            _ => Err(USAGE.to_owned()),
        };
        parsed.map_err(|why| Error::Invalid(format!("`{rule}` is not a split: {why}")))
    }

    pub(crate) fn has_gap(&self) -> bool {
        matches!(self, Self::Time { gap, .. } if gap.0 > 0)
    }

    /// When the part after that of a label begins. `None` in the last part, in a gap, and for a split by key.
    pub(crate) fn next_part_from(&self, time: TimestampUs) -> Option<TimestampUs> {
        let Self::Time { validation, test, gap } = self else { return None };
        match part_at(time, *validation, *test, *gap) {
            TRAIN => Some(*validation),
            VALIDATION => Some(*test),
            _ => None,
        }
    }

    /// Returns the columns of labels with the column of their parts, which is the last one.
    ///
    /// # Errors
    /// The labels already have a column of this name.
    pub(crate) fn schema(labels: &Schema) -> Result<Schema> {
        if labels.column_with_name(SPLIT_COLUMN).is_some() {
            return Err(Error::Invalid(format!(
                "the labels already have the column `{SPLIT_COLUMN}`, which a split adds; rename it or leave it out"
            )));
        }
        let fields: Vec<_> = labels.fields().iter().cloned().chain([Arc::new(field())]).collect();
        Ok(Schema::new_with_metadata(fields, labels.metadata().clone()))
    }

    /// Adds the column of their parts to some labels, and counts them in `rows`.
    ///
    /// # Errors
    /// Those of [`Self::schema`], or a key is too long.
    pub(crate) fn add(
        &self,
        labels: &RecordBatch,
        time_column: &str,
        rows: &mut [u64; 3],
    ) -> Result<RecordBatch> {
        let parts = self.parts(labels, time_column)?;
        for (part, count) in rows.iter_mut().enumerate() {
            *count += parts.iter().filter(|found| **found == part).count() as u64;
        }
        let columns = labels.columns().iter().cloned().chain([names(&parts)]).collect();
        Ok(RecordBatch::try_new(Arc::new(Self::schema(labels.schema_ref())?), columns)?)
    }

    /// Splits stored labels again, without reading their stored parts. Returns the logical hash of the column.
    ///
    /// # Errors
    /// The spine is missing or damaged.
    pub(crate) fn hash_again(&self, stored: &StoredSpine, spine: &SpineDraft) -> Result<Hash> {
        let is_used = |name: &str| match self {
            Self::Time { .. } => name == spine.time_column,
            Self::Key { columns, .. } => columns.iter().any(|(key, _)| key.as_str() == name),
        };
        let fields = stored.schema().fields().iter().enumerate();
        let used: Vec<usize> = fields.filter(|(_, field)| is_used(field.name())).map(|(at, _)| at).collect();
        let mut hasher = ColumnHasher::new(&Arc::new(field()))?;
        for window in stored.windows() {
            for labels in stored.read(&window, &used)? {
                hasher.update(&names(&self.parts(&labels?, &spine.time_column)?))?;
            }
        }
        Ok(hasher.finish())
    }

    /// Notices about parts that should have labels, and have none.
    pub(crate) fn empty_parts(&self, found: &SplitDraft) -> Vec<Notice> {
        let is_wanted = match self {
            Self::Time { validation, test, .. } => [true, validation < test, true],
            Self::Key { percents, .. } => percents.map(|percent| percent > 0),
        };
        let parts = SPLIT_PARTS.into_iter().zip(is_wanted).zip(found.rows);
        let notice = |((part, _), _)| {
            Notice::new(NoticeCode::EmptySplit, format!("no label is in the part `{part}` of `{self}`"))
                .in_column(SPLIT_COLUMN)
        };
        parts.filter(|((_, is_wanted), rows)| *is_wanted && *rows == 0).map(notice).collect()
    }

    /// The position of the part of each label in [`SPLIT_PARTS`], or [`GAP`].
    fn parts(&self, labels: &RecordBatch, time_column: &str) -> Result<Vec<usize>> {
        let missing = |name: &str| Error::Spine(format!("column `{name}` is missing"));
        match self {
            Self::Time { validation, test, gap } => {
                let times = labels.column_by_name(time_column);
                let times = times.and_then(|times| times.as_primitive_opt::<TimestampMicrosecondType>());
                let times = times.ok_or_else(|| missing(time_column))?.values();
                Ok(times.iter().map(|time| part_at(TimestampUs(*time), *validation, *test, *gap)).collect())
            }
            Self::Key { columns, percents: [train, validation, _] } => {
                let columns = columns.iter().map(|(name, key_type)| {
                    Ok((
                        labels.column_by_name(name.as_str()).ok_or_else(|| missing(name.as_str()))?,
                        *key_type,
                    ))
                });
                let columns = columns.collect::<Result<Vec<_>>>()?;
                let keys = EntityKeys::new(&columns)?;
                let part = |row: usize| {
                    // A label with a null in its key has the hash of no bytes.
                    let key = keys.key(row)?;
                    let percent = percent_of(key.as_ref().map_or(&[], |key| key.as_bytes()));
                    Ok(part_of(percent, *train, train + validation))
                };
                (0..labels.num_rows()).map(part).collect()
            }
        }
    }
}

impl fmt::Display for Split {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Time { validation, test, gap } if self.has_gap() => {
                write!(f, "time:{validation},{test},gap={gap}")
            }
            Self::Time { validation, test, .. } => write!(f, "time:{validation},{test}"),
            Self::Key { columns, percents: [train, validation, test] } => {
                let names: Vec<&str> = columns.iter().map(|(name, _)| name.as_str()).collect();
                write!(f, "key={}:{train},{validation},{test}", names.join("+"))
            }
        }
    }
}

fn field() -> Field {
    Field::new(SPLIT_COLUMN, DataType::Utf8, false)
}

fn names(parts: &[usize]) -> ArrayRef {
    let names = parts.iter().map(|part| SPLIT_PARTS.get(*part).copied().unwrap_or(GAP_NAME));
    Arc::new(StringArray::from_iter_values(names))
}

/// A label is in a gap if it would be in another part that much later.
fn part_at(time: TimestampUs, validation: TimestampUs, test: TimestampUs, gap: DurationUs) -> usize {
    let part = part_of(time, validation, test);
    if part == part_of(time.saturating_add(gap), validation, test) { part } else { GAP }
}

fn part_of<T: Ord + Copy>(value: T, validation_from: T, test_from: T) -> usize {
    match () {
        () if value < validation_from => TRAIN,
        () if value < test_from => VALIDATION,
        () => TEST,
    }
}

/// A number from 0 to 99 for an encoded key.
fn percent_of(key: &[u8]) -> u8 {
    let [a, b, c, d, e, f, g, h, ..] = *Hash::in_domain(HASH_DOMAIN, key).as_bytes();
    (u64::from_le_bytes([a, b, c, d, e, f, g, h]) % 100) as u8
}

fn by_time(rule: &str) -> std::result::Result<Split, String> {
    let with_gap =
        rule.rsplit_once(',').and_then(|(times, last)| Some((times, last.trim().strip_prefix("gap=")?)));
    let (times, gap) = with_gap.unwrap_or((rule, "0s"));
    let gap = gap.parse::<DurationUs>().map_err(|cause| cause.to_string())?;
    if times.contains("gap") {
        return Err("write one gap after the times, as in `time:2024-06-01,gap=28d`".to_owned());
    }
    // A date is its midnight in UTC.
    let time = |text: &str| {
        let parsed = text.parse::<TimestampUs>();
        parsed.or_else(|cause| format!("{text}T00:00:00Z").parse().map_err(|_| cause.to_string()))
    };
    let times = times.split(',').map(str::trim).map(time).collect::<std::result::Result<Vec<_>, _>>()?;
    match times[..] {
        [test] => Ok(Split::Time { validation: test, test, gap }),
        [validation, test] if validation < test && validation.saturating_add(gap) >= test => {
            Err("the gap leaves no time for the validation; shorten it, or begin the validation earlier"
                .to_owned())
        }
        [validation, test] if validation <= test => Ok(Split::Time { validation, test, gap }),
        [_, _] => Err("the test begins before the validation; write the earlier time first".to_owned()),
        _ => Err("expected the beginnings of validation and test, or only that of the test".to_owned()),
    }
}

fn by_key(
    named: Option<&str>,
    percents: &str,
    mut columns: Vec<(Name, KeyType)>,
) -> std::result::Result<Split, String> {
    if percents.contains("gap") {
        return Err("only a split by time has a gap".to_owned());
    }
    if columns.is_empty() {
        return Err("the service has no keys; split by time".to_owned());
    }
    if let Some(named) = named {
        let named: Vec<&str> = named.split('+').collect();
        let keys: Vec<&str> = columns.iter().map(|(key, _)| key.as_str()).collect();
        if let Some(unknown) = named.iter().find(|name| !keys.contains(name)) {
            return Err(format!("`{unknown}` is not a key of the service, which has {}", keys.join(", ")));
        }
        columns.retain(|(key, _)| named.contains(&key.as_str()));
    }
    // Services can have the same keys in different orders.
    columns.sort_by(|(one, _), (other, _)| one.as_str().cmp(other.as_str()));
    let percents: Option<Vec<u8>> = percents.split(',').map(|text| text.trim().parse().ok()).collect();
    let percents =
        percents.filter(|percents| percents.iter().map(|part| u64::from(*part)).sum::<u64>() == 100);
    match percents.as_deref() {
        Some(&[train, test]) => Ok(Split::Key { columns, percents: [train, 0, test] }),
        Some(&[train, validation, test]) => Ok(Split::Key { columns, percents: [train, validation, test] }),
        _ => Err("expected two or three whole percentages that add up to 100, such as 80,10,10".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_ends_each_part_before_the_next_one() {
        let part = |time| part_at(TimestampUs(time), TimestampUs(10), TimestampUs(20), DurationUs(3));
        assert_eq!([6, 7, 9, 10].map(part), [TRAIN, GAP, GAP, VALIDATION]);
        assert_eq!([16, 17, 19, 20, i64::MAX].map(part), [VALIDATION, GAP, GAP, TEST, TEST]);
    }

    #[test]
    fn a_gap_is_read_as_it_is_recorded() {
        let split = by_time("2024-06-01, gap=4w").unwrap();
        let recorded = split.to_string();
        assert!(recorded.ends_with("Z,gap=28d"), "{recorded}");
        assert_eq!(by_time(recorded.strip_prefix("time:").unwrap()), Ok(split));
        assert!(!by_time("2024-06-01,gap=0d").unwrap().to_string().contains("gap"));
        for wrong in ["gap=1d", "gap=1d,2024-06-01", "2024-06-01,gap=-1d", "2024-06-01,2024-06-02,gap=1d"] {
            assert!(by_time(wrong).is_err(), "{wrong}");
        }
    }
}
