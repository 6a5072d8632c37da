//! Reads labels and outputs as numbers, and computes their metrics.

use std::collections::HashMap;

use arrow::{
    array::{ArrayRef, AsArray},
    compute::cast,
    datatypes::{DataType, Float64Type},
};
use lineate_state::catalog::watches::Metric;
use lineate_statistics::{
    Kind,
    metrics::{self, Measured, Pair},
    ranking,
};

use crate::{Result, invalid, unreadable};

const NOT_NUMBERS: &str = "it needs numbers, and the labels are text";

/// Reads labels and outputs in the same way. Booleans are 0 and 1, and each text is a class of its own.
#[derive(Default)]
pub(crate) struct Classes {
    /// `None` until a column was read.
    are_texts: Option<bool>,
    numbers: HashMap<String, f64>,
}

/// Computes metrics of some or all of the pairs that it was made for.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Scorer {
    are_texts: bool,
    are_scores: bool,
    /// How far the log loss keeps probabilities from 0 and 1.
    epsilon: f64,
}

impl Classes {
    /// The values of a column; `None` for those that are null or not finite.
    pub(crate) fn read(&mut self, what: &str, column: &ArrayRef) -> Result<Vec<Option<f64>>> {
        let kind = Kind::of(column.data_type());
        let is_text = match kind {
            Kind::Null => return Ok(vec![None; column.len()]),
            Kind::Text => *column.data_type() != DataType::Boolean,
            _ if kind.is_number() => false,
            _ => {
                return Err(invalid(format!(
                    "the {what} are {}, but must be numbers, booleans or text",
                    column.data_type()
                )));
            }
        };
        if *self.are_texts.get_or_insert(is_text) != is_text {
            return Err(invalid("labels and outputs must both be text, or both be numbers or booleans"));
        }
        if !is_text {
            let numbers = cast(column, &DataType::Float64).map_err(unreadable)?;
            let numbers = numbers.as_primitive::<Float64Type>().iter();
            return Ok(numbers.map(|number| number.filter(|number| number.is_finite())).collect());
        }
        let texts = cast(column, &DataType::LargeUtf8).map_err(unreadable)?;
        let mut class = |text: &str| {
            let next = self.numbers.len() as f64;
            self.numbers
                .get(text)
                .copied()
                .unwrap_or_else(|| *self.numbers.entry(text.to_owned()).or_insert(next))
        };
        Ok(texts.as_string::<i64>().iter().map(|text| text.map(&mut class)).collect())
    }

    pub(crate) fn scorer(&self, all: &[Pair]) -> Scorer {
        let are_texts = self.are_texts == Some(true);
        Scorer { are_texts, are_scores: !are_texts && metrics::are_scores(all), epsilon: f64::EPSILON }
    }
}

impl Scorer {
    /// Clips probabilities by the precision of their type, as scikit-learn does. Monitors always clip as for `float64`.
    pub(crate) fn for_outputs(self, outputs: &[ArrayRef]) -> Self {
        let epsilon = match outputs.first().map(|part| part.data_type()) {
            Some(DataType::Float16) => 2_f64.powi(-10),
            Some(DataType::Float32) => f64::from(f32::EPSILON),
            _ => f64::EPSILON,
        };
        Self { epsilon, ..self }
    }

    pub(crate) fn measure(self, metric: Metric, pairs: &[Pair]) -> Measured {
        let positive = || metrics::of_positive_class(pairs, self.are_scores);
        let all = || metrics::of_all_classes(pairs, self.are_scores);
        match metric {
            Metric::Accuracy => metrics::accuracy(pairs, self.are_scores),
            Metric::PrecisionMacro => all().map(|means| means.precision),
            Metric::RecallMacro => all().map(|means| means.recall),
            Metric::F1Macro => all().map(|means| means.f1),
            Metric::Precision | Metric::Recall | Metric::F1 if self.are_texts => Err(metrics::NOT_BINARY),
            _ if self.are_texts => Err(NOT_NUMBERS),
            Metric::Precision => positive().map(|class| class.precision),
            Metric::Recall => positive().map(|class| class.recall),
            Metric::F1 => positive().map(|class| class.f1),
            Metric::Auc => metrics::auc(pairs),
            Metric::Brier => metrics::brier(pairs),
            Metric::Mae => metrics::mae(pairs),
            Metric::Rmse => metrics::rmse(pairs),
            Metric::AveragePrecision => metrics::average_precision(pairs),
            Metric::LogLoss => metrics::log_loss(pairs, self.epsilon),
            Metric::R2 => metrics::r2(pairs),
            Metric::NdcgAt(_) | Metric::RecallAt(_) => Err("it needs a `group`"),
        }
    }

    /// Computes a metric that [needs groups](Metric::needs_groups).
    pub(crate) fn measure_groups(self, metric: Metric, groups: impl Iterator<Item = Vec<Pair>>) -> Measured {
        match metric {
            _ if self.are_texts => Err(NOT_NUMBERS),
            Metric::NdcgAt(k) => ranking::ndcg(groups, k),
            Metric::RecallAt(k) => ranking::recall(groups, k),
            _ => Err("it is no metric of groups"),
        }
    }
}
