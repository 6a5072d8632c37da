//! Works out how the store would have been without the rows of a recall and all withdrawn ones, and with their replacements. It also says
//! which other rows cannot be trusted then.

mod refreshes;
mod repairs;
mod withdrawn;

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use lineate_node::{
    ViewRows, WantedRows,
    impact::{self, Verdict},
};
use lineate_proto::v1::RecallPredictionsRequest;
use lineate_state::{
    LoadId,
    catalog::watches::holds_rows_of,
    command::WithdrawnRows,
    meta::{LoadState, Meta},
};
use lineate_training::Amendment;
use lineate_types::{
    EventIdentity, Hash, HistoryId, Phrase, TimestampUs, ViewDefinition, Withdrawals, WithdrawnSpan, phrase,
};
use tokio::runtime::Handle;

use self::repairs::Repairs;
use super::{
    Reach,
    start::{Cause, Start},
};
use crate::{App, Result, lineage};

/// What would have been different without some rows.
#[derive(Clone, Default)]
pub(in crate::explain) struct Amendments {
    pub(in crate::explain) of_histories: BTreeMap<HistoryId, Amendment>,
    /// All rows that would have been different.
    pub(in crate::explain) reach: Reach,
    /// Whether withdrawn rows are left out that the request does not name.
    pub(in crate::explain) has_unnamed_rows: bool,
    /// The histories with reached rows that no amendment covers.
    pub(in crate::explain) computed: BTreeSet<HistoryId>,
    /// The times of day at which a history had computed rows, which might have been for any key.
    pub(in crate::explain) uncertain: BTreeMap<HistoryId, Range<TimestampUs>>,
    /// Like `uncertain`, for the rows that were computed from the named ones.
    pub(in crate::explain) uncertain_by_named: BTreeMap<HistoryId, Range<TimestampUs>>,
    /// The history of each replacement of a named load, and the commit time that the replacement has got.
    pub(in crate::explain) named_places: BTreeSet<(HistoryId, TimestampUs)>,
    /// The histories in which the replacement of a named load has rows that were created too late, or whose events were moved.
    pub(in crate::explain) misplaced: BTreeSet<HistoryId>,
    /// Why further predictions may have changed.
    pub(in crate::explain) incomplete: BTreeSet<Phrase>,
    /// What was assumed about the replacements.
    pub(in crate::explain) warnings: BTreeSet<Phrase>,
    /// Further loads that would have been different, though the lineage may not lead to them.
    outdated: BTreeSet<Hash>,
    /// The loads that have taken the place of others.
    replacements: Vec<LoadState>,
}

/// What the amendment of each load needs to know.
struct Recall<'a> {
    app: &'a App,
    /// The commit times of all replays.
    replays: BTreeSet<TimestampUs>,
    /// The histories of derived views.
    derived: BTreeSet<HistoryId>,
    /// The first commit time of the named rows.
    first: TimestampUs,
    now: TimestampUs,
    /// For how many loads that the request does not name repaired files were searched.
    unnamed_searches: Cell<usize>,
}

impl Amendments {
    /// Also returns the reach of the named rows and their replacements, which decides what is searched and listed. Blocks.
    pub(in crate::explain) fn of(
        app: &App,
        request: &RecallPredictionsRequest,
        now: TimestampUs,
    ) -> Result<(Reach, Self)> {
        let start = Start::of_request(app, request, now)?;
        let catalog = app.catalog();
        let derived = catalog.every_view().filter(|view| view.derived().is_some()).map(|view| view.history);
        let replays = replays(&app.node().meta().read());
        let recall = Recall {
            app,
            replays,
            derived: derived.collect(),
            first: start.first,
            now,
            unnamed_searches: Cell::new(0),
        };

        // The models of outdated loads have not learned from the named rows.
        let mut reach = Reach::from_start(app, &start)?;
        let mut named = Self::default();
        named.leave_out(&recall, &start)?;
        named.note_overtaken_corrections(app);
        named.follow_lineage(app, start.clone(), Some(&reach))?;
        reach.histories.clone_from(&named.reach.histories);

        // A value can also have come from other withdrawn rows, such as those of the next bad night.
        let mut all = match withdrawn::with_other_withdrawals(&recall, &start, &named)? {
            Some((wider, outdated)) => {
                let mut all = Self { has_unnamed_rows: true, outdated, ..Self::default() };
                all.leave_out(&recall, &wider)?;
                all.follow_lineage(app, wider, None)?;
                all
            }
            None => named.clone(),
        };
        all.note_later_created(&recall, &named.replacements)?;
        all.note_moved_events(&recall, &named.replacements)?;
        all.replace_refreshes(&recall)?;

        let meta = app.node().meta().read();
        named.add_computed_rows(&meta);
        all.add_computed_rows(&meta);
        for part in &named.replacements {
            let Some(rows) = reach.histories.get_mut(&part.history) else { continue };
            let place = all.of_histories.get(&part.history).and_then(|one| one.place_of(part.commit_time));
            all.named_places.extend(place.map(|place| (part.history, place)));
            rows.loads.insert(part.commit_time, Verdict::Affected);
        }
        reach.incomplete = reach.incomplete.or(named.reach.incomplete).or(all.reach.incomplete);
        all.uncertain_by_named = named.uncertain;
        all.incomplete.extend(named.incomplete);
        all.warnings.extend(named.warnings);
        Ok((reach, all))
    }

    /// Leaves out the rows of a start, and puts the replacements of its loads in their places.
    fn leave_out(&mut self, recall: &Recall<'_>, start: &Start) -> Result<()> {
        let shared_meta = recall.app.node().meta();
        let mut loads: Vec<(LoadId, LoadState, Cause)> = {
            let meta = shared_meta.read();
            let with_cause = |(record, cause): (&Hash, &Cause)| {
                let (id, load) = impact::load_of(&meta, *record).filter(|(_, load)| recall.can_hide(load))?;
                Some((id, load.clone(), *cause))
            };
            start.causes.iter().filter_map(with_cause).collect()
        };
        loads.sort_by_key(|(_, load, _)| load.commit_time);

        // The loads of a period that still count have no replacement, but can be one.
        let (loads, remaining): (Vec<_>, Vec<_>) = loads.into_iter().partition(|(_, load, cause)| {
            *cause != Cause::InPeriod || shared_meta.read().withdrawn_at(load).is_some()
        });
        for (_, load, _) in &loads {
            self.of_histories.entry(load.history).or_default().remove([(load.commit_time, load.commit_time)]);
        }

        // Held rows can be withdrawn alone, so each history has its own replacements. A withdrawn replacement is amended with its load.
        let mut amended: BTreeSet<Hash> = BTreeSet::new();
        for (id, load, cause) in &loads {
            if amended.contains(&load.record) {
                continue;
            }
            let mut repairs = Repairs::of(recall, *id, (load, *cause), &self.replacements)?;
            amended.extend(repairs.withdrawn.values().map(|load| load.record));

            // A load of a period stays only if it replaces one that the request names, which can itself be a replacement.
            let is_named =
                |old: &LoadState| start.causes.get(&old.record).is_some_and(|why| *why != Cause::Withdrawn);
            if *cause == Cause::Withdrawn && !repairs.withdrawn.values().any(is_named) {
                repairs.parts.retain(|_, part| start.causes.get(&part.record) != Some(&Cause::InPeriod));
            }
            let meta = shared_meta.read();
            if *cause == Cause::Named {
                self.note_earlier_copy(&meta, load, start);
            }
            self.add_repairs(recall, &meta, (load, *cause), repairs);
        }

        let meta = shared_meta.read();
        self.remove_pushed_rows(recall, &meta, start);
        let is_moved = |load: &LoadState| {
            self.of_histories.get(&load.history).is_some_and(|one| one.place_of(load.commit_time).is_some())
        };
        let unreplaced: BTreeSet<TimestampUs> = remaining
            .iter()
            .filter(|(_, load, _)| !is_moved(load))
            .map(|(_, load, _)| load.commit_time)
            .collect();
        if !unreplaced.is_empty() && !self.has_unnamed_rows {
            self.warnings.insert(phrase!(
                "compared with no replacement for {} of the loads in this period; right rows that are not replaced count as changes, \
                 too; to leave out only the bad loads, name them",
                unreplaced.len()
            ));
        }
        Ok(())
    }

    /// A correction is not stored if a version with a later created time replaces it. Without that version, it would have counted.
    fn note_overtaken_corrections(&mut self, app: &App) {
        let catalog = app.catalog();
        for (history, amendment) in &self.of_histories {
            let has_overtaken = app.node().rows().read().history(*history).is_some_and(|rows| {
                rows.overtaking.iter().any(|(first, last)| amendment.may_leave_out(*first, *last))
            });
            if !has_overtaken {
                continue;
            }
            let view =
                catalog.every_view().find(|view| view.history == *history && app.may_use(&view.project));
            self.incomplete.insert(match view {
                Some(view) => phrase!(
                    "a correction in `{}` was left out because these rows had a later created time, so the list and the corrected \
                     values may lack its effect; send that correction again",
                    view.name
                ),
                None => lineage::HIDDEN.into(),
            });
        }
    }

    /// Leaves out the pushed rows of a start, with its loads among them.
    fn remove_pushed_rows(&mut self, recall: &Recall<'_>, meta: &Meta, start: &Start) {
        let span = |first: TimestampUs, last: TimestampUs| WithdrawnSpan { first, last, at: recall.now };
        let is_removed = |load: &LoadState| start.causes.contains_key(&load.record) && recall.can_hide(load);
        for pushed in &start.pushes {
            let (first, last) = (*pushed.commits.start(), *pushed.commits.end());
            for history in pushed.histories.difference(&recall.derived) {
                let kept = meta.loads_between(*history, first, last).filter(|(_, load)| !is_removed(load));
                let kept = Withdrawals::default()
                    .with(kept.map(|(_, load)| span(load.commit_time, load.commit_time)));
                let spans = kept.rest_of(span(first, last));
                self.of_histories
                    .entry(*history)
                    .or_default()
                    .remove(spans.iter().map(|span| (span.first, span.last)));
                if last >= recall.first {
                    self.add_later_copies(recall, meta, *history, first..TimestampUs::MAX);
                    self.note_overruled_held_rows(recall, meta, *history, first..TimestampUs::MAX);
                }
            }
        }
    }

    /// Finds all rows that would have been different. `known` is the reach of the start itself.
    fn follow_lineage(&mut self, app: &App, mut start: Start, known: Option<&Reach>) -> Result<()> {
        let mut records: BTreeSet<Hash> = start.records.union(&self.outdated).copied().collect();
        for part in &self.replacements {
            records.remove(&part.record);
        }
        self.reach = match known.filter(|_| records == start.records) {
            Some(known) => known.clone(),
            None => {
                start.records = records;
                Reach::from_start(app, &start)?
            }
        };
        let meta = app.node().meta().read();
        for part in &self.replacements {
            if let Some(rows) = self.reach.histories.get_mut(&part.history) {
                rows.has_erased |= meta.has_erased_rows(&part.record);
                rows.until = rows.until.max(meta.clock_corrections().time_of(part.commit_time));
            }
        }
        Ok(())
    }

    /// Finds the rows of replacements that were created too late for their place, and notes those of the `named` ones.
    fn note_later_created(&mut self, recall: &Recall<'_>, named: &[LoadState]) -> Result<()> {
        let (node, catalog) = (recall.app.node(), recall.app.catalog());
        let clock = node.time().clock_corrections();
        let views = self.replacements.iter().filter_map(|part| catalog.view_by_id(part.view));
        let views: BTreeMap<HistoryId, &ViewDefinition> =
            views.filter(|view| view.created_time.is_some()).map(|view| (view.history, view)).collect();
        for (history, view) in views {
            let Some((amendment, rows)) = self.of_histories.get_mut(&history).zip(recall.open_rows(view)?)
            else {
                continue;
            };
            let delay = lineate_node::late_changes(&node.meta().read(), view, view.revision);
            let late_parts = amendment.find_later_created(view, &rows, &clock, delay)?;
            for part in
                named.iter().filter(|part| part.history == history && late_parts.contains(&part.commit_time))
            {
                self.misplaced.insert(history);
                let id = node.meta().read().load_of_record(&part.record).map(|(id, _)| id);
                self.incomplete
                    .extend(id.filter(|_| holds_rows_of(view).is_none()).map(repairs::dated_later));
            }
        }
        Ok(())
    }

    /// Finds the events of replacements that an earlier write has at another time, and notes those of the `named` ones.
    fn note_moved_events(&mut self, recall: &Recall<'_>, named: &[LoadState]) -> Result<()> {
        let (node, catalog) = (recall.app.node(), recall.app.catalog());
        let clock = node.time().clock_corrections();
        let views = self.replacements.iter().filter_map(|part| catalog.view_by_id(part.view));
        let views: BTreeMap<HistoryId, &ViewDefinition> =
            views.filter(|view| catalog.has_unique_ids(view)).map(|view| (view.history, view)).collect();
        for (history, view) in views {
            let Some((amendment, rows)) = self.of_histories.get_mut(&history).zip(recall.open_rows(view)?)
            else {
                continue;
            };
            let withdrawn = node.meta().read().withdrawn(history);
            let parts = amendment.find_moved_events(view, &rows, &clock, &withdrawn)?;
            for part in
                named.iter().filter(|part| part.history == history && parts.contains(&part.commit_time))
            {
                self.misplaced.insert(history);
                let id = node.meta().read().load_of_record(&part.record).map(|(id, _)| id);
                self.incomplete.extend(id.map(|LoadId(number)| {
                    phrase!(
                        "the replacement load:l{number} has events that a write since the bad load has at other event times, so the \
                         values of their keys cannot all be corrected"
                    )
                }));
            }
        }
        Ok(())
    }

    /// Notes the replays with some commit times, which have copies of the rows of a history.
    fn add_later_copies(
        &mut self,
        recall: &Recall<'_>,
        meta: &Meta,
        history: HistoryId,
        times: Range<TimestampUs>,
    ) {
        let copies = recall.replays.range(times).filter_map(|at| meta.load_committed_at(history, *at));
        self.outdated.extend(copies.map(|(_, load)| load.record));
    }

    /// When one file is withdrawn, the others get a new load. Lookups before then saw them in the old one.
    fn note_earlier_copy(&mut self, meta: &Meta, load: &LoadState, start: &Start) {
        let has_its_files = |old: &LoadState| {
            old.files.iter().any(|file| file.is_some() && load.files.contains(file))
                && !start.records.contains(&old.record)
        };
        for replaced in meta.withdrawals().iter().filter(|one| one.at == load.commit_time) {
            if matches!(replaced.rows, WithdrawnRows::Load(id) if meta.load(id).is_some_and(has_its_files)) {
                let old = impact::title_of_rows(meta, &replaced.rows);
                self.incomplete
                    .insert(phrase!("some of these files were served from {old} before; recall that load"));
            }
        }
    }

    /// A release leaves out the held rows that a later write has corrected, and does not record which write that was. `times` are the
    /// commit times at which the rows that are left out have counted.
    fn note_overruled_held_rows(
        &mut self,
        recall: &Recall<'_>,
        meta: &Meta,
        history: HistoryId,
        times: Range<TimestampUs>,
    ) {
        for (id, load) in
            meta.loads_after(history, times.start).take_while(|(_, load)| load.commit_time < times.end)
        {
            let from = load.kind().copied_from().and_then(|from| meta.catalog().view_by_id(from.view));
            let Some(held) = from.filter(|view| holds_rows_of(view).is_some()) else { continue };
            let tombstones = meta.load_committed_at(held.history, load.commit_time);
            if tombstones.is_some_and(|(_, tombstones)| tombstones.rows > load.rows) {
                let release = impact::title_of_rows(meta, &WithdrawnRows::Load(id));
                self.incomplete.insert(match recall.app.may_use(&held.project) {
                    true => phrase!(
                        "without these rows, {release} may have released more held rows, which the corrected values lack"
                    ),
                    false => lineage::HIDDEN.into(),
                });
                break;
            }
        }
    }

    /// Puts the last replacements of a load in its place, and leaves out those in between.
    fn add_repairs(
        &mut self,
        recall: &Recall<'_>,
        meta: &Meta,
        (load, cause): (&LoadState, Cause),
        repairs: Repairs,
    ) {
        let Repairs { withdrawn, mut parts, incomplete, warnings, unsearched } = repairs;
        self.incomplete.extend(unsearched);
        let (history, place) = (load.history, load.commit_time);
        let last = withdrawn.keys().next_back().copied().unwrap_or(place);
        let withdrawn_at = meta.withdrawn(history).at(last).unwrap_or(TimestampUs::MAX);
        let repaired_at = parts.keys().copied().fold(withdrawn_at, TimestampUs::max);

        // What was repaired before the named rows came is no concern of this recall.
        if repaired_at >= recall.first {
            match meta.catalog().view_by_id(load.view).is_some_and(|view| recall.app.may_use(&view.project)) {
                true => {
                    self.incomplete.extend(incomplete);
                    self.warnings.extend(warnings);
                }
                false => {
                    self.incomplete.extend((!incomplete.is_empty()).then(|| Phrase::from(lineage::HIDDEN)))
                }
            }
        }
        let copied_until = if cause == Cause::Withdrawn { repaired_at } else { TimestampUs::MAX };
        self.add_later_copies(recall, meta, history, place..copied_until);
        self.note_overruled_held_rows(recall, meta, history, place..withdrawn_at);

        // A replacement that is named itself stays out, and one that replaces several loads takes the place of the first.
        self.outdated.extend(withdrawn.values().map(|load| load.record));
        let amendment = self.of_histories.entry(history).or_default();
        amendment.remove(withdrawn.keys().map(|time| (*time, *time)));
        parts.retain(|time, _| !amendment.covers(*time, *time));
        if !parts.is_empty() {
            amendment.replace(place, &parts.keys().copied().collect::<Vec<_>>());
        }
        for part in parts.into_values() {
            self.outdated.extend(refreshes_that_missed(meta, &part, place));
            self.outdated.extend(releases_that_missed(meta, &part, place));
            self.outdated.extend(fills_that_missed(meta, &part, place));
            self.remove_repeated_files(meta, &part, place);
            self.replacements.push(part);
        }
    }

    /// Had a replacement come at the time `place`, later loads would have skipped its files. With `identity: row`, they would count twice.
    fn remove_repeated_files(&mut self, meta: &Meta, replacement: &LoadState, place: TimestampUs) {
        let view = meta.catalog().view_by_id(replacement.view);
        if view.is_none_or(|view| view.identity != Some(EventIdentity::Row)) {
            return;
        }
        let files: BTreeSet<Hash> = replacement.files.iter().flatten().copied().collect();
        let amendment = self.of_histories.entry(replacement.history).or_default();
        for (id, load) in meta.loads_between(replacement.history, place, replacement.commit_time) {
            let commit = load.commit_time;
            let repeated = load.files.iter().flatten().filter(|file| files.contains(*file)).count();
            if repeated == 0 || load.kind().is_copy() || amendment.covers(commit, commit) {
                continue;
            }
            self.outdated.insert(load.record);
            if repeated == load.files.len() {
                amendment.remove([(commit, commit)]);
            } else {
                let title = impact::title_of_rows(meta, &WithdrawnRows::Load(id));
                self.incomplete.insert(phrase!(
                    "{title} had files of the replacement among others, so the values of its time cannot be corrected"
                ));
            }
        }
    }

    fn add_computed_rows(&mut self, meta: &Meta) {
        let (clock, none) = (meta.clock_corrections(), Amendment::default());
        let has_missed_replacement = meta.filling_loads().any(|(_, fill)| {
            self.replacements.iter().any(|part| {
                let place =
                    self.of_histories.get(&part.history).and_then(|one| one.place_of(part.commit_time));
                place.is_some_and(|place| (place..part.commit_time).contains(&fill.commit_time))
            })
        });
        for (history, rows) in &self.reach.histories {
            let amendment = self.of_histories.get(history).unwrap_or(&none);
            if !rows.seals.is_empty()
                || rows.pushes.iter().any(|(commits, _)| !amendment.covers(*commits.start(), *commits.end()))
            {
                self.computed.insert(*history);
            }
            // A run that has pushed rows might have pushed some for other keys.
            if rows.pushes.iter().any(|(commits, _)| *commits.end() == TimestampUs::MAX) {
                self.uncertain.insert(*history, rows.since..TimestampUs::MAX);
            }
            let withdrawn = meta.withdrawn(*history);
            for (_, load) in meta.loads_of(*history) {
                let commit = load.commit_time;
                if rows.verdict(commit) == Verdict::NotAffected || amendment.covers(commit, commit) {
                    continue;
                }
                self.computed.insert(*history);
                // Unless a fill came between a load and its replacement, each would only have copied fewer rows.
                if !load.kind().is_copy() || has_missed_replacement {
                    let end = withdrawn.at(commit).map_or(TimestampUs::MAX, |at| clock.time_of(at));
                    let period = self.uncertain.entry(*history).or_insert(clock.time_of(commit)..end);
                    period.end = period.end.max(end);
                }
            }
        }
    }
}

impl Recall<'_> {
    /// A refresh and a replay also take earlier rows away, so hiding their rows does not undo them.
    fn can_hide(&self, load: &LoadState) -> bool {
        !self.derived.contains(&load.history) && !self.replays.contains(&load.commit_time)
    }

    /// All rows of a view. `None` if it was removed.
    fn open_rows(&self, view: &ViewDefinition) -> Result<Option<ViewRows>> {
        if !self.app.catalog().histories().contains(&view.history) {
            return Ok(None);
        }
        let reads = self.app.node().reads();
        let opening =
            reads.open_rows(Arc::new(view.clone()), self.now, WantedRows::EVERYTHING, Arc::default());
        Ok(Some(Handle::current().block_on(opening)?))
    }
}

/// The commit times of all replays.
fn replays(meta: &Meta) -> BTreeSet<TimestampUs> {
    let rewrites =
        meta.withdrawals().iter().filter(|one| matches!(one.rows, WithdrawnRows::Rewritten { .. }));
    rewrites.map(|one| one.at).collect()
}

/// The records of the fills between `place` and a replacement that would have copied its rows.
fn fills_that_missed(meta: &Meta, replacement: &LoadState, place: TimestampUs) -> Vec<Hash> {
    let has_missed = |load: &LoadState| {
        let from = load.kind().copied_from().and_then(|from| meta.catalog().view_by_id(from.view));
        from.is_some_and(|view| view.history == replacement.history && holds_rows_of(view).is_none())
            && (place..replacement.commit_time).contains(&load.commit_time)
    };
    meta.filling_loads().filter(|(_, load)| has_missed(load)).map(|(_, load)| load.record).collect()
}

/// The records of the releases between `place` and a replacement. They would have left out the held rows that it corrects.
fn releases_that_missed(meta: &Meta, replacement: &LoadState, place: TimestampUs) -> Vec<Hash> {
    let is_release = |load: &LoadState| {
        let from = load.kind().copied_from().and_then(|from| meta.catalog().view_by_id(from.view));
        from.is_some_and(|view| holds_rows_of(view).is_some())
    };
    meta.loads_after(replacement.history, place)
        .take_while(|(_, load)| load.commit_time < replacement.commit_time)
        .filter(|(_, load)| load.rows > 0 && is_release(load))
        .map(|(_, load)| load.record)
        .collect()
}

/// The records of the refreshes that would have read a replacement, had it been committed at the earlier time `place`.
fn refreshes_that_missed(meta: &Meta, replacement: &LoadState, place: TimestampUs) -> Vec<Hash> {
    let (catalog, mut records) = (meta.catalog(), Vec::new());
    for view in catalog.every_view().filter(|view| view.derived().is_some()) {
        let mut inputs = view.inputs().into_iter().filter_map(|input| catalog.view_by_id(input));
        if !inputs.any(|input| input.recorded_history() == replacement.history) {
            continue;
        }
        for (id, refresh) in meta.loads_after(view.history, place) {
            let read_up_to =
                meta.refresh_change(id).map_or(refresh.commit_time, |(position, _)| position.up_to);
            if (place..replacement.commit_time).contains(&read_up_to)
                && !meta.is_outside_scan(id, replacement.history, replacement.commit_time)
            {
                records.push(refresh.record);
            }
        }
    }
    records
}
