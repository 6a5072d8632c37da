//! The statistics against brute force, and against figures of other programs.

mod reference;

use std::sync::Arc;

use arrow::array::{ArrayRef, Float64Array, Int64Array, StringArray, UInt64Array};
use lineate_statistics::{Drift, Kind, Profile, Summary, Values, histogram, limit, metrics, ranking, usual};
use proptest::{prelude::*, test_runner::RngSeed};

fn floats(values: impl IntoIterator<Item = f64>) -> ArrayRef {
    Arc::new(Float64Array::from_iter_values(values))
}

fn texts(values: &[&str]) -> ArrayRef {
    Arc::new(StringArray::from(values.to_vec()))
}

fn profile(column: &ArrayRef) -> Profile {
    let mut values = Values::new(Kind::of(column.data_type()));
    values.add(column).expect("reads");
    values.finish()
}

fn drift(reference: &ArrayRef, current: &ArrayRef) -> Drift {
    let Profile { bins, counts, .. } = profile(reference);
    let mut now = bins.no_rows();
    bins.count(current, &mut now).expect("reads");
    Drift::of(&bins, &counts, &now)
}

#[track_caller]
fn assert_near(found: Option<f64>, expected: f64) {
    assert!(found.is_some_and(|found| (found - expected).abs() < 1e-9), "{found:?} is not {expected}");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: RngSeed::Fixed(32), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn distance_is_within_a_percent_of_kolmogorov_smirnov(
        reference in prop::collection::vec(-300..300, 1..600),
        current in prop::collection::vec(-200..400, 1..300),
    ) {
        let below = |values: &[i32], at: i32| values.iter().filter(|value| **value <= at).count() as f64 / values.len() as f64;
        let exact = (-300..400).map(|at| (below(&reference, at) - below(&current, at)).abs()).fold(0.0, f64::max);
        let [before, now] = [&reference, &current].map(|values| floats(values.iter().map(|value| f64::from(*value) / 7.0)));
        let found = drift(&before, &now).distance.expect("has values");
        prop_assert!(found <= exact + 1e-12 && exact - found <= 0.01, "{found} and {exact}");
        let same = drift(&before, &before);
        prop_assert_eq!([same.distance, same.outside, same.psi, same.js], [Some(0.0); 4]);
    }
}

#[test]
fn values_that_are_not_finite_are_missing() {
    let found = profile(&floats([f64::NAN, 1.0, f64::INFINITY, -0.0, 0.0, 7.0]));
    assert_eq!((found.counts.missing, found.extremes, found.mean), (2, Some((0.0, 7.0)), Some(2.0)));
    assert_near(found.deviation, (34.0_f64 / 3.0).sqrt());
    assert_eq!(found.counts.bins, [0, 2, 0, 1, 0, 1, 0]);
    assert_eq!(histogram(&found.bins, &found.counts).as_deref(), Some("█▄▄"));
    let none = drift(&floats([1.0, 2.0]), &floats([f64::NAN]));
    assert_eq!((none.missing, none.distance, none.psi), (Some(1.0), None, None));
}

#[test]
fn extreme_values_stay_exact() {
    let integers: ArrayRef = Arc::new(Int64Array::from(vec![i64::MAX, i64::MAX - 1]));
    assert_eq!(profile(&integers).range.as_deref(), Some("9223372036854775806 … 9223372036854775807"));
    let unsigned: ArrayRef = Arc::new(UInt64Array::from(vec![u64::MAX, 3]));
    assert_eq!(profile(&unsigned).range.as_deref(), Some("3 … 18446744073709551615"));
    assert_eq!(profile(&floats([f64::MAX, f64::MAX])).mean, Some(f64::MAX));
}

#[test]
fn a_summary_in_parts_has_the_figures_of_the_profile() {
    let column = floats([f64::NAN, 1.0, f64::INFINITY, -2.5, 0.0, 7.0, f64::NEG_INFINITY]);
    let (whole, mut summary) = (profile(&column), Summary::new(Kind::Float));
    for (start, rows) in [(0, 1), (1, 3), (4, 3)] {
        summary.add(&column.slice(start, rows)).expect("reads");
    }
    assert_eq!((summary.rows, summary.missing), (7, whole.counts.missing));
    assert_eq!(summary.range().map(|(least, greatest)| format!("{least} … {greatest}")), whole.range);
    assert_near(summary.mean, 1.375);
}

#[test]
fn a_frequent_value_hides_no_change_beside_it() {
    let around_zero = |other: f64| floats([0.0; 80].into_iter().chain([other; 20]));
    let found = drift(&around_zero(1.0), &around_zero(-1.0));
    assert_near(found.distance, 0.2);
    assert_near(found.outside, 0.2);
}

#[test]
fn new_texts_are_outside() {
    let found = drift(&texts(&["a", "a", "a", "b"]), &texts(&["a", "b", "c", "c"]));
    assert_near(found.distance, 0.5);
    assert_near(found.outside, 0.5);
    assert_near(found.psi, 0.5 * 3_f64.ln() + 0.4999 * 5000_f64.ln());
    assert_near(found.js, (0.75 * 1.5_f64.log2() - 0.25 + 0.5) / 2.0);
    let many: Vec<String> = (0..101).map(|number| format!("{number:03}")).collect();
    let many = texts(&many.iter().map(String::as_str).collect::<Vec<_>>());
    assert_eq!(drift(&many, &texts(&["new"])).outside, None);
    assert_eq!(profile(&many).bins.described().get(99).map(|bin| bin.label.as_str()), Some("099"));
}

#[test]
fn limits_follow_the_windows_and_the_sample() {
    assert_eq!(usual(vec![0.5; 13]), None);
    assert_eq!(usual((1..=100).map(f64::from).rev().collect()), Some(98.0));
    assert_eq!(limit(0.0, 1_000_000, 1_000_000), 0.1);
    assert!((limit(0.2, 10_000, 1_000) - 0.264_657).abs() < 1e-6);
    assert!((metrics::tolerance(5_496, 32) - 0.100).abs() < 5e-5);
}

#[test]
fn scores_that_are_no_probabilities_have_no_accuracy() {
    for (low, high) in [(120.0, 870.0), (12.5, 87.5), (-2.0, 3.0), (-0.3, 0.4), (2.0, 5.0), (0.0, 100.0)] {
        let pairs = [(0.0, low), (1.0, high)];
        assert!(metrics::accuracy(&pairs, metrics::are_scores(&pairs)).is_err(), "{pairs:?}");
        assert_eq!(metrics::auc(&pairs), Ok(1.0));
    }
}

#[test]
fn ties_certainty_and_constant_labels_have_the_values_of_scikit_learn() {
    let tied = [(0.0, 0.1), (0.0, 0.4), (1.0, 0.35), (1.0, 0.8), (1.0, 0.4)];
    assert_near(metrics::average_precision(&tied).ok(), 0.80555555556);
    assert_near(metrics::log_loss(&tied, f64::EPSILON).ok(), 0.56108850942);
    assert_near(metrics::r2(&tied).ok(), 0.17291666667);
    assert_eq!(metrics::average_precision(&[(1.0, 0.0), (0.0, -0.0)]), Ok(0.5));

    let wrong = [(0.0, 1.0), (1.0, 0.0)];
    assert_near(metrics::log_loss(&wrong, f64::EPSILON).ok(), 36.0436533891);
    assert_eq!(metrics::r2(&wrong), Ok(-3.0));

    for label in [0.0, 1.0] {
        assert_eq!(metrics::average_precision(&[(label, 0.1), (label, 0.2)]), Ok(label));
    }
    assert_eq!(metrics::r2(&[(0.1, 0.1); 3]), Ok(1.0));
    assert_eq!(metrics::r2(&[(2.0, 2.0), (2.0, 3.0)]), Ok(0.0));
    assert!(metrics::r2(&[(1.0, 1.0)]).is_err());
    assert!(metrics::log_loss(&[(1.0, 1.5)], f64::EPSILON).is_err());
}

#[test]
fn metrics_are_those_of_the_textbook() {
    let pairs = [(0.0, 0.1), (0.0, 0.4), (1.0, 0.35), (1.0, 0.8), (1.0, 0.4)];
    assert_near(metrics::auc(&pairs).ok(), 0.75);
    assert_near(metrics::accuracy(&pairs, metrics::are_scores(&pairs)).ok(), 0.6);
    assert_near(metrics::brier(&pairs).ok(), 0.1985);
    assert_near(metrics::mae(&pairs).ok(), 0.39);
    assert_near(metrics::rmse(&pairs).ok(), 0.1985_f64.sqrt());
    let classes = [(1.0, 2.0), (0.0, 0.0)];
    assert_eq!(metrics::accuracy(&classes, metrics::are_scores(&classes)), Ok(0.5));
    assert!(metrics::auc(&[(1.0, 0.2), (1.0, 0.3)]).is_err() && metrics::brier(&classes).is_err());
}

#[test]
fn a_share_of_no_rows_is_zero_and_other_classes_need_the_mean() {
    let all = |found: metrics::ClassMetrics| [found.precision, found.recall, found.f1];
    let scores = [(1.0, 0.5), (1.0, 0.49), (1.0, 0.1), (-0.0, 0.9)];
    assert_eq!(metrics::of_positive_class(&scores, true).map(all), Ok([0.5, 1.0 / 3.0, 0.4]));
    for pair in [(0.0, 0.0), (1.0, 0.0), (0.0, 1.0)] {
        assert_eq!(metrics::of_positive_class(&[pair], false).map(all), Ok([0.0; 3]));
    }
    // The class 3 is only predicted, and the class 2 never.
    let classes = [(0.0, -0.0), (1.0, 1.0), (1.0, 3.0), (2.0, 3.0)];
    assert!(metrics::of_positive_class(&classes, false).is_err());
    let means = metrics::of_all_classes(&classes, false).expect("classes");
    assert_eq!((means.precision, means.recall), (0.5, 0.375));
    assert_near(Some(means.f1), 5.0 / 12.0);
}

#[test]
fn tied_rows_share_their_places_in_any_order() {
    let tied = vec![(0.0, 0.9), (2.0, 0.0), (0.0, -0.0), (1.0, 0.0), (1.0, -0.5)];
    let groups = [tied, vec![(0.0, 0.3), (0.0, 0.1)], vec![(3.0, 0.2)]];
    let second = 1.0 / 3_f64.log2();
    assert_near(ranking::ndcg(groups.iter().cloned(), 2).ok(), (second / (2.0 + second) + 1.0) / 3.0);
    assert_near(ranking::recall(groups.iter().cloned(), 2).ok(), (2.0 / 9.0 + 1.0) / 3.0);
    assert_near(ranking::recall(groups.iter().cloned(), u32::MAX).ok(), 2.0 / 3.0);
    let reversed = groups.iter().rev().map(|rows| rows.iter().rev().copied().collect::<Vec<_>>());
    assert_eq!(ranking::ndcg(reversed, 3), ranking::ndcg(groups.iter().cloned(), 3));
}

#[test]
fn rankings_that_say_nothing_about_a_model_have_no_metric() {
    for groups in [
        vec![],
        vec![vec![(1.0, 0.2)], vec![(0.0, 0.3)]],
        vec![vec![(1.0, 0.2), (1.0, 0.3)]],
        vec![vec![(1.0, 0.2), (-1.0, 0.3)]],
        vec![vec![(f64::MAX, 0.2), (f64::MAX, 0.1), (0.0, 0.3)]],
    ] {
        assert!(ranking::ndcg(groups.iter().cloned(), 2).is_err(), "{groups:?}");
    }
}
