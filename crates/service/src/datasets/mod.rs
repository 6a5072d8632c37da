//! Training sets: creating, describing, verifying and downloading them.

pub mod leaks;
pub mod parts;
pub mod rows;
pub(crate) mod targets;
pub(crate) mod waiting;

use std::{collections::BTreeMap, sync::Arc};

use futures::{StreamExt, stream};
use lineate_ledger::{Commitment, Record};
use lineate_node::ServicePlan;
use lineate_proto::{
    file_options, match_mode,
    v1::{
        CreateDatasetEvent, CreateDatasetRequest, Dataset, DatasetColumn, DatasetFile, DatasetParts,
        DownloadDatasetEvent, Progress, VerifyDatasetEvent, VerifyDatasetRequest, VerifyReport, ViewCost,
        ViewMatches, create_dataset_event, verify_dataset_event,
        verify_report::{Check, Finding},
    },
};
use lineate_state::{
    catalog::Catalog,
    command::{self, CreateDataset},
    meta::DatasetState,
};
use lineate_training::{DatasetReport, DatasetRequest, LabelOptions};
use lineate_types::{BucketRange, Hash, MatchMode, Name, Revision, TimestampUs, VersionedName, limits};

use crate::{
    App, Error, Result,
    app::HeldSlots,
    blocking,
    messages::{
        self,
        parse::{self, upload_id},
    },
    reads::{Action, title_of_dataset},
    streams::{Events, read_ahead, work},
    trace,
};

/// The default name of a spine.
const SPINE: &str = "the spine";
/// In a training set with fewer labels, two columns can be equal by chance.
const LABELS_TO_COMPARE: u64 = 10;
/// How many equal columns a warning names.
const NAMED_COPIES: usize = 8;

/// Describes a training set.
///
/// # Errors
/// It does not exist, or the caller lacks the role in its project.
pub fn show(app: &App, named: &str) -> Result<Dataset> {
    trace::about("dataset", named);
    Ok(message(app, &find(app, named)?))
}

/// Verifies a training set. Streams progress, then the report.
pub fn verify(app: &App, request: &VerifyDatasetRequest) -> Result<Events<VerifyDatasetEvent>> {
    let (named, without_corrections) = (request.dataset.as_str(), request.without_corrections);
    let revision = if request.with_additions { Revision::CHECKER } else { Revision::FIRST };
    trace::about("dataset", named);
    let reference = parse::reference("dataset", named)?;
    let (project, name) = (app.project(reference.project)?, reference.name);
    let worker = app.clone();
    work::run_for(
        app,
        project.clone(),
        |progress| async move {
            let node = worker.node();
            let found =
                lineate_training::verify(node, project.as_ref(), &name, Arc::clone(&progress)).await?;
            worker.note_summary(&found.dataset.draft.project, &title_of_dataset(&found.dataset));
            found.refuse_skipped_columns()?;
            let equal_without_corrections = match without_corrections && found.verified {
                true => {
                    lineate_training::equal_without_corrections(
                        node,
                        found.dataset.clone(),
                        revision,
                        progress,
                    )
                    .await?
                }
                false => Vec::new(),
            };
            Ok(VerifyReport { equal_without_corrections, ..report(found) })
        },
        |progress| VerifyDatasetEvent { event: Some(verify_dataset_event::Event::Progress(progress)) },
        |report| VerifyDatasetEvent { event: Some(verify_dataset_event::Event::Report(report)) },
    )
}

/// The training sets of a project, or of all that the caller may see: the newest version of each, or all.
pub fn list(app: &App, project: &str, all_versions: bool) -> Vec<Dataset> {
    states(app, project, all_versions).iter().map(|state| summary(app, state)).collect()
}

/// Creates a new version of a training set. Streams progress, then the result.
///
/// # Errors
/// The request is invalid, or there are too many heavy requests.
pub fn create(app: &App, mut request: CreateDatasetRequest) -> Result<Events<CreateDatasetEvent>> {
    trace::about("dataset", &request.name);
    let requester = parse::requester(app.principal(), request.position.take())?;
    let (mut labels, no_wait) = (label_options(&mut request)?, request.no_wait);
    let request = dataset_request(app, request)?;
    // If the service does not exist, creating the training set reports it.
    let plan = app.node().definitions().service_plan(request.project.as_ref(), &request.service);
    let warnings = plan.map(|plan| warnings(&plan, request.mode)).unwrap_or_default();
    let worker = app.clone();
    let events = work::run_with_slots(
        app,
        request.project.clone(),
        move |progress, slots| async move {
            labels.waiter = waiting::waiter(&worker, request.project.clone(), slots).filter(|_| !no_wait);
            record_join(&worker, &request).await?;
            let made = lineate_training::create(worker.node(), requester, request, labels, progress).await?;
            created(&worker, made)
        },
        |progress| CreateDatasetEvent { event: Some(create_dataset_event::Event::Progress(progress)) },
        |dataset| CreateDatasetEvent { event: Some(create_dataset_event::Event::Dataset(dataset)) },
    )?;
    let warned = warnings.into_iter().map(|warning| {
        let progress = Progress { warning, ..Progress::default() };
        Ok(CreateDatasetEvent { event: Some(create_dataset_event::Event::Progress(progress)) })
    });
    Ok(stream::iter(warned).chain(events).boxed())
}

/// Describes a training set that was just made.
fn created(app: &App, made: DatasetReport) -> Result<Dataset> {
    let name = VersionedName { name: made.versioned.name, version: Some(made.versioned.version) };
    let dataset = message(app, &app.node().records().dataset(&made.versioned.project, &name)?);
    let costs = made.costs.into_iter().map(cost).collect();
    Ok(Dataset { notices: messages::notices(made.notices), costs, ..dataset })
}

/// Creates a training set from labels that the server has uploaded for its caller, without progress.
///
/// # Errors
/// The request is invalid, the caller lacks the role in its project, or there are too many heavy requests.
pub async fn create_from_upload(app: &App, request: DatasetRequest) -> Result<DatasetState> {
    let admitted = app
        .for_writing()
        .and_then(|writer| writer.project(request.project.clone()))
        .and_then(|project| app.heavy_permit_for(project));
    let permit = admitted.inspect_err(|_| drop(app.node().writes().uploads().take(request.spine)))?;
    record_join(app, &request).await?;
    let (slots, mut labels) = (HeldSlots::new(permit), LabelOptions::default());
    let progress = slots.held_by(Arc::new(|_| ()));
    labels.waiter = waiting::waiter(app, request.project.clone(), slots);
    let created =
        lineate_training::create(app.node(), app.principal(), request, labels, progress).await?.versioned;
    let version = VersionedName { name: created.name, version: Some(created.version) };
    Ok(app.node().records().dataset(&created.project, &version)?)
}

/// Records that the features of a service are read for labels. If that fails, the labels are dropped, as after any other failure.
async fn record_join(app: &App, request: &DatasetRequest) -> Result<()> {
    let recorded = record_features(app, request.project.as_ref(), &request.service).await;
    recorded.inspect_err(|_| drop(app.node().writes().uploads().take(request.spine)))
}

async fn record_features(app: &App, project: Option<&Name>, service: &VersionedName) -> Result<()> {
    // If the service does not exist, the join reports it.
    let Ok(plan) = app.node().definitions().service_plan(project, service) else { return Ok(()) };
    let (service, project) = (&plan.service, &plan.service.project);
    app.record_scan(Action::Query, project, &format!("service:{project}/{service}")).await
}

/// All versions of the training sets with a name, in the projects that the caller may use.
pub fn versions_named(app: &App, name: &Name) -> Vec<DatasetState> {
    let meta = app.node().meta().read();
    let is_it = |state: &&DatasetState| state.draft.name == *name && app.may_use(&state.draft.project);
    meta.datasets().filter(is_it).cloned().collect()
}

/// The training sets that the caller may see, by project, name and version: the newest version of each, or all. An empty project means all.
pub fn states(app: &App, project: &str, all_versions: bool) -> Vec<DatasetState> {
    let mut listed: BTreeMap<(Name, Name, u32), DatasetState> = BTreeMap::new();
    for state in app.node().meta().read().datasets() {
        let is_wanted = project.is_empty() || state.draft.project.as_str() == project;
        if is_wanted && app.may_use(&state.draft.project) {
            // Versions are in ascending order, so the newest one remains.
            let version = if all_versions { state.version } else { 0 };
            listed.insert((state.draft.project.clone(), state.draft.name.clone(), version), state.clone());
        }
    }
    listed.into_values().collect()
}

/// The training set with this record, if there is one.
///
/// # Errors
/// The caller lacks the role in its project.
pub fn of_record(app: &App, record: Hash) -> Result<Option<DatasetState>> {
    let find = || {
        let meta = app.node().meta().read();
        let Record::Dataset(dataset) = meta.ledger().record(&record).ok()?? else { return None };
        let versions = meta.dataset_versions(&dataset.project, &dataset.name);
        versions.iter().find(|state| state.record == record).cloned()
    };
    find().map(|state| app.check_project(&state.draft.project).map(|()| state)).transpose()
}

fn cost(of_view: lineate_training::ViewCost) -> ViewCost {
    let elsewhere = BucketRange::all().filter(|range| of_view.elsewhere.contains(*range));
    ViewCost {
        alias: of_view.alias.to_string(),
        segments: of_view.segments,
        pages: of_view.pages,
        pages_read: of_view.pages_read,
        bytes_read: of_view.bytes_read,
        time_us: of_view.time.as_micros() as u64,
        ranges_elsewhere: elsewhere.map(|range| range.0.into()).collect(),
    }
}

/// Streams a training set as one Parquet file. Clients do not take it from the data directory, because only an embedded one could.
pub async fn download(app: &App, named: String) -> Result<Events<DownloadDatasetEvent>> {
    trace::about("dataset", &named);
    let permit = app.stream_permit_for(parse::reference("dataset", &named).ok().and_then(|it| it.project))?;
    let opener = app.clone();
    let (state, file) = blocking(move || {
        let state = find(&opener, &named)?;
        let file = lineate_training::DatasetFile::open(opener.node(), &state)?;
        Ok((state, file))
    })
    .await?;
    app.record_scan_of_dataset(Action::Download, &state).await?;
    let DatasetState { draft, version, .. } = state;
    let (rows, dataset) = (draft.rows, format!("{}/{}@v{version}", draft.project, draft.name));
    let sizes =
        DownloadDatasetEvent { rows, bytes: file.bytes(), dataset, ..DownloadDatasetEvent::default() };
    let reader = app.clone();
    Ok(read_ahead(app, permit, move |send| {
        send(sizes)?;
        for piece in file {
            send(DownloadDatasetEvent { data: piece?, ..DownloadDatasetEvent::default() })?;
        }
        reader.metrics().rows_read(rows);
        Ok(())
    }))
}

/// Resolves a reference to a training set.
///
/// # Errors
/// It does not exist, or the caller lacks the role in its project.
pub fn find(app: &App, text: &str) -> Result<DatasetState> {
    let reference = parse::reference("dataset", text)?;
    let project = app.node().meta().read().catalog().project(reference.project.as_ref())?;
    app.check_project(&project)?;
    Ok(app.node().records().dataset(&project, &reference.name)?)
}

/// Takes what a request says about its labels beside their first file.
fn label_options(request: &mut CreateDatasetRequest) -> Result<LabelOptions> {
    let mut labels = LabelOptions {
        split: Some(std::mem::take(&mut request.split)).filter(|rule| !rule.is_empty()),
        targets: targets::of_request(&request.targets, request.complete_until_us)?,
        files: file_options(request.file_options.take())?,
        ..LabelOptions::default()
    };
    for file in std::mem::take(&mut request.further_spines) {
        let path = if file.name.is_empty() { SPINE.to_owned() } else { file.name };
        labels.further_files.push((upload_id(&file.upload_id)?, path));
    }
    Ok(labels)
}

/// The project and the name of a new training set, and its service.
fn names(app: &App, name: &str, named_service: &str) -> Result<(Option<Name>, Name, VersionedName)> {
    let (project, name) = parse::unversioned("dataset", name)?;
    let service = parse::reference("service", named_service)?;
    let project = match (project, service.project) {
        (Some(project), Some(other)) if project != other => {
            return Err(Error::Invalid(format!(
                "a training set is in the project of its service, but `{named_service}` is not in `{project}`; name the training set \
                 `{other}/{name}`"
            )));
        }
        // If only one of them names a project, it applies to both.
        (project, of_service) => project.or(of_service),
    };
    Ok((app.project(project)?, name, service.name))
}

/// The commit time of a snapshot that a request names.
fn snapshot(app: &App, time_us: Option<i64>) -> Option<TimestampUs> {
    parse::time(time_us).map(|time| app.node().time().clock_corrections().commit_time_at(time))
}

fn dataset_request(app: &App, request: CreateDatasetRequest) -> Result<DatasetRequest> {
    let (project, name, service) = names(app, &request.name, &request.service)?;
    Ok(DatasetRequest {
        project,
        name,
        service,
        spine: upload_id(&request.spine_upload_id)?,
        spine_path: if request.spine_name.is_empty() { SPINE.to_owned() } else { request.spine_name },
        time_column: request.time_column,
        mode: match_mode("mode", &request.mode)?,
        snapshot: snapshot(app, request.snapshot_us),
        run: app.checked_run(&request.run)?,
        window_rows: limits::TRAINING_WINDOW_ROWS,
    })
}

/// A training set without its columns, files and inputs.
fn summary(app: &App, state: &DatasetState) -> Dataset {
    let draft = &state.draft;
    Dataset {
        project: draft.project.to_string(),
        name: draft.name.to_string(),
        version: state.version,
        record: state.record.to_string(),
        service: format!("{}@v{}", draft.service, draft.service_version),
        mode: draft.mode.map(|mode| mode.to_string()).unwrap_or_default(),
        snapshot_us: app.time_us(draft.snapshot),
        contract_version: state.contract_version,
        rows: draft.all_rows(),
        spine_hash: if state.has_stored_rows() { draft.spine.physical.to_string() } else { String::new() },
        rows_removed_us: if draft.parts.is_some() {
            None
        } else {
            state.rows_removed.map(|at| app.time_us(at))
        },
        parts: draft.parts.as_ref().map(|parts| DatasetParts {
            location: String::new(),
            files: parts.files.len() as u64,
            bytes: parts.bytes(),
            sample_rows: if state.rows_removed.is_some() { 0 } else { draft.rows },
        }),
        time_column: draft.spine.time_column.clone(),
        split: draft.spine.split.iter().map(|split| split.rule.as_str()).collect(),
        split_rows: draft.spine.split.iter().flat_map(|split| split.rows).collect(),
        commit_time_us: app.time_us(state.created),
        ..Dataset::default()
    }
}

/// Warns about a likely mistake. Rows without a created time count as known from their commit, so in mode `known` a
/// label does not see rows that were loaded after its time.
pub(crate) fn warnings(plan: &ServicePlan, mode: Option<MatchMode>) -> Vec<String> {
    let views = plan.views.iter().map(|view| &view.view).filter(|view| view.created_time.is_none());
    let advice = match views.clone().any(|view| view.is_timeless()) {
        true => "a table without times cannot have one, so leave out the mode",
        false => "use mode event, or declare `created_time`",
    };
    let mut names: Vec<String> = views.map(|view| format!("`{}`", view.name)).collect();
    names.sort();
    names.dedup();
    let (views, have, their) = match names.len() {
        0 => return Vec::new(),
        1 => ("view", "has", "its"),
        _ => ("views", "have", "their"),
    };
    match mode {
        Some(MatchMode::Known) => vec![format!(
            "{views} {} {have} no created time: in mode known {their} rows count as known from their commit to this \
             store, so labels before that do not see them; {advice}",
            names.join(", ")
        )],
        _ => Vec::new(),
    }
}

/// Warns about features that are equal to a column of the labels, other than keys and times. If a model is to predict this column, such a
/// feature tells it the answer.
fn copied_labels(plan: &ServicePlan, draft: &CreateDataset, hashes: &[Hash]) -> Option<String> {
    let keys = plan.key_columns().unwrap_or_default();
    let is_input = |name: &str| {
        name == draft.spine.time_column
            || keys.iter().any(|(key, _)| key.as_str() == name)
            || plan.request_columns().iter().any(|(column, _)| column.as_str() == name)
    };
    let names = draft.columns.iter().map(|column| column.name.as_str());
    let columns: Vec<(&str, Hash)> = names.zip(hashes.iter().copied()).collect();
    let (labels, features) = columns.split_at_checked(draft.spine.columns as usize)?;
    let copies = features.iter().filter_map(|&(feature, hash)| {
        let (label, _) = labels.iter().find(|&&(name, of_label)| of_label == hash && !is_input(name))?;
        Some(format!("`{feature}` to `{label}`"))
    });
    let mut copies: Vec<String> = copies.collect();
    if copies.is_empty() || draft.rows < LABELS_TO_COMPARE {
        return None;
    }
    let more = copies.len().saturating_sub(NAMED_COPIES);
    copies.truncate(NAMED_COPIES);
    let more = if more == 0 { String::new() } else { format!(" and {more} more") };
    Some(format!(
        "features are equal to columns of the labels: {}{more}; leave out of the service what the model is to predict",
        copies.join(", ")
    ))
}

fn matches(plan: &ServicePlan, draft: &CreateDataset) -> Vec<ViewMatches> {
    let of_view = |found: &command::ViewMatches| {
        let view = plan.views.iter().find(|view| view.alias == found.alias);
        let mode = view.map(|view| draft.mode.unwrap_or(view.view.default_mode()));
        ViewMatches {
            alias: found.alias.to_string(),
            view: view.map(|view| Catalog::view_title(&view.view, &draft.project)).unwrap_or_default(),
            mode: mode.map(|mode| mode.to_string()).unwrap_or_default(),
            filled: found.filled,
            null: draft.all_rows().saturating_sub(found.filled).saturating_sub(found.expired),
            expired: found.expired,
        }
    };
    draft.matches.iter().map(of_view).collect()
}

fn message(app: &App, state: &DatasetState) -> Dataset {
    let draft = &state.draft;
    let service = VersionedName { name: draft.service.clone(), version: Some(draft.service_version) };
    // The hashes are omitted if they were erased or are damaged; `verify` reports damage.
    let hashes = app.node().texts().open_hashes(Commitment(draft.hashes)).ok().flatten().unwrap_or_default();
    let (matches, mut warnings) = match app.node().definitions().service_plan(Some(&draft.project), &service)
    {
        Ok(plan) => {
            let mut warnings = warnings(&plan, draft.mode);
            warnings.extend(copied_labels(&plan, draft, &hashes));
            (matches(&plan, draft), warnings)
        }
        Err(_) => Default::default(),
    };
    if let Some(at) = state.rows_removed {
        let at = lineate_types::TimestampUs(app.time_us(at));
        warnings.push(if draft.parts.is_some() {
            format!("its sample was removed at {at}, so monitors cannot compare predictions with it")
        } else {
            format!("its rows were removed at {at}, so it can be neither read nor verified")
        });
    }
    // Those of a sample are not the training set's.
    let (hashes, files) =
        if draft.parts.is_some() { (Vec::new(), &[][..]) } else { (hashes, &draft.files[..]) };
    let mut summary = summary(app, state);
    if let Some((shown, parts)) = summary.parts.as_mut().zip(draft.parts.as_ref()) {
        shown.location = app.node().texts().text(parts.location).unwrap_or_default();
    }
    let columns = state.draft.columns.iter().enumerate().map(|(position, column)| DatasetColumn {
        name: column.name.clone(),
        r#type: column.data_type.clone(),
        logical_hash: hashes.get(position).map(ToString::to_string).unwrap_or_default(),
        from_spine: position < draft.spine.columns as usize,
    });
    let files = files.iter().map(|file| DatasetFile {
        hash: file.physical.to_string(),
        bytes: file.bytes,
        rows: file.rows,
    });
    let targets = targets::messages(app, draft.spine.targets());
    let complete_until_us = draft.spine.targets().first().map(|target| target.complete_until.0);
    let meta = app.node().meta().read();
    let (views, inputs) = match meta.ledger().record(&state.record).ok().flatten() {
        Some(Record::Dataset(record)) => {
            let graph = meta.ledger().graph();
            let views = record.views.iter().map(|view| match graph.node(*view) {
                Some(node) => match (&node.project, &node.name, node.version) {
                    (Some(owner), Some(name), Some(version)) if *owner != draft.project => {
                        format!("{owner}/{name}@v{version}")
                    }
                    (_, Some(name), Some(version)) => format!("{name}@v{version}"),
                    _ => node.title(),
                },
                None => view.to_string(),
            });
            (views.collect(), record.inputs.iter().map(ToString::to_string).collect())
        }
        _ => (Vec::new(), Vec::new()),
    };
    let (columns, files) = (columns.collect(), files.collect());
    Dataset {
        views,
        inputs,
        columns,
        files,
        matches,
        warnings,
        targets,
        complete_until_us,
        download_hash: draft.download_hash().map(|hash| hash.to_string()).unwrap_or_default(),
        ..summary
    }
}

/// Converts the result of verifying a training set to a message.
pub(crate) fn report(found: lineate_training::VerifyReport) -> VerifyReport {
    let mut findings = Vec::new();
    for column in found.columns.iter().filter(|column| !column.is_equal()) {
        let problem = match column.recomputed {
            Some(_) => "the join now returns values that differ from the recorded ones",
            None => "the join no longer returns this column",
        };
        findings.push(Finding {
            kind: "corrupt".to_owned(),
            subject: format!("column {}", column.name),
            problem: problem.to_owned(),
            expected: Some(column.recorded.to_string()),
            found: column.recomputed.map(|hash| hash.to_string()),
            ..Finding::default()
        });
    }
    for file in &found.files {
        if let Some(fault) = &file.fault {
            findings.push(Finding {
                kind: "corrupt".to_owned(),
                subject: format!("stored file {}", file.physical),
                problem: fault.clone(),
                ..Finding::default()
            });
        }
    }
    let bytes = found.dataset.draft.files.iter().map(|file| file.bytes).sum();
    let corrected = found.corrected_since as u64;
    let corrected = (corrected > 0).then(|| Check {
        name: "later clock corrections, not applied".to_owned(),
        count: corrected,
        bytes: 0,
    });
    let is_rehashed = found.dataset.cleared_columns.is_some();
    let unchanged = (found.verified && (is_rehashed || found.skipped.is_some())).then(|| Check {
        name: format!("rows unchanged since {}", found.unchanged_since()),
        count: found.dataset.draft.rows,
        bytes: 0,
    });
    let skipped = found.skipped.as_ref().map(|reason| Check {
        name: format!("training sets with columns not compared: {reason}"),
        count: 1,
        bytes: 0,
    });
    VerifyReport {
        verified: found.verified,
        checkpoint: Some(messages::checkpoint(found.ledger_size, found.ledger_root)),
        checks: [
            Check { name: "rows joined".to_owned(), count: found.dataset.draft.rows, bytes: 0 },
            Check { name: "columns compared".to_owned(), count: found.columns.len() as u64, bytes: 0 },
            Check { name: "stored files hashed".to_owned(), count: found.files.len() as u64, bytes },
        ]
        .into_iter()
        .chain(corrected)
        .chain(unchanged)
        .chain(skipped)
        .collect(),
        not_compared: u64::from(found.skipped.is_some()),
        findings,
        ..VerifyReport::default()
    }
}
