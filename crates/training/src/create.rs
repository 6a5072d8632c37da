//! Creates training sets.

use std::{collections::BTreeSet, sync::Arc};

use lineate_intake::{ForeignFile, SpineIntake};
use lineate_ledger::document::ContentHashes;
use lineate_node::{
    Cancellation, NewBlobs, Node, ServicePlan,
    api::{OnProgress, Progress, Versioned},
    notice_of_erased, removed_rows,
};
use lineate_segment::segment::TimeRange;
use lineate_state::{
    Refusal,
    command::{ColumnDraft, Command, CreateDataset, FileDraft, SourceDraft, ViewMatches},
};
use lineate_types::{
    Hash, HistoryId, MatchMode, Name, Notice, Requester, RunRef, TimestampUs, VersionedName, limits,
};

use crate::{
    Error, RefreshWaiter, Result,
    columns::{describe, spine_intake},
    entity_labels::ErasedLabels,
    files::{FileSizes, OutputFiles},
    join::{Found, Hashed, Join, Unanswered, ViewCost, label_bytes},
    label_files::{LabelFiles, LabelOptions},
    leaks::{NewLabels, leak_warning},
    missing_values::{empty_windows, labels_ahead, missing_values},
    parts::JoinedParts,
    row_erasure::erased_keys_for,
    scheduled_reads::ScheduledReads,
    spine::{LabelRules, NewSpine, WindowSize, store_spine},
    split::Split,
    stored_file::download_hash,
    targets::{TargetJoin, TargetPlan, with_targets},
    time_column,
    worker::Worker,
};

/// The training set to create.
#[derive(Debug, Clone)]
pub struct DatasetRequest {
    /// The project; `None` means the only one.
    pub project: Option<Name>,
    /// The name. Every call creates a new version.
    pub name: Name,
    /// The service.
    pub service: VersionedName,
    /// The upload that holds the spine.
    pub spine: u64,
    /// The name of the spine, as given by the caller.
    pub spine_path: String,
    /// The spine's time column. If it is empty: `event_timestamp`, or else the column with the name of a view's event time.
    pub time_column: String,
    /// The mode; `None` means the default of each view.
    pub mode: Option<MatchMode>,
    /// The snapshot; `None` means now.
    pub snapshot: Option<TimestampUs>,
    /// The run that makes it.
    pub run: Option<RunRef>,
    /// The number of labels after which a window ends, at least one. Usually [`limits::TRAINING_WINDOW_ROWS`].
    pub window_rows: usize,
}

/// A finished training set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DatasetReport {
    /// Its project, name, version and record.
    pub versioned: Versioned,
    /// Its recorded content.
    pub draft: CreateDataset,
    /// How values of the spine were converted, which rows were removed that labels may need, and which values are missing.
    pub notices: Vec<Notice>,
    /// The cost of joining each view. Empty for a retried request.
    pub costs: Vec<ViewCost>,
}

/// Creates a training set: stores the spine, joins it with the service at the snapshot, then stores and records the
/// result. If the caller disconnects before that, nothing is left behind. A retry of a session's request returns the
/// first result.
///
/// # Errors
/// The spine does not fit the service, an option, the rule of the split or a target is invalid, or a segment is damaged. Nothing is recorded then.
pub async fn create(
    node: &Node,
    requester: impl Into<Requester>,
    request: DatasetRequest,
    labels: LabelOptions,
    progress: OnProgress,
) -> Result<DatasetReport> {
    create_for(node, requester.into(), request, labels, None, progress).await
}

/// Like [`create`]. With `parts`, these are recorded, and the labels are their sample.
pub(crate) async fn create_for(
    node: &Node,
    requester: Requester,
    request: DatasetRequest,
    labels: LabelOptions,
    parts: Option<Arc<JoinedParts>>,
    progress: OnProgress,
) -> Result<DatasetReport> {
    let project = node.meta().read().catalog().project(request.project.as_ref()).ok();
    let progress =
        node.tasks().list_work("training set", project, request.name.to_string()).following(progress);
    let maker = node.clone();
    let making = |cancellation| async move {
        let (versioned, costs) = match maker.records().version_if_repeated(&requester).await? {
            Some(versioned) => (versioned, Vec::new()),
            None => make(&maker, &requester, request, labels, parts, progress, cancellation).await?,
        };
        report(&maker, versioned, costs)
    };
    node.tasks().work(making).await
}

/// Reads the recorded content of a training set.
fn report(node: &Node, versioned: Versioned, costs: Vec<ViewCost>) -> Result<DatasetReport> {
    let name = VersionedName { name: versioned.name.clone(), version: Some(versioned.version) };
    let draft = node.records().dataset(&versioned.project, &name)?.draft;
    let notices = node.writes().notices().of(draft.hashes);
    Ok(DatasetReport { versioned, draft, notices, costs })
}

async fn make(
    node: &Node,
    requester: &Requester,
    mut request: DatasetRequest,
    labels: LabelOptions,
    parts: Option<Arc<JoinedParts>>,
    progress: OnProgress,
    cancellation: Cancellation,
) -> Result<(Versioned, Vec<ViewCost>)> {
    let shared = node.definitions().live_service_plan(request.project.as_ref(), &request.service)?;
    node.definitions().check_revision(&shared.service, &request.service)?;
    let plan = node.reads().unshared_plan(&shared)?;
    // Resolve it once, here: later, another run may be the newest of its job.
    let run = request.run.as_ref().map(|run| node.records().run(run)).transpose()?;
    let files = LabelFiles::take(node, &request, &labels)?;
    let split = labels.split.map(|rule| Split::parse(&rule, &plan)).transpose()?;
    let targets = match &parts {
        Some(parts) => parts.ticket.targets(node)?,
        None => labels.targets.resolve(node, node.meta().read().catalog(), &plan)?,
    };
    let mut inputs = Inputs { plan, run, files, split, targets, parts, chosen_time: None };
    if request.time_column.is_empty() {
        let (plan, files) = (inputs.plan.clone(), inputs.files.clone());
        let choosing =
            tokio::task::spawn_blocking(move || time_column::choose(&plan, &files.options, || files.open()));
        (request.time_column, inputs.chosen_time) = choosing.await??;
    }
    if let Some(waiter) = labels.waiter.filter(|_| request.snapshot.is_none()) {
        wait_for_refreshes(node, &*waiter, &request, &inputs, &progress, &cancellation).await?;
    }
    loop {
        let (request, inputs) = (request.clone(), inputs.clone());
        match make_of(node, requester, request, inputs, progress.clone(), cancellation.clone()).await {
            // The snapshot may have rows that were erased since.
            Err(Error::Node(lineate_node::Error::Refused(Refusal::RowsErased))) => {}
            made => return made,
        }
    }
}

/// Waits for the scheduled refreshes that the labels need.
async fn wait_for_refreshes(
    node: &Node,
    waiter: &dyn RefreshWaiter,
    request: &DatasetRequest,
    Inputs { plan, files, targets, .. }: &Inputs,
    progress: &OnProgress,
    cancellation: &Cancellation,
) -> Result<()> {
    let (read, files, time_column) =
        (with_targets(plan, targets), files.clone(), request.time_column.clone());
    let open = move || {
        let intake = spine_intake(&read, &time_column)?.with_file_options(files.options.clone());
        Ok((intake.open_all(&files.open()?)?, time_column))
    };
    let scheduled = ScheduledReads::of(node, plan, request.mode, targets);
    let needed = scheduled.needed_by(open, progress.clone(), cancellation.clone()).await?;
    if needed.is_empty() {
        return Ok(());
    }
    cancellation.interrupt(waiter.wait(needed, progress.clone())).await??;

    // The service may have been retired in the meantime.
    let service = VersionedName { name: plan.service.name.clone(), version: Some(plan.service.version) };
    node.definitions().live_service_plan(Some(&plan.service.project), &service)?;
    Ok(())
}

/// What a request refers to.
#[derive(Clone)]
struct Inputs {
    plan: Arc<ServicePlan>,
    run: Option<Hash>,
    files: LabelFiles,
    split: Option<Split>,
    targets: Vec<TargetPlan>,
    parts: Option<Arc<JoinedParts>>,
    /// Says which time column was chosen, unless the caller named it or it is the usual one.
    chosen_time: Option<Notice>,
}

async fn make_of(
    node: &Node,
    requester: &Requester,
    request: DatasetRequest,
    inputs: Inputs,
    progress: OnProgress,
    cancellation: Cancellation,
) -> Result<(Versioned, Vec<ViewCost>)> {
    let Inputs { plan, run, files, split, mut targets, parts, chosen_time } = inputs;
    let read = with_targets(&plan, &targets);
    let intake = spine_intake(&read, &request.time_column)?.with_file_options(files.options.clone());
    let (notices, spine_path) = (intake.notices().clone(), files.only_path().to_owned());
    progress(Progress { phase: "taking a snapshot", done: 0, total: None, unit: "", rows: 0 });
    let erased = erased_keys_for(node, &read).await?;
    parts.iter().try_for_each(|parts| parts.ticket.check_unchanged(node, &erased))?;
    let snapshot = node.reads().snapshot(request.snapshot, &histories(&read)).await?;
    let mode = request.mode;
    let (node, corrections) = (node.clone(), node.time().clock_corrections());
    for target in &mut targets {
        target.end_at(corrections.time_of(snapshot.at()))?;
    }
    let pinned = (snapshot.at(), &corrections);
    let targets =
        TargetJoin::open(&node, targets, &request.time_column, pinned, &progress, &cancellation).await?;
    let labels = LabelRules { erased: ErasedLabels::erased(&read, &erased), targets, split: split.clone() };
    let worker =
        Worker { node, plan, snapshot, mode, corrections, is_verification: false, progress, cancellation };
    let working = tokio::task::spawn_blocking(move || {
        let blobs = worker.node.files().lease_blobs();
        let draft = worker.draft(request, &intake, &files, labels, &worker.node.files().new_blobs(&blobs))?;
        Ok::<_, Error>((draft, blobs, worker))
    });
    let (draft, blobs, worker) = working.await??;
    worker.cancellation.check()?;
    (worker.progress)(Progress { phase: "recording", done: 0, total: None, unit: "", rows: 0 });
    let Drafted {
        mut draft,
        hashes,
        mut sources,
        earliest,
        left_out,
        costs,
        with_values,
        unanswered,
        doubts,
    } = draft;
    let mut noticed = notices.of_file(&spine_path);
    noticed.extend(chosen_time);
    noticed.extend(worker.plan.failure_notices());
    noticed.extend(notice_of_erased(&spine_path, left_out));
    if parts.is_some() {
        // Each part has told of its own labels. The file of the sample is not where they came from.
        (noticed, sources) = Default::default();
    }
    let earliest = parts.as_ref().map_or(earliest, |parts| parts.earliest());
    noticed.extend(removed_rows(&worker.node.rows().read(), &worker.plan, earliest));
    let missing = missing_values(&worker.node.rows().read(), &worker.plan, &draft, &with_values, &unanswered);
    let subject = if parts.is_some() { "in the sample, " } else { "" };
    let of_values = missing.into_iter().chain(doubts);
    noticed.extend(of_values.map(|notice| notice.after(subject)));
    parts.iter().try_for_each(|parts| parts.add_to(&mut draft, &worker.node, &read, &erased))?;
    if let Some((split, found)) = split.zip(draft.spine.split.as_ref()) {
        noticed.extend(split.empty_parts(found));
    }
    let of_sources = sources.iter().flat_map(|(path, source)| {
        [ContentHashes::new([source.physical]).encode(), path.clone().into_bytes()]
    });
    let of_parts = parts.iter().flat_map(|parts| parts.texts());
    let texts: Vec<Vec<u8>> = [hashes.encode()].into_iter().chain(of_sources).chain(of_parts).collect();
    let command = |commitments: &[Hash]| {
        let (&hashes, pairs) = commitments.split_first().expect("invariant: every text has a commitment");
        worker.node.writes().notices().keep(hashes, noticed);
        draft.hashes = hashes;
        draft.run = run;
        let pairs: &[[Hash; 2]] = pairs.as_chunks().0;
        draft.parts = parts.as_ref().zip(pairs.last()).map(|(parts, sealed)| parts.recorded(*sealed));
        let sources = sources.into_iter().zip(pairs);
        let mut sources =
            sources.map(|((_, source), &[hashes, path])| SourceDraft { hashes, path, ..source });
        draft.source = sources.next();
        draft.further_sources =
            Some(sources.map(Some).collect::<Vec<_>>()).filter(|further| !further.is_empty());
        Command::CreateDataset(draft)
    };
    let texts: Vec<&[u8]> = texts.iter().map(Vec::as_slice).collect();
    Ok((worker.node.records().make_version(requester, &texts, command, &blobs, &erased).await?, costs))
}

/// The distinct histories that a service reads, and those whose seals are their lineage.
pub(crate) fn histories(plan: &ServicePlan) -> Vec<HistoryId> {
    let of_views = plan.views.iter().map(|plan| [plan.view.read_history(), plan.view.recorded_history()]);
    let mut histories: Vec<HistoryId> = of_views.flatten().collect();
    histories.sort_unstable();
    histories.dedup();
    histories
}

/// The content to record, before its texts are sealed.
struct Drafted {
    /// Without commitments, and without its run.
    draft: CreateDataset,
    hashes: ContentHashes,
    /// The files of the labels with their paths, without commitments.
    sources: Vec<(String, SourceDraft)>,
    /// The time of the earliest label.
    earliest: TimestampUs,
    /// The number of labels of erased entities, which are not stored.
    left_out: u64,
    costs: Vec<ViewCost>,
    /// The columns that have at least one non-null value.
    with_values: BTreeSet<String>,
    /// For each view, why it answers no label, if that is so and known.
    unanswered: Vec<Option<Unanswered>>,
    /// Notices about values that may be too early or incomplete.
    doubts: Vec<Notice>,
}

/// A training set that was joined and stored.
struct Output {
    columns: Vec<ColumnDraft>,
    /// The hashes of the columns.
    hashes: Vec<Hash>,
    files: Vec<FileDraft>,
    matches: Vec<ViewMatches>,
    costs: Vec<ViewCost>,
    /// The columns that have at least one non-null value.
    with_values: BTreeSet<String>,
    /// For each view, why it answers no label, if that is so and known.
    unanswered: Vec<Option<Unanswered>>,
    /// Notices about values that may be too early or incomplete.
    doubts: Vec<Notice>,
}

impl Worker {
    /// Stores the spine and the output, and returns the content to record.
    fn draft(
        &self,
        request: DatasetRequest,
        intake: &SpineIntake,
        label_files: &LabelFiles,
        rules: LabelRules,
        blobs: &NewBlobs,
    ) -> Result<Drafted> {
        let opened = label_files.open()?;
        let size = self.window_size(request.window_rows)?;
        let (labels, bytes) = (intake.open_all(&opened)?, label_files.bytes());
        let is_split_by_time = matches!(rules.split, Some(Split::Time { .. }));
        let stored = store_spine(self, labels, rules, &request.time_column, size, bytes, blobs)?;
        let (spine, earliest, left_out) = (stored.draft.clone(), stored.earliest, stored.left_out);
        let label_times = Some(TimeRange { min: earliest, max: stored.latest });
        let sources = self.sources(label_files, &opened, &stored)?;
        let Output { columns, hashes, files, matches, costs, with_values, unanswered, doubts } =
            self.store_output(&request.name, stored, is_split_by_time, blobs)?;
        let of_files = files.iter().map(|file| file.physical);
        let hashes = ContentHashes::new(hashes.into_iter().chain([spine.physical]).chain(of_files));
        // The commitments are set when the texts are sealed.
        let sealed_later = spine.physical;
        let draft = CreateDataset {
            project: self.plan.service.project.clone(),
            name: request.name,
            service: self.plan.service.name.clone(),
            service_version: self.plan.service.version,
            mode: self.mode,
            snapshot: self.snapshot.at(),
            rows: spine.rows,
            spine,
            columns,
            download: download_hash(&self.node, &files),
            files,
            matches,
            hashes: sealed_later,
            source: None,
            run: None,
            further_sources: None,
            parts: None,
            label_times,
        };
        Ok(Drafted { draft, hashes, sources, earliest, left_out, costs, with_values, unanswered, doubts })
    }

    /// The size of windows with at most some labels.
    pub(crate) fn window_size(&self, labels: usize) -> Result<WindowSize> {
        Ok(WindowSize {
            labels: labels.clamp(1, limits::TRAINING_WINDOW_ROWS),
            feature_bytes: label_bytes(self)?,
        })
    }

    /// Describes the files of the labels. They were read as one table, so all have the same facts.
    fn sources(
        &self,
        files: &LabelFiles,
        opened: &[ForeignFile],
        spine: &NewSpine,
    ) -> Result<Vec<(String, SourceDraft)>> {
        let read_as = SourceDraft::recorded_facts(spine.read_as.clone(), opened.len());
        // An only file counts the labels that are stored, without those of erased entities.
        let rows = if opened.len() == 1 { &[spine.draft.rows][..] } else { &spine.file_rows };
        let sources = files.uploads.iter().zip(opened).zip(rows).map(|(((path, upload), file), rows)| {
            let (physical, bytes) = (upload.info.hash, upload.info.bytes);
            let (format, sealed_later) = (file.format()?.family().to_owned(), spine.draft.physical);
            let source = SourceDraft {
                physical,
                bytes,
                rows: *rows,
                format,
                path: sealed_later,
                hashes: sealed_later,
                read_as: read_as.clone(),
                identity: None,
                load_name: None,
            };
            Ok((path.clone(), source))
        });
        sources.collect()
    }

    /// Joins the labels, and stores the output.
    fn store_output(
        &self,
        name: &Name,
        spine: NewSpine,
        is_split_by_time: bool,
        blobs: &NewBlobs,
    ) -> Result<Output> {
        let join = Join::open(self, &spine.draft)?;
        let mut files = OutputFiles::new(blobs, join.schema().clone(), FileSizes::Small);
        let joined = join.run("joining and storing", Hashed::Features, spine.sorted, Some(&mut files))?;
        let (files, with_values) = files.finish()?;
        let why = |(view, found): (usize, &Found)| match found {
            // The reason is optional, so ignore a failure to find it.
            Found { filled: 0, expired: 0, .. } => join.why_unanswered(view).unwrap_or_default(),
            _ => None,
        };
        let unanswered = joined.found.iter().enumerate().map(why).collect();
        let (mut columns, mut hashes): (Vec<ColumnDraft>, Vec<Hash>) = spine.columns.into_iter().unzip();
        let features = self.plan.output.fields().iter().map(|field| describe(field));
        columns.extend(features.collect::<Result<Vec<_>>>()?);
        hashes.extend(joined.hashes);
        let labels = NewLabels {
            name,
            spine: &spine.draft,
            sample: &spine.sample,
            found: &joined.found,
            is_split_by_time,
            overlaps: spine.overlaps,
        };
        let mut doubts = Vec::from_iter(leak_warning(self, labels)?);
        doubts.extend(spine.of_targets);
        doubts.extend(empty_windows(&join, &self.plan, spine.draft.rows, &joined.found));
        doubts.extend(labels_ahead(
            spine.ahead,
            spine.draft.rows,
            self.corrections.time_of(self.snapshot.at()),
        ));
        let matches = self.plan.views.iter().zip(joined.found).map(|(view, found)| {
            let Found { filled, expired, .. } = found;
            ViewMatches { alias: view.alias.clone(), filled, expired }
        });
        let matches = matches.collect();
        Ok(Output { columns, hashes, files, matches, costs: join.costs(), with_values, unanswered, doubts })
    }

    /// Reports progress to the caller.
    ///
    /// # Errors
    /// The caller has disconnected.
    pub(crate) fn report(&self, phase: &'static str, done: u64, total: u64) -> Result<()> {
        self.cancellation.check()?;
        (self.progress)(Progress { phase, done, total: Some(total), unit: "rows", rows: 0 });
        Ok(())
    }
}

/// The name of a stored blob in messages.
pub(crate) fn blob_name(hash: &Hash) -> String {
    format!("blob {hash}")
}
