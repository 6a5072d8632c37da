//! Finds the keys that labels get from features, before their views are joined.
//!
//! The source of a key is matched first, on this node. So the order and the tasks of the join need not know about it.
//! If it is a list, the view is joined with its elements in place of the labels, and `answers` makes a value for each label of theirs.
//! Views with the same keys share this work.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, AsArray, MapArray, RecordBatch, StructArray, new_empty_array, new_null_array},
    compute::{cast, concat_batches},
    datatypes::{DataType, Field, Fields},
};
use lineate_node::{KeyLists, ServicePlan, ViewPlan};
use lineate_segment::{
    matcher::{NumberedColumn, Spine, SpineKeys},
    run::column_bytes,
};
use lineate_types::{BucketRange, EntityKey, KeyType, TimestampUs};

use super::{
    answers::{Answers, Buffers},
    labels::{SortedLabels, times_of},
    matches::{MatchedRun, RunMatches, held_bytes},
    memory::{ELEMENT_BYTES, Room, SORTED_ELEMENT_BYTES},
    nested::values_at,
};
use crate::{Result, threads};

/// The fewest elements that are worth a thread.
const ELEMENTS_PER_THREAD: usize = 65_536;
const SUPPLIED: &str = "invariant: a feature supplies a key of the view";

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
        if let Some(earlier) = plan.views.iter().take(number).position(|other| other.has_keys_of(view)) {
            sorted.share(number, earlier, view.pooling);
            continue;
        }
        sweep_source(plan, view, sorted, matcher, room)?;
        let features = source_values(view, labels, sorted, matcher, room)?;
        let mut lists = lists_in(view, &features)?;
        if let Some(unchecked) = lists.take() {
            let element_bytes = if view.view.keys.len() == 1 { SORTED_ELEMENT_BYTES } else { ELEMENT_BYTES };
            room.take(unchecked.checked_elements(&view.alias)?.saturating_mul(element_bytes))?;
            lists = Some(unchecked.expanded()?);
        }
        let times = times_of(labels, time)?;
        let spine = match (in_one_batch(labels)?, &lists) {
            (None, _) => Spine::new(&[], &[])?,
            (Some(rows), None) => Spine::new(&view.keys_with(&rows, &features)?, &times)?,
            (Some(rows), Some(lists)) => sort_elements(view, &rows, &features, lists, &times)?,
        };
        sorted.insert(number, spine, lists.map(Arc::new));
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
    let features = source_values(view, labels, sorted, matcher, room)?;
    let lists = lists_in(view, &features)?;
    let keys = match (in_one_batch(labels)?, &lists) {
        (None, _) => Vec::new(),
        (Some(rows), None) => view.keys_with(&rows, &features)?,
        (Some(rows), Some(lists)) => {
            room.take(lists.elements().len().saturating_mul(ELEMENT_BYTES))?;
            view.listed_keys(&rows, &features, lists)?
        }
    };
    Ok((keys, lists))
}

/// If an aggregate supplies the keys of a view, computes it with the others that the service reads, and keeps all for the join. This saves
/// a second sweep over the events.
fn sweep_source(
    plan: &ServicePlan,
    view: &ViewPlan,
    sorted: &mut SortedLabels,
    matcher: &impl Matcher,
    room: &Room,
) -> Result<()> {
    let Some(from) = view.key_features.iter().find(|from| from.is_list()) else { return Ok(()) };
    let source = plan.views.get(from.view).expect("invariant: keys come from views of the service");
    let name = from.feature.name();
    let is_shared = source.features == from.source.features
        || (from.is_map() && source.features.column_with_name(name).is_some());
    if !is_shared || source.events.is_none() || sorted.swept(from.view).is_some() {
        return Ok(());
    }
    let element_bytes = |swept: &[RunMatches]| -> usize {
        let maps = swept_columns(swept, name).filter_map(AsArray::as_map_opt);
        maps.map(|maps| maps.entries().len() * SORTED_ELEMENT_BYTES).sum()
    };
    let ranges: Vec<BucketRange> = BucketRange::all().collect();
    let spine = sorted.of_view(from.view);
    let of_range = |range: &BucketRange| -> Result<Vec<RunMatches>> {
        let swept = matcher(from.view, source, spine, *range)?;
        // If the elements will not fit, the other ranges need not be swept.
        room.take(held_bytes(&swept) + element_bytes(&swept))?;
        Ok(swept)
    };
    let of_ranges = threads::spread(threads::available(), &ranges, of_range)?;
    let swept: Vec<RunMatches> = of_ranges.into_iter().flatten().collect();
    // Gathering and sorting count these bytes again.
    room.release(swept_columns(&swept, name).map(column_bytes).sum::<usize>() + element_bytes(&swept));
    sorted.keep_swept(from.view, swept);
    Ok(())
}

/// The values of an aggregate in each of some matches that has it.
fn swept_columns<'m>(swept: &'m [RunMatches], name: &'m str) -> impl Iterator<Item = &'m ArrayRef> {
    swept.iter().filter_map(move |matches| match &matches.run {
        MatchedRun::Received(rows) => rows.column_by_name(name),
        MatchedRun::Stored(_) => None,
    })
}

/// Returns maps with their keys parsed. Returns `None` for lists, or if a key is no integer.
fn with_integer_keys(values: &ArrayRef) -> Result<Option<ArrayRef>> {
    let Some(maps) = values.as_map_opt() else { return Ok(None) };
    let keys = cast(maps.keys(), &DataType::Int64)?;
    if keys.null_count() > 0 {
        return Ok(None);
    }
    let fields = Fields::from(vec![
        Field::new("key", DataType::Int64, false),
        Field::new("value", maps.value_type().clone(), true),
    ]);
    let entries = StructArray::try_new(fields, vec![keys, maps.values().clone()], None)?;
    let field = Arc::new(Field::new("entries", entries.data_type().clone(), false));
    Ok(Some(Arc::new(MapArray::try_new(
        field,
        maps.offsets().clone(),
        entries,
        maps.nulls().cloned(),
        false,
    )?)))
}

/// Copies the values of an aggregate into one array, with a null for each label without a key. Returns `None` if it was not swept.
///
/// The copy has one thread. So if the keys of maps are integers, all threads parse them first.
fn in_label_order(
    swept: &[RunMatches],
    name: &str,
    key_type: KeyType,
    labels: usize,
    room: &Room,
) -> Result<Option<ArrayRef>> {
    let mut columns: Vec<ArrayRef> = swept_columns(swept, name).cloned().collect();
    let bytes: usize = columns.iter().map(column_bytes).sum();
    let is_parsed = key_type == KeyType::Int64 && columns.iter().all(|column| column.as_map_opt().is_some());
    // The originals and their parsed keys count while they are copied.
    let passing_bytes = if is_parsed { 2 * bytes } else { bytes };
    room.take(bytes + passing_bytes)?;
    if is_parsed {
        let parsed = threads::spread(threads::available(), &columns, with_integer_keys)?;
        columns = parsed.into_iter().collect::<Option<Vec<ArrayRef>>>().unwrap_or(columns);
    }
    let Some(first) = columns.first() else { return Ok(None) };
    let null = new_null_array(first.data_type(), 1);
    let mut arrays: Vec<&dyn Array> = vec![null.as_ref()];
    let mut places = vec![(0_usize, 0_usize); labels];
    // All matches of a sweep have the same columns.
    for (matches, values) in swept.iter().zip(&columns) {
        for (label, row) in matches.labels.iter().zip(&matches.rows) {
            let place =
                places.get_mut(*label as usize).expect("invariant: a sweep answers labels of the window");
            *place = (arrays.len(), *row as usize);
        }
        arrays.push(values.as_ref());
    }
    let values = values_at(&arrays, &places)?;
    room.release(passing_bytes);
    Ok(Some(values))
}

/// Returns the values of each feature that a view takes a key from.
fn source_values(
    view: &ViewPlan,
    labels: &[RecordBatch],
    sorted: &SortedLabels,
    matcher: &impl Matcher,
    room: &Room,
) -> Result<Vec<ArrayRef>> {
    if labels.is_empty() {
        return Ok(view.key_features.iter().map(|from| new_empty_array(from.feature.data_type())).collect());
    }
    let rows: usize = labels.iter().map(RecordBatch::num_rows).sum();
    let ranges: Vec<BucketRange> = BucketRange::all().collect();
    let mut features: Vec<ArrayRef> = Vec::new();
    for from in &view.key_features {
        let spine = sorted.of_view(from.view);
        let of_range = |range: &BucketRange| -> Result<Vec<RunMatches>> {
            let matches = matcher(from.view, &from.source, spine, *range)?;
            room.take(held_bytes(&matches))?;
            Ok(matches)
        };
        let swept = sorted.swept(from.view).unwrap_or_default();
        let key_type = view.view.keys.get(from.key).expect(SUPPLIED).key_type;
        if let Some(values) = in_label_order(&swept, from.feature.name(), key_type, rows, room)? {
            features.push(values);
            continue;
        }
        let of_ranges = threads::spread(threads::available(), &ranges, of_range)?;
        let matches: Vec<RunMatches> = of_ranges.into_iter().flatten().collect();
        // Gathering counts these bytes again.
        room.release(held_bytes(&matches));
        features.push(Answers::new(matches, rows).column(
            &from.source.features,
            &Buffers::default(),
            room,
        )?);
    }
    Ok(features)
}

/// Returns the lists among the [`source_values`] of a view, if there are any.
fn lists_in(view: &ViewPlan, features: &[ArrayRef]) -> Result<Option<KeyLists>> {
    let list = view.key_features.iter().zip(features).find(|(from, _)| from.is_list());
    let Some(((from, values), pooling)) = list.zip(view.pooling) else { return Ok(None) };
    let key = view.view.keys.get(from.key).expect(SUPPLIED);
    Ok(Some(KeyLists::of(values, key.key_type, pooling)?))
}

fn in_one_batch(labels: &[RecordBatch]) -> Result<Option<RecordBatch>> {
    Ok(labels.first().map(|first| concat_batches(first.schema_ref(), labels)).transpose()?)
}

/// Sorts the elements of lists by their keys, and then by the times of their labels. Only distinct keys are encoded.
fn sort_elements(
    view: &ViewPlan,
    labels: &RecordBatch,
    features: &[ArrayRef],
    lists: &KeyLists,
    times: &[TimestampUs],
) -> Result<Spine> {
    let (columns, elements) = (view.listed_parts(labels, features, lists)?, lists.elements().len());
    let step = elements.div_ceil(threads::available()).max(ELEMENTS_PER_THREAD);
    let starts: Vec<usize> = (0..elements).step_by(step).collect();
    let of_part = |start: &usize| encode(&columns, *start, step.min(elements - start));
    let encoded = threads::spread(threads::available(), &starts, of_part)?;
    let times = times.iter().copied().zip(lists.spans().map(|span| span.len()));
    if let Some(parts) = encoded.iter().map(Option::as_ref).collect::<Option<Vec<&SpineKeys>>>() {
        return Ok(Spine::of_lists(&parts, times)?);
    }
    // A key that is too long has no row, like a null one.
    let mut keys = SpineKeys::default();
    for key in view.listed_keys(labels, features, lists)? {
        keys.push_key(key.as_ref().map(EntityKey::as_bytes))?;
    }
    Ok(Spine::of_lists(&[&keys], times)?)
}

/// Encodes the keys of some consecutive rows. Returns `None` if one is too long.
fn encode(columns: &[(ArrayRef, KeyType)], start: usize, rows: usize) -> Result<Option<SpineKeys>> {
    let slices: Vec<(ArrayRef, KeyType)> =
        columns.iter().map(|(values, key_type)| (values.slice(start, rows), *key_type)).collect();
    let numbered = slices.iter().map(|(values, key_type)| NumberedColumn::new([values], *key_type));
    let numbered = numbered.collect::<lineate_segment::Result<Vec<_>>>()?;
    match SpineKeys::of(&numbered.iter().collect::<Vec<_>>()) {
        Err(lineate_segment::Error::Key(_)) => Ok(None),
        keys => Ok(Some(keys?)),
    }
}
