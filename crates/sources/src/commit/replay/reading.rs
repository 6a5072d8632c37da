//! Keeps what a replay has read: the rows of the newest version, and the summaries of all versions.

use std::{
    fs::File,
    io::{BufWriter, Seek},
    sync::Arc,
};

use arrow::{
    array::{Array, AsArray, RecordBatch, TimestampMicrosecondArray},
    datatypes::TimestampMicrosecondType,
    ipc::{reader::StreamReader, writer::StreamWriter},
};
use lineate_node::Result;
use lineate_replica::{ErasedEntities, rules::Rules};
use lineate_segment::schema::ViewSchema;
use lineate_types::ViewDefinition;

use super::{
    decisions::ReplayRules,
    pairing::MappedMessages,
    partitions::{Partitions, ReplayDirectory, disk_error},
    summaries::{MessageRow, NUMBERS_IN_PARTITION, summarise},
};

/// What decides whether a message can become a row.
pub(super) struct RowFilter {
    pub(super) rules: Option<Arc<Rules>>,
    pub(super) erased: ErasedEntities,
    /// Rows with earlier event times are not replayed.
    pub(super) since: i64,
}

/// The [`MessageRow::number`] and the [`MessageRow::repeats_from`] of a row.
pub(super) type RowOrigin = (u64, Option<i64>);

/// All its methods block.
pub(super) struct ReadMessages {
    pub(super) directory: ReplayDirectory,
    pub(super) newest: ViewDefinition,
    pub(super) rules: ReplayRules,
    /// The newest version first. With [`ReplayRules::removes_excluded`], they all follow again without `where`.
    pub(super) versions: Vec<MappedMessages>,
    /// The rows of the newest version that may be written, and those that only outrank others, by their numbers.
    pub(super) fitting: Partitions<MessageRow>,
    /// The messages that do not fit it, or that its rules stop.
    pub(super) unfit: u64,
    /// Whether a topic has changes whose rows depend on what the view had when they came.
    pub(super) has_dependent_changes: bool,
    /// For each feature, whether a row has a value in it.
    has_values: Vec<bool>,
    filter: RowFilter,
    spool: StreamWriter<BufWriter<File>>,
    spooled: u64,
}

impl ReadMessages {
    /// `defined` has the time of each version, the newest first.
    pub(super) fn new(
        directory: ReplayDirectory,
        newest: ViewDefinition,
        defined: &[i64],
        rules: ReplayRules,
        filter: RowFilter,
    ) -> Result<Self> {
        let mut versions = Vec::new();
        for &defined in defined {
            versions.push(MappedMessages { defined, rows: Partitions::new(&directory)? });
        }
        let file = tempfile::tempfile_in(&directory.path).map_err(disk_error)?;
        let spool = StreamWriter::try_new_buffered(file, ViewSchema::of(&newest).arrow())?;
        let fitting = Partitions::new(&directory)?;
        Ok(Self {
            has_values: vec![false; newest.features.len()],
            directory,
            newest,
            rules,
            versions,
            fitting,
            unfit: 0,
            has_dependent_changes: false,
            filter,
            spool,
            spooled: 0,
        })
    }

    /// The number of [`Self::versions`] that obey `where`.
    pub(super) fn selecting_versions(&self) -> usize {
        if self.rules.removes_excluded { self.versions.len() / 2 } else { self.versions.len() }
    }

    /// The features that are null in all rows, if there are rows.
    pub(super) fn empty_features(&self) -> Vec<String> {
        if self.spooled == 0 {
            return Vec::new();
        }
        let features = self.newest.features.iter().zip(&self.has_values);
        features
            .filter(|(_, has_values)| !**has_values)
            .map(|(feature, _)| feature.name.to_string())
            .collect()
    }

    /// Adds canonical rows of the version at an index. Their created time is [`ReplayRules::began`] if they have none of their own.
    pub(super) fn add(
        &mut self,
        index: usize,
        version: &ViewDefinition,
        rows: &RecordBatch,
        origins: &[RowOrigin],
    ) -> Result<()> {
        let mut messages = Vec::with_capacity(rows.num_rows());
        for (mut row, &(number, repeats_from)) in
            summarise(rows, version, &self.newest)?.into_iter().zip(origins)
        {
            row.created = row.created.filter(|time| *time != self.rules.began);
            let message = MessageRow { number, row, repeats_from, ..MessageRow::default() };
            self.versions[index].rows.add(row.partition(), &message)?;
            messages.push(message);
        }
        if index == 0 && !messages.is_empty() { self.add_newest(rows, messages) } else { Ok(()) }
    }

    fn add_newest(&mut self, rows: &RecordBatch, messages: Vec<MessageRow>) -> Result<()> {
        let schema = ViewSchema::of(&self.newest);
        for (has_values, column) in self.has_values.iter_mut().zip(&rows.columns()[schema.features()]) {
            *has_values |= column.null_count() < column.len();
        }
        let verdict = self.filter.rules.as_ref().map(|rules| rules.judge(rows.clone())).transpose()?;

        // With the earliest event time, each erasure of a key covers its row.
        let mut columns = rows.columns().to_vec();
        let earliest = TimestampMicrosecondArray::from_value(i64::MIN, rows.num_rows());
        columns[schema.event_time()] = Arc::new(earliest.with_timezone("UTC"));
        let never_erased =
            self.filter.erased.staying(&RecordBatch::try_new(rows.schema(), columns)?, &schema)?;

        let retained_from =
            self.newest.retention.map_or(i64::MIN, |kept| self.rules.began.saturating_sub(kept.0));
        let times = rows.column(schema.event_time()).as_primitive::<TimestampMicrosecondType>();
        for (row, mut message) in messages.into_iter().enumerate() {
            let is_stopped = verdict.as_ref().is_some_and(|verdict| verdict.is_stopped.value(row));
            let has_erased_key = never_erased.as_ref().is_some_and(|marks| !marks.value(row));
            // An erased version of an event has taken the earlier ones with it.
            let is_erased_event = has_erased_key && self.newest.identity.is_some();
            if message.row.id.is_some() && (is_erased_event || (is_stopped && self.rules.compares)) {
                let rival = MessageRow { only_outranks: true, ..message };
                self.fitting.add(message.number / NUMBERS_IN_PARTITION, &rival)?;
            }
            if is_stopped {
                self.unfit += 1;
            } else if times.value(row) >= self.filter.since {
                message.position = self.spooled + row as u64;
                message.may_be_added = times.value(row) >= retained_from && !has_erased_key;
                self.fitting.add(message.number / NUMBERS_IN_PARTITION, &message)?;
            }
        }
        self.spooled += rows.num_rows() as u64;
        let _grant = self.directory.reserve.grant(rows.get_array_memory_size() as u64)?;
        Ok(self.spool.write(rows)?)
    }

    /// Reads the rows of the newest version. None may be added afterwards.
    pub(super) fn read_rows(&mut self, take: &mut dyn FnMut(RecordBatch) -> Result<()>) -> Result<()> {
        // Seeking writes the buffer.
        self.spool.get_mut().rewind().map_err(disk_error)?;
        for rows in StreamReader::try_new_buffered(self.spool.get_ref().get_ref(), None)? {
            take(rows?)?;
        }
        Ok(())
    }
}
