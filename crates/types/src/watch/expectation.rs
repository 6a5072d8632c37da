//! What a metric of a model must be, such as `auc >= 0.72` or `brier <= current.brier + 0.005`. It is stored as this text.

use std::{fmt, str::FromStr};

use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};
use serde::{Deserialize, Serialize, Serializer};

/// A metric that the server computes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs)]
pub enum Metric {
    Accuracy,
    Auc,
    Brier,
    Mae,
    Rmse,
    /// Of the label 1. Since level 11, like those up to `RecallAt`.
    Precision,
    Recall,
    F1,
    /// The mean over all classes.
    PrecisionMacro,
    RecallMacro,
    F1Macro,
    /// Of the `k` rows of each group that have the highest outputs.
    NdcgAt(u32),
    RecallAt(u32),
    /// Since level 14, like all that follow.
    AveragePrecision,
    LogLoss,
    R2,
}

/// A comparison of a metric with a number, or with a metric of the current version plus a number.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(try_from = "String")]
pub struct Expectation {
    /// The metric of the version that is judged.
    pub metric: Metric,
    /// The metric of the version that has the alias, if the limit depends on it.
    pub current: Option<Metric>,
    /// The limit, or what is added to that metric. It is finite.
    pub number: f64,
    operator: Operator,
}

impl Eq for Expectation {}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Operator {
    AtLeast,
    AtMost,
    Above,
    Below,
}

impl Operator {
    /// Longer ones come before their beginnings.
    const ALL: [Self; 4] = [Self::AtLeast, Self::AtMost, Self::Above, Self::Below];

    const fn as_str(self) -> &'static str {
        match self {
            Self::AtLeast => ">=",
            Self::AtMost => "<=",
            Self::Above => ">",
            Self::Below => "<",
        }
    }
}

impl Metric {
    /// Those that every level has.
    pub const ALL: [Self; 5] = [Self::Accuracy, Self::Auc, Self::Brier, Self::Mae, Self::Rmse];

    /// Those of the label 1.
    pub const BINARY: [Self; 3] = [Self::Precision, Self::Recall, Self::F1];
    /// Their means over all classes.
    pub const MACRO: [Self; 3] = [Self::PrecisionMacro, Self::RecallMacro, Self::F1Macro];
    /// Those that expectations can have from level 14 on.
    pub const OF_LEVEL_14: [Self; 3] = [Self::AveragePrecision, Self::LogLoss, Self::R2];

    /// Its name, with the letter `k` for the number that it is displayed with.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Accuracy => "accuracy",
            Self::Auc => "auc",
            Self::Brier => "brier",
            Self::Mae => "mae",
            Self::Rmse => "rmse",
            Self::Precision => "precision",
            Self::Recall => "recall",
            Self::F1 => "f1",
            Self::PrecisionMacro => "precision_macro",
            Self::RecallMacro => "recall_macro",
            Self::F1Macro => "f1_macro",
            Self::NdcgAt(_) => "ndcg@k",
            Self::RecallAt(_) => "recall@k",
            Self::AveragePrecision => "average_precision",
            Self::LogLoss => "log_loss",
            Self::R2 => "r2",
        }
    }

    /// Whether it judges the order of the rows within groups.
    pub const fn needs_groups(self) -> bool {
        matches!(self, Self::NdcgAt(_) | Self::RecallAt(_))
    }

    fn named(name: &str) -> Result<Self, String> {
        let k = |text: &str| {
            let k = text.parse::<u32>().ok().filter(|k| *k > 0);
            k.ok_or_else(|| {
                format!("`{name}`: write after `@` how many rows of each group count, as in `ndcg@10`")
            })
        };
        let plain = || Self::ALL.into_iter().chain(Self::OF_LEVEL_14).chain(Self::BINARY).chain(Self::MACRO);
        match name.split_once('@') {
            Some(("ndcg", text)) => k(text).map(Self::NdcgAt),
            Some(("recall", text)) => k(text).map(Self::RecallAt),
            _ => plain().find(|metric| metric.as_str() == name).ok_or_else(|| {
                let names: Vec<&str> = plain().map(Self::as_str).collect();
                format!("`{name}` is not a metric; there are {}, ndcg@k and recall@k", names.join(", "))
            }),
        }
    }
}

impl fmt::Display for Metric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NdcgAt(k) => write!(f, "ndcg@{k}"),
            Self::RecallAt(k) => write!(f, "recall@{k}"),
            plain => f.write_str(plain.as_str()),
        }
    }
}

impl Expectation {
    /// The metrics on both of its sides.
    pub fn metrics(&self) -> impl Iterator<Item = Metric> + use<> {
        [self.metric].into_iter().chain(self.current)
    }

    /// Whether a value of the metric meets a limit.
    pub fn is_met(&self, value: f64, limit: f64) -> bool {
        match self.operator {
            Operator::AtLeast => value >= limit,
            Operator::AtMost => value <= limit,
            Operator::Above => value > limit,
            Operator::Below => value < limit,
        }
    }
}

impl FromStr for Expectation {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let misspelt = || format!("`{text}` is not like `auc >= 0.72` or `brier <= current.brier + 0.005`");
        let plain = text.split_whitespace().collect::<String>().to_ascii_lowercase();
        let split = |operator: Operator| Some((operator, plain.split_once(operator.as_str())?));
        let (operator, (metric, limit)) = Operator::ALL.into_iter().find_map(split).ok_or_else(misspelt)?;
        let (current, number) = match limit.strip_prefix("current.") {
            Some(rest) => {
                let (name, number) = rest.find(['+', '-']).map_or((rest, "0"), |sign| rest.split_at(sign));
                (Some(Metric::named(name)?), number)
            }
            None => (None, limit),
        };
        let number = number.parse().ok().filter(|number: &f64| number.is_finite()).ok_or_else(misspelt)?;
        Ok(Self { metric: Metric::named(metric)?, current, number, operator })
    }
}

impl TryFrom<String> for Expectation {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl fmt::Display for Expectation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} ", self.metric, self.operator.as_str())?;
        match (self.current, self.number) {
            (None, number) => write!(f, "{number}"),
            (Some(current), 0.0) => write!(f, "current.{current}"),
            (Some(current), number) if number < 0.0 => write!(f, "current.{current} - {}", -number),
            (Some(current), number) => write!(f, "current.{current} + {number}"),
        }
    }
}

impl Serialize for Expectation {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<C> Encode<C> for Expectation {
    fn encode<W: encode::Write>(
        &self,
        to: &mut Encoder<W>,
        _: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        to.str(&self.to_string())?.ok()
    }
}

impl<'b, C> Decode<'b, C> for Expectation {
    fn decode(from: &mut Decoder<'b>, _: &mut C) -> Result<Self, decode::Error> {
        from.str()?.parse().map_err(decode::Error::message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expectations_are_read_as_they_are_written() {
        for text in [
            "auc >= 0.72",
            "brier <= current.brier + 0.005",
            "mae < current.rmse",
            "auc > current.auc - 0.01",
            "f1_macro > 0.5",
            "average_precision >= current.average_precision",
            "log_loss < 1.5",
            "r2 > -2",
            "r2 >= current.r2 - 0.1",
            "recall >= current.recall@5",
            "ndcg@10 >= current.ndcg@10 - 0.01",
        ] {
            assert_eq!(text.parse::<Expectation>().map(|read| read.to_string()).as_deref(), Ok(text));
        }
        assert_eq!(
            "AUC>=.70".parse::<Expectation>().map(|read| read.to_string()).as_deref(),
            Ok("auc >= 0.7")
        );
        for text in [
            "auc",
            "auc = 1",
            "f2 > 0",
            "ndcg > 0",
            "ndcg@0 > 0",
            "ndcg@k > 0",
            "auc@3 > 0",
            "auc > nan",
            "auc > current.auc * 2",
            "0.7 <= auc",
        ] {
            assert!(text.parse::<Expectation>().is_err(), "{text}");
        }
    }
}
