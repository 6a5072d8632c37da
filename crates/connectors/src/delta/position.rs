//! The stored position in a Delta table (`docs/formats/state.md`).

use lineate_sources::reader::Position;
use lineate_types::TimestampUs;
use serde::{Deserialize, Serialize};

use crate::tables;

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TablePosition {
    /// The id in its metadata.
    pub(super) table: String,
    /// How often a table was read from its start again. It keeps the places of rows unique.
    pub(super) pass: u32,
    /// The last version that is read. `None` before the first snapshot.
    pub(super) version: Option<u64>,
    /// The time of the last rows, in microseconds since 1970.
    pub(super) time: Option<i64>,
    /// That of the log entry of this version, if it had one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) checksum: Option<u32>,
    /// Up to this version, it is accepted that log entries and files are missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) lost: Option<u64>,
    /// Up to this version, updates and deletions are accepted that would stop the source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) changed: Option<u64>,
    /// Up to this version, it is accepted that created times are lowered. Earlier releases ignore it, and always accept that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) lowered: Option<u64>,
    /// Whether a snapshot is read once the source has caught up, to replace lost rows.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) reread: bool,
}

impl TablePosition {
    /// Moves to a version, and returns the time of its rows. That always increases, so a later row wins even if the clock of a store is
    /// coarse or steps back.
    pub(super) fn advance(&mut self, version: u64, time_ms: i64) -> TimestampUs {
        let time =
            time_ms.saturating_mul(1_000).max(self.time.map_or(i64::MIN, |last| last.saturating_add(1)));
        (self.version, self.time) = (Some(version), Some(time));
        TimestampUs(time)
    }

    pub(super) fn to_position(&self) -> Position {
        tables::position(
            self,
            self.version.map_or_else(|| "at the start".to_owned(), |version| format!("version {version}")),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_keep_their_format() {
        let mut plain = TablePosition { table: "5fba".into(), ..TablePosition::default() };
        assert_eq!([plain.advance(6, 2), plain.advance(7, 1)], [TimestampUs(2_000), TimestampUs(2_001)]);
        let after_gap = TablePosition {
            pass: 1,
            checksum: Some(5),
            lost: Some(9),
            changed: Some(8),
            reread: true,
            ..TablePosition::default()
        };
        for (position, golden) in [
            (plain, r#"{"table":"5fba","pass":0,"version":7,"time":2001}"#),
            (
                after_gap,
                r#"{"table":"","pass":1,"version":null,"time":null,"checksum":5,"lost":9,"changed":8,"reread":true}"#,
            ),
            (
                TablePosition { lowered: Some(3), ..TablePosition::default() },
                r#"{"table":"","pass":0,"version":null,"time":null,"lowered":3}"#,
            ),
        ] {
            assert_eq!(position.to_position().state, golden);
            assert_eq!(serde_json::from_str::<TablePosition>(golden).expect("is a position"), position);
        }
    }
}
