//! What other versions mean for a live row, whose created time is empty (`docs/design/definitions.md#dating-changes`).
//!
//! Such a row outranks all that were committed before it, so it cannot be stored with a time at which it loses. It is left out instead.

use std::collections::BTreeSet;

use lineate_types::TimestampUs;

use super::{
    edits::{Action, Edits},
    rule::{NewRow, Sender, Version},
};

/// Prepares the rows that one write has of an event for the rule. `versions` are in the order in which they count. `has_delay` says that
/// the view has one.
pub(super) fn prepare(rows: &mut Vec<NewRow>, versions: &[Version], has_delay: bool, edits: &mut Edits) {
    // The row is committed after all that have arrived, even if it was sent before them.
    let arrivals = versions.iter().filter(|version| version.is_arrival);
    let last_arrival = arrivals.map(|version| version.counts_from).max().unwrap_or(TimestampUs::MIN);
    for row in rows.iter_mut().filter(|row| row.created.is_none()) {
        row.sent = row.sent.max(last_arrival);
        // A row that leaves out the time which its view names has asked to count from its commit.
        if row.sender == Sender::Repair && (has_delay || row.stated.is_some()) {
            date_repair(row, versions, has_delay, edits);
        }
    }
    leave_out_old_rows(rows, versions, edits);
}

/// Gives a restated row the time of the version that it repairs. Without one, it is a new row, and counts from its arrival.
///
/// If 100 arrived at 09:00 and 70 at 10:00, a restated 50 counts from 09:00. The rule then repeats it at 10:00.
fn date_repair(row: &mut NewRow, versions: &[Version], has_delay: bool, edits: &mut Edits) {
    let is_repaired = |version: &&Version| {
        !version.is_held && version.counts_from <= row.sent && version.stated == row.stated
    };
    let Some(time) = versions.iter().find(is_repaired).map(|version| version.counts_from) else { return };
    *row = NewRow { created: Some(time), has_delay, is_ordered: false, ..*row };
    edits.push(row.position, Action::Date(time));
}

/// Leaves out each row that states an earlier time than another version. Otherwise a row that is sent again would undo its correction.
fn leave_out_old_rows(rows: &mut Vec<NewRow>, versions: &[Version], edits: &mut Edits) {
    let ordered = || rows.iter().filter(|row| row.is_ordered);
    let Some(sent) = ordered().map(|row| row.sent).max() else { return };
    let counting = versions.iter().filter(|version| !version.is_held && version.counts_from <= sent);
    let mut known: BTreeSet<(TimestampUs, Option<u64>)> =
        counting.filter_map(|version| Some((version.stated?, version.values))).collect();

    // The rows of a push or a load have no order but their stated times. Each message is a write of its own.
    let of_write = ordered().filter(|row| row.sender != Sender::Message);
    let latest_of_write = of_write.filter_map(|row| row.stated).max();
    rows.retain(|row| {
        let Some(stated) = row.stated.filter(|_| row.is_ordered) else { return true };
        let latest = known.last().map(|(time, _)| *time).max(latest_of_write);

        // A message that repeats the time of a version with other values has not been delivered before.
        let repeats_time = known.range((stated, None)..).next().is_some_and(|(time, _)| *time == stated);
        let is_change =
            row.sender == Sender::Message && repeats_time && !known.contains(&(stated, row.values));
        if latest > Some(stated) && !is_change {
            edits.leave_out(row.position);
            return false;
        }
        known.insert((stated, row.values));
        true
    });
}

#[cfg(test)]
mod tests {
    use super::{
        super::{event::EventDating, rule::TimeOrigin},
        *,
    };

    const SECOND: i64 = 1_000_000;

    /// An event time and a stated time in seconds, and values unless it is a deletion.
    type Content = (i64, Option<i64>, Option<u64>);

    /// The rows of one event in a live view. Those of a view with a delay state no times.
    #[derive(Default)]
    struct LiveEvent {
        /// In the order of their writes.
        rows: Vec<Version>,
        has_unique_id: bool,
    }

    impl LiveEvent {
        fn write(&mut self, contents: &[Content], second: i64, sender: Sender) -> Edits {
            let sent = TimestampUs(second * SECOND);
            let new_row = |(position, &(event_time, stated, values)): (i64, &Content)| NewRow {
                position,
                event_time: TimestampUs(event_time),
                created: None,
                stated: stated.map(|time| TimestampUs(time * SECOND)),
                is_ordered: !matches!(sender, Sender::Table),
                has_delay: false,
                values,
                sent,
                sender,
                looks_dated: false,
            };
            let rows: Vec<NewRow> = (0..).zip(contents).map(new_row).collect();
            let has_delay = rows.iter().all(|row| row.stated.is_none());
            let (mut versions, mut kept, mut edits) = (self.rows.clone(), rows.clone(), Edits::default());
            versions.sort_by_key(|version| version.counts_from);
            prepare(&mut kept, &versions, has_delay, &mut edits);
            EventDating { versions, last_row: None, has_unique_id: self.has_unique_id, edits: &mut edits }
                .date(&mut kept);

            for row in rows {
                let mut written = vec![(row.event_time, None, row.values)];
                for (_, action) in edits.actions.iter().filter(|(position, _)| *position == row.position) {
                    match *action {
                        Action::Date(time) => written[0].1 = Some(time),
                        Action::LeaveOut => drop(written.remove(0)),
                        Action::Add { event_time, created, is_deleted } => {
                            written.push((event_time, created, row.values.filter(|_| !is_deleted)));
                        }
                    }
                }
                self.rows.extend(written.into_iter().map(|(event_time, created, values)| Version {
                    event_time,
                    counts_from: created.unwrap_or(sent),
                    origin: if has_delay { TimeOrigin::Delay } else { TimeOrigin::Replaced },
                    stated: row.stated,
                    is_arrival: true,
                    values,
                    is_held: false,
                    commit_time: None,
                }));
            }
            edits
        }

        /// The event times and values that a label sees.
        fn seen_at(&self, second: i64) -> Vec<(i64, u64)> {
            let at_time = |event_time: i64| {
                let of_time = self.rows.iter().filter(|row| row.event_time.0 == event_time);
                let visible = of_time.filter(|row| row.counts_from.0 <= second * SECOND);
                Some((event_time, visible.max_by_key(|row| row.counts_from)?.values?))
            };
            (0..2).filter_map(at_time).collect()
        }
    }

    #[test]
    fn a_row_that_is_sent_again_does_not_undo_its_correction() {
        for sender in [Sender::Writer, Sender::File, Sender::Message] {
            let mut event = LiveEvent::default();
            event.write(&[(0, Some(1), Some(100))], 10, sender);
            event.write(&[(0, Some(2), Some(70))], 20, sender);
            assert_eq!(event.write(&[(0, Some(1), Some(100))], 30, sender).left_out, 1);
            let seen = [5, 15, 35].map(|label| event.seen_at(label));
            assert_eq!(seen, [vec![], vec![(0, 100)], vec![(0, 70)]]);
        }
    }

    #[test]
    fn the_latest_stated_time_of_a_write_counts_whatever_its_order() {
        let mut event = LiveEvent::default();
        event.write(&[(0, Some(2), Some(70)), (0, Some(1), Some(100))], 10, Sender::Writer);
        assert_eq!(event.seen_at(15), [(0, 70)]);
    }

    #[test]
    fn a_table_or_a_new_message_can_change_a_row_under_an_old_time() {
        for (sender, values) in [(Sender::Table, Some(100)), (Sender::Message, None)] {
            let mut event = LiveEvent::default();
            event.write(&[(0, Some(1), Some(100))], 10, sender);
            event.write(&[(0, Some(2), Some(70))], 20, sender);
            event.write(&[(0, Some(1), values)], 30, sender);
            assert_eq!(event.seen_at(25), [(0, 70)]);
            assert_eq!(event.seen_at(35), Vec::from_iter(values.map(|values| (0, values))));
        }
    }

    #[test]
    fn a_restated_row_replaces_live_versions_from_their_arrival() {
        for stated in [None, Some(1)] {
            for (has_unique_id, moved_to) in [(false, 0), (true, 1)] {
                let mut event = LiveEvent { has_unique_id, ..LiveEvent::default() };
                event.write(&[(0, stated, Some(100))], 10, Sender::Writer);
                event.write(&[(moved_to, stated, Some(70))], 20, Sender::Writer);
                assert_eq!(event.write(&[(0, stated, Some(50))], 30, Sender::Repair).restated, 1);
                let seen = [5, 15, 25, 35].map(|label| event.seen_at(label));
                assert_eq!(seen, [vec![], vec![(0, 50)], vec![(0, 50)], vec![(0, 50)]]);
            }
        }
    }

    #[test]
    fn a_restated_row_spares_a_version_that_states_a_later_time() {
        let mut event = LiveEvent::default();
        event.write(&[(0, Some(1), Some(100))], 10, Sender::Writer);
        event.write(&[(0, Some(2), Some(70))], 20, Sender::Writer);
        event.write(&[(0, Some(1), Some(50))], 30, Sender::Repair);
        assert_eq!([15, 35].map(|label| event.seen_at(label)), [[(0, 50)], [(0, 70)]]);
    }

    #[test]
    fn a_restated_row_without_a_version_counts_from_its_arrival() {
        let mut event = LiveEvent::default();
        assert!(event.write(&[(0, None, Some(100))], 10, Sender::Repair).is_empty());
    }
}
