//! The order of the points of a metric. The greatest one is the value of the metric.

use serde_json::Value;

use super::number;

/// The step, time and value of a point, compared in this order. Points with equal places are the same point.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    step: i64,
    time_ms: Option<i64>,
    /// Ordered like the values. MLflow ranks NaN as zero.
    rank: i64,
    is_number: bool,
}

impl Place {
    pub(super) fn of(point: &Value) -> Self {
        let value = value_of(point).filter(|value| !value.is_nan());
        // The bits of a float without its sign are ordered like its magnitude.
        let rank = value.map_or(0, |value| {
            let magnitude = value.abs().to_bits().cast_signed();
            if value < 0.0 { -magnitude } else { magnitude }
        });
        // MLflow has step 0 for a point without one.
        let step = number(point, "step").unwrap_or_default();
        Self { step, time_ms: number(point, "timestamp"), rank, is_number: value.is_some() }
    }

    /// The key by which the history of a metric is sorted: the time comes first there.
    pub(super) const fn in_history(self) -> (Option<i64>, Self) {
        (self.time_ms, self)
    }
}

/// The value of a point. `NaN` and `Infinity` are texts in JSON.
pub(super) fn value_of(point: &Value) -> Option<f64> {
    let value = point.get("value")?;
    value.as_f64().or_else(|| value.as_str()?.parse().ok())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn points_of_one_step_and_time_are_ordered_as_numbers() {
        let ascending = json!(["-Infinity", -10.0, -9, -1e-7, "NaN", 0.0, 1e-7, "9", 10.0, 1e21, "Infinity"]);
        let place = |value: &Value| Place::of(&json!({"value": value, "timestamp": 5, "step": 0}));
        let places: Vec<Place> = ascending.as_array().expect("a list").iter().map(place).collect();
        assert!(places.is_sorted_by(|one, next| one < next), "{places:?}");
        assert_eq!(place(&json!(9)), place(&json!(9.0)));
        assert!(place(&json!(9)) < Place::of(&json!({"value": 1, "timestamp": 6})), "no step is step 0");
    }
}
