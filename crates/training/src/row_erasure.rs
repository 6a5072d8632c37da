//! Erases the rows of entity keys everywhere: from segments, then from stored training sets, then the queries that have them
//! (`docs/design/erasure-and-backup.md#erasing-rows`).
//!
//! Every step is a command, so an interrupted erasure is continued from where it was. A training set loses the labels with such a key, and
//! with them the features that were joined to them. Labels of others only lose the values that came from erased rows.
//! One that was joined with a view that has foreign keys loses its rows before the view.
//! Removing whole training sets would take the evidence from the rows of all other people, and from the models that depend on them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use lineate_ledger::{Commitment, Record, record};
use lineate_node::{
    Cancellation, ErasedKeys, LocatedInView, NewBlobs, Node, ServicePlan, WantedKeys,
    api::{CountedRows, EntityKeys, ErasureTerm, OnProgress, Progress, RowsOfView},
    impact::{self, Origin},
    spawn_low_priority,
    sql::SqlEngine,
};
use lineate_state::{
    catalog::Catalog,
    command::{FileDraft, SpineDraft},
    meta::DatasetState,
};
use lineate_types::{
    Hash, HistoryId, Name, Phrase, Requester, TimestampUs, VersionedName, ViewDefinition, ViewId,
};

use crate::{
    Error, Result,
    label_search::{LabelSearch, Losses},
    located_rows::LocatedInDataset,
    lost_keys,
    queries::{FoundQueries, find_queries, titles},
    remaining_hashes, removed_rows, returning_rows,
    spine::{CopiedTable, StoredSpine, copy_marked},
    stored_file::download_hash,
    unsearched_places,
};

/// The most training sets that a message names.
const NAMED_DATASETS: usize = 1_000;

/// What an erasure of entity keys has removed, or would remove.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ErasureReport {
    /// The rows.
    pub rows: RowsOfKeys,
    /// The titles of the training sets, runs and other records whose queries are erased.
    pub queries: Vec<String>,
    /// The titles of the records that could not be searched for queries, because they or their texts are lost or damaged.
    pub unsearched: Vec<String>,
    /// Messages about views and training sets that were computed from such rows, and in which the keys cannot be found, about rows that
    /// can return, and about places that are not searched. Each has their project, unless it names none.
    pub copies: Vec<(Option<Name>, Phrase)>,
    /// Why models and copies may be missing, if they may.
    pub incomplete: Option<String>,
    /// How many of the keys are kept out afterwards, because they are erased for good.
    pub kept_out: u64,
}

/// The rows of some entity keys: either those that exist, or those that were erased.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RowsOfKeys {
    /// The rows in views.
    pub views: Vec<RowsOfView>,
    /// The rows in stored training sets.
    pub datasets: Vec<RowsOfDataset>,
    /// The models that were made with these training sets, or from these views in another way. They may have to be trained again.
    pub models: Vec<String>,
    /// Segments that are lost on all nodes, and may have other such rows. If one comes back, its rows are erased then.
    pub lost: Vec<String>,
}

/// The number of rows of some entity keys in a training set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RowsOfDataset {
    /// The training set, `project/name@vN`.
    pub dataset: String,
    /// The number of rows. It is 0 if the labels of others only lose values.
    pub rows: u64,
}

/// The plan of an erasure, with the rows that it counts.
pub struct LocatedRows {
    /// The plan.
    pub plan: ErasureReport,
    /// The rows of each view of the plan.
    pub views: Vec<LocatedInView>,
    /// Those of each of its training sets.
    pub datasets: Vec<LocatedInDataset>,
}

/// What a search keeps of the rows that it finds.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Keeping {
    Counts,
    Places,
}

/// Returns what [`erase_entities`] would erase. With a query engine, it leaves out what is behind a derived view that keeps the keys apart.
///
/// # Errors
/// A segment or the labels of a training set are damaged.
pub async fn plan_erasure(
    node: &Node,
    engine: Option<Arc<dyn SqlEngine>>,
    keys: EntityKeys,
    term: ErasureTerm,
    progress: OnProgress,
) -> Result<ErasureReport> {
    Ok(search(node, engine, keys, term, progress, Keeping::Counts).await?.plan)
}

/// Like [`plan_erasure`], and the rows can be read afterwards.
///
/// # Errors
/// Those of [`plan_erasure`].
pub async fn locate_rows(
    node: &Node,
    engine: Option<Arc<dyn SqlEngine>>,
    keys: EntityKeys,
    progress: OnProgress,
) -> Result<LocatedRows> {
    search(node, engine, keys, ErasureTerm::Ordinary, progress, Keeping::Places).await
}

async fn search(
    node: &Node,
    engine: Option<Arc<dyn SqlEngine>>,
    keys: EntityKeys,
    term: ErasureTerm,
    progress: OnProgress,
    keeping: Keeping,
) -> Result<LocatedRows> {
    let counter = node.clone();
    let counting = |cancellation: Cancellation| async move {
        progress(Progress { phase: "counting rows", done: 0, total: None, unit: "", rows: 0 });
        let (CountedRows { views, lost }, in_views) = match keeping {
            Keeping::Counts => (counter.erasures().row_eraser().count(&keys).await?, Vec::new()),
            Keeping::Places => counter.erasures().locate_rows(&keys).await?,
        };
        let mut in_datasets = Vec::new();
        let mut found = RowsOfKeys { views, lost, ..RowsOfKeys::default() };
        let wanted = WantedKeys::all_of(&keys);
        let (mut search, mut losing) = (LabelSearch::new(&counter, wanted.clone()), BTreeSet::new());
        for (step, dataset) in with_progress("searching training sets", datasets(&counter, TimestampUs::MAX))
        {
            cancellation.check()?;
            progress(step);
            let Some(Losses { others, .. }) = search.losses(&dataset).await? else { continue };
            let rows = (others.len() - others.count_set_bits()) as u64;
            found.datasets.push(RowsOfDataset { dataset: title(&dataset), rows });
            losing.extend((rows > 0).then_some(dataset.record));
            if keeping == Keeping::Places {
                in_datasets.push(LocatedInDataset::new(dataset, &others));
            }
        }
        let FoundQueries { texts, damaged } =
            queries(&counter, wanted, losing, &progress, &cancellation).await?;
        let (queries, unsearched) = (titles(&counter, texts.into_keys()), titles(&counter, damaged));
        let report = ErasureReport { rows: found, queries, unsearched, ..ErasureReport::default() };
        let filtered = returning_rows::filtered_views(&counter, engine.as_ref(), &keys).await;
        let apart = keeping_apart(&counter, engine, &keys).await;
        let plan = tokio::task::spawn_blocking(move || {
            with_impact(&counter, &keys, term, &apart, &filtered, report)
        })
        .await??;
        Ok::<_, Error>(LocatedRows { plan, views: in_views, datasets: in_datasets })
    };
    node.tasks().work(counting).await
}

/// Erases the rows of some entity keys and the queries that have them, and returns what was erased, like [`plan_erasure`]. If it is
/// interrupted, a retry of the request continues it, and so does [`finish_row_erasures`].
///
/// # Errors
/// A segment or a training set is damaged, the disk is full, the caller disconnected, or the node is no longer the leader.
pub async fn erase_entities(
    node: &Node,
    engine: Option<Arc<dyn SqlEngine>>,
    requester: impl Into<Requester>,
    keys: EntityKeys,
    term: ErasureTerm,
    order: String,
    progress: OnProgress,
) -> Result<ErasureReport> {
    let (eraser, requester) = (node.clone(), requester.into());
    let erasing = |cancellation: Cancellation| async move {
        progress(Progress { phase: "waiting for other erasures", done: 0, total: None, unit: "", rows: 0 });
        let _turn = eraser.erasures().row_eraser().turn().await;
        let erasure = match term {
            ErasureTerm::Ordinary => eraser.erasures().row_eraser().begin(&requester, &keys, &order).await?,
            ErasureTerm::ForGood => eraser.erasures().begin_for_good(&requester, &keys, &order).await?,
        };
        // If the request is a retry, the erasure may be complete already.
        let damaged = match eraser.erasures().row_eraser().unfinished().contains(&erasure) {
            true => complete(&eraser, erasure, Some(&keys), &progress, &cancellation).await?,
            false => BTreeSet::new(),
        };
        let filtered = returning_rows::filtered_views(&eraser, engine.as_ref(), &keys).await;
        let apart = keeping_apart(&eraser, engine, &keys).await;
        let reporting = tokio::task::spawn_blocking(move || {
            let lost = eraser.erasures().row_eraser().lost_segments(erasure);
            let report = ErasureReport {
                rows: RowsOfKeys { lost, ..erased_by(&eraser, erasure)? },
                queries: titles(&eraser, with_erased_queries(&eraser, erasure)?),
                unsearched: titles(&eraser, damaged),
                ..ErasureReport::default()
            };
            let mut report = with_impact(&eraser, &keys, term, &apart, &filtered, report)?;
            report.copies.extend(without_actions(
                eraser.erasures().row_eraser().row_hashes().left_without_hash(erasure)?,
            ));
            Ok::<_, Error>(report)
        });
        reporting.await?
    };
    node.tasks().work(erasing).await
}

/// Completes the erasures that were interrupted, except those that wait for lost segments.
///
/// # Errors
/// As [`erase_entities`].
pub async fn finish_row_erasures(node: &Node) -> Result<()> {
    let eraser = node.clone();
    let finishing = |cancellation: Cancellation| async move {
        let _turn = eraser.erasures().row_eraser().turn().await;
        let progress: OnProgress = Arc::new(|_| ());
        for erasure in eraser.erasures().row_eraser().unfinished() {
            complete(&eraser, erasure, None, &progress, &cancellation).await?;
        }
        Ok::<_, Error>(())
    };
    node.tasks().work(finishing).await
}

/// Erases rows of a restored store that were erased after the restored state. `keys` are the tags of their keys, with the times of the
/// erasures. Returns the number of keys that the store did not know to be erased.
///
/// # Errors
/// As [`erase_entities`].
pub async fn erase_rows_again(node: &Node, keys: BTreeMap<Hash, TimestampUs>) -> Result<usize> {
    let begun = node.erasures().row_eraser().begin_again(keys).await?;
    finish_row_erasures(node).await?;
    Ok(begun)
}

/// The erased keys whose rows a new training set must not contain. Call this before taking its snapshot.
///
/// If the service reads a view with foreign keys, this waits until no erasure is about to remove rows from views. Such an erasure has
/// searched these training sets already, and could not tell later which labels were joined to the rows that it removed.
///
/// # Errors
/// As [`erase_rows`].
pub(crate) async fn erased_keys_for(node: &Node, plan: &ServicePlan) -> Result<ErasedKeys> {
    let eraser = node.erasures().row_eraser();
    loop {
        let erased = node.erasures().erased_keys().await?;
        let is_running = erased
            .erasures()
            .unfinished()
            .any(|(number, erasure)| erasure.rows_gone.is_none() && eraser.lost_segments(number).is_empty());
        if !is_running || plan.views.iter().all(|plan| eraser.foreign_keys(&plan.view).is_empty()) {
            return Ok(erased);
        }
        finish_row_erasures(node).await?;
    }
}

/// Returns the records that could not be searched for queries.
async fn complete(
    node: &Node,
    erasure: u64,
    keys: Option<&EntityKeys>,
    progress: &OnProgress,
    cancellation: &Cancellation,
) -> Result<BTreeSet<Hash>> {
    let eraser = node.erasures().row_eraser();
    if eraser.only_waits(erasure).await? {
        return Ok(BTreeSet::new());
    }
    let wanted = WantedKeys::of_erasure(node.erasures().erased_keys().await?, erasure, keys);
    let mut search = LabelSearch::new(node, wanted.clone());
    let mut joined = Vec::new();
    for dataset in datasets(node, TimestampUs::MAX) {
        if search.needs_rows(&dataset)? && rows_gone(node, erasure).is_none() {
            joined.push(dataset);
        }
    }
    for (step, dataset) in with_progress("erasing joined predictions", joined) {
        cancellation.check()?;
        progress(step);
        erase_from_dataset(node, erasure, dataset, &mut search).await?;
    }
    let segments = eraser.erase_from_segments(erasure, keys, progress, cancellation).await?;
    // Later training sets were made without the rows.
    let datasets = datasets(node, rows_gone(node, segments.ending()).unwrap_or(TimestampUs::MAX));
    for (step, dataset) in with_progress("erasing from training sets", datasets) {
        cancellation.check()?;
        progress(step);
        erase_from_dataset(node, erasure, dataset, &mut search).await?;
    }
    let FoundQueries { texts, damaged } =
        queries(node, wanted, BTreeSet::new(), progress, cancellation).await?;
    let total = Some(texts.len() as u64);
    for (done, (record, texts)) in (0..).zip(texts) {
        cancellation.check()?;
        progress(Progress { phase: "erasing queries", done, total, unit: "records", rows: 0 });
        eraser.erase_texts(erasure, record, &texts).await?;
    }
    removed_rows::erase_hashes(node, erasure, &search).await?;
    eraser.finish(segments).await?;
    Ok(damaged)
}

/// The commit time from which no segment had rows of an erasure.
fn rows_gone(node: &Node, erasure: u64) -> Option<TimestampUs> {
    node.rows().read().erasures().get(erasure)?.rows_gone
}

async fn erase_from_dataset(
    node: &Node,
    erasure: u64,
    dataset: DatasetState,
    search: &mut LabelSearch,
) -> Result<()> {
    let Some(losses) = search.losses(&dataset).await? else { return Ok(()) };
    let cleared = losses.cleared.iter().filter(|(_, rows)| rows.has_true());
    let cleared: BTreeSet<String> = cleared.map(|(column, _)| column.clone()).collect();
    let (worker, lease) = (node.clone(), node.files().lease_blobs());
    let blobs = node.files().new_blobs(&lease);
    let rewriting = spawn_low_priority(move || {
        let copied = copy(&worker, &dataset, &losses, &blobs)?;
        Ok::<_, Error>((dataset, copied))
    });
    let (dataset, (spine, files)) = rewriting.await??;
    let reader = node.clone();
    let hashing = tokio::task::spawn_blocking(move || {
        let mut step = dataset.erasure_step(erasure, spine, files);
        step.download = download_hash(&reader, &step.files);
        let hashes = remaining_hashes::of(&reader, &dataset, &step);
        (step, hashes)
    });
    let (step, hashes) = hashing.await?;
    let eraser = node.erasures().row_eraser();
    Ok(eraser.replace_files(step, &lease, hashes, cleared).await?)
}

/// Finds the queries to erase. `losing` are the training sets that would lose rows.
async fn queries(
    node: &Node,
    wanted: WantedKeys,
    losing: BTreeSet<Hash>,
    progress: &OnProgress,
    cancellation: &Cancellation,
) -> Result<FoundQueries> {
    let (node, progress, cancellation) = (node.clone(), progress.clone(), cancellation.clone());
    // Not with low priority, because it locks the records.
    tokio::task::spawn_blocking(move || find_queries(&node, &wanted, &losing, &progress, &cancellation))
        .await?
}

/// Copies a training set without what it loses.
fn copy(
    node: &Node,
    dataset: &DatasetState,
    Losses { others: marks, cleared }: &Losses,
    blobs: &NewBlobs,
) -> Result<(SpineDraft, Vec<FileDraft>)> {
    let stored = node.files().blobs().as_ref();
    // Damage would become a part of the new files, which no verification finds.
    node.files().repair_if_damaged(&dataset.draft.spine.physical)?;
    let spine = StoredSpine::open(stored, &dataset.draft.spine.physical)?;
    // It has the values of targets.
    let CopiedTable { physical, bytes, rows } = copy_marked(blobs, &spine, marks, cleared)?;
    let spine = SpineDraft { physical, bytes, rows, ..dataset.draft.spine.clone() };
    let (mut files, mut first, last) = (Vec::new(), 0, dataset.draft.files.len());
    for (number, file) in (1..).zip(&dataset.draft.files) {
        let of_file = usize::try_from(file.rows).unwrap_or(usize::MAX);
        if first + of_file > marks.len() {
            return Err(Error::Output("it has more rows than labels".to_owned()));
        }
        let marks = marks.slice(first, of_file);
        let cleared = cleared.iter().map(|(column, rows)| (column.clone(), rows.slice(first, of_file)));
        let cleared: BTreeMap<_, _> = cleared.filter(|(_, rows)| rows.has_true()).collect();
        first += of_file;
        if !marks.has_false() && cleared.is_empty() {
            files.push(*file);
        } else if marks.has_true() || (number == last && files.is_empty()) {
            // An empty training set still needs a file for its schema.
            node.files().repair_if_damaged(&file.physical)?;
            let table = StoredSpine::open(stored, &file.physical)?;
            let CopiedTable { physical, bytes, rows } = copy_marked(blobs, &table, &marks, &cleared)?;
            files.push(FileDraft { physical, bytes, rows });
        }
    }
    Ok((spine, files))
}

/// The training sets that were made up to a commit time.
fn datasets(node: &Node, until: TimestampUs) -> Vec<DatasetState> {
    let meta = node.meta().read();
    meta.datasets().filter(|dataset| dataset.created <= until).cloned().collect()
}

/// Pairs each training set with the progress before it, in rows of labels.
fn with_progress(phase: &'static str, datasets: Vec<DatasetState>) -> Vec<(Progress, DatasetState)> {
    let total: u64 = datasets.iter().map(|dataset| dataset.draft.rows).sum();
    let mut next = Progress { phase, done: 0, total: Some(total), unit: "rows", rows: 0 };
    let pair = |dataset: DatasetState| {
        let before = next;
        next.done += dataset.draft.rows;
        (before, dataset)
    };
    datasets.into_iter().map(pair).collect()
}

pub(crate) fn title(dataset: &DatasetState) -> String {
    format!("{}/{}@v{}", dataset.draft.project, dataset.draft.name, dataset.version)
}

/// The derived views that keep some keys apart. Without a query engine, none is known to.
async fn keeping_apart(
    node: &Node,
    engine: Option<Arc<dyn SqlEngine>>,
    keys: &EntityKeys,
) -> BTreeSet<ViewId> {
    match engine {
        Some(engine) => impact::views_keeping_keys_apart(node, &engine, keys).await,
        None => BTreeSet::new(),
    }
}

/// Adds the models and the copies that depend on the rows of a report, or on those that erasures of the keys have taken already. These rows
/// are gone, but what was computed from them is still there. Blocks.
fn with_impact(
    node: &Node,
    keys: &EntityKeys,
    term: ErasureTerm,
    apart: &BTreeSet<ViewId>,
    filtered: &BTreeSet<ViewId>,
    mut report: ErasureReport,
) -> Result<ErasureReport> {
    // An ordinary erasure does not end an earlier one for good.
    let all_keys: u64 = keys.values().map(|keys| keys.len() as u64).sum();
    report.kept_out = match term {
        ErasureTerm::Ordinary => node.erasures().count_kept_out(keys)?,
        ErasureTerm::ForGood => all_keys,
    };
    let term = if report.kept_out == all_keys { ErasureTerm::ForGood } else { term };

    let mut rows = report.rows.clone();
    let own = node.erasures().row_eraser().erasures_of(keys)?;
    for erasure in &own {
        let erased = erased_by(node, *erasure)?;
        let RowsOfKeys { views, datasets, .. } =
            crate::swept_rows::share_of_keys(node, keys, *erasure, erased, &mut report)?;
        rows.views.extend(views);
        rows.datasets.extend(datasets);
    }
    let catalog = node.catalog();
    let has_rows = |title: String| rows.views.iter().any(|found| found.view == title);
    // Rows that a removal or a retention has taken cannot be searched, and what was computed from them stays.
    let is_whole =
        |history: &HistoryId| node.rows().read().history(*history).is_none_or(|rows| rows.removal.is_none());
    let whole: BTreeSet<HistoryId> = catalog.views().map(|view| view.history).filter(is_whole).collect();
    let is_erased = |project: &Name, entity: &Name| keys.contains_key(&(project.clone(), entity.clone()));
    let could_have_keys = |view: &ViewDefinition| {
        let foreign = node.erasures().row_eraser().foreign_keys(view);
        is_erased(&view.project, &view.entity)
            || foreign.iter().any(|key| is_erased(&key.project, &key.entity))
    };
    let views = catalog.every_view().filter(|view| {
        has_rows(format!("{}/{view}", view.project))
            || (!whole.contains(&view.history) && could_have_keys(view))
    });
    let histories: BTreeSet<HistoryId> = views.map(|view| view.history).collect();
    let stored = datasets(node, TimestampUs::MAX);
    let titles: BTreeSet<&String> = rows.datasets.iter().map(|found| &found.dataset).collect();
    let has_keys = |view: &ViewDefinition| {
        is_erased(&view.project, &view.entity) && histories.contains(&view.recorded_history())
    };
    let mut with_lost_keys: BTreeSet<Hash> = BTreeSet::new();
    for set in &stored {
        if lost_keys::are_in_dataset(node, &catalog, set, &own, &has_keys)? {
            with_lost_keys.insert(set.record);
        }
    }
    // Parts and removed rows cannot be searched. Their labels can have the keys even if no view has a row of them.
    let may_have_keys = |set: &&DatasetState| {
        let is_referring = |view: &ViewDefinition| {
            let foreign = node.erasures().row_eraser().foreign_keys(view);
            foreign.iter().any(|key| is_erased(&key.project, &key.entity))
        };
        !set.has_stored_rows()
            && (titles.contains(&title(set))
                || views_of(&catalog, set).any(&could_have_keys)
                || catalog
                    .views()
                    .any(|view| may_be_source_of_labels(&catalog, view, set) && is_referring(view)))
    };
    let unsearched: BTreeSet<Hash> = stored.iter().filter(may_have_keys).map(|set| set.record).collect();
    let losing = stored.iter().filter(|set| {
        titles.contains(&title(set))
            || with_lost_keys.contains(&set.record)
            || unsearched.contains(&set.record)
    });
    let losing: Vec<Hash> = losing.map(|set| set.record).collect();
    let impact = impact::downstream(
        node.meta(),
        Origin::Erased { keys, histories: &histories, datasets: &losing, apart },
    );
    report.rows.models = impact.of_kind(record::Kind::Model).iter().map(|model| model.node.title()).collect();
    report.rows.models.sort();

    // Withdrawn loads count, because their rows stay on disk.
    let loaded: BTreeSet<HistoryId> = node
        .meta()
        .read()
        .loads()
        .filter(|(_, load)| impact.is_computed_load(&load.record))
        .map(|(_, load)| load.history)
        .collect();
    let copies = catalog.views().filter(|view| loaded.contains(&view.history));
    let newest: BTreeMap<_, _> = copies.map(|view| (view.history, view)).collect();
    report.copies.extend(newest.values().map(|view| {
        let (project, entity) = (&view.project, &view.entity);
        let advice = match view.derived().is_some() || view.keys.is_empty() {
            true => "if they identify a person, remove the view".to_owned(),
            false if keys.contains_key(&(project.clone(), entity.clone())) => {
                "if a query or run has given them other keys, erase these, too".to_owned()
            }
            false => format!("if they are copies, erase their keys of entity {project}/{entity}, too"),
        };
        let message =
            format!("view {project}/{view} keeps values that may be computed from these rows; {advice}");
        (Some(project.clone()), Phrase::from(message))
    }));
    let with_rows = catalog.every_view().filter(|view| has_rows(format!("{}/{view}", view.project)));
    let shrinking: BTreeSet<HistoryId> = with_rows.map(|view| view.history).collect();
    report
        .copies
        .extend(without_actions(returning_rows::warnings(node, keys, term, &shrinking, apart, filtered)));
    report.copies.extend(unsearched_places::warnings(node, &catalog, keys, term));
    let has_other_keys = |view: &ViewDefinition| {
        let is_by_other_key = |other: &ViewDefinition| {
            other.recorded_history() == view.recorded_history()
                && other.entity != view.entity
                && is_erased(&other.project, &other.entity)
        };
        histories.contains(&view.recorded_history())
            && (!is_erased(&view.project, &view.entity) || catalog.every_view().any(is_by_other_key))
    };
    report.copies.extend(without_actions(lost_keys::warnings_about_logs(
        &catalog,
        &has_keys,
        &has_other_keys,
    )));
    let mut keeping: BTreeMap<&Name, Vec<String>> = BTreeMap::new();
    // Labels from a query were searched, if they have the keys.
    let was_searched = |set: &DatasetState| {
        !impact.has_read_rows(&set.record)
            && views_of(&catalog, set).any(|view| is_erased(&view.project, &view.entity))
    };
    // A set that loses the labels of the keys can still have their rows in the values of other labels.
    let keeps_values = |set: &DatasetState| {
        impact.has_read_rows(&set.record)
            || with_lost_keys.contains(&set.record)
            || !(titles.contains(&title(set)) || was_searched(set))
    };
    report.copies.extend(without_actions(removed_rows::warnings(
        stored.iter().filter(|set| unsearched.contains(&set.record)),
    )));
    let mut has_parts = false;
    for set in stored.iter().filter(|set| impact.may_affect(&set.record) || unsearched.contains(&set.record))
    {
        if let Some(parts) = &set.draft.parts {
            has_parts = true;
            report.copies.push((Some(set.draft.project.clone()), warning_of_parts(node, set, parts).into()));
        } else if set.has_stored_rows() && keeps_values(set) {
            keeping.entry(&set.draft.project).or_default().push(title(set));
        }
    }
    let is_long = keeping.values().any(|sets| sets.len() > NAMED_DATASETS);
    report.copies.extend(keeping.into_iter().map(|(project, mut sets)| {
        let others = sets.split_off(sets.len().min(NAMED_DATASETS)).len();
        sets.extend((others > 0).then(|| format!("and {others} more")));
        let advice = match keys.keys().any(|(erased_in, _)| erased_in == project) {
            true => "if the values identify a person, remove the training sets",
            false => "erase the keys in that project, too, or remove the training sets",
        };
        let message = format!(
            "training sets keep values that may be computed from these rows: {}; {advice}",
            sets.join(", ")
        );
        (Some(project.clone()), Phrase::from(message))
    }));
    let doubt =
        impact.incomplete().map(|doubt| format!("there may be more models and copies, because {doubt}"));
    report.copies.extend(doubt.map(|message| (None, Phrase::from(message))));
    report.incomplete = impact.incomplete().map(|doubt| doubt.to_string()).or_else(|| {
        is_long.then(|| format!("only the first {NAMED_DATASETS} training sets that keep values are named"))
    });
    if has_parts && report.incomplete.is_none() {
        report.incomplete =
            Some("training sets in parts are outside the store, and cannot be searched".to_owned());
    }
    Ok(report)
}

/// The views of the service and of the targets of a training set.
fn views_of<'c>(
    catalog: &'c Catalog,
    set: &DatasetState,
) -> impl Iterator<Item = &'c ViewDefinition> + use<'c> {
    let draft = &set.draft;
    let name = VersionedName { name: draft.service.clone(), version: Some(draft.service_version) };
    let features = catalog.service(&draft.project, &name).into_iter().flat_map(|one| &one.features);
    let of_targets = draft.spine.targets().iter().map(|target| target.view);
    let views: Vec<ViewId> = features.map(|feature| feature.view).chain(of_targets).collect();
    views.into_iter().filter_map(|view| catalog.view_by_id(view))
}

/// Whether the labels of a training set have the key of a view and one of its features, which can be the copy of a foreign key.
fn may_be_source_of_labels(catalog: &Catalog, view: &ViewDefinition, set: &DatasetState) -> bool {
    let draft = &set.draft;
    let labels = || draft.columns.iter().take(draft.spine.columns as usize);
    let is_label = |name: &str| labels().any(|column| column.name == name);
    view.keys.iter().all(|key| is_label(key.name.as_str()))
        && view.features.iter().any(|feature| is_label(feature.name.as_str()))
        && draft.projects(catalog).contains(&view.project)
}

fn warning_of_parts(node: &Node, set: &DatasetState, parts: &record::Parts) -> String {
    let place = node.texts().text(parts.location).map(|place| format!(" in {place}")).unwrap_or_default();
    format!(
        "training set {} may have rows of these keys in its parts{place}, which the store can neither search nor rewrite; only its \
         sample counts here, so delete the files, and make the set again",
        title(set)
    )
}

/// Warnings that advise no action, as entries of [`ErasureReport::copies`].
fn without_actions(
    warnings: impl IntoIterator<Item = (Option<Name>, String)>,
) -> impl Iterator<Item = (Option<Name>, Phrase)> {
    warnings.into_iter().map(|(project, warning)| (project, Phrase::from(warning)))
}

/// What the ledger says about an erasure.
///
/// # Errors
/// A record is lost or damaged.
fn erased_by(node: &Node, erasure: u64) -> Result<RowsOfKeys> {
    let order = node.rows().read().erasures().get(erasure).map(|erasure| erasure.order);
    let (mut views, mut datasets): (BTreeMap<String, u64>, Vec<(Hash, RowsOfDataset)>) = Default::default();
    if let Some(order) = order {
        let meta = node.meta().read();
        for (about, record, rows) in meta.erased_by(&order)? {
            match record {
                Record::Load(record::Load { view, .. }) | Record::Seal(record::Seal { view, .. }) => {
                    if let Some(Record::View(view)) = meta.ledger().record(&view)? {
                        let title = format!("{}/{}@v{}", view.project, view.name, view.version);
                        *views.entry(title).or_default() += rows;
                    }
                }
                Record::View(view) => {
                    let title = format!("{}/{}@v{}", view.project, view.name, view.version);
                    *views.entry(title).or_default() += rows;
                }
                Record::Dataset(dataset) => {
                    let title = format!("{}/{}@v{}", dataset.project, dataset.name, dataset.version);
                    match datasets.iter_mut().find(|(known, _)| *known == about) {
                        Some((_, known)) => known.rows += rows,
                        None => datasets.push((about, RowsOfDataset { dataset: title, rows })),
                    }
                }
                _ => {}
            }
        }
    }
    // In the order of a preview.
    datasets.sort_by_cached_key(|(record, _)| {
        node.meta().read().datasets().position(|known| known.record == *record)
    });
    Ok(RowsOfKeys {
        views: views.into_iter().map(|(view, rows)| RowsOfView { view, rows }).collect(),
        datasets: datasets.into_iter().map(|(_, dataset)| dataset).collect(),
        ..RowsOfKeys::default()
    })
}

/// The records that have lost texts since an erasure began, by its principal and on its order. Reads from disk.
///
/// # Errors
/// A record is lost or damaged.
fn with_erased_queries(node: &Node, erasure: u64) -> Result<Vec<Hash>> {
    let known =
        node.rows().read().erasures().get(erasure).map(|known| (known.began, known.agent, known.order));
    let Some((began, agent, order)) = known else { return Ok(Vec::new()) };
    let later: Vec<Record> = {
        let meta = node.meta().read();
        let newest_first = (0..meta.ledger().size()).rev().filter_map(|seq| meta.ledger().entry_at(seq));
        let entries = newest_first
            .take_while(|entry| entry.commit_time > began)
            .filter(|entry| entry.kind == record::Kind::Erasure);
        entries.map(|entry| meta.ledger().record_of(&entry)).collect::<std::result::Result<_, _>>()?
    };
    // The erasure of a query seals the order again. That of old hashes does not.
    let own_order = Some(Commitment(order));
    let order = node.texts().text(Commitment(order));
    let about = later.into_iter().filter_map(|record| {
        let Record::Erasure(erased) = record else { return None };
        let is_part = erased.rows.is_none()
            && erased.order != own_order
            && erased.principal.0 == agent
            && !removed_rows::is_erasure_of_hashes(node, &erased)
            && erased.order.and_then(|order| node.texts().text(order)) == order;
        is_part.then_some(erased.about)
    });
    Ok(about.collect())
}
