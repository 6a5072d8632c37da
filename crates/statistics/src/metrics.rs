//! How good the outputs of a model are. Each function takes pairs of a label and an output, and says why if it has no value.

use std::collections::BTreeMap;

/// A label, and what the model returned for it.
pub type Pair = (f64, f64);
/// A metric, or why there is none.
pub type Measured = Result<f64, &'static str>;

/// Why there are no metrics of the label 1.
pub const NOT_BINARY: &str =
    "it needs the classes 0 and 1; for others, expect `precision_macro`, `recall_macro` or `f1_macro`";
/// Scores from here on predict the label 1.
const THRESHOLD: f64 = 0.5;
/// If all labels are 0 or 1, an output from here on is not taken for a further class.
const MOST_CLASSES: f64 = 10.0;
/// The most classes whose hits are counted.
const COUNTED_CLASSES: usize = 1_000_000;

/// The precision, recall and F1 of a class, or their means over classes. A share of no rows is 0, as in scikit-learn.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ClassMetrics {
    /// The share of the predictions of the class that are right.
    pub precision: f64,
    /// The share of the labels of the class that are predicted.
    pub recall: f64,
    /// The harmonic mean of both.
    pub f1: f64,
}

/// How many rows have a class as their label, as their prediction, and as both.
#[derive(Debug, Clone, Copy, Default)]
struct Hits {
    labelled: u64,
    predicted: u64,
    both: u64,
}

impl Hits {
    fn metrics(&self) -> ClassMetrics {
        let share = |part: u64, all: u64| part as f64 / all.max(1) as f64;
        ClassMetrics {
            precision: share(self.both, self.predicted),
            recall: share(self.both, self.labelled),
            f1: share(2 * self.both, self.labelled + self.predicted),
        }
    }
}

/// Whether outputs are scores for labels of 0 and 1, and not classes. Whole numbers are scores if one is negative or large, or if most
/// are neither 0 nor 1.
pub fn are_scores(pairs: &[Pair]) -> bool {
    let is_class = |output: f64| output.fract() == 0.0 && (0.0..MOST_CLASSES).contains(&output);
    let others = pairs.iter().filter(|(_, output)| !is_binary(*output)).count();
    pairs.iter().all(|(label, _)| is_binary(*label))
        && (2 * others > pairs.len() || pairs.iter().any(|(_, output)| !is_class(*output)))
}

/// The share of the labels that are predicted. `are_scores` is that of all rows, also if these are only some.
pub fn accuracy(pairs: &[Pair], are_scores: bool) -> Measured {
    check_classes(pairs, are_scores)?;
    mean(pairs, |(label, output)| f64::from(u8::from(label == predicted(output, are_scores))))
}

/// The metrics of the label 1. `are_scores` is as for [`accuracy`].
///
/// # Errors
/// There are other classes than 0 and 1, or none.
pub fn of_positive_class(pairs: &[Pair], are_scores: bool) -> Result<ClassMetrics, &'static str> {
    let hits = hits(pairs, are_scores)?;
    if !hits.keys().all(|class| is_binary(f64::from_bits(*class))) {
        return Err(NOT_BINARY);
    }
    Ok(hits.get(&1_f64.to_bits()).copied().unwrap_or_default().metrics())
}

/// The means of the metrics of all classes that occur as a label or a prediction. `are_scores` is as for [`accuracy`].
///
/// # Errors
/// There are no classes, or too many.
pub fn of_all_classes(pairs: &[Pair], are_scores: bool) -> Result<ClassMetrics, &'static str> {
    let classes: Vec<ClassMetrics> = hits(pairs, are_scores)?.values().map(Hits::metrics).collect();
    let over_classes = |of: fn(&ClassMetrics) -> f64| sorted_mean(classes.iter().map(of).collect());
    Ok(ClassMetrics {
        precision: over_classes(|class| class.precision),
        recall: over_classes(|class| class.recall),
        f1: over_classes(|class| class.f1),
    })
}

/// The chance that a label of 1 has a higher score than one of 0. Ties count half.
pub fn auc(pairs: &[Pair]) -> Measured {
    check_binary(pairs)?;
    let mut sorted = pairs.to_vec();
    sorted.sort_unstable_by(|(_, left), (_, right)| left.total_cmp(right));
    let (mut positives, mut negatives, mut ordered) = (0.0, 0.0, 0.0);
    for equal in sorted.chunk_by(|(_, left), (_, right)| left == right) {
        let positive: f64 = equal.iter().map(|(label, _)| label).sum();
        let negative = equal.len() as f64 - positive;
        ordered += positive * (negatives + negative / 2.0);
        (positives, negatives) = (positives + positive, negatives + negative);
    }
    if positives * negatives > 0.0 {
        Ok(ordered / (positives * negatives))
    } else {
        Err("all labels are the same")
    }
}

/// The mean, over the labels of 1, of the precision among all rows with at least their score. It is 0 without such labels.
pub fn average_precision(pairs: &[Pair]) -> Measured {
    check_binary(pairs)?;
    if pairs.is_empty() {
        return Err("there are no labels");
    }
    let mut sorted = pairs.to_vec();
    sorted.sort_unstable_by(|(_, left), (_, right)| right.total_cmp(left));
    let mut rows = 0_usize;
    let mut positives = 0_f64;
    let mut precisions = 0_f64;
    // No threshold separates equal scores, so their rows share one precision.
    for equal in sorted.chunk_by(|(_, left), (_, right)| left == right) {
        let positive: f64 = equal.iter().map(|(label, _)| label).sum();
        rows += equal.len();
        positives += positive;
        precisions += positive * (positives / rows as f64);
    }
    Ok(precisions / positives.max(1.0))
}

/// The mean squared error of probabilities.
pub fn brier(pairs: &[Pair]) -> Measured {
    check_probabilities(pairs)?;
    mean(pairs, squared_error)
}

/// The mean negative logarithm of the probability of each label. Probabilities stay `epsilon` away from 0 and 1; it is below one half.
pub fn log_loss(pairs: &[Pair], epsilon: f64) -> Measured {
    check_probabilities(pairs)?;
    mean(pairs, |(label, output)| {
        let of_label = if label == 1.0 { output } else { 1.0 - output };
        -of_label.clamp(epsilon, 1.0 - epsilon).ln()
    })
}

/// The share of the variance of the labels that the outputs explain. For constant labels, it is 1 if all outputs are right, and else 0.
pub fn r2(pairs: &[Pair]) -> Measured {
    let [(first, _), _, ..] = pairs else { return Err("it needs at least two labels") };
    let error = mean(pairs, squared_error)?;
    // Counting from one label keeps the variance of constant labels at exactly 0, which their rounded mean would not.
    let centre = mean(pairs, |(label, _)| label - first)?;
    let variance = mean(pairs, |(label, _)| (label - first - centre).powi(2))?;
    if variance == 0.0 {
        return Ok(f64::from(u8::from(error == 0.0)));
    }
    let explained = 1.0 - error / variance;
    if explained.is_finite() { Ok(explained) } else { Err("the errors are too large for a float") }
}

/// The mean absolute error.
pub fn mae(pairs: &[Pair]) -> Measured {
    mean(pairs, |(label, output)| (label - output).abs())
}

/// The root of the mean squared error.
pub fn rmse(pairs: &[Pair]) -> Measured {
    mean(pairs, squared_error).map(f64::sqrt)
}

/// By how much a difference of accuracies on a test set can be off after so many uses, with 99 % confidence, if people learn only whether
/// a version passes (Ease.ML/CI).
pub fn tolerance(rows: u64, uses: u32) -> f64 {
    (2.0 * ((f64::from(uses) + 1.0) * 2_f64.ln() + 100_f64.ln()) / rows as f64).sqrt()
}

/// A mean whose bits do not depend on the order of the values.
pub(crate) fn sorted_mean(mut values: Vec<f64>) -> f64 {
    values.sort_unstable_by(f64::total_cmp);
    values.iter().sum::<f64>() / values.len() as f64
}

fn check_classes(pairs: &[Pair], are_scores: bool) -> Result<(), &'static str> {
    if !are_scores && pairs.iter().any(|(label, output)| label.fract() != 0.0 || output.fract() != 0.0) {
        return Err("it needs classes, or scores for labels of 0 and 1");
    }
    if are_scores && pairs.iter().any(|(_, output)| !(0.0..=1.0).contains(output)) {
        return Err("it needs classes, or scores from 0 to 1");
    }
    Ok(())
}

fn predicted(output: f64, are_scores: bool) -> f64 {
    if are_scores { f64::from(u8::from(output >= THRESHOLD)) } else { output }
}

/// The hits of each class, by the bits of its number. There is at least one class.
fn hits(pairs: &[Pair], are_scores: bool) -> Result<BTreeMap<u64, Hits>, &'static str> {
    check_classes(pairs, are_scores)?;
    let mut classes: BTreeMap<u64, Hits> = BTreeMap::new();
    for (label, output) in pairs {
        // Adding zero makes both zeros the same.
        let [wanted, found] = [*label, predicted(*output, are_scores)].map(|class| (class + 0.0).to_bits());
        classes.entry(wanted).or_default().labelled += 1;
        let of_prediction = classes.entry(found).or_default();
        of_prediction.predicted += 1;
        of_prediction.both += u64::from(wanted == found);
        if classes.len() > COUNTED_CLASSES {
            return Err("there are more than a million classes");
        }
    }
    if classes.is_empty() { Err("there are no labels") } else { Ok(classes) }
}

fn is_binary(label: f64) -> bool {
    label == 0.0 || label == 1.0
}

fn check_binary(pairs: &[Pair]) -> Result<(), &'static str> {
    pairs.iter().all(|(label, _)| is_binary(*label)).then_some(()).ok_or("it needs labels of 0 and 1")
}

fn check_probabilities(pairs: &[Pair]) -> Result<(), &'static str> {
    check_binary(pairs)?;
    if pairs.iter().any(|(_, output)| !(0.0..=1.0).contains(output)) {
        return Err("it needs outputs from 0 to 1");
    }
    Ok(())
}

fn squared_error((label, output): Pair) -> f64 {
    (label - output).powi(2)
}

fn mean(pairs: &[Pair], of: impl Fn(Pair) -> f64) -> Measured {
    let mean = pairs.iter().copied().map(of).sum::<f64>() / pairs.len() as f64;
    match pairs.len() {
        0 => Err("there are no labels"),
        _ if mean.is_finite() => Ok(mean),
        _ => Err("the errors are too large for a float"),
    }
}
