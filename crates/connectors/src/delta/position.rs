//! The stored position in a Delta table (`docs/formats/state.md`).

use lineate_sources::reader::{Position, Request};
use lineate_types::TimestampUs;
use serde::{Deserialize, Serialize};

use super::{
    gaps::{deletes_absent_rows, ignores_deletions, is_mirror},
    log,
};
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
    /// The first and the last version for which vacuumed files could not be searched for duplicates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) unsearched: Option<(u64, u64)>,
    /// The first and the last version whose deletions hide earlier rows that the table still has. The node reads this field, too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) hiding: Option<(u64, u64)>,
    /// The first version that has moved an event whose old row the view keeps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) moved: Option<u64>,
    /// Tells the store that the rows of one commit were the whole table at this time. It removes the field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) surveyed: Option<i64>,
    /// The time of the last comparison of a mirror with its view.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) compared: Option<i64>,
    /// The [`conditions_checksum`] when the whole table was last read. Before 0.19, only mirrors with conditions stored it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) conditions: Option<u32>,
    /// Whether the view may have rows that the table has dropped, because of `changes: append` or an accepted gap.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_dropped_rows: bool,
    /// Whether all versions since the first snapshot only added rows. Then the view has the created times that the table states.
    /// The node reads this field, too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) only_appends: bool,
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

    /// Whether a comparison would also change rows that were read before, because `where`, `deleted` or `changes` are different now.
    pub(super) fn has_other_settings(&self, request: &Request) -> bool {
        let has_other_conditions = self.conditions != Some(conditions_checksum(request));
        self.time.is_some()
            && (has_other_conditions || (self.has_dropped_rows && deletes_absent_rows(request)))
    }

    /// Notes the settings with which the source goes on reading.
    pub(super) fn resume_with(&mut self, request: &Request) {
        self.assume_conditions(conditions_checksum(request), is_mirror(request));
        self.has_dropped_rows |= ignores_deletions(request);
    }

    /// Completes a position without `conditions`. A source that was or is a mirror is taken to have had none. Any other one is taken to have
    /// had the `present` ones, since a change would make it skip versions.
    fn assume_conditions(&mut self, present: u32, is_mirror_now: bool) {
        let had_none = self.compared.is_some() || is_mirror_now;
        self.conditions.get_or_insert(if had_none { checksum_of(Vec::new()) } else { present });
    }

    /// The start of a table that has replaced this one.
    pub(super) fn next_pass(&self) -> Self {
        let Self { time, conditions, has_dropped_rows, .. } = *self;
        Self { pass: self.pass.saturating_add(1), time, conditions, has_dropped_rows, ..Self::default() }
    }

    pub(super) fn to_position(&self) -> Position {
        tables::position(
            self,
            self.version.map_or_else(|| "at the start".to_owned(), |version| format!("version {version}")),
        )
    }
}

/// Changes when `where` or `deleted` do.
pub(super) fn conditions_checksum(request: &Request) -> u32 {
    let mut all = Vec::new();
    for (setting, conditions) in [("where", &request.source.filter), ("deleted", &request.source.deleted)] {
        for condition in conditions.iter().flatten() {
            all.push(serde_json::json!([setting, condition.path, condition.values, condition.is_negated]));
        }
    }
    checksum_of(all)
}

fn checksum_of(conditions: Vec<serde_json::Value>) -> u32 {
    log::checksum(serde_json::Value::Array(conditions).to_string().as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_mirror_is_taken_to_have_had_no_conditions() {
        for (stored, is_mirror_now, expected) in [
            (r#"{"table":"","pass":0}"#, false, 7),
            (r#"{"table":"","pass":0}"#, true, log::checksum(b"[]")),
            (r#"{"table":"","pass":0,"compared":5}"#, false, log::checksum(b"[]")),
            (r#"{"table":"","pass":0,"conditions":6}"#, true, 6),
        ] {
            let mut position: TablePosition = serde_json::from_str(stored).expect("is a position");
            position.assume_conditions(7, is_mirror_now);
            assert_eq!(position.conditions, Some(expected), "{stored}");
        }
    }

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
                TablePosition {
                    unsearched: Some((2, 3)),
                    hiding: Some((1, 2)),
                    surveyed: Some(4),
                    compared: Some(5),
                    conditions: Some(6),
                    has_dropped_rows: true,
                    only_appends: true,
                    ..TablePosition::default()
                },
                r#"{"table":"","pass":0,"version":null,"time":null,"unsearched":[2,3],"hiding":[1,2],"surveyed":4,"compared":5,"conditions":6,"has_dropped_rows":true,"only_appends":true}"#,
            ),
        ] {
            assert_eq!(position.to_position().state, golden);
            assert_eq!(serde_json::from_str::<TablePosition>(golden).expect("is a position"), position);
        }
    }
}
