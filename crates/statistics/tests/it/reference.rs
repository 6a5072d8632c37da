//! The limits of monitors: how often chance exceeds them, and which movements they allow for.

use lineate_statistics::reference::{Learner, Reference, Tally, Windows};

use super::*;

/// Numbers from 0 to below 1 (SplitMix64).
struct Chance(u64);

impl Chance {
    fn next(&mut self) -> f64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed >> 11) as f64 / (1_u64 << 53) as f64
    }

    fn numbers(&mut self, rows: usize, of: impl Fn(f64) -> f64) -> ArrayRef {
        floats((0..rows).map(|_| of(self.next())))
    }

    fn texts(&mut self, rows: usize, of: impl Fn(f64) -> f64) -> ArrayRef {
        Arc::new(StringArray::from_iter_values((0..rows).map(|_| of(self.next()).floor().to_string())))
    }
}

/// Learns from the windows 0, 1 and so on.
fn learned(windows: u32, column: impl FnMut(u32) -> ArrayRef) -> Reference {
    learned_from(0, windows, column)
}

/// The same, with a first window so many days after the start of 1970.
fn learned_from(first: i64, windows: u32, mut column: impl FnMut(u32) -> ArrayRef) -> Reference {
    let columns: Vec<ArrayRef> = (0..windows).map(&mut column).collect();
    let of_rows = columns.iter().zip(0..).flat_map(|(column, window)| vec![window; column.len()]).collect();
    let windows = Windows { numbers: (first..first + i64::from(windows)).collect(), of_rows };
    let whole =
        arrow::compute::concat(&columns.iter().map(AsRef::as_ref).collect::<Vec<_>>()).expect("joins");
    let mut learner = Learner::new(profile(&whole), &windows);
    learner.add(&whole).expect("reads");
    learner.finish()
}

fn counted(reference: &Reference, window: u32, column: &ArrayRef) -> Tally {
    let mut tally = reference.tally(i64::from(window));
    reference.count(column, &mut tally).expect("reads");
    tally
}

/// The statistics that are above their limits.
fn above(reference: &Reference, window: u32, column: &ArrayRef) -> Vec<&'static str> {
    let measures = reference.measures(&counted(reference, window, column), None);
    measures.into_iter().filter(|measure| measure.is_above()).map(|measure| measure.statistic).collect()
}

#[test]
fn chance_exceeds_a_limit_in_few_windows() {
    let mut chance = Chance(1);
    for (values, windows, rows) in
        [(3.0, 1, 100), (60.0, 20, 200), (150.0, 5, 400), (5_000.0, 20, 100), (1e9, 20, 200)]
    {
        // Small numbers are frequent, and there is a long tail.
        let skewed = |share: f64| values * share.powi(3);
        let reference = learned(windows, |_| chance.texts(rows, skewed));
        let alarms =
            (0..200).filter(|_| !above(&reference, 30, &chance.texts(rows, skewed)).is_empty()).count();
        assert!(alarms <= 4, "{alarms} of 200 windows, with {values} values");
    }
}

#[test]
fn a_change_that_is_spread_over_many_texts_is_noticed() {
    let mut chance = Chance(2);
    let reference = learned(20, |_| chance.texts(1_000, |share| 5_000.0 * share));
    assert_eq!(above(&reference, 20, &chance.texts(1_000, |share| 200.0 * share)), ["variation"]);
    assert_eq!(above(&reference, 20, &chance.texts(1_000, |share| 5_000.0 * (1.0 + share))), ["outside"]);
}

#[test]
fn lost_rare_texts_are_noticed_if_the_window_should_have_them() {
    let mut chance = Chance(4);
    // Also with more texts than are sampled, and with more windows than are recent.
    for (values, windows, rows) in [(2_000.0, 14, 8_000), (300.0, 70, 1_200), (20_000.0, 2, 150_000)] {
        let reference = learned(windows, |_| chance.texts(rows, |share| values * share));
        let mut served = |kept: f64, rows: f64| chance.texts(rows as usize, |share| values * kept * share);
        let clean = served(1.0, 12.0 * values);
        assert!(above(&reference, 200, &clean).is_empty(), "{values}");
        assert!(!reference.can_miss_lost_texts(&counted(&reference, 200, &clean)), "{values}");
        for kept in [0.5, 0.8] {
            assert!(
                above(&reference, 200, &served(kept, 12.0 * values)).contains(&"lost"),
                "{values}, {kept}"
            );
        }
        assert!(reference.can_miss_lost_texts(&counted(&reference, 200, &served(0.5, values))), "{values}");
    }
}

#[test]
fn rare_texts_are_not_lost_because_users_return_or_values_come_and_go() {
    let mut chance = Chance(5);
    let reference = learned(14, |_| chance.texts(8_000, |share| 2_000.0 * share));
    for (users, times) in [(1_000, 20), (2_000, 5), (3_000, 10), (6_000, 4)] {
        let once = chance.texts(users, |share| 2_000.0 * share);
        let repeated = arrow::compute::concat(&vec![once.as_ref(); times]).expect("joins");
        assert!(!above(&reference, 14, &repeated).contains(&"lost"), "{users} users");
    }
    let mut shops =
        |day: u32, rows| chance.texts(rows, |share| share * if day % 7 < 5 { 400.0 } else { 200.0 });
    for rows in [300, 600, 1_200, 1_800, 4_000] {
        let reference = learned(14, |day| shops(day, rows));
        assert!(!above(&reference, 19, &shops(19, 8_000)).contains(&"lost"), "{rows} rows a day");
    }
    let mut products = |day: u32| chance.texts(4_000, |share| 400.0 * share + f64::from(5 * day));
    assert!(!above(&learned(14, &mut products), 45, &products(45)).contains(&"lost"));
}

#[test]
fn a_value_is_lost_only_if_it_was_to_be_expected() {
    let flags = |rows: u32, set: u32| floats((0..rows).map(|row| f64::from(u8::from(row < set))));
    let daily = learned(28, |_| flags(1_000, 10));
    assert_eq!(above(&daily, 28, &flags(600, 0)), ["lost"]);
    assert!(above(&daily, 28, &flags(200, 0)).is_empty());
    let on_workdays = learned(28, |day| flags(1_000, if day % 7 < 5 { 20 } else { 0 }));
    assert!(above(&on_workdays, 33, &flags(1_000, 0)).is_empty());
}

#[test]
fn a_trend_may_go_on_but_neither_jump_nor_start_anew() {
    let mut chance = Chance(3);
    for sign in [1.0, -1.0] {
        let mut total =
            |day: u32, factor: f64| chance.numbers(300, |rate| sign * factor * rate * f64::from(day + 10));
        let reference = learned(30, |day| total(day, 1.0));
        assert!(reference.has_trend());
        for day in [30, 60, 400] {
            assert!(above(&reference, day, &total(day, 1.0)).is_empty(), "{day}");
            assert!(above(&reference, day, &total(day, 100.0)).contains(&"outside"), "{day}");
            assert!(above(&reference, day, &total(day, 0.0)).contains(&"distance"), "{day}");
        }
    }
}

/// The month of a day since 1970, from 1 to 12.
fn month(day: u32) -> u32 {
    let date = arrow::temporal_conversions::date32_to_datetime(day as i32).expect("a date");
    date.to_string().split('-').nth(1).expect("a month").parse().expect("a number")
}

#[test]
fn whole_and_unrounded_rates_are_no_parts_of_dates() {
    let courses =
        [[425.0, 450.0, 475.0], [4.0, 5.0, 6.0], [5.0, 4.0, 3.0], [0.042_513_7, 0.044_871_3, 0.047_338_9]];
    for rates in courses {
        let reference = learned(60, |day| floats([rates[day as usize / 20]; 100]));
        assert_eq!(reference.why_not_compared(None), None, "{rates:?}");
        assert!(above(&reference, 61, &floats([rates[2] * 1.05; 100])).is_empty(), "{rates:?}");
        assert_eq!(above(&reference, 61, &floats([rates[1] * 3.0; 100])), ["outside"], "{rates:?}");
    }
}

#[test]
fn a_month_that_is_written_a_week_late_may_begin_again() {
    // Training is from October to December.
    let column = |day: u32| floats([f64::from(month(day - 7)); 100]);
    let reference = learned_from(285, 75, |day| column(285 + day));
    assert!(above(&reference, 380, &column(380)).is_empty());
}

#[test]
fn parts_of_dates_pass_however_much_of_their_cycle_was_seen() {
    let parts: [fn(u32) -> u32; 3] = [|day| day % 7, |day| day % 30, month];
    for (part, days) in parts.into_iter().flat_map(|part| [10, 45, 400, 1_100].map(|days| (part, days))) {
        for as_text in [false, true] {
            let column = |day: u32| match (part(day + 25), as_text) {
                (value, true) => texts(&[value.to_string().as_str(); 100]),
                (value, false) => floats([f64::from(value); 100]),
            };
            let reference = learned_from(25, days, column);
            let alarms =
                (days..days + 360).filter(|day| !above(&reference, *day + 25, &column(*day)).is_empty());
            assert_eq!(alarms.count(), 0, "{} after {days} days, as text: {as_text}", part(359));
        }
    }
}

#[test]
fn bars_count_each_row_once_and_name_the_value_of_a_collapse() {
    let mut chance = Chance(4);
    let numbers = learned(2, |_| chance.numbers(500, |share| share));
    let postcodes = learned(2, |_| chance.texts(500, |share| 5_000.0 * share));
    for (reference, served, label) in
        [(numbers, floats([7.0; 40]), "x > 0.9"), (postcodes, texts(&["unknown"; 40]), "unknown")]
    {
        let bars = reference.bars(&counted(&reference, 2, &served));
        assert_eq!(bars.iter().map(|bar| bar.trained).sum::<u64>(), 1_000);
        assert!(bars.iter().any(|bar| bar.served == 40 && bar.label.starts_with(label)), "{bars:?}");
    }
}

#[test]
fn an_interest_rate_is_no_part_of_a_date_but_the_sine_of_the_month_is() {
    for unit in [1.0_f64, 0.01] {
        let rate = |percent: f64| floats([percent * unit; 100]);
        let reference = learned(60, |day| rate(4.25 + 0.25 * f64::from(day / 20)));
        assert_eq!(reference.why_not_compared(None), None);
        for percent in [4.0, 4.75, 5.25] {
            assert!(above(&reference, 61, &rate(percent)).is_empty(), "{percent}");
        }
        for percent in [0.0, 0.0475, 9.5] {
            assert_eq!(above(&reference, 61, &rate(percent)), ["outside"], "{percent}");
        }
    }
    let sine = |day: u32| floats([(f64::from(day / 30 + 2) * std::f64::consts::TAU / 12.0).sin(); 100]);
    let reference = learned(60, sine);
    assert!((60..420).all(|day| above(&reference, day, &sine(day)).is_empty()));
}
