//! Compares matching with the oracle, and tests cases that random data rarely contains.

mod current_rows;
mod oracle;
mod remaining_events;

use std::sync::{Arc, Mutex};

use arrow::{
    array::RecordBatch,
    datatypes::{FieldRef, SchemaRef},
};
use lineate_segment::{
    Segment,
    matcher::{Candidate, Outcome, ReadTime, Spine, Visibility, find, match_runs, match_sources},
    merge::{LatestRows, Scan, ScannedKeys, merge_runs},
    run::{KeyRef, OpenRun, RowSource, RunKeys, SortedRun, WantedTimes},
    schema::ViewSchema,
    segment::{CommitSource, TimeRange, write_run},
    versions::RowOrder,
};
use lineate_storage::blob::MemBlobs;
use lineate_types::{ClockCorrections, DurationUs, EntityKey, HistoryId, MatchMode, TimestampUs};
use oracle::{Answer, Mode, Question, answer};
use proptest::prelude::*;

use crate::fixture::{Commit, Row, bulk_run, ids, key, open_run, view};

/// The distribution of a history over runs, and the requests.
#[derive(Debug, Clone)]
struct Case {
    with_created_time: bool,
    commits: Vec<Commit>,
    /// For each commit: the index of its open run, or `None` for a separate bulk load.
    places: Vec<Option<usize>>,
    labels: Vec<(Option<String>, Option<i64>, i64)>,
    mode: Mode,
    snapshot: i64,
    ttl: Option<i64>,
}

const OPEN_RUNS: usize = 3;

/// Generates few distinct values, so that ties and edge cases are common. Sometimes returns the limits of the range.
fn time() -> impl Strategy<Value = i64> {
    prop_oneof![20 => 0..12_i64, 1 => Just(i64::MIN), 1 => Just(i64::MAX), 1 => Just(-1_i64)]
}

fn row(with_created_time: bool) -> impl Strategy<Value = Row> {
    let created_time = match with_created_time {
        true => prop::option::weighted(0.8, time()).boxed(),
        false => Just(None).boxed(),
    };
    let key = (prop::sample::select(vec!["", "A", "AB", "B"]), 0..3_i64);
    (key, time(), created_time, prop::bool::weighted(0.15), prop::option::of(any::<i64>())).prop_map(
        |((origin, flight), event_time, created_time, deleted, value)| Row {
            origin: origin.into(),
            flight,
            event_time,
            created_time,
            deleted,
            value,
            id: 0,
        },
    )
}

fn mode() -> impl Strategy<Value = Mode> {
    prop_oneof![Just(Mode::Event), Just(Mode::Known), any::<bool>().prop_map(|known| Mode::Served { known }),]
}

fn case() -> impl Strategy<Value = Case> {
    any::<bool>().prop_flat_map(|with_created_time| {
        let commits = prop::collection::vec(prop::collection::vec(row(with_created_time), 1..8), 1..7);
        let steps = prop::collection::vec(1..4_i64, 7);
        let places = prop::collection::vec(prop::option::weighted(0.7, 0..OPEN_RUNS), 7);
        let origin = prop::option::weighted(0.95, prop::sample::select(vec!["", "A", "AB", "B", "C"]));
        let label = (origin, prop::option::weighted(0.95, 0..4_i64), time());
        let labels = prop::collection::vec(label, 0..40);
        let ttl = prop::option::of(prop_oneof![0..6_i64, Just(i64::MAX)]);
        (commits, steps, places, labels, mode(), time(), ttl).prop_map(
            move |(commits, steps, places, labels, mode, snapshot, ttl)| {
                let mut ids = 0..;
                let times = steps.iter().scan(0, |time, step| {
                    *time += step;
                    Some(*time)
                });
                let commits = commits.into_iter().zip(times).map(|(mut rows, time)| {
                    rows.iter_mut().zip(&mut ids).for_each(|(row, id)| row.id = id);
                    Commit { time, rows }
                });
                let labels = labels
                    .into_iter()
                    .map(|(origin, flight, time)| (origin.map(str::to_owned), flight, time));
                Case {
                    with_created_time,
                    commits: commits.collect(),
                    places,
                    labels: labels.collect(),
                    mode,
                    snapshot,
                    ttl,
                }
            },
        )
    })
}

impl Case {
    fn visibility(&self) -> Visibility {
        let (mode, default_mode) = match self.mode {
            Mode::Event => (MatchMode::Event, MatchMode::Event),
            Mode::Known => (MatchMode::Known, MatchMode::Known),
            Mode::Served { known: true } => (MatchMode::Served, MatchMode::Known),
            Mode::Served { known: false } => (MatchMode::Served, MatchMode::Event),
        };
        Visibility {
            mode,
            default_mode,
            snapshot: TimestampUs(self.snapshot),
            ttl: self.ttl.map(DurationUs),
            corrections: ClockCorrections::default(),
            withdrawals: lineate_types::Withdrawals::default(),
            late_changes: Default::default(),
        }
    }

    fn open_runs(&self) -> Vec<OpenRun> {
        let view = view(self.with_created_time);
        let placed = || self.commits.iter().zip(&self.places);
        let of_run = |run| placed().filter(move |(_, place)| **place == Some(run)).map(|(commit, _)| commit);
        (0..OPEN_RUNS).map(|run| open_run(of_run(run), &view)).collect()
    }

    fn bulk_runs(&self) -> Vec<SortedRun> {
        let view = view(self.with_created_time);
        let placed = self.commits.iter().zip(&self.places);
        placed.filter(|(_, place)| place.is_none()).map(|(commit, _)| bulk_run(commit, &view, 3)).collect()
    }

    /// Seals all runs that have rows. Open runs store their commit times, and bulk loads do not.
    fn segments(&self, blobs: &MemBlobs) -> Vec<Segment> {
        let schema = ViewSchema::of(&view(self.with_created_time));
        let open = self.open_runs().into_iter().filter(|run| !run.is_empty());
        let open = open.map(|run| (run.freeze().expect("small"), CommitSource::Column));
        let bulk = self.bulk_runs().into_iter().map(|run| (run, CommitSource::Manifest));
        let segments = open.chain(bulk).map(|(run, commit)| {
            let info =
                write_run(blobs, HistoryId(7), schema.clone(), &run, commit, None).expect("rows that fit");
            Segment::open(blobs, &info.committed_at(run.run_keys().latest_commit())).expect("just written")
        });
        segments.collect()
    }

    fn expected(&self) -> Vec<Answer> {
        let answers = self.labels.iter().map(|(origin, flight, time)| {
            let question = Question {
                origin: origin.clone(),
                flight: *flight,
                time: *time,
                mode: self.mode,
                snapshot: self.snapshot,
                ttl: self.ttl,
            };
            answer(&self.commits, &question)
        });
        answers.collect()
    }

    fn keys(&self) -> Vec<Option<EntityKey>> {
        let key_of = |(origin, flight, _): &(Option<String>, Option<i64>, i64)| {
            origin.as_ref().zip(*flight).map(|(origin, flight)| key(origin, flight))
        };
        self.labels.iter().map(key_of).collect()
    }

    fn times(&self) -> Vec<TimestampUs> {
        self.labels.iter().map(|(_, _, time)| TimestampUs(*time)).collect()
    }
}

/// Returns the ids of the rows that a scan finds for a time, ascending.
fn scanned(runs: &[&dyn RowSource], keys: ScannedKeys<'_>, at: TimestampUs, case: &Case) -> Vec<i64> {
    let schema = crate::fixture::id_schema();
    let scan = Scan { runs, keys, schema: &schema, first_rows: 1 };
    let mut found: Vec<i64> = Vec::new();
    let take = |batch: &RecordBatch| {
        let ids = arrow::array::AsArray::as_primitive::<arrow::datatypes::Int64Type>(batch.column(0));
        found.extend(ids.values().iter());
        Ok::<_, lineate_segment::Error>(())
    };
    let visibility = &case.visibility();
    let wanted = LatestRows { order: RowOrder::Stored, time: ReadTime::at(at), visibility, events: None };
    scan.latest(&wanted, |_| true, take).expect("readable");
    found.sort_unstable();
    found
}

/// Returns the answers of sorted runs to a spine, in the order of the labels.
fn matched(runs: &[&dyn RowSource], spine: &Spine, labels: usize, visibility: &Visibility) -> Vec<Answer> {
    let keys: Vec<Arc<RunKeys>> = runs.iter().map(|run| run.keys().expect("readable")).collect();
    let winners = match_runs(keys.iter().map(AsRef::as_ref), &spine.whole(), visibility);
    let mut answers = vec![Answer::Absent; labels];
    let mut last_row = vec![0; runs.len()];
    for (winner, row) in winners.into_iter().zip(spine.rows()) {
        let Some(winner) = winner else { continue };
        let run = winner.run as usize;
        assert!(winner.row >= last_row[run], "the rows of a run never descend");
        last_row[run] = winner.row;
        answers[*row as usize] = match winner.outcome {
            Outcome::Live => Answer::Row(ids(runs[run], &[winner.row])[0]),
            Outcome::Deleted => Answer::Absent,
            Outcome::Expired => Answer::Expired(winner.event_time.0),
        };
    }
    answers
}

/// Looks up one key in open and sorted runs.
fn looked_up(
    open: &[OpenRun],
    sorted: &[SortedRun],
    key: &EntityKey,
    at: TimestampUs,
    visibility: &Visibility,
) -> Answer {
    let id_of_open = |run: &OpenRun, found: &Candidate| {
        let batch = run.gather(&[found.row], &crate::fixture::id_schema()).expect("the row exists");
        arrow::array::AsArray::as_primitive::<arrow::datatypes::Int64Type>(batch.column(0)).value(0)
    };
    let in_open = open
        .iter()
        .filter_map(|run| run.find(key, at, visibility).map(|found| (found, id_of_open(run, &found))));
    let in_sorted = sorted.iter().filter_map(|run| {
        find(run.run_keys(), key, at, visibility).map(|found| (found, ids(run, &[found.row])[0]))
    });
    best_answer(in_open.chain(in_sorted), at, visibility)
}

/// Returns the answer with the greatest rank.
fn best_answer(
    found: impl Iterator<Item = (Candidate, i64)>,
    at: TimestampUs,
    visibility: &Visibility,
) -> Answer {
    match found.max_by_key(|(found, _)| found.rank) {
        None => Answer::Absent,
        Some((found, id)) => match visibility.outcome(found.rank.event_time, found.deleted, at) {
            Outcome::Live => Answer::Row(id),
            Outcome::Deleted => Answer::Absent,
            Outcome::Expired => Answer::Expired(found.rank.event_time.0),
        },
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1_200, ..ProptestConfig::default() })]

    #[test]
    fn matching_follows_the_point_in_time_contract(case in case()) {
        let open = case.open_runs();
        let frozen = open.iter().map(|run| run.freeze().expect("small"));
        let sorted: Vec<SortedRun> = frozen.chain(case.bulk_runs()).collect();
        let spine = Spine::new(&case.keys(), &case.times()).expect("as many times as keys");
        let sources: Vec<&dyn RowSource> = sorted.iter().map(|run| run as &dyn RowSource).collect();
        let answers = matched(&sources, &spine, case.labels.len(), &case.visibility());
        prop_assert_eq!(answers, case.expected());
    }

    #[test]
    fn lookups_follow_the_point_in_time_contract(case in case()) {
        let (open, bulk, visibility) = (case.open_runs(), case.bulk_runs(), case.visibility());
        for ((key, at), expected) in case.keys().iter().zip(case.times()).zip(case.expected()) {
            let Some(key) = key else { continue };
            prop_assert_eq!(looked_up(&open, &bulk, key, at, &visibility), expected);
        }
    }

    #[test]
    fn parts_of_a_spine_add_up_to_the_whole(case in case(), middle in 0..=1_024_u16) {
        let runs = case.bulk_runs();
        let keys = || runs.iter().map(|run| run.run_keys().as_ref());
        let spine = Spine::new(&case.keys(), &case.times()).expect("as many times as keys");
        let mut parts = match_runs(keys(), &spine.buckets(0..middle), &case.visibility());
        parts.extend(match_runs(keys(), &spine.buckets(middle..1_024), &case.visibility()));
        prop_assert_eq!(parts, match_runs(keys(), &spine.whole(), &case.visibility()));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, ..ProptestConfig::default() })]

    #[test]
    fn sealing_never_changes_an_answer(case in case()) {
        let (blobs, visibility) = (MemBlobs::new(), case.visibility());
        let segments = case.segments(&blobs);
        let sources: Vec<&dyn RowSource> = segments.iter().map(|run| run as &dyn RowSource).collect();
        let spine = Spine::new(&case.keys(), &case.times()).expect("as many times as keys");
        let expected = case.expected();
        prop_assert_eq!(&matched(&sources, &spine, case.labels.len(), &visibility), &expected);
        let whole: Vec<Arc<RunKeys>> = segments.iter().map(|run| run.keys().expect("readable")).collect();
        let asked = segments.iter().map(|run| run.keys_of(spine.keys().iter()).expect("readable"));
        let asked: Vec<Arc<RunKeys>> = asked.collect();
        prop_assert_eq!(
            match_runs(asked.iter().map(AsRef::as_ref), &spine.whole(), &visibility),
            match_runs(whole.iter().map(AsRef::as_ref), &spine.whole(), &visibility)
        );
        for ((key, at), expected) in case.keys().iter().zip(case.times()).zip(expected) {
            let Some(key) = key else { continue };
            let found = segments.iter().filter_map(|segment| {
                let found = segment.find(key, at, &visibility).expect("readable")?;
                Some((found, ids(segment, &[found.row])[0]))
            });
            prop_assert_eq!(best_answer(found, at, &visibility), expected);
        }
    }

    #[test]
    fn events_match_as_if_created_times_were_filled_in(mut case in case()) {
        // Few keys and times, so that most rows tie.
        for row in case.commits.iter_mut().flat_map(|commit| &mut commit.rows) {
            (row.origin, row.flight, row.event_time) = ("A".into(), row.flight % 2, row.event_time % 2);
        }
        case.labels = (0..40).map(|label| (Some("A".into()), Some(label % 2), label / 2)).collect();
        let blobs = MemBlobs::new();
        let runs: Vec<Arc<dyn RowSource>> =
            case.segments(&blobs).into_iter().map(|run| Arc::new(run) as _).collect();
        let spine = Spine::new(&case.keys(), &case.times()).expect("as many times as keys");
        let winners = match_sources(RowOrder::Events, &runs, &spine.whole(), &case.visibility());
        for Commit { time, rows } in &mut case.commits {
            rows.iter_mut().for_each(|row| row.created_time = row.created_time.or(Some(*time)));
        }
        let expected = case.expected();
        for (winner, label) in winners.expect("readable").into_iter().zip(spine.rows()) {
            let found = winner.map_or(Answer::Absent, |winner| match winner.outcome {
                Outcome::Live => Answer::Row(ids(runs[winner.run as usize].as_ref(), &[winner.row])[0]),
                Outcome::Deleted => Answer::Absent,
                Outcome::Expired => Answer::Expired(winner.event_time.0),
            });
            prop_assert_eq!(found, expected[*label as usize]);
        }
    }

    /// Some rows have equal event times in several segments, so that the other times decide.
    #[test]
    fn reading_few_times_never_changes_an_answer(case in case(), middle in 0..=1_024_u16) {
        let (blobs, visibility) = (MemBlobs::new(), case.visibility());
        let segments = case.segments(&blobs).into_iter();
        let segments: Vec<Arc<dyn RowSource>> =
            segments.map(|segment| Arc::new(segment) as Arc<dyn RowSource>).collect();
        let keys: Vec<Arc<RunKeys>> = segments.iter().map(|run| run.keys().expect("readable")).collect();
        let spine = Spine::new(&case.keys(), &case.times()).expect("as many times as keys");
        for part in [spine.whole(), spine.buckets(0..middle)] {
            prop_assert_eq!(
                match_sources(RowOrder::Stored, &segments, &part, &visibility).expect("readable"),
                match_runs(keys.iter().map(AsRef::as_ref), &part, &visibility)
            );
        }
    }

    /// Few keys are read in another way than all.
    #[test]
    fn a_scan_finds_the_row_of_each_key_that_a_lookup_returns(case in case(), at in time(), few in 0..4_usize) {
        let (blobs, at) = (MemBlobs::new(), TimestampUs(at));
        let segments = case.segments(&blobs);
        let sources: Vec<&dyn RowSource> = segments.iter().map(|run| run as &dyn RowSource).collect();
        let rows = case.commits.iter().flat_map(|commit| &commit.rows);
        let mut keys: Vec<Option<EntityKey>> = rows.map(|row| Some(key(&row.origin, row.flight))).collect();
        keys.sort();
        keys.dedup();
        let expected = |spine: &Spine| {
            let answers = matched(&sources, spine, keys.len(), &case.visibility()).into_iter();
            let mut ids: Vec<i64> = answers
                .filter_map(|answer| if let Answer::Row(id) = answer { Some(id) } else { None })
                .collect();
            ids.sort_unstable();
            ids
        };
        let all = Spine::new(&keys, &vec![at; keys.len()]).expect("as many times as keys");
        prop_assert_eq!(scanned(&sources, ScannedKeys::Buckets(0..1_024), at, &case), expected(&all));
        let few = keys.len().min(few);
        let few = Spine::new(&keys[..few], &vec![at; few]).expect("as many times as keys");
        prop_assert_eq!(scanned(&sources, ScannedKeys::Listed(&few), at, &case), expected(&few));
        for run in case.open_runs() {
            let some = run.sort_keys(few.keys().iter(), usize::MAX).expect("ascending").expect("any number");
            if let Some(fewer) = some.rows().checked_sub(1) {
                prop_assert!(run.sort_keys(few.keys().iter(), fewer).expect("ascending").is_none());
            }
            let whole = run.freeze().expect("small");
            let rows_of = |run: &SortedRun, key: KeyRef<'_>| {
                let keys = run.run_keys();
                let rows = keys.keys().find(key).map(|position| keys.rows_of(position));
                let rows: Vec<u32> = rows.into_iter().flatten().map(|row| row as u32).collect();
                ids(run, &rows)
            };
            for key in few.keys().iter() {
                prop_assert_eq!(rows_of(&some, key), rows_of(&whole, key));
            }
        }
    }

    #[test]
    fn compaction_never_changes_an_answer(case in case(), kept in 0..4_usize) {
        let (blobs, visibility) = (MemBlobs::new(), case.visibility());
        let segments = case.segments(&blobs);
        let mut sources: Vec<&dyn RowSource> = segments.iter().map(|run| run as &dyn RowSource).collect();
        let merged_from = sources.split_off(kept.min(sources.len() - 1));
        let schema = ViewSchema::of(&view(case.with_created_time));
        let info = merge_runs(&blobs, HistoryId(7), schema, &merged_from, |_, _| true).expect("readable");
        let merged = Segment::open(&blobs, &info).expect("just written");
        sources.push(&merged);
        let spine = Spine::new(&case.keys(), &case.times()).expect("as many times as keys");
        prop_assert_eq!(matched(&sources, &spine, case.labels.len(), &visibility), case.expected());
        let rows: usize = merged_from.iter().map(|run| run.keys().expect("readable").rows()).sum();
        prop_assert_eq!(info.rows, rows as u64, "every row version is kept");
    }
}

fn visibility(mode: MatchMode) -> Visibility {
    Visibility {
        mode,
        default_mode: MatchMode::Known,
        snapshot: TimestampUs::MAX,
        ttl: None,
        corrections: ClockCorrections::default(),
        withdrawals: lineate_types::Withdrawals::default(),
        late_changes: Default::default(),
    }
}

/// With this many rows, quadratic behavior is obvious even in a debug build.
#[test]
fn a_late_backfill_visits_each_row_once() {
    let rows = 60_000;
    let row = |n: i64| Row {
        origin: "A".into(),
        flight: 1,
        event_time: n,
        created_time: Some(if n == 0 { 0 } else { 10 * rows - n }),
        deleted: false,
        value: None,
        id: n,
    };
    let commit = Commit { time: 1, rows: (0..rows).map(row).collect() };
    let run = bulk_run(&commit, &view(true), 8_192);
    let keys = vec![Some(key("A", 1)); rows as usize];
    let times: Vec<TimestampUs> = (0..rows).map(TimestampUs).collect();
    let spine = Spine::new(&keys, &times).expect("as many times as keys");
    let known = match_runs([run.run_keys().as_ref()], &spine.whole(), &visibility(MatchMode::Known));
    assert!(known.iter().all(|winner| winner.is_some_and(|winner| winner.row == 0)), "nothing leaks");
    let event = match_runs([run.run_keys().as_ref()], &spine.whole(), &visibility(MatchMode::Event));
    assert!(event.iter().zip(0..).all(|(winner, n)| winner.is_some_and(|winner| winner.row == n)));
}

#[test]
fn late_row_never_leaks_into_the_past() {
    let early = Row {
        origin: "A".into(),
        flight: 1,
        event_time: 1,
        created_time: Some(1),
        deleted: false,
        value: None,
        id: 1,
    };
    let late = Row { event_time: 2, created_time: Some(9), id: 2, ..early.clone() };
    let run = bulk_run(&Commit { time: 100, rows: vec![early, late] }, &view(true), 8);
    let at = |time, mode| {
        find(run.run_keys(), &key("A", 1), TimestampUs(time), &visibility(mode))
            .map(|found| ids(&run, &[found.row])[0])
    };
    assert_eq!(at(8, MatchMode::Known), Some(1));
    assert_eq!(at(9, MatchMode::Known), Some(2));
    assert_eq!(at(8, MatchMode::Event), Some(2));
    assert_eq!(at(99, MatchMode::Served), None);
    assert_eq!(at(100, MatchMode::Served), Some(2));
}

/// A segment that records for how many keys it is read.
struct AskedRun {
    segment: Segment,
    asked: Mutex<Vec<usize>>,
}

impl RowSource for AskedRun {
    fn keys(&self) -> lineate_segment::Result<Arc<RunKeys>> {
        self.segment.keys()
    }

    fn keys_for(
        &self,
        keys: &[KeyRef<'_>],
        wanted: WantedTimes<'_>,
    ) -> lineate_segment::Result<Arc<RunKeys>> {
        self.asked.lock().expect("not poisoned").push(keys.len());
        self.segment.keys_for(keys, wanted)
    }

    fn event_times(&self) -> Option<TimeRange> {
        self.segment.event_times()
    }

    fn columns(&self) -> Vec<FieldRef> {
        self.segment.columns()
    }

    fn row_bytes(&self, schema: &SchemaRef) -> usize {
        self.segment.row_bytes(schema)
    }

    fn gather(&self, rows: &[u32], schema: &SchemaRef) -> lineate_segment::Result<RecordBatch> {
        self.segment.gather(rows, schema)
    }
}

#[test]
fn segments_are_read_only_for_keys_that_they_can_answer() {
    let (blobs, view) = (MemBlobs::new(), view(false));
    let row = |origin: &str, time: i64| Row {
        origin: origin.into(),
        flight: 1,
        event_time: time,
        created_time: None,
        deleted: false,
        value: None,
        id: time,
    };
    // Each has ten rows of both keys. The segments follow each other in time.
    let runs = [0, 10, 20].map(|first| {
        let rows = (first..first + 10).flat_map(|time| [row("A", time), row("B", time)]);
        let run = bulk_run(&Commit { time: first + 1, rows: rows.collect() }, &view, 100);
        let info = write_run(&blobs, HistoryId(7), ViewSchema::of(&view), &run, CommitSource::Manifest, None);
        let info = info.expect("rows that fit").committed_at(TimestampUs(first + 1));
        let segment = Segment::open(&blobs, &info).expect("just written");
        Arc::new(AskedRun { segment, asked: Mutex::default() })
    });
    let sources = runs.clone().map(|run| run as Arc<dyn RowSource>);
    let matched = |labels: &[(&str, i64)]| {
        let keys: Vec<Option<EntityKey>> = labels.iter().map(|(origin, _)| Some(key(origin, 1))).collect();
        let times: Vec<TimestampUs> = labels.iter().map(|(_, time)| TimestampUs(*time)).collect();
        let spine = Spine::new(&keys, &times).expect("as many times as keys");
        let winners =
            match_sources(RowOrder::Stored, &sources, &spine.whole(), &visibility(MatchMode::Event));
        let winners = winners.expect("readable").into_iter().flatten();
        let mut found: Vec<i64> = winners.map(|winner| winner.event_time.0).collect();
        found.sort_unstable();
        let asked = runs.each_ref().map(|run| std::mem::take(&mut *run.asked.lock().expect("not poisoned")));
        (found, asked)
    };
    assert_eq!(matched(&[("A", 25), ("B", 99)]), (vec![25, 29], [vec![], vec![], vec![2]]));
    assert_eq!(matched(&[("A", 25), ("B", 15)]), (vec![15, 25], [vec![], vec![1], vec![1]]));
    assert_eq!(matched(&[("A", 25), ("A", 5), ("B", 5)]), (vec![5, 5, 25], [vec![2], vec![], vec![1]]));
    assert_eq!(matched(&[("C", 25)]), (vec![], [vec![1], vec![1], vec![1]]), "no segment has it");
}
