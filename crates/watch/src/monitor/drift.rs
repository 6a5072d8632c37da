//! Judges a window of predictions. A failure begins when a column is above a limit in two windows in a row, and ends with a window that is
//! within all limits. Earlier windows are read from the log, so a result does not depend on which checks have run.

use std::{collections::BTreeSet, sync::Arc};

use lineate_node::Node;
use lineate_state::{catalog::watches::Monitor, meta::DatasetState};
use lineate_statistics::reference::{Aspect, Gap};
use lineate_types::{Name, ServiceDefinition, TimestampUs};

use super::{
    Baselines,
    baseline::{Baseline, Feature},
    is_ignored, listed,
    log::{Log, Window},
    names_column,
    served::{Served, ServedColumn},
};
use crate::{
    Finding, LEAST_ROWS, Present, Result, State, blocking,
    parts::Parts,
    result::{FindingCode, NOT_COMPARED},
};

/// The most windows that are read to find the start of a failure. If none of them is within all limits, that is a failure, too.
const MOST_WINDOWS: usize = 14;

/// What is compared.
pub(super) struct Compared<'a> {
    pub(super) node: &'a Node,
    pub(super) baselines: &'a Baselines,
    pub(super) monitor: &'a Monitor,
    pub(super) log: &'a Log,
    pub(super) window: Window,
    pub(super) present: Present,
    /// The parts of the training set that the model was trained on.
    pub(super) parts: Parts,
}

/// What a comparison has found.
#[derive(Default)]
pub(super) struct Comparison {
    pub(super) findings: Vec<Finding>,
    /// What to say if all have passed.
    pub(super) passed: String,
    /// What to say in any case.
    pub(super) caveats: Vec<String>,
    /// The services that were looked up in the window.
    pub(super) services: Vec<ServiceDefinition>,
}

/// The windows before the one that is judged.
#[derive(Default)]
struct Earlier {
    /// Whether each column was above a limit in the last of them. Empty if that has too few predictions.
    above: Vec<bool>,
    /// Whether a failure began in them, and has not ended.
    is_failing: bool,
}

impl Compared<'_> {
    /// `of_other_sets` are the model's features that `reference` lacks.
    pub(super) async fn run(
        &self,
        reference: Option<DatasetState>,
        of_other_sets: &BTreeSet<String>,
    ) -> Result<Comparison> {
        let baseline = match &reference {
            Some(set) => self.baseline(set.clone()).await?,
            None => Arc::default(),
        };
        let (ignored, watched): (Vec<_>, Vec<_>) = baseline
            .features
            .iter()
            .cloned()
            .partition(|feature| is_ignored(&self.monitor.ignore, &feature.name));
        let (served, start) = (self.served(&watched, self.window).await?, self.window.start);
        let unknown = |why: &str| vec![Finding::new("(predictions)", State::Unknown, why)];
        let mut findings = match &reference {
            None => unknown("the version has no training set to compare them with"),
            Some(_) if baseline.rows < LEAST_ROWS => {
                unknown(&format!("its training set has fewer than {LEAST_ROWS} rows"))
            }
            Some(_) if served.rows < LEAST_ROWS => vec![too_few(served.rows, start)],
            Some(_) => {
                let earlier = self.earlier(&watched, served.above()).await?;
                served
                    .columns
                    .iter()
                    .enumerate()
                    .map(|(place, column)| earlier.judge(place, column))
                    .collect()
            }
        };
        findings.extend((served.rows > 0).then(|| outputs(served.bad_outputs)));
        findings
            .extend(reference.iter().flat_map(|set| self.unknown_settings(&set.draft.project, &baseline)));
        findings.iter_mut().for_each(|finding| finding.window = Some(start));

        let (mut passed, mut caveats) = (format!("{} predictions from {start}", served.rows), Vec::new());
        let above =
            findings.iter().filter(|finding| finding.code == Some(FindingCode::FirstTimeAbove)).count();
        if above > 0 {
            passed += &format!("; columns above their limits for the first time: {above}");
        }
        let (windows, is_compared) = (baseline.windows, reference.is_some() && served.rows >= LEAST_ROWS);
        if windows >= 14 {
            passed += &format!("; limits from {windows} windows of the training set");
        } else if is_compared {
            let unit = if windows == 1 { "window" } else { "windows" };
            caveats
                .push(format!("the training set has only {windows} {unit}, too few to learn what is usual"));
        }
        if is_compared {
            caveats.extend(coverage_caveats(&served.columns, &ignored, of_other_sets));
        }
        Ok(Comparison { findings, passed, caveats, services: served.services })
    }

    pub(super) async fn baseline(&self, set: DatasetState) -> Result<Arc<Baseline>> {
        let (node, baselines, length) = (self.node.clone(), self.baselines.clone(), self.monitor.window);
        let parts = self.parts;
        blocking(move || baselines.of(&node, &set, parts, length)).await
    }

    pub(super) async fn served(&self, features: &[Arc<Feature>], window: Window) -> Result<Served> {
        let predictions = self.log.open(self.node, self.present, window).await?;
        let (number, mut columns) = (window.start.0.div_euclid(self.monitor.window.0), Vec::new());
        for feature in features {
            let stated =
                self.monitor.limits.get(&feature.name).map(|millionths| f64::from(*millionths) / 1e6);
            columns.push(ServedColumn::new(feature.clone(), stated, number));
        }
        blocking(move || Served::count(&predictions, columns)).await
    }

    /// Reads back as far as the outcome depends on it. `later` says which columns are above a limit in the judged window.
    async fn earlier(&self, features: &[Arc<Feature>], mut later: Vec<bool>) -> Result<Earlier> {
        let (mut earlier, mut window, mut has_gap) = (Earlier::default(), self.window, false);
        if !later.contains(&true) {
            return Ok(earlier);
        }
        for back in 1..MOST_WINDOWS {
            window = Window::before(window.start, self.monitor.window);
            let served = self.served(features, window).await?;
            if served.rows < LEAST_ROWS {
                if back == 1 {
                    return Ok(earlier);
                }
                // Such a window neither begins a failure nor ends one.
                (later, has_gap) = (Vec::new(), true);
                continue;
            }
            let above = served.above();
            if back == 1 {
                earlier.above.clone_from(&above);
            }
            if !above.contains(&true) {
                return Ok(earlier);
            }
            if above.iter().zip(&later).any(|(first, second)| *first && *second) {
                // If a column fails by itself, the result names no others.
                return Ok(Earlier { is_failing: back > 1, ..earlier });
            }
            later = above;
        }
        Ok(Earlier { is_failing: !has_gap, ..earlier })
    }

    /// A finding for each name in `limits` and `ignore` that means nothing.
    fn unknown_settings(&self, project: &Name, baseline: &Baseline) -> Vec<Finding> {
        let catalog = self.node.catalog();
        let names: Vec<&str> = baseline.features.iter().map(|feature| feature.name.as_str()).collect();
        let is_view =
            |name: &str| catalog.views().any(|view| view.project == *project && view.name.as_str() == name);
        let is_known = |name: &str| is_view(name) || names.iter().any(|column| names_column(name, column));
        let limited = self.monitor.limits.keys().filter(|name| !names.contains(&name.as_str()));
        let ignored = self.monitor.ignore.iter().filter(|name| !is_known(name));
        limited.chain(ignored).map(|name| unknown_column(name, &names)).collect()
    }
}

impl Earlier {
    fn judge(&self, place: usize, column: &ServedColumn) -> Finding {
        let name = &column.feature.name;
        let Some((aspect, worst)) = column.worst() else {
            return Finding::new(
                name,
                State::Unknown,
                "it is served with another type than the training set has",
            );
        };
        let remark = remark(column);
        let (state, detail) = match self.above.get(place) {
            _ if !worst.is_above() => (State::Passed, remark.as_str()),
            Some(true) => (State::Failed, "above its limit in two windows in a row"),
            Some(false) if self.is_failing => {
                (State::Failed, "above its limit, and the windows before were not within all limits either")
            }
            Some(false) => (State::Passed, "above its limit for the first time"),
            None => (State::Unknown, "above its limit, and the window before has too few predictions"),
        };
        let statistic = match (aspect, worst.statistic) {
            (Aspect::Value, statistic) | (_, statistic @ "missing") => statistic.to_owned(),
            (_, statistic) => format!("{statistic} ({})", aspect.as_str()),
        };
        let code = if worst.is_above() {
            (state == State::Passed).then_some(FindingCode::FirstTimeAbove)
        } else {
            column.why_not_compared().is_some().then_some(FindingCode::NotCompared)
        };
        Finding {
            code,
            ..Finding::new(name, state, detail).measured(&statistic, worst.value, Some(worst.limit))
        }
    }
}

/// Names the features that can change without failing the monitor.
fn coverage_caveats(
    columns: &[ServedColumn],
    ignored: &[Arc<Feature>],
    of_other_sets: &BTreeSet<String>,
) -> Vec<String> {
    let grouped = columns.iter().filter(|column| column.is_compared_in_groups());
    let unreachable = columns.iter().filter(|column| column.has_unreachable_limit());
    let skipped = columns.iter().filter(|column| column.why_not_compared().is_some());
    let skipped = skipped.map(|column| &column.feature).chain(ignored);
    let of_gaps = Gap::ALL.map(|gap| {
        let partial = columns.iter().filter(|column| column.gap() == Some(gap));
        (gap.as_str(), listed(partial.map(|column| &column.feature.name)))
    });
    let of_columns = [
        (
            "rare values are compared only in groups, so lost ones can be missed",
            listed(grouped.map(|column| &column.feature.name)),
        ),
        (
            "a learned limit is too high to fail, so state one in `limits`",
            listed(unreachable.map(|column| &column.feature.name)),
        ),
        ("not compared", listed(skipped.map(|feature| &feature.name))),
        ("not in the largest training set, so not compared", listed(of_other_sets)),
    ];
    of_gaps
        .into_iter()
        .chain(of_columns)
        .filter(|(_, names)| !names.is_empty())
        .map(|(caveat, names)| format!("{caveat}: {names}"))
        .collect()
}

/// What to know about a column that is within its limits.
fn remark(column: &ServedColumn) -> String {
    let has_trend = column.feature.aspects.iter().any(|(_, reference)| reference.has_trend());
    match column.why_not_compared() {
        Some(why) => format!("{NOT_COMPARED}: {why}"),
        None if column.has_unreachable_limit() => "a learned limit is too high to fail".to_owned(),
        None if has_trend && column.stated.is_none() => {
            "its limits follow its trend in the training set".to_owned()
        }
        None => column.gap().map(Gap::as_str).unwrap_or_default().to_owned(),
    }
}

fn too_few(rows: u64, start: TimestampUs) -> Finding {
    let why =
        format!("the window from {start} has {rows} predictions of this version, and needs {LEAST_ROWS}");
    Finding::new("(predictions)", State::Unknown, why).measured("rows", rows as f64, Some(LEAST_ROWS as f64))
}

fn outputs(bad: usize) -> Finding {
    let detail = if bad == 0 { String::new() } else { format!("{bad} are null, NaN or infinite") };
    Finding::new("(outputs)", State::of(bad == 0), detail).measured("not finite", bad as f64, Some(0.0))
}

fn unknown_column(name: &str, features: &[&str]) -> Finding {
    let near = Name::nearest(name, features.iter().copied())
        .or_else(|| features.iter().copied().find(|feature| feature.ends_with(name)));
    let hint = near.map(|near| format!("; did you mean `{near}`?")).unwrap_or_default();
    Finding::new(
        &format!("(setting for {name})"),
        State::Unknown,
        format!("the training set has no such feature{hint}"),
    )
}
