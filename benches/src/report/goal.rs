//! What Lineate is meant to reach, with the figure that shows whether it does.

use serde::{Deserialize, Serialize};

use super::{Section, Table, figure, whole};
use crate::load::Spread;

/// The programs that Lineate is compared with. A ratio to one of them has its name in [`Goal::what`].
const PEERS: [&str; 9] = [
    "DataFusion",
    "DuckDB",
    "etcd",
    "Evidently",
    "Feast",
    "Polars",
    "Redis",
    "redis-py",
    "a Python consumer",
];

/// A goal and its figure.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Goal {
    /// What was measured: `reads of 64 clients, times those of etcd`.
    pub what: String,
    /// The figure.
    pub measured: Spread,
    /// What follows each number: `x`, ` ms`.
    pub unit: String,
    /// What the figure should be.
    pub bound: Bound,
}

/// What a figure should be.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Bound {
    /// This or more.
    AtLeast(f64),
    /// This or less.
    AtMost(f64),
    /// Anything: the page shows the figure, which has no goal.
    MoreIsBetter,
    /// The same for a cost.
    LessIsBetter,
}

impl Goal {
    /// The figure should be `least` or more.
    pub fn at_least(least: f64, unit: &str, what: impl Into<String>, measured: Spread) -> Self {
        Self { what: what.into(), measured, unit: unit.to_owned(), bound: Bound::AtLeast(least) }
    }

    /// The figure should be `most` or less.
    pub fn at_most(most: f64, unit: &str, what: impl Into<String>, measured: Spread) -> Self {
        Self { what: what.into(), measured, unit: unit.to_owned(), bound: Bound::AtMost(most) }
    }

    /// A ratio with any bound.
    pub(crate) fn ratio(bound: Bound, what: impl Into<String>, measured: Spread) -> Self {
        Self { what: what.into(), measured, unit: "x".to_owned(), bound }
    }

    /// Whether there is a figure. Without a peer, or if nothing was answered, it is zero or no number.
    pub fn is_measured(&self) -> bool {
        let Spread { min, median, max } = self.measured;
        median > 0.0 && [min, median, max].into_iter().all(f64::is_finite)
    }

    /// Whether the median reaches the goal.
    pub fn is_met(&self) -> bool {
        match self.bound {
            Bound::AtLeast(least) => self.measured.median >= least,
            Bound::AtMost(most) => self.measured.median <= most,
            Bound::MoreIsBetter | Bound::LessIsBetter => true,
        }
    }

    /// The peer, if the figure is a ratio to one: the first that is named.
    pub(crate) fn peer(&self) -> Option<&'static str> {
        let named = PEERS.into_iter().filter_map(|peer| Some((self.what.find(peer)?, peer)));
        named.min().map(|(_, peer)| peer).filter(|_| self.unit == "x")
    }

    /// Which of Lineate and its peer is better in all runs. `None` if their runs overlap, or there is no peer.
    pub(crate) fn ahead(&self) -> Option<&'static str> {
        let peer = self.peer()?;
        let (if_greater, if_less) = match self.bound {
            Bound::AtLeast(_) | Bound::MoreIsBetter => ("Lineate", peer),
            Bound::AtMost(_) | Bound::LessIsBetter => (peer, "Lineate"),
        };
        let Spread { min, max, .. } = self.measured;
        (min > 1.0).then_some(if_greater).or((max < 1.0).then_some(if_less))
    }

    /// The figure with its unit and its spread.
    pub(crate) fn measured_text(&self) -> String {
        let Spread { min, median, max } = self.measured;
        let unit = &self.unit;
        match min < max {
            true => format!("{}{unit} ({}–{})", figure(median), figure(min), figure(max)),
            false => format!("{}{unit}", figure(median)),
        }
    }

    /// The figure, the goal and the verdict.
    fn cells(&self) -> [String; 3] {
        let Spread { min, max, .. } = self.measured;
        let unit = &self.unit;
        let (word, bound) = match self.bound {
            Bound::AtLeast(least) => ("at least", least),
            Bound::AtMost(most) => ("at most", most),
            Bound::MoreIsBetter | Bound::LessIsBetter => {
                return [self.measured_text(), "none".to_owned(), String::new()];
            }
        };
        let number = if bound.fract() == 0.0 { whole(bound as u64) } else { bound.to_string() };
        let verdict = if self.is_met() { "met" } else { "**missed**" };
        let is_near = min < bound && bound < max;
        let verdict = if is_near { format!("{verdict}, narrowly") } else { verdict.to_owned() };
        [self.measured_text(), format!("{word} {number}{unit}"), verdict]
    }
}

/// The goals of a section and whether they are met. This is for the terminal; the page has only the figures.
pub fn goals(section: &Section) -> Table {
    let mut table = Table::new("Goals", &["what", "measured", "goal", ""]);
    for goal in section.goals.iter().filter(|goal| goal.is_measured()) {
        table.row([goal.what.clone()].into_iter().chain(goal.cells()));
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_is_ahead_if_it_is_better_in_all_runs() {
        let spread = |min, max| Spread { min, median: f64::midpoint(min, max), max };
        let faster =
            |measured| Goal::at_least(5.0, "x", "times as fast as Feast on DuckDB", measured).ahead();
        assert_eq!(faster(spread(1.1, 2.0)), Some("Lineate"));
        assert_eq!(faster(spread(0.5, 0.9)), Some("Feast"));
        assert_eq!(faster(spread(0.9, 2.0)), None);
        let longer = |what, measured| Goal::at_most(1.0, "x", what, measured).ahead();
        assert_eq!(longer("p99, times Redis", spread(2.0, 5.0)), Some("Redis"));
        assert_eq!(longer("p99, times Redis", spread(0.2, 0.5)), Some("Lineate"));
        assert_eq!(longer("p99, times an echo", spread(2.0, 5.0)), None);
    }

    #[test]
    fn the_median_decides_and_a_goal_within_the_spread_is_near() {
        let spread = |min, median, max| Spread { min, median, max };
        let goal = |least, measured| Goal::at_least(least, "x", "speed", measured).cells();
        assert_eq!(goal(7.0, spread(8.0, 9.0, 10.0)), ["9.00x (8.00–10.0)", "at least 7x", "met"]);
        assert_eq!(
            goal(0.95, spread(0.9, 0.96, 1.0)),
            ["0.960x (0.900–1.00)", "at least 0.95x", "met, narrowly"]
        );
        assert_eq!(goal(2.0, spread(1.0, 1.5, 2.5))[2], "**missed**, narrowly");
        let goal = Goal::at_most(2_000_000.0, " B", "size", spread(3e6, 3e6, 3e6));
        assert_eq!(goal.cells(), ["3,000,000 B", "at most 2,000,000 B", "**missed**"]);
        assert!(goal.is_measured());
        assert!(!Goal::at_most(1.0, "", "nothing answered", Spread::of([])).is_measured());
        assert!(!Goal::at_most(1.0, "", "no peer", spread(1.0, 1.0, f64::INFINITY)).is_measured());
    }
}
