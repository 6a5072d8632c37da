//! The loop of a source: finds the latest version, and commits what lies between it and the position.

use std::convert::Infallible;

use delta_kernel::SnapshotRef;
use lineate_sources::reader::{
    Changes as ChangeMode, Failure, Identity, Progress, Request, RowHistory, RowTiming, Sink,
};
use lineate_types::{TimestampUs, phrase};

use super::{
    changed_rows::ChangedRows,
    created_times::DAY_US,
    gaps::{Pending, deletes_absent_rows, ignores_deletions, is_mirror, replacement},
    log::Changes,
    position::{TablePosition, conditions_checksum},
    projection::{Files, Projection},
    row_sender::{RowMark, RowSender},
    snapshot::arrow_schema,
    table::{Table, id_of, outage},
    version::{Side, Version},
};
use crate::tables;

/// A larger table is searched for erased keys only once an erasure is a day old, so that one read serves many erasures.
const SMALL_TABLE_BYTES: u64 = 64 << 20;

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
    /// The one with the event time, if the view has no `identity`, and `keys` without it.
    event_time: Option<String>,
    entity_keys: Vec<String>,
    notices: Vec<String>,
}

/// Reads until that fails.
pub(crate) fn read(request: &Request, sink: &mut Sink) -> Result<Infallible, Failure> {
    let table = Table::of(request)?;
    let mut position = tables::stored::<TablePosition>(request)?.unwrap_or_default();
    position.resume_with(request);
    // A snapshot with the schema at the position.
    let mut reached: Option<SnapshotRef> = None;
    loop {
        let began = sink.now();
        let latest = table.latest()?;
        let has_new_settings = position.has_other_settings(request);
        if let Some(what) = replacement(&position, &table, &latest)? {
            if !is_mirror(request) {
                return Err(Failure::Stop(phrase!(
                    "the table {what}; {accept} reads it from its start";
                    accept = tables::accept_gap(request)
                )));
            }
            position = position.next_pass();
        }
        let round = Round::begin(request, &table, &latest, sink)?;
        // `max_drift` measures all new versions as one. Singly, each could stay within it, and a broken one would block its repair.
        let has_max_drift = request.source.max_drift.is_some();
        // Only a whole reading is excused for what new conditions do, so it also takes in a single new version.
        let new_versions = position.version.map_or(0, |last| latest.version().saturating_sub(last));
        position.reread |= has_max_drift && (new_versions > 1 || (new_versions == 1 && has_new_settings));
        let skips_versions = has_max_drift && position.reread;
        if let Some(last) = position.version.filter(|last| *last < latest.version() && !skips_versions) {
            round.review_hidden_rows(&mut position, sink)?;
            round.read_versions(last + 1, &mut position, reached.take(), sink)?;
        }
        round.search_again(&mut position, sink)?;
        if position.version.is_none() || position.reread {
            // New settings count from now. The time of the version would take keys away from earlier labels.
            let time_ms = if has_new_settings {
                began.0 / 1_000
            } else {
                latest.get_timestamp(&table.engine).map_err(outage)?
            };
            round.read_snapshot(&latest, time_ms, RowHistory::Unknown, &mut position, sink)?;
        }
        let is_uncompared = position.compared.is_none() || position.has_other_settings(request);
        if (is_mirror(request) && is_uncompared)
            || (is_mirror(request) && sink.is_renewal_due(position.compared.map(TimestampUs))?)
            || (is_mirror(request) && sink.last_release()?.map(|time| time.0) > position.compared)
            || (deletes_absent_rows(request) && sink.has_expired_rows(began)?)
        {
            round.read_snapshot(&latest, began.0 / 1_000, RowHistory::Unknown, &mut position, sink)?;
        }
        // `fresh` also needs this of a mirror that cannot compare. A version whose log entry has expired has no time, and is not recent.
        if request.source.changes == Some(ChangeMode::Mirror)
            && let Ok(time_ms) = latest.get_timestamp(&table.engine)
        {
            sink.modified_at(TimestampUs(time_ms.saturating_mul(1_000)))?;
        }
        sink.progress(Progress {
            complete_until: Some(began),
            ..round.progress(latest.version(), &position)
        })?;
        reached = Some(latest.clone());
        let last_comparison = position.compared.filter(|_| is_mirror(request)).map(TimestampUs);
        sink.sleep_until_release(tables::period(request), last_comparison)?;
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
        let mut read = tables::selected(&request.columns.used, &in_table);
        // Nested keys and times become columns of their own, since the other fields of their struct do not identify a row.
        let compared = [&request.columns.keys_and_time, &request.columns.ids, &request.columns.created_time];
        for path in compared.into_iter().flatten().flatten() {
            let has_root = lineate_intake::paths::roots(path).any(|root| in_table.contains(&root));
            if has_root && !read.contains(&path.as_str()) {
                read.push(path.as_str());
            }
        }
        let names: Vec<String> = read.iter().copied().map(String::from).collect();
        let identifying = [request.columns.keys_and_time.as_slice(), request.columns.ids.as_slice()].concat();
        let keys: Vec<String> = tables::selected(&identifying, &read).into_iter().map(String::from).collect();
        let created_time =
            tables::selected(&request.columns.created_time, &read).first().copied().map(String::from);
        let event_time = tables::selected(&request.columns.event_time, &read)
            .first()
            .copied()
            .filter(|_| request.columns.identity == Identity::KeysAndTime)
            .map(String::from);
        let entity_keys = keys.iter().filter(|name| Some(*name) != event_time.as_ref()).cloned().collect();
        sink.columns(arrow_schema(latest, &names)?)?;
        let notices = tables::left_out(&in_table, &read).into_iter().collect();
        Ok(Self { request, table, latest, names, keys, created_time, event_time, entity_keys, notices })
    }

    /// Commits the whole table. Unless that is the first read of a source that is no mirror, only its differences are written.
    fn read_snapshot(
        &self,
        snapshot: &SnapshotRef,
        time_ms: i64,
        history: RowHistory,
        position: &mut TablePosition,
        sink: &mut Sink,
    ) -> Result<(), Failure> {
        let version = snapshot.version();
        let is_compared = is_mirror(self.request) || position.reread || position.version.is_some();
        let mut name = format!("snapshot-{version}");
        if position.version == Some(version) {
            name = format!("{name}-{time_ms}");
        }
        position.only_appends = position.time.is_none();
        position.advance(version, time_ms);
        position.checksum = self.table.checksum(version)?;
        position.table = id_of(self.latest).to_owned();
        position.reread &= version < self.latest.version();
        position.unsearched = None;
        if deletes_absent_rows(self.request) {
            position.hiding = None;
            position.moved = None;
            position.has_dropped_rows = false;
        }
        position.surveyed = position.time;
        position.conditions = Some(conditions_checksum(self.request));
        position.compared = if is_mirror(self.request) { position.time } else { None };
        let mut sender = RowSender::new(self.request, sink, position, &name);
        self.send_table(snapshot, history, &mut sender)?;
        sender.commit(position, &format!("version {version}"), is_compared)
    }

    fn send_table(
        &self,
        snapshot: &SnapshotRef,
        history: RowHistory,
        sender: &mut RowSender<'_>,
    ) -> Result<(), Failure> {
        let projection =
            Projection::new(self.table, snapshot, self.latest, &self.names, Files::Data).map_err(outage)?;
        let mark = RowMark::new(history, RowTiming::Stated);
        for part in self.table.parts(snapshot)? {
            projection.read(&part, &mut |batch| sender.send(&batch, |_| mark))?;
        }
        Ok(())
    }

    /// The table at a version, unless its log entries have expired or its files were vacuumed.
    fn readable_at(&self, version: u64, sink: &mut Sink) -> Result<Option<SnapshotRef>, Failure> {
        let snapshot = self.table.first_of(&[version], self.latest)?;
        if snapshot.version() != version {
            return Ok(None);
        }
        if version < self.latest.version() {
            for part in self.table.parts(&snapshot)? {
                sink.alive()?;
                if !self.table.has(&part)? {
                    return Ok(None);
                }
            }
        }
        Ok(Some(snapshot))
    }

    /// Shows the store which erased people the table had before a version, if that version could pass their old rows off as new ones.
    fn survey_before(
        &self,
        changes: &Changes,
        position: &mut TablePosition,
        sink: &mut Sink,
    ) -> Result<(), Failure> {
        let columns = &self.request.columns;
        let hides_updates = changes.rewrites || self.request.source.filter.is_some();
        if columns.identity == Identity::Row || !(columns.is_timed_by_source || hides_updates) {
            return Ok(());
        }
        let time = changes.time_ms.saturating_mul(1_000);
        let Some(erased_at) = sink.survey_need()?.first_erasure.filter(|erased_at| erased_at.0 < time) else {
            return Ok(());
        };
        let bytes: u64 = self.table.parts(self.latest)?.iter().filter_map(|part| part.size).sum();
        let is_due = bytes <= SMALL_TABLE_BYTES || time.saturating_sub(erased_at.0) >= DAY_US;
        if is_due
            && let Some(last) = position.version
            && let Some(snapshot) = self.readable_at(last, sink)?
        {
            position.surveyed = Some(time);
            let mut sender = RowSender::new(self.request, sink, position, "survey");
            self.send_table(&snapshot, RowHistory::Surveyed, &mut sender)?;
            sender.commit(position, &format!("version {last}"), false)?;
        }
        Ok(())
    }

    /// Calls `look` with the rows of a version that was read before. Returns `None` if they are lost.
    fn revisit<T>(
        &self,
        pending: &Pending<'_>,
        version: u64,
        sink: &mut Sink,
        look: impl FnOnce(&Version<'_>, &mut Sink) -> Result<T, Failure>,
    ) -> Result<Option<T>, Failure> {
        let Some(mut changes) = pending.changes(version)? else { return Ok(None) };
        if pending.drop_missing(&mut changes, sink)? {
            return Ok(None);
        }
        let before = self.table.first_of(&[version - 1, version], self.latest)?;
        let after = self.table.first_of(&[version], self.latest)?;
        let files = Version {
            table: self.table,
            changes: &changes,
            before: &before,
            after: &after,
            latest: self.latest,
        };
        look(&files, sink).map(Some)
    }

    /// Whether the old row of an event that a version moves would be kept like a dropped one.
    fn may_keep_moved_events(&self, changes: &Changes) -> bool {
        let has_feed = self.latest.table_properties().enable_change_data_feed == Some(true);
        let hides_updates = changes.rewrites && !has_feed && !changes.added.is_empty();
        let compares_updates = self.request.source.filter.is_some() && !changes.feed.is_empty();
        ignores_deletions(self.request)
            && self.request.columns.identity == Identity::Event
            && (hides_updates || compares_updates)
    }

    /// Raises a doubt if a version moves an event. Reading that version commits it.
    fn note_moved_events(
        &self,
        pending: &Pending<'_>,
        version: u64,
        position: &mut TablePosition,
        sink: &mut Sink,
    ) -> Result<(), Failure> {
        let keys: Vec<&str> = self.keys.iter().map(String::as_str).collect();
        let ids: Vec<String> =
            tables::selected(&self.request.columns.ids, &keys).into_iter().map(String::from).collect();
        let moves = self.revisit(pending, version, sink, |files, sink| {
            let mut sender = RowSender::new(self.request, sink, position, "moves");
            self.changed_rows(files, version, position).moves_events(&ids, &mut sender)
        })?;
        position.moved = (moves == Some(true)).then_some(version);
        Ok(())
    }

    /// Finds the duplicates that were in vacuumed files. Reading the whole table again would also bring back withdrawn rows.
    fn search_again(&self, position: &mut TablePosition, sink: &mut Sink) -> Result<(), Failure> {
        let Some((first, last)) = position.unsearched else { return Ok(()) };
        let pending = Pending::list(self.request, self.table, self.latest, first)?;
        for version in first..=last {
            if position.reread {
                break;
            }
            let searched = self.revisit(&pending, version, sink, |files, sink| {
                position.advance(self.latest.version(), 0);
                position.unsearched = (version < last).then_some((version + 1, last));
                let mut sender =
                    RowSender::new(self.request, sink, position, &format!("duplicates-{version}"));
                self.changed_rows(files, version, position).send_current_rows(&mut sender)?;
                sender.commit(position, &format!("version {}", self.latest.version()), false)
            })?;
            position.reread = searched.is_none();
        }
        Ok(())
    }

    /// Ends the doubt about deletions whose keys have later rows again, or none. The next version commits that.
    fn review_hidden_rows(&self, position: &mut TablePosition, sink: &mut Sink) -> Result<(), Failure> {
        let Some((first, last)) = position.hiding else { return Ok(()) };
        let pending = Pending::list(self.request, self.table, self.latest, first)?;
        for version in first..=last {
            let hides = self.revisit(&pending, version, sink, |files, sink| {
                let mut sender = RowSender::new(self.request, sink, position, "review");
                self.changed_rows(files, version, position).hides_earlier_rows(&mut sender)
            })?;
            if hides != Some(false) {
                break;
            }
            position.hiding = (version < last).then_some((version + 1, last));
        }
        Ok(())
    }

    /// Commits each version. If the latest one must be compared instead, as after lost files, it ends early, and sets `reread`.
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
                if is_mirror(self.request) {
                    position.reread = true;
                    return Ok(());
                }
                if !may_be_lost {
                    return Err(pending.stop_at_lost(version, position, sink));
                }
                reached = None;
                continue;
            };
            self.survey_before(&changes, position, sink)?;
            if position.moved.is_none() && self.may_keep_moved_events(&changes) {
                self.note_moved_events(&pending, version, position, sink)?;
            }
            if pending.is_compared(&changes) {
                // A comparison applies new settings to all keys, so it must not have the time of this version. But a source that keeps
                // dropped rows must see every version.
                let skips_version =
                    position.has_other_settings(self.request) && !ignores_deletions(self.request);
                let snapshot = if skips_version { None } else { self.readable_at(version, sink)? };
                let Some(snapshot) = snapshot else {
                    position.reread = true;
                    return Ok(());
                };
                let history = if changes.restores { RowHistory::Repeated } else { RowHistory::Unknown };
                self.read_snapshot(&snapshot, changes.time_ms, history, position, sink)?;
                reached = Some(snapshot);
                sink.progress(self.progress(version, position))?;
                continue;
            }
            if is_mirror(self.request) && pending.drop_missing(&mut changes, sink)? {
                position.reread = true;
                return Ok(());
            }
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
                    && !is_mirror(self.request)
                    && matches!(failure, Failure::Outage(_))
                    && pending.drop_missing(&mut changes, sink)?;
                return Err(if is_lost { pending.stop_at_lost(version, position, sink) } else { failure });
            }
            reached = Some(after);
            sink.progress(self.progress(version, position))?;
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
        position.advance(version, changes.time_ms);
        position.checksum = Some(changes.checksum);
        // The id can change within one log.
        position.table = id_of(self.latest).to_owned();
        let mut sender = RowSender::new(self.request, sink, position, &version.to_string());
        let files = Version { table: self.table, changes, before, after, latest: self.latest };
        let changed = self.changed_rows(&files, version, position);
        let outcome = changed.send(&mut sender)?;
        position.only_appends &= !outcome.removes_rows && !changes.restores;
        if deletes_absent_rows(self.request) {
            // A comparison brings back the row before a deleted one, under a later time. Only the next comparison can replace that.
            let has_rows = !changes.feed.is_empty() || !changes.added.is_empty();
            position.reread |= self.event_time.is_some() && has_rows && !position.only_appends;
        } else if outcome.deletes_rows
            && (!ignores_deletions(self.request) || changed.count(Side::BeforeUpdate, &mut sender)? > 0)
            && changed.hides_earlier_rows(&mut sender)?
        {
            position.hiding = Some((position.hiding.map_or(version, |(first, _)| first), version));
        }
        if outcome.lacks_files {
            position.unsearched = Some((position.unsearched.map_or(version, |(first, _)| first), version));
        }
        if !is_mirror(self.request) {
            position.compared = None;
        }
        sender.commit(position, &format!("changes of version {version}"), false)
    }

    fn changed_rows<'v>(
        &'v self,
        version: &'v Version<'v>,
        number: u64,
        position: &TablePosition,
    ) -> ChangedRows<'v> {
        let columns = &self.request.columns;
        ChangedRows {
            version,
            number,
            latest: self.latest,
            identity: columns.identity,
            names: &self.names,
            keys: &self.keys,
            created_time: self.created_time.as_deref(),
            event_time: self.event_time.as_deref(),
            entity_keys: &self.entity_keys,
            file_options: &columns.file_options,
            ranks_by_created_time: self.created_time.is_some()
                && !columns.is_timed_by_source
                && columns.identity != Identity::Row,
            dates_changes: (self.created_time.is_some() || columns.has_delay)
                && !columns.is_timed_by_source
                && columns.identity != Identity::Row,
            follows_appends: position.only_appends,
            ends_earlier_states: !deletes_absent_rows(self.request) && !ignores_deletions(self.request),
        }
    }

    fn progress(&self, version: u64, position: &TablePosition) -> Progress {
        let doubt = position.hiding.map(|(first, _)| {
            phrase!(
                "version {first} removed the latest row of a key, so the key is absent, although the table has earlier rows of it; add \
                 `changes: mirror` to the source to serve these, or pause it and run {accept} to leave the key absent";
                accept = tables::accept_gap(self.request)
            )
        });
        let of_moved = position.moved.map(|first| {
            phrase!(
                "version {first} gave the id of an event other keys or another time, and `changes: append` keeps its old row, so it \
                 counts twice; push the deletion of that row, pause the source, and run {accept}; with a change feed and no `where`, the \
                 source follows such updates";
                accept = tables::accept_gap(self.request)
            )
        });
        Progress {
            doubt: doubt.or(of_moved),
            behind: Some(self.latest.version() - version),
            notices: self.notices.clone(),
            ..Progress::default()
        }
    }
}
