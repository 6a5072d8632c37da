//! The questions that a walk down answers, and the records at which each one starts.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use lineate_state::{
    catalog::watches::holds_rows_of,
    command::WithdrawnRows,
    meta::{Meta, Withdrawal},
};
use lineate_types::{Hash, HistoryId, Name, TimestampUs, ViewDefinition, ViewId};

use super::{
    Dependencies, Doubt, Verdict,
    columns::{self, Columns},
    dependencies::read_up_to,
};
use crate::{Result, api::EntityKeys};

/// The verdict of a record that names a view, and could have read the rows.
pub(super) const UNRECORDED: Verdict = Verdict::Possibly(Doubt::UnrecordedRead);

/// The most commits of late rows whose event times are compared with each refresh.
const COMPARED_COMMITS: usize = 64;

/// What a walk down starts from.
#[derive(Clone, Copy)]
pub enum Origin<'a> {
    /// Some records. The result includes them.
    Records(&'a [Hash]),
    /// The rows of a withdrawal that is planned or committed.
    Withdrawn(&'a Withdrawal),
    /// The past and future rows of a view.
    View {
        /// It stands for all its versions.
        view: &'a ViewDefinition,
        /// `None` means all features.
        feature: Option<&'a Name>,
    },
    /// Rows that earlier refreshes, fills, queries and runs have missed. Training sets that only read the view itself are left out, because
    /// the caller can compare their values.
    LateRows {
        /// The project of the view.
        project: &'a Name,
        /// The view, in all its versions.
        view: &'a Name,
        /// The greatest commit time of the rows.
        up_to: TimestampUs,
        /// For their commit times, the least event time of those committed then or later. A refresh for an earlier time misses nothing.
        earliest: &'a BTreeMap<TimestampUs, TimestampUs>,
    },
    /// The rows of some keys. A view or training set that keeps them with these keys counts only if the erasure found rows there.
    Erased {
        /// The keys.
        keys: &'a EntityKeys,
        /// The histories with such rows.
        histories: &'a BTreeSet<HistoryId>,
        /// The training sets with such rows.
        datasets: &'a [Hash],
        /// The result of [`super::views_keeping_keys_apart`].
        apart: &'a BTreeSet<ViewId>,
    },
}

/// What a walk has reached of a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Part {
    /// All of it.
    Whole,
    /// Some features of a view, or of its loads.
    Features(Rc<Columns>),
    /// A load, seal or collection has the rows of the origin themselves, perhaps among others.
    OwnRows,
    /// A view or service answers with reached rows. What has read these rows is found through their loads.
    Answers,
    /// A run that is no query has read a training set.
    Training,
}

/// A record, what was reached of it, and how surely.
pub(super) type Arrival = (Hash, Part, Verdict);

impl Part {
    /// `None` if there are no features.
    pub(super) fn of(columns: Columns) -> Option<Self> {
        (!columns.is_empty()).then(|| Self::Features(Rc::new(columns)))
    }
}

impl Origin<'_> {
    /// # Errors
    /// The record of a seal is damaged.
    pub(super) fn starts(self, meta: &Meta, dependencies: &mut Dependencies) -> Result<Vec<Arrival>> {
        let mut starts = Vec::new();
        let mut add = |records: Vec<Hash>, part: Part, verdict: Verdict| {
            starts.extend(records.into_iter().map(|record| (record, part.clone(), verdict)));
        };
        match self {
            Self::Records(records) => add(records.to_vec(), Part::Whole, Verdict::Affected),
            Self::Withdrawn(withdrawal) => {
                return Ok(withdrawn_starts(
                    meta,
                    dependencies,
                    withdrawal,
                    meta.records_withdrawn_by(withdrawal)?,
                ));
            }
            Self::View { view, feature } => {
                for version in meta.catalog().view_versions(&view.project, &view.name) {
                    let named = |name: &Name| Part::of(columns::matching(version, |one| one.name == *name));
                    let Some(part) = feature.map_or(Some(Part::Whole), named) else { continue };
                    add(meta.view_record(version.id).into_iter().collect(), part, Verdict::Affected);
                }
            }
            Self::LateRows { project, view, up_to, earliest } => {
                let versions = meta.catalog().view_versions(project, view);
                let histories: BTreeSet<HistoryId> =
                    versions.into_iter().map(ViewDefinition::recorded_history).collect();
                let readers = earlier_readers(meta, dependencies, &histories, up_to, earliest);
                add(readers, Part::Whole, Verdict::Possibly(Doubt::NotRecomputed));
            }
            Self::Erased { histories, datasets, .. } => {
                add(datasets.to_vec(), Part::Whole, Verdict::Affected);
                for history in histories {
                    let always = TimestampUs::MIN..TimestampUs::MAX;
                    add(
                        dependencies.views_of(meta, *history),
                        Part::Answers,
                        Verdict::Possibly(Doubt::NotSearched),
                    );
                    // Any load may have the keys, so it does not matter through which one a record is reached.
                    add(
                        dependencies.rows_leading_to_all_users(meta, *history),
                        Part::OwnRows,
                        Verdict::Possibly(Doubt::NotSearched),
                    );
                    add(dependencies.could_read(meta, *history, &always), Part::Whole, UNRECORDED);
                }
            }
        }
        Ok(starts)
    }
}

/// `own` are the loads or seals that have the withdrawn rows.
pub(super) fn withdrawn_starts(
    meta: &Meta,
    dependencies: &mut Dependencies,
    withdrawal: &Withdrawal,
    own: Vec<Hash>,
) -> Vec<Arrival> {
    let mut starts: Vec<Arrival> =
        own.into_iter().map(|record| (record, Part::OwnRows, Verdict::Affected)).collect();
    let original = match withdrawal.rows {
        WithdrawnRows::Load(id) => meta.copied_refresh(id).and_then(|original| meta.load(original)),
        WithdrawnRows::Pushed { .. } | WithdrawnRows::Rewritten { .. } => None,
    };
    starts.extend(match withdrawal.rows {
        WithdrawnRows::Load(_) => original.map(|load| (load.record, Part::OwnRows, Verdict::Affected)),
        // A later query that reads an earlier snapshot has the record of the withdrawal as an input.
        WithdrawnRows::Pushed { .. } | WithdrawnRows::Rewritten { .. } => {
            withdrawal.record.map(|record| (record, Part::Whole, Verdict::Affected))
        }
    });
    // By their history, because pushed rows have no record until they are sealed.
    for (history, spans) in &withdrawal.spans {
        // The rows of a copy could be read since its original was committed.
        let times = spans.iter().map(|span| span.first).chain(original.map(|load| load.commit_time));
        let first = times.chain(first_rewritten(meta, withdrawal)).min().unwrap_or(withdrawal.at);
        let views = dependencies.views_of(meta, *history).into_iter();
        starts.extend(views.map(|view| (view, Part::Answers, Verdict::Affected)));
        let readers = dependencies.could_read(meta, *history, &(first..withdrawal.at)).into_iter();
        starts.extend(readers.map(|reader| (reader, Part::Whole, UNRECORDED)));
    }
    starts
}

/// If the load of a replay is withdrawn: the first commit time of the rows that it has rewritten.
pub(super) fn first_rewritten(meta: &Meta, withdrawal: &Withdrawal) -> Option<TimestampUs> {
    let WithdrawnRows::Load(id) = withdrawal.rows else { return None };
    let spans = meta.rewrites_in(id).into_iter().flat_map(|rewrite| rewrite.spans.values().flatten());
    spans.map(|span| span.first).min()
}

/// The loads of other views, and the runs, that have read some histories before a commit time, even if these were empty then.
fn earlier_readers(
    meta: &Meta,
    dependencies: &Dependencies,
    histories: &BTreeSet<HistoryId>,
    before: TimestampUs,
    earliest: &BTreeMap<TimestampUs, TimestampUs>,
) -> Vec<Hash> {
    let catalog = meta.catalog();
    let loads = meta.loads().filter(|(id, load)| {
        let queried = catalog.view_by_id(load.view).into_iter().flat_map(ViewDefinition::inputs);
        let mut read = queried
            .chain(load.kind().copied_from().map(|from| from.view))
            .filter_map(|view| catalog.view_by_id(view));
        let up_to = read_up_to(meta, *id, load);
        let missed = earliest.range(TimestampUs(up_to.0.saturating_add(1))..).next();
        // With few commits, each is known, and a refresh cannot have missed loads outside the event times that it read.
        let is_outside = |input: HistoryId| {
            earliest.len() <= COMPARED_COMMITS
                && earliest.keys().all(|commit| *commit <= up_to || meta.is_outside_scan(*id, input, *commit))
                && meta.scanned_times(*id, input).is_some()
        };
        // A release is the same if more rows are held after it, and a fill that holds rows has not missed their release.
        let (from, to) = (
            load.kind().copied_from().and_then(|from| catalog.view_by_id(from.view)),
            catalog.view_by_id(load.view),
        );
        let holds_for =
            |held: &ViewDefinition, view: &ViewDefinition| holds_rows_of(held) == Some(view.name.as_str());
        let moves_held_rows =
            from.zip(to).is_some_and(|(from, to)| holds_for(from, to) || holds_for(to, from));
        !histories.contains(&load.history)
            && !moves_held_rows
            && meta.completed_refresh(*id).is_none()
            && up_to < before
            && load.kind().refreshed_for().is_none_or(|at| missed.is_some_and(|(_, event)| *event <= at))
            && read.any(|view| histories.contains(&view.recorded_history()) && !is_outside(view.history))
    });
    let runs = histories.iter().flat_map(|history| dependencies.naming(meta, *history));
    loads
        .map(|(_, load)| load.record)
        .chain(runs.filter(|run| dependencies.began(meta, *run) < before))
        .collect()
}
