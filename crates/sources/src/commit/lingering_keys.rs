//! Remembers which rows of erased keys a source has not seen its table without (`docs/formats/state.md`).

use std::collections::BTreeSet;

use lineate_types::{Hash, TimestampUs};
use serde_json::{Map, Value};

use super::SourceWriter;

/// The field of a position in which the reader keeps the time of its snapshot.
const SNAPSHOT: &str = "snapshot";
/// With this field, a reader says that its rows were the whole table at some time. It is not stored.
const SURVEYED: &str = "surveyed";
const ERASED_SEEN: &str = "erased_seen";
const ERASED_SINCE: &str = "erased_since";
const ERASED_TAGS: &str = "erased_tags";
/// Keeps a position small.
const MOST_TAGS: usize = 100;
/// Further rows that one load removes count as present until the whole table is seen again.
const MOST_REMOVED: usize = 100_000;

/// The erased keys that may have been in a table ever since their erasure.
#[derive(Debug, Clone)]
pub(super) struct LingeringKeys {
    /// When the whole table was last seen. Nothing is known about keys that were erased since.
    seen: TimestampUs,
    /// Too many were found to list those that were erased at this time or later.
    since: TimestampUs,
    /// The first bytes of the names of the other rows that were found.
    tags: BTreeSet<u64>,
    /// Those of the rows that one load has removed.
    removed: BTreeSet<u64>,
    /// Whether one load has accepted an event that may be an erased one under a new time.
    pub(super) may_have_moved: bool,
}

/// Whether a reader should show the whole table, so that rows from before an erasure can be told from new ones.
#[derive(Debug, Clone, Copy)]
pub struct SurveyNeed {
    /// The time of the first erasure since the whole table was last seen.
    pub first_erasure: Option<TimestampUs>,
    /// Whether it had rows of erased keys then.
    pub has_old_rows: bool,
}

impl SourceWriter<'_> {
    /// Says whether its reader should show the whole table.
    pub(crate) fn survey_need(&self) -> SurveyNeed {
        let lingering = self.lingering_keys();
        let erasures = self.node.rows().read().erasures().clone();
        let first_erasure =
            erasures.keys().map(|(_, erased)| erased.until).filter(|time| *time >= lingering.seen).min();
        SurveyNeed { first_erasure, has_old_rows: !lingering.tags.is_empty() }
    }

    /// Those at the committed position.
    pub(super) fn lingering_keys(&self) -> LingeringKeys {
        LingeringKeys::at_position(self.stored_position().as_deref())
    }

    pub(super) fn stored_position(&self) -> Option<String> {
        let meta = self.node.meta().read();
        let stored = meta.source(&self.stored.project, &self.stored.source.view)?;
        stored.position.as_ref().map(|position| position.state.clone())
    }
}

impl LingeringKeys {
    pub(super) fn none() -> Self {
        Self {
            seen: TimestampUs::MIN,
            since: TimestampUs::MAX,
            tags: BTreeSet::new(),
            may_have_moved: false,
            removed: BTreeSet::new(),
        }
    }

    /// Those at a position. If the table was never seen as a whole, they are all erased keys.
    pub(super) fn at_position(state: Option<&str>) -> Self {
        let fields = state.map(fields_of).unwrap_or_default();
        let time = |name: &str| fields.get(name).and_then(Value::as_i64).map(TimestampUs);
        let tags = fields.get(ERASED_TAGS).and_then(Value::as_array);
        Self {
            seen: time(ERASED_SEEN).or(time(SNAPSHOT)).unwrap_or(TimestampUs::MIN),
            since: time(ERASED_SINCE).unwrap_or(TimestampUs::MAX),
            tags: tags.into_iter().flatten().filter_map(Value::as_u64).collect(),
            may_have_moved: false,
            removed: BTreeSet::new(),
        }
    }

    /// Whether the table may have had a row ever since an erasure.
    pub(super) fn contains(&self, tag: Hash, erased_at: TimestampUs) -> bool {
        erased_at >= self.seen || self.was_found(tag, erased_at)
    }

    /// Whether it was seen with that row, or with too many to tell.
    pub(super) fn was_found(&self, tag: Hash, erased_at: TimestampUs) -> bool {
        erased_at >= self.since || self.tags.contains(&shortened(tag))
    }

    pub(super) fn remove(&mut self, tag: Hash) {
        if self.removed.len() < MOST_REMOVED {
            self.removed.insert(shortened(tag));
        }
    }

    pub(super) fn insert(&mut self, tag: Hash, erased_at: TimestampUs) {
        if self.tags.len() < MOST_TAGS || self.tags.contains(&shortened(tag)) {
            self.tags.insert(shortened(tag));
        } else {
            self.since = self.since.min(erased_at);
        }
    }

    /// Returns the position after a load, with the keys that linger then. Its reader ignores the added fields. `snapshot` is the time of
    /// the load's rows if they are the whole table.
    pub(super) fn position_after(
        mut self,
        found: &Self,
        state: &str,
        snapshot: Option<TimestampUs>,
        has_unreadable: bool,
    ) -> String {
        let mut fields = fields_of(state);
        let surveyed = fields.remove(SURVEYED).as_ref().and_then(Value::as_i64).map(TimestampUs);
        // An unreadable row can have any key.
        if !has_unreadable && let Some(seen) = snapshot.or(surveyed) {
            self = Self { seen, ..found.clone() };
        } else {
            self.tags.retain(|tag| !found.removed.contains(tag));
            self.tags.extend(&found.tags);
            self.since = self.since.min(found.since);
            if self.tags.len() > MOST_TAGS {
                self.tags = self.tags.into_iter().take(MOST_TAGS).collect();
                self.since = TimestampUs::MIN;
            }
        }
        // Once rows that were too many to list are removed, only another look at the table can say which are left.
        if self.since != TimestampUs::MAX && !found.removed.is_empty() {
            self.seen = self.seen.min(self.since);
        }
        if fields.get(SNAPSHOT).and_then(Value::as_i64).unwrap_or(TimestampUs::MIN.0) != self.seen.0 {
            fields.insert(ERASED_SEEN.to_owned(), Value::from(self.seen.0));
        }
        if self.since != TimestampUs::MAX {
            fields.insert(ERASED_SINCE.to_owned(), Value::from(self.since.0));
        }
        if !self.tags.is_empty() {
            fields.insert(ERASED_TAGS.to_owned(), self.tags.iter().copied().collect::<Value>());
        }
        Value::Object(fields).to_string()
    }
}

fn fields_of(state: &str) -> Map<String, Value> {
    serde_json::from_str(state).unwrap_or_default()
}

fn shortened(tag: Hash) -> u64 {
    let [first, second, third, fourth, ..] = *tag.as_bytes();
    u64::from(u32::from_be_bytes([first, second, third, fourth]))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: &str = r#"{"snapshot":12}"#;

    fn after_snapshot(found: &LingeringKeys) -> String {
        LingeringKeys::none().position_after(found, PLAIN, Some(TimestampUs(12)), false)
    }

    #[test]
    fn a_surveyed_row_lingers_until_it_is_removed() {
        let tag = Hash::of(b"key");
        let after = |before: LingeringKeys, found: &LingeringKeys, state: &str| {
            LingeringKeys::at_position(Some(before.position_after(found, state, None, false).as_str()))
        };
        let mut found = LingeringKeys::none();
        found.insert(tag, TimestampUs(5));
        let surveyed = after(LingeringKeys::none(), &found, r#"{"surveyed":6}"#);
        let mut load = LingeringKeys::none();
        let unchanged = after(surveyed, &load, "{}");
        assert!(unchanged.contains(tag, TimestampUs(5)));
        load.remove(tag);
        assert!(!after(unchanged, &load, "{}").contains(tag, TimestampUs(5)));
    }

    #[test]
    fn a_plain_position_clears_only_earlier_erasures() {
        let tag = Hash::of(b"key");
        assert_eq!(after_snapshot(&LingeringKeys::none()), PLAIN);
        assert!(LingeringKeys::at_position(None).contains(tag, TimestampUs(11)));
        assert!(!LingeringKeys::at_position(Some(PLAIN)).contains(tag, TimestampUs(11)));
        assert!(LingeringKeys::at_position(Some(PLAIN)).contains(tag, TimestampUs(12)));
    }

    #[test]
    fn a_position_forgets_no_key_beyond_its_limit() {
        for count in [1, 2 * MOST_TAGS] {
            let tags: Vec<Hash> = (0..count).map(|key| Hash::of(&key.to_le_bytes())).collect();
            let mut found = LingeringKeys::none();
            for tag in &tags {
                found.insert(*tag, TimestampUs(5));
            }
            let stored = LingeringKeys::at_position(Some(after_snapshot(&found).as_str()));
            assert!(tags.iter().all(|tag| stored.contains(*tag, TimestampUs(5))));
            assert_eq!(stored.contains(Hash::of(b"other"), TimestampUs(5)), count > MOST_TAGS);
        }
    }
}
