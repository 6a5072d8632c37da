//! Rule 6: the part for training knows the outcomes of the test or the validation.

use lineate_state::catalog::watches::LeakKind;
use lineate_types::{DurationUs, SPLIT_COLUMN, phrase};

use crate::{
    Result,
    leaks::{
        Certainty, LeakSearch,
        accepted::{HitSubject, LeakCause, RuleHit},
        labels::{KeyedLabel, LabelsOfKeys, SplitPart, StoredLabels},
        strength::{JUDGING_NEEDS, Outcomes},
    },
};

/// The strength from which the label of the same key flatters a test.
const NEIGHBOUR_TELLS: f64 = 0.75;

/// Finds the targets that reach from a label for training past a held-out label of their key. Blocks.
pub(in crate::leaks) fn check_targets(search: &mut LeakSearch<'_>, stored: StoredLabels<'_>) -> Result<()> {
    if stored.spine().targets().is_empty() || !stored.has_column(search.worker, SPLIT_COLUMN)? {
        return Ok(());
    }
    for target in stored.spine().targets() {
        let (name, after) = (target.name.as_str(), target.after);
        let of_keys = stored.sample_by_key(search.worker, &target.keys, Some(name))?;
        let labels = of_keys.estimate(of_keys.keys().flat_map(|labels| reached(labels, after)).count());
        if labels == 0 {
            continue;
        }
        let share = search.labels.share(labels);
        let cause = LeakCause {
            kind: LeakKind::SharedSplit,
            certainty: Certainty::Fact,
            problem: &|_| {
                format!(
                    "the target {name} of training reaches past {share}, which have the same key and are in the test or the validation"
                )
            },
            cure: phrase!("Split by that key, or by time with `,gap={after}`."),
        };
        search.add(&cause, &[RuleHit::new(HitSubject::Split, Some(name), labels)]);
    }
    Ok(())
}

/// Suspects a split in which training has later labels of the held-out keys, if the nearest of them tells the outcome.
pub(in crate::leaks) fn check_neighbours(
    search: &mut LeakSearch<'_>,
    stored: StoredLabels<'_>,
    label: Option<&str>,
    of_keys: &LabelsOfKeys,
) {
    let held_out = of_keys.labels.iter().filter(|label| label.part == SplitPart::HeldOut).count();
    if held_out == 0 {
        if !of_keys.labels.is_empty() && of_keys.keys().count() * 2 <= of_keys.labels.len() {
            search.skip(
                "the set has no test part, and its keys repeat; a random split would flatter the model",
            );
        }
        return;
    }
    // For a target, the same labels are a fact already.
    let is_target =
        |label: &&str| stored.spine().targets().iter().any(|target| target.name.as_str() == *label);
    let Some(label) = label.filter(|label| !is_target(label)) else { return };

    let (mut keys, mut outcomes, mut neighbours) = (Vec::new(), Vec::new(), Vec::new());
    for labels in of_keys.keys() {
        let training: Vec<&KeyedLabel> =
            labels.iter().filter(|label| label.part == SplitPart::Train).collect();
        for held_out in reached(labels, DurationUs(0)) {
            let next = training.partition_point(|other| other.time <= held_out.time);
            let around = training.iter().skip(next.saturating_sub(1)).take(2);
            keys.push(held_out.key);
            outcomes.push(held_out.outcome);
            neighbours.push(
                around.min_by_key(|other| other.time.0.abs_diff(held_out.time.0)).map(|other| other.outcome),
            );
        }
    }
    if keys.len() * 100 < held_out {
        return;
    }
    let outcomes = Outcomes::new(of_keys.scale, outcomes, &keys);
    if !outcomes.can_judge(of_keys.scale) {
        search.skip(format!(
            "whether the later labels that training has of the test's keys tell {label}; {JUDGING_NEEDS}"
        ));
        return;
    }
    let strength = outcomes.strength(of_keys.scale, &neighbours);
    if strength >= NEIGHBOUR_TELLS {
        let labels = of_keys.estimate(keys.len());
        let share = search.labels.share(labels);
        let cause = LeakCause {
            kind: LeakKind::SharedSplit,
            certainty: Certainty::Suspicion,
            problem: &|_| {
                format!(
                    "{share} are in the test or the validation while training has a later label of their key, and the nearest one tells \
                     {label} with a strength of {strength:.2}"
                )
            },
            cure: "Split by key or by time.".into(),
        };
        search.add(&cause, &[RuleHit::new(HitSubject::Split, Some(label), labels)]);
    }
}

/// The held-out labels of one key that are before the time `after` its last label for training.
fn reached(labels: &[KeyedLabel], after: DurationUs) -> impl Iterator<Item = &KeyedLabel> {
    let last = labels.iter().rfind(|label| label.part == SplitPart::Train);
    let end = last.map(|label| label.time.saturating_add(after));
    labels.iter().filter(move |label| label.part == SplitPart::HeldOut && Some(label.time) < end)
}
