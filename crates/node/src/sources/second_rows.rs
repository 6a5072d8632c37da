//! Notices that a table of states behind Debezium has two rows for one entity. With `message.key.columns`, its messages look as if the
//! entity were the primary key, and deleting either row would delete the entity.

use foldhash::HashSet;
use lineate_segment::schema::ViewSchema;
use lineate_state::catalog::sources::{Changes, is_timed_by_source};
use lineate_types::{TimestampUs, ViewDefinition};

use super::{
    SourceWriter,
    stored_values::{
        ValuedVersion, VersionGroup, VersionTimes, add_version, hash_of_values, uncommitted_rank,
        version_groups,
    },
};
use crate::{
    Result,
    write::{ChangeKind, Converted, RowChange, has_keys_in_message_key, is_keyed_by_entity},
};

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
        let entities: Vec<VersionGroup> =
            version_groups(rows, view, VersionTimes::Any)?.into_iter().flatten().collect();
        let sought: HashSet<VersionGroup> = entities
            .iter()
            .zip(&batch.changes)
            .filter(|(_, change)| adds_row(change))
            .map(|(entity, _)| entity.clone())
            .collect();
        let mut known = self.stored_values(view, sought, VersionTimes::Any).await?;
        let mut met: HashSet<&VersionGroup> = HashSet::default();
        for (entity, change) in entities.iter().zip(&batch.changes) {
            if !met.insert(entity) && adds_row(change) {
                known.entry(entity.clone()).or_default();
            }
        }

        let schema = ViewSchema::of(view);
        for (row, (entity, change)) in entities.iter().zip(&batch.changes).enumerate() {
            let Some(versions) = known.get_mut(entity) else { continue };
            let values = hash_of_values(rows, &schema, row);
            if let Some(latest) = versions.last().filter(|latest| !latest.is_deleted) {
                let is_repeat = versions.iter().any(|version| version.values == values);
                let is_second = match change.kind {
                    // An insertion that is delivered again is no later than the row, and has values that the row has had.
                    ChangeKind::Insert => made_at(latest, view).map_or(!is_repeat, |time| {
                        change.made_at > time || (change.made_at == time && !is_repeat)
                    }),
                    // A snapshot replaces the rows that were stored before it.
                    ChangeKind::Read => !is_repeat && latest.rank.commit_time >= change.made_at,
                    _ => false,
                };
                if is_second {
                    return Ok(true);
                }
            }
            let event_time =
                versions.last().map_or(change.made_at, |latest| latest.rank.event_time.max(change.made_at));
            let rank = uncommitted_rank(event_time, change.made_at);
            add_version(versions, ValuedVersion { rank, values, is_deleted: change.kind.deletes() });
        }
        Ok(false)
    }
}

fn adds_row(change: &RowChange) -> bool {
    matches!(change.kind, ChangeKind::Insert | ChangeKind::Read)
}

/// The millisecond in which the database made a version, if its view keeps that.
fn made_at(version: &ValuedVersion, view: &ViewDefinition) -> Option<TimestampUs> {
    if is_timed_by_source(view) {
        return Some(version.rank.event_time);
    }
    if view.known_after().is_some() {
        return None;
    }
    version.rank.created_time.map(|time| TimestampUs(time.0.div_euclid(1_000).saturating_mul(1_000)))
}
