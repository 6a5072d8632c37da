//! The loop of a source: finds the latest version, and commits what lies between it and the position.

use std::convert::Infallible;

use arrow::array::RecordBatch;
use delta_kernel::SnapshotRef;
use lineate_sources::reader::{
    Commit, Content, Envelope, Failure, Identity, Messages, Offsets, Progress, Request, Sink,
};
use lineate_types::TimestampUs;

use super::{
    gaps::{Pending, replacement},
    log::Changes,
    old_keys::OldKeys,
    old_rows::OldRows,
    position::TablePosition,
    projection::{Files, Projection},
    snapshot::arrow_schema,
    table::{Table, id_of, outage},
    version::{Side, Version},
};
use crate::tables;

/// One look at the table.
struct Round<'a> {
    request: &'a Request,
    table: &'a Table,
    latest: &'a SnapshotRef,
    /// The columns that are read, and those of them with the keys, the event time and the id.
    names: Vec<String>,
    keys: Vec<String>,
    /// The one with the created time, if the table has it.
    created_time: Option<String>,
    notices: Vec<String>,
}

/// The rows of one commit.
struct Rows<'a> {
    request: &'a Request,
    /// The start of their places.
    prefix: String,
    time: TimestampUs,
    count: u64,
}

/// Reads until that fails.
pub(crate) fn read(request: &Request, sink: &mut Sink) -> Result<Infallible, Failure> {
    let table = Table::of(request)?;
    let mut position = tables::stored::<TablePosition>(request)?.unwrap_or_default();
    // A snapshot with the schema at the position.
    let mut reached: Option<SnapshotRef> = None;
    loop {
        let began = sink.now();
        let latest = table.latest()?;
        if let Some(what) = replacement(&position, &table, &latest)? {
            return Err(Failure::Stop(format!(
                "the table {what}; {} reads it from its start",
                tables::accept_gap(request)
            )));
        }
        let round = Round::begin(request, &table, &latest, sink)?;
        if let Some(last) = position.version.filter(|last| *last < latest.version()) {
            round.read_versions(last + 1, &mut position, reached.take(), sink)?;
        }
        if position.version.is_none() || position.reread {
            round.read_snapshot(&mut position, sink)?;
        }
        sink.progress(Progress { complete_until: Some(began), ..round.progress(latest.version()) })?;
        reached = Some(latest.clone());
        sink.sleep(tables::period(request))?;
    }
}

impl<'a> Round<'a> {
    /// Chooses the columns, and has them checked.
    fn begin(
        request: &'a Request,
        table: &'a Table,
        latest: &'a SnapshotRef,
        sink: &mut Sink,
    ) -> Result<Self, Failure> {
        let schema = latest.schema();
        let in_table: Vec<&str> = schema.fields().map(|field| field.name.as_str()).collect();
        let read = tables::selected(&request.columns.used, &in_table);
        let names: Vec<String> = read.iter().copied().map(String::from).collect();
        let identifying = [request.columns.keys_and_time.as_slice(), request.columns.ids.as_slice()].concat();
        let keys = tables::selected(&identifying, &read).into_iter().map(String::from).collect();
        let created_time =
            tables::selected(&request.columns.created_time, &read).first().copied().map(String::from);
        sink.columns(arrow_schema(latest, &names)?)?;
        let notices = tables::left_out(&in_table, &read).into_iter().collect();
        Ok(Self { request, table, latest, names, keys, created_time, notices })
    }

    fn read_snapshot(&self, position: &mut TablePosition, sink: &mut Sink) -> Result<(), Failure> {
        let version = self.latest.version();
        let time = position.advance(version, self.latest.get_timestamp(&self.table.engine).map_err(outage)?);
        position.checksum = self.table.checksum(version)?;
        (position.table, position.reread) = (id_of(self.latest).to_owned(), false);
        let prefix = format!("{}/{}/snapshot-{version}", position.table, position.pass);
        let mut rows = Rows { request: self.request, prefix, time, count: 0 };
        let projection = Projection::new(self.table, self.latest, self.latest, &self.names, Files::Data)
            .map_err(outage)?;
        for part in self.table.parts(self.latest)? {
            projection.read(&part, &mut |batch| rows.send(&batch, &[], sink))?;
        }
        sink.commit(commit(position, format!("{}, version {version}", self.request.source)))
    }

    fn read_versions(
        &self,
        first: u64,
        position: &mut TablePosition,
        mut reached: Option<SnapshotRef>,
        sink: &mut Sink,
    ) -> Result<(), Failure> {
        let pending = Pending::list(self.request, self.table, self.latest, first)?;
        for version in first..=self.latest.version() {
            let may_be_lost = position.lost >= Some(version);
            let Some(mut changes) = pending.changes(version)? else {
                if !may_be_lost {
                    return Err(pending.stop_at_lost(version, position, sink));
                }
                reached = None;
                continue;
            };
            if may_be_lost {
                pending.drop_missing(&mut changes, sink)?;
            }
            let before = match reached.take() {
                Some(snapshot) => snapshot,
                None => self.table.first_of(&[version - 1, version], self.latest)?,
            };
            let after = if changes.has_metadata {
                self.table.first_of(&[version], self.latest)?
            } else {
                before.clone()
            };
            if let Err(failure) =
                self.read_version(&pending, version, &changes, [&before, &after], position, sink)
            {
                // The libraries report a missing file in several ways.
                let is_lost = !may_be_lost
                    && matches!(failure, Failure::Outage(_))
                    && pending.drop_missing(&mut changes, sink)?;
                return Err(if is_lost { pending.stop_at_lost(version, position, sink) } else { failure });
            }
            reached = Some(after);
            sink.progress(self.progress(version))?;
        }
        Ok(())
    }

    /// Commits a version even if it has no rows, so that the position does not stay behind entries that will expire.
    fn read_version(
        &self,
        pending: &Pending<'_>,
        version: u64,
        changes: &Changes,
        [before, after]: [&SnapshotRef; 2],
        position: &mut TablePosition,
        sink: &mut Sink,
    ) -> Result<(), Failure> {
        if position.changed < Some(version) && pending.needs_consent(changes, sink)? {
            return Err(pending.stop_at_changed(version));
        }
        let time = position.advance(version, changes.time_ms);
        position.checksum = Some(changes.checksum);
        // The id can change within one log.
        position.table = id_of(self.latest).to_owned();
        let prefix = format!("{}/{}/{version}", position.table, position.pass);
        let mut rows = Rows { request: self.request, prefix, time, count: 0 };
        let files = Version { table: self.table, changes, before, after, latest: self.latest };
        let identity = self.request.columns.identity;
        let mut old_keys = OldKeys::new(&self.keys, identity != Identity::Row || !changes.rewrites);
        if identity != Identity::Row {
            let old = OldRows {
                version: &files,
                number: version,
                latest: self.latest,
                identity,
                names: &self.names,
                keys: &self.keys,
                created_time: self.created_time.as_deref(),
                stop_if_lowered: (position.lowered < Some(version)).then(|| pending.stop_at_lowered(version)),
            };
            let is_complete = old.read(&mut old_keys, &mut |batch| rows.send(&batch, &[], sink))?;
            // A snapshot brings back the duplicates that could not be found.
            position.reread |= !is_complete;
        }
        let side = if identity == Identity::Row { Side::Inserted } else { Side::New };
        files.read_side(side, &self.names, &mut |batch| {
            rows.send(&batch, &old_keys.inserted(&batch)?, sink)
        })?;
        sink.commit(commit(position, format!("{}, changes of version {version}", self.request.source)))
    }

    fn progress(&self, version: u64) -> Progress {
        Progress {
            behind: Some(self.latest.version() - version),
            notices: self.notices.clone(),
            ..Progress::default()
        }
    }
}

impl Rows<'_> {
    /// Hands over a batch, in slices within the limits of the request. `inserted` marks its inserted rows, and may be empty.
    fn send(&mut self, batch: &RecordBatch, inserted: &[bool], sink: &mut Sink) -> Result<(), Failure> {
        let length = batch.num_rows();
        let Some(row_bytes) = batch.get_array_memory_size().checked_div(length) else { return sink.alive() };
        let most = (self.request.most_bytes / row_bytes.max(1)).min(self.request.most_messages).max(1);
        for offset in (0..length).step_by(most) {
            let slice = batch.slice(offset, most.min(length - offset));
            let envelope = |row: usize| {
                self.count += 1;
                Envelope {
                    place: format!("{}/{}", self.prefix, self.count),
                    time: Some(self.time),
                    is_inserted: inserted.get(offset + row) == Some(&true),
                    ..Envelope::default()
                }
            };
            let envelopes = (0..slice.num_rows()).map(envelope).collect();
            sink.rows(Messages { envelopes, content: Content::Arrow(slice) })?;
        }
        Ok(())
    }
}

fn commit(position: &TablePosition, origin: String) -> Commit {
    Commit { position: position.to_position(), origin, offsets: Offsets::new(), snapshot: None }
}
