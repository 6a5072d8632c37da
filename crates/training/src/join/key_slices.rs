//! Joins a window whose lists of keys exceed the memory budget, although its features are small.
//!
//! Both halves of a window usually have labels of every entity, so each would sweep over all events. Here the labels are sliced by the
//! keys of the aggregate that supplies the lists, so a slice only reads the events of its own entities. The features of all slices are
//! kept, and then written in the order of the labels.

use std::slice;

use arrow::{
    array::{ArrayRef, RecordBatch, UInt32Array},
    compute::{concat_batches, take_record_batch},
};
use lineate_node::ServicePlan;
use lineate_segment::{
    logical_hash::ColumnHasher,
    matcher::Spine,
    row_bytes::least_row_bytes,
    run::{batch_bytes, column_bytes},
};
use lineate_types::BucketRange;

use super::{
    Join,
    matches::Found,
    memory::{Room, slice_bytes},
    window::{Features, Joined, join_slice, write_features},
};
use crate::{Result, files::OutputFiles, spine::Window};

/// The first slice is the window divided by this. Its memory determines the length of the next one.
const FIRST_SLICE_DIVISOR: usize = 16;
const IN_WINDOW: &str = "invariant: sorted labels are rows of their window";

/// Takes the arguments of [`super::window::join_window`]. Returns `None` if no aggregate supplies lists of keys, or if the features are
/// too large to keep. Nothing was written then.
///
/// # Errors
/// A segment or the spine is damaged, the table cannot be written, or `report` failed.
pub(super) fn join_in_slices(
    join: &Join<'_>,
    window: &Window,
    hashers: &[Option<ColumnHasher>],
    files: Option<&mut OutputFiles<'_>>,
    report: impl Fn(f64) -> Result<()>,
) -> Result<Option<Joined>> {
    let (plan, rows, budget_bytes) = (&join.worker.plan, window.len(), slice_bytes());
    let may_fit = least_row_bytes(&plan.output).saturating_mul(rows as u64) <= budget_bytes as u64;
    let Some(source) = swept_source(plan).filter(|_| may_fit) else { return Ok(None) };
    let Some(labels) = read_labels(join, window, budget_bytes)? else { return Ok(None) };
    let order = order_of(join.keys.sort(slice::from_ref(&labels), &join.time_column)?.of_view(source), rows);
    let label_bytes = batch_bytes(&labels) + rows * size_of::<u32>();
    let mut columns: Vec<Vec<ArrayRef>> = vec![Vec::new(); plan.output.fields().len()];
    let mut found = vec![Found::default(); plan.views.len()];
    let (mut done, mut feature_bytes) = (0_usize, 0_usize);
    let mut length = rows.div_ceil(FIRST_SLICE_DIVISOR);
    // Each turn joins a slice or halves it, and a single label always fits.
    while done < rows {
        length = length.clamp(1, rows - done);
        let sliced = take_record_batch(&labels, &order.slice(done, length))?;
        let report_share = |share: f64| report((done as f64 + length as f64 * share) / rows as f64);
        let joined = features_of(join, window, &sliced, label_bytes + feature_bytes, report_share)?;
        let Some((features, key_bytes)) = joined else {
            length /= 2;
            continue;
        };
        done += length;
        feature_bytes += features.columns.iter().flatten().map(column_bytes).sum::<usize>();
        if label_bytes + feature_bytes.saturating_mul(rows) / done > budget_bytes {
            return Ok(None);
        }
        columns.iter_mut().zip(features.columns).for_each(|(all, more)| all.extend(more));
        found.iter_mut().zip(features.found).for_each(|(all, more)| *all += more);
        length = (length.saturating_mul(2 * budget_bytes) / key_bytes.max(1)).min(2 * length);
    }
    let mut places = vec![0_u32; rows];
    for (place, label) in (0_u32..).zip(order.values().iter()) {
        *places.get_mut(*label as usize).expect(IN_WINDOW) = place;
    }
    write_features(join, window, Features { columns, found }, &places, hashers, files).map(Some)
}

/// The first view whose aggregate supplies lists of keys, and whose own keys are columns of the labels.
fn swept_source(plan: &ServicePlan) -> Option<usize> {
    let lists = plan.views.iter().flat_map(|view| &view.key_features).filter(|from| from.is_list());
    lists.map(|from| from.view).find(|source| {
        plan.views.get(*source).is_some_and(|view| view.events.is_some() && view.key_features.is_empty())
    })
}

/// Reads the columns of a window that features depend on. Returns `None` if they are too large.
fn read_labels(join: &Join<'_>, window: &Window, most_bytes: usize) -> Result<Option<RecordBatch>> {
    let schema = join.spine.schema();
    let mut wanted = join.keys.columns(schema, &join.time_column);
    if let Some(on_demand) = &join.worker.plan.on_demand {
        wanted.extend(on_demand.request.iter().filter_map(|(name, _)| schema.index_of(name.as_str()).ok()));
    }
    let (mut batches, mut bytes) = (Vec::<RecordBatch>::new(), 0_usize);
    for batch in join.spine.read(window, &wanted)? {
        let batch = batch?;
        bytes += batch_bytes(&batch);
        if bytes > most_bytes {
            return Ok(None);
        }
        batches.push(batch);
    }
    Ok(batches.first().map(|first| concat_batches(first.schema_ref(), &batches)).transpose()?)
}

/// Orders labels so that any slice has neighbouring keys from each range of buckets, because threads take one range each. Labels
/// without a key are spread over all slices.
fn order_of(sorted: &Spine, rows: usize) -> UInt32Array {
    let mut ranked: Vec<(usize, u32)> = (0..rows).zip(0_u32..).collect();
    for range in BucketRange::all() {
        let labels = sorted.buckets(range.buckets()).rows();
        for (position, label) in labels.iter().enumerate() {
            ranked.get_mut(*label as usize).expect(IN_WINDOW).0 = position * rows / labels.len();
        }
    }
    ranked.sort_unstable();
    UInt32Array::from_iter_values(ranked.into_iter().map(|(_, label)| label))
}

/// Returns the features of a slice and the bytes that its keys took, or `None` if it does not fit beside `kept_bytes`.
fn features_of(
    join: &Join<'_>,
    window: &Window,
    labels: &RecordBatch,
    kept_bytes: usize,
    report: impl Fn(f64) -> Result<()>,
) -> Result<Option<(Features, usize)>> {
    let room = Room::beside(labels.num_rows(), kept_bytes);
    let sorted = match join.sort_labels(slice::from_ref(labels), &room) {
        Err(error) if room.needs_halves(&error) => return Ok(None),
        sorted => sorted?,
    };
    let features = join_slice(join, window, labels, sorted, kept_bytes, report)?;
    Ok(features.map(|features| (features, room.used_bytes())))
}
