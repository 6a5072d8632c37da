//! Remembers which erased keys a source of snapshots has not seen its table without (`docs/formats/state.md`).

use std::collections::BTreeSet;

use lineate_types::{Hash, TimestampUs};
use serde_json::{Map, Value};

/// The field of a position in which the reader keeps the time of its snapshot.
const SNAPSHOT: &str = "snapshot";
const ERASED_SINCE: &str = "erased_since";
const ERASED_TAGS: &str = "erased_tags";
/// Keeps a position small.
const MOST_TAGS: usize = 100;

/// The erased keys that may have been in a table ever since their erasure.
#[derive(Debug, Clone)]
pub(super) struct LingeringKeys {
    /// All that were erased at this time or later.
    since: TimestampUs,
    /// The first bytes of the tags of the others.
    tags: BTreeSet<u64>,
}

impl LingeringKeys {
    pub(super) fn none() -> Self {
        Self { since: TimestampUs::MAX, tags: BTreeSet::new() }
    }

    /// Those at a position. Without a snapshot, they are all erased keys.
    pub(super) fn at_position(state: Option<&str>) -> Self {
        let fields = state.map(fields_of).unwrap_or_default();
        let times = [SNAPSHOT, ERASED_SINCE].into_iter().filter_map(|name| fields.get(name)?.as_i64());
        let tags = fields.get(ERASED_TAGS).and_then(Value::as_array);
        Self {
            since: times.min().map_or(TimestampUs::MIN, TimestampUs),
            tags: tags.into_iter().flatten().filter_map(Value::as_u64).collect(),
        }
    }

    pub(super) fn contains(&self, tag: Hash, erased_at: TimestampUs) -> bool {
        erased_at >= self.since || self.tags.contains(&shortened(tag))
    }

    pub(super) fn insert(&mut self, tag: Hash, erased_at: TimestampUs) {
        if self.tags.len() < MOST_TAGS {
            self.tags.insert(shortened(tag));
        } else {
            self.since = self.since.min(erased_at);
        }
    }

    /// Returns the position of a snapshot with these keys. Its reader ignores the added fields.
    pub(super) fn added_to(&self, state: &str) -> String {
        let mut fields = fields_of(state);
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

    #[test]
    fn a_plain_position_clears_only_earlier_erasures() {
        let tag = Hash::of(b"key");
        assert_eq!(LingeringKeys::none().added_to(PLAIN), PLAIN);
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
            let stored = LingeringKeys::at_position(Some(found.added_to(PLAIN).as_str()));
            assert!(tags.iter().all(|tag| stored.contains(*tag, TimestampUs(5))));
            assert_eq!(stored.contains(Hash::of(b"other"), TimestampUs(5)), count > MOST_TAGS);
        }
    }
}
