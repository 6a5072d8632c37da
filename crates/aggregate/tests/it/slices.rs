//! A key that is swept in slices has the results of one that is swept at once, in every bit.

use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, Float64Array, Int32Array};
use lineate_aggregate::{EventColumns, Input, Slices, Sweep, Version, Windows};
use lineate_types::{
    AggregateFunction::{Avg, Count, DecayedSum, Distinct, LastK, LastUnique, Max, Min, Sum, Variance},
    DurationUs,
};

use crate::tree::{Random, aggregate, lifetime, with_offsets};

const ROWS: u32 = 400;
const DURATION: i64 = 300;

#[test]
fn results_do_not_depend_on_the_cuts() {
    for seed in 0..24 {
        let (mut random, is_on_time) = (Random(seed), seed % 2 == 0);
        let functions = [Count, Sum, Avg, Min, Max, Variance].into_iter().take(5 + seed as usize / 2 % 2);
        let aggregates = functions.flat_map(|function| {
            let windows = [("amount", 7), ("amount", 120), ("items", 40)];
            windows
                .map(|(value, over)| aggregate(function, value, over))
                .into_iter()
                .chain([lifetime(function, "amount")])
        });
        let further = [
            aggregate(DecayedSum { half_life: DurationUs(1) }, "amount", 256),
            lifetime(LastK { k: 4 }, "amount"),
            lifetime(LastUnique { k: 6 }, "items"),
        ];
        let windows = Windows::new(&with_offsets(aggregates.chain(further), 30)).unwrap();
        let amounts: Float64Array = (0..ROWS)
            .map(|_| match random.below(150) {
                0 => Some([f64::NAN, f64::NEG_INFINITY, 1e200, -0.0][random.below(4) as usize]),
                1..20 => None,
                _ => Some((random.below(9_000) - 900) as f64 / 100.0),
            })
            .collect();
        let items: Int32Array = (0..ROWS).map(|_| random.below(9) as i32 - 4).collect();
        let ids: BooleanArray = (0..ROWS).map(|_| Some(random.below(2) == 0)).collect();
        let [amounts, items, ids]: [ArrayRef; 3] = [Arc::new(amounts), Arc::new(items), Arc::new(ids)];
        let all_events: ArrayRef = Arc::new(BooleanArray::from(vec![true; ROWS as usize]));
        let column = |input: &Input| match &input.value {
            Some(value) => Arc::clone(if value.text == "amount" { &amounts } else { &items }),
            None => Arc::clone(&all_events),
        };
        let (inputs, ids): (Vec<ArrayRef>, _) = (windows.inputs().iter().map(column).collect(), [ids]);
        let columns = EventColumns::new(&windows, &inputs, (!is_on_time).then_some(&ids[..])).unwrap();
        let mut versions: Vec<Version> = (0..ROWS)
            .map(|row| {
                let (time, delay) = (random.below(DURATION), if is_on_time { 0 } else { random.delay(90) });
                Version { time, visible: time + delay, row, id_row: row, deleted: random.below(20) == 0 }
            })
            .collect();
        versions.sort_by_key(|version| version.time);
        let mut labels: Vec<i64> = (0..80).map(|_| random.below(2 * DURATION) - 20).collect();
        labels.sort_unstable();

        let (mut whole, mut sliced) = (Sweep::new(&windows, 0), Sweep::new(&windows, 0));
        whole.answer(&columns, &versions, &labels, Sweep::exact_start);
        let mut slices = Slices::new(&mut sliced, &labels).unwrap();
        let (length, half) = (1 + random.below(100), random.below(80) as usize);
        for slice in versions.chunk_by(|a, b| a.time / length == b.time / length) {
            slices.add(&columns, slice, 0..half);
            slices.add(&columns, slice, half..labels.len());
        }
        slices.finish();
        // Arrays of floats are compared by their bytes.
        assert_eq!(sliced.finish().unwrap(), whole.finish().unwrap(), "seed {seed}");
    }
}

#[test]
fn a_function_that_needs_whole_windows_takes_no_slices() {
    let windows = Windows::new(&[aggregate(Sum, "amount", 5), aggregate(Distinct, "items", 5)]).unwrap();
    assert!(Slices::new(&mut Sweep::new(&windows, 0), &[1]).is_none());
}
