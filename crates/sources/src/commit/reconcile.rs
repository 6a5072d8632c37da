//! Completes the changes of a batch with what its view has, just before they are written. `row_versions` has the rules.

use std::{collections::BTreeSet, ops::Range, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray, BooleanArray, RecordBatch, TimestampMicrosecondArray},
    datatypes::TimestampMicrosecondType,
};
use foldhash::{HashMap, HashSet};
use lineate_intake::values;
use lineate_node::{
    Error, Result,
    api::Envelope,
    sources::{findings::LastingDoubt, rejected},
};
use lineate_replica::{ErasedEntities, read::WantedRows};
use lineate_segment::{schema::ViewSchema, segment::TimeRange};
use lineate_state::catalog::sources::{Changes, is_in_envelope, is_timed_by_source};
use lineate_types::{EntityKey, TimestampUs, ViewDefinition, limits};

use super::{
    SourceWriter,
    dating::is_delay,
    erased_rows::entity_keys,
    retry_errors::TOO_MANY_ROWS,
    row_versions::{DELETION_MARGIN_US, RowVersion, RowVersions, TopicOrder},
};
use crate::messages::{
    ChangeKind, Converted, Rejected, RejectionCode, RejectionReason, RowChange, has_keys_in_message_key,
    is_keyed_by_entity,
};

/// The keys that are looked up while the rows in memory are locked.
const LOCKED_KEYS: usize = 1_024;

const UNKNOWN_ROW: &str = "it changes a row that the view does not have under these keys, and lacks the old values that would find it; \
                           if it is from Debezium, set `REPLICA IDENTITY FULL` on the table; push this change yourself, and discard it here";

const REPLACED_ROW: &str = "it deletes a row whose entity may have got a newer one under another primary key; if the table has no row \
                            for this entity, push its deletion; then discard this message; to keep such changes in order, name the \
                            entity's keys in `message.key.columns` of Debezium";

const REFILLED_ROW: &str = "its key was erased, and the table was truncated since, so this may be the old row; delete it from the table; \
                            if the person has come back, insert it again in a later transaction";

const TOO_MANY_EVENTS: &str = "its id has too many event times to find those that it replaces; push its change and their deletions; \
                               then discard it here";

const UNORDERED_RETRY: &str = "it fits now, but its key has a row that can be from before or after it; if the table \
                               still has the values of this message, update that row again; then discard it here";

/// The keys of a row, and the ids of its event.
pub(super) type RowName = (EntityKey, Vec<serde_json::Value>);

impl SourceWriter<'_> {
    /// Gives changes the times at which they replace their rows. Leaves out or rejects those that have nothing to replace. All earlier
    /// batches must be committed. The messages of a retry are older than what the view has, so they are not made to win.
    ///
    /// Returns the doubts that the changes raise.
    pub(super) async fn reconcile(
        &self,
        batch: &mut Converted,
        is_retry: bool,
        read_until: TimestampUs,
    ) -> Result<BTreeSet<LastingDoubt>> {
        let mut doubts = BTreeSet::new();
        if batch.changes.iter().all(|change| change.kind == ChangeKind::Plain) {
            return Ok(doubts);
        }
        let Some(rows) = batch.rows.first() else { return Ok(doubts) };
        let view = &self.targets.newest;
        let erased = self.node.replica().erased_keys().await?.of_entity(&view.project, &view.entity);
        let rows = named_versions(&rows.project(&compared_columns(view))?, view)?;
        let changes = self.stored.source.changes;
        let is_debezium = changes == Some(Changes::Debezium);
        let is_event = view.identity.is_some();
        let takes_keys_from_rows =
            view.keys.iter().any(|key| !view.source_of(&key.name).is_some_and(is_in_envelope));
        for (change, position) in batch.changes.iter_mut().zip(&batch.positions) {
            change.may_be_overtaken = is_retry
                && !is_event
                && change.origin.is_some_and(|origin| origin.has_whole_seconds || origin.is_incremental);
            if changes.is_some()
                && !is_event
                && change.kind.deletes()
                && let Some(sent) = batch.sent.envelope(*position)
            {
                change.may_be_replaced = is_debezium && !is_keyed_by_entity(view, sent);
                // Without a primary key, nothing shows that a table has one row for each entity.
                let is_keyed =
                    has_keys_in_message_key(view, sent).unwrap_or(!(is_debezium && takes_keys_from_rows));
                batch.has_unkeyed_deletions |= change.may_be_replaced || !is_keyed;
            }
        }
        let has_rivals = batch.changes.iter().any(|change| change.may_be_replaced);
        let mut known = self.known_versions(&rows, &batch.changes, &erased).await?;
        if known.is_empty() {
            return Ok(doubts);
        }

        let has_dated_states = changes.is_some() && !is_event && !is_timed_by_source(view);
        let may_move_states = has_dated_states && !is_retry;
        let now = self.node.time().now();
        let earlier_deletions =
            self.committed_fields().and_then(|fields| fields.erased_deletions).unwrap_or_default();
        let truncated_at = if is_debezium && !is_event { self.last_truncation() } else { None };
        // The states whose last change does not count.
        let mut hidden: HashSet<RowName> = HashSet::default();
        let mut order: Vec<usize> = Vec::with_capacity(rows.len());
        let mut edits: Vec<(RowVersion, RowVersion)> = Vec::with_capacity(rows.len());
        // The position of the message that has written the latest version of a row.
        let mut written_by: HashMap<RowName, usize> = HashMap::default();
        for (at, (name, row)) in rows.into_iter().enumerate() {
            let has_delay = row.created_time.is_some_and(|created| is_delay(view, row.event_time, created));
            let (change, position) =
                (RowChange { has_delay, read_until, ..batch.changes[at] }, batch.positions[at]);
            let mut unknown = RowVersions::default();
            let versions = known.get_mut(&name).unwrap_or(&mut unknown);

            // Only a new row brings an erased key back. Events have their own times, by which the writer leaves them out.
            if let Some(erasure) = erased.get(name.0.as_bytes()) {
                let is_back = versions
                    .latest()
                    .is_some_and(|latest| !erasure.covers_late(TimestampUs(latest.event_time)));
                let is_old =
                    change.kind == ChangeKind::Update || (change.kind == ChangeKind::Read && !is_event);
                // A transaction that deletes erased states and inserts them again only rewrites its table.
                let made_at = change.made_at.0;
                let is_rewritten = change.kind == ChangeKind::Insert
                    && (batch.erased_deletions.contains(&made_at) || earlier_deletions.contains(&made_at));
                if !is_back && (is_old || is_rewritten || change.kind.deletes()) {
                    if is_debezium && !is_event && change.kind.deletes() {
                        batch.erased_deletions.insert(made_at);
                    }
                    continue;
                }
                // A table that was truncated after the erasure can be refilled with old rows, until one of those is deleted.
                if let Some(truncation) = truncated_at
                    && !is_back
                    && !erasure.covers_late(truncation)
                    && made_at >= truncation.0
                    && earlier_deletions
                        .iter()
                        .chain(&batch.erased_deletions)
                        .all(|time| *time <= truncation.0)
                    && let Some(sent) = batch.sent.envelope(position)
                {
                    batch.rejected.push((position, refilled_row(sent, now)));
                    continue;
                }
                // An upsert can be an update. An insertion can be a refill, if the table had erased states after this erasure.
                let was_in_table = earlier_deletions
                    .iter()
                    .chain(&batch.erased_deletions)
                    .any(|time| *time > erasure.until.0);
                let may_be_old = change.kind == ChangeKind::Upsert || (is_debezium && was_in_table);
                let is_stored = !erasure.covers_late(TimestampUs(row.event_time));
                if may_be_old && is_stored && !is_event && !is_back {
                    doubts.insert(LastingDoubt::ErasedEvent);
                }
            }
            if change.must_be_known && versions.latest().is_none() {
                batch.rejected.push((position, batch.sent.reject(position, UNKNOWN_ROW.to_owned(), now)?));
                continue;
            }
            if is_event && change.may_have_moved && versions.is_incomplete() {
                batch
                    .rejected
                    .push((position, batch.sent.reject(position, TOO_MANY_EVENTS.to_owned(), now)?));
                continue;
            }

            // Only the changes of one primary key are in order. A deletion must not remove what another one has written since.
            let mut is_overtaken = false;
            if change.may_be_replaced
                && let Some(latest) = versions.latest().filter(|latest| !latest.is_deleted)
            {
                let key_at = |message: usize| batch.sent.envelope(message).and_then(|sent| sent.key.clone());
                let is_own = written_by.get(&name).is_some_and(|writer| key_at(*writer) == key_at(position));
                let made_at =
                    if is_timed_by_source(view) { Some(latest.event_time) } else { latest.created_time };
                if !is_own && made_at.unwrap_or(latest.event_time) >= change.made_at.0 {
                    // A row with later times outranks the deletion by itself.
                    is_overtaken = latest.event_time > row.event_time && made_at > Some(change.made_at.0);
                    if !is_overtaken {
                        batch
                            .rejected
                            .push((position, batch.sent.reject(position, REPLACED_ROW.to_owned(), now)?));
                        continue;
                    }
                }
            }

            // Behind Debezium, the last message of a primary key counts. One from before an erasure keeps its times, which keep it out.
            let mut topic_order = None;
            if change.origin.is_some_and(|origin| origin.has_connector)
                && !is_event
                && let Some(latest) = versions.latest()
                && (latest.event_time >= row.event_time || change.may_be_overtaken)
                && let Some(sent) =
                    batch.sent.envelope(position).filter(|sent| is_keyed_by_entity(view, sent))
                && !erased.get(name.0.as_bytes()).is_some_and(|erasure| erasure.covers_late(change.made_at))
            {
                let of_topic = TopicOrder { sent_at: sent.time, is_timed_by_source: !has_dated_states, now };
                let committed = versions.latest_commit();
                let may_disagree =
                    latest.event_time > row.event_time || (change.may_be_overtaken && committed >= sent.time);
                // The messages of one retry are in order among themselves.
                if !is_retry || committed >= Some(self.opened_at) {
                    topic_order = Some(of_topic);
                } else if may_disagree && sent.time >= Some(TimestampUs(of_topic.made_at(latest))) {
                    batch
                        .rejected
                        .push((position, batch.sent.reject(position, UNORDERED_RETRY.to_owned(), now)?));
                    continue;
                }
            }

            let must_count = |latest: RowVersion| {
                let is_only_row =
                    || batch.sent.envelope(position).is_some_and(|sent| is_keyed_by_entity(view, sent));
                let is_unordered = change.origin.is_some_and(|origin| !origin.has_connector);
                may_move_states
                    && !is_overtaken
                    && (row.is_deleted || latest.is_deleted || (is_unordered && is_only_row()))
            };
            let written = if change.kind == ChangeKind::Plain {
                vec![row]
            } else if is_event {
                // A change from Debezium is not known before the one that it follows.
                let sent_at = batch.sent.envelope(position).and_then(|sent| sent.time);
                let of_topic = TopicOrder { sent_at, is_timed_by_source: false, now };
                let is_ordered = change.may_be_backdated && !is_retry && view.known_after().is_none();
                let followed = if is_ordered { versions.last_known_before(change, of_topic) } else { None };
                let row = RowVersion { created_time: row.created_time.max(followed), ..row };
                versions.of_event(row, change, changes.is_some())
            } else if let Some(topic_order) = topic_order {
                let (written, made_at) = versions.of_last_change(row, change, topic_order);
                batch.changes[at].made_at = made_at;
                written
            } else {
                versions.of_state(row, change, now, must_count)
            };
            if has_dated_states && let Some(last) = written.last() {
                if written.len() > 1 && versions.lacks_versions_ahead(row.event_time, change.made_at) {
                    let mut rejected = batch.sent.reject(position, TOO_MANY_ROWS.to_owned(), now)?;
                    rejected.code.reason = Some(RejectionReason::TooManyRows);
                    batch.rejected.push((position, rejected));
                    continue;
                }
                // Behind Debezium, an entity can have several rows, of which the latest one counts.
                let is_whole_state = !is_debezium || (row.is_deleted && !change.may_be_replaced);
                if is_whole_state && versions.hides(*last, change.made_at, now) {
                    hidden.insert(name.clone());
                } else if !hidden.is_empty()
                    && versions.latest().is_none_or(|latest| latest.event_time <= last.event_time)
                {
                    hidden.remove(&name);
                }
            }
            batch.filtered.skipped += u64::from(written.is_empty());
            for version in written {
                versions.add_new(version);
                if has_rivals && versions.latest() == Some(version) {
                    written_by.insert(name.clone(), position);
                }
                order.push(at);
                edits.push((row, version));
            }
        }

        batch.take_rows(&order)?;
        for (view, rows) in self.views().zip(&mut batch.rows) {
            *rows = edited(rows, &ViewSchema::of(view), &edits)?;
        }
        if !hidden.is_empty() {
            doubts.insert(LastingDoubt::HiddenRow);
        }
        Ok(doubts)
    }

    /// When the table of a topic was last truncated, by the committed position.
    fn last_truncation(&self) -> Option<TimestampUs> {
        let position: serde_json::Value = serde_json::from_str(&self.stored_position()?).ok()?;
        Some(TimestampUs(position["last_truncation_ms"].as_i64()?.saturating_mul(1_000)))
    }

    /// The stored versions of those rows whose changes depend on them.
    pub(super) async fn known_versions(
        &self,
        rows: &[(RowName, RowVersion)],
        changes: &[RowChange],
        erased: &ErasedEntities,
    ) -> Result<HashMap<RowName, RowVersions>> {
        let view = &self.targets.newest;
        let is_event = view.identity.is_some();
        let has_own_times = !is_event && !is_timed_by_source(view);
        let mut known: HashMap<RowName, RowVersions> = HashMap::default();
        let mut searches: Vec<(&EntityKey, TimestampUs)> = Vec::new();
        for ((name, row), change) in
            rows.iter().zip(changes).filter(|(_, change)| change.kind != ChangeKind::Plain)
        {
            let needs_all = change.kind == ChangeKind::Leave
                || change.must_be_known
                || change.may_be_overtaken
                || (has_own_times && change.may_be_replaced)
                || (is_event && change.may_have_moved)
                || erased.get(name.0.as_bytes()).is_some();
            // A deletion can tie with a row of the same millisecond whose created time has microseconds.
            let may_tie = !is_event && row.is_deleted && row.created_time.is_some();
            let may_lose = change.may_be_backdated && (!is_event || row.created_time.is_some());
            if needs_all || has_own_times || may_tie || may_lose || change.may_be_replaced {
                let since = if needs_all { TimestampUs::MIN } else { TimestampUs(row.event_time) };
                searches.push((&name.0, since));
                let versions = known.entry(name.clone()).or_default();
                if has_own_times && row.is_deleted {
                    versions.expect_deletion(change.made_at);
                }
            }
        }
        if known.is_empty() {
            return Ok(known);
        }
        let up_to = rejected::read_point(self.node).await?;

        // Most changes are later than all rows of their key, and need no search.
        let mut keys: BTreeSet<EntityKey> = BTreeSet::new();
        let mut since = TimestampUs::MAX;
        for searches in searches.chunks(LOCKED_KEYS) {
            let all_rows = self.node.rows().read();
            let Some(history) = all_rows.history(view.history) else { break };
            let last_sealed = history.sealed.values().map(|run| run.segment.event_times.max).max();
            for &(key, time) in searches {
                let mut last_rows =
                    history.unsealed().filter_map(|(_, run)| run.rows.descending(key.into()).next());
                if last_sealed >= Some(time) || last_rows.any(|row| row.rank.event_time >= time) {
                    keys.insert(key.clone());
                    since = since.min(time);
                }
            }
        }
        if keys.is_empty() {
            return Ok(known);
        }
        if has_own_times && self.stored.source.changes == Some(Changes::Upsert) {
            since = TimestampUs::MIN.max(TimestampUs(since.0.saturating_sub(DELETION_MARGIN_US)));
        }
        let wanted = WantedRows {
            keys: Some(keys.into_iter().collect()),
            event_times: TimeRange { min: since, max: TimestampUs::MAX },
            ..WantedRows::EVERYTHING
        };
        let view = Arc::new(view.clone());
        let stored = self.node.reads().open_rows(view.clone(), up_to, wanted, Arc::default()).await?;
        let reading = tokio::task::spawn_blocking(move || {
            let mut columns = compared_columns(&view);
            // The commit time follows the tombstone mark.
            columns.push(ViewSchema::of(&view).deleted() + 1);
            stored.read(0..limits::BUCKETS, &columns, None, &mut |batch| {
                let commits = batch.column(columns.len() - 1).as_primitive::<TimestampMicrosecondType>();
                for ((name, version), commit) in
                    named_versions(&batch, &view)?.into_iter().zip(commits.values())
                {
                    match known.get_mut(&name) {
                        Some(versions) if is_event => versions.add_stored_event(version, *commit),
                        Some(versions) => versions.add_stored(version, *commit),
                        None => {}
                    }
                }
                Ok(())
            })?;
            Ok::<_, Error>(known)
        });
        reading.await?
    }
}

/// Rejects the message of an erased person, without its key and payload.
fn refilled_row(sent: &Envelope, now: TimestampUs) -> Rejected {
    let envelope =
        Envelope { place: sent.place.clone(), time: sent.time, offset: sent.offset, ..Envelope::default() };
    Rejected {
        envelope,
        error: REFILLED_ROW.to_owned(),
        code: RejectionCode::default(),
        payload: None,
        decoded: None,
        rejected_at: now,
    }
}

/// The positions of the keys, the times, the ids and the tombstone mark among the canonical columns.
pub(super) fn compared_columns(view: &ViewDefinition) -> Vec<usize> {
    let schema = ViewSchema::of(view);
    let ids = view.id_features().unwrap_or_default();
    let features = view.features.iter().zip(schema.features());
    let of_ids = features.filter(|(feature, _)| ids.contains(&&feature.name)).map(|(_, position)| position);
    (0..schema.features().start).chain(of_ids).chain([schema.deleted()]).collect()
}

/// Reads rows that begin with the [`compared_columns`].
pub(super) fn named_versions(
    rows: &RecordBatch,
    view: &ViewDefinition,
) -> Result<Vec<(RowName, RowVersion)>> {
    let schema = ViewSchema::of(view);
    let ids = schema.features().start..compared_columns(view).len() - 1;
    let times_at = |position: usize| rows.column(position).as_primitive::<TimestampMicrosecondType>();
    let event_times = times_at(schema.event_time());
    let created_times = schema.created_time().map(times_at);
    let deleted = rows.column(ids.end).as_boolean();
    let mut all = Vec::with_capacity(rows.num_rows());
    for (row, key) in entity_keys(rows, view)?.into_iter().enumerate() {
        let key = key.ok_or_else(|| Error::Internal("a canonical row has no key".into()))?;
        let id = values_of_row(rows, ids.clone(), row);
        let version = RowVersion {
            event_time: event_times.value(row),
            created_time: created_times.filter(|times| times.is_valid(row)).map(|times| times.value(row)),
            is_deleted: deleted.value(row),
        };
        all.push(((key, id), version));
    }
    Ok(all)
}

/// The values in some columns of a row, in a form that can be compared and hashed.
pub(super) fn values_of_row(rows: &RecordBatch, columns: Range<usize>, row: usize) -> Vec<serde_json::Value> {
    columns.map(|at| values::json(rows.schema_ref().field(at), rows.column(at), row)).collect()
}

/// Changes the rows of one version of a view as those of the newest one were changed: from the first of each pair to the second.
pub(super) fn edited(
    rows: &RecordBatch,
    schema: &ViewSchema,
    edits: &[(RowVersion, RowVersion)],
) -> Result<RecordBatch> {
    let edited_times = |position: usize, time_of: fn(&RowVersion) -> Option<i64>| -> ArrayRef {
        let own = rows.column(position).as_primitive::<TimestampMicrosecondType>().iter();
        let times = own
            .zip(edits)
            .map(|(own, (old, new))| if time_of(old) == time_of(new) { own } else { time_of(new) });
        Arc::new(times.collect::<TimestampMicrosecondArray>().with_timezone("UTC"))
    };
    let mut columns = rows.columns().to_vec();
    columns[schema.event_time()] = edited_times(schema.event_time(), |row| Some(row.event_time));
    if let Some(position) = schema.created_time() {
        columns[position] = edited_times(position, |row| row.created_time);
    }
    let deletions: Vec<bool> = edits.iter().map(|(_, new)| new.is_deleted).collect();
    columns[schema.deleted()] = Arc::new(BooleanArray::from(deletions));
    Ok(RecordBatch::try_new(rows.schema(), columns)?)
}
