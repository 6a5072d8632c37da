//! Decimals of up to 38 digits have the same results in a sweep, in slices and in a tree, while sums overflow and come back.
//!
//! `python/tests/test_decimal_windows.py` compares the results that are floats with Python's fractions.

use std::{collections::BTreeMap, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray, BooleanArray, Decimal128Array, Float64Array, Int32Array, Int64Array},
    datatypes::{DataType as ArrowType, Decimal128Type, Field, Schema},
};
use lineate_aggregate::{
    EventColumns, Slices, Sweep, Version, Windows,
    tree::{EventBatch, EventRow, EventTree, Folding, Shape, Value},
};
use lineate_segment::Rank;
use lineate_types::{
    Aggregate,
    AggregateFunction::{
        self, Avg, DecayedSum, Distinct, Histogram, LastK, LastUnique, Max, Min, Mode, Percentile, Sum, TopK,
        Variance,
    },
    DataType, DurationUs, EventExpression, TimestampUs,
};
use num_bigint::BigInt;

use crate::tree::{Random, aggregate, lifetime, with_offsets};

const DURATION: i64 = 600;
const WINDOW: i64 = 150;
const OFFSET: i64 = 10;
/// The precision and the scale of each tested type.
const TYPES: [(u8, u8); 5] = [(38, 9), (38, 0), (38, 38), (19, 2), (18, 2)];

/// A version of an event. A later row with its time replaces it.
#[derive(Debug, Clone, Copy)]
struct Payment {
    time: i64,
    visible: i64,
    deleted: bool,
    digits: Option<i128>,
}

/// The payments of one key, in the order of their ranks, and some aggregates of them.
struct Case {
    precision: u8,
    scale: u8,
    payments: Vec<Payment>,
    aggregates: Vec<Aggregate>,
    windows: Windows,
    labels: Vec<i64>,
}

#[test]
fn sums_and_extremes_equal_those_of_big_integers() {
    let (mut overflows, mut returns) = (0, 0);
    for seed in 0..10 {
        let case = Case::new(seed, |of| [Sum, Min, Max].map(|function| of(function, WINDOW)).to_vec());
        let (found, mut was_null) = (case.sweep(), false);
        for (row, label) in case.labels.iter().enumerate() {
            let counted = case.digits_in_window(*label);
            let total: BigInt = counted.iter().copied().map(BigInt::from).sum();
            let sum = i128::try_from(total).ok().filter(|sum| sum.unsigned_abs() < 10_u128.pow(38));
            let expected = [sum, counted.iter().copied().min(), counted.iter().copied().max()];
            for (column, expected) in found.iter().zip(expected) {
                let column = column.as_primitive::<Decimal128Type>();
                assert_eq!(
                    column.is_valid(row).then(|| column.value(row)),
                    expected,
                    "seed {seed} at {label}"
                );
            }
            overflows += usize::from(sum.is_none());
            returns += usize::from(was_null && sum.is_some());
            was_null = sum.is_none();
        }
    }
    assert!(overflows > 20 && returns > 5, "{overflows} overflows, of which {returns} ended");
}

#[test]
fn slices_with_columns_of_their_own_equal_one_sweep() {
    for seed in 0..10 {
        let case = Case::new(seed, |of| {
            let mut all = vec![of(DecayedSum { half_life: DurationUs(9) }, WINDOW)];
            for function in [Sum, Avg, Variance, Min, Max] {
                all.extend([of(function, WINDOW), over_all(of(function, 0))]);
            }
            with_offsets(all, OFFSET)
        });
        let mut sweep = Sweep::new(&case.windows, 0);
        let mut slices = Slices::new(&mut sweep, &case.labels).unwrap();
        // Some of these slices have only short values.
        for slice in case.payments.chunk_by(|a, b| a.time / 7 == b.time / 7) {
            slices.add(&case.columns(slice), &versions(slice), 0..case.labels.len());
        }
        slices.finish();
        assert_eq!(sweep.finish().unwrap(), case.sweep(), "seed {seed}");
    }
}

#[test]
fn trees_equal_sweeps_before_and_after_they_fold() {
    for seed in 0..10 {
        let case = Case::new(seed, all_functions);
        let shape = Shape::new(&case.windows, Some(&Schema::new(Vec::<Field>::new())));
        let batch = EventBatch::new(&shape, case.payments.len(), &case.inputs(&case.payments), &[]).unwrap();
        let mut tree = EventTree::default();
        let mut arrivals: Vec<(usize, &Payment)> = case.payments.iter().enumerate().collect();
        arrivals.sort_by_key(|(_, payment)| payment.visible);
        for (row, &Payment { time, visible, deleted, .. }) in arrivals {
            let (event_time, visible_at) = (TimestampUs(time), TimestampUs(visible));
            let rank = Rank { event_time, created_time: None, commit_time: visible_at, ordinal: row as i64 };
            tree.offer(&shape, &batch, EventRow { row, rank, visible_at, deleted });
        }

        let swept = case.sweep();
        for (row, label) in case.labels.iter().enumerate() {
            if seed % 2 == 1 {
                let mut folding =
                    Folding::new(&shape, TimestampUs(*label), TimestampUs(*label)..=TimestampUs(*label));
                folding.windows_from = label - WINDOW - 2 * OFFSET;
                tree.tidy(&shape, &folding);
            }
            let compare = |position: usize, value: Value| {
                let about = format!("seed {seed}: {} at {label}", case.aggregates[position]);
                assert_is(value, &swept[position].slice(row, 1), &about);
            };
            tree.read(&shape, TimestampUs(*label), compare).unwrap();
        }
    }
}

impl Case {
    /// `aggregates` gets a function that makes an aggregate of the prices, given its function and window.
    fn new(
        seed: u64,
        aggregates: impl Fn(&dyn Fn(AggregateFunction, i64) -> Aggregate) -> Vec<Aggregate>,
    ) -> Self {
        let (mut random, (precision, scale)) = (Random(seed), TYPES[seed as usize % TYPES.len()]);
        let mut payments = Vec::new();
        for time in 0..DURATION {
            // In some cases no event is late or replaced, so that the sweep takes other ways.
            let is_on_time = seed % 3 == 2;
            let mut visible = time;
            for version in 0..if is_on_time { 1 } else { 1 + random.below(6) / 4 } {
                visible += if is_on_time { 0 } else { random.delay(90) + version * random.below(WINDOW) };
                let digits = (random.below(9) > 0).then(|| random_digits(&mut random, precision));
                payments.push(Payment { time, visible, deleted: random.below(12) == 0, digits });
            }
        }
        let data_type = DataType::Decimal { precision, scale };
        let price = EventExpression { text: "price".into(), data_type, inputs: Vec::new() };
        let aggregates = aggregates(&|function, window| Aggregate {
            value: Some(price.clone()),
            ..aggregate(function, "", window)
        });
        let (windows, labels) =
            (Windows::new(&aggregates).unwrap(), (0..DURATION + 2 * WINDOW).step_by(23).collect());
        Self { precision, scale, payments, aggregates, windows, labels }
    }

    fn inputs(&self, payments: &[Payment]) -> Vec<ArrayRef> {
        let prices: Decimal128Array = payments.iter().map(|payment| payment.digits).collect();
        let prices = prices.with_precision_and_scale(self.precision, self.scale as i8).unwrap();
        let items: Int32Array = payments.iter().map(|payment| (payment.time % 3) as i32).collect();
        let columns = self.windows.inputs().iter().map(|input| -> ArrayRef {
            match input.data_type() {
                DataType::Decimal { .. } => Arc::new(prices.clone()),
                DataType::Int32 => Arc::new(items.clone()),
                _ => Arc::new(BooleanArray::from(vec![true; payments.len()])),
            }
        });
        columns.collect()
    }

    fn columns(&self, payments: &[Payment]) -> EventColumns {
        EventColumns::new(&self.windows, &self.inputs(payments), Some(&[])).unwrap()
    }

    fn sweep(&self) -> Vec<ArrayRef> {
        let mut sweep = Sweep::new(&self.windows, 0);
        sweep.answer(
            &self.columns(&self.payments),
            &versions(&self.payments),
            &self.labels,
            Sweep::exact_start,
        );
        sweep.finish().unwrap()
    }

    /// The values that count in the plain window of a label.
    fn digits_in_window(&self, label: i64) -> Vec<i128> {
        let known = (self.payments.iter())
            .filter(|payment| payment.visible <= label && (label - WINDOW..label).contains(&payment.time));
        let latest: BTreeMap<i64, &Payment> = known.map(|payment| (payment.time, payment)).collect();
        latest.values().filter(|payment| !payment.deleted).filter_map(|payment| payment.digits).collect()
    }
}

/// Mostly short values, which repeat. The others are at the edge of a word or of the type, or have any length.
fn random_digits(random: &mut Random, precision: u8) -> i128 {
    let limit = 10_i128.pow(precision.into());
    let size = match random.below(30) {
        0 => limit - 1,
        1 => (1 << 63) + i128::from(random.below(3) - 1),
        2 | 3 => {
            (i128::from(random.below(i64::MAX)) * i128::from(random.below(i64::MAX))) >> random.below(100)
        }
        _ => random.below(9).into(),
    };
    size % limit * i128::from(2 * random.below(2) - 1)
}

fn all_functions(of: &dyn Fn(AggregateFunction, i64) -> Aggregate) -> Vec<Aggregate> {
    let (percentile, decayed) = (Percentile { millionths: 970_000 }, DecayedSum { half_life: DurationUs(9) });
    let bounded = [percentile, decayed, Distinct, Mode, TopK { k: 30 }, Histogram { k: 30 }];
    let mut all = bounded.map(|function| of(function, WINDOW)).to_vec();
    for function in [Sum, Avg, Variance, Min, Max, LastK { k: 5 }, LastUnique { k: 20 }] {
        all.extend([of(function, WINDOW), over_all(of(function, 0))]);
    }
    for function in [Sum, Avg, Min, Max] {
        all.push(Aggregate { by: aggregate(Sum, "items", 0).value, ..of(function, WINDOW) });
    }
    all.push(Aggregate { by: of(Sum, 0).value, ..of(Sum, WINDOW) });
    with_offsets(all, OFFSET)
}

fn over_all(bounded: Aggregate) -> Aggregate {
    Aggregate { value: bounded.value, ..lifetime(bounded.function, "") }
}

fn versions(payments: &[Payment]) -> Vec<Version> {
    let version = |(&Payment { time, visible, deleted, .. }, row): (&Payment, u32)| Version {
        time,
        visible,
        row,
        id_row: row,
        deleted,
    };
    payments.iter().zip(0..).map(version).collect()
}

/// Compares the result of a lookup with a column of one row. Arrays of floats are compared by their bytes.
fn assert_is(value: Value, expected: &ArrayRef, about: &str) {
    assert_eq!(matches!(value, Value::Null), expected.is_null(0), "{about}");
    let found: ArrayRef = match (value, expected.data_type()) {
        (Value::Null, _) => return,
        (Value::List(items), _) => return assert_eq!(&items, &expected.as_list::<i32>().value(0), "{about}"),
        (Value::Column(column), _) => column,
        (Value::Int64(value), _) => Arc::new(Int64Array::from(vec![value])),
        (Value::Float64(value), _) => Arc::new(Float64Array::from(vec![value])),
        (Value::Decimal(digits), data_type @ ArrowType::Decimal128(..)) => {
            Arc::new(Decimal128Array::from(vec![digits]).with_data_type(data_type.clone()))
        }
        (other, data_type) => panic!("{about} is {other:?}, but has the type {data_type}"),
    };
    assert_eq!(&found, expected, "{about}");
}
