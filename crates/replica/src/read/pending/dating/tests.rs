//! All short histories of one event, through the rule and back through a reader that knows only created times.

use lineate_types::TimestampUs;

use super::{
    edits::{Action, Edits},
    event::EventDating,
    rule::{NewRow, Sender, TimeOrigin, Version},
};

const SECOND: i64 = 1_000_000;

/// An event time with values, or with none for a deletion.
type Content = (i64, Option<u64>);

#[derive(Clone, Default)]
struct Store {
    /// In the order of their writes.
    rows: Vec<Version>,
    has_unique_id: bool,
}

impl Store {
    /// Each row has its stated created time.
    fn write(&mut self, rows: &[(Content, i64)], sent: i64, sender: Sender) -> Edits {
        let new_row = |(position, &((event_time, values), stated)): (i64, &(Content, i64))| NewRow {
            position,
            event_time: TimestampUs(event_time),
            created: Some(TimestampUs(stated)),
            stated: None,
            is_ordered: false,
            has_delay: false,
            values,
            sent: TimestampUs(sent),
            sender,
            looks_dated: TimeOrigin::by_mark(TimestampUs(stated)) == TimeOrigin::Replaced,
        };
        let new_rows: Vec<NewRow> = (0..).zip(rows).map(new_row).collect();
        let mut versions = self.rows.clone();
        versions.sort_by_key(|version| version.counts_from);
        let mut edits = Edits::default();
        EventDating { versions, last_row: None, has_unique_id: self.has_unique_id, edits: &mut edits }
            .date(&mut new_rows.clone());
        for row in new_rows {
            let mut written = vec![(row.event_time, row.created.unwrap(), row.values)];
            for (_, action) in edits.actions.iter().filter(|(position, _)| *position == row.position) {
                match *action {
                    Action::Date(time) => written[0].1 = time,
                    Action::LeaveOut => drop(written.remove(0)),
                    Action::Add { event_time, created, is_deleted } => {
                        written.push((event_time, created.unwrap(), row.values.filter(|_| !is_deleted)));
                    }
                }
            }
            for (event_time, counts_from, values) in written {
                let origin =
                    if self.rows.is_empty() { TimeOrigin::Stated } else { TimeOrigin::by_mark(counts_from) };
                self.rows.push(Version { event_time, origin, values, ..Version::at(counts_from) });
            }
        }
        edits
    }

    fn seen_at(&self, label: i64) -> Vec<Content> {
        let at_time = |event_time: i64| {
            let visible =
                self.rows.iter().filter(|row| row.event_time.0 == event_time && row.counts_from.0 <= label);
            Some((event_time, Some(visible.max_by_key(|row| row.counts_from)?.values?)))
        };
        (0..3).filter_map(at_time).collect()
    }

    fn seen_until(&self, end: i64) -> Vec<Vec<Content>> {
        (0..end / SECOND).map(|second| self.seen_at(second * SECOND + SECOND / 2)).collect()
    }
}

fn sequences<T: Copy>(choices: &[T], length: u32) -> impl Iterator<Item = Vec<T>> {
    let pick = move |number: usize, place: u32| choices[number / choices.len().pow(place) % choices.len()];
    (0..choices.len().pow(length)).map(move |number| (0..length).map(|place| pick(number, place)).collect())
}

#[test]
fn the_last_change_is_served_and_earlier_labels_stay() {
    let choices =
        [Some((0, 1)), Some((0, 2)), Some((1, 1)), None].map(|row| [(row, false), (row, true)]).concat();
    for (has_unique_id, sender) in
        [false, true].map(|unique| [(unique, Sender::Writer), (unique, Sender::Message)]).concat()
    {
        for steps in sequences(&choices, 4) {
            let mut store = Store { has_unique_id, ..Store::default() };
            let (mut stated, mut event_time) = (SECOND, 0);
            let mut sent_rows: Vec<(Content, i64)> = Vec::new();
            for (sent, (row, is_raised)) in (1..).map(|step| 10 * step * SECOND).zip(&steps) {
                event_time = row.filter(|_| has_unique_id).map_or(event_time, |(time, _)| time);
                let content = (event_time, row.map(|(_, values)| values));
                stated = if *is_raised { sent - 2 * SECOND } else { stated };
                let before = store.clone();
                store.write(&[(content, stated)], sent, sender);
                let expected = Vec::from_iter(row.map(|_| content));
                assert_eq!(store.seen_at(sent + SECOND), expected, "{steps:?}");
                let start = if *is_raised { stated } else { sent };
                assert!(
                    before.rows.is_empty() || store.seen_until(start) == before.seen_until(start),
                    "{steps:?}"
                );

                // Neither this row nor one with an earlier time changes anything when it comes again.
                sent_rows.push((content, stated));
                for old in sent_rows.iter().filter(|old| old.1 < stated || old.0 == content) {
                    let mut again = store.clone();
                    again.write(&[*old], sent + 2 * SECOND, sender);
                    assert_eq!(
                        again.seen_until(60 * SECOND),
                        store.seen_until(60 * SECOND),
                        "{steps:?} {old:?}"
                    );
                }
            }
        }
    }
}

#[test]
fn repeating_a_write_changes_nothing_whatever_its_order() {
    let contents = [(0, Some(1)), (0, Some(2)), (1, Some(2)), (0, None)];
    let choices = contents.map(|content| [(content, SECOND), (content, 3 * SECOND)]).concat();
    for (has_unique_id, sender) in
        [false, true].map(|unique| [(unique, Sender::Writer), (unique, Sender::Repair)]).concat()
    {
        for rows in sequences(&choices, 4).filter(|rows| has_unique_id || rows.iter().all(|row| row.0.0 == 0))
        {
            let mut store = Store { has_unique_id, ..Store::default() };
            store.write(&rows[..1], 5 * SECOND, Sender::Writer);
            store.write(&rows[1..], 10 * SECOND, sender);
            let seen = store.seen_until(30 * SECOND);
            store.write(&rows[1..], 20 * SECOND, sender);
            assert_eq!(store.seen_until(30 * SECOND), seen, "{sender:?} {rows:?}");
            assert!(seen.iter().all(|events| events.len() <= 1), "{sender:?} {rows:?}");
        }
    }
}

#[test]
fn only_the_last_row_of_a_write_with_equal_times_is_a_version() {
    let mut store = Store::default();
    let edits = store.write(&[((0, Some(1)), SECOND), ((0, Some(2)), SECOND)], 10 * SECOND, Sender::Writer);
    assert!(edits.is_empty());
    assert_eq!(store.seen_at(2 * SECOND), [(0, Some(2))]);
}

#[test]
fn a_repair_supersedes_what_was_dated_from_its_time_but_no_later_stated_time() {
    for (has_unique_id, moved_to) in [(false, 0), (true, 1)] {
        let mut store = Store { has_unique_id, ..Store::default() };
        store.write(&[((0, Some(100)), SECOND)], 10 * SECOND, Sender::Repair);
        assert_eq!(store.write(&[((moved_to, Some(70)), SECOND)], 20 * SECOND, Sender::Writer).dated, 1);
        store.write(&[((moved_to, Some(60)), 30 * SECOND)], 31 * SECOND, Sender::Writer);
        let edits = store.write(&[((0, Some(50)), SECOND)], 40 * SECOND, Sender::Repair);
        assert_eq!((edits.restated, edits.outranked), (1, 1));
        let seen = [5, 25, 45].map(|label| store.seen_at(label * SECOND));
        assert_eq!(seen, [[(0, Some(50))], [(0, Some(50))], [(moved_to, Some(60))]]);
    }
}

#[test]
fn a_message_that_is_sent_again_loses_to_a_correction_with_any_time_of_its_own() {
    for microseconds in 0..1_000 {
        let mut store = Store::default();
        for (value, stated, sent) in
            [(1, 0, 1_000), (2, 0, 2_000), (3, 3_000, 5_000), (1, 0, 6_000), (2, 0, 6_000)]
        {
            store.write(&[((0, Some(value)), stated + microseconds)], sent, Sender::Message);
        }
        assert_eq!([1_500, 7_000].map(|label| store.seen_at(label)), [[(0, Some(1))], [(0, Some(3))]]);
    }
}

#[test]
fn an_event_that_has_moved_very_often_counts_once() {
    let mut store = Store { has_unique_id: true, ..Store::default() };
    let rows: Vec<(Content, i64)> =
        (1..500).map(|step| ((step % 3, Some(step as u64)), step * SECOND)).collect();
    store.write(&rows, 1_000 * SECOND, Sender::Writer);
    assert!(rows.iter().all(|(content, stated)| store.seen_at(*stated) == [*content]));
}
