//! Bounds the memory of a window.
//!
//! The columns of a window are written in their order, and most can be written as soon as they are encoded. But texts, lists and
//! other features of varying size can turn out to be too large, and then the window is joined again in halves. So such features
//! are joined first, and nothing is written before.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
};

use arrow::datatypes::Schema;
use lineate_node::{MemoryLimit, ServicePlan, ViewPlan};
use lineate_segment::{
    row_bytes::{is_varying, least_row_bytes},
    run::RowSource,
};
use lineate_types::{BucketRange, Pooling, TimestampUs, limits};

use super::schedule::COLUMNS_AHEAD;
use crate::{Error, Result, worker::Worker};

/// The memory budget in bytes for the views that are joined first. Windows are sized to use about half of it.
const EARLY_BYTES: usize = 2 * limits::TRAINING_WINDOW_BYTES;
/// The entries that are assumed for a map of `by`. If maps are larger, windows are halved.
const USUAL_GROUPS: u32 = 16;
/// The approximate memory for an element of a list of keys: its key, its time, its match and its place.
pub(super) const ELEMENT_BYTES: usize = 128;
/// The same if the element is the whole key, and only distinct keys are encoded.
pub(super) const SORTED_ELEMENT_BYTES: usize = 64;
/// The length that is assumed for a stored list of keys. If lists are longer, windows are halved.
const USUAL_KEYS: u32 = 16;

/// The features of a view that are joined in one phase of a window.
struct FeatureGroup<'p> {
    view: &'p ViewPlan,
    /// Whether they are joined before anything is written.
    is_early: bool,
    /// Their positions in the output. Hidden features have none.
    columns: Vec<usize>,
    /// Their bytes for one label.
    bytes: u64,
    /// How many of these bytes are in memory while the view is worked on.
    bytes_in_progress: u64,
}

/// For each feature of a view, whether it is joined before anything of its window is written. `is_elsewhere` says that other nodes match
/// some of its labels.
///
/// Features of varying size are joined first. On-demand features can be of any size, so their inputs are joined first, too. So are hidden
/// features, which are never written. The other features of such a view are usually joined with these. But a view with one text and a
/// thousand numbers is matched twice, since whole rows of it would make the windows small, and each window reads the view again.
pub(super) fn early_features(service: &ServicePlan, view: &ViewPlan, is_elsewhere: bool) -> Vec<bool> {
    let is_input = |position: usize| service.on_demand.as_ref().is_some_and(|plan| plan.uses(position));
    let features = view.features.fields().iter().zip(view.positions());
    let must_be_early: Vec<bool> = features
        .map(|(field, position)| {
            view.pooling.is_some()
                || is_varying(field.data_type())
                || is_input(position)
                || view.hidden.contains(&position)
        })
        .collect();

    let can_wait = must_be_early.iter().filter(|is_early| !**is_early).count();
    if is_gathered_by_column(view, is_elsewhere) && can_wait > COLUMNS_AHEAD {
        return must_be_early;
    }
    vec![must_be_early.contains(&true); must_be_early.len()]
}

/// Sweeps and other nodes return whole rows instead.
fn is_gathered_by_column(view: &ViewPlan, is_elsewhere: bool) -> bool {
    view.events.is_none() && !is_elsewhere
}

/// Bytes of the features of one label that are in memory at the same time, roughly.
///
/// # Errors
/// A segment is missing or damaged.
pub(crate) fn label_bytes(worker: &Worker) -> Result<u64> {
    label_bytes_if(worker, |_| false)
}

/// The same if other nodes match some views, and so return their rows as a whole.
fn label_bytes_if(worker: &Worker, is_elsewhere: impl Fn(&ViewPlan) -> bool) -> Result<u64> {
    let mut groups = Vec::new();
    for view in &worker.plan.views {
        groups.extend(feature_groups(worker, view, is_elsewhere(view))?);
    }
    // Two views are worked on at a time.
    let stored = groups.iter().filter(|group| group.view.events.is_none());
    let widest = stored.map(|group| group.bytes_in_progress).max().unwrap_or(0);
    // Each window sweeps over all events again, so aggregates get no more room than they need.
    let mut sorted: Vec<u64> = groups.iter().map(|group| group.bytes_in_progress).collect();
    sorted.sort_unstable();
    let worked_on = widest.saturating_mul(2).max(sorted.iter().rev().take(2).sum());
    let waiting = waiting_bytes(&worker.plan, &groups).saturating_add(worked_on);
    // Inputs of on-demand features are kept until these are computed.
    let kept = worker.plan.on_demand.as_ref().map_or(0, |on_demand| least_row_bytes(&on_demand.stored));
    Ok(waiting.saturating_add(kept).saturating_add(map_key_bytes(&worker.plan)))
}

/// Returns the early features of a view, and the others. Either group can be empty.
fn feature_groups<'p>(
    worker: &Worker,
    view: &'p ViewPlan,
    is_elsewhere: bool,
) -> Result<[FeatureGroup<'p>; 2]> {
    let early = early_features(&worker.plan, view, is_elsewhere);
    let has_early = early.contains(&true);
    let all_bytes = row_bytes(worker, view, has_early)?;

    // The later features have fixed sizes, so the rest of a row belongs to the early ones.
    let later = view.features.fields().iter().zip(&early).filter(|(_, is_early)| !**is_early);
    let mut later_sizes: Vec<u64> =
        later.map(|(field, _)| least_row_bytes(&Schema::new(vec![field.clone()]))).collect();
    let later_bytes = if has_early { later_sizes.iter().sum::<u64>().min(all_bytes) } else { all_bytes };
    let early_bytes = all_bytes - later_bytes;

    // They are gathered and written one by one, so only the columns that are ahead of the writer take memory.
    later_sizes.sort_unstable();
    let later_in_progress = match is_gathered_by_column(view, is_elsewhere) {
        true => later_sizes.iter().rev().take(COLUMNS_AHEAD).sum::<u64>().min(later_bytes),
        false => later_bytes,
    };

    let group = |is_early: bool, bytes: u64, bytes_in_progress: u64| {
        let own = view.columns.iter().zip(&early).filter(|(_, of_column)| **of_column == is_early);
        let columns = own.map(|(column, _)| *column).collect();
        FeatureGroup { view, is_early, columns, bytes, bytes_in_progress }
    };
    Ok([group(true, early_bytes, early_bytes), group(false, later_bytes, later_in_progress)])
}

/// Bytes of the keys that one label gets from maps. Views with the same keys share them.
fn map_key_bytes(plan: &ServicePlan) -> u64 {
    let sorted = plan.views.iter().enumerate().filter(|(number, view)| {
        view.key_features.iter().any(|from| from.is_map())
            && !plan.views.iter().take(*number).any(|earlier| earlier.has_keys_of(view))
    });
    sorted.count() as u64 * u64::from(USUAL_GROUPS) * SORTED_ELEMENT_BYTES as u64
}

/// The most labels that this node joins at a time. Stored windows have the same size on every node, because the hash of the spine
/// depends on them.
pub(super) fn most_labels(worker: &Worker) -> u64 {
    let bytes = MemoryLimit::get().scale(limits::TRAINING_WINDOW_BYTES);
    let is_elsewhere = |plan: &ViewPlan| {
        !worker.snapshot.ranges_elsewhere(plan.view.read_history(), |_| Some(TimestampUs::MAX)).is_empty()
    };
    if bytes == limits::TRAINING_WINDOW_BYTES && !worker.plan.views.iter().any(is_elsewhere) {
        return u64::MAX;
    }
    // The join reports a damaged segment, if it needs it.
    label_bytes_if(worker, is_elsewhere)
        .map_or(u64::MAX, |each_bytes| (bytes as u64 / each_bytes.max(1)).max(1))
}

/// The most bytes of labels and features that are kept while a window is joined in slices. A slice aims at twice as many.
pub(super) fn slice_bytes() -> usize {
    MemoryLimit::get().scale(EARLY_BYTES) / 4
}

/// Bytes of the features of one row of a view, roughly.
fn row_bytes(worker: &Worker, plan: &ViewPlan, has_early: bool) -> Result<u64> {
    let mut bytes = least_row_bytes(&plan.features);
    // The segments are opened only if their metadata says more.
    if has_early {
        for range in BucketRange::all() {
            for run in worker.snapshot.runs(plan.view.read_history(), range, TimestampUs::MAX)? {
                bytes = bytes.max(match plan.events {
                    Some(_) => aggregate_bytes(plan, run.as_ref()),
                    None => run.row_bytes(&plan.features) as u64,
                });
            }
        }
    }
    let Some(list) = plan.key_features.iter().find(|from| from.is_list()) else { return Ok(bytes) };
    let has_all_values = matches!(plan.pooling, Some(Pooling::List | Pooling::Histogram));
    if list.is_map() {
        // Aggregates are computed for all elements before they are pooled.
        return Ok(bytes.saturating_mul(if has_all_values || plan.events.is_some() {
            u64::from(USUAL_GROUPS)
        } else {
            2
        }));
    }
    let aggregate = list.source.view.aggregate(list.feature.name());
    let keys = u64::from(aggregate.and_then(|aggregate| aggregate.function.k()).unwrap_or(USUAL_KEYS));
    // An average has 64 bits, also for components with 32.
    let values = if has_all_values { keys } else { 2 };
    Ok(bytes.saturating_mul(values).saturating_add(keys * ELEMENT_BYTES as u64))
}

/// Bytes of the aggregates of one label, if all lists are full of values like those in a run. 0 for other views.
pub(super) fn aggregate_bytes(plan: &ViewPlan, run: &dyn RowSource) -> u64 {
    let Some(events) = &plan.events else { return 0 };
    let aggregates =
        plan.view.features.iter().zip(plan.view.aggregates().into_iter().flat_map(|all| &all.features));
    let wanted =
        aggregates.filter(|(feature, _)| plan.features.column_with_name(feature.column.as_str()).is_some());
    let listed = wanted.map(|(_, aggregate)| {
        aggregate.function.k().or(aggregate.by.is_some().then_some(USUAL_GROUPS)).map_or(0, u64::from)
    });
    let value_bytes = run.row_bytes(events.columns()).max(size_of::<u64>()) as u64;
    least_row_bytes(&plan.features).saturating_add(listed.sum::<u64>().saturating_mul(value_bytes))
}

/// Bytes of the encoded features of one label that wait to be written, at most.
fn waiting_bytes(plan: &ServicePlan, groups: &[FeatureGroup<'_>]) -> u64 {
    let columns = |early: bool| {
        groups.iter().filter(move |group| group.is_early == early).flat_map(|group| {
            let of_column = group.bytes.div_ceil(group.columns.len().max(1) as u64);
            group.columns.iter().map(move |column| (*column, of_column))
        })
    };
    let on_demand = plan.output.fields().iter().enumerate().skip(plan.stored_features());
    let on_demand =
        on_demand.map(|(column, field)| (column, least_row_bytes(&Schema::new(vec![field.clone()]))));
    most_waiting(columns(true).chain(on_demand), columns(false))
}

/// Encodes columns, given by their position and size, in this order. A column is written when all `early` ones are encoded and all
/// columns before it are written. Returns the size of those that wait, at most.
fn most_waiting(early: impl Iterator<Item = (usize, u64)>, later: impl Iterator<Item = (usize, u64)>) -> u64 {
    let mut waiting: BTreeMap<usize, u64> = early.collect();
    let mut bytes = waiting.values().sum::<u64>();
    let (mut written, mut most) = (0, bytes);
    for (column, of_column) in later {
        waiting.insert(column, of_column);
        bytes += of_column;
        most = most.max(bytes);
        while let Some(of_column) = waiting.remove(&written) {
            bytes -= of_column;
            written += 1;
        }
    }
    most
}

/// Counts the bytes of the views that are joined before anything is written.
pub(super) struct Room {
    used: AtomicUsize,
    limit: usize,
    is_exceeded: AtomicBool,
}

impl Room {
    /// The budget for a window with this many labels. A single label always fits.
    pub(super) fn of(labels: usize) -> Self {
        Self::beside(labels, 0)
    }

    /// Like [`Self::of`], less some bytes that are already in use.
    pub(super) fn beside(labels: usize, kept_bytes: usize) -> Self {
        let left_bytes = MemoryLimit::get().scale(EARLY_BYTES).saturating_sub(kept_bytes);
        Self::up_to(if labels > 1 { left_bytes } else { usize::MAX })
    }

    /// An unlimited budget for features of a fixed size, because the size of the window already bounds them.
    pub(super) fn of_fixed_size() -> Self {
        Self::up_to(usize::MAX)
    }

    /// A budget of this many bytes.
    pub(super) fn up_to(limit: usize) -> Self {
        Self { used: AtomicUsize::new(0), limit, is_exceeded: AtomicBool::new(false) }
    }

    /// Reserves some bytes.
    ///
    /// # Errors
    /// The budget is exceeded. The window must be joined in halves then.
    pub(super) fn take(&self, bytes: usize) -> Result<()> {
        let used = self.used.fetch_add(bytes, Ordering::Relaxed).saturating_add(bytes);
        if used <= self.limit {
            return Ok(());
        }
        self.is_exceeded.store(true, Ordering::Relaxed);
        Err(Error::ResourceExhausted("the features of a window take too much memory".to_owned()))
    }

    /// The bytes that are reserved.
    pub(super) fn used_bytes(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// Releases bytes that were reserved before.
    pub(super) fn release(&self, bytes: usize) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Whether a join that failed must be repeated in halves: this budget was exceeded, or that of a sweep for its maps.
    pub(super) fn needs_halves(&self, error: &Error) -> bool {
        let is_sweep_full = matches!(error, Error::Node(lineate_node::Error::MapsTooLarge(_)));
        // A single label has no limit, and cannot be halved.
        self.is_exceeded() || (is_sweep_full && self.limit < usize::MAX)
    }

    /// Whether [`Self::take`] failed.
    pub(super) fn is_exceeded(&self) -> bool {
        self.is_exceeded.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_wait_for_those_before_them() {
        let most = |early: &[(usize, u64)], later: &[(usize, u64)]| {
            most_waiting(early.iter().copied(), later.iter().copied())
        };
        assert_eq!(most(&[], &[(0, 8), (1, 8), (2, 4)]), 8, "each is written at once");
        assert_eq!(most(&[], &[(0, 8), (2, 8), (4, 8), (1, 8), (3, 8)]), 24, "views in turns");
        assert_eq!(most(&[(1, 100), (2, 50)], &[(0, 8), (3, 8)]), 158, "texts are first");
        assert_eq!(most(&[(0, 100)], &[]), 100);
    }

    #[test]
    fn only_a_single_label_may_take_any_room() {
        let room = Room::of(2);
        room.take(MemoryLimit::get().scale(EARLY_BYTES)).expect("fits");
        room.release(1);
        room.take(1).expect("fits again");
        assert!(!room.is_exceeded());
        assert!(room.take(1).is_err());
        room.release(MemoryLimit::get().scale(EARLY_BYTES));
        assert!(room.is_exceeded(), "although there is room now");
        assert!(Room::of(1).take(EARLY_BYTES + 1).is_ok());
    }
}
