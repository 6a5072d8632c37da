//! Rule 5: one feature tells the label almost perfectly, by its value, by its recent change, or by being null.

use std::{collections::BTreeMap, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray, BooleanArray, RecordBatch, UInt32Array},
    compute::{filter_record_batch, take},
    datatypes::{DataType, TimestampMicrosecondType},
};
use lineate_node::ServicePlan;
use lineate_state::{catalog::watches::LeakKind, meta::DatasetState};
use lineate_types::{DurationUs, ErrorKind, HasKind, Name};

use crate::{
    Error, Result,
    join::LabelJoin,
    leaks::{
        Certainty, DAY, HOUR, LeakSearch,
        accepted::{HitSubject, LeakCause, RuleHit},
        labels::{LabelsOfKeys, StoredLabels, key_hashes},
        report::listed,
        strength::{ENOUGH_LABELS, JUDGING_NEEDS, Outcomes, Scale, TELLS, numbers},
    },
};

/// The strength from which a change gives the label away. It is less than for values, because events that leave a window blur it.
const CHANGE_TELLS: f64 = 0.95;
/// A change must be so much stronger than the value itself.
const CHANGE_GAIN: f64 = 0.02;
const STEPS_BACK: [(&str, DurationUs); 3] = [("hour", HOUR), ("day", DAY), ("week", DurationUs(7 * DAY.0))];
/// The features that are in memory at a time.
const FEATURES_AT_ONCE: usize = 64;
/// How many features the report lists as the strongest.
const STRONGEST: usize = 3;

const CURE_OF_VALUE: &str = "If it follows from the outcome, leave it out.";
const CURE_OF_CHANGE: &str =
    "If the labels are dated after their outcome, give them the time at which the model would be asked.";

/// The sampled labels that have an outcome.
struct Judge<'a> {
    name: &'a str,
    labels: RecordBatch,
    /// Their positions in the training set.
    positions: Vec<u64>,
    outcomes: Outcomes,
    /// The strength from which a value is suspected.
    threshold: f64,
}

/// The values of one feature for the labels of a [`Judge`].
type FeatureValues = Vec<Option<f64>>;

/// `keys` are the columns by which `of_keys` was sampled. Without a join, changes are not checked. Blocks.
pub(in crate::leaks) fn check(
    search: &mut LeakSearch<'_>,
    dataset: &DatasetState,
    label: &str,
    (keys, of_keys): (&[Name], &LabelsOfKeys),
    join: Option<&LabelJoin>,
) -> Result<()> {
    let (worker, plan) = (search.worker, &*search.worker.plan);
    let judge = Judge::of(search, label, keys, of_keys)?;
    if !judge.outcomes.can_judge(Scale::Ordered) {
        search.skip(format!("whether a feature tells {label}; {JUDGING_NEEDS}"));
        return Ok(());
    }

    let (mut strengths, mut unjudged, mut without_changes) = (Vec::new(), Vec::new(), Vec::new());
    for features in feature_groups(plan) {
        // The values are those that a model gets, from the stored rows.
        let values = judge.stored_values(search, dataset, &features)?;
        let (mut verdicts, mut changing) = (BTreeMap::new(), Vec::new());
        for (feature, values) in features.iter().zip(&values) {
            let field = plan.output.field(*feature);
            let scale = Scale::of(field.data_type());
            let strength = judge.outcomes.strength(scale, values);
            match judge.outcomes.can_judge(scale) {
                true => strengths.push((field.name().clone(), strength)),
                false => unjudged.push(field.name().as_str()),
            }
            if strength >= judge.threshold {
                verdicts.insert(
                    *feature,
                    (format!("tells {label}, with a strength of {strength:.3}"), CURE_OF_VALUE),
                );
            } else if let Some(verdict) = judge.verdict_on_nulls(values) {
                verdicts.insert(*feature, (verdict, CURE_OF_VALUE));
            } else if field.data_type().is_numeric() || *field.data_type() == DataType::Boolean {
                changing.push((*feature, values, strength));
            }
        }

        // The same join a little earlier shows what has changed just before each label.
        let wanted: Vec<usize> = changing.iter().map(|(feature, ..)| *feature).collect();
        for (step_name, step) in STEPS_BACK.into_iter().filter(|_| !wanted.is_empty()) {
            worker.report("joining at earlier times", 0, search.labels.total)?;
            let Some(earlier) = judge.earlier_values(search, join, &wanted, step)? else {
                without_changes
                    .extend(wanted.iter().map(|feature| plan.output.field(*feature).name().as_str()));
                break;
            };
            for ((feature, values, of_value), earlier) in changing.iter().zip(earlier) {
                let change =
                    |(now, then): (&Option<f64>, Option<f64>)| Some(now.unwrap_or(0.0) - then.unwrap_or(0.0));
                let changes =
                    values.iter().zip(earlier).map(change).map(|change| change.filter(|it| !it.is_nan()));
                let strength = judge.outcomes.strength(Scale::Ordered, &changes.collect::<Vec<_>>());
                if strength >= CHANGE_TELLS.max(of_value + CHANGE_GAIN) {
                    let verdict = format!(
                        "tells {label} by its change in the last {step_name}, with a strength of {strength:.3}"
                    );
                    verdicts.entry(*feature).or_insert((verdict, CURE_OF_CHANGE));
                }
            }
        }
        verdicts
            .into_iter()
            .for_each(|(feature, (verdict, cure))| judge.add(search, feature, &verdict, cure));
    }

    if !unjudged.is_empty() {
        search
            .skip(format!("whether the values of {} tell {label}, because of their types", listed(unjudged)));
    }
    if !without_changes.is_empty() {
        search.skip(format!(
            "the recent changes of {}, which this server cannot join again",
            listed(without_changes)
        ));
    }
    strengths.sort_by(|(_, one), (_, other)| other.total_cmp(one));
    strengths.truncate(STRONGEST);
    search.report.strongest = strengths;
    Ok(())
}

/// The positions of the output in groups, each of one view or of on-demand features. So a group that cannot be joined spoils no other.
fn feature_groups(plan: &ServicePlan) -> Vec<Vec<usize>> {
    let computed: Vec<usize> = (plan.stored_features()..plan.output.fields().len()).collect();
    let groups = plan.views.iter().map(|view| &view.columns).chain([&computed]);
    groups.flat_map(|group| group.chunks(FEATURES_AT_ONCE)).map(<[usize]>::to_vec).collect()
}

/// How well the previous label of a key tells the next one. It is 0 if most labels have none.
fn strength_of_habit(of_keys: &LabelsOfKeys) -> f64 {
    let pairs: Vec<_> = of_keys.keys().flat_map(|labels| labels.iter().zip(&labels[1..])).collect();
    if pairs.len() * 2 < of_keys.labels.len() {
        return 0.0;
    }
    let keys: Vec<u64> = pairs.iter().map(|(_, next)| next.key).collect();
    let outcomes = Outcomes::new(of_keys.scale, pairs.iter().map(|(_, next)| next.outcome).collect(), &keys);
    outcomes.strength(
        of_keys.scale,
        &pairs.iter().map(|(previous, _)| Some(previous.outcome)).collect::<Vec<_>>(),
    )
}

impl<'a> Judge<'a> {
    fn of(search: &LeakSearch<'_>, name: &'a str, keys: &[Name], of_keys: &LabelsOfKeys) -> Result<Self> {
        let sample = search.labels;
        let column = sample.batch.column_by_name(name);
        let column = column.ok_or_else(|| Error::Output(format!("column `{name}` is missing")))?;
        let values = numbers(column)?;
        let has_outcome = BooleanArray::from(values.iter().map(Option::is_some).collect::<Vec<bool>>());
        let labels = filter_record_batch(&sample.batch, &has_outcome)?;
        let positions =
            sample.positions.iter().zip(&values).filter_map(|(position, value)| value.map(|_| *position));
        let positions = positions.collect();
        let scale = Scale::of(column.data_type());
        let outcomes =
            Outcomes::new(scale, values.into_iter().flatten().collect(), &key_hashes(&labels, keys)?);

        // Tomorrow's balance is like today's. So a feature must also have at most a quarter of the error of the previous label.
        let threshold = TELLS.max(1.0 - (1.0 - strength_of_habit(of_keys)) / 4.0) - 1e-9;
        Ok(Self { name, labels, positions, outcomes, threshold })
    }

    fn stored_values(
        &self,
        search: &LeakSearch<'_>,
        dataset: &DatasetState,
        features: &[usize],
    ) -> Result<Vec<FeatureValues>> {
        let output = &search.worker.plan.output;
        let names: Vec<&str> =
            features.iter().map(|feature| output.field(*feature).name().as_str()).collect();
        let mut values = vec![FeatureValues::new(); features.len()];
        let (mut first_row, mut wanted) = (0, &self.positions[..]);
        StoredLabels::OfDataset(dataset).read(search.worker, &names, &mut |batch| {
            let end = first_row + batch.num_rows() as u64;
            let (in_batch, later) = wanted.split_at(wanted.partition_point(|position| *position < end));
            let rows =
                UInt32Array::from_iter_values(in_batch.iter().map(|position| (position - first_row) as u32));
            for (name, values) in names.iter().zip(&mut values) {
                let column = batch.column(batch.schema_ref().index_of(name)?);
                values.extend(numbers(&take(column, &rows, None)?)?);
            }
            (first_row, wanted) = (end, later);
            Ok(())
        })?;
        Ok(values)
    }

    /// Joins some features `step` before each label. `None` if that is not possible, such as for an expression in a program without SQL.
    fn earlier_values(
        &self,
        search: &LeakSearch<'_>,
        join: Option<&LabelJoin>,
        features: &[usize],
        step: DurationUs,
    ) -> Result<Option<Vec<FeatureValues>>> {
        let Some(join) = join else { return Ok(None) };
        let (schema, mut columns) = (self.labels.schema(), self.labels.columns().to_vec());
        let time = &mut columns[schema.index_of(&search.labels.time_column)?];
        let earlier = time.as_primitive::<TimestampMicrosecondType>();
        let earlier = earlier.unary::<_, TimestampMicrosecondType>(|time| time.saturating_sub(step.0));
        *time = Arc::new(earlier.with_data_type(time.data_type().clone())) as ArrayRef;

        let wanted: Vec<usize> = features.iter().map(|feature| columns.len() + feature).collect();
        let mut values = vec![FeatureValues::new(); features.len()];
        let joined = join.join_converted(&RecordBatch::try_new(schema, columns)?, &wanted, &mut |batch| {
            for (values, column) in values.iter_mut().zip(batch.columns()) {
                values.extend(numbers(column)?);
            }
            Ok(())
        });
        match joined {
            Ok(()) => Ok(Some(values)),
            Err(error) if matches!(error.kind(), ErrorKind::Corrupt | ErrorKind::Unavailable) => Err(error),
            Err(error) => {
                tracing::debug!(%error, "cannot join labels at earlier times");
                Ok(None)
            }
        }
    }

    /// Says if nearly all labels for which a feature is null, or filled, have the rarest class.
    fn verdict_on_nulls(&self, values: &[Option<f64>]) -> Option<String> {
        [("null", false), ("filled", true)].into_iter().find_map(|(state, is_filled)| {
            let chosen =
                values.iter().zip(self.outcomes.values()).filter(|(value, _)| value.is_some() == is_filled);
            let count_of = |class: f64| chosen.clone().filter(|(_, outcome)| **outcome == class).count();
            let (labels, of_class) =
                (chosen.clone().count(), self.outcomes.rarest_classes().map(count_of).max()?);
            let share = of_class as f64 / labels.max(1) as f64;
            (labels >= ENOUGH_LABELS && share >= TELLS).then(|| {
                format!(
                    "tells {} by being {state}: {:.0} % of these labels have its rarest class",
                    self.name,
                    share * 100.0
                )
            })
        })
    }

    fn add(&self, search: &mut LeakSearch<'_>, feature: usize, verdict: &str, cure: &str) {
        let plan = &*search.worker.plan;
        let column = plan.output.field(feature).name();
        let stored =
            plan.service.returned_features().nth(feature).map(|stored| (&stored.alias, &stored.feature));
        let labels = search.labels.estimate(self.positions.len() as u64);
        let cause = LeakCause {
            kind: LeakKind::TellsLabel,
            certainty: Certainty::Suspicion,
            problem: &|_| format!("{column} {verdict}"),
            cure: cure.into(),
        };
        search.add(&cause, &[RuleHit::new(HitSubject::Output(column, stored), Some(self.name), labels)]);
    }
}
