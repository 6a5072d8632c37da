//! Shows from the logged values that erased events would not have changed a corrected window.
//!
//! After the erasure of a customer, the store does not know which merchants lost events. But if the remaining events of a merchant still give
//! the sum of 1,000 that was logged, the erased ones added nothing to it, and would add nothing to the corrected sum of 10 either.

use arrow::{
    array::{Array, ArrayRef, AsArray},
    compute::cast,
    datatypes::{DataType, Float64Type},
};
use lineate_types::{Aggregate, AggregateFunction};

use super::{LoggedLookups, LookupComparison, RepeatedLookups, differing_rows, inputs::aggregate_of};
use crate::Result;

/// A float sum that is so many times the corrected one may have rounded an erased value away.
const ROUNDING_FACTOR: f64 = 1e6;

impl RepeatedLookups {
    /// Whether an erasure has taken rows of the service from keys that it did not name.
    pub fn has_other_erasures(&self) -> bool {
        self.views.iter().any(|open| open.losses.has_other_erasures())
    }

    /// For each lookup, whether the `corrected` value of a stored feature would be the same with the events that were erased by another key.
    /// This presumes that the key is the logged one, and that the amended loads have lost no rows.
    ///
    /// # Errors
    /// A sum has an unexpected type.
    pub fn spared_by_erasures(
        &self,
        lookups: &LoggedLookups,
        comparisons: &[LookupComparison],
        column: usize,
        corrected: &ArrayRef,
    ) -> Result<Vec<bool>> {
        let mut spared = vec![false; comparisons.len()];
        let Some((aggregate, logged)) = self.window(column).zip(lookups.values(column)) else {
            return Ok(spared);
        };
        match (aggregate.function, &aggregate.by) {
            (AggregateFunction::Sum, None) if logged.data_type().is_floating() => {
                let (served, right) =
                    (cast(logged, &DataType::Float64)?, cast(corrected, &DataType::Float64)?);
                let sums =
                    served.as_primitive::<Float64Type>().iter().zip(right.as_primitive::<Float64Type>());
                for (is_spared, (served, right)) in spared.iter_mut().zip(sums) {
                    *is_spared = served.zip(right).is_some_and(|(served, right)| {
                        served.is_finite() && served.abs() <= ROUNDING_FACTOR * right.abs().max(1.0)
                    });
                }
            }
            // A sum that has overflowed is null, and says nothing.
            (AggregateFunction::Count | AggregateFunction::Sum, None) => {
                spared = (0..logged.len()).map(|row| logged.is_valid(row)).collect();
            }
            // No erased value was beyond the logged one, but one can have been beyond a corrected one that differs.
            (AggregateFunction::Min | AggregateFunction::Max, None) => {
                spared.fill(true);
                let changed = differing_rows(self.plan.output.field(column), logged, corrected);
                for row in changed {
                    *spared.get_mut(row).expect(super::KNOWN) = false;
                }
            }
            _ => {}
        }

        // If the window has as many events as were logged, it has lost none, whatever the function.
        let counts_all_events = |other: &usize| {
            self.inputs_of(*other) == self.inputs_of(column)
                && lookups.values(*other).is_some()
                && self.window(*other).is_some_and(|count| {
                    let parts = [&count.value, &count.filter, &count.by];
                    count.function == AggregateFunction::Count
                        && parts.iter().all(|part| part.is_none())
                        && count.bucket.is_empty()
                })
        };
        let count = (0..self.plan.stored_features()).find(counts_all_events);
        for (is_spared, comparison) in spared.iter_mut().zip(comparisons) {
            let matches = |column: usize| !comparison.differing.contains(&column);
            *is_spared = matches(column) && (*is_spared || count.is_some_and(matches));
        }
        Ok(spared)
    }

    /// The aggregate of a column, if it is that of one key, and erasures have only taken events with all their versions. An amended load
    /// cannot have hidden a version of such an event.
    fn window(&self, column: usize) -> Option<&Aggregate> {
        let view = self.inputs.get(*self.inputs_of(column).first()?)?.view;
        let (plan, open) = self.plan.views.get(view).zip(self.views.get(view))?;
        let (_, stored) =
            plan.positions().zip(plan.features.fields()).find(|(position, _)| *position == column)?;
        aggregate_of(plan, stored.name()).filter(|_| plan.pooling.is_none() && open.losses.are_whole_events)
    }
}
