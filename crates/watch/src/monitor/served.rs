//! Counts what a model was served in one window, in the bins of its training set.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, AsArray},
    compute::cast,
    datatypes::{DataType, Float64Type},
};
use lineate_statistics::reference::{Aspect, Bar, Measure, Tally};
use lineate_types::ServiceDefinition;

use super::{
    baseline::Feature,
    log::{Logged, Predictions},
};
use crate::Result;

/// The predictions of one window.
pub(super) struct Served {
    pub(super) rows: u64,
    /// The predictions without a finite output.
    pub(super) bad_outputs: usize,
    pub(super) columns: Vec<ServedColumn>,
    /// The services that were looked up.
    pub(super) services: Vec<ServiceDefinition>,
}

/// The values of one feature in a window.
pub(super) struct ServedColumn {
    pub(super) feature: Arc<Feature>,
    /// The limit in the monitor's definition.
    pub(super) stated: Option<f64>,
    /// One for each aspect of the feature.
    tallies: Vec<Tally>,
    /// Whether all values could be compared with the training set.
    is_comparable: bool,
}

impl Served {
    /// Blocks.
    pub(super) fn count(predictions: &Predictions, mut columns: Vec<ServedColumn>) -> Result<Self> {
        let (mut rows, mut bad_outputs) = (0, 0);
        let services = predictions.read(|logged| {
            rows += logged.rows.num_rows() as u64;
            bad_outputs += finite_outputs(&logged)?.into_iter().filter(|is_finite| !is_finite).count();
            columns.iter_mut().try_for_each(|column| column.add(&logged))
        })?;
        Ok(Self { rows, bad_outputs, columns, services })
    }

    /// For each column, whether it is above a limit.
    pub(super) fn above(&self) -> Vec<bool> {
        self.columns.iter().map(|column| column.worst().is_some_and(|(_, worst)| worst.is_above())).collect()
    }
}

impl ServedColumn {
    /// No values in the window with this number.
    pub(super) fn new(feature: Arc<Feature>, stated: Option<f64>, window: i64) -> Self {
        let tallies = feature.aspects.iter().map(|(_, reference)| reference.tally(window)).collect();
        Self { feature, stated, tallies, is_comparable: true }
    }

    /// A column that the service lacks is missing.
    fn add(&mut self, logged: &Logged<'_>) -> lineate_node::Result<()> {
        let Some(column) = logged.column(&self.feature.name) else {
            self.tallies.iter_mut().for_each(|tally| tally.add_missing(logged.rows.num_rows() as u64));
            return Ok(());
        };
        let offered = Aspect::all_of(column.data_type());
        for ((aspect, reference), tally) in self.feature.aspects.iter().zip(&mut self.tallies) {
            if offered.iter().any(|(other, kind)| other == aspect && reference.accepts(*kind)) {
                reference.count(&aspect.read(column)?, tally)?;
            } else {
                self.is_comparable = false;
            }
        }
        Ok(())
    }

    /// The statistic that is highest for its limit. `None` if there are no rows, or if they cannot be compared.
    pub(super) fn worst(&self) -> Option<(Aspect, Measure)> {
        let measures =
            self.feature.aspects.iter().zip(&self.tallies).flat_map(|((aspect, reference), tally)| {
                reference.measures(tally, self.stated).into_iter().map(move |measure| (*aspect, measure))
            });
        let worst =
            measures.reduce(|worst, other| if other.1.excess() > worst.1.excess() { other } else { worst });
        worst.filter(|_| self.is_comparable)
    }

    /// Why the distribution of its values or elements is not compared, if it is not.
    pub(super) fn why_not_compared(&self) -> Option<&'static str> {
        self.feature.aspects.last()?.1.why_not_compared(self.stated)
    }

    /// Whether it has learned a limit that no distance, or no share of missing values, can exceed.
    pub(super) fn has_unreachable_limit(&self) -> bool {
        let mut aspects = self.feature.aspects.iter().zip(&self.tallies);
        self.stated.is_none()
            && aspects.any(|((_, reference), tally)| {
                let measures = reference.measures(tally, None);
                ["distance", "missing"].into_iter().any(|statistic| {
                    // A trend has two distances, and either can fail.
                    let named = measures.iter().filter(|measure| measure.statistic == statistic);
                    named.map(|measure| measure.limit).reduce(f64::min).is_some_and(|limit| limit >= 1.0)
                })
            })
    }

    /// Whether it is compared, but many of its rare values only in groups.
    pub(super) fn is_compared_in_groups(&self) -> bool {
        let mut aspects = self.feature.aspects.iter().zip(&self.tallies);
        self.why_not_compared().is_none()
            && aspects.any(|((_, reference), tally)| reference.can_miss_lost_texts(tally))
    }

    /// Both distributions of the aspect with the worst statistic.
    pub(super) fn bars(&self) -> Option<(Aspect, Vec<Bar>)> {
        let (worst, _) = self.worst()?;
        let ((_, reference), tally) =
            self.feature.aspects.iter().zip(&self.tallies).find(|((aspect, _), _)| *aspect == worst)?;
        Some((worst, reference.bars(tally)))
    }
}

/// For each prediction, whether it has an output that is not NaN or infinite.
fn finite_outputs(logged: &Logged<'_>) -> lineate_node::Result<Vec<bool>> {
    let mut has_output = vec![false; logged.rows.num_rows()];
    for column in logged.outputs() {
        for (row, has) in has_output.iter_mut().enumerate() {
            *has |= column.is_valid(row) && is_finite(&column.slice(row, 1))?;
        }
    }
    Ok(has_output)
}

fn is_finite(values: &ArrayRef) -> lineate_node::Result<bool> {
    Ok(match values.data_type() {
        DataType::List(_) => is_finite(&values.as_list::<i32>().value(0))?,
        DataType::FixedSizeList(..) => is_finite(&values.as_fixed_size_list().value(0))?,
        floats if floats.is_floating() => cast(values, &DataType::Float64)?
            .as_primitive::<Float64Type>()
            .iter()
            .flatten()
            .all(f64::is_finite),
        _ => true,
    })
}
