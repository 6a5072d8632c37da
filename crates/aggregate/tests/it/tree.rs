//! The tree and the sweep against the definition of the aggregates, which is written down here without any of their code.

mod parts;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arrow::{
    array::{Array, ArrayRef, AsArray, BooleanArray, Float64Array, Int32Array, Int64Array, StringArray},
    datatypes::{DataType as ArrowType, Field, Float64Type, Int32Type, Int64Type, Schema},
};
use lineate_aggregate::{
    EventColumns, Sweep, Version, Windows,
    tree::{EventBatch, EventRow, EventTree, Folding, PartSizes, Shape, TreeBuilder, Value},
};
use lineate_segment::Rank;
use lineate_types::{
    Aggregate,
    AggregateFunction::{
        self, Avg, Count, DecayedCount, DecayedSum, Distinct, Histogram, LastK, LastUnique, Max, Min, Mode,
        Percentile, Sum, TopK, Variance,
    },
    DataType, DurationUs, EventExpression, TimestampUs,
};

/// Amounts are whole multiples of this, so that integers can sum them exactly.
const UNIT: f64 = 1.0 / 1024.0;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Identity {
    Row,
    Time,
    Integer,
    TextAndInteger,
}

#[derive(Debug, Clone)]
struct Event {
    rank: Rank,
    visible_at: i64,
    deleted: bool,
    id: Option<i64>,
    amount: Option<f64>,
    items: Option<i32>,
    shop: Option<String>,
    /// The filter of the aggregates that have one.
    online: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Answer {
    Null,
    Int32(i32),
    Int64(i64),
    FloatBits(u64),
    Bool(bool),
    Text(String),
    List(Vec<Answer>),
    Map(Vec<(String, Answer)>),
}

pub(crate) struct Random(pub(crate) u64);

/// A view with its events.
struct Case {
    aggregates: Vec<Aggregate>,
    identity: Identity,
    events: Vec<Event>,
    windows: Windows,
    columns: EventColumns,
    shape: Shape,
    batch: EventBatch,
}

#[test]
fn lookups_equal_the_definition_for_any_order_of_offers() {
    let identities = [Identity::Integer, Identity::TextAndInteger, Identity::Row, Identity::Time];
    let sizes = [(30, 20), (150, 4), (400, 300), (2500, 1500), (2000, 12)];
    for (seed, (rows, duration)) in sizes.into_iter().cycle().take(20).enumerate() {
        let mut random = Random(seed as u64);
        let events = history(&mut random, rows, duration, seed % 3 == 0);
        let mut aggregates = all_functions(&[duration / 4, duration]);
        aggregates.extend(further_functions(duration / 2, duration / 4));
        aggregates.extend(grouped_functions(duration / 2, duration / 4));
        let case = Case::new(aggregates, identities[seed % 4], events);
        let mut order: Vec<usize> = (0..rows).collect();
        (1..rows).for_each(|last| order.swap(last, random.below(last as i64 + 1) as usize));
        let mut tree = EventTree::default();
        for (offered, &row) in order.iter().enumerate() {
            case.offer(&mut tree, row);
            let again = order[random.below(offered as i64 + 1) as usize];
            assert!(!case.offer(&mut tree, again), "seed {seed}: row {again} was taken twice");
        }
        // A builder gets some rows twice, as from a run and the segment that it became.
        let builder = TreeBuilder::new(&case.shape, case.folding_before(i64::MIN, 0));
        let built = case.build(builder, order.iter().chain(&order[..rows / 4]).copied());
        case.check(&built, rows, duration / 2, seed);
        for at in [duration / 3, random.below(duration), duration, duration + random.below(duration)] {
            case.check(&tree, rows, at, seed);
        }
    }
}

#[test]
fn sweeps_equal_the_definition() {
    for (seed, (rows, duration)) in [(30, 20), (150, 4), (400, 300)].into_iter().cycle().take(6).enumerate() {
        let mut random = Random(seed as u64);
        let mut events = history(&mut random, rows, duration, seed % 4 == 0);
        // If no event is late or replaced, the sweep takes other ways.
        let is_on_time = seed % 2 == 1;
        if is_on_time {
            events.iter_mut().for_each(|event| event.visible_at = event.rank.event_time.0);
        }
        let aggregates = [
            all_functions(&[duration / 2]),
            further_functions(duration / 2, duration / 4),
            grouped_functions(duration / 2, duration / 4),
            lifetimes(3),
        ];
        let identity = if is_on_time { Identity::Row } else { Identity::Integer };
        let mut labels: Vec<i64> = (0..25).map(|_| random.below(2 * duration)).collect();
        labels.sort_unstable();
        Case::new(aggregates.concat(), identity, events).check_sweep(&labels, seed);
    }
}

#[test]
fn a_tree_that_folds_stays_exact_and_small() {
    const DURATION: i64 = 2000;
    for (seed, identity) in [Identity::Integer, Identity::Time].into_iter().enumerate() {
        let mut random = Random(seed as u64);
        let mut events = history(&mut random, 3000, DURATION, seed == 1);
        events.sort_by_key(|event| event.rank.event_time);
        let mut aggregates = lifetimes(20);
        aggregates.push(aggregate(Distinct, "shop", 20));
        let case = Case::new(aggregates, identity, events);
        let (mut tree, mut unfolded) = (EventTree::default(), EventTree::default());
        for (row, event) in case.events.iter().enumerate() {
            let now = event.rank.event_time.0;
            assert!(!tree.is_behind_fold(event.rank.event_time));
            case.offer(&mut tree, row);
            case.offer(&mut unfolded, row);
            if row % 50 == 49 {
                tree.tidy(&case.shape, &case.folding_before(now - 41, now));
                assert!(tree.answers_from().0 <= now);
            }
            if row % 500 == 499 {
                case.check(&tree, row + 1, now + random.below(2) * random.below(DURATION), seed);
            }
        }
        let end = TimestampUs(3 * DURATION);
        tree.tidy(&case.shape, &case.folding_before(2 * DURATION, end.0));
        case.check(&tree, case.events.len(), end.0, seed);
        assert!(
            tree.is_behind_fold(TimestampUs(DURATION / 2)) && !tree.is_behind_fold(TimestampUs(DURATION))
        );
        assert!(tree.bytes() * 10 < unfolded.bytes(), "{} of {} bytes", tree.bytes(), unfolded.bytes());
    }
}

#[test]
fn values_are_counted_exactly_if_nodes_have_too_many() {
    const ROWS: i64 = 3000;
    let event = |row: i64| Event { shop: Some(format!("{:0200}", row * row % 2999)), ..plain_event(row) };
    let offset = Some(DurationUs(1));
    let aggregates = [Distinct, Histogram { k: 256 }, LastUnique { k: 256 }]
        .map(|function| Aggregate { offset, ..aggregate(function, "shop", ROWS) });
    let case = Case::new(aggregates.into(), Identity::Row, (0..ROWS).map(event).collect());
    let mut tree = EventTree::default();
    assert!((0..ROWS).all(|row| case.offer(&mut tree, (row * 7919 % ROWS) as usize)));
    case.check(&tree, ROWS as usize, ROWS + 5, 0);
    let uncounted = |at: i64| tree.uncounted_events(&case.shape, TimestampUs(at));
    assert!((1000..=3000).contains(&uncounted(ROWS + 5)) && uncounted(100) == 0);
    case.check_sweep(&[ROWS / 2, ROWS, ROWS + ROWS / 2], 0);
}

#[test]
fn more_than_10000_groups_in_a_window_are_refused() {
    const ROWS: i64 = 10_001;
    let event = |row: i64| Event { items: Some(row as i32 - 20), ..plain_event(row) };
    for (function, column) in [(Count, "*"), (Max, "amount")] {
        let aggregates = vec![grouped(function, column, "items", 2 * ROWS)];
        let case = Case::new(aggregates, Identity::Row, (0..ROWS).map(event).collect());
        let mut tree = EventTree::default();
        assert!((0..ROWS as usize).all(|row| case.offer(&mut tree, row)));
        // The last event is not known yet, and later the first one has left.
        let allowed = [ROWS, 2 * ROWS + 1];
        allowed.iter().for_each(|at| case.check(&tree, ROWS as usize, *at, 0));
        case.check_sweep(&allowed, 0);
        let online = tree.read(&case.shape, TimestampUs(ROWS + 1), |_, _| ()).unwrap_err().to_string();
        assert!(!online.contains("items") && online.contains("more than 10000 groups"), "{online}");
        assert_eq!(case.try_sweep(&[ROWS, ROWS + 1]).unwrap_err().to_string(), online);
    }
}

/// The expected bits are from Python's fractions, by the definition in `docs/design/windows.md`.
#[test]
fn decayed_sums_are_exact_over_256_half_lives_at_any_time() {
    const HALF_LIFE: i64 = 3;
    let function = DecayedSum { half_life: DurationUs(HALF_LIFE) };
    for (start, bits) in [(-700, 0x36d0_ec36_11b1_bc34), (1_800_000_000_000_001, 0x36d0_ec36_11b1_bc34)] {
        // The two latest events cancel, so the oldest decide.
        let amounts = [(0, 1e30), (1, -0.1), (400, 1e-7), (760, 1e300), (763, -5e299)];
        let event = |(time, amount): (i64, f64)| Event { amount: Some(amount), ..plain_event(start + time) };
        let aggregates = vec![aggregate(function, "amount", 256 * HALF_LIFE)];
        let (case, mut tree) =
            (Case::new(aggregates, Identity::Row, amounts.map(event).into()), EventTree::default());
        assert!((0..amounts.len()).all(|row| case.offer(&mut tree, row)));
        let (at, mut found) = (start + 256 * HALF_LIFE, Vec::new());
        tree.read(&case.shape, TimestampUs(at), |_, value| found.push(answer_of(value))).unwrap();
        found.extend(case.sweep(&[at]).iter().map(|column| answer_in(column, 0)));
        assert_eq!(found, [Answer::FloatBits(bits), Answer::FloatBits(bits)], "{start}");
    }
}

/// Short histories take running totals, and long ones a sliding sum that crosses eras.
#[test]
fn decayed_sums_of_events_on_time_equal_the_definition() {
    for (seed, half_lives) in [20, 60, 700].into_iter().enumerate() {
        let (mut random, duration) = (Random(seed as u64), 7 * half_lives);
        let event = |_: usize| {
            let time = random.below(duration) - duration / 2;
            Event {
                visible_at: time,
                amount: Some((random.below(4000) - 500) as f64 * UNIT),
                ..plain_event(time)
            }
        };
        let events: Vec<Event> = (0..600).map(event).collect();
        let half_life = DurationUs(7);
        let functions = [DecayedSum { half_life }, DecayedCount { half_life }];
        let aggregates = with_offsets(functions.map(|function| aggregate(function, "amount", 50)), 20);
        let labels: Vec<i64> = (-duration / 2 - 30..duration / 2 + 90).step_by(11).collect();
        Case::new(aggregates, Identity::Row, events).check_sweep(&labels, seed);
    }
}

#[test]
fn lookups_that_lag_behind_a_stream_stay_exact_while_events_expire() {
    for (seed, window) in [(0, 20), (1, 150), (2, 1200)] {
        let mut random = Random(seed as u64);
        let mut events = history(&mut random, 3000, 2000, seed == 1);
        events.sort_by_key(|event| event.rank.commit_time);
        // The last rows are so late that all events would have expired.
        events.truncate(2500);
        let case = Case::new(all_functions(&[window / 5, window]), Identity::Integer, events);
        let mut tree = EventTree::default();
        for (row, event) in case.events.iter().enumerate() {
            case.offer(&mut tree, row);
            let read_point = event.rank.commit_time.0 - 15;
            tree.expire(&case.shape, TimestampUs(read_point - window));
            if row % 250 == 249 {
                case.check(&tree, row + 1, read_point + random.below(2) * 10, seed);
            }
        }
        assert!(!tree.is_empty());
        tree.expire(&case.shape, TimestampUs(10_000));
        assert!(!case.offer(&mut tree, 0));
        assert_eq!((tree.is_empty(), tree.bytes()), (true, 0));
        case.check(&tree, 0, 20_000, seed);
    }
}

#[test]
fn many_rows_at_one_time_are_many_events_or_many_versions() {
    const ROWS: i64 = 100_000;
    let at_one_time = |row: i64| {
        let rank = Rank { event_time: TimestampUs(0), ..plain_event(row).rank };
        Event { rank, id: Some(-row), ..plain_event(row) }
    };
    for identity in [Identity::Integer, Identity::Time] {
        let aggregates =
            [Sum, Distinct, LastK { k: 3 }].map(|function| aggregate(function, "amount", 2 * ROWS));
        let case = Case::new(aggregates.into(), identity, (0..ROWS).map(at_one_time).collect());
        let mut tree = EventTree::default();
        assert!((0..ROWS).all(|row| case.offer(&mut tree, (row * 7919 % ROWS) as usize)));
        for at in [0, ROWS / 2, 2 * ROWS, 2 * ROWS + 1] {
            case.check(&tree, ROWS as usize, at, 0);
        }
    }
}

#[test]
fn one_early_version_of_high_rank_frees_all_others() {
    let version = |row: i64| Event {
        rank: Rank { event_time: TimestampUs(0), ..plain_event(row).rank },
        ..plain_event(row)
    };
    let mut events: Vec<Event> = (0..1500).map(version).collect();
    events.push(Event { visible_at: 0, ..version(1500) });
    let case = Case::new(all_functions(&[5000]), Identity::Time, events);
    let (mut tree, mut only_winner) = (EventTree::default(), EventTree::default());
    assert!((0..=1500).all(|row| case.offer(&mut tree, row)));
    case.offer(&mut only_winner, 1500);
    assert_eq!(tree.bytes(), only_winner.bytes());
    case.check(&tree, 1501, 700, 0);
}

#[test]
fn an_event_takes_at_most_64_bytes() {
    const KEYS: usize = 1000;
    const EVENTS: usize = 50 * KEYS;
    let windows = [1_000, 10_000, 20_000, 50_000];
    let aggregates =
        windows.map(|window| [Count, Sum, Avg, Max].map(|function| aggregate(function, "amount", window)));
    let mut random = Random(1);
    // One event in twenty is late.
    let events = (0..EVENTS as i64).map(|row| {
        let mut event = plain_event(row);
        event.rank.event_time.0 -= if random.below(20) == 0 { random.below(5000) } else { 0 };
        event
    });
    let case = Case::new(aggregates.concat(), Identity::Integer, events.collect());
    let mut trees: Vec<EventTree> = (0..KEYS).map(|_| EventTree::default()).collect();
    for row in 0..EVENTS {
        // Zipf's law with the exponent 1.
        let key = (KEYS as f64 + 1.0).powf(random.below(1 << 20) as f64 / f64::from(1 << 20)) as usize - 1;
        assert!(case.offer(&mut trees[key], row));
    }
    let bytes: usize = trees.iter().map(|tree| size_of::<EventTree>() + tree.bytes()).sum();
    let (each, estimate) = (bytes as f64 / EVENTS as f64, case.shape.bytes_per_event() as f64);
    println!("{each} bytes for each event; the estimate is {estimate}");
    assert!((48.0..=64.0).contains(&each), "{each} bytes");
    assert!((each / estimate - 1.0).abs() < 0.1, "{each} bytes, but the estimate is {estimate}");
}

#[test]
fn events_without_created_times_take_less_memory() {
    let windows = Windows::new(&[aggregate(Sum, "amount", 1)]).unwrap();
    let amounts: [ArrayRef; 1] = [Arc::new(Float64Array::from(vec![1.0]))];
    let [with, without] = [Shape::new, Shape::without_created_times].map(|shape| {
        let (shape, mut tree) = (shape(&windows, None), EventTree::default());
        let batch = EventBatch::new(&shape, 1, &amounts, &[]).unwrap();
        for time in 0..1000 {
            let rank = Rank { created_time: None, ..plain_event(time).rank };
            assert!(tree.offer(
                &shape,
                &batch,
                EventRow { row: 0, rank, visible_at: rank.commit_time, deleted: false }
            ));
        }
        tree.bytes()
    });
    assert!(without + 7 * 1000 <= with, "{without} bytes, and {with} with created times");
}

#[test]
fn a_batch_refuses_columns_that_do_not_fit_its_shape() {
    let shape = Shape::new(&Windows::new(&[aggregate(Sum, "amount", 1)]).unwrap(), None);
    let amounts: [ArrayRef; 1] = [Arc::new(Float64Array::from(vec![1.0]))];
    let texts: [ArrayRef; 1] = [Arc::new(StringArray::from(vec!["1"]))];
    assert!(EventBatch::new(&shape, 1, &amounts, &[]).is_ok());
    assert!(EventBatch::new(&shape, 2, &amounts, &[]).is_err());
    assert!(EventBatch::new(&shape, 1, &amounts, &amounts).is_err());
    assert!(EventBatch::new(&shape, 1, &texts, &[]).is_err());
}

impl Case {
    fn new(aggregates: Vec<Aggregate>, identity: Identity, events: Vec<Event>) -> Self {
        let integers = |id: fn(i64) -> i64| -> ArrayRef {
            Arc::new(events.iter().map(|event| event.id.map(id)).collect::<Int64Array>())
        };
        let ids = match identity {
            Identity::Row | Identity::Time => Vec::new(),
            Identity::Integer => vec![integers(|id| id)],
            Identity::TextAndInteger => {
                let texts = events.iter().map(|event| Some(format!("id {}", event.id.unwrap_or(0) / 2)));
                vec![Arc::new(texts.collect::<StringArray>()), integers(|id| id % 2)]
            }
        };
        let fields: Vec<Field> =
            ids.iter().map(|id| Field::new("id", id.data_type().clone(), true)).collect();
        let windows = Windows::new(&aggregates).unwrap();
        // Created times must count also where the shape does not expect them.
        let shape =
            if identity == Identity::TextAndInteger { Shape::without_created_times } else { Shape::new };
        let shape = shape(&windows, (identity != Identity::Row).then_some(&Schema::new(fields)));
        let inputs = windows.inputs().iter().map(|input| -> ArrayRef {
            let kept =
                events.iter().map(|event| Some(event).filter(|event| event.online || input.filter.is_none()));
            match input.value.as_ref().map(|value| value.text.as_str()) {
                Some("amount") => Arc::new(kept.map(|event| event?.amount).collect::<Float64Array>()),
                Some("items") => Arc::new(kept.map(|event| event?.items).collect::<Int32Array>()),
                Some("online") => Arc::new(kept.map(|event| Some(event?.online)).collect::<BooleanArray>()),
                Some(_) => Arc::new(kept.map(|event| event?.shop.as_deref()).collect::<StringArray>()),
                None => Arc::new(kept.map(|event| event.map(|_| true)).collect::<BooleanArray>()),
            }
        });
        let inputs: Vec<ArrayRef> = inputs.collect();
        let batch = EventBatch::new(&shape, events.len(), &inputs, &ids).unwrap();
        let columns =
            EventColumns::new(&windows, &inputs, (identity != Identity::Row).then_some(&ids[..])).unwrap();
        Self { aggregates, identity, events, windows, columns, shape, batch }
    }

    /// Returns the column of each aggregate for some ascending labels.
    fn sweep(&self, labels: &[i64]) -> Vec<ArrayRef> {
        self.try_sweep(labels).unwrap()
    }

    fn try_sweep(&self, labels: &[i64]) -> lineate_aggregate::Result<Vec<ArrayRef>> {
        let mut rows: Vec<(&Event, u32)> = self.events.iter().zip(0..).collect();
        rows.sort_by_key(|(event, _)| order(event));
        let version = |&(event, row): &(&Event, u32)| Version {
            time: event.rank.event_time.0,
            visible: event.visible_at,
            row,
            id_row: row,
            deleted: event.deleted,
        };
        let mut sweep = Sweep::new(&self.windows, labels.len());
        sweep.answer(
            &self.columns,
            &rows.iter().map(version).collect::<Vec<_>>(),
            labels,
            Sweep::exact_start,
        );
        sweep.finish()
    }

    fn check_sweep(&self, labels: &[i64], seed: usize) {
        let columns = self.sweep(labels);
        for (row, at) in labels.iter().enumerate() {
            let answers = columns.iter().map(|column| Some(answer_in(column, row)));
            self.compare(answers.collect(), self.events.len(), *at, seed);
        }
    }

    fn event_row(&self, row: usize) -> EventRow {
        let Event { rank, visible_at, deleted, .. } = self.events[row];
        EventRow { row, rank, visible_at: TimestampUs(visible_at), deleted }
    }

    fn offer(&self, tree: &mut EventTree, row: usize) -> bool {
        tree.offer(&self.shape, &self.batch, self.event_row(row))
    }

    /// Folds the rows before a time as old ones, and no others. The times of these tests are far shorter than a day.
    fn folding_before(&self, before: i64, now: i64) -> Folding {
        let mut folding = Folding::new(&self.shape, TimestampUs(now), TimestampUs(now)..=TimestampUs(now));
        (folding.windows_from, folding.singles_from, folding.recent_from) = (before, before, before);
        folding
    }

    /// Gives a builder some rows in the order of their times.
    fn build(&self, mut builder: TreeBuilder<'_>, rows: impl Iterator<Item = usize>) -> EventTree {
        let mut rows: Vec<usize> = rows.collect();
        rows.sort_by_key(|row| self.events[*row].rank.event_time);
        rows.into_iter().for_each(|row| builder.push(&self.batch, self.event_row(row)));
        builder.finish()
    }

    /// Compares a lookup with the definition, applied to the first `offered` rows.
    fn check(&self, tree: &EventTree, offered: usize, at: i64, seed: usize) {
        let mut answers = vec![None; self.aggregates.len()];
        let collect = |feature: usize, value| assert!(answers[feature].replace(answer_of(value)).is_none());
        tree.read(&self.shape, TimestampUs(at), collect).unwrap();
        self.compare(answers, offered, at, seed);
    }

    fn compare(&self, answers: Vec<Option<Answer>>, offered: usize, at: i64, seed: usize) {
        let winners = self.winners(offered, at);
        for (aggregate, answer) in self.aggregates.iter().zip(answers) {
            let end = at - aggregate.offset.map_or(0, |offset| offset.0);
            let end = aggregate.step.map_or(end, |step| end.div_euclid(step.0) * step.0);
            let start = if aggregate.over_all.is_some() { i64::MIN } else { end - aggregate.window.0 };
            let events = winners.iter().map(|event| (event.rank.event_time.0, *event));
            let events = events.filter(|(time, _)| (start..end).contains(time));
            let values = events.clone().filter_map(|(time, event)| Some((time, value_of(aggregate, event)?)));
            let expected = match aggregate.function {
                _ if aggregate.by.is_some() => by_groups(aggregate, events.map(|(_, event)| event)),
                DecayedSum { half_life } => {
                    decayed(values.map(|(time, value)| (time, number(&value))), half_life.0, at)
                }
                DecayedCount { half_life } => decayed(values.map(|(time, _)| (time, 1.0)), half_life.0, at),
                function => by_definition(function, values.map(|(_, value)| value).collect()),
            };
            assert_eq!(answer, Some(expected), "seed {seed}, {:?}: {aggregate} at {at}", self.identity);
        }
    }

    /// The versions that count at a time, from the highest rank.
    fn winners(&self, offered: usize, at: i64) -> Vec<&Event> {
        let mut winners: BTreeMap<_, &Event> = BTreeMap::new();
        for (row, event) in self.events[..offered].iter().enumerate() {
            let id = match self.identity {
                Identity::Row => Err(row),
                Identity::Time => Ok(0),
                Identity::Integer | Identity::TextAndInteger => event.id.ok_or(row),
            };
            if event.visible_at <= at && event.rank.event_time.0 < at {
                let winner = winners.entry((event.rank.event_time, id)).or_insert(event);
                if order(event) > order(winner) {
                    *winner = event;
                }
            }
        }
        let mut winners: Vec<&Event> = winners.into_values().filter(|event| !event.deleted).collect();
        winners.sort_by_key(|event| std::cmp::Reverse(order(event)));
        winners
    }
}

impl Random {
    /// SplitMix64.
    pub(crate) fn below(&mut self, end: i64) -> i64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ mixed >> 31) % end as u64) as i64
    }

    /// Mostly little, and now and then up to `longest`.
    pub(crate) fn delay(&mut self, longest: i64) -> i64 {
        if self.below(15) == 0 { self.below(longest) } else { self.below(3) }
    }
}

pub(crate) fn aggregate(function: AggregateFunction, column: &str, window: i64) -> Aggregate {
    let data_type = match column {
        "amount" => Some(DataType::Float64),
        "items" => Some(DataType::Int32),
        "shop" => Some(DataType::String),
        "online" => Some(DataType::Bool),
        _ => None,
    };
    let value =
        data_type.map(|data_type| EventExpression { text: column.into(), data_type, inputs: Vec::new() });
    let window = DurationUs(window);
    Aggregate {
        function,
        value,
        filter: None,
        bucket: Vec::new(),
        window,
        offset: None,
        over_all: None,
        step: None,
        step_zone: None,
        keeps_nulls: None,
        by: None,
    }
}

pub(crate) fn lifetime(function: AggregateFunction, column: &str) -> Aggregate {
    Aggregate { over_all: Some(true), ..aggregate(function, column, i64::MAX) }
}

/// Each aggregate as it is, with an offset, and with a step. The last two end at most `offset` early. A `last_k` also keeps its nulls.
pub(crate) fn with_offsets(aggregates: impl IntoIterator<Item = Aggregate>, offset: i64) -> Vec<Aggregate> {
    let mut all = Vec::new();
    for plain in aggregates {
        all.push(Aggregate { offset: Some(DurationUs(offset)), ..plain.clone() });
        all.push(Aggregate { step: Some(DurationUs(offset + 1)), ..plain.clone() });
        if matches!(plain.function, LastK { .. }) {
            let half = Some(DurationUs(offset / 2)).filter(|half| half.0 > 0);
            all.push(Aggregate { keeps_nulls: Some(true), offset: half, step: half, ..plain.clone() });
        }
        all.push(plain);
    }
    all
}

/// The functions of level 11, and one of each earlier kind for its offset.
fn further_functions(window: i64, offset: i64) -> Vec<Aggregate> {
    let half_life = DurationUs(window / 6 + 1);
    let functions = [
        (Sum, "amount"),
        (Max, "amount"),
        (Percentile { millionths: 500_000 }, "amount"),
        (Distinct, "amount"),
        (Distinct, "shop"),
        (LastK { k: 2 }, "shop"),
        (LastUnique { k: 4 }, "shop"),
        (LastUnique { k: 9 }, "items"),
        (TopK { k: 3 }, "shop"),
        (TopK { k: 4 }, "items"),
        (Mode, "shop"),
        (Mode, "items"),
        (Mode, "online"),
        (Histogram { k: 40 }, "shop"),
        (Histogram { k: 5 }, "items"),
        (Histogram { k: 2 }, "online"),
        (DecayedSum { half_life }, "amount"),
        (DecayedCount { half_life }, "amount"),
        (DecayedCount { half_life }, "*"),
    ];
    with_offsets(functions.map(|(function, column)| aggregate(function, column, window)), offset)
}

fn grouped(function: AggregateFunction, column: &str, by: &str, window: i64) -> Aggregate {
    Aggregate { by: aggregate(Count, by, window).value, ..aggregate(function, column, window) }
}

fn grouped_functions(window: i64, offset: i64) -> Vec<Aggregate> {
    let mut all =
        Vec::from([Count, Sum, Avg, Min, Max].map(|function| grouped(function, "amount", "shop", window)));
    let filter = aggregate(Count, "online", window).value;
    all.extend([
        grouped(Sum, "amount", "shop", window / 2),
        grouped(Count, "*", "shop", window),
        grouped(Count, "*", "shop", window / 2),
        grouped(Min, "items", "items", window),
        grouped(Max, "amount", "online", window),
        Aggregate { filter, ..grouped(Count, "*", "items", window) },
    ]);
    with_offsets(all, offset)
}

fn lifetimes(offset: i64) -> Vec<Aggregate> {
    let of_amounts =
        [Count, Sum, Avg, Variance, Min, Max, LastK { k: 3 }].map(|function| (function, "amount"));
    let lists = [(LastK { k: 5 }, "shop"), (LastUnique { k: 10 }, "shop"), (LastUnique { k: 9 }, "items")];
    with_offsets(
        of_amounts.into_iter().chain(lists).map(|(function, column)| lifetime(function, column)),
        offset,
    )
}

fn all_functions(windows: &[i64]) -> Vec<Aggregate> {
    let (median, p95) = (Percentile { millionths: 500_000 }, Percentile { millionths: 950_000 });
    let columns: [(&str, bool, &[AggregateFunction]); 6] = [
        ("amount", true, &[Count, Avg, Max]),
        ("amount", false, &[Count, Sum, Avg, Min, Max, Variance, Distinct, median, p95, LastK { k: 3 }]),
        ("items", false, &[Min, Distinct, LastK { k: 100 }]),
        ("shop", true, &[LastK { k: 1 }]),
        ("shop", false, &[Distinct, LastK { k: 5 }]),
        ("*", true, &[Count]),
    ];
    let online = EventExpression { text: "online".into(), data_type: DataType::Bool, inputs: Vec::new() };
    let mut aggregates = Vec::new();
    for (column, is_filtered, functions) in columns {
        for (&function, &window) in
            functions.iter().flat_map(|function| windows.iter().rev().map(move |window| (function, window)))
        {
            let filter = is_filtered.then(|| online.clone());
            aggregates.push(Aggregate { filter, ..aggregate(function, column, window) });
        }
    }
    for (column, &window) in ["items", "online", "shop"].into_iter().zip(windows.iter().cycle()) {
        let list = aggregate(LastK { k: 4 }, column, window);
        aggregates.push(Aggregate { filter: Some(online.clone()), keeps_nulls: Some(true), ..list });
    }
    aggregates
}

/// An event that is known a moment after it happens.
fn plain_event(time: i64) -> Event {
    let (created_time, commit_time) = (Some(TimestampUs(time + 1)), TimestampUs(time + 2));
    Event {
        rank: Rank { event_time: TimestampUs(time), created_time, commit_time, ordinal: 0 },
        visible_at: time + 2,
        deleted: false,
        id: Some(time),
        amount: Some((time % 1000) as f64 * UNIT),
        items: Some(1),
        shop: Some("shop".into()),
        online: true,
    }
}

/// Rows with ties, nulls, corrections and tombstones, of which some are late and some lie in the future.
fn history(random: &mut Random, rows: usize, duration: i64, has_odd_floats: bool) -> Vec<Event> {
    let mut events: Vec<Event> = Vec::new();
    for row in 0..rows as i64 {
        let (time, id) = match events.get(random.below(4 * row + 1) as usize) {
            Some(earlier) => (earlier.rank.event_time.0, earlier.id),
            None => (random.below(duration), Some(random.below(200)).filter(|id| *id >= 10)),
        };
        let created = (random.below(10) != 0).then_some(time + random.delay(duration));
        let commit = time + random.delay(duration) - random.delay(duration);
        let ordinal = if random.below(30) == 0 { row + (1 << 40) } else { row };
        let clock_correction = if random.below(10) == 0 { random.below(5) - 2 } else { 0 };
        let amount = match random.below(300) {
            0 if has_odd_floats => f64::NAN,
            1 if has_odd_floats => f64::INFINITY,
            2 if has_odd_floats => f64::NEG_INFINITY,
            3 => -0.0,
            4..150 => (random.below(40) - 10) as f64,
            _ => (random.below(1 << 48) - (1 << 46)) as f64 * UNIT,
        };
        events.push(Event {
            rank: Rank {
                event_time: TimestampUs(time),
                created_time: created.map(TimestampUs),
                commit_time: TimestampUs(commit),
                ordinal,
            },
            visible_at: time.max(created.unwrap_or(time)).max(commit + clock_correction),
            deleted: random.below(10) == 0,
            id,
            amount: (random.below(8) != 0).then_some(amount),
            items: (random.below(10) == 0).then_some(random.below(7) as i32 - 3),
            shop: (random.below(8) != 0).then_some("x".repeat(random.below(60) as usize)),
            online: random.below(3) == 0,
        });
    }
    events
}

fn float(value: f64) -> Answer {
    Answer::FloatBits(value.to_bits())
}

fn answer_of(value: Value) -> Answer {
    match value {
        Value::Null => Answer::Null,
        Value::Int32(value) => Answer::Int32(value),
        Value::Int64(value) => Answer::Int64(value),
        Value::Float64(value) => float(value),
        Value::List(items) => list_of(&items),
        Value::Column(column) => answer_in(&column, 0),
        Value::Float32(_) | Value::Decimal(_) => panic!("no aggregate has the type of {value:?}"),
    }
}

fn answer_in(column: &dyn Array, row: usize) -> Answer {
    match column.data_type() {
        _ if column.is_null(row) => Answer::Null,
        ArrowType::Boolean => Answer::Bool(column.as_boolean().value(row)),
        ArrowType::Int32 => Answer::Int32(column.as_primitive::<Int32Type>().value(row)),
        ArrowType::Int64 => Answer::Int64(column.as_primitive::<Int64Type>().value(row)),
        ArrowType::Float64 => float(column.as_primitive::<Float64Type>().value(row)),
        ArrowType::Utf8 => Answer::Text(column.as_string::<i32>().value(row).into()),
        ArrowType::Map(..) => {
            let entries = column.as_map().value(row);
            let keys = entries.column(0).as_string::<i32>().iter().map(|key| key.unwrap().to_owned());
            Answer::Map(
                keys.enumerate().map(|(entry, key)| (key, answer_in(entries.column(1), entry))).collect(),
            )
        }
        _ => list_of(&column.as_list::<i32>().value(row)),
    }
}

fn list_of(items: &dyn Array) -> Answer {
    Answer::List((0..items.len()).map(|item| answer_in(items, item)).collect())
}

fn value_of(aggregate: &Aggregate, event: &Event) -> Option<Answer> {
    let value = match aggregate.value.as_ref().map(|value| value.text.as_str()) {
        _ if aggregate.filter.is_some() && !event.online => return None,
        Some("amount") => event.amount.map(float),
        Some("items") => event.items.map(Answer::Int32),
        Some("online") => Some(Answer::Bool(event.online)),
        Some(_) => event.shop.clone().map(Answer::Text),
        None => Some(Answer::Null),
    };
    value.or(aggregate.keeps_nulls.map(|_| Answer::Null))
}

/// `values` begin with the highest rank.
fn by_definition(function: AggregateFunction, values: Vec<Answer>) -> Answer {
    let by_number = |a: &&Answer, b: &&Answer| number(a).total_cmp(&number(b));
    let count = values.len();
    let units = || values.iter().map(|value| (number(value) / UNIT) as i128);
    let not_finite = || values.iter().map(number).filter(|value| !value.is_finite()).reduce(|a, b| a + b);
    let sum = || not_finite().unwrap_or_else(|| units().sum::<i128>() as f64 * UNIT);
    let computed = |value: f64| float(if value.is_nan() { f64::NAN } else { value });
    match function {
        Count => Answer::Int64(count as i64),
        Distinct => Answer::Int64(values.iter().collect::<BTreeSet<_>>().len() as i64),
        Sum => computed(sum()),
        _ if count == 0 => Answer::Null,
        Avg => computed(sum() / count as f64),
        Min => values.iter().min_by(by_number).unwrap().clone(),
        Max => values.iter().max_by(by_number).unwrap().clone(),
        Variance if not_finite().is_some() => float(f64::NAN),
        Variance => {
            let spread = count as i128 * units().map(|x| x * x).sum::<i128>() - units().sum::<i128>().pow(2);
            float(spread as f64 * UNIT * UNIT / (count * count) as f64)
        }
        Percentile { millionths } => {
            let mut sorted: Vec<&Answer> = values.iter().collect();
            sorted.sort_by(by_number);
            let value = number(sorted[(count * millionths as usize).div_ceil(1_000_000).max(1) - 1]);
            let step = f64::from_bits(value.to_bits() & f64::INFINITY.to_bits()) / 128.0;
            float(if value.is_normal() { (value / step).round_ties_even() * step } else { value })
        }
        LastK { k } => Answer::List(values.iter().take(k as usize).cloned().collect()),
        LastUnique { k } => {
            let mut seen = BTreeSet::new();
            Answer::List(
                values.iter().filter(|value| seen.insert(*value)).take(k as usize).cloned().collect(),
            )
        }
        TopK { k } => Answer::List(most_frequent(&values, k).into_iter().map(|(value, _)| value).collect()),
        Mode => most_frequent(&values, 1).remove(0).0,
        Histogram { k } => {
            let entry = |(value, count): (Answer, i64)| (key_text(value), Answer::Int64(count));
            Answer::Map(most_frequent(&values, k).into_iter().map(entry).collect())
        }
        DecayedSum { .. } | DecayedCount { .. } => panic!("it needs the times"),
    }
}

/// The map of an aggregate with `by`, given the events in its window.
fn by_groups<'e>(aggregate: &Aggregate, events: impl Iterator<Item = &'e Event>) -> Answer {
    let of_keys = Aggregate { value: aggregate.by.clone(), ..aggregate.clone() };
    let mut groups: BTreeMap<Answer, Vec<Answer>> = BTreeMap::new();
    for (key, value) in events.filter_map(|event| value_of(&of_keys, event).zip(value_of(aggregate, event))) {
        groups.entry(key).or_default().push(value);
    }
    if groups.is_empty() {
        return Answer::Null;
    }
    let entries =
        groups.into_iter().map(|(key, values)| (key_text(key), by_definition(aggregate.function, values)));
    Answer::Map(entries.collect())
}

fn key_text(value: Answer) -> String {
    match value {
        Answer::Text(text) => text,
        Answer::Int32(integer) => integer.to_string(),
        Answer::Bool(truth) => truth.to_string(),
        other => panic!("{other:?} is no key of a map"),
    }
}

fn number(value: &Answer) -> f64 {
    match value {
        Answer::FloatBits(bits) => f64::from_bits(*bits),
        Answer::Int32(value) => f64::from(*value),
        other => panic!("{other:?} is no number"),
    }
}

fn most_frequent(values: &[Answer], k: u32) -> Vec<(Answer, i64)> {
    let mut counts: BTreeMap<Answer, i64> = BTreeMap::new();
    values.iter().for_each(|value| *counts.entry(value.clone()).or_default() += 1);
    let mut counts: Vec<(Answer, i64)> = counts.into_iter().collect();
    counts.sort_by_key(|(_, count)| -count);
    counts.truncate(k as usize);
    counts
}

/// The decayed sum of some amounts by their times. Within 12 half-lives, each term is a whole multiple of 2^-74.
fn decayed(amounts: impl Iterator<Item = (i64, f64)>, half_life: i64, at: i64) -> Answer {
    let mut series = vec![1.0_f64];
    (1..18_usize).for_each(|power| series.push(series[power - 1] * std::f64::consts::LN_2 / power as f64));
    let exp2 = |exponent: f64| series.iter().rev().fold(0.0, |sum: f64, factor| sum * exponent + factor);
    let fraction = |time: i64| time.rem_euclid(half_life) as f64 / half_life as f64;
    let (mut units, mut not_finite) = (0_i128, 0.0_f64);
    for (time, amount) in amounts {
        let (term, age) =
            (amount * exp2(fraction(time)), at.div_euclid(half_life) - time.div_euclid(half_life));
        assert!(age <= 12);
        match term.is_finite() {
            true => units += (term * (1_i128 << (74 - age)) as f64) as i128,
            false => not_finite += term,
        }
    }
    let sum = if not_finite == 0.0 {
        units as f64 / (1_i128 << 74) as f64 * exp2(-fraction(at))
    } else {
        not_finite
    };
    float(if sum.is_nan() { f64::NAN } else { sum })
}

/// A missing created time counts as the commit time.
fn order(event: &Event) -> (TimestampUs, TimestampUs, TimestampUs, i64) {
    let Rank { event_time, created_time, commit_time, ordinal } = event.rank;
    (event_time, created_time.unwrap_or(commit_time), commit_time, ordinal)
}
