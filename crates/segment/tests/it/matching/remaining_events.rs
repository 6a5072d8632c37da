//! Compares lookups of events with their rule: of the events whose greatest visible version is no tombstone, the greatest one wins.

use std::{collections::BTreeMap, sync::Arc};

use arrow::{
    array::{AsArray, RecordBatch},
    datatypes::Int64Type,
};
use lineate_segment::{
    matcher::{Outcome, ReadTime, RemainingEvents, Spine, Visibility, match_sources},
    merge::{LatestRows, Scan, ScannedKeys},
    run::RowSource,
    versions::RowOrder,
};
use lineate_types::{
    ClockCorrections, EventIdentity, MatchMode, Revision, TimestampUs, ViewDefinition, Withdrawals,
};
use proptest::prelude::*;

use crate::fixture::{Commit, Row, bulk_run, id_schema, ids, key, name, view};

const TIMES: i64 = 8;

/// Events that the feature `value` identifies.
fn events(revision: Revision) -> ViewDefinition {
    ViewDefinition { identity: Some(EventIdentity::Columns(vec![name("value")])), revision, ..view(true) }
}

fn visibility() -> Visibility {
    Visibility {
        mode: MatchMode::Known,
        default_mode: MatchMode::Known,
        snapshot: TimestampUs::MAX,
        ttl: None,
        corrections: ClockCorrections::default(),
        withdrawals: Withdrawals::default(),
        late_changes: Default::default(),
    }
}

/// Rows of one key. The `id` of each is its position, and so is its commit time.
fn rows() -> impl Strategy<Value = Vec<Row>> {
    let row = (0..4_i64, prop::option::of(0..TIMES), prop::option::weighted(0.9, 0..2_i64), any::<bool>());
    prop::collection::vec(row, 1..9).prop_map(|drawn| {
        let row = |(id, (event_time, created_time, value, deleted)): (i64, _)| Row {
            origin: "EWR".to_owned(),
            flight: 1,
            event_time,
            created_time,
            deleted,
            value,
            id,
        };
        (0..).zip(drawn).map(row).collect()
    })
}

fn runs_of(rows: &[Row], view: &ViewDefinition) -> Vec<Arc<dyn RowSource>> {
    let commits = rows.iter().map(|row| Commit { time: row.id, rows: vec![row.clone()] });
    commits.map(|commit| Arc::new(bulk_run(&commit, view, 1)) as Arc<dyn RowSource>).collect()
}

/// The `id` of the row that must win.
fn expected(rows: &[Row], time: ReadTime) -> Option<i64> {
    let known = |row: &Row| row.created_time.unwrap_or(row.id);
    let mut visible: Vec<&Row> =
        rows.iter().filter(|row| row.event_time <= time.at.0 && known(row) <= time.known_by.0).collect();
    visible.sort_by_key(|row| (row.event_time, known(row), row.id));
    // A row without an identifying value is an event of its own.
    let mut greatest = BTreeMap::new();
    for row in visible {
        greatest.insert((row.event_time, row.value.ok_or(row.id)), row);
    }
    let remaining = greatest.into_values().filter(|row| !row.deleted);
    remaining.max_by_key(|row| (row.event_time, known(row), row.id)).map(|row| row.id)
}

#[test]
fn earlier_revisions_and_other_views_stop_at_a_tombstone() {
    assert!(RemainingEvents::of(&events(Revision::SEVENTH)).is_none());
    assert!(RemainingEvents::of(&ViewDefinition { identity: None, ..events(Revision::EIGHTH) }).is_none());
}

proptest! {
    #[test]
    fn a_label_gets_the_latest_event_that_is_not_deleted(rows in rows()) {
        let (view, visibility) = (events(Revision::EIGHTH), visibility());
        let runs = runs_of(&rows, &view);
        let times: Vec<TimestampUs> = (0..TIMES).map(TimestampUs).collect();
        let spine = Spine::new(&vec![Some(key("EWR", 1)); times.len()], &times).expect("few");
        let part = spine.whole();

        let mut winners = match_sources(RowOrder::Events, &runs, &part, &visibility).expect("readable");
        let remaining = RemainingEvents::of(&view).expect("events");
        remaining.replace_deleted(&runs, &part, &visibility, &mut winners).expect("readable");

        for (winner, at) in winners.into_iter().zip(part.times()) {
            let live = winner.filter(|winner| winner.outcome == Outcome::Live);
            let found = live.map(|winner| ids(runs[winner.run as usize].as_ref(), &[winner.row])[0]);
            prop_assert_eq!(found, expected(&rows, ReadTime::at(TimestampUs(*at))), "at {}", at);
        }
    }

    #[test]
    fn a_scan_gets_the_latest_event_that_has_arrived(rows in rows(), at in 0..TIMES, delay in 0..TIMES) {
        let (view, visibility) = (events(Revision::EIGHTH), visibility());
        let runs = runs_of(&rows, &view);
        let runs: Vec<&dyn RowSource> = runs.iter().map(AsRef::as_ref).collect();
        let time = ReadTime { at: TimestampUs(at), known_by: TimestampUs(at + delay) };
        let (schema, remaining) = (id_schema(), RemainingEvents::of(&view));
        let wanted = LatestRows { order: RowOrder::Events, time, visibility: &visibility, events: remaining.as_ref() };

        let mut found: Vec<i64> = Vec::new();
        let take = |batch: &RecordBatch| {
            found.extend(batch.column(0).as_primitive::<Int64Type>().values().iter());
            Ok::<_, lineate_segment::Error>(())
        };
        let scan = Scan { runs: &runs, keys: ScannedKeys::Buckets(0..1_024), schema: &schema, first_rows: 1 };
        scan.latest(&wanted, |_| true, take).expect("readable");
        prop_assert_eq!(found, Vec::from_iter(expected(&rows, time)));
    }
}
