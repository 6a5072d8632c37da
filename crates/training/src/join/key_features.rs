//! Finds the keys that labels get from features, before their views are joined.
//!
//! The source of a key is matched for that feature alone, on this node. So the order and the tasks of the join need not know about it.
//! If it is a list, the view is joined with its elements in place of the labels, and `answers` makes a value for each label of theirs.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, RecordBatch, new_empty_array},
    compute::concat_batches,
};
use lineate_node::{KeyLists, ServicePlan, ViewPlan};
use lineate_segment::matcher::Spine;
use lineate_types::{BucketRange, EntityKey};

use super::{
    answers::{Answers, Buffers},
    labels::{SortedLabels, times_of},
    matches::RunMatches,
    memory::{ELEMENT_BYTES, Room},
};
use crate::{Result, threads};

/// Matches the labels in a range of buckets with some features of a view, which is also given by its position in the service.
pub(super) trait Matcher:
    Fn(usize, &ViewPlan, &Spine, BucketRange) -> Result<Vec<RunMatches>> + Sync
{
}

impl<F: Fn(usize, &ViewPlan, &Spine, BucketRange) -> Result<Vec<RunMatches>> + Sync> Matcher for F {}

/// Also sorts the labels for the views that have keys from features.
///
/// # Errors
/// A segment is missing or damaged, a list of keys is too long, or the values exceed the memory budget.
pub(super) fn sort_by_features(
    plan: &ServicePlan,
    labels: &[RecordBatch],
    time: &str,
    sorted: &mut SortedLabels,
    matcher: &impl Matcher,
    room: &Room,
) -> Result<()> {
    for (number, view) in plan.views.iter().enumerate().filter(|(_, view)| !view.key_features.is_empty()) {
        let (keys, lists) = keys_of(view, labels, sorted, matcher, room)?;
        let mut times = times_of(labels, time)?;
        if let Some(lists) = &lists {
            lists.check_lengths(&view.alias)?;
            times = lists.owners().filter_map(|label| times.get(label).copied()).collect();
        }
        sorted.insert(number, Spine::new(&keys, &times)?, lists.map(Arc::new));
    }
    Ok(())
}

/// Returns the key of each label in a view. There is none if a source is null, absent or expired. If a source is a list, it returns the
/// key of each element instead, and the lists.
///
/// # Errors
/// Those of [`sort_by_features`].
pub(super) fn keys_of(
    view: &ViewPlan,
    labels: &[RecordBatch],
    sorted: &SortedLabels,
    matcher: &impl Matcher,
    room: &Room,
) -> Result<(Vec<Option<EntityKey>>, Option<KeyLists>)> {
    let Some(first) = labels.first() else {
        let list = view.key_features.iter().find(|from| from.is_list()).zip(view.pooling);
        let lists =
            list.map(|(from, pooling)| KeyLists::new(&new_empty_array(from.feature.data_type()), pooling));
        return Ok((Vec::new(), lists.transpose()?));
    };
    let labels = concat_batches(first.schema_ref(), labels)?;
    let ranges: Vec<BucketRange> = BucketRange::all().collect();
    let mut features: Vec<ArrayRef> = Vec::new();
    for from in &view.key_features {
        let of_range =
            |range: &BucketRange| matcher(from.view, &from.source, sorted.of_view(from.view), *range);
        let matches = threads::spread(threads::available(), &ranges, of_range)?;
        let answers = Answers::new(matches.into_iter().flatten().collect(), labels.num_rows());
        features.push(answers.column(&from.source.features, &Buffers::default(), room)?);
    }
    let list = view.key_features.iter().zip(&features).find(|(from, _)| from.is_list());
    let Some(((_, list), pooling)) = list.zip(view.pooling) else {
        return Ok((view.keys_with(&labels, &features)?, None));
    };
    let lists = KeyLists::new(list, pooling)?;
    room.take(lists.elements().len().saturating_mul(ELEMENT_BYTES))?;
    Ok((view.listed_keys(&labels, &features, &lists)?, Some(lists)))
}
