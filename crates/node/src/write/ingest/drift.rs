//! Measures how far a load would move the current values of a whole view (`docs/reference/mirrors.md#drift`).
//!
//! A first pass takes the bins of each feature from a sample, and a second one counts all keys in them. So no values stay in memory.

use std::{collections::HashSet, ops::ControlFlow};

use arrow::{
    array::{Array, ArrayRef, BooleanArray},
    compute::filter,
};
use lineate_replica::{
    Result,
    read::{ComparedKeys, PendingLoad},
};
use lineate_segment::{schema::ViewSchema, segment::TimeRange};
use lineate_statistics::{Bins, Counts, Drift, Kind, Values, reference::without_rare};
use lineate_types::{EntityKey, Hash, Name, TimestampUs, ViewDefinition};

use crate::api::{FeatureDrift, KeyTest, ValueDrift};

/// The bins of a feature follow from so many values, or from fewer if these take more bytes.
const SAMPLED_VALUES: usize = 8_192;
const SAMPLED_BYTES: usize = 256 * 1024;
/// The rows that are added to a sample at once.
const SAMPLING_ROWS: usize = 256;
/// A time at which every row counts.
const END_OF_TIME: TimestampUs = TimestampUs(i64::MAX / 2);

/// Which keys of a load's view are compared.
struct Population<'a> {
    /// Rows with earlier event times have expired.
    served_from: TimestampUs,
    /// With new conditions, whether the table has a row for a key. Only the keys that stay or that it has lost are compared then.
    is_in_table: Option<&'a KeyTest>,
    is_being_erased: &'a dyn Fn(&EntityKey) -> bool,
}

/// Which of some keys count on each side.
struct Selection {
    before: BooleanArray,
    after: BooleanArray,
}

/// The values of a feature before and after a load.
struct FeatureCounts<'v> {
    name: &'v Name,
    /// Its position among the features of the view.
    position: usize,
    bins: Bins,
    before: Counts,
    after: Counts,
}

/// Calls `on_keys` with the number of keys so far. Blocks.
///
/// # Errors
/// A segment is missing or damaged, or the work is cancelled.
pub(super) fn measure(
    load: &PendingLoad<'_>,
    is_in_table: Option<&KeyTest>,
    on_keys: impl Fn(u64),
) -> Result<ValueDrift> {
    // A table may drop a person whose erasure still waits for its sweep.
    let (replica, view) = (load.replica, load.view);
    let waiting_keys = replica.rows().erasures().requests().waiting_keys();
    let waiting_tags: HashSet<Hash> = waiting_keys.into_iter().map(|key| key.tag).collect();
    let tagger = (!waiting_tags.is_empty()).then(|| replica.key_tagger()).transpose()?;
    let tags = tagger.map(|tagger| tagger(&view.project, &view.entity));
    let is_being_erased =
        |key: &EntityKey| tags.as_ref().is_some_and(|tags| waiting_tags.contains(&tags.of(key.as_bytes())));

    // The lookups also return expired rows, or a source that has stood still for its `ttl` would have nothing to compare with.
    let now = load.committed_at();
    let served_from = view.ttl.map_or(TimestampUs::MIN, |ttl| now.saturating_sub(ttl));
    let population = Population { served_from, is_in_table, is_being_erased: &is_being_erased };
    let without_ttl = ViewDefinition { ttl: None, ..view.clone() };
    let load = PendingLoad { view: &without_ttl, ..*load };
    let mut drift = population.measure_at(&load, now, &on_keys)?;

    // Rows that only count later, as after a delay, would reach the models without another reading.
    let mut times =
        load.segments.iter().flat_map(|segment| segment.created_times.iter().chain([&segment.event_times]));
    if times.any(|times| times.max > now) {
        drift.keep_greatest(population.measure_at(&load, END_OF_TIME, &on_keys)?);
    }
    Ok(drift)
}

impl Population<'_> {
    fn measure_at(
        &self,
        load: &PendingLoad<'_>,
        at: TimestampUs,
        on_keys: &impl Fn(u64),
    ) -> Result<ValueDrift> {
        let mut features = self.sample(load, at)?;
        let (mut drift, mut visited) = (ValueDrift::default(), 0);
        load.look_up(at, true, |compared| {
            let Selection { before, after } = self.select(compared);
            let with_all_keys = Population { is_in_table: None, ..*self };
            drift.view_keys += with_all_keys.select(compared).before.true_count() as u64;
            for key in before.values().set_indices() {
                drift.keys += 1;
                drift.deleted_keys += u64::from(!after.value(key));
                if let Some(time) = compared.before.event_times[key].filter(|time| *time >= self.served_from)
                {
                    let known = drift.served_event_times.unwrap_or(TimeRange { min: time, max: time });
                    drift.served_event_times =
                        Some(TimeRange { min: known.min.min(time), max: known.max.max(time) });
                }
            }
            for feature in &mut features {
                let (old, new) = (&compared.before.features, &compared.after.features);
                feature.bins.count(&filter(&old[feature.position], &before)?, &mut feature.before)?;
                feature.bins.count(&filter(&new[feature.position], &after)?, &mut feature.after)?;
            }
            visited += compared.keys.len() as u64;
            on_keys(visited);
            Ok(ControlFlow::Continue(()))
        })?;

        for FeatureCounts { name, bins, before, after, .. } in features {
            let Drift { distance, missing, .. } = Drift::watched(&bins, &before, &after);
            let [distance, missing] = [distance, missing].map(|share| share.map(in_millionths));
            drift.features.push(FeatureDrift { name: name.clone(), distance, missing });
        }
        Ok(drift)
    }

    /// Returns empty counts for each feature but times, which move with every reading.
    fn sample<'v>(&self, load: &PendingLoad<'v>, at: TimestampUs) -> Result<Vec<FeatureCounts<'v>>> {
        let schema = ViewSchema::of(load.view);
        let kinds = schema.feature_fields().iter().map(|field| Kind::of(field.data_type())).enumerate();
        let mut samples: Vec<Sample> = kinds
            .filter(|(_, kind)| !matches!(kind, Kind::Time | Kind::Date))
            .map(|(position, kind)| Sample { position, values: Values::new(kind), count: 0 })
            .collect();
        load.look_up(at, true, |compared| {
            let Selection { before, after } = self.select(compared);
            for sample in samples.iter_mut().filter(|sample| !sample.is_full()) {
                let (old, new) = (&compared.before.features, &compared.after.features);
                sample
                    .add([filter(&old[sample.position], &before)?, filter(&new[sample.position], &after)?])?;
            }
            // The keys of the load come before the other ones of their range, and are no fair sample by themselves.
            let is_complete = !compared.are_loaded && samples.iter().all(Sample::is_full);
            Ok(if is_complete { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;

        let without_rows = |Sample { position, values, .. }| {
            let bins = without_rare(values.finish());
            let (name, before, after) = (&load.view.features[position].name, bins.no_rows(), bins.no_rows());
            FeatureCounts { name, position, bins, before, after }
        };
        Ok(samples.into_iter().map(without_rows).collect())
    }

    /// An expired row only counts if the load gives its key a new one.
    fn select(&self, compared: &ComparedKeys<'_>) -> Selection {
        let is_served = |time: Option<TimestampUs>| time.is_some_and(|time| time >= self.served_from);
        let sides = |(position, key): (usize, &Option<EntityKey>)| {
            let (old, new) = (compared.before.event_times[position], compared.after.event_times[position]);
            let stays = old.is_some() && is_served(new);
            if key.as_ref().is_some_and(self.is_being_erased) {
                (false, false)
            } else if let Some(is_in_table) = self.is_in_table {
                (stays || (is_served(old) && !key.as_ref().is_some_and(is_in_table)), stays)
            } else {
                (stays || is_served(old), is_served(new))
            }
        };
        let (before, after): (Vec<bool>, Vec<bool>) = compared.keys.iter().enumerate().map(sides).unzip();
        Selection { before: before.into(), after: after.into() }
    }
}

/// Some values of a feature.
struct Sample {
    position: usize,
    values: Values,
    /// How many are not null.
    count: usize,
}

impl Sample {
    fn is_full(&self) -> bool {
        self.count >= SAMPLED_VALUES || self.values.bytes() >= SAMPLED_BYTES
    }

    /// Takes both sides in turns, so that a text which only becomes frequent has a bin, too.
    fn add(&mut self, sides: [ArrayRef; 2]) -> Result<()> {
        for first in (0..sides[0].len().max(sides[1].len())).step_by(SAMPLING_ROWS) {
            if self.is_full() {
                break;
            }
            for column in sides.iter().filter(|column| first < column.len()) {
                let part = column.slice(first, SAMPLING_ROWS.min(column.len() - first));
                self.count += part.len() - part.logical_null_count();
                self.values.add(&part)?;
            }
        }
        Ok(())
    }
}

impl ValueDrift {
    /// The share of the keys that would be deleted, in millionths.
    pub fn deleted_share(&self) -> u32 {
        in_millionths(self.deleted_keys as f64 / self.keys.max(1) as f64)
    }

    /// Takes each statistic of another measurement of the same load if it is greater.
    fn keep_greatest(&mut self, other: Self) {
        self.view_keys = self.view_keys.max(other.view_keys);
        if other.deleted_share() > self.deleted_share() || self.keys == 0 {
            (self.keys, self.deleted_keys) = (other.keys, other.deleted_keys);
        }
        for (own, other) in self.features.iter_mut().zip(other.features) {
            (own.distance, own.missing) = (own.distance.max(other.distance), own.missing.max(other.missing));
        }
    }
}

fn in_millionths(share: f64) -> u32 {
    (share * 1e6).round() as u32
}
