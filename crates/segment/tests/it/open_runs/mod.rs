//! Compares open runs with a plain list of rows, while commands are split, and runs are stored and restored.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, Int64Array, RecordBatch};
use arrow::datatypes::Int64Type;
use lineate_segment::{
    Rank,
    matcher::{Candidate, Visibility},
    run::{HashedKey, KeyRef, OpenRun, PartCommit, PreparedRows, RowSource, RunPart},
    schema::ViewSchema,
};
use lineate_types::{ClockCorrections, DataType, EntityKey, Feature, MatchMode, TimestampUs, ViewDefinition};
use proptest::prelude::*;

use crate::fixture::{Row, batch, id_schema, ids, key, name, prepared, view};

/// A row of the plain list. Its number is its index.
#[derive(Debug, Clone)]
struct PlainRow {
    key: EntityKey,
    rank: Rank,
    deleted: bool,
    id: i64,
}

/// A command, and how it is linked.
#[derive(Debug, Clone)]
struct Command {
    rows: Vec<Row>,
    /// Whether it was written with a later version of the view.
    is_newer: bool,
    /// The number of rows to link at a time. The last range contains all remaining rows.
    links: Vec<usize>,
    /// Whether to store the run after each range, and then whether to restore it.
    stored: Vec<(bool, bool)>,
}

const LINKS: usize = 4;

fn command() -> impl Strategy<Value = Command> {
    let time = || prop_oneof![8 => 0..6_i64, 1 => Just(i64::MIN), 1 => Just(i64::MAX)];
    let row = (0..5_i64, time(), prop::option::of(time()), prop::bool::weighted(0.2)).prop_map(
        |(flight, event_time, created_time, deleted)| Row {
            origin: "A".into(),
            flight,
            event_time,
            created_time,
            deleted,
            value: None,
            id: 0,
        },
    );
    let rows =
        prop_oneof![3 => prop::collection::vec(row.clone(), 1..6), 1 => prop::collection::vec(row, 20..90)];
    let links = prop::collection::vec(0..30_usize, LINKS - 1);
    let stored = prop::collection::vec((any::<bool>(), any::<bool>()), LINKS);
    (rows, prop::bool::weighted(0.3), links, stored).prop_map(|(rows, is_newer, links, stored)| Command {
        rows,
        is_newer,
        links,
        stored,
    })
}

/// Returns the view, and its next version with one more feature.
fn versions() -> [ViewDefinition; 2] {
    let mut newer = view(true);
    newer.features.push(Feature::new(name("extra"), DataType::Int64));
    [view(true), newer]
}

impl Command {
    fn prepared(&self, versions: &[ViewDefinition; 2]) -> PreparedRows {
        let older = batch(&self.rows, &versions[0]);
        if !self.is_newer {
            return prepared(&self.rows, &versions[0]);
        }
        let extra: ArrayRef = Arc::new(Int64Array::from_iter_values(self.rows.iter().map(|row| row.id)));
        let mut columns = older.columns().to_vec();
        columns.insert(columns.len() - 1, extra);
        let schema = ViewSchema::of(&versions[1]);
        let rows = RecordBatch::try_new(schema.arrow().clone(), columns).expect("canonical");
        PreparedRows::of(rows, &schema).expect("canonical")
    }

    fn plain(&self, commit_time: TimestampUs) -> impl Iterator<Item = PlainRow> {
        (0..).zip(&self.rows).map(move |(ordinal, row)| PlainRow {
            key: key(&row.origin, row.flight),
            rank: Rank {
                event_time: TimestampUs(row.event_time),
                created_time: row.created_time.map(TimestampUs),
                commit_time,
                ordinal,
            },
            deleted: row.deleted,
            id: row.id,
        })
    }
}

fn restored(parts: &[RunPart], versions: &[ViewDefinition; 2]) -> OpenRun {
    let mut run = OpenRun::new();
    for part in parts {
        let schemas = versions.iter().map(ViewSchema::of);
        let schema =
            schemas.into_iter().find(|schema| schema.arrow().fields() == part.rows.schema().fields());
        run.restore(part, &schema.expect("of one version")).expect("in order");
    }
    run
}

/// Checks that the run and the list return equal answers.
fn check(run: &OpenRun, plain: &[PlainRow]) -> Result<(), TestCaseError> {
    prop_assert_eq!(run.rows(), plain.len());
    prop_assert_eq!(run.last(), plain.last().map(|row| (row.rank.commit_time, row.rank.ordinal)));
    prop_assert_eq!(run.tombstones(), plain.iter().filter(|row| row.deleted).count() as u64);

    let (first, last) = (TimestampUs(1), run.last().map_or(TimestampUs(1), |(time, _)| time));
    for (mode, snapshot) in [
        (MatchMode::Event, TimestampUs::MAX),
        (MatchMode::Known, last),
        (MatchMode::Served, TimestampUs::MAX),
        (MatchMode::Event, first),
    ] {
        let visibility = Visibility {
            mode,
            default_mode: MatchMode::Known,
            snapshot,
            ttl: None,
            corrections: ClockCorrections::default(),
            withdrawals: lineate_types::Withdrawals::default(),
            late_changes: Default::default(),
        };
        for (flight, at) in (0..6).flat_map(|flight| [i64::MIN, 0, 3, 7, i64::MAX].map(|at| (flight, at))) {
            let (key, at) = (key("A", flight), TimestampUs(at));
            let visible =
                (0_u32..).zip(plain).filter(|(_, row)| row.key == key && visibility.admits(&row.rank, at));
            let expected = visible.max_by_key(|(_, row)| row.rank).map(|(number, row)| Candidate {
                rank: row.rank,
                row: number,
                deleted: row.deleted,
            });
            prop_assert_eq!(run.find(&key, at, &visibility), expected);
        }
    }
    for flight in 0..6 {
        let key = key("A", flight);
        let mut expected: Vec<(Rank, u32)> = (0..)
            .zip(plain)
            .filter(|(_, row)| row.key == key)
            .map(|(number, row)| (row.rank, number))
            .collect();
        expected.sort_unstable_by(|one, other| other.cmp(one));
        let descending = run.descending(HashedKey::of(key.as_bytes())).map(|row| (row.rank, row.row));
        prop_assert_eq!(descending.collect::<Vec<_>>(), expected);
    }

    let every_row: Vec<u32> = (0..plain.len() as u32).collect();
    let gathered = run.gather(&every_row, &id_schema()).expect("linked");
    let expected: Vec<i64> = plain.iter().map(|row| row.id).collect();
    prop_assert_eq!(gathered.column(0).as_primitive::<Int64Type>().values().as_ref(), expected.as_slice());
    prop_assert!(run.gather(&[plain.len() as u32], &id_schema()).is_err(), "not linked yet");

    let mut sorted: Vec<&PlainRow> = plain.iter().collect();
    sorted.sort_by_key(|row| (KeyRef::of(&row.key), row.rank));
    let frozen = run.freeze().expect("small");
    prop_assert_eq!(ids(&frozen, &every_row), sorted.iter().map(|row| row.id).collect::<Vec<_>>());
    let keys = frozen.keys().expect("in memory");
    prop_assert_eq!(run.keys(), keys.keys().len());
    for (index, row) in sorted.into_iter().enumerate() {
        prop_assert_eq!((keys.rank(index), keys.is_deleted(index)), (row.rank, row.deleted));
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, ..ProptestConfig::default() })]

    #[test]
    fn an_open_run_returns_the_answers_of_a_plain_list(mut commands in prop::collection::vec(command(), 1..14)) {
        let versions = versions();
        let mut ids = 0..;
        let rows = commands.iter_mut().flat_map(|command| &mut command.rows);
        rows.zip(&mut ids).for_each(|(row, id)| row.id = id);
        let (mut run, mut plain, mut parts) = (OpenRun::new(), Vec::new(), Vec::new());
        let mut stored_rows = 0;
        for (commit_time, command) in (1..).map(TimestampUs).zip(&commands) {
            let prepared = command.prepared(&versions);
            let mut rows = command.plain(commit_time);
            let mut start = 0;
            for (rows_of_link, stored) in command.links.iter().chain([&usize::MAX]).zip(&command.stored) {
                let end = usize::saturating_add(start, *rows_of_link).min(prepared.rows());
                run.link(&prepared, start..end, commit_time).expect("in order");
                plain.extend(rows.by_ref().take(end - start));
                start = end;
                let (is_stored, is_lost) = *stored;
                if is_stored {
                    parts.extend(run.parts_from(stored_rows));
                    stored_rows = run.rows() as u32;
                }
                if is_stored && is_lost {
                    run = restored(&parts, &versions);
                }
            }
            check(&run, &plain)?;
        }
        check(&restored(&run.parts_from(0), &versions), &plain)?;
        for most_bytes in [500, usize::MAX] {
            let groups = RunPart::group(run.parts_from(0), most_bytes);
            let joined: Vec<_> = groups.iter().map(|group| RunPart::join(group).expect("joins")).collect();
            check(&restored(&joined, &versions), &plain)?;
        }
    }

    /// There are enough rows per key for all data structures of a run.
    #[test]
    fn rows_of_a_key_are_ranked_in_any_order_of_arrival(
        phases in prop::collection::vec((0..5_usize, 1..900_i64, -400..400_i64), 1..6),
    ) {
        let mut rows = Vec::new();
        for (order, count, start) in phases {
            rows.extend((0..count).map(|n| Row {
                origin: "A".into(),
                flight: 1,
                event_time: start + [n, -n, 0, n * 7_919 % 1_000, n / 50][order],
                created_time: (n % 3 > 0).then_some(n * 31 % 7),
                deleted: false,
                value: None,
                id: n,
            }));
        }
        let mut run = OpenRun::new();
        let view = view(true);
        for (time, rows) in (1..).zip(rows.chunks(700)) {
            run.append(&prepared(rows, &view), TimestampUs(time)).expect("in order");
        }
        let visibility = Visibility {
            mode: MatchMode::Event, default_mode: MatchMode::Known, snapshot: TimestampUs::MAX, ttl: None,
            corrections: ClockCorrections::default(), withdrawals: lineate_types::Withdrawals::default(),
            late_changes: Default::default(),
        };
        let mut ranked: Vec<usize> = (0..rows.len()).collect();
        ranked.sort_unstable_by_key(|row| (rows[*row].event_time, rows[*row].created_time, *row));
        let only_key = key("A", 1);
        for at in -1_400..1_400 {
            let visible = ranked.partition_point(|row| rows[*row].event_time <= at);
            let expected = ranked[..visible].last().copied();
            let found = run.find(&only_key, TimestampUs(at), &visibility).map(|found| found.row as usize);
            prop_assert_eq!(found, expected);
        }
    }
}

fn row(event_time: i64) -> Row {
    Row {
        origin: "A".into(),
        flight: 1,
        event_time,
        created_time: None,
        deleted: false,
        value: None,
        id: event_time,
    }
}

/// With this many rows, quadratic behavior is obvious even in a debug build.
#[test]
fn the_worst_order_of_arrival_is_not_slower() {
    let rows = 200_000_i64;
    let view = view(false);
    let orders: [fn(i64) -> i64; 3] = [|n| -n, |_| 0, |n| if n % 2 == 0 { n } else { -n }];
    for time_of in orders {
        let mut run = OpenRun::new();
        let rows: Vec<Row> = (0..rows).map(|n| row(time_of(n))).collect();
        for (time, rows) in (1..).zip(rows.chunks(20_000)) {
            run.append(&prepared(rows, &view), TimestampUs(time)).expect("in order");
        }
        assert_eq!((run.keys(), run.rows()), (1, rows.len()));
        assert!(run.bytes() < rows.len() * 150, "{}", run.bytes());
    }
}

#[test]
fn an_open_run_accepts_only_complete_commands_in_order() {
    let view = view(true);
    let (two, three) = (prepared(&[row(1), row(2)], &view), prepared(&[row(1), row(2), row(3)], &view));
    let mut run = OpenRun::new();
    run.append(&two, TimestampUs(5)).expect("the first");
    assert!(run.append(&two, TimestampUs(4)).is_err());
    assert!(run.append(&two, TimestampUs(5)).is_err());
    assert!(run.link(&three, 1..3, TimestampUs(6)).is_err(), "its first row is missing");
    assert!(run.link(&three, 0..4, TimestampUs(6)).is_err(), "there is no fourth row");
    assert_eq!((run.rows(), run.last()), (2, Some((TimestampUs(5), 1))));

    run.link(&three, 0..1, TimestampUs(6)).expect("in order");
    assert!(run.append(&two, TimestampUs(7)).is_err(), "the command before is not linked to its end");
    assert!(run.link(&three, 2..3, TimestampUs(6)).is_err());
    run.link(&three, 1..3, TimestampUs(6)).expect("the rest");
    assert_eq!((run.rows(), run.last()), (5, Some((TimestampUs(6), 2))));
    assert_eq!(run.freeze().expect("small").keys().expect("in memory").rows(), 5);
}

#[test]
fn a_part_with_inconsistent_commits_changes_nothing() {
    let view = view(true);
    let commit =
        |rows, time, first_ordinal| PartCommit { rows, commit_time: TimestampUs(time), first_ordinal };
    let mut run = OpenRun::new();
    for commits in [
        vec![],
        vec![commit(1, 1, 0)],
        vec![commit(2, 1, 0), commit(0, 2, 0)],
        vec![commit(1, 2, 0), commit(1, 1, 0)],
        vec![commit(1, 1, 1), commit(1, 1, 1)],
        vec![commit(2, 1, u32::MAX)],
    ] {
        let part = RunPart { rows: batch(&[row(1), row(2)], &view), commits };
        assert!(run.restore(&part, &ViewSchema::of(&view)).is_err());
        assert!(run.is_empty());
    }
}
