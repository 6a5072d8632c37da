//! Keeps a source from bringing back erased keys (`docs/reference/erasure.md#sources`).
//!
//! Every writer leaves out rows whose event time is before the erasure of their key, events whose created time is, and all rows of a key
//! that was erased for good. That misses old values that come with new times: those of a snapshot, of an update, of a restored or repeated
//! row, or of a deletion.
//!
//! A version of an event that is left out for its second key still replaces the stored one. So it becomes a deletion without values.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arrow::{
    array::{Array, ArrayRef, AsArray, BooleanArray, RecordBatch, new_null_array},
    compute::{filter_record_batch, kernels::zip::zip, or},
    datatypes::TimestampMicrosecondType,
};
use foldhash::HashSet;
use lineate_intake::values;
use lineate_node::{
    Error, Result,
    api::{Envelope, Messages, RowHistory},
    sources::{SourceFile, rejected, write::RevivalPeriods},
};
use lineate_replica::read::dating::{EventName, VersionTimes, event_names};
use lineate_replica::{ErasedEntities, read::WantedRows};
use lineate_segment::schema::{EntityKeys, ViewSchema};
use lineate_state::catalog::sources::{Changes, Origin, is_timed_by_source};
use lineate_types::{EntityKey, Hash, KeyType, TimestampUs, ViewDefinition, limits};

use super::{SourceWriter, lingering_keys::LingeringKeys};
use crate::messages::{ChangeKind, Converted, Rejected, RejectionCode, RowChange};

const ERASED_KEY: &str = "its key was erased, and the table was not seen without it since; delete the row from the table; if the \
                          person has come back, insert it again after `lineate source wait`";

/// An erased key in a row, as its own key or as a second one.
#[derive(Clone)]
struct ErasedMention {
    row: usize,
    /// The row's own key.
    key: EntityKey,
    /// Stands for the erased key in the row with this key and id, whatever its times and values.
    name: Hash,
    /// The same with the values of the row.
    content: Hash,
    erased_at: TimestampUs,
    /// Whether the event time is before the erasure, or the erasure is for good, so that every writer leaves the row out.
    is_covered: bool,
    /// Whether the row states a created time before the erasure.
    was_known: bool,
    is_own_key: bool,
    is_deletion: bool,
}

/// What becomes of a row. The greatest one counts if it has several erased keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum RowFate {
    Kept,
    /// A deletion that loses its values.
    Cleared,
    Skipped,
    Rejected,
}

/// Tells rows from before an erasure from those of a person who has come back.
struct ErasureJudge {
    lingering: LingeringKeys,
    /// The names and contents that were accepted since their erasure.
    returned: BTreeSet<Hash>,
    has_events: bool,
    has_ids: bool,
    /// Whether an unchanged row gets a new event time when it is read again.
    renews_times: bool,
    is_first_read: bool,
    /// Whether an event whose time was updated looks like a new one.
    hides_moves: bool,
}

impl SourceWriter<'_> {
    /// Converts rows of a table, without the values that can be from before the erasure of a key. Adds the rows that the table still has
    /// of erased keys to `found`.
    pub(super) async fn convert_table_rows(
        &self,
        messages: Messages,
        found: &mut LingeringKeys,
    ) -> Result<Converted> {
        let erasures = self.node.replica().erased_keys().await?;
        let has_erasures = erasures.erasures().begun() > 0;
        if !has_erasures && !matches!(self.stored.source.origin, Origin::Delta { .. }) {
            return self.convert(vec![messages]).await;
        }
        let envelopes = messages.envelopes.clone();
        let is_survey = envelopes.first().is_some_and(|envelope| envelope.history == RowHistory::Surveyed);
        let mut converted = self.convert(vec![messages]).await?;

        // Each message that is not rejected is one row in each version, in the same order.
        let rejected: BTreeSet<usize> = converted.rejected.iter().map(|(position, _)| *position).collect();
        let (positions, envelopes): (Vec<usize>, Vec<Envelope>) =
            envelopes.into_iter().enumerate().filter(|(position, _)| !rejected.contains(position)).unzip();
        for (receiver, rows) in self.targets.receivers.iter().zip(&mut converted.rows) {
            self.date_changes(&receiver.view, rows, &envelopes).await?;
        }
        let mut stays = self.screen_erased(&mut converted, &positions, &envelopes, found).await?;
        let ignores_deletions = self.stored.source.changes == Some(Changes::Append);
        for (stays, envelope) in stays.iter_mut().zip(&envelopes) {
            *stays &= !(is_survey || (ignores_deletions && envelope.history == RowHistory::Removed));
        }
        converted.rejected.retain(|(_, row)| {
            !(is_survey || (ignores_deletions && row.envelope.history == RowHistory::Removed))
        });
        let stays = BooleanArray::from(stays);
        for rows in &mut converted.rows {
            *rows = filter_record_batch(rows, &stays)?;
        }
        let staying: Vec<&Envelope> = stays.values().set_indices().map(|row| &envelopes[row]).collect();
        self.end_earlier_states(&mut converted.rows, &staying).await?;
        Ok(converted)
    }

    /// Adds the rows of erased keys that `where` leaves out to `found`, since an update can move them in.
    pub(super) async fn survey_unselected(
        &self,
        messages: &Messages,
        found: &mut LingeringKeys,
    ) -> Result<()> {
        if self.stored.source.filter.is_none() || self.count_erasures().await? == 0 {
            return Ok(());
        }
        let erased =
            self.node.replica().erased_keys().await?.of_view(self.node.replica(), &self.targets.newest);
        let targets = self.targets.clone();
        let messages = messages.clone();
        let now = self.node.time().now();
        let converting = tokio::task::spawn_blocking(move || {
            let outside = targets.converter.unselected_rows(messages)?;
            let converted = targets.converter.convert(std::slice::from_ref(&outside), &erased, now)?;
            Ok::<_, Error>((converted, outside.envelopes))
        });
        let (mut converted, all) = converting.await??;
        let positions = converted.positions.clone();
        let envelopes: Vec<Envelope> =
            positions.iter().filter_map(|position| all.get(*position).cloned()).collect();
        // These rows are not stored, so they raise no doubt.
        let may_have_moved = found.may_have_moved;
        self.screen_erased(&mut converted, &positions, &envelopes, found).await?;
        found.may_have_moved = may_have_moved;
        Ok(())
    }

    /// Rejects the rows that can be from before the erasure of a key, and clears the values of its deletions. Takes the position and the
    /// envelope of each row's message, and returns which rows the caller may write.
    async fn screen_erased(
        &self,
        converted: &mut Converted,
        positions: &[usize],
        envelopes: &[Envelope],
        found: &mut LingeringKeys,
    ) -> Result<Vec<bool>> {
        let view = &self.targets.newest;
        let erasures = self.node.replica().erased_keys().await?;

        // Find the erased keys, in the rows that fit and in those that do not.
        let erased = erasures.of_view(self.node.replica(), view);
        let Some(rows) = converted.rows.first() else { return Ok(Vec::new()) };
        // Find the erased keys: first in the rows that fit the view, then in the rejected ones.
        let mut mentions = mentions_in(rows, view, &erased)?;
        let fitting = mentions.len();
        let only_keys =
            ViewDefinition { features: Vec::new(), created_time: None, identity: None, ..view.clone() };
        let own_keys = erasures.of_entity(&view.project, &view.entity);
        for (position, key) in &converted.rejected_keys {
            let of_row = mentions_in(key, &only_keys, &own_keys)?;
            mentions.extend(of_row.into_iter().map(|mention| ErasedMention { row: *position, ..mention }));
        }
        if mentions.is_empty() {
            return Ok(vec![true; envelopes.len()]);
        }
        let returned = self.returned(&mentions).await?;
        let repeats_rows = !matches!(
            self.stored.source.origin,
            Origin::Topic { .. } | Origin::Table { cursor: Some(_), .. }
        );
        let mut judge = ErasureJudge {
            lingering: self.lingering_keys(),
            returned,
            has_events: view.identity.is_some(),
            has_ids: !id_positions(view).is_empty(),
            renews_times: repeats_rows && is_timed_by_source(view),
            is_first_read: self.stored_position().is_none(),
            hides_moves: view.identity.is_some()
                && self.stored.source.changes != Some(Changes::Append)
                && matches!(self.stored.source.origin, Origin::Table { .. } | Origin::Files { .. }),
        };
        // Decide on each row that fits.
        let (fitting, unfitting) = mentions.split_at(fitting);
        let mut fates = vec![RowFate::Kept; envelopes.len()];
        for mention in fitting {
            if let Some((fate, envelope)) = fates.get_mut(mention.row).zip(envelopes.get(mention.row)) {
                *fate = judge.decide(mention, envelope, found).max(*fate);
            }
        }

        // Rows that are rejected anyway lose their payloads, and their errors, which can quote values.
        let now = self.node.time().now();
        let rejection = |envelope: &Envelope| Rejected {
            envelope: Envelope {
                place: envelope.place.clone(),
                time: envelope.time,
                offset: envelope.offset,
                ..Envelope::default()
            },
            error: ERASED_KEY.to_owned(),
            code: RejectionCode::default(),
            payload: None,
            decoded: None,
            rejected_at: now,
        };
        // An old row that was rejected for another reason must lose its payload.
        for mention in unfitting {
            if let Some((_, message)) =
                converted.rejected.iter_mut().find(|(position, _)| *position == mention.row)
            {
                let is_old = judge.decide(mention, &message.envelope, found) != RowFate::Kept;
                // The erasure covers a rejected message by the time of its envelope, and not by its event time.
                if is_old || (mention.is_covered && message.envelope.time > Some(mention.erased_at)) {
                    *message = rejection(&message.envelope);
                }
            }
        }
        for ((fate, position), envelope) in fates.iter().zip(positions).zip(envelopes) {
            if *fate == RowFate::Rejected {
                converted.rejected.push((*position, rejection(envelope)));
            }
        }
        if fates.contains(&RowFate::Cleared) {
            let is_cleared: BooleanArray = fates.iter().map(|fate| Some(*fate == RowFate::Cleared)).collect();
            for (view, rows) in self.views().zip(&mut converted.rows) {
                // The features in the deletion of an event say which event it is.
                if view.identity.is_none() {
                    *rows = as_bare_deletions(rows, view, &is_cleared)?;
                }
            }
        }
        self.end_stored_events(converted, fitting, &erased).await?;
        Ok(fates.iter().map(|fate| *fate <= RowFate::Cleared).collect())
    }

    /// Turns the rows of a table that the erasure of a second key covers into deletions, if the view or the batch has their events.
    async fn end_stored_events(
        &self,
        batch: &mut Converted,
        mentions: &[ErasedMention],
        erased: &ErasedEntities,
    ) -> Result<()> {
        // A mirror deletes them when it compares.
        if self.stored.source.changes == Some(Changes::Mirror) {
            return Ok(());
        }
        let mut events = self.events_to_end(batch, mentions, &BTreeSet::new(), erased)?;
        let Some(rows) = batch.rows.first().filter(|_| !events.is_empty()) else { return Ok(()) };
        let mut stored = self.stored_events(events.values().cloned().collect()).await?;
        // A comparison, which `where` can start too, needs the erased version to leave out the others.
        if self.stored.source.compare.is_none() && self.stored.source.filter.is_none() {
            let view = &self.targets.newest;
            let deleted = rows.column(ViewSchema::of(view).deleted()).as_boolean();
            let mentioning: BTreeSet<usize> = mentions.iter().map(|mention| mention.row).collect();
            for (row, event) in events_in(rows, view)?.into_iter().enumerate() {
                if !deleted.value(row) && !mentioning.contains(&row) {
                    stored.extend(event);
                }
            }
        }
        events.retain(|_, event| stored.contains(&*event));
        self.end_events(batch, &events)
    }

    /// Leaves out the messages that would bring back an erased key, or turns them into deletions. Returns the events of those deletions,
    /// for [`Self::skip_needless_deletions`].
    pub(super) async fn screen_messages(&self, batch: &mut Converted) -> Result<HashSet<EventName>> {
        let view = &self.targets.newest;
        let is_topic = matches!(self.stored.source.origin, Origin::Topic { .. });
        let shows_moves = is_topic && view.identity.is_some() && view.created_time.is_some();
        let has_changes = batch.changes.iter().any(|change| change.kind != ChangeKind::Plain);
        let erasures = self.node.replica().erased_keys().await?;
        let is_needed =
            erasures.erasures().begun() > 0 && (shows_moves || has_changes || self.can_end_events());
        let Some(rows) = batch.rows.first().filter(|_| is_needed) else { return Ok(HashSet::default()) };
        let erased = erasures.of_view(self.node.replica(), view);
        let mentions = mentions_in(rows, view, &erased)?;
        if mentions.is_empty() {
            return Ok(HashSet::default());
        }

        // These events were known before the erasure, and have got a later event time.
        let mut old: BTreeSet<usize> = mentions
            .iter()
            .filter(|mention| shows_moves && mention.was_known && !mention.is_covered)
            .map(|mention| mention.row)
            .collect();
        if has_changes {
            self.add_old_changes(&mut old, &mentions, &batch.changes).await?;
        }
        for row in &old {
            // A rejection would keep the payload.
            if let Some(change) = batch.changes.get_mut(*row) {
                change.must_be_known = false;
            }
        }
        let events = self.events_to_end(batch, &mentions, &old, &erased)?;
        self.end_events(batch, &events)?;
        let staying: Vec<usize> =
            (0..batch.positions.len()).filter(|row| !old.contains(row) || events.contains_key(row)).collect();
        batch.take_rows(&staying)?;
        Ok(events.into_values().collect())
    }

    /// Adds the changes that would bring back a row which was erased because of a second key.
    async fn add_old_changes(
        &self,
        old: &mut BTreeSet<usize>,
        mentions: &[ErasedMention],
        changes: &[RowChange],
    ) -> Result<()> {
        let view = &self.targets.newest;
        let mut mentions = mentions.to_vec();
        mentions.retain(|mention| !mention.is_own_key && !mention.is_covered && !old.contains(&mention.row));
        let mut returned = self.returned(&mentions).await?;
        let is_event = view.identity.is_some();
        let has_own_time = is_event && !is_timed_by_source(view);
        for mention in &mentions {
            let is_old = changes.get(mention.row).is_some_and(|change| match change.kind {
                ChangeKind::Update => true,
                ChangeKind::Read => !has_own_time,
                kind => is_event && kind.deletes(),
            });
            if is_old && !returned.contains(&mention.name) {
                old.insert(mention.row);
            } else if !mention.is_deletion {
                returned.insert(mention.name);
            }
        }
        Ok(())
    }

    /// Whether an event can change a second key, and its ids are enough to delete it in each version.
    fn can_end_events(&self) -> bool {
        let newest = &self.targets.newest;
        self.views().all(|view| view.identity.is_none() || view.identity == newest.identity)
            && self.node.replica().erases_replaced_versions(newest)
    }

    /// By row, the events that are left out only for a second key: its erasure covers them, or they are among the `old` rows.
    fn events_to_end(
        &self,
        batch: &Converted,
        mentions: &[ErasedMention],
        old: &BTreeSet<usize>,
        erased: &ErasedEntities,
    ) -> Result<BTreeMap<usize, EventName>> {
        let mut ending: BTreeSet<usize> = mentions
            .iter()
            .filter(|mention| !mention.is_own_key && (mention.is_covered || old.contains(&mention.row)))
            .map(|mention| mention.row)
            .collect();
        for mention in mentions {
            if mention.is_own_key && (mention.is_covered || mention.was_known) {
                ending.remove(&mention.row);
            }
        }
        let Some(rows) = batch.rows.first().filter(|_| !ending.is_empty() && self.can_end_events()) else {
            return Ok(BTreeMap::new());
        };
        // A deletion would store an erased key that is among its keys and ids. No other version of that event can lack the key.
        let view = &self.targets.newest;
        let bare = as_bare_deletions(rows, view, &BooleanArray::from(vec![true; rows.num_rows()]))?;
        for mention in mentions_in(&bare, view, erased)? {
            if !mention.is_own_key {
                ending.remove(&mention.row);
            }
        }
        let mut events = events_in(rows, view)?;
        Ok(ending.into_iter().filter_map(|row| Some((row, events.get_mut(row)?.take()?))).collect())
    }

    /// Turns some rows into deletions. They keep their times, so they outrank the same versions.
    fn end_events(&self, batch: &mut Converted, events: &BTreeMap<usize, EventName>) -> Result<()> {
        if events.is_empty() {
            return Ok(());
        }
        for (view, rows) in self.views().zip(&mut batch.rows) {
            let is_ended: BooleanArray =
                (0..rows.num_rows()).map(|row| Some(events.contains_key(&row))).collect();
            *rows = as_bare_deletions(rows, view, &is_ended)?;
        }
        Ok(())
    }

    /// Leaves out the deletions of those `ended` events that have no earlier version. They would show the ids of erased events.
    pub(super) async fn skip_needless_deletions(
        &self,
        batch: &mut Converted,
        mut ended: HashSet<EventName>,
    ) -> Result<()> {
        let Some(rows) = batch.rows.first().filter(|_| !ended.is_empty()) else { return Ok(()) };
        let view = &self.targets.newest;
        let stored = self.stored_events(ended.clone()).await?;
        ended.retain(|event| !stored.contains(event));
        let deleted = rows.column(ViewSchema::of(view).deleted()).as_boolean();
        let mut staying = Vec::with_capacity(rows.num_rows());
        for (row, event) in events_in(rows, view)?.into_iter().enumerate() {
            if let Some(event) = event.filter(|event| ended.contains(event)) {
                if deleted.value(row) {
                    continue;
                }
                ended.remove(&event);
            }
            staying.push(row);
        }
        batch.take_rows(&staying)
    }

    /// Those of some events of which the view has a version that is no deletion.
    async fn stored_events(&self, events: HashSet<EventName>) -> Result<HashSet<EventName>> {
        let view = ViewDefinition { ttl: None, ..self.targets.newest.clone() };
        if self.node.rows().read().history(view.history).is_none() {
            return Ok(HashSet::default());
        }
        let mut stored = self.stored_versions(&view, events).await?;
        stored.retain(|_, versions| versions.iter().any(|version| version.values.is_some()));
        Ok(stored.into_keys().collect())
    }

    /// Whether a rewritten file has a new event of an erased key, which can be an old one at a later time.
    ///
    /// # Errors
    /// The file does not fit ([`Self::is_about_content`]), or a segment is damaged.
    pub(crate) async fn may_move_erased_event(&self, file: &SourceFile) -> Result<bool> {
        let view = &self.targets.newest;
        let may_move = view.identity.is_some() && self.stored.source.changes.is_none();
        // A new file brings the events of people who come back.
        if !may_move || !file.is_again || self.count_erasures().await? == 0 {
            return Ok(false);
        }
        let erased = self.node.replica().erased_keys().await?.of_view(self.node.replica(), view);
        let (sender, mut batches) = tokio::sync::mpsc::channel::<RecordBatch>(1);
        let searching = async move {
            while let Some(rows) = batches.recv().await {
                let mut mentions = mentions_in(&rows, view, &erased)?;
                mentions.retain(|mention| !mention.is_covered && !mention.was_known && !mention.is_deletion);
                let returned = self.returned(&mentions).await?;
                if mentions.iter().any(|mention| !returned.contains(&mention.name)) {
                    return Ok::<_, Error>(true);
                }
            }
            Ok(false)
        };
        let (read, is_found) = tokio::join!(file.send_rows(self.node.replica(), view, sender), searching);
        if is_found? { Ok(true) } else { read.map(|()| false) }
    }

    /// Adds a warning to the description of a gap if reading old data again can bring back a replaced version.
    pub(crate) fn with_revival_warning(&self, gap: String) -> String {
        RevivalPeriods::of(self.node.replica(), &self.targets.newest).with_warning(gap)
    }

    /// Whether a rewritten file has an event that the view lacks, and may have lost with an erased version.
    ///
    /// # Errors
    /// The file does not fit ([`Self::is_about_content`]), or a segment is damaged.
    pub(crate) async fn may_revive_version(&self, file: &SourceFile) -> Result<bool> {
        let view = &self.targets.newest;
        let periods = RevivalPeriods::of(self.node.replica(), view);
        if periods.is_empty() {
            return Ok(false);
        }
        let erased = self.node.replica().erased_keys().await?.of_view(self.node.replica(), view);
        let schema = ViewSchema::of(view);
        let without_ttl = ViewDefinition { ttl: None, ..view.clone() };
        let (sender, mut batches) = tokio::sync::mpsc::channel::<RecordBatch>(1);
        let searching = async move {
            while let Some(rows) = batches.recv().await {
                let times = rows.column(schema.event_time()).as_primitive::<TimestampMicrosecondType>();
                let deleted = rows.column(schema.deleted()).as_boolean();
                let is_old: BooleanArray = (0..rows.num_rows())
                    .map(|row| Some(!deleted.value(row) && periods.contains(TimestampUs(times.value(row)))))
                    .collect();
                let (old, _) = erased.leave_out(filter_record_batch(&rows, &is_old)?, &schema)?;
                let events: HashSet<_> = events_in(&old, view)?.into_iter().flatten().collect();
                let count = events.len();
                if self.stored_versions(&without_ttl, events).await?.len() < count {
                    return Ok::<_, Error>(true);
                }
            }
            Ok(false)
        };
        let (read, is_found) = tokio::join!(file.send_rows(self.node.replica(), view, sender), searching);
        if is_found? { Ok(true) } else { read.map(|()| false) }
    }

    /// Those names and contents of some mentions that a version has in a row from after the erasure.
    async fn returned(&self, mentions: &[ErasedMention]) -> Result<BTreeSet<Hash>> {
        let mut keys: Vec<EntityKey> = Vec::new();
        let mut sought: BTreeSet<Hash> = BTreeSet::new();
        for mention in mentions {
            if !mention.is_covered {
                keys.push(mention.key.clone());
                sought.extend([mention.name, mention.content]);
            }
        }
        let mut returned = BTreeSet::new();
        if keys.is_empty() {
            return Ok(returned);
        }
        let up_to = rejected::read_point(self.node).await?;
        let erasures = self.node.replica().erased_keys().await?;
        for receiver in &self.targets.receivers {
            let has_history = self.node.rows().read().history(receiver.view.history).is_some();
            if !has_history || receiver.view.keys != self.targets.newest.keys {
                continue;
            }
            let erased = erasures.of_view(self.node.replica(), &receiver.view);
            let view = Arc::new(ViewDefinition { ttl: None, ..receiver.view.clone() });
            let wanted = WantedRows { keys: Some(keys.clone()), ..WantedRows::EVERYTHING };
            let stored = self.node.reads().open_rows(view.clone(), up_to, wanted, Arc::default()).await?;
            let sought = sought.clone();
            let reading = tokio::task::spawn_blocking(move || {
                let schema = ViewSchema::of(&view);
                let columns: Vec<usize> = (0..=schema.deleted()).collect();
                let mut found: BTreeSet<Hash> = BTreeSet::new();
                stored.read(0..limits::BUCKETS, &columns, None, &mut |batch| {
                    let rows = RecordBatch::try_new(schema.arrow().clone(), batch.columns().to_vec())?;
                    for mention in mentions_in(&rows, &view, &erased)? {
                        // An unfinished erasure has not removed the earlier rows yet.
                        if !mention.is_covered && !mention.is_deletion {
                            found.extend(
                                [mention.name, mention.content]
                                    .into_iter()
                                    .filter(|hash| sought.contains(hash)),
                            );
                        }
                    }
                    Ok(())
                })?;
                Ok::<_, Error>(found)
            });
            let mut found = reading.await??;
            returned.append(&mut found);
        }
        Ok(returned)
    }
}

impl ErasureJudge {
    /// Takes the mentions in the order of their rows, and notes in `found` which old rows the table has or has lost.
    fn decide(&mut self, mention: &ErasedMention, envelope: &Envelope, found: &mut LingeringKeys) -> RowFate {
        let is_old = mention.is_covered || self.is_old(mention, envelope);
        let is_gone =
            mention.is_deletion && matches!(envelope.history, RowHistory::Removed | RowHistory::Updated);
        if is_gone {
            found.remove(mention.name);
        } else if is_old && (self.has_ids || !self.has_events || self.renews_times || self.hides_moves) {
            found.insert(mention.name, mention.erased_at);
        }
        if mention.is_covered {
            return RowFate::Kept;
        }
        if !mention.is_deletion {
            if is_old {
                return RowFate::Rejected;
            }
            let event = if self.has_ids || !self.has_events { mention.name } else { mention.content };
            found.may_have_moved |= (self.hides_moves || (self.is_first_read && !self.has_events))
                && !self.returned.contains(&event)
                && self.lingering.contains(mention.name, mention.erased_at);
            self.returned.extend([mention.name, mention.content]);
            return RowFate::Kept;
        }
        // The features in the deletion of an event say which event it is.
        if self.has_events {
            return if is_old { RowFate::Skipped } else { RowFate::Kept };
        }
        let has_nothing_to_delete =
            mention.is_own_key && (is_gone || self.renews_times) && !self.returned.contains(&mention.name);
        if has_nothing_to_delete { RowFate::Skipped } else { RowFate::Cleared }
    }

    /// Whether a row with an event time after the erasure can have existed before it.
    fn is_old(&self, mention: &ErasedMention, envelope: &Envelope) -> bool {
        let may_linger = self.lingering.contains(mention.name, mention.erased_at);
        match envelope.history {
            // Also for a person who has come back, the table can return to the values from before.
            RowHistory::Repeated => !self.returned.contains(&mention.content),
            // Without an id, the name stands for all events of the key, also for those since its return.
            _ if self.has_events && !self.has_ids && mention.was_known => true,
            _ if self.returned.contains(&mention.name) => false,
            _ if self.has_events && mention.was_known => true,
            RowHistory::Updated | RowHistory::Removed => true,
            // Without a time of its own, a second row beside the old one can be its copy.
            _ if envelope.is_inserted => self.renews_times && !self.has_events && may_linger,
            _ if self.renews_times => may_linger,
            _ if self.has_events => self.has_ids && self.lingering.was_found(mention.name, mention.erased_at),
            _ => may_linger && !self.is_first_read,
        }
    }
}

/// The erased keys in canonical rows, in the order of the rows.
fn mentions_in(
    rows: &RecordBatch,
    view: &ViewDefinition,
    erased: &ErasedEntities,
) -> Result<Vec<ErasedMention>> {
    let schema = ViewSchema::of(view);
    let found = erased.mentions(rows, &schema)?;
    if found.is_empty() {
        return Ok(Vec::new());
    }
    let keys = entity_keys(rows, view)?;
    let times = rows.column(schema.event_time()).as_primitive::<TimestampMicrosecondType>();
    let created = schema.created_time().map(|at| rows.column(at).as_primitive::<TimestampMicrosecondType>());
    let deleted = rows.column(schema.deleted()).as_boolean();
    let identifying: Vec<usize> = schema.key_columns().chain(id_positions(view)).collect();
    let features: Vec<usize> = schema.features().collect();
    let mut mentions = Vec::with_capacity(found.len());
    for (row, tag, erasure) in found {
        let Some(key) = keys.get(row).cloned().flatten() else { continue };
        let is_own_key = erased.tag_of(key.as_bytes()) == Some(tag);
        let is_named_by_tag = is_own_key && identifying.len() == view.keys.len();
        let name = if is_named_by_tag { tag } else { hash_with(tag, rows, &identifying, row) };
        mentions.push(ErasedMention {
            row,
            key,
            name,
            content: hash_with(name, rows, &features, row),
            erased_at: erasure.until,
            is_covered: erasure.covers_late(TimestampUs(times.value(row))),
            was_known: created
                .is_some_and(|times| times.is_valid(row) && erasure.follows(TimestampUs(times.value(row)))),
            is_own_key,
            is_deletion: deleted.value(row),
        });
    }
    mentions.sort_by_key(|mention| mention.row);
    Ok(mentions)
}

/// The hash of another one, and of some values of a row as a JSON array.
fn hash_with(first: Hash, rows: &RecordBatch, columns: &[usize], row: usize) -> Hash {
    let fields = rows.schema_ref().fields();
    let json: serde_json::Value =
        columns.iter().map(|column| values::json(&fields[*column], rows.column(*column), row)).collect();
    Hash::of(&[first.as_bytes().as_slice(), json.to_string().as_bytes()].concat())
}

/// The keys of rows, whose first columns they are.
pub(super) fn entity_keys(rows: &RecordBatch, view: &ViewDefinition) -> Result<Vec<Option<EntityKey>>> {
    let columns: Vec<(&ArrayRef, KeyType)> =
        rows.columns().iter().zip(view.keys.iter().map(|key| key.key_type)).collect();
    Ok(EntityKeys::of_rows(&columns, rows.num_rows())?.all()?)
}

/// The positions of the features that identify an event, in canonical rows.
pub(super) fn id_positions(view: &ViewDefinition) -> Vec<usize> {
    let ids = view.id_features().unwrap_or_default();
    let features = ViewSchema::of(view).features().zip(&view.features);
    features.filter(|(_, feature)| ids.contains(&&feature.name)).map(|(position, _)| position).collect()
}

/// Turns the marked rows into deletions that have only their keys, times and ids.
fn as_bare_deletions(rows: &RecordBatch, view: &ViewDefinition, marks: &BooleanArray) -> Result<RecordBatch> {
    let schema = ViewSchema::of(view);
    let ids = id_positions(view);
    let mut columns = rows.columns().to_vec();
    for position in schema.features().filter(|position| !ids.contains(position)) {
        let column = rows.column(position);
        columns[position] = zip(marks, &new_null_array(column.data_type(), rows.num_rows()), column)?;
    }
    columns[schema.deleted()] = Arc::new(or(rows.column(schema.deleted()).as_boolean(), marks)?);
    Ok(RecordBatch::try_new(rows.schema(), columns)?)
}

/// The event of each canonical row, unless its id is null.
fn events_in(rows: &RecordBatch, view: &ViewDefinition) -> Result<Vec<Option<EventName>>> {
    event_names(view, &ViewSchema::of(view), rows, VersionTimes::Same)
}
