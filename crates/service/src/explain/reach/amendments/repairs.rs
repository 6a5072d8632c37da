//! Finds the loads that take the place of a bad one (`docs/undo.md#repair-a-file-of-a-watched-folder`). Blocks.

use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use lineate_ledger::Record;
use lineate_node::watched_path;
use lineate_state::{
    LoadId,
    catalog::{sources::Source, watches::holds_rows_of},
    meta::{LoadState, Meta},
};
use lineate_types::{Action, Hash, Phrase, TimestampUs, phrase};

use super::Recall;
use crate::{
    App, Result,
    explain::reach::start::Cause,
    lineage,
    replacements::{self, StatedLoad},
};

const MANUAL: &str = "see \"Repair a file of a watched folder\" in the manual";
/// For how many loads that it does not name a recall searches repairs of watched files. Each search reads the records of all later loads.
const MOST_UNNAMED_SEARCHES: usize = 200;

/// What has become of a load in one history. Loads are listed by their commit times.
#[derive(Default)]
pub(super) struct Repairs {
    /// The load and its replacements, as far as they are withdrawn.
    pub(super) withdrawn: BTreeMap<TimestampUs, LoadState>,
    /// The loads that together take its place.
    pub(super) parts: BTreeMap<TimestampUs, LoadState>,
    pub(super) incomplete: BTreeSet<Phrase>,
    pub(super) warnings: BTreeSet<Phrase>,
    /// Why repairs of its watched files were not searched, if they were not.
    pub(super) unsearched: Option<Phrase>,
}

struct RepairSearch<'a> {
    app: &'a App,
    id: LoadId,
    bad: &'a LoadState,
    replays: &'a BTreeSet<TimestampUs>,
    now: TimestampUs,
    /// Counts the searches for repaired files, unless the request names the load.
    unnamed_searches: Option<&'a Cell<usize>>,
    /// The loads of a mirror only have differences, so they cannot take the place of a file.
    is_mirror: bool,
    /// The loads of which `--replace` has named files, but which cannot be moved.
    unmoved: Vec<(LoadId, LoadState)>,
    found: Repairs,
}

impl Repairs {
    /// `moved` are the replacements of earlier loads.
    pub(super) fn of(
        recall: &Recall<'_>,
        id: LoadId,
        (bad, cause): (&LoadState, Cause),
        moved: &[LoadState],
    ) -> Result<Self> {
        let app = recall.app;
        let catalog = app.catalog();
        let view = catalog.view_by_id(bad.view).filter(|view| holds_rows_of(view).is_none());
        let source = view.and_then(|view| catalog.source(&view.project, &view.name));
        let mut search = RepairSearch {
            app,
            id,
            bad,
            replays: &recall.replays,
            now: recall.now,
            unnamed_searches: (cause != Cause::Named).then_some(&recall.unnamed_searches),
            is_mirror: source.is_some_and(Source::mirrors_or_compares),
            unmoved: Vec::new(),
            found: Self::default(),
        };
        let Some(view) = view else {
            search.follow(id, bad);
            return Ok(search.found);
        };
        let mut waiting = vec![(id, bad.clone())];
        // No load is followed twice, so this ends.
        while let Some((id, load)) = waiting.pop() {
            if !search.found.has(load.commit_time) {
                waiting.extend(search.repairs_of(id, &load)?);
            }
        }
        if view.is_timeless() {
            search.note_later_rows();
        }
        search.note_gaps(moved)?;
        Ok(search.found)
    }

    fn has(&self, commit_time: TimestampUs) -> bool {
        self.withdrawn.contains_key(&commit_time) || self.parts.contains_key(&commit_time)
    }
}

impl RepairSearch<'_> {
    /// Follows the loads that were committed with the withdrawal of the one before. Returns the withdrawn ones, and the files of the last.
    fn follow(&mut self, id: LoadId, first: &LoadState) -> (Vec<LoadId>, BTreeSet<Hash>) {
        let app = self.app;
        let meta = app.node().meta().read();
        let withdrawn = meta.withdrawn(first.history);
        let (mut ids, mut id, mut current) = (Vec::new(), id, first);
        // A withdrawal is later than its load, so this ends.
        while let Some(at) =
            withdrawn.at(current.commit_time).filter(|at| *at <= self.now && !self.replays.contains(at))
        {
            ids.push(id);
            self.found.withdrawn.insert(current.commit_time, current.clone());
            let Some((next_id, next)) = self.replacement_at(&meta, at) else { return (ids, BTreeSet::new()) };
            (id, current) = (next_id, next);
        }
        if current.commit_time > self.bad.commit_time {
            self.found.parts.insert(current.commit_time, current.clone());
        }
        (ids, files_of(current))
    }

    /// The load with a commit time. Notes if only other versions of the view have one.
    fn replacement_at<'m>(&mut self, meta: &'m Meta, at: TimestampUs) -> Option<(LoadId, &'m LoadState)> {
        if let Some(found) = meta.load_committed_at(self.bad.history, at) {
            return Some(found);
        }
        let catalog = meta.catalog();
        let view = catalog.view_by_id(self.bad.view).filter(|view| holds_rows_of(view).is_none())?;
        let mut versions =
            catalog.every_view().filter(|other| other.project == view.project && other.name == view.name);
        if versions.any(|other| meta.load_committed_at(other.history, at).is_some()) {
            let why = format!("the replacement was not written to {view}, whose corrected values lack it");
            self.found.incomplete.insert(why.into());
        }
        None
    }

    /// Follows a load, and returns the repairs that were committed apart from its withdrawals.
    fn repairs_of(&mut self, id: LoadId, load: &LoadState) -> Result<Vec<(LoadId, LoadState)>> {
        let (withdrawn, kept) = self.follow(id, load);
        let mut repairs = Vec::new();
        if withdrawn.is_empty() {
            // With a delay, the corrections of a source count from their commit, whatever their created times.
            let is_repair = id != self.id;
            if is_repair
                && load.is_of_source.is_some()
                && self.paths_of(load.record)?.iter().any(Option::is_some)
            {
                self.found.incomplete.insert(dated_later(id));
            }
            return Ok(repairs);
        }
        for id in withdrawn {
            for stated in replacements::stated(self.app, id)? {
                repairs.extend(self.stated_repair(&stated));
            }
        }
        if repairs.is_empty() && !self.is_mirror && kept.is_subset(&files_of(load)) {
            return self.rewritten_files(load, &kept);
        }
        Ok(repairs)
    }

    fn stated_repair(&mut self, stated: &StatedLoad) -> Option<(LoadId, LoadState)> {
        let (StatedLoad::Whole(named) | StatedLoad::Part(named)) = stated else {
            let why = "the note that names a replacement is erased or damaged, so the corrected values may lack its rows";
            self.found.incomplete.insert(why.into());
            return None;
        };
        let app = self.app;
        let meta = app.node().meta().read();
        let at = meta.load(*named)?.commit_time;
        if at <= self.bad.commit_time || at > self.now || self.found.has(at) {
            return None;
        }
        let (id, load) = self.replacement_at(&meta, at)?;
        let is_of_files = !load.kind().is_copy() && !self.replays.contains(&at);
        if is_of_files && matches!(stated, StatedLoad::Whole(_)) {
            return Some((id, load.clone()));
        }
        if meta.withdrawn_at(load).is_none() {
            self.unmoved.push((id, load.clone()));
        }
        None
    }

    /// The loads that have nothing but the next versions of the watched files that a load has lost.
    fn rewritten_files(
        &mut self,
        load: &LoadState,
        kept: &BTreeSet<Hash>,
    ) -> Result<Vec<(LoadId, LoadState)>> {
        let (mut lacking, mut repairs) = (self.lacking_paths(load, kept)?, Vec::new());
        if lacking.is_empty() || !self.may_search() {
            return Ok(repairs);
        }
        for (id, record) in self.other_loads_after(load.commit_time) {
            if lacking.is_empty() {
                break;
            }
            let paths = self.paths_of(record)?;
            let repaired = paths.iter().flatten().filter(|path| lacking.remove(*path)).count();
            let meta = self.app.node().meta().read();
            let Some(later) = meta.load(id).filter(|_| repaired > 0 && repaired == paths.len()) else {
                continue;
            };
            // A job may use the same name for each day's file.
            if !self.replays.contains(&later.commit_time) && replacements::fits_in_place(&meta, load, later) {
                self.found.warnings.insert(phrase!(
                    "load:l{} counts as a replacement, because the source has read it from the paths of withdrawn files",
                    id.0
                ));
                repairs.push((id, later.clone()));
            }
        }
        for (id, repair) in &repairs {
            self.note_later_version(*id, repair)?;
        }
        Ok(repairs)
    }

    /// Counts a search for repaired files, or notes that there have been too many.
    fn may_search(&mut self) -> bool {
        let Some(searches) = self.unnamed_searches else { return true };
        if searches.get() < MOST_UNNAMED_SEARCHES {
            searches.set(searches.get() + 1);
            return true;
        }
        self.found.unsearched = Some(phrase!(
            "more than {MOST_UNNAMED_SEARCHES} other loads of watched files were withdrawn, and repairs were only searched for the \
             oldest, so the corrected values may lack rows; name the newer ones, too"
        ));
        false
    }

    /// Notes if a file that counts as a repair was overwritten again. Then it may have been as wrong as the first.
    fn note_later_version(&mut self, LoadId(number): LoadId, repair: &LoadState) -> Result<()> {
        let app = self.app;
        let stays = |meta: &Meta, load: &LoadState| meta.withdrawn_at(load).is_none();
        if !stays(&app.node().meta().read(), repair) {
            return Ok(());
        }
        let paths: BTreeSet<String> = self.paths_of(repair.record)?.into_iter().flatten().collect();
        for (id, record) in self.other_loads_after(repair.commit_time) {
            let fits = {
                let meta = app.node().meta().read();
                meta.load(id).is_some_and(|later| {
                    stays(&meta, later) && replacements::fits_in_place(&meta, repair, later)
                })
            };
            let later = if fits { self.paths_of(record)? } else { Vec::new() };
            if let Some(path) = later.into_iter().flatten().find(|path| paths.contains(path)) {
                self.found.incomplete.insert(phrase!(
                    "load:l{number} counts as the replacement, but load:l{} has a later version of {path}; if the earlier one was \
                     wrong, too, withdraw load:l{number}",
                    id.0
                ));
                break;
            }
        }
        Ok(())
    }

    /// A table without times dates rows by their arrival, and they keep that event time when their load is moved.
    fn note_later_rows(&mut self) {
        let app = self.app;
        // The lineage also counts the times of replaced rows. Segments have a load's own, until they are compacted.
        let mut stored: BTreeMap<LoadId, (u64, TimestampUs)> = BTreeMap::new();
        if let Some(history) = app.node().rows().read().history(self.bad.history) {
            for run in history.sealed.values() {
                let Some(load) = run.load else { continue };
                let (rows, latest) = stored.entry(load).or_insert((0, TimestampUs::MIN));
                *rows += run.segment.rows;
                *latest = run.segment.event_times.max.max(*latest);
            }
        }
        let meta = app.node().meta().read();
        let place = meta.clock_corrections().time_of(self.bad.commit_time);
        for part in self.found.parts.values() {
            let Some((LoadId(number), _)) = meta.load_of_record(&part.record) else { continue };
            let latest = match stored.get(&LoadId(number)) {
                Some((rows, latest)) if *rows == part.rows => *latest,
                _ => meta.event_times_of(part.history, &part.record).max,
            };
            if part.rows > 0 && latest > place {
                self.found.incomplete.insert(phrase!(
                    "rows of the replacement load:l{number} count from a later time, so earlier corrected values lack them; add a \
                     column `event_time` that says from when they count, at the latest {place}, and run \
                     {ingest_replacing_load}";
                    ingest_replacing_load = Action::ingest_replacing_load(format!("load:l{number}"))
                ));
            }
        }
    }

    /// Notes what the replacement lacks, or may.
    fn note_gaps(&mut self, moved: &[LoadState]) -> Result<()> {
        for (LoadId(number), load) in &self.unmoved {
            if !self.found.has(load.commit_time) {
                self.found.incomplete.insert(phrase!(
                    "load:l{number} has files of the replacement among other rows, so the list and the corrected values lack them \
                     until it came; {MANUAL}"
                ));
            }
        }
        let files: Vec<Option<Hash>> =
            self.found.parts.values().flat_map(|part| part.files.iter().copied()).collect();
        // A file may have been withdrawn from this load only to become the replacement of an earlier one.
        let counting = self.found.parts.values().chain(moved).filter(|load| load.history == self.bad.history);
        let contents: BTreeSet<Hash> = counting
            .flat_map(|load| load.files.iter().flatten().map(|file| load.content_of(*file)))
            .collect();
        let still_counts =
            |file: &Option<Hash>| file.is_some_and(|file| contents.contains(&self.bad.content_of(file)));
        if files.len() >= self.bad.files.len() || self.bad.files.iter().all(still_counts) {
            return Ok(());
        }
        let (number, kept) = (self.id.0, files.iter().flatten().copied().collect::<BTreeSet<Hash>>());
        let lacking = match files.len() {
            0 => format!("load:l{number}"),
            count => format!(
                "{} of the {} files of load:l{number}, unless the other files have their rows",
                self.bad.files.len() - count,
                self.bad.files.len()
            ),
        };
        self.found.warnings.insert(phrase!(
            "compared with no replacement for {lacking}; right rows that are not replaced count as changes, too; to name a \
             replacement, run {ingest_replacing_load}, even if the files are already loaded";
            ingest_replacing_load = Action::ingest_replacing_load(format!("load:l{number}"))
        ));
        self.note_similar_file(&kept)
    }

    /// Notes a later file whose name looks like that of a repair.
    fn note_similar_file(&mut self, kept: &BTreeSet<Hash>) -> Result<()> {
        let stems: BTreeSet<String> = self
            .lacking_paths(self.bad, kept)?
            .iter()
            .map(|path| Path::new(path).with_extension("").to_string_lossy().into_owned())
            .collect();
        if stems.is_empty() || self.found.unsearched.is_some() {
            return Ok(());
        }
        for (id, record) in self.other_loads_after(self.bad.commit_time) {
            let similar = self.paths_of(record)?.into_iter().flatten().find(|path| has_stem(path, &stems));
            let Some(path) = similar else { continue };
            let meta = self.app.node().meta().read();
            if meta.load(id).is_some_and(|load| meta.withdrawn_at(load).is_none()) {
                self.found.incomplete.insert(phrase!(
                    "{path} of load:l{} may repair this load, but did not replace it, so the list and the corrected values lack its \
                     rows until it came; {MANUAL}",
                    id.0
                ));
                break;
            }
        }
        Ok(())
    }

    /// The later loads that are not found yet, each with its record.
    fn other_loads_after(&self, time: TimestampUs) -> Vec<(LoadId, Hash)> {
        let meta = self.app.node().meta().read();
        meta.loads_after(self.bad.history, time)
            .filter(|(_, load)| load.commit_time <= self.now && !self.found.has(load.commit_time))
            .map(|(id, load)| (id, load.record))
            .collect()
    }

    fn lacking_paths(&self, load: &LoadState, kept: &BTreeSet<Hash>) -> Result<BTreeSet<String>> {
        let files = self.paths_of(load.record)?.into_iter().zip(load.files.iter().copied());
        let lacking = files.filter(|(_, file)| file.is_none_or(|file| !kept.contains(&file)));
        Ok(lacking.filter_map(|(path, _)| path).collect())
    }

    /// For each file of a load, its path if a source has read it.
    fn paths_of(&self, load: Hash) -> Result<Vec<Option<String>>> {
        let Some(Record::Load(load)) = self.app.records().record(&load)? else { return Ok(Vec::new()) };
        let names = load.sources.into_iter().map(|source| lineage::note(self.app, source));
        Ok(names.map(|name| name.as_deref().and_then(watched_path).map(str::to_owned)).collect())
    }
}

/// Says that a replacement does not count from the commit of the load that it replaces.
pub(super) fn dated_later(LoadId(number): LoadId) -> Phrase {
    phrase!(
        "rows of the replacement load:l{number} may be dated by their arrival or by a new export, and earlier corrected values then lack \
         them; give them the created times of the wrong rows, or an empty column for these, and run \
         {ingest_replacing_load}";
        ingest_replacing_load = Action::ingest_replacing_load(format!("load:l{number}"))
    )
}

fn files_of(load: &LoadState) -> BTreeSet<Hash> {
    load.files.iter().flatten().copied().collect()
}

/// `part-1.csv` and `part-1-fixed.csv` have the stem `part-1`, but `part-10.csv` does not.
fn has_stem(path: &str, stems: &BTreeSet<String>) -> bool {
    let mut starts = path.match_indices(['.', '-', '_', ' ']).filter_map(|(end, _)| path.get(..end));
    stems.contains(path) || starts.any(|start| stems.contains(start))
}
