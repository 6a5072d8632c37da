//! Draws a sample of predictions without reading all of them. The same log gives the same sample.

use std::{collections::BTreeMap, ops::Range};

use arrow::{
    array::{ArrayRef, AsArray, RecordBatch, UInt32Array},
    compute::{concat_batches, take_record_batch},
    datatypes::{Int64Type, TimestampMicrosecondType},
};
use lineate_intake::values;
use lineate_node::{Node, ServicePlan};
use lineate_segment::schema::{COMMIT_TIME_COLUMN, ORDINAL_COLUMN};
use lineate_training::LoggedLookups;
use lineate_types::{Hash, Name, TimestampUs, limits};
use serde_json::Value;

use crate::{
    LogPosition, Result,
    monitor::log::{Logged, Predictions},
    unreadable,
};

/// The size of a sample. A join looks so few keys up, instead of scanning its views.
const SAMPLED_ROWS: usize = 1_000;
/// A sample of wide rows is smaller.
const SAMPLED_BYTES: usize = 128 << 20;
/// The most rows of a log that are read for a sample, including those of other versions of the model.
pub(super) const READ_ROWS: usize = 250_000;
/// The first bucket is read further. Its rows come in the order of their ids, which usually grow with time, so its start has only the
/// oldest predictions. This covers 90 days of 2,000 predictions a second.
const FIRST_BUCKET_ROWS: usize = 16_000_000;

/// The predictions of a sample that have asked the same service.
pub(super) struct ServiceSample {
    /// `None` if the service does not exist.
    pub(super) served: Option<ServicePlan>,
    /// The name in the log of each of its columns.
    names: BTreeMap<String, Name>,
    rows: RecordBatch,
    times: Vec<TimestampUs>,
}

/// The predictions whose ids have the least hashes so far, each with the title of its service.
struct LeastHashes {
    rows: BTreeMap<Hash, (String, RecordBatch)>,
    capacity: usize,
    bytes: usize,
}

/// Blocks.
pub(super) fn draw(node: &Node, predictions: &Predictions) -> Result<Vec<ServiceSample>> {
    // Ids are hashed into buckets, so the first buckets are a sample already. Double them until they have enough.
    let mut least = LeastHashes { rows: BTreeMap::new(), capacity: SAMPLED_ROWS, bytes: 0 };
    let mut buckets = 0..1_u16;
    let mut read = 0;
    while !buckets.is_empty() && read < READ_ROWS && least.rows.len() < least.capacity {
        let most = rows_to_read(&buckets, READ_ROWS - read);
        read += predictions.read_buckets(buckets.clone(), most, |logged| least.add(&logged))?;
        buckets = buckets.end..(2 * buckets.end).min(limits::BUCKETS);
    }

    let mut of_services: BTreeMap<String, Vec<RecordBatch>> = BTreeMap::new();
    for (title, row) in least.rows.into_values() {
        of_services.entry(title).or_default().push(row);
    }
    let mut samples = Vec::new();
    for (title, rows) in of_services {
        let Some(first) = rows.first() else { continue };
        let rows = concat_batches(first.schema_ref(), &rows).map_err(unreadable)?;
        let names = predictions.names_of(&title);
        let times = predictions.lookup_times(&rows, &names).into_iter().map(TimestampUs).collect();
        samples.push(ServiceSample { served: predictions.plan_of(node, &title)?, names, rows, times });
    }
    Ok(samples)
}

/// The most rows to read of some buckets, if so many are left of the usual limit.
pub(super) fn rows_to_read(buckets: &Range<u16>, rows_left: usize) -> usize {
    if buckets.start == 0 { FIRST_BUCKET_ROWS } else { rows_left }
}

impl LeastHashes {
    fn add(&mut self, logged: &Logged<'_>) -> lineate_node::Result<()> {
        for row in 0..logged.rows.num_rows() {
            let hash = Hash::of(id_of(&logged.rows, row).as_bytes());
            let is_greatest = self.rows.last_key_value().is_some_and(|(greatest, _)| hash > *greatest);
            if (is_greatest && self.rows.len() >= self.capacity) || self.rows.contains_key(&hash) {
                continue;
            }
            // A slice would keep its whole batch in memory.
            let copy = take_record_batch(&logged.rows, &UInt32Array::from(vec![row as u32]))?;
            self.bytes += copy.get_array_memory_size();
            self.rows.insert(hash, (logged.service.to_owned(), copy));
            while (self.rows.len() > self.capacity || self.bytes > SAMPLED_BYTES)
                && let Some((_, (_, dropped))) = self.rows.pop_last()
            {
                self.bytes -= dropped.get_array_memory_size();
                self.capacity = self.rows.len();
            }
        }
        Ok(())
    }
}

impl ServiceSample {
    pub(super) fn predictions(&self) -> usize {
        self.times.len()
    }

    /// The predictions at some positions.
    pub(super) fn select(&self, rows: &[usize]) -> Result<Self> {
        let positions = UInt32Array::from_iter_values(rows.iter().map(|row| *row as u32));
        Ok(Self {
            served: self.served.clone(),
            names: self.names.clone(),
            rows: take_record_batch(&self.rows, &positions).map_err(unreadable)?,
            times: rows.iter().filter_map(|row| self.times.get(*row).copied()).collect(),
        })
    }

    pub(super) fn id(&self, row: usize) -> String {
        id_of(&self.rows, row)
    }

    pub(super) fn position(&self, row: usize) -> LogPosition {
        position_of(&self.rows, row)
    }

    /// The predictions as lookups of the service of a training set, with the values of the wanted features. `None` if they have not
    /// sent all that this service needs.
    pub(super) fn lookups(
        &self,
        node: &Node,
        trained: &ServicePlan,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<Option<LoggedLookups>> {
        let Some(served) = &self.served else { return Ok(None) };
        let keys = trained.key_columns()?;
        let served_keys = served.key_columns()?;
        let request = trained.request_columns();
        if !keys.iter().all(|key| served_keys.contains(key))
            || !request.iter().all(|column| served.request_columns().contains(column))
        {
            return Ok(None);
        }
        // A key can also be a column of the request.
        let mut sent = BTreeMap::new();
        for name in keys.iter().map(|(name, _)| name).chain(request.iter().map(|(name, _)| name)) {
            let Some(column) = self.column(name.as_str()) else { return Ok(None) };
            sent.insert(name.to_string(), column);
        }
        let mut features = Vec::new();
        for field in trained.output.fields() {
            let name = field.name().as_str();
            let has_same_type =
                served.output.field_with_name(name).is_ok_and(|other| other.data_type() == field.data_type());
            features.push(if has_same_type && is_wanted(name) { self.column(name) } else { None });
        }
        let clock = node.time().clock_corrections();
        let commits = self.rows.column_by_name(COMMIT_TIME_COLUMN).expect("invariant: all columns were read");
        let commits = commits.as_primitive::<TimestampMicrosecondType>().values();
        let logged = commits.iter().map(|time| clock.commit_time_at(TimestampUs(*time))).collect();
        LoggedLookups::new(sent.into_iter().collect(), self.times.clone(), logged, features).map(Some)
    }

    fn column(&self, name: &str) -> Option<ArrayRef> {
        self.rows.column_by_name(self.names.get(name)?.as_str()).cloned()
    }
}

pub(super) fn position_of(rows: &RecordBatch, row: usize) -> LogPosition {
    let column = |name: &str| rows.column_by_name(name).expect("invariant: these columns were read");
    let commit_time = column(COMMIT_TIME_COLUMN).as_primitive::<TimestampMicrosecondType>().value(row);
    let ordinal = column(ORDINAL_COLUMN).as_primitive::<Int64Type>().value(row);
    LogPosition { commit_time: TimestampUs(commit_time), ordinal }
}

/// The id of a prediction is the only key of a log.
pub(super) fn id_of(rows: &RecordBatch, row: usize) -> String {
    match values::json(rows.schema_ref().field(0), rows.column(0), row) {
        Value::String(id) => id,
        other => other.to_string(),
    }
}
