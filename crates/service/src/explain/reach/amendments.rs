//! Works out how the store would have been without the rows of a recall, and which other rows cannot be trusted then.

mod repairs;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use lineate_node::impact::{self, Verdict};
use lineate_proto::v1::RecallPredictionsRequest;
use lineate_state::{
    LoadId,
    catalog::watches::holds_rows_of,
    command::WithdrawnRows,
    meta::{LoadState, Meta},
};
use lineate_training::Amendment;
use lineate_types::{EventIdentity, Hash, HistoryId, TimestampUs, Withdrawals, WithdrawnSpan};

use self::repairs::Repairs;
use super::{Reach, Start};
use crate::{App, Result};

/// What would have been different without the rows of a recall.
#[derive(Default)]
pub(in crate::explain) struct Amendments {
    pub(in crate::explain) of_histories: BTreeMap<HistoryId, Amendment>,
    /// The histories with reached rows that no amendment covers.
    pub(in crate::explain) computed: BTreeSet<HistoryId>,
    /// The times of day at which a history had computed rows, which might have been for any key.
    pub(in crate::explain) uncertain: BTreeMap<HistoryId, Range<TimestampUs>>,
    /// Why further predictions may have changed.
    pub(in crate::explain) incomplete: BTreeSet<String>,
    /// What was assumed about the replacement.
    pub(in crate::explain) warnings: BTreeSet<String>,
    /// Further loads that would have been different, though the lineage may not lead to them.
    outdated: BTreeSet<Hash>,
    /// The history and the record of each replacement.
    replacements: Vec<(HistoryId, Hash)>,
}

impl Amendments {
    /// Also returns the reach of all rows that would have been different. Blocks.
    pub(in crate::explain) fn of(
        app: &App,
        request: &RecallPredictionsRequest,
        now: TimestampUs,
    ) -> Result<(Reach, Self)> {
        let mut start = Start::of_request(app, request, now)?;
        let mut reach = Reach::from_start(app, &start)?;
        let mut amendments = Self::default();
        let replays = replays(&app.node().meta().read());
        let loads = amendments.remove_named_rows(&app.node().meta().read(), &start, &replays, now);
        // Held rows can be withdrawn alone, so each history has its own replacements.
        for (id, load) in loads {
            let repairs = Repairs::of(app, id, &load, &replays, now)?;
            amendments.add_repairs(&app.node().meta().read(), &load, repairs);
        }
        amendments.add_later_copies(&app.node().meta().read(), &replays, *start.commits.start());
        if !amendments.outdated.is_subset(&start.records) {
            start.records.extend(amendments.outdated.iter().copied());
            // The models of these loads have not learned from the named rows.
            let wider = Reach::from_start(app, &start)?;
            reach.histories = wider.histories;
            reach.incomplete = reach.incomplete.or(wider.incomplete);
        }
        let meta = app.node().meta().read();
        for (history, record) in &amendments.replacements {
            if let Some(rows) = reach.histories.get_mut(history) {
                rows.has_erased |= meta.has_erased_rows(record);
            }
        }
        amendments.add_computed_rows(&meta, &reach);
        Ok((reach, amendments))
    }

    /// Returns the loads that can have a replacement.
    fn remove_named_rows(
        &mut self,
        meta: &Meta,
        start: &Start,
        replays: &BTreeSet<TimestampUs>,
        now: TimestampUs,
    ) -> Vec<(LoadId, LoadState)> {
        // A refresh and a replay also take earlier rows away, so hiding their rows does not undo them.
        let derived = meta.catalog().every_view().filter(|view| view.derived().is_some());
        let derived: BTreeSet<HistoryId> = derived.map(|view| view.history).collect();
        let is_removed = |load: &LoadState| {
            start.records.contains(&load.record)
                && !derived.contains(&load.history)
                && !replays.contains(&load.commit_time)
        };
        let (first, last) = (*start.commits.start(), *start.commits.end());
        for history in start.pushed_to.difference(&derived) {
            let kept = meta.loads_of(*history).map(|(_, load)| load).filter(|load| !is_removed(load));
            let kept =
                kept.map(|load| WithdrawnSpan { first: load.commit_time, last: load.commit_time, at: now });
            let spans = Withdrawals::default().with(kept).rest_of(WithdrawnSpan { first, last, at: now });
            self.of_histories
                .entry(*history)
                .or_default()
                .remove(spans.iter().map(|span| (span.first, span.last)));
        }
        if !start.pushed_to.is_empty() {
            return Vec::new();
        }
        let loads = start.records.iter().filter_map(|record| impact::load_of(meta, *record));
        let loads: Vec<(LoadId, LoadState)> =
            loads.filter(|(_, load)| is_removed(load)).map(|(id, load)| (id, load.clone())).collect();
        for (_, load) in &loads {
            self.of_histories.entry(load.history).or_default().remove([(load.commit_time, load.commit_time)]);
        }
        self.note_earlier_copies(meta, &loads);
        loads
    }

    /// Notes the releases and replays from the commit time `first` on.
    fn add_later_copies(&mut self, meta: &Meta, replays: &BTreeSet<TimestampUs>, first: TimestampUs) {
        self.note_overruled_held_rows(meta, first);
        // A later replay has copies of the rows.
        for history in self.of_histories.keys() {
            let copies = replays.range(first..).filter_map(|at| meta.load_committed_at(*history, *at));
            self.outdated.extend(copies.map(|(_, load)| load.record));
        }
    }

    /// When one file is withdrawn, the others get a new load. Lookups before then saw them in the old one.
    fn note_earlier_copies(&mut self, meta: &Meta, loads: &[(LoadId, LoadState)]) {
        for (_, load) in loads {
            let has_its_files =
                |old: &LoadState| old.files.iter().any(|file| file.is_some() && load.files.contains(file));
            let replaced = meta.withdrawals().iter().find(|one| one.at == load.commit_time);
            if let Some(rows @ WithdrawnRows::Load(id)) = replaced.map(|one| &one.rows)
                && meta.load(*id).is_some_and(has_its_files)
            {
                let old = impact::title_of_rows(meta, rows);
                self.incomplete
                    .insert(format!("some of these files were served from {old} before; recall that load"));
            }
        }
    }

    /// A release leaves out the held rows that a later write has corrected, and does not record which write that was. `first` is the
    /// first commit time of the named rows.
    fn note_overruled_held_rows(&mut self, meta: &Meta, first: TimestampUs) {
        let replaced = self.outdated.iter().filter_map(|record| impact::load_of(meta, *record));
        let last = replaced.map(|(_, load)| load.commit_time).max().unwrap_or(first);
        for history in self.of_histories.keys() {
            let end = meta.withdrawn(*history).at(last).unwrap_or(TimestampUs::MAX);
            for (id, load) in meta.loads_after(*history, first).take_while(|(_, load)| load.commit_time < end)
            {
                let from = load.filled_from.and_then(|from| meta.catalog().view_by_id(from.view));
                let Some(held) = from.filter(|view| holds_rows_of(view).is_some()) else { continue };
                let tombstones = meta.load_committed_at(held.history, load.commit_time);
                if tombstones.is_some_and(|(_, tombstones)| tombstones.rows > load.rows) {
                    let release = impact::title_of_rows(meta, &WithdrawnRows::Load(id));
                    self.incomplete.insert(format!(
                        "without these rows, {release} may have released more held rows, which the corrected values lack"
                    ));
                    break;
                }
            }
        }
    }

    /// Puts the last replacements of a load in its place, and leaves out those in between.
    fn add_repairs(&mut self, meta: &Meta, load: &LoadState, repairs: Repairs) {
        let Repairs { withdrawn, parts, incomplete, warnings } = repairs;
        let (history, place) = (load.history, load.commit_time);
        self.incomplete.extend(incomplete);
        self.warnings.extend(warnings);
        self.outdated.extend(withdrawn.values().map(|load| load.record));
        let amendment = self.of_histories.entry(history).or_default();
        amendment.remove(withdrawn.keys().map(|time| (*time, *time)));
        if !parts.is_empty() {
            amendment.replace(place, &parts.keys().copied().collect::<Vec<_>>());
        }
        for part in parts.values() {
            self.replacements.push((history, part.record));
            self.outdated.extend(refreshes_that_missed(meta, part, place));
            self.outdated.extend(releases_that_missed(meta, part, place));
            self.outdated.extend(fills_that_missed(meta, part, place));
            self.remove_repeated_files(meta, part, place);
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
            if repeated == 0 || load.filled_from.is_some() || amendment.covers(commit, commit) {
                continue;
            }
            self.outdated.insert(load.record);
            if repeated == load.files.len() {
                amendment.remove([(commit, commit)]);
            } else {
                let title = impact::title_of_rows(meta, &WithdrawnRows::Load(id));
                self.incomplete.insert(format!(
                    "{title} had files of the replacement among others, so the values of its time cannot be corrected"
                ));
            }
        }
    }

    fn add_computed_rows(&mut self, meta: &Meta, reach: &Reach) {
        let (clock, none) = (meta.clock_corrections(), Amendment::default());
        for (history, rows) in &reach.histories {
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
                // Without a replacement, a fill would only have copied fewer rows.
                if load.filled_from.is_none() || !self.replacements.is_empty() {
                    let end = withdrawn.at(commit).map_or(TimestampUs::MAX, |at| clock.time_of(at));
                    let period = self.uncertain.entry(*history).or_insert(clock.time_of(commit)..end);
                    period.end = period.end.max(end);
                }
            }
        }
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
        let from = load.filled_from.and_then(|from| meta.catalog().view_by_id(from.view));
        from.is_some_and(|view| view.history == replacement.history && holds_rows_of(view).is_none())
            && (place..replacement.commit_time).contains(&load.commit_time)
    };
    meta.filling_loads().filter(|(_, load)| has_missed(load)).map(|(_, load)| load.record).collect()
}

/// The records of the releases between `place` and a replacement. They would have left out the held rows that it corrects.
fn releases_that_missed(meta: &Meta, replacement: &LoadState, place: TimestampUs) -> Vec<Hash> {
    let is_release = |load: &LoadState| {
        let from = load.filled_from.and_then(|from| meta.catalog().view_by_id(from.view));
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
