//! Summaries of pairs of floats, from which sums, variances and regressions follow. They can be merged, but never subtracted.

/// Computes an aggregate from the summary of at least one row.
pub(super) type Statistic = fn(&Moments) -> Option<f64>;

/// `y` is the first argument of a function, and `x` the last one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Moments {
    count: f64,
    y: Variable,
    x: Variable,
    /// The sum of the products of both deviations from the mean.
    products: f64,
}

#[derive(Clone, Copy, Debug)]
struct Variable {
    sum: f64,
    /// What rounding has taken from `sum`.
    lost: f64,
    /// Not computed from the sum, so that equal values have no deviation at all.
    mean: f64,
    /// The sum of the squared deviations from the mean.
    squares: f64,
}

/// The formula of an aggregate function. It returns null in the same cases as the engine does without a frame.
pub(super) fn statistic(function: &str) -> Option<Statistic> {
    Some(match function {
        "sum" => |m| Some(m.y.total()),
        "avg" | "regr_avgy" => |m| Some(m.y.total() / m.count),
        "regr_avgx" => |m| Some(m.x.total() / m.count),
        "var" | "covar_samp" => Moments::sample_covariance,
        "var_pop" | "covar_pop" => |m| Some(m.products / m.count),
        "stddev" => |m| m.sample_covariance().map(f64::sqrt),
        "stddev_pop" => |m| Some((m.products / m.count).sqrt()),
        "corr" => |m| m.correlation().filter(|_| m.x.mean.is_nan() == m.y.mean.is_nan()),
        "regr_r2" => |m| m.correlation().map(|correlation| correlation * correlation),
        "regr_slope" => Moments::slope,
        "regr_intercept" => |m| m.slope().map(|slope| m.y.mean - slope * m.x.mean),
        "regr_sxx" => |m| Some(m.x.squares),
        "regr_syy" => |m| Some(m.y.squares),
        "regr_sxy" => |m| Some(m.products),
        _ => return None,
    })
}

impl Moments {
    pub(super) fn of(y: f64, x: f64) -> Self {
        let one = |value| Variable { sum: value, lost: 0.0, mean: value, squares: 0.0 };
        Self { count: 1.0, y: one(y), x: one(x), products: 0.0 }
    }

    pub(super) fn merge(self, other: Self) -> Self {
        let count = self.count + other.count;
        let share = other.count / count;
        let weight = self.count * share;
        let between = self.y.distance(other.y) * self.x.distance(other.x) * weight;
        Self {
            count,
            y: self.y.merge(other.y, share, weight),
            x: self.x.merge(other.x, share, weight),
            products: self.products + other.products + between,
        }
    }

    fn sample_covariance(&self) -> Option<f64> {
        (self.count > 1.0).then(|| self.products / (self.count - 1.0))
    }

    fn slope(&self) -> Option<f64> {
        (self.x.squares != 0.0).then(|| self.products / self.x.squares)
    }

    fn correlation(&self) -> Option<f64> {
        let both_vary = self.x.squares != 0.0 && self.y.squares != 0.0;
        both_vary.then(|| (self.products / self.x.squares.sqrt() / self.y.squares.sqrt()).clamp(-1.0, 1.0))
    }
}

impl Variable {
    /// `share` is the part of all rows that `other` has, and `weight` is that of the distance between the means.
    fn merge(self, other: Self, share: f64, weight: f64) -> Self {
        let (sum, distance) = (self.sum + other.sum, self.distance(other));
        let added = sum - self.sum;
        Self {
            sum,
            lost: self.lost + other.lost + ((self.sum - (sum - added)) + (other.sum - added)),
            mean: self.mean + distance * share,
            squares: self.squares + other.squares + distance * distance * weight,
        }
    }

    /// An infinite value has no deviation from its mean.
    fn distance(self, other: Self) -> f64 {
        if self.mean.is_finite() && other.mean.is_finite() { other.mean - self.mean } else { f64::NAN }
    }

    fn total(self) -> f64 {
        if self.sum.is_finite() { self.sum + self.lost } else { self.sum }
    }
}
