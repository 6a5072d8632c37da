//! Notices that a table of states behind Debezium has two rows for one entity. With `message.key.columns`, its messages look as if the
//! entity were the primary key, and deleting either row would delete the entity.

use std::cmp::Ordering;

use foldhash::HashSet;
use lineate_node::Result;
use lineate_replica::read::dating::{EventName, StoredVersion, VersionTimes, event_names, value_hashes};
use lineate_segment::{Rank, schema::ViewSchema};
use lineate_state::catalog::sources::{Changes, is_timed_by_source};
use lineate_types::{TimestampUs, ViewDefinition};

use super::SourceWriter;
use crate::messages::{ChangeKind, Converted, RowChange, has_keys_in_message_key, is_keyed_by_entity};

/// So many insertions of a batch are compared with stored rows. A search for all keys of a backlog would read the whole view for each batch.
const SOUGHT_INSERTIONS: usize = 64;

impl SourceWriter<'_> {
    /// Whether a batch that is not reconciled yet adds a row for an entity that has one.
    pub(super) async fn has_second_row(&self, batch: &Converted) -> Result<bool> {
        let view = &self.targets.newest;
        if self.stored.source.changes != Some(Changes::Debezium) || view.identity.is_some() {
            return Ok(false);
        }
        let Some((rows, first)) = batch.rows.first().zip(batch.changes.iter().position(adds_row)) else {
            return Ok(false);
        };
        // With any other key, the first deletion raises a doubt of its own.
        let is_trusted = batch.sent.envelope(batch.positions[first]).is_some_and(|sent| {
            is_keyed_by_entity(view, sent) && has_keys_in_message_key(view, sent) == Some(true)
        });
        if !is_trusted {
            return Ok(false);
        }

        // Only an entity with a stored row, or with an earlier one in this batch, can get a second one.
        let schema = ViewSchema::of(view);
        let entities: Vec<EventName> =
            event_names(view, &schema, rows, VersionTimes::Any)?.into_iter().flatten().collect();
        let sought: HashSet<EventName> = entities
            .iter()
            .zip(&batch.changes)
            .filter(|(_, change)| change.kind == ChangeKind::Insert)
            .take(SOUGHT_INSERTIONS)
            .map(|(entity, _)| entity.clone())
            .collect();
        let mut known = self.stored_versions(view, sought).await?;
        let mut met: HashSet<&EventName> = HashSet::default();
        for (entity, change) in entities.iter().zip(&batch.changes) {
            if !met.insert(entity) && adds_row(change) {
                known.entry(entity.clone()).or_default();
            }
        }

        let all_values = value_hashes(&schema, rows)?;
        for (row, (entity, change)) in entities.iter().zip(&batch.changes).enumerate() {
            let Some(versions) = known.get_mut(entity) else { continue };
            let values = all_values[row].filter(|_| !change.kind.deletes());
            if let Some(latest) = versions.last().filter(|latest| latest.values.is_some()) {
                let is_repeat = versions.iter().any(|version| version.values == values);
                let committed = latest.rank.commit_time;
                let made_since = made_at(latest, view).map(|time| change.made_at.cmp(&time));
                let is_second = match change.kind {
                    // A snapshot or an earlier delivery can have brought this very row, but not before it was inserted.
                    ChangeKind::Insert if is_repeat => {
                        committed < change.made_at && made_since.is_some_and(Ordering::is_gt)
                    }
                    ChangeKind::Insert => {
                        // A load from before the source started can have a later version of it.
                        let may_be_loaded = (change.made_at..self.opened_at).contains(&committed);
                        !may_be_loaded && made_since.is_none_or(Ordering::is_ge)
                    }
                    // Only rows with the same time are surely from one snapshot.
                    ChangeKind::Read => {
                        !is_repeat
                            && committed == TimestampUs::MAX
                            && latest.rank.created_time == Some(change.made_at)
                    }
                    _ => false,
                };
                if is_second {
                    return Ok(true);
                }
            }

            // The last change counts, whatever its times are.
            let last = versions.last().map(|latest| latest.rank);
            let event_time = last.map_or(change.made_at, |rank| rank.event_time.max(change.made_at));
            let created = last
                .and_then(|rank| rank.created_time)
                .map_or(change.made_at, |time| time.max(change.made_at));
            let rank =
                Rank { event_time, created_time: Some(created), commit_time: TimestampUs::MAX, ordinal: 0 };
            versions.push(StoredVersion { rank, stated: None, values, is_withdrawn: false, is_held: false });
        }
        Ok(false)
    }
}

fn adds_row(change: &RowChange) -> bool {
    matches!(change.kind, ChangeKind::Insert | ChangeKind::Read)
}

/// The millisecond in which the database made a version, if its view keeps that.
fn made_at(version: &StoredVersion, view: &ViewDefinition) -> Option<TimestampUs> {
    if is_timed_by_source(view) {
        return Some(version.rank.event_time);
    }
    if view.known_after().is_some() {
        return None;
    }
    // The created time of a live row is empty.
    let made_at = version.rank.created_time.or(version.stated);
    made_at.map(|time| TimestampUs(time.0.div_euclid(1_000).saturating_mul(1_000)))
}
