//! Finds the training sets and models that late rows may reach in a way that cannot be compared without computing something again.
//!
//! - A refresh, query or run has missed the rows, and they were made from its result.
//! - A later refresh, fill, release or query has stored the rows in a view. These are late rows of that view.
//! - One of these has read rows that were withdrawn in the period, or has missed those that count in their place.
//! - The rows wait for a release or a fill.
//! - It is in parts outside the store, and reads the rows.
//! - They were made from a training set that changes, may change, or was removed and cannot be compared.
//!
//! All edges are those of [`lineate_node::impact`].

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    sync::Arc,
};

use lineate_ledger::{Record, record::Kind};
use lineate_node::{
    Cancellation, Node, WantedRows,
    api::Freshness,
    impact::{self, Doubt, Impact, Origin},
};
use lineate_state::{
    catalog::watches::holds_rows_of,
    command::LoadKind,
    meta::{DatasetReach, DatasetState, Meta, Withdrawal},
};
use lineate_types::{
    DurationUs, Hash, HistoryId, TimestampUs, VersionedName, ViewDefinition, ViewId, limits,
};
use tokio::runtime::Handle;

use super::{Corrections, arrivals::Arrivals, late_rows::Changes};
use crate::{Result, join::times_of, spine::StoredSpine};

/// The commit time of a release that is still to come.
const RELEASE: TimestampUs = TimestampUs::MAX;

/// What corrections may change, beside what [`recall`](super::recall) has compared.
#[derive(Debug, Default)]
pub struct Uncompared {
    /// The records of training sets and models, each with the first reason that was found.
    pub reasons: BTreeMap<Hash, String>,
    /// Why records may be missing.
    pub incomplete: Option<Doubt>,
}

/// Rows of one history.
struct RowsOfView {
    view: ViewDefinition,
    arrivals: Arrivals,
}

/// Rows that a history has got, or can get, because of the corrections.
struct FurtherRows {
    history: HistoryId,
    arrivals: Arrivals,
    reason: String,
}

struct Search {
    node: Node,
    corrections: Corrections,
    /// A commit time up to which all rows can be read.
    now: TimestampUs,
    cancellation: Cancellation,
    further: Vec<FurtherRows>,
    found: Uncompared,
}

/// `records` are the loads or the seal with the corrections, or none if these are all rows of their period. `changed` are the training
/// sets that are known to change.
///
/// # Errors
/// A segment or a spine is damaged.
pub async fn uncompared(
    node: &Node,
    corrections: Corrections,
    records: Vec<Hash>,
    changed: Vec<Hash>,
) -> Result<Uncompared> {
    let (mut opened, period) = (Vec::new(), (corrections.after, corrections.up_to));
    for view in histories(node, &corrections) {
        let opening =
            node.reads().open_rows(Arc::new(view.clone()), period.1, WantedRows::EVERYTHING, Arc::default());
        opened.push((view, opening.await?));
    }
    let now = node.lookups().lookup_time(None, Freshness::default()).await?.read_point();
    let reader = node.clone();
    let find = move |cancellation: Cancellation| -> Result<Uncompared> {
        let (mut rows, mut uncovered) = (Vec::new(), Vec::new());
        for (view, stored) in opened {
            let changes = Changes::new(&reader, view.history, stored, period);
            rows.push(RowsOfView { view: view.clone(), arrivals: changes.arrivals(&cancellation)? });
            if holds_rows_of(&view).is_none() {
                uncovered.push(RowsOfView { view, arrivals: changes.uncovered(&cancellation)? });
            }
        }
        let search = Search {
            node: reader,
            corrections,
            now,
            cancellation,
            further: Vec::new(),
            found: Uncompared::default(),
        };
        search.run(&rows, &uncovered, &records, &changed)
    };
    node.tasks()
        .work(|cancellation| async move { tokio::task::spawn_blocking(move || find(cancellation)).await? })
        .await
}

/// The newest version of each history of the corrected view, and of the view of its held rows.
fn histories(node: &Node, corrections: &Corrections) -> Vec<ViewDefinition> {
    let meta = node.meta().read();
    let views = meta.catalog().views().filter(|view| is_corrected(view, corrections));
    let newest: BTreeMap<_, _> = views.map(|view| (view.history, view)).collect();
    newest.into_values().cloned().collect()
}

fn held_for(view: &ViewDefinition) -> String {
    format!(
        "some rows of these writes are held, and count once they are released into {}/{}",
        view.project, view.name
    )
}

fn is_corrected(view: &ViewDefinition, corrections: &Corrections) -> bool {
    view.project == corrections.project
        && (view.name == corrections.view || holds_rows_of(view) == Some(corrections.view.as_str()))
}

/// Whether a withdrawal may take rows that the labels of a training set can see.
fn takes_rows_within(meta: &Meta, withdrawal: &Withdrawal, reach: &DatasetReach) -> bool {
    withdrawal.spans.get(&reach.history).into_iter().flatten().any(|span| {
        let load = meta.load_committed_at(reach.history, span.first).filter(|_| span.first == span.last);
        load.is_none_or(|(_, load)| reach.overlaps(meta.event_times_of(reach.history, &load.record)))
    })
}

impl Search {
    fn run(
        mut self,
        rows: &[RowsOfView],
        uncovered: &[RowsOfView],
        records: &[Hash],
        changed: &[Hash],
    ) -> Result<Uncompared> {
        let mut open = Vec::new();
        // The withdrawal of a correction or a release lets earlier held rows wait again.
        if self.follow_withdrawn(rows)?
            && let Some(held) = rows.iter().find(|one| holds_rows_of(&one.view).is_some())
        {
            open.extend(self.still_held(&held.view, &(TimestampUs::MIN..=self.corrections.up_to))?);
        }
        self.follow(rows, records, open)?;
        self.follow_uncovered(uncovered)?;
        self.add_unfilled(rows);
        self.add_removed(rows)?;
        let datasets: Vec<DatasetState> = self.node.meta().read().datasets().cloned().collect();
        for dataset in &datasets {
            self.cancellation.check()?;
            if !self.found.reasons.contains_key(&dataset.record)
                && let Some(reason) =
                    self.reason_of_parts(dataset, rows)?.or(self.reason_of_further_rows(dataset)?)
            {
                self.found.reasons.insert(dataset.record, reason);
            }
        }
        let named: Vec<Hash> = self.found.reasons.keys().chain(changed).copied().collect();
        let made = self.walk(Origin::Records(&named))?;
        self.name_all(
            &made,
            &changed.iter().copied().collect(),
            "it was made from a training set that these rows may change",
        );
        Ok(self.found)
    }

    /// Names what was computed from the rows that were withdrawn in the period. Returns whether there are any.
    fn follow_withdrawn(&mut self, rows: &[RowsOfView]) -> Result<bool> {
        let (node, Corrections { project, view, after, up_to }) =
            (self.node.clone(), self.corrections.clone());
        let withdrawals: Vec<_> = {
            let meta = node.meta().read();
            let in_period = meta.withdrawals().iter().filter(|one| after < one.at && one.at <= up_to);
            let of_view =
                in_period.filter(|one| rows.iter().any(|rows| one.spans.contains_key(&rows.view.history)));
            of_view.cloned().collect()
        };
        let are_rewritten = withdrawals
            .iter()
            .all(|one| matches!(one.rows, lineate_state::command::WithdrawnRows::Rewritten { .. }));
        let fate = if are_rewritten { "replayed" } else { "withdrawn" };
        let reason = format!(
            "it depends on a refresh, fill, query or run that read {project}/{view} with rows that were {fate} since"
        );
        let has_any = !withdrawals.is_empty();
        for made in impact::computed_from_withdrawn(node.meta(), withdrawals) {
            self.cancellation.check()?;
            self.found.incomplete = self.found.incomplete.or(made.incomplete());
            self.name_all(&made, &BTreeSet::new(), &reason);
        }
        Ok(has_any)
    }

    /// Names what has missed the rows that count in the place of withdrawn ones.
    fn follow_uncovered(&mut self, rows: &[RowsOfView]) -> Result<()> {
        let arrivals = Arrivals::union(rows.iter().map(|one| &one.arrivals));
        let Some(up_to) = arrivals.last() else { return Ok(()) };
        let Corrections { project, view, .. } = &self.corrections.clone();
        let missed = self.walk(Origin::LateRows { project, view, up_to, earliest: &arrivals.earliest() })?;
        let reason = format!(
            "it depends on a refresh, fill, query or run that read {project}/{view} before changes that a withdrawal may have uncovered"
        );
        self.name_all(&missed, &BTreeSet::new(), &reason);
        self.add_removed(rows)
    }

    /// Names what has missed the rows, and then what has missed a load that depends on them, or a release that is still to come. Each load
    /// is followed once. `open` has further rows to follow.
    fn follow(&mut self, rows: &[RowsOfView], records: &[Hash], mut open: Vec<RowsOfView>) -> Result<()> {
        let mut seen = BTreeSet::new();
        let by_name: BTreeMap<_, _> = rows.iter().map(|one| (&one.view.name, &one.view)).collect();
        for view in by_name.into_values() {
            let versions = rows.iter().filter(|one| one.view.name == view.name);
            let arrivals = Arrivals::union(versions.map(|one| &one.arrivals));
            let Some(commits) = arrivals.commits() else { continue };
            let made = match records {
                [] => self.walk(Origin::View { view, feature: None })?,
                _ => self.walk(Origin::Records(
                    &[records, &self.fills_from_held(view, *commits.start())].concat(),
                ))?,
            };
            open.extend(self.loads_of(&made, self.corrections.after, &mut seen));
            open.push(RowsOfView { view: view.clone(), arrivals });
        }
        while let Some(RowsOfView { view, arrivals }) = open.pop() {
            let Some(commits) = arrivals.commits() else { continue };
            let (project, name, up_to) = (&view.project, &view.name, *commits.end());
            let missed =
                self.walk(Origin::LateRows { project, view: name, up_to, earliest: &arrivals.earliest() })?;
            let reason = match up_to {
                RELEASE => held_for(&view),
                _ => format!(
                    "it depends on a refresh, fill, query or run that read {project}/{name} without these rows"
                ),
            };
            self.name_all(&missed, &BTreeSet::new(), &reason);
            open.extend(self.loads_of(&missed, TimestampUs::MIN, &mut seen));
            open.extend(self.still_held(&view, &commits)?);
        }
        Ok(())
    }

    /// If a view has held rows, the records of its releases and fills after a time. A seal does not lead to those of the rows that were
    /// held beside its own.
    fn fills_from_held(&self, view: &ViewDefinition, after: TimestampUs) -> Vec<Hash> {
        let meta = self.node.meta().read();
        let is_held = |from: &ViewDefinition| {
            holds_rows_of(from).is_some() && (&from.project, &from.name) == (&view.project, &view.name)
        };
        let fills = meta.loads().map(|(_, load)| load).filter(|load| {
            load.commit_time > after
                && load
                    .kind()
                    .copied_from()
                    .and_then(|from| meta.catalog().view_by_id(from.view))
                    .is_some_and(is_held)
        });
        fills.map(|load| load.record).collect()
    }

    /// If a view has held rows, notes and returns those from some commits that can still be released, as rows of the view that gets them.
    fn still_held(
        &mut self,
        held: &ViewDefinition,
        commits: &RangeInclusive<TimestampUs>,
    ) -> Result<Option<RowsOfView>> {
        let Some(name) = holds_rows_of(held) else { return Ok(None) };
        let versions = |name: &str| -> BTreeMap<HistoryId, ViewDefinition> {
            let meta = self.node.meta().read();
            let named = meta
                .catalog()
                .views()
                .filter(|view| view.project == held.project && view.name.as_str() == name);
            named.map(|view| (view.history, view.clone())).collect()
        };
        let (sources, targets) = (versions(held.name.as_str()), versions(name));
        let Some(view) = targets.values().max_by_key(|view| view.version).cloned() else { return Ok(None) };
        let mut arrivals = Arrivals::default();
        for source in sources.into_values().filter(|source| source.keys == view.keys) {
            let stored =
                Handle::current().block_on(self.node.reads().open_held(source, view.clone(), self.now))?;
            for buckets in stored.steps(0..limits::BUCKETS)? {
                self.cancellation.check()?;
                for rank in
                    stored.releasable(buckets)?.iter().filter(|rank| commits.contains(&rank.commit_time))
                {
                    arrivals.add(RELEASE, rank.event_time);
                }
            }
        }
        let further = |history| FurtherRows { history, arrivals: arrivals.clone(), reason: held_for(&view) };
        self.further.extend(targets.into_keys().map(further));
        let waiting = [RowsOfView { view, arrivals }];
        self.add_removed(&waiting)?;
        Ok(waiting.into_iter().next())
    }

    /// Notes and returns the rows of the reached loads that were committed after a time, count, and are not among the corrections.
    fn loads_of(
        &mut self,
        impact: &Impact,
        after: TimestampUs,
        seen: &mut BTreeSet<Hash>,
    ) -> Vec<RowsOfView> {
        let (meta, mut found) = (self.node.meta().read(), BTreeMap::new());
        for (id, load) in meta.loads().filter(|(_, load)| impact.has_load(load)) {
            let Some(view) = meta.catalog().view_by_id(load.view) else { continue };
            let is_compared =
                is_corrected(view, &self.corrections) && load.commit_time <= self.corrections.up_to;
            let is_empty_release = load.rows == 0 && matches!(load.kind(), LoadKind::Release(_));
            let counts = meta.withdrawn_at(load).is_none()
                && meta.completed_refresh(id).is_none()
                && !is_empty_release;
            if counts && !is_compared && load.commit_time > after && seen.insert(load.record) {
                let empty = || RowsOfView { view: view.clone(), arrivals: Arrivals::default() };
                let rows = found.entry(load.history).or_insert_with(empty);
                rows.arrivals.add(load.commit_time, load.kind().refreshed_for().unwrap_or(TimestampUs::MIN));
            }
        }
        for RowsOfView { view, arrivals } in found.values() {
            let (project, name) = (&view.project, &view.name);
            let reason = format!(
                "a later load of {project}/{name}, such as a refresh, fill or release, depends on these writes; compare it with `lineate recall view:{project}/{name}`"
            );
            self.further.push(FurtherRows { history: view.history, arrivals: arrivals.clone(), reason });
        }
        found.into_values().collect()
    }

    /// Notes the rows that only the source of a fill has got.
    fn add_unfilled(&mut self, rows: &[RowsOfView]) {
        let meta = self.node.meta().read();
        let catalog = meta.catalog();
        for RowsOfView { view, arrivals } in rows.iter().filter(|one| holds_rows_of(&one.view).is_none()) {
            for target in rows {
                let loads =
                    meta.loads().map(|(_, load)| load).filter(|load| load.history == target.view.history);
                let fills = loads.filter(|load| {
                    let source = load.kind().copied_from().and_then(|from| catalog.view_by_id(from.view));
                    source.is_some_and(|source| source.history == view.history)
                });
                if let Some(filled_at) = fills.map(|load| load.commit_time).max() {
                    self.further.push(FurtherRows {
                        history: target.view.history,
                        arrivals: arrivals.missing_in(&target.arrivals, filled_at),
                        reason: format!(
                            "{} was filled from {view}, and gets these rows if it is filled again",
                            target.view
                        ),
                    });
                }
            }
        }
    }

    /// Names the removed training sets that depend on the view and are older than the rows. The models of runs that read them stay.
    fn add_removed(&mut self, rows: &[RowsOfView]) -> Result<()> {
        for RowsOfView { view, arrivals } in rows {
            let Some(last) = arrivals.last() else { continue };
            let made = self.walk(Origin::View { view, feature: None })?;
            for record in made.of_kind(Kind::Dataset).into_iter().map(|one| one.node.id) {
                let meta = self.node.meta().read();
                if meta.ledger().removed_at(&record).is_none() {
                    continue;
                }
                let stored = meta.ledger().record(&record);
                if !matches!(stored, Ok(Some(Record::Dataset(set))) if set.snapshot >= last) {
                    self.found.reasons.entry(record).or_insert_with(|| "it was removed".to_owned());
                }
            }
        }
        Ok(())
    }

    /// Whether a training set in parts or without rows reads a history in which rows arrived or were withdrawn after it.
    fn reason_of_parts(&self, dataset: &DatasetState, rows: &[RowsOfView]) -> Result<Option<String>> {
        if dataset.has_stored_rows() {
            return Ok(None);
        }
        let (read, snapshot) = (self.histories_of(dataset)?, dataset.draft.snapshot);
        let (after, up_to) = (self.corrections.after.max(snapshot), self.corrections.up_to);
        let meta = self.node.meta().read();
        let reaches = meta.reaches_of(dataset);
        let has_changed = |RowsOfView { view, arrivals }: &RowsOfView| {
            let mut withdrawals = meta.withdrawals().iter().filter(|one| after < one.at && one.at <= up_to);
            // The walks have found what reaches it through a refresh.
            if let Some(reaches) = &reaches {
                return reaches.iter().filter(|reach| reach.history == view.history).any(|reach| {
                    arrivals.are_within(&meta, reach)
                        || withdrawals.clone().any(|one| takes_rows_within(&meta, one, reach))
                });
            }
            read.contains_key(&view.history)
                && (arrivals.last().is_some_and(|last| last > snapshot)
                    || withdrawals.any(|one| one.spans.contains_key(&view.history)))
        };
        let fate =
            if dataset.draft.parts.is_none() { "were removed" } else { "are in parts outside the store" };
        Ok(rows.iter().any(has_changed).then(|| format!("its rows {fate}")))
    }

    /// Whether a training set reads further rows that arrived after it, and that one of its labels can see.
    fn reason_of_further_rows(&self, dataset: &DatasetState) -> Result<Option<String>> {
        let read = self.histories_of(dataset)?;
        let reaches = self.node.meta().read().reaches_of(dataset);
        // A refresh keeps its time if it is computed again, and the walks have found the refreshes that would read it.
        let is_unseen_refresh = |rows: &FurtherRows| {
            let Some(reaches) = &reaches else { return false };
            let meta = self.node.meta().read();
            let mut of_history = reaches.iter().filter(|reach| reach.history == rows.history);
            meta.refreshes(rows.history).is_some()
                && !of_history.any(|reach| rows.arrivals.are_within(&meta, reach))
        };
        let late = self.further.iter().filter(|rows| !is_unseen_refresh(rows)).filter_map(|rows| {
            let ahead = *read.get(&rows.history)?;
            Some((rows.arrivals.earliest_after(dataset.draft.snapshot)?.saturating_sub(ahead), &rows.reason))
        });
        let Some((earliest, reason)) = late.min() else { return Ok(None) };
        Ok(self.has_label_from(dataset, earliest)?.then(|| reason.clone()))
    }

    /// The histories that the service and the targets of a training set read, at any depth, each with how far its labels look ahead there.
    fn histories_of(&self, dataset: &DatasetState) -> Result<BTreeMap<HistoryId, DurationUs>> {
        let (meta, draft) = (self.node.meta().read(), &dataset.draft);
        let catalog = meta.catalog();
        let name = VersionedName { name: draft.service.clone(), version: Some(draft.service_version) };
        let service = catalog.service(&draft.project, &name).map_err(lineate_node::Error::from)?;
        let mut views: BTreeSet<(DurationUs, ViewId)> =
            service.features.iter().map(|feature| (DurationUs(0), feature.view)).collect();
        views.extend(draft.spine.targets().iter().map(|target| (target.after, target.view)));
        let mut histories = BTreeMap::new();
        // The longest time comes last, and stays.
        for (ahead, view) in views {
            let inputs = catalog.view_by_id(view).into_iter().flat_map(|view| catalog.with_inputs(view));
            histories.extend(inputs.map(|input| (input.recorded_history(), ahead)));
        }
        Ok(histories)
    }

    fn has_label_from(&self, dataset: &DatasetState, earliest: TimestampUs) -> Result<bool> {
        if !dataset.has_stored_rows() {
            return Ok(dataset.draft.label_times.is_none_or(|labels| earliest <= labels.max));
        }
        let draft = &dataset.draft.spine;
        self.node.files().ensure_intact(&draft.physical)?;
        let spine = StoredSpine::open(self.node.files().blobs().as_ref(), &draft.physical)?;
        let column = spine.schema().index_of(&draft.time_column)?;
        for window in spine.windows() {
            for labels in spine.read(&window, &[column])? {
                if times_of(&[labels?], &draft.time_column)?.iter().any(|time| *time >= earliest) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn walk(&mut self, origin: Origin<'_>) -> Result<Impact> {
        self.cancellation.check()?;
        let impact = impact::downstream(self.node.meta(), origin);
        self.found.incomplete = self.found.incomplete.or(impact.incomplete());
        Ok(impact)
    }

    fn name_all(&mut self, impact: &Impact, except: &BTreeSet<Hash>, reason: &str) {
        let reached = [Kind::Dataset, Kind::Model].into_iter().flat_map(|kind| impact.of_kind(kind));
        for record in reached.map(|one| one.node.id).filter(|record| !except.contains(record)) {
            self.found.reasons.entry(record).or_insert_with(|| reason.to_owned());
        }
    }
}
