//! Compares the marks of the latest rows with a merge, also when they are remembered from other searches.

use std::{ops::Range, sync::Arc};

use arrow::{
    array::{AsArray, RecordBatch},
    datatypes::Int64Type,
};
use lineate_segment::{
    Error, Rank, Segment,
    matcher::{ReadTime, Visibility},
    merge::{CurrentRows, LatestRows, MarkedRows, Scan, ScannedKeys, Search},
    run::{RowSource, SortedRun},
    segment::{ReadCounts, TimeRange},
    versions::RowOrder,
};
use lineate_storage::blob::MemBlobs;
use lineate_types::{ClockCorrection, ClockCorrections, TimestampUs, Withdrawals, WithdrawnSpan};
use proptest::prelude::*;

use super::{Case, Mode, case, time};
use crate::fixture::{Commit, Row, id_schema};

const ALL_TIMES: TimeRange = TimeRange { min: TimestampUs::MIN, max: TimestampUs::MAX };

/// One of several searches in a history.
#[derive(Debug, Clone)]
struct Asked {
    /// For each run: whether it is a segment or in memory, or `None` if it is left out.
    is_sealed: Vec<Option<bool>>,
    at: i64,
    snapshot: i64,
    order: RowOrder,
    buckets: Range<u16>,
    event_times: TimeRange,
    withdrawals: Withdrawals,
    corrections: ClockCorrections,
}

/// Most searches see all rows and have the same buckets, so that they use the marks of each other.
fn asked() -> impl Strategy<Value = Asked> {
    let late = || prop_oneof![3 => Just(24_i64), 1 => 0..24_i64];
    let runs = prop::collection::vec(prop::option::weighted(0.8, prop::bool::weighted(0.8)), 9);
    let order = prop_oneof![Just(RowOrder::Stored), Just(RowOrder::Events)];
    let buckets = prop::sample::select(vec![0..1_024_u16, 0..1_024, 0..1_024, 0..512, 512..1_024]);
    let event_times = prop::option::weighted(0.2, (time(), time())).prop_map(|times| {
        times.map_or(ALL_TIMES, |(min, max)| TimeRange { min: TimestampUs(min), max: TimestampUs(max) })
    });
    let withdrawals = prop::option::weighted(0.2, (0..12_i64, 0..4_i64, 0..20_i64)).prop_map(|span| {
        Withdrawals::default().with(span.map(|(first, more, later)| WithdrawnSpan {
            first: TimestampUs(first),
            last: TimestampUs(first + more),
            at: TimestampUs(first + more + later),
        }))
    });
    let corrections = prop::bool::weighted(0.2).prop_map(|is_corrected| {
        let correction = ClockCorrection { time: TimestampUs(2), committed: TimestampUs(8) };
        ClockCorrections::new(is_corrected.then_some(correction).into_iter().collect())
    });
    (runs, late(), late(), order, buckets, event_times, withdrawals, corrections).prop_map(
        |(is_sealed, at, snapshot, order, buckets, event_times, withdrawals, corrections)| Asked {
            is_sealed,
            at,
            snapshot,
            order,
            buckets,
            event_times,
            withdrawals,
            corrections,
        },
    )
}

fn add_ids(ids: &mut Vec<i64>, batch: &RecordBatch) {
    ids.extend_from_slice(batch.column(0).as_primitive::<Int64Type>().values());
}

/// The ids of the rows that a merge finds, ascending.
fn merged(search: &Search<'_>, segments: &[&Segment], others: &[&dyn RowSource]) -> Vec<i64> {
    let mut runs: Vec<&dyn RowSource> = segments.iter().map(|run| *run as &dyn RowSource).collect();
    for run in others {
        runs.push(*run);
    }
    let (schema, mut ids) = (id_schema(), Vec::new());
    let scan = Scan {
        runs: &runs,
        keys: ScannedKeys::Buckets(search.buckets.clone()),
        schema: &schema,
        first_rows: 1,
    };
    let is_wanted =
        |rank: &Rank| (search.event_times.min..=search.event_times.max).contains(&rank.event_time);
    let take = |batch: &RecordBatch| {
        add_ids(&mut ids, batch);
        Ok::<_, Error>(())
    };
    let wanted = LatestRows {
        order: search.order,
        time: ReadTime::at(search.at),
        visibility: search.visibility,
        events: None,
    };
    scan.latest(&wanted, is_wanted, take).expect("readable");
    ids.sort_unstable();
    ids
}

/// The ids of marked rows, ascending.
fn marked_ids(found: Vec<MarkedRows>, segments: &[&Segment], others: &[&dyn RowSource]) -> Vec<i64> {
    assert_eq!(found.len(), segments.len() + others.len());
    let (schema, mut ids) = (id_schema(), Vec::new());
    for (place, mut marked) in found.into_iter().enumerate() {
        let take = |batch: &RecordBatch| {
            assert!(batch.num_rows() <= 3);
            add_ids(&mut ids, batch);
            Ok::<_, Error>(())
        };
        let read = match segments.get(place) {
            Some(segment) => marked.read(segment, &schema, 3, take),
            None => marked.gather(others[place - segments.len()], &schema, 3, take),
        };
        read.expect("readable");
        assert_eq!(marked.marks.count_set_bits(), 0, "nothing is left to read");
    }
    ids.sort_unstable();
    ids
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, ..ProptestConfig::default() })]

    #[test]
    fn marked_rows_are_those_of_a_merge(
        mut case in case(),
        has_ties in any::<bool>(),
        searches in prop::collection::vec(asked(), 12),
    ) {
        for row in case.commits.iter_mut().flat_map(|commit| &mut commit.rows).filter(|_| has_ties) {
            (row.origin, row.event_time) = ("A".into(), row.event_time % 2);
        }
        let (blobs, current) = (MemBlobs::new(), CurrentRows::default());
        let sealed = case.segments(&blobs);
        let open = case.open_runs().into_iter().filter(|run| !run.is_empty());
        let in_memory: Vec<SortedRun> = open.map(|run| run.freeze().expect("small")).chain(case.bulk_runs()).collect();
        for Asked { is_sealed, at, snapshot, order, buckets, event_times, withdrawals, corrections } in searches {
            let (mut segments, mut others) = (Vec::<&Segment>::new(), Vec::<&dyn RowSource>::new());
            for ((segment, run), is_sealed) in sealed.iter().zip(&in_memory).zip(is_sealed) {
                match is_sealed {
                    Some(true) => segments.push(segment),
                    Some(false) => others.push(run),
                    None => {}
                }
            }
            let visibility =
                Visibility { snapshot: TimestampUs(snapshot), withdrawals, corrections, ..case.visibility() };
            let search = Search { buckets, order, at: TimestampUs(at), visibility: &visibility, event_times };
            let found = current.find(&search, &segments, &others).expect("readable");
            prop_assert_eq!(marked_ids(found, &segments, &others), merged(&search, &segments, &others));
        }
    }
}

#[test]
fn a_search_reads_only_new_segments_and_those_with_latest_rows() {
    let load = |time: i64, step: usize| {
        let row = |flight: i64| Row {
            origin: "A".into(),
            flight,
            event_time: time,
            created_time: None,
            deleted: false,
            value: None,
            id: time * 1_000 + flight,
        };
        Commit { time, rows: (0..200).step_by(step).map(row).collect() }
    };
    let case = Case {
        with_created_time: false,
        commits: vec![load(1, 1), load(2, 1), load(3, 50)],
        places: vec![None; 3],
        labels: Vec::new(),
        mode: Mode::Event,
        snapshot: 9,
        ttl: None,
    };
    let (blobs, current, visibility) = (MemBlobs::new(), CurrentRows::default(), case.visibility());
    let sealed = case.segments(&blobs);
    let (order, at) = (RowOrder::Stored, TimestampUs(9));
    let search = Search { buckets: 0..1_024, order, at, visibility: &visibility, event_times: ALL_TIMES };
    for are_read in
        [&[false][..], &[true, true], &[false, false], &[false, true, true], &[false, false, false]]
    {
        let counts: Vec<Arc<ReadCounts>> = are_read.iter().map(|_| Arc::default()).collect();
        let counting: Vec<Segment> =
            sealed.iter().zip(&counts).map(|(run, counts)| run.counting(counts)).collect();
        let segments: Vec<&Segment> = counting.iter().collect();
        let found = current.find(&search, &segments, &[]).expect("readable");
        assert_eq!(counts.iter().map(|counts| counts.pages() > 0).collect::<Vec<_>>(), are_read);
        let ids = marked_ids(found, &segments, &[]);
        assert_eq!(ids.len(), 200);
        assert_eq!(ids, merged(&search, &segments, &[]));
    }
}
