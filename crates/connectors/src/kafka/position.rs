//! How far a topic is committed. Its JSON is a stored format (`docs/formats/state.md`).

use lineate_sources::reader::{Failure, Position};
use lineate_types::{Hash, TimestampUs};
use serde::{Deserialize, Serialize};

/// The most offsets in the line for people.
const SHOWN_PARTITIONS: usize = 8;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TopicPosition {
    /// The offset at which each partition goes on. Partitions that were added since go on at 0.
    pub(super) next: Vec<i64>,
    /// The id of the topic. Brokers before 2.8 have none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) id: Option<String>,
    /// The message that was read last.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) last: Option<Mark>,
    /// 2 for the second topic of this name, and so on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) generation: Option<u32>,
    /// The partition and the offset of a truncation from Debezium that was read, and is not accepted yet. Since level 15.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) truncation: Option<(i32, i64)>,
    /// When that truncation was made, if accepting it deletes all rows. This stays until they are deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) truncated_at_ms: Option<i64>,
    /// When the last truncation was made. The store keeps erased people out of the refilled table by this. Since level 15.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) last_truncation_ms: Option<i64>,
    /// These fail the check of the source. The store removes them once they are accepted. Since level 15.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) doubts: Vec<String>,
    /// How far Debezium has come in the logs of its databases. The store adds this to the position of each batch. So a gap or a
    /// truncation ends it, and the changes that follow all count. Since level 18.
    #[serde(default, skip_serializing)]
    pub(super) logs: Vec<serde_json::Value>,
    /// Release 0.15 stored this after a truncation. It has no effect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) removed_at: Option<i64>,
}

/// Enough about a message to notice that another one has its offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Mark {
    pub(super) partition: i32,
    pub(super) offset: i64,
    time_us: Option<i64>,
    /// The first two bytes of the hash of its value. More would let a guess of a personal value be confirmed.
    checksum: u16,
}

impl TopicPosition {
    pub(super) fn parse(state: &str) -> Result<Self, Failure> {
        serde_json::from_str(state).map_err(|cause| {
            Failure::outage(format!(
                "the position of the topic cannot be read: {cause}; if a later release has stored it, upgrade this node"
            ))
        })
    }

    pub(super) fn to_stored(&self) -> Position {
        let offsets: Vec<String> = self.next.iter().take(SHOWN_PARTITIONS).map(i64::to_string).collect();
        let shown = match self.next.len() {
            1 => format!("next offset {}", offsets.concat()),
            all if all > SHOWN_PARTITIONS => {
                format!("next offsets {}, ... ({all} partitions)", offsets.join(", "))
            }
            _ => format!("next offsets {}", offsets.join(", ")),
        };
        let state = serde_json::to_string(self).expect("invariant: numbers and text can be written as JSON");
        Position { state, shown }
    }

    /// The name of the topic in places and in the lineage: `payments`, or `payments#2` once it was recreated. No topic has a `#`.
    pub(super) fn name(&self, topic: &str) -> String {
        self.generation.map_or_else(|| topic.to_owned(), |generation| format!("{topic}#{generation}"))
    }
}

impl Mark {
    pub(super) fn new(
        (partition, offset): (i32, i64),
        time: Option<TimestampUs>,
        value: Option<&[u8]>,
    ) -> Self {
        let [high, low, ..] = *Hash::of(value.unwrap_or_default()).as_bytes();
        Self {
            partition,
            offset,
            time_us: time.map(|time| time.0),
            checksum: u16::from_be_bytes([high, low]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_positions_keep_their_bytes() {
        let first = TopicPosition { next: vec![0], ..TopicPosition::default() };
        let later = TopicPosition {
            next: vec![100, 57],
            id: Some("SBqKhp51QrabpFixo3LEWg".into()),
            last: Some(Mark::new((1, 56), Some(TimestampUs(1_700_000_000_000_000)), Some(b"{}".as_slice()))),
            generation: Some(2),
            ..TopicPosition::default()
        };
        let whole = r#"{"next":[100,57],"id":"SBqKhp51QrabpFixo3LEWg","last":{"partition":1,"offset":56,"time_us":1700000000000000,"checksum":28230},"generation":2}"#;
        let cases = [
            (first, r#"{"next":[0]}"#, "next offset 0", "payments"),
            (later, whole, "next offsets 100, 57", "payments#2"),
        ];
        for (position, state, shown, name) in cases {
            assert_eq!(position.to_stored(), Position { state: state.into(), shown: shown.into() });
            assert_eq!(position.name("payments"), name);
            assert_eq!(TopicPosition::parse(state), Ok(position));
        }
        assert!(TopicPosition::parse(r#"{"next":[0],"removed_at":1}"#).is_ok());
        assert!(matches!(TopicPosition::parse(r#"{"next":[0],"epochs":[1]}"#), Err(Failure::Outage(_))));
    }
}
