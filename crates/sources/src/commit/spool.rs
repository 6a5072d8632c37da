//! Keeps the converted rows of a table on disk until they are committed as one load, so that it can be larger than memory.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use arrow::{
    array::{ArrayRef, AsArray, BooleanArray, RecordBatch, RecordBatchOptions},
    compute::{filter_record_batch, min},
    datatypes::{DataType as ArrowType, Field, Schema, SchemaRef, TimestampMicrosecondType},
    ipc::writer::StreamWriter,
};
use lineate_node::{
    Error, Node, Result, UploadSink,
    api::{Content, Envelope, Messages, RowHistory},
    sources::{SourceFile, findings::LastingDoubt, last_comparison, rejected, write::SourceRows},
};
use lineate_replica::read::{WantedRows, WantedVersions, history_schema};
use lineate_segment::schema::{DELETED_COLUMN, ViewSchema};
use lineate_state::{
    catalog::sources::{Changes, Origin, TIMESTAMP, name_in_data},
    command::SourceStep,
};
use lineate_types::{BucketRange, EventIdentity, Name, TimestampUs, ViewDefinition};

use super::{
    SourceWriter,
    appended_states::LatestStates,
    comparison::{Comparison, Differences, RejectedKeys, SpooledTable},
    lingering_keys::LingeringKeys,
    table_keys::{TableKeys, fingerprints},
};
use crate::messages::{Converted, RejectedChange, rejected_rows};

/// A time after that of any row.
pub(super) const END_OF_TIME: TimestampUs = TimestampUs(i64::MAX / 2);

/// The rows of a source since its last commit.
pub(crate) struct SpooledRows<'a> {
    /// One for each version.
    rows: Vec<Spool<'a>>,
    rejected: Spool<'a>,
    /// For a snapshot that is stored whole: the fingerprints of its keys.
    keys: Option<HashSet<u128>>,
    /// Such a row can have any key.
    has_unreadable: bool,
    /// The erased keys whose rows it has rejected.
    lingering: LingeringKeys,
    rejected_keys: RejectedKeys,
    /// The earliest time that the source has for a row.
    earliest: Option<TimestampUs>,
    /// Whether a row may have been changed after the created time that it states.
    has_old_created_times: bool,
    /// `None` if stored deletions need not be checked against its rows.
    states: Option<LatestStates>,
    /// Whether a Delta table has removed one of its rows.
    has_removals: bool,
    /// The earliest created time of its rows in the newest version.
    first_created: Option<i64>,
    /// `None` unless `max_drift` needs them.
    table_keys: Option<TableKeys>,
}

/// Canonical rows of a view in an upload, under the names that it expects in data.
pub(super) struct Spool<'a> {
    node: &'a Node,
    schema: SchemaRef,
    encoder: StreamWriter<Vec<u8>>,
    /// `None` until there is a row.
    sink: Option<UploadSink<'a>>,
}

impl<'a> SourceWriter<'a> {
    /// Begins a load of messages.
    ///
    /// # Errors
    /// The columns cannot be encoded.
    pub(crate) fn begin_load(&self) -> Result<SpooledRows<'a>> {
        Ok(SpooledRows {
            rows: self.views().map(|view| Spool::new(self.node, view)).collect::<Result<_>>()?,
            rejected: Spool::new(self.node, &self.targets.rejected)?,
            keys: self.stored.source.stores_whole_snapshots().then(HashSet::new),
            rejected_keys: RejectedKeys::default(),
            earliest: None,
            has_old_created_times: false,
            states: self.may_hide_states().then(LatestStates::default),
            has_removals: false,
            first_created: None,
            table_keys: self.begin_table_keys(),
            has_unreadable: false,
            lingering: LingeringKeys::none(),
        })
    }

    /// Adds messages to a load.
    ///
    /// # Errors
    /// The disk is full.
    pub(crate) async fn spool(&self, load: &mut SpooledRows<'a>, messages: Messages) -> Result<()> {
        self.survey_unselected(&messages, &mut load.lingering).await?;
        if let Some(keys) = &mut load.table_keys {
            self.add_unselected_keys(keys, &messages).await?;
        }
        let messages = self.select_rows(messages)?;
        load.has_unreadable |= matches!(messages.content, Content::Unreadable(_));
        load.rejected_keys.covers_all |= load.has_unreadable;
        load.has_removals |=
            messages.envelopes.iter().any(|envelope| envelope.history == RowHistory::Removed);
        let latest = messages.envelopes.iter().filter_map(|envelope| envelope.time).max();
        load.earliest =
            messages.envelopes.iter().filter_map(|envelope| envelope.time).chain(load.earliest).min();
        let converted = self.convert_table_rows(messages, &mut load.lingering).await?;
        if let Some(keys) = &mut load.table_keys {
            self.add_converted_keys(keys, &converted)?;
        }
        let Converted { rows, rejected, rejected_keys, .. } = converted;
        if let Some(keys) = &mut load.keys {
            let view = &self.targets.newest;
            // The key of a rejected row has not vanished.
            for rows in rows.first().into_iter().chain(rejected_keys.iter().map(|(_, key)| key)) {
                let expected = keys.len() + rows.num_rows();
                keys.extend(fingerprints(rows, view)?);
                if keys.len() < expected {
                    return Err(Error::Invalid(format!(
                        "the table has several rows for one key of {view}, and nothing says which counts; read a view of the database \
                         with one row for each key, or name a `cursor`"
                    )));
                }
            }
        }
        let times: HashMap<usize, Option<TimestampUs>> =
            rejected.iter().map(|(position, row)| (*position, row.envelope.time)).collect();
        for (position, key) in &rejected_keys {
            load.rejected_keys.add(
                key,
                self.targets.newest.keys.len(),
                times.get(position).copied().flatten(),
            )?;
        }
        load.has_old_created_times |= self.has_created_times_before(&rows, latest);
        if let Some((states, rows)) = load.states.as_mut().zip(rows.first()) {
            self.note_states(states, rows).await?;
        }
        if let Some((rows, column)) = rows.first().zip(ViewSchema::of(&self.targets.newest).created_time()) {
            let first = min(rows.column(column).as_primitive::<TimestampMicrosecondType>());
            load.first_created = load.first_created.into_iter().chain(first).min();
        }
        self.spool_rows(load, &rows).await?;
        load.rejected.add(&rejected_rows(&self.targets.rejected, &self.additions(rejected))?).await
    }

    /// Adds the same canonical rows for each version.
    pub(super) async fn spool_rows(&self, load: &mut SpooledRows<'a>, rows: &[RecordBatch]) -> Result<()> {
        for (spool, rows) in load.rows.iter_mut().zip(rows) {
            spool.add(rows).await?;
        }
        Ok(())
    }

    /// Compares the rows of a load, which are a whole table, with the view. Commits nothing.
    pub(super) async fn differences(
        &self,
        load: SpooledRows<'a>,
        origin: &str,
        how: Comparison,
    ) -> Result<Differences> {
        let files = finish_all(load.rows, origin).await?;
        self.compare(SpooledTable { files, rejected_keys: load.rejected_keys, is_whole: true }, origin, how)
            .await
    }

    /// Whether a load may have a removed event at another time, which only a comparison keeps from earlier labels.
    pub(crate) fn may_return_events(&self, load: &SpooledRows<'a>) -> bool {
        let removed_at = self.last_removal_of_event(&self.targets.newest);
        load.first_created.is_some() && load.first_created <= removed_at
    }

    /// Commits a load with a step. The lineage calls its rows `origin`. If they are a snapshot at some time, the view and its rejected
    /// rows are made equal to them.
    ///
    /// # Errors
    /// Those of [`Self::write`] and of [`Self::check_drift`].
    pub(crate) async fn commit_load(
        &mut self,
        mut load: SpooledRows<'a>,
        origin: &str,
        snapshot: Option<TimestampUs>,
        mut step: SourceStep,
    ) -> Result<()> {
        if let Some(at) = snapshot
            && self.stored.source.stores_whole_snapshots()
        {
            let up_to = rejected::read_point(self.node).await?;
            self.delete_vanished(&mut load, at, up_to).await?;
            self.delete_rejected(&mut load.rejected, up_to).await?;
        }
        if let Some(position) = &mut step.position
            && self.stored.source.changes != Some(Changes::Debezium)
        {
            position.state = self.lingering_keys().position_after(
                &load.lingering,
                &position.state,
                snapshot,
                load.has_unreadable,
            );
        }
        let mut findings = self.findings();
        if load.has_removals && self.stored.source.changes != Some(Changes::Append) {
            findings.removed_at = load.earliest.map(|time| time.0);
        }
        if load.lingering.may_have_moved {
            findings.doubts.insert(LastingDoubt::ErasedEvent);
        }
        if let Some(states) = load.states.take()
            && self.hides_states(states).await?
        {
            findings.doubts.insert(LastingDoubt::HiddenRow);
        }
        let comparison = self.comparison_of(&load, snapshot, &step);
        let files = finish_all(load.rows, origin).await?;
        let rejected_name = format!("rejected rows of {origin}");
        let mut rejected = load.rejected.finish(rejected_name.clone()).await?;
        let Some(how) = comparison else {
            if let Some(position) = &mut step.position {
                findings.store_in(position);
            }
            let rows = SourceRows::Converted(files);
            self.check_drift(&rows, None, &mut step).await?;
            return self.load(rows, rejected, step).await;
        };
        let is_whole = snapshot.is_some();
        let table = SpooledTable { files, rejected_keys: load.rejected_keys, is_whole };
        let Differences { rows, written, vanished, restored_until, .. } =
            self.compare(table, origin, how).await?;
        self.check_drift(&rows, load.table_keys.filter(|_| is_whole), &mut step).await?;
        if how.deletes {
            findings.doubts.remove(&LastingDoubt::HiddenRow);
            if vanished > 0
                && matches!(self.stored.source.origin, Origin::Delta { .. } | Origin::Files { .. })
            {
                findings.removed_at = Some(how.at.0);
            }
        }
        if is_whole {
            findings.restored_until = restored_until;
        }
        if let Some(position) = &mut step.position {
            findings.store_in(position);
        }
        tracing::debug!(view = %self.targets.newest, written, vanished, "compared a table with its view");
        if is_whole || self.stored.source.compare.is_some() {
            rejected = self.compare_rejected(rejected, is_whole, rejected_name).await?;
        }
        self.load(rows, rejected, step).await
    }

    /// `None` if the rows of a load are written as they are.
    fn comparison_of(
        &self,
        load: &SpooledRows<'a>,
        snapshot: Option<TimestampUs>,
        step: &SourceStep,
    ) -> Option<Comparison> {
        if let Some(at) = snapshot {
            let source = &self.stored.source;
            // Such a source only compares to make up for lost files, and its view can have rows from elsewhere.
            let fills_gap = matches!(source.origin, Origin::Delta { .. })
                && source.changes.is_none()
                && source.filter.is_none();
            let deletes = source.changes != Some(Changes::Append) && !fills_gap;
            return (!source.stores_whole_snapshots()).then_some(Comparison { at, deletes });
        }
        self.cursor()?;
        // A cursor lags behind a comparison. That has either written these rows already, or written others that they must outrank.
        let compared = step.position.as_ref().and_then(last_comparison);
        let is_overtaken =
            load.earliest.zip(compared).is_some_and(|(earliest, compared)| earliest <= compared);
        (is_overtaken || load.has_old_created_times)
            .then(|| Comparison { at: self.node.time().now(), deletes: false })
    }

    /// Whether some rows of a cursor state created times before a value of that cursor. As updates or deletions, they would reach
    /// earlier labels. With a delay, only those that a comparison would find moved need one.
    fn has_created_times_before(&self, rows: &[RecordBatch], latest: Option<TimestampUs>) -> bool {
        let Some((cursor, latest)) = self.cursor().zip(latest) else { return false };
        self.views().zip(rows).any(|(view, rows)| {
            let Some((name, position)) = view.created_time.as_ref().zip(ViewSchema::of(view).created_time())
            else {
                return false;
            };
            let column = name_in_data(view, name);
            let earliest = min(rows.column(position).as_primitive::<TimestampMicrosecondType>());
            column != TIMESTAMP
                && !column.eq_ignore_ascii_case(cursor)
                && !self.is_timed_by_cursor(view)
                && (view.known_after().is_none() || self.stored.source.compare.is_some())
                && view.identity != Some(EventIdentity::Row)
                && earliest.is_some_and(|earliest| earliest < latest.0)
        })
    }

    /// Adds a deletion for each key that a version has and the snapshot lacks. Keeps those of one range of buckets in memory.
    async fn delete_vanished(
        &self,
        load: &mut SpooledRows<'a>,
        at: TimestampUs,
        up_to: TimestampUs,
    ) -> Result<()> {
        let Some(mut seen) = load.keys.take().filter(|_| !load.has_unreadable) else { return Ok(()) };
        for view in self.views().cloned().collect::<Vec<_>>() {
            if view.keys != self.targets.newest.keys {
                return Err(super::comparison::other_keys(&view));
            }
            // Also rows that have expired or are not known yet, since a label can see them.
            let wanted =
                WantedRows { versions: WantedVersions::LatestAt(END_OF_TIME), ..WantedRows::EVERYTHING };
            let view = Arc::new(ViewDefinition { ttl: None, ..view });
            let rows = self.node.reads().open_rows(view.clone(), up_to, wanted, Arc::default()).await?;
            for range in BucketRange::all() {
                let (rows, view) = (rows.clone(), view.clone());
                let finding = tokio::task::spawn_blocking(move || {
                    let (mut vanished, columns) = (Vec::new(), (0..=view.keys.len()).collect::<Vec<_>>());
                    rows.read(range.buckets(), &columns, None, &mut |batch| {
                        let is_new: Vec<bool> =
                            fingerprints(&batch, &view)?.into_iter().map(|key| seen.insert(key)).collect();
                        let batch = filter_record_batch(&batch, &BooleanArray::from(is_new))?;
                        vanished.extend(
                            (batch.num_rows() > 0).then(|| deletions(&batch, &view, at)).transpose()?,
                        );
                        Ok(())
                    })?;
                    Ok::<_, Error>((vanished, seen))
                });
                let vanished;
                (vanished, seen) = finding.await??;
                for messages in vanished {
                    let Converted { rows, rejected, .. } =
                        self.convert_table_rows(messages, &mut load.lingering).await?;
                    if let Some((_, first)) = rejected.first() {
                        return Err(Error::Invalid(format!(
                            "a key that has vanished cannot be deleted: {}",
                            first.error
                        )));
                    }
                    for (spool, rows) in load.rows.iter_mut().zip(&rows) {
                        spool.add(rows).await?;
                    }
                }
            }
        }
        Ok(())
    }

    async fn delete_rejected(&self, spool: &mut Spool<'a>, up_to: TimestampUs) -> Result<()> {
        let view = self.targets.rejected.clone();
        let add = move |all: &mut Vec<RecordBatch>, rows: RecordBatch| {
            let (places, times) = (
                rows.column(0).as_string::<i32>(),
                rows.column(1).as_primitive::<TimestampMicrosecondType>(),
            );
            let removal =
                |(place, time): (&str, &i64)| RejectedChange::Remove(place.to_owned(), TimestampUs(*time));
            all.push(rejected_rows(
                &view,
                &places.iter().flatten().zip(times.values()).map(removal).collect::<Vec<_>>(),
            )?);
            Ok(())
        };
        for rows in rejected::read(self.node, &self.targets.rejected, up_to, None, 2, add).await? {
            spool.add(&rows).await?;
        }
        Ok(())
    }
}

impl<'a> Spool<'a> {
    pub(super) fn new(node: &'a Node, view: &ViewDefinition) -> Result<Self> {
        let schema = Arc::new(Schema::new(fields_in_data(view)));
        Ok(Self { node, encoder: StreamWriter::try_new(Vec::new(), &schema)?, schema, sink: None })
    }

    pub(super) async fn add(&mut self, rows: &RecordBatch) -> Result<()> {
        if rows.num_rows() == 0 {
            return Ok(());
        }
        self.encoder.write(&RecordBatch::try_new(self.schema.clone(), rows.columns().to_vec())?)?;
        let mut sink = match self.sink.take() {
            Some(sink) => sink,
            None => self.node.writes().upload().await?,
        };
        sink.write(std::mem::take(self.encoder.get_mut()).into()).await?;
        self.sink = Some(sink);
        Ok(())
    }

    /// Returns a file with the columns, for a spool without rows.
    pub(super) async fn finish_empty(mut self, name: String) -> Result<Option<SourceFile>> {
        self.sink = Some(self.node.writes().upload().await?);
        self.finish(name).await
    }

    /// Returns the file, unless it has no rows.
    pub(super) async fn finish(self, name: String) -> Result<Option<SourceFile>> {
        let Some(mut sink) = self.sink else { return Ok(None) };
        sink.write(self.encoder.into_inner()?.into()).await?;
        let upload = self.node.writes().uploads().take(sink.finish().await?.id)?;
        // Directories with `=` would be taken for partitions.
        Ok(Some(SourceFile { name: name.replace('=', "%3D"), upload, known: None, is_again: true }))
    }
}

/// Returns a file for each version, or none if there are no rows.
async fn finish_all(spools: Vec<Spool<'_>>, name: &str) -> Result<Vec<SourceFile>> {
    let mut files = Vec::with_capacity(spools.len());
    for spool in spools {
        files.extend(spool.finish(name.to_owned()).await?);
    }
    Ok(files)
}

/// The canonical columns of a view under their names in the data.
pub(super) fn fields_in_data(view: &ViewDefinition) -> Vec<Field> {
    let columns = ViewSchema::of(view).arrow().fields().len();
    // The data has the stated time, so a created time beside that goes under its own name.
    let written = view.as_written();
    history_schema(view).fields().iter().take(columns).map(|field| in_data(field, &written)).collect()
}

/// A column of a view under its name in the data.
fn in_data(field: &Field, view: &ViewDefinition) -> Field {
    let from = Name::new(field.name().as_str()).ok().and_then(|name| view.source_of(&name));
    field.clone().with_name(from.unwrap_or(field.name()))
}

/// Deletions of the keys of rows, as a snapshot would have them.
fn deletions(rows: &RecordBatch, view: &ViewDefinition, at: TimestampUs) -> Result<Messages> {
    let keys = rows.schema_ref().fields().iter().zip(rows.columns()).take(view.keys.len());
    let marks: ArrayRef = Arc::new(BooleanArray::from(vec![true; rows.num_rows()]));
    let marks = (Field::new(DELETED_COLUMN, ArrowType::Boolean, false), marks);
    let (fields, columns): (Vec<_>, Vec<_>) =
        keys.map(|(field, keys)| (in_data(field, view), keys.clone())).chain([marks]).unzip();
    let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
    let deletions = RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), columns, &options)?;
    let envelopes = vec![Envelope { time: Some(at), ..Envelope::default() }; rows.num_rows()];
    Ok(Messages { envelopes, content: Content::Arrow(deletions) })
}
