//! Finds the labels of some entities, by their keys.

use arrow::{
    array::{AsArray, BooleanArray, RecordBatch},
    buffer::BooleanBuffer,
    compute::filter_record_batch,
    datatypes::{Schema, TimestampMicrosecondType},
};
use lineate_node::{ErasedEntities, ErasedKeys, ServicePlan, ViewPlan};
use lineate_types::{EntityKey, Name, TimestampUs};

use crate::{Error, Result};

/// The entities in the labels of a service that the caller is looking for, each with a value that describes the search.
pub(crate) struct EntityLabels<T> {
    /// A view for each entity and its key columns.
    views: Vec<(ViewPlan, T)>,
}

impl<T> EntityLabels<T> {
    /// `wanted` returns the value for an entity, given its project and name; `None` skips the entity. So does a key from a feature.
    pub(crate) fn of(plan: &ServicePlan, wanted: impl Fn(&Name, &Name) -> Option<T>) -> Self {
        let mut views: Vec<(ViewPlan, T)> = Vec::new();
        for view in plan.views.iter().filter(|view| view.key_features.is_empty()) {
            let is_same = |(known, _): &(ViewPlan, T)| {
                (&known.view.project, &known.view.entity) == (&view.view.project, &view.view.entity)
                    && known.key_columns == view.key_columns
            };
            if !views.iter().any(is_same)
                && let Some(wanted) = wanted(&view.view.project, &view.view.entity)
            {
                views.push((view.clone(), wanted));
            }
        }
        Self { views }
    }

    /// Whether all entities were skipped.
    pub(crate) fn is_empty(&self) -> bool {
        self.views.is_empty()
    }

    /// The key columns of a spine.
    pub(crate) fn columns(&self, spine: &Schema) -> Vec<usize> {
        let names = self.views.iter().flat_map(|(view, _)| &view.key_columns);
        let mut columns: Vec<usize> =
            names.filter_map(|name| Some(spine.column_with_name(name.as_str())?.0)).collect();
        columns.sort_unstable();
        columns.dedup();
        columns
    }

    /// Marks the labels for which `is_meant` accepts no key. It is called with the entity's value, a key, and the label's row number.
    ///
    /// # Errors
    /// A key column is missing, or a key is too long.
    pub(crate) fn others(
        &self,
        labels: &RecordBatch,
        is_meant: impl Fn(&T, &EntityKey, usize) -> bool,
    ) -> Result<BooleanBuffer> {
        let mut others = vec![true; labels.num_rows()];
        for (view, wanted) in &self.views {
            for (row, (other, key)) in others.iter_mut().zip(view.keys(labels)?).enumerate() {
                *other &= !key.is_some_and(|key| is_meant(wanted, &key, row));
            }
        }
        Ok(BooleanBuffer::from(others))
    }
}

/// The entities whose labels must not be stored any more.
pub(crate) type ErasedLabels = EntityLabels<ErasedEntities>;

impl ErasedLabels {
    /// The entities of a service, if anything was ever erased.
    pub(crate) fn erased(plan: &ServicePlan, erased: &ErasedKeys) -> Self {
        let is_needed = erased.erasures().begun() > 0;
        Self::of(plan, |project, entity| is_needed.then(|| erased.of_entity(project, entity)))
    }

    /// Leaves out the labels of erased entities up to the time of their erasure. Returns the others, and how many were left out.
    ///
    /// # Errors
    /// A column is missing, or a key is too long.
    pub(crate) fn leave_out(&self, labels: RecordBatch, time_column: &str) -> Result<(RecordBatch, u64)> {
        if self.is_empty() {
            return Ok((labels, 0));
        }
        let times = labels.column_by_name(time_column);
        let times = times.and_then(|times| times.as_primitive_opt::<TimestampMicrosecondType>());
        let times = times.ok_or_else(|| Error::Invalid(format!("column `{time_column}` has no times")))?;
        let others = self.others(&labels, |erased, key, row| {
            erased.get(key.as_bytes()).is_some_and(|erased| erased.covers_late(TimestampUs(times.value(row))))
        })?;
        match others.len() - others.count_set_bits() {
            0 => Ok((labels, 0)),
            left_out => {
                Ok((filter_record_batch(&labels, &BooleanArray::new(others, None))?, left_out as u64))
            }
        }
    }
}
