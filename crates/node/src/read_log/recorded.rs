//! Reads the recorded reads of a project. Everything here blocks.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use arrow::{
    array::{ArrayRef, AsArray, BooleanArray, Int64Array, RecordBatch, StringArray},
    compute::filter_record_batch,
    datatypes::{DataType, Field, Int64Type, Schema, SchemaRef},
};
use lineate_ledger::Commitment;
use lineate_replica::{
    Replica,
    read::{ViewRows, WantedRows, WantedVersions},
};
use lineate_segment::{schema::timestamp_type, segment::TimeRange};
use lineate_state::rows::ReadLog;
use lineate_types::{EntityKey, Hash, Name, TimestampUs, ViewDefinition, limits};

use super::{
    key_of_tag,
    rows::{BUFFER_FULL, ReadId},
    uncertain::UncertainReads,
};
use crate::{Error, Result, api::EntityKeys};

/// The columns of the view of reads, without the mark of tombstones.
const READ_COLUMNS: [usize; 8] = [0, 1, 2, 3, 4, 5, 6, 7];
/// The id of the read and the number of requests, in the view of keys.
const KEY_COLUMNS: [usize; 2] = [2, 3];
/// The most reads of some keys that are told apart from those of other keys.
const MOST_CERTAIN: usize = 1_048_576;

/// Takes rows.
type Take<'t> = dyn FnMut(RecordBatch) -> Result<()> + 't;

/// The reads that were committed up to a time.
#[derive(Clone)]
pub struct RecordedReads {
    replica: Replica,
    up_to: TimestampUs,
    is_current: bool,
}

impl RecordedReads {
    pub(super) const fn new(replica: Replica, up_to: TimestampUs, is_current: bool) -> Self {
        Self { replica, up_to, is_current }
    }

    /// Whether they include all reads that this node had answered. They do not while the disk of the leader is full.
    pub const fn is_current(&self) -> bool {
        self.is_current
    }

    /// The columns of `system.reads`.
    pub fn schema() -> SchemaRef {
        let texts = ["caller", "action", "project", "object", "outcome"].map(|name| (name, DataType::Utf8));
        let columns =
            [("time", timestamp_type())].into_iter().chain(texts).chain([("requests", DataType::Int64)]);
        Arc::new(Schema::new(
            columns.map(|(name, data_type)| Field::new(name, data_type, true)).collect::<Vec<_>>(),
        ))
    }

    /// Those of [`Self::schema`], `certain` and `last_time`.
    pub fn schema_with_certain() -> SchemaRef {
        let mut fields = Self::schema().fields().to_vec();
        fields.push(Arc::new(Field::new("certain", DataType::Boolean, true)));
        fields.push(Arc::new(Field::new("last_time", timestamp_type(), true)));
        Arc::new(Schema::new(fields))
    }

    /// Reads those of a project, at most `limit`, in no order. Batches can be empty.
    ///
    /// # Errors
    /// A segment is damaged, or `take` fails.
    pub fn read(&self, project: &Name, limit: Option<usize>, take: &mut Take<'_>) -> Result<()> {
        let Some(log) = log_of(&self.replica, project) else { return Ok(()) };
        let (schema, mut names) = (Self::schema(), HashMap::new());
        self.open_reads(&log)?.read(0..limits::BUCKETS, &READ_COLUMNS, limit, &mut |stored| {
            take(RecordBatch::try_new(schema.clone(), self.shown(project, &stored, &mut names)?)?)
        })
    }

    /// Reads those that have, or may have, returned something about some entities, with the columns of [`Self::schema_with_certain`]. For
    /// a certain one, `requests` counts only those with such a key. The others are summed by caller, action and object.
    /// Batches can be empty.
    ///
    /// # Errors
    /// A segment is damaged, the secret of the store cannot be read, or `take` fails.
    pub fn about(&self, keys: &EntityKeys, take: &mut Take<'_>) -> Result<()> {
        self.about_in(&keys.keys().map(|(project, _)| project.clone()).collect(), keys, take)
    }

    /// [`Self::about`] in some projects. One that has none of the entities can still have their rows, such as predictions.
    ///
    /// # Errors
    /// As [`Self::about`].
    pub fn about_in(&self, projects: &BTreeSet<Name>, keys: &EntityKeys, take: &mut Take<'_>) -> Result<()> {
        let (schema, mut names) = (Self::schema_with_certain(), HashMap::new());
        let mut uncertain = UncertainReads::default();
        for project in projects {
            let Some(log) = log_of(&self.replica, project) else { continue };
            let certain = self.reads_of_keys(&log, project, keys)?;
            // Beyond the limit, any other read by key may be one of them.
            let is_complete = certain.len() < MOST_CERTAIN;
            self.open_reads(&log)?.read(0..limits::BUCKETS, &READ_COLUMNS, None, &mut |stored| {
                let ids = stored.column(0).as_binary::<i32>().iter();
                let of_keys: Vec<Option<i64>> = ids.map(|id| certain.get(id?).copied()).collect();
                let (outcomes, by_key) = (stored.column(5).as_string::<i32>(), stored.column(7).as_boolean());
                let may_include =
                    |row: usize| outcomes.value(row) == "allowed" && !(is_complete && by_key.value(row));
                let is_certain =
                    BooleanArray::from(of_keys.iter().map(Option::is_some).collect::<Vec<bool>>());
                let all = stored.column(6).as_primitive::<Int64Type>().values().iter();
                let requests = of_keys.iter().zip(all).map(|(own, all)| own.unwrap_or(*all));
                let mut columns = self.shown(project, &stored, &mut names)?;
                columns.pop();
                columns.push(Arc::new(Int64Array::from_iter_values(requests)));
                columns.push(Arc::new(is_certain.clone()));
                columns.push(stored.column(1).clone());
                let reads = RecordBatch::try_new(schema.clone(), columns)?;
                for row in (0..reads.num_rows()).filter(|row| !is_certain.value(*row) && may_include(*row)) {
                    uncertain.add(&reads, row);
                }
                if uncertain.is_full() {
                    take(uncertain.take(schema.clone())?)?;
                }
                take(filter_record_batch(&reads, &is_certain)?)
            })?;
        }
        take(uncertain.take(schema)?)
    }

    /// The reads that had one of some keys, each with the number of these requests.
    fn reads_of_keys(
        &self,
        log: &ReadLog,
        project: &Name,
        keys: &EntityKeys,
    ) -> Result<HashMap<ReadId, i64>> {
        let (tags_of, mut tags) = (self.replica.key_tagger()?, Vec::new());
        for ((_, entity), keys) in keys.iter().filter(|((of, _), _)| of == project) {
            let of_entity = tags_of(project, entity);
            tags.extend(keys.iter().map(|key| key_of_tag(&of_entity.of(key.as_bytes()))));
        }
        let mut found: HashMap<ReadId, i64> = HashMap::new();
        if tags.is_empty() {
            return Ok(found);
        }
        let rows = open(&self.replica, &log.keys, Some(tags), self.kept_since(log), self.up_to)?;
        rows.read(0..limits::BUCKETS, &KEY_COLUMNS, None, &mut |batch| {
            let requests = batch.column(1).as_primitive::<Int64Type>().values().iter();
            for (id, requests) in batch.column(0).as_binary::<i32>().iter().zip(requests) {
                let id = id.and_then(|id| ReadId::try_from(id).ok()).ok_or_else(damaged)?;
                if found.len() < MOST_CERTAIN {
                    // Not the sum: a write can have been repeated, and a request can have had several of the keys.
                    let known = found.entry(id).or_default();
                    *known = (*known).max(*requests);
                }
            }
            Ok(())
        })?;
        Ok(found)
    }

    fn open_reads(&self, log: &ReadLog) -> Result<ViewRows> {
        open(&self.replica, &log.reads, None, self.kept_since(log), self.up_to)
    }

    /// Older rows are removed only some time later.
    fn kept_since(&self, log: &ReadLog) -> TimestampUs {
        self.replica.commands.now().saturating_sub(log.keep)
    }

    /// Converts stored reads to the columns of [`Self::schema`]. `names` has those of the agents that were met.
    fn shown(
        &self,
        project: &Name,
        stored: &RecordBatch,
        names: &mut HashMap<Hash, String>,
    ) -> Result<Vec<ArrayRef>> {
        let mut callers: Vec<String> = Vec::with_capacity(stored.num_rows());
        for agent in stored.column(2).as_binary::<i32>().iter() {
            let agent = agent.and_then(|agent| <[u8; 32]>::try_from(agent).ok()).ok_or_else(damaged)?;
            let agent = Hash::from_bytes(agent);
            callers.push(
                names.entry(agent).or_insert_with(|| self.replica.shown_text(Commitment(agent))).clone(),
            );
        }
        let callers: ArrayRef = Arc::new(StringArray::from(callers));
        let projects: ArrayRef = Arc::new(StringArray::from(vec![project.as_str(); stored.num_rows()]));
        let [time, action, object, outcome, requests] = [1, 3, 4, 5, 6].map(|at| stored.column(at).clone());
        Ok(vec![time, callers, action, projects, object, outcome, requests])
    }
}

/// Whether a row says that a buffer was full for a project since a time.
///
/// # Errors
/// A segment is damaged.
pub(super) fn was_full(
    replica: &Replica,
    project: &Name,
    since: TimestampUs,
    up_to: TimestampUs,
) -> Result<bool> {
    let Some(log) = log_of(replica, project) else { return Ok(false) };
    let (rows, mut found) =
        (open(replica, &log.keys, Some(vec![key_of_tag(&BUFFER_FULL)]), since, up_to)?, 0);
    rows.read(0..limits::BUCKETS, &KEY_COLUMNS, Some(1), &mut |batch| {
        found += batch.num_rows();
        Ok(())
    })?;
    Ok(found > 0)
}

fn log_of(replica: &Replica, project: &Name) -> Option<ReadLog> {
    replica.rows().read_logs().get(project).cloned()
}

/// Opens the rows from a time on: all those of some tags, or one for each read, however often it was written.
fn open(
    replica: &Replica,
    view: &Arc<ViewDefinition>,
    tags: Option<Vec<EntityKey>>,
    since: TimestampUs,
    up_to: TimestampUs,
) -> Result<ViewRows> {
    let versions =
        if tags.is_some() { WantedVersions::All } else { WantedVersions::LatestAt(TimestampUs::MAX) };
    let wanted =
        WantedRows { versions, keys: tags, event_times: TimeRange { min: since, max: TimestampUs::MAX } };
    ViewRows::open(replica, view.clone(), up_to, wanted, &Arc::default())
}

fn damaged() -> Error {
    Error::Corrupt("a recorded read has an id of the wrong size".into())
}
