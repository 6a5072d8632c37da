//! What a training set says is normal: the bins of its features, and how far its own windows are from the whole.

use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use arrow::{
    array::{ArrayRef, AsArray},
    datatypes::TimestampMicrosecondType,
};
use lineate_node::Node;
use lineate_state::meta::DatasetState;
use lineate_statistics::{
    Kind, Values,
    reference::{Aspect, Details, Gap, Learner, Reference, Windows},
};
use lineate_types::{DurationUs, Hash, VersionedName};

use super::{
    DAY_US,
    trained_rows::{TrainedColumn, TrainedRows},
};
use crate::{Result, invalid, parts::Parts, unreadable};

/// The values of one column of so many rows take 800 MB.
const MOST_ROWS: u64 = 100_000_000;
/// The counts of so many windows take up to 180 MB.
const MOST_WINDOWS: usize = 100_000;
/// The baselines that are kept.
const KEPT: usize = 256;

/// The features of a training set, for windows of one length.
#[derive(Default)]
pub(super) struct Baseline {
    pub(super) features: Vec<Arc<Feature>>,
    pub(super) windows: usize,
    pub(super) rows: u64,
}

/// One feature.
pub(super) struct Feature {
    pub(super) name: String,
    /// Those that its type has.
    pub(super) aspects: Vec<(Aspect, Reference)>,
    /// Those that follow from its values, which have wider limits.
    pub(super) details: Vec<(Aspect, Reference)>,
    /// What neither of them covers.
    pub(super) gap: Option<Gap>,
}

/// The baselines in memory. They contain values, so they are dropped after any erasure. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Baselines(Arc<Mutex<Kept>>);

#[derive(Default)]
struct Kept {
    /// The steps of erasures and the removals that there had been.
    erasures: (u64, u64),
    baselines: HashMap<(Hash, Parts, i64), Arc<Baseline>>,
}

impl Baselines {
    /// The baseline of some parts of a training set. Blocks.
    pub(super) fn of(
        &self,
        node: &Node,
        dataset: &DatasetState,
        parts: Parts,
        window: DurationUs,
    ) -> Result<Arc<Baseline>> {
        let (key, erasures) = ((dataset.record, parts, window.0), self.forget_erased(node));
        if let Some(known) = self.lock().baselines.get(&key) {
            return Ok(known.clone());
        }
        // An erasure may have replaced its files.
        let name = VersionedName { name: dataset.draft.name.clone(), version: Some(dataset.version) };
        let current = node.records().dataset(&dataset.draft.project, &name)?;
        let baseline = Arc::new(Baseline::of(node, &current, parts, window)?);
        if self.forget_erased(node) == erasures {
            let baselines = &mut self.lock().baselines;
            if baselines.len() >= KEPT {
                baselines.clear();
            }
            baselines.insert(key, baseline.clone());
        }
        Ok(baseline)
    }

    /// Drops all baselines if something was erased or removed since they were made. Returns how much was so far.
    pub(crate) fn forget_erased(&self, node: &Node) -> (u64, u64) {
        let changes = node.rows().read().erasures().changes();
        let erasures = (changes, node.meta().read().erased_at());
        let mut kept = self.lock();
        if kept.erasures != erasures {
            *kept = Kept { erasures, baselines: HashMap::new() };
        }
        erasures
    }

    fn lock(&self) -> MutexGuard<'_, Kept> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Baseline {
    /// Reads one column after the other.
    fn of(node: &Node, dataset: &DatasetState, parts: Parts, window: DurationUs) -> Result<Self> {
        let draft = &dataset.draft;
        if draft.rows > MOST_ROWS {
            return Err(invalid(format!(
                "its training set has {} rows, and a monitor reads at most {MOST_ROWS}",
                draft.rows
            )));
        }
        let trained = TrainedRows::new(node, dataset, parts)?;
        let read = |position: usize| trained.column(position);
        let position = |name: &str| draft.columns.iter().position(|column| column.name == name);
        let time =
            position(&draft.spine.time_column).ok_or_else(|| invalid("its training set has no time"))?;
        // The number of each window, and that of each row's.
        let (mut numbers, mut of_rows) = (BTreeMap::new(), Vec::with_capacity(draft.rows as usize));
        for batch in read(time)? {
            for time in batch?.column(0).as_primitive_opt::<TimestampMicrosecondType>().into_iter().flatten()
            {
                let next = numbers.len() as u32;
                of_rows.push(
                    time.map_or(u32::MAX, |time| *numbers.entry(time.div_euclid(window.0)).or_insert(next)),
                );
            }
            if numbers.len() > MOST_WINDOWS {
                return Err(invalid(format!(
                    "its training set has more than {MOST_WINDOWS} windows; choose a longer `window`"
                )));
            }
        }
        let service = VersionedName { name: draft.service.clone(), version: Some(draft.service_version) };
        let plan = node.definitions().service_plan(Some(&draft.project), &service)?;
        let keys = plan.key_columns().unwrap_or_default();
        let sent = plan.request_columns().iter().map(|(name, _)| name.as_str());
        let sent = sent.filter(|name| keys.iter().all(|(key, _)| key.as_str() != *name)).filter_map(position);
        let (windows, mut features) = (in_order(numbers, of_rows), Vec::new());
        for position in (draft.spine.columns as usize..draft.columns.len()).chain(sent) {
            features.push(Arc::new(Feature::of(|| read(position), &windows, window)?));
        }
        Ok(Self { features, windows: windows.numbers.len(), rows: windows.of_rows.len() as u64 })
    }
}

impl Feature {
    fn of(read: impl Fn() -> Result<TrainedColumn>, windows: &Windows, length: DurationUs) -> Result<Self> {
        let field = read()?.schema().field(0).clone();
        let data_type = field.data_type();
        let aspects = learn(&read, Aspect::all_of(data_type), windows, length)?;

        // A batch that cannot be read ends the search for details, and then fails it.
        let moves_with_time = aspects
            .iter()
            .any(|(aspect, reference)| *aspect == Aspect::Projection && reference.moves_with_time());
        let mut failure = None;
        let columns = read()?.map_while(|batch| -> Option<ArrayRef> {
            Some(batch.map_err(|error| failure = Some(error)).ok()?.column(0).clone())
        });
        let details = Details::of(data_type, moves_with_time, windows, columns).map_err(unreadable)?;
        if let Some(error) = failure {
            return Err(error);
        }

        let with_kind = |aspect: Aspect| aspect.kind_in(data_type).map(|kind| (aspect, kind));
        let of_details = details.aspects.into_iter().filter_map(with_kind).collect();
        let learned = learn(&read, of_details, windows, length)?;
        Ok(Self { name: field.name().clone(), aspects, details: learned, gap: details.gap })
    }
}

/// Reads a column twice for as many of its aspects as fit into the memory of the largest training set.
fn learn(
    read: &impl Fn() -> Result<TrainedColumn>,
    aspects: Vec<(Aspect, Kind)>,
    windows: &Windows,
    length: DurationUs,
) -> Result<Vec<(Aspect, Reference)>> {
    let rows = windows.of_rows.len();
    let together = (MOST_ROWS as usize / rows.max(1)).min(MOST_WINDOWS / windows.numbers.len().max(1));
    let mut learned = Vec::new();
    for some in aspects.chunks(together.max(1)) {
        let mut all_values: Vec<Values> = some.iter().map(|(_, kind)| Values::new(*kind)).collect();
        all_values.iter_mut().for_each(|values| values.reserve(rows));
        for batch in read()? {
            let batch = batch?;
            for ((aspect, _), values) in some.iter().zip(&mut all_values) {
                aspect.read(batch.column(0)).and_then(|column| values.add(&column)).map_err(unreadable)?;
            }
        }

        let begin = |values: Values| {
            Learner::new(values.finish(), windows).with_window_days(length.0 as f64 / DAY_US)
        };
        let mut learners: Vec<Learner<'_>> = all_values.into_iter().map(begin).collect();
        for batch in read()? {
            let batch = batch?;
            for ((aspect, _), learner) in some.iter().zip(&mut learners) {
                aspect.read(batch.column(0)).and_then(|column| learner.add(&column)).map_err(unreadable)?;
            }
        }
        let references = learners.into_iter().map(Learner::finish);
        learned.extend(some.iter().map(|(aspect, _)| aspect.clone()).zip(references));
    }
    Ok(learned)
}

/// Sorts windows by time. They come with their positions in the order of their first rows.
fn in_order(numbers: BTreeMap<i64, u32>, mut of_rows: Vec<u32>) -> Windows {
    let mut moves: Vec<(u32, u32)> = numbers.values().copied().zip(0..).collect();
    moves.sort_unstable();
    for window in &mut of_rows {
        *window = moves.get(*window as usize).map_or(u32::MAX, |(_, sorted)| *sorted);
    }
    Windows { numbers: numbers.into_keys().collect(), of_rows }
}
