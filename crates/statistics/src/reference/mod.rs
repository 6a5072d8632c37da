//! What is normal for one column of a training set, and how far a window of served values is from it.
//!
//! A [`Learner`] counts each window of the training set and returns the [`Reference`]. That counts served values in a [`Tally`], and
//! returns each statistic with its limit. `docs/design/checks.md` has the formulas.

mod aspect;
mod bars;
mod calendar;
mod course;
mod details;
mod lost;
mod lost_texts;
mod rare;

use std::ops::RangeInclusive;

use arrow::array::ArrayRef;

pub use self::{
    aspect::{Aspect, Direction},
    bars::Bar,
    details::{Details, Gap},
};
use self::{
    course::Course,
    lost::RegularValues,
    lost_texts::RECENT,
    rare::{KnownTexts, Majority, TextSample},
};
use crate::{Bins, Counts, Drift, Kind, Profile, Result, bins::Shape, limit, usual};
pub use rare::without_rare;

/// Fewer values can all be equal by chance.
const LEAST_STUCK: u64 = 30;
/// Rare texts count as watched if those that could be lost unnoticed have at most this share of the values.
const MOST_UNWATCHED: f64 = 0.1;
/// The details of a column have so many times the usual limits. There can be dozens, and each is a further chance of a false alarm.
const WIDE_FACTOR: f64 = 2.0;
/// Values of a detail are lost only if the window should have them in so many rows, and in this share of its rows. Chance loses
/// rarer ones if a service predicts several times for each user.
const LEAST_LOST_ROWS: f64 = 60.0;
const LEAST_LOST_SHARE: f64 = 0.1;

/// The windows of a training set.
#[derive(Debug)]
pub struct Windows {
    /// Those that have rows, ascending. They are numbered from 1970 on.
    pub numbers: Vec<i64>,
    /// The position among them for each row. It is beyond them if the row has no time.
    pub of_rows: Vec<u32>,
}

/// Reads a column for the second time, after its profile is known.
#[derive(Debug)]
pub struct Learner<'a> {
    windows: &'a Windows,
    bins: Bins,
    whole: Counts,
    of_windows: Vec<Counts>,
    /// The usual number of each window.
    majorities: Vec<calendar::MajorityNumber>,
    window_days: f64,
    rare: TextSample,
    rows: usize,
}

/// One column of a training set.
#[derive(Debug)]
pub struct Reference {
    bins: Bins,
    counts: Counts,
    course: Course,
    regular: RegularValues,
    /// The share that is lost if the column has a trend, and is stuck at one value.
    variety: f64,
    known: KnownTexts,
    usual_distance: f64,
    usual_missing: f64,
    /// Without what is due to chance.
    usual_variation: f64,
}

/// The served values of one window.
#[derive(Debug)]
pub struct Tally {
    window: i64,
    counts: Counts,
    /// The numbers that are plausible in this window, if the column moves with time.
    plausible: Option<RangeInclusive<f64>>,
    implausible: u64,
    /// The least and the greatest key, if the column moves with time.
    extremes: Option<(i64, i64)>,
    /// The rare texts for which the reference can tell whether they are new, and those that are.
    sampled: u64,
    new: u64,
    /// The rows of each sampled text of the training set.
    of_known: Vec<u32>,
    unlisted: Majority,
}

/// A statistic of a window, and its limit.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Measure {
    /// Its name.
    pub statistic: &'static str,
    /// From 0 to 1.
    pub value: f64,
    /// The greatest value that is normal.
    pub limit: f64,
}

impl Windows {
    /// Whether a row is in the later half of the training set. With one window, every other row is.
    fn is_late(&self, row: usize) -> bool {
        match self.numbers.len() {
            0 | 1 => row.is_multiple_of(2),
            windows => self.of_rows.get(row).is_none_or(|window| *window as usize >= windows / 2),
        }
    }
}

impl<'a> Learner<'a> {
    /// Starts before the first row.
    pub fn new(profile: Profile, windows: &'a Windows) -> Self {
        let bins = rare::without_rare(profile);
        let whole = rare::no_rows(&bins);
        let of_windows = vec![whole.clone(); windows.numbers.len()];
        let majorities = vec![calendar::MajorityNumber::default(); windows.numbers.len()];
        Self {
            windows,
            bins,
            whole,
            of_windows,
            majorities,
            window_days: 1.0,
            rare: TextSample::default(),
            rows: 0,
        }
    }

    /// Sets the length of a window, which is a day otherwise. Window 0 begins with 1970.
    #[must_use]
    pub fn with_window_days(self, window_days: f64) -> Self {
        Self { window_days, ..self }
    }

    /// Adds the next rows.
    ///
    /// # Errors
    /// They cannot be read as values of the profile's kind.
    pub fn add(&mut self, column: &ArrayRef) -> Result<()> {
        let Self { windows, bins, whole, of_windows, majorities, rare, rows, .. } = self;
        if matches!(bins.shape, Shape::Ranges { .. }) {
            let kind = bins.kind;
            let mut of_rows = windows.of_rows.iter().skip(*rows);
            kind.keys(column, |key| {
                if let Some((window, key)) = of_rows.next().zip(key)
                    && let Some(majority) = majorities.get_mut(*window as usize)
                {
                    majority.add(kind.number(key));
                }
            })?;
        }
        rare::visit(bins, column, |bin, unlisted| {
            let window = windows.of_rows.get(*rows).map_or(usize::MAX, |window| *window as usize);
            let is_late = windows.is_late(*rows);
            *rows += 1;
            whole.add(bin);
            if let Some(counts) = of_windows.get_mut(window) {
                counts.add(bin);
            }
            if let Some(text) = unlisted {
                let recent = window.checked_sub(of_windows.len().saturating_sub(RECENT));
                rare.add(text, is_late, recent.filter(|_| window < of_windows.len()));
            }
        })
    }

    /// Learns from the windows.
    pub fn finish(self) -> Reference {
        let Self { windows, bins, whole, of_windows, majorities, window_days, rare, .. } = self;
        let drifts: Vec<Drift> =
            of_windows.iter().map(|counts| Drift::watched(&bins, &whole, counts)).collect();
        let numbered = windows.numbers.iter().copied().zip(&of_windows);
        let filled: Vec<(i64, &Counts)> = numbered.filter(|(_, counts)| counts.values() > 0).collect();
        let variations = filled.iter().map(|(_, counts)| variation(&whole, counts));
        let dated = windows.numbers.iter().zip(majorities).filter_map(|(window, majority)| {
            let start = *window as f64 * window_days;
            Some(calendar::DatedNumber { start, end: start + window_days, number: majority.number? })
        });
        let course = Course::of(&bins, &whole, &filled, &dated.collect::<Vec<_>>());
        let recent = of_windows.iter().skip(of_windows.len().saturating_sub(RECENT));
        Reference {
            usual_distance: usual(drifts.iter().filter_map(|drift| drift.distance).collect()).unwrap_or(0.0),
            usual_missing: usual(drifts.iter().filter_map(|drift| drift.missing).collect()).unwrap_or(0.0),
            usual_variation: usual(variations.map(|(value, noise)| (value - noise).max(0.0)).collect())
                .unwrap_or(0.0),
            regular: RegularValues::of(&bins, &whole, &filled, &course),
            variety: lost::variety_of_trend(&bins, &filled, &course),
            known: rare.finish(&recent.map(Counts::values).collect::<Vec<_>>()),
            course,
            bins,
            counts: whole,
        }
    }
}

impl Reference {
    /// Whether values of a kind can be counted.
    pub fn accepts(&self, kind: Kind) -> bool {
        self.bins.kind == Kind::Nested || self.bins.kind.common(kind) == Some(self.bins.kind)
    }

    /// Why the distribution of the values is not compared, if it is not. `stated` is as in [`Self::measures`].
    pub fn why_not_compared(&self, stated: Option<f64>) -> Option<&'static str> {
        match (&self.bins.shape, &self.course) {
            (Shape::Whole, _) => Some("only missing values are counted for its type"),
            (_, Course::Calendar) if stated.is_none() => Some("it follows the calendar in the training set"),
            _ => None,
        }
    }

    /// Whether a window could lose many rare texts without moving any statistic, because it has too few rows to expect each of them.
    pub fn can_miss_lost_texts(&self, tally: &Tally) -> bool {
        let expected = self.known.expected.loss(&tally.of_known, tally.new).expected;
        rare::share(&self.bins, &self.counts) * (1.0 - expected) > MOST_UNWATCHED
    }

    /// Whether the limits allow for a trend.
    pub fn has_trend(&self) -> bool {
        matches!(self.course, Course::Trend(_))
    }

    /// No values in the window with this number.
    pub fn tally(&self, window: i64) -> Tally {
        Tally {
            window,
            counts: rare::no_rows(&self.bins),
            plausible: self.course.plausible(&self.bins, window),
            implausible: 0,
            extremes: None,
            sampled: 0,
            new: 0,
            of_known: self.known.expected.no_rows(),
            unlisted: Majority::default(),
        }
    }

    /// Adds served values to a tally.
    ///
    /// # Errors
    /// They cannot be read as values of this kind.
    pub fn count(&self, column: &ArrayRef, tally: &mut Tally) -> Result<()> {
        let Tally { counts, plausible, implausible, extremes, sampled, new, of_known, unlisted, .. } = tally;
        if let Some(plausible) = plausible {
            let kind = self.bins.kind;
            kind.keys(column, |key| {
                let Some(key) = key else { return };
                *implausible += u64::from(!plausible.contains(&kind.number(key)));
                let (least, greatest) = extremes.unwrap_or((key, key));
                *extremes = Some((least.min(key), greatest.max(key)));
            })?;
        }
        rare::visit(&self.bins, column, |bin, text| {
            counts.add(bin);
            let Some(text) = text else { return };
            unlisted.add(text);
            let Some(place) = self.known.find(text) else { return };
            *sampled += 1;
            match place.and_then(|place| of_known.get_mut(place)) {
                Some(rows) => *rows = rows.saturating_add(1),
                None => *new += 1,
            }
        })
    }

    /// The statistics of a window. A `stated` limit replaces the learned ones, and allows for no trend or calendar.
    pub fn measures(&self, tally: &Tally, stated: Option<f64>) -> Vec<Measure> {
        let (whole, served) = (&self.counts, &tally.counts);
        let drift = Drift::watched(&self.bins, whole, served);
        let learned = |usual: f64| limit(usual, whole.values(), served.values());
        let measure = |statistic: &'static str, value: f64, limit: f64| Measure {
            statistic,
            value,
            limit: stated.unwrap_or(limit),
        };
        let missing_limit = limit(self.usual_missing, whole.rows(), served.rows());
        let missing = drift.missing.map(|value| measure("missing", value, missing_limit));
        let Some(distance) = drift.distance else { return Vec::from_iter(missing) };
        let implausible = tally.plausible.as_ref().map(|_| tally.implausible as f64 / served.values() as f64);
        let course = if stated.is_some() { &Course::Steady } else { &self.course };
        let (distances, outside) = match course {
            Course::Steady => (vec![(distance, self.usual_distance)], drift.outside),
            Course::Trend(trend) => {
                (trend.distances(whole, tally, self.usual_distance).to_vec(), implausible.or(drift.outside))
            }
            Course::Calendar | Course::SharedLevel { .. } => (Vec::new(), implausible),
        };
        let mut measures: Vec<Measure> =
            distances.into_iter().map(|(value, usual)| measure("distance", value, learned(usual))).collect();
        measures.extend(missing);
        measures.extend(outside.map(|value| measure("outside", value, learned(0.0))));
        if matches!((&self.bins.shape, course), (Shape::Values { .. }, Course::Steady)) {
            // These two are far from zero without any drift, so a stated limit can only raise theirs.
            let noisy = |statistic: &'static str, value: f64, limit: f64| Measure {
                statistic,
                value,
                limit: limit.max(stated.unwrap_or(0.0)),
            };
            let (value, noise) = variation(whole, served);
            measures.push(noisy("variation", value, learned(self.usual_variation + noise)));
            if outside.is_none() && tally.sampled > 0 {
                let value = rare::share(&self.bins, served) * tally.new as f64 / tally.sampled as f64;
                let usual = rare::share(&self.bins, whole) * self.known.usually_new;
                measures.push(noisy("outside", value, limit(usual, whole.values(), tally.sampled)));
                let lost = self.known.expected.loss(&tally.of_known, tally.new).lost;
                measures.push(noisy("lost", rare::share(&self.bins, whole) * lost, learned(0.0)));
            }
        }
        let is_stuck = served.values() >= LEAST_STUCK
            && tally.extremes.is_some_and(|(least, greatest)| least == greatest);
        let stuck = if is_stuck { self.variety } else { 0.0 };
        measures.push(measure("lost", self.regular.lost_share(whole, served).max(stuck), 0.0));
        measures
    }

    /// The statistics of one of the [`Details`] of a column. A `stated` limit can only raise their limits. Other aspects of the column
    /// count its missing values.
    pub fn wide_measures(&self, tally: &Tally, stated: Option<f64>) -> Vec<Measure> {
        let mut measures = self.measures(tally, None);
        measures.retain(|measure| measure.statistic != "missing");
        for Measure { limit, .. } in &mut measures {
            let wide = match *limit > 0.0 {
                true => WIDE_FACTOR * *limit,
                false => LEAST_LOST_SHARE.max(LEAST_LOST_ROWS / tally.counts.values() as f64),
            };
            *limit = wide.max(stated.unwrap_or(0.0));
        }
        measures
    }

    /// Whether one of the [`Details`] would pass in a window even if all its values were unlike those of the training set.
    pub fn is_too_wide(&self, tally: &Tally, stated: Option<f64>) -> bool {
        let can_fail = |measure: &Measure| measure.statistic != "lost" && measure.limit < 1.0;
        self.why_not_compared(None).is_some() || !self.wide_measures(tally, stated).iter().any(can_fail)
    }

    /// Whether the values have a trend, follow the calendar, or are shared by the rows of each window.
    pub fn moves_with_time(&self) -> bool {
        !matches!(self.course, Course::Steady)
    }
}

impl Tally {
    /// Adds rows without a value.
    pub fn add_missing(&mut self, rows: u64) {
        self.counts.missing += rows;
    }
}

impl Measure {
    /// Whether it is above its limit.
    pub fn is_above(&self) -> bool {
        self.value > self.limit
    }

    /// Its value as a multiple of its limit. Any value counts as just above a limit of zero.
    pub fn excess(&self) -> f64 {
        match self.limit > 0.0 {
            true => self.value / self.limit,
            false if self.is_above() => 1.0 + f64::EPSILON,
            false => 0.0,
        }
    }
}

/// The share of the values in each bin.
fn shares(counts: &Counts) -> impl Iterator<Item = f64> {
    let values = counts.values().max(1) as f64;
    counts.bins.iter().map(move |count| *count as f64 / values)
}

/// The bin with the most values.
fn mode(counts: &Counts) -> usize {
    counts.bins.iter().enumerate().max_by_key(|(_, count)| **count).map_or(0, |(bin, _)| bin)
}

/// The total variation distance, and its mean for two samples of these sizes from one distribution.
fn variation(whole: &Counts, window: &Counts) -> (f64, f64) {
    let scale = (1.0 / whole.values() as f64 + 1.0 / window.values() as f64) / std::f64::consts::TAU;
    let distance = shares(whole).zip(shares(window)).map(|(p, q)| (p - q).abs()).sum::<f64>() / 2.0;
    (distance, shares(whole).map(|p| (p * (1.0 - p) * scale).sqrt()).sum())
}
