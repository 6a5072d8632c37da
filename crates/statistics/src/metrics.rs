//! How good the outputs of a model are. Each function takes pairs of a label and an output, and says why if it has no value.

/// A label, and what the model returned for it.
pub type Pair = (f64, f64);
/// A metric, or why there is none.
pub type Measured = Result<f64, &'static str>;

/// Scores from here on predict the label 1.
const THRESHOLD: f64 = 0.5;
/// If all labels are 0 or 1, an output from here on is not taken for a further class.
const MOST_CLASSES: f64 = 10.0;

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
    if !are_scores && pairs.iter().any(|(label, output)| label.fract() != 0.0 || output.fract() != 0.0) {
        return Err("it needs classes, or scores for labels of 0 and 1");
    }
    if are_scores && pairs.iter().any(|(_, output)| !(0.0..=1.0).contains(output)) {
        return Err("it needs classes, or scores from 0 to 1");
    }
    let predicted = |output: f64| if are_scores { f64::from(u8::from(output >= THRESHOLD)) } else { output };
    mean(pairs, |(label, output)| f64::from(u8::from(label == predicted(output))))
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

/// The mean squared error of probabilities.
pub fn brier(pairs: &[Pair]) -> Measured {
    check_binary(pairs)?;
    if pairs.iter().any(|(_, output)| !(0.0..=1.0).contains(output)) {
        return Err("it needs outputs from 0 to 1");
    }
    mean(pairs, squared_error)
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

fn is_binary(label: f64) -> bool {
    label == 0.0 || label == 1.0
}

fn check_binary(pairs: &[Pair]) -> Result<(), &'static str> {
    pairs.iter().all(|(label, _)| is_binary(*label)).then_some(()).ok_or("it needs labels of 0 and 1")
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
