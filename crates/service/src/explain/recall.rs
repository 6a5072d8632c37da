//! Lists the predictions that depend on some rows, or whose values would have been different without them.
//!
//! Each log is read once. Its predictions are judged in batches, each like the labels of a training set, so memory does not depend on their
//! number. Every row but a tombstone or the copy of a searched row is a prediction, even if its id is repeated or the row is held.

mod changed;
mod gaps;
mod log_batches;
mod other_modes;
mod table;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arrow::{
    array::{RecordBatch, UInt32Array},
    compute::take_record_batch,
};
use lineate_node::{
    Error as NodeError, LogLayout, PredictionLog, ViewRows, WantedRows, api::Freshness, impact::Verdict,
};
use lineate_proto::v1::{
    ChangedPredictionsPart, Piece, Progress, RecallPredictionsRequest, RecalledPredictions, progress::Unit,
    recalled_predictions::Prediction,
};
use lineate_segment::schema::COMMIT_TIME_COLUMN;
use lineate_state::catalog::{Catalog, watches::holds_rows_of};
use lineate_training::{InputVerdict, LoggedLookups, LookupComparison, LookupMode, RepeatedLookups, RowLoss};
use lineate_types::{ErrorKind, HasKind, HistoryId, Name, TimestampUs, ViewDefinition, Withdrawals, limits};
use prost::Message;
use tokio::runtime::Handle;

use super::{
    logged::{self, LoggedService, text, texts_in, times_in},
    lost_rows,
    reach::{Amendments, Reach, ReachedRows, nodes_of},
};
use crate::{
    App, Result, blocking,
    lineage::{self, coverage::Coverage},
    lookup,
    messages::pieces,
    predictions,
    reads::Action,
    streams::{Events, read_ahead},
};
use changed::Comparer;
use table::{Entries, Table};

/// How much larger the batches of a search for changes are. It keeps less for each prediction, and each batch reads the views again.
const CHANGES_BATCH_FACTOR: usize = 4;
/// How often a batch is halved to find the predictions whose lookups cannot be repeated.
const HALVINGS: usize = 64;
const DIFFERS: &str = "the logged values are not those of a repeated lookup";
const UNSETTLED: &str = "it may be a lookup of the past, and too many of these were logged between writes; `lineate explain` decides it";

/// Which predictions a search lists.
#[derive(Clone, Copy)]
enum Wanted {
    Dependent,
    Changed,
}

/// The search of one request. Its methods block.
struct Search<'a> {
    app: App,
    catalog: Arc<Catalog>,
    reach: Reach,
    up_to: TimestampUs,
    /// Set if only changed predictions are wanted. They are sent as pieces of the table.
    changes: Option<(Amendments, Table)>,
    send: &'a mut dyn FnMut(RecalledPredictions, Option<Piece>) -> lineate_node::Result<()>,
    /// What is not sent yet, and its size.
    message: RecalledPredictions,
    message_bytes: usize,
    /// How many of the searched predictions each reached model has made.
    model_predictions: BTreeMap<String, u64>,
    coverage: Coverage,
    /// How many changed predictions also have a feature that cannot be corrected.
    partly_corrected: usize,
}

/// Some rows of a log, with their lookups and how those compare with their repetitions.
struct ComparedRows<'a> {
    service: &'a LoggedService,
    repeated: &'a RepeatedLookups,
    rows: &'a RecordBatch,
    lookups: &'a LoggedLookups,
    comparisons: &'a [LookupComparison],
}

/// What some lookups of a service have used of the reached rows.
struct Judged<'a> {
    repeated: &'a RepeatedLookups,
    /// The view of each input, and its reached rows.
    inputs: Vec<(&'a ViewDefinition, Option<&'a ReachedRows>)>,
    comparisons: &'a [LookupComparison],
    /// For each input that matters, one for each lookup.
    verdicts: BTreeMap<usize, Vec<InputVerdict>>,
}

/// Whether a feature of a prediction depends on the rows.
enum Dependence {
    No,
    Undecided(String),
    Yes,
}

/// Streams the predictions that depend on the rows of some loads, of a seal, or of a view since a time.
///
/// # Errors
/// The node has no rows, the caller lacks the role in its project, or there are too many heavy requests. Other errors end the stream.
pub async fn recall_predictions(
    app: &App,
    request: RecallPredictionsRequest,
) -> Result<Events<RecalledPredictions>> {
    start_search(app, request, Wanted::Dependent, |message, _| message).await
}

/// Streams the predictions whose values would have been different without some rows, with the served and the corrected values.
///
/// # Errors
/// Those of [`recall_predictions`].
pub async fn changed_predictions(
    app: &App,
    request: RecallPredictionsRequest,
) -> Result<Events<ChangedPredictionsPart>> {
    start_search(app, request, Wanted::Changed, |message, rows| ChangedPredictionsPart {
        rows,
        progress: message.progress,
        summary: message.summary,
    })
    .await
}

async fn start_search<T: Send + 'static>(
    app: &App,
    request: RecallPredictionsRequest,
    wanted: Wanted,
    reply: fn(RecalledPredictions, Option<Piece>) -> T,
) -> Result<Events<T>> {
    let up_to = lookup::time(app, None, Freshness::default()).await?.read_point();
    let (asking, node) = (app.clone(), nodes_of(&request).into_iter().next().cloned().unwrap_or_default());
    let project = blocking(move || Ok(lineage::resolve(&asking, &node)?.project)).await?;
    let (permit, asking) = (app.heavy_permit_for(project)?, app.clone());
    let (reach, amendments) = blocking(move || match wanted {
        Wanted::Dependent => Reach::of(&asking, &request, up_to).map(|reach| (reach, None)),
        Wanted::Changed => {
            Amendments::of(&asking, &request, up_to).map(|(reach, found)| (reach, Some(found)))
        }
    })
    .await?;
    let (catalog, mut logs) = (app.catalog(), Vec::new());
    let projects: BTreeSet<Name> = catalog.views().map(|view| view.project.clone()).collect();
    let mut views: Vec<ViewDefinition> = Vec::new();
    for log in projects.iter().flat_map(|project| predictions::logs(app, project)) {
        let held = catalog.held_versions(&log).pop().cloned();
        views.push(log);
        views.extend(held);
    }
    for log in views {
        // The logs of a project only name services of another one if they have their columns.
        if is_own(&catalog, &reach, &log) || may_have_reached(&catalog, &reach, &log) {
            app.record_scan_of_view(Action::Query, &log).await?;
            let opening = app.node().reads().open_rows(
                Arc::new(log.clone()),
                up_to,
                WantedRows::EVERYTHING,
                Arc::default(),
            );
            // A decision was made, even if its row was withdrawn.
            logs.push((log, opening.await?.without(Withdrawals::default())));
        }
    }
    if amendments.is_some() {
        for view in corrected_views(app, &catalog, &reach) {
            app.record_scan_of_view(Action::Query, view).await?;
        }
    }
    let app = app.clone();
    Ok(read_ahead(&app.clone(), permit, move |send| {
        let mut send = |message: RecalledPredictions, rows: Option<Piece>| send(reply(message, rows));
        let mut search = Search {
            app,
            coverage: Coverage::of(&catalog),
            catalog,
            reach,
            up_to,
            changes: None,
            send: &mut send,
            message: RecalledPredictions::default(),
            message_bytes: 0,
            model_predictions: BTreeMap::new(),
            partly_corrected: 0,
        };
        if let Some(amendments) = amendments {
            search.begin_table(amendments, &logs)?;
        }
        search.coverage.check_logs(&search.app, &search.catalog, &search.reach, &logs);
        search.coverage.check_old_runs(&search.app, &search.reach)?;
        let mut copies = search.copying_loads(&logs);
        for (log, rows) in &logs {
            search.read(log, rows, &copies.remove(&log.history).unwrap_or_default())?;
        }
        search.coverage.check_models(&search.app, &search.reach, &search.model_predictions);
        if search.partly_corrected > 0 {
            search.coverage.warnings.insert(format!(
                "{} of the changed predictions also have features that cannot be corrected; `undecided_features` names these, and \
                 their corrected values are null",
                search.partly_corrected
            ));
        }
        search.message.summary = Some(search.coverage.summary());
        search.flush()
    }))
}

/// The views from which the caller can get corrected values.
fn corrected_views<'c>(app: &App, catalog: &'c Catalog, reach: &Reach) -> Vec<&'c ViewDefinition> {
    let services = reach.services(catalog).into_iter().filter(|service| app.may_use(&service.project));
    let views: BTreeSet<_> =
        services.flat_map(|service| &service.features).map(|feature| feature.view).collect();
    views.into_iter().filter_map(|view| catalog.view_by_id(view)).collect()
}

/// Whether a log is in the project of a reached service or model.
fn is_own(catalog: &Catalog, reach: &Reach, log: &ViewDefinition) -> bool {
    reach.services(catalog).iter().any(|service| service.project == log.project)
        || reach.models.values().any(|model| model.node.project.as_ref() == Some(&log.project))
}

/// Whether a log has all columns of a reached service.
fn may_have_reached(catalog: &Catalog, reach: &Reach, view: &ViewDefinition) -> bool {
    let Some(log) = PredictionLog::of(view) else { return false };
    reach.services(catalog).into_iter().any(|service| {
        let logged =
            log.service(catalog, &format!("{}/{service}", service.project)).map(|(_, logged)| logged.len());
        logged.is_some() && logged == LogLayout::columns_of(catalog, service).map(|columns| columns.len())
    })
}

impl Search<'_> {
    /// Makes this a search for changes, and sends the columns of its table.
    fn begin_table(&mut self, amendments: Amendments, logs: &[(ViewDefinition, ViewRows)]) -> Result<()> {
        let mut services = Vec::new();
        for service in self.reach.services(&self.catalog) {
            let title = format!("{}/{service}", service.project);
            for (log, _) in logs.iter().filter(|_| self.app.may_use(&service.project)) {
                // A service that cannot be read is reported when a row names it.
                if let Ok(Ok(logged)) = LoggedService::of(&self.app, &self.catalog, log, &title)
                    && logged.features.iter().any(Option::is_some)
                {
                    services.push((log, logged));
                }
            }
        }
        let table = Table::of(&services);
        self.send_rows(&RecordBatch::new_empty(table.schema()))?;
        self.coverage.add_advice(&amendments.incomplete, &amendments.warnings);
        self.changes = Some((amendments, table));
        Ok(())
    }

    fn count_model_predictions(&mut self, log: &ViewDefinition, rows: &RecordBatch) -> Result<()> {
        if self.reach.models.is_empty() {
            return Ok(());
        }
        let models = texts_in(rows, LogLayout::MODEL).map_err(NodeError::from)?;
        let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
        for model in models.iter().flatten() {
            *counts.entry(model).or_default() += 1;
        }
        for (model, count) in counts {
            let model = logged::model_title(log, model);
            if self.reach.models.contains_key(&model) {
                *self.model_predictions.entry(model).or_default() += count;
            }
        }
        Ok(())
    }

    /// For each searched history, the commit times of the fills that have copied rows whose originals are searched, too. Only the
    /// originals have the time at which they were logged.
    fn copying_loads(
        &self,
        searched: &[(ViewDefinition, ViewRows)],
    ) -> BTreeMap<HistoryId, BTreeSet<TimestampUs>> {
        let node = self.app.node();
        let logs: BTreeMap<HistoryId, &ViewDefinition> =
            searched.iter().map(|(log, _)| (log.history, log)).collect();
        // One pass serves all logs, and only picks their fills while it has the lock.
        let mut fills = Vec::new();
        for (_, load) in node.meta().read().loads() {
            if let Some(from) = load.kind().copied_from()
                && let Some(log) = logs.get(&load.history)
            {
                fills.push((*log, from.view, load.commit_time));
            }
        }
        let mut copies: BTreeMap<HistoryId, BTreeSet<TimestampUs>> = BTreeMap::new();
        for (log, from, commit_time) in fills {
            let Some(from) = self.catalog.view_by_id(from) else { continue };
            let is_same_log = holds_rows_of(from).unwrap_or(from.name.as_str())
                == holds_rows_of(log).unwrap_or(log.name.as_str());
            // The retention of another log may have left only the copies.
            let is_whole =
                node.rows().read().history(from.history).is_some_and(|rows| rows.removal.is_none());
            if logs.contains_key(&from.history) && (is_same_log || is_whole) {
                copies.entry(log.history).or_default().insert(commit_time);
            }
        }
        copies
    }

    fn read(&mut self, log: &ViewDefinition, rows: &ViewRows, copies: &BTreeSet<TimestampUs>) -> Result<()> {
        let factor = if self.changes.is_some() { CHANGES_BATCH_FACTOR } else { 1 };
        log_batches::for_each(log, rows, copies, factor, |batch| self.judge_batch(log, batch))
    }

    fn judge_batch(&mut self, log: &ViewDefinition, rows: &RecordBatch) -> Result<()> {
        let titles = texts_in(rows, LogLayout::SERVICE).map_err(NodeError::from)?;
        let (since, mut of_services) = (self.reach.since(), BTreeMap::<&str, Vec<u32>>::new());
        for ((row, title), logged) in (0_u32..).zip(&titles).zip(times_in(rows, COMMIT_TIME_COLUMN)) {
            if since <= logged {
                of_services.entry(title.unwrap_or_default()).or_default().push(row);
            } else {
                self.coverage.count_examined(1);
            }
        }
        for (title, some) in of_services {
            let some = if some.len() == rows.num_rows() {
                rows.clone()
            } else {
                take_record_batch(rows, &UInt32Array::from(some)).map_err(NodeError::from)?
            };
            match LoggedService::of(&self.app, &self.catalog, log, title)? {
                Ok(service) => self.judge_service(log, &service, some)?,
                Err(why) => self.add_undecided(log, None, &some, &why)?,
            }
        }
        self.count_model_predictions(log, rows)?;
        self.coverage.searched += rows.num_rows() as u64;
        let (phase, unit) = ("searching predictions".to_owned(), Unit::Rows.into());
        self.message.progress =
            Some(Progress { phase, done: self.coverage.searched, unit, ..Progress::default() });
        self.flush()
    }

    fn judge_service(
        &mut self,
        log: &ViewDefinition,
        service: &LoggedService,
        rows: RecordBatch,
    ) -> Result<()> {
        if service.plan.views.iter().all(|view| self.reach.in_view(&view.view).is_none()) {
            self.coverage.count_examined(rows.num_rows());
            return Ok(());
        }
        if !self.app.may_use(&service.plan.service.project) {
            self.coverage.gaps.insert(lineage::HIDDEN.to_owned());
            return Ok(());
        }
        if let Err(refusal) = self.app.check_repeatable(&service.plan.service) {
            return self.add_undecided(
                log,
                Some(service),
                &rows,
                &format!("the lookup cannot be repeated: {refusal}"),
            );
        }
        let open = || {
            Handle::current().block_on(RepeatedLookups::open(
                self.app.node(),
                service.plan.clone(),
                self.up_to,
            ))
        };
        let repeated = open()?;
        let amended = match &self.changes {
            Some((amendments, _)) => Some(open()?.amended(&amendments.of_histories)),
            None => None,
        };
        let (mut waiting, mut halvings) = (vec![rows], 0);
        while let Some(rows) = waiting.pop() {
            let (count, half) = (rows.num_rows(), rows.num_rows() / 2);
            match self.judge_rows(log, service, &repeated, amended.as_ref(), &rows) {
                Ok(()) => self.coverage.count_examined(count),
                // A row with an invalid key must not keep the others from being judged.
                Err(error) if error.kind() != ErrorKind::Invalid => return Err(error),
                Err(_) if half > 0 && halvings < HALVINGS => {
                    halvings += 1;
                    waiting.extend([rows.slice(0, half), rows.slice(half, count - half)]);
                }
                Err(error) => self.add_undecided(
                    log,
                    Some(service),
                    &rows,
                    &format!("the lookup cannot be repeated: {error}"),
                )?,
            }
        }
        Ok(())
    }

    /// Lists the wanted ones among some rows. It lists none if a lookup cannot be repeated.
    fn judge_rows(
        &mut self,
        log: &ViewDefinition,
        service: &LoggedService,
        repeated: &RepeatedLookups,
        amended: Option<&RepeatedLookups>,
        rows: &RecordBatch,
    ) -> Result<()> {
        if let Some(((amendments, table), amended)) = self.changes.as_ref().zip(amended) {
            let comparer = Comparer { search: &*self, amendments, service, repeated, amended };
            let (listed, entries) = comparer.listed(rows)?;
            self.partly_corrected += entries.partly_corrected;
            let part = table.part(log, Some(service), &listed, entries).map_err(NodeError::from)?;
            return pieces::parts(&part).try_for_each(|rows| self.send_rows(&rows));
        }
        for (row, found) in self.dependent(service, repeated, rows)? {
            self.add(log, rows, row, found)?;
        }
        Ok(())
    }

    /// Those of some rows whose predictions depend on the reached rows, or may. They lack their ids and models.
    fn dependent(
        &self,
        service: &LoggedService,
        repeated: &RepeatedLookups,
        rows: &RecordBatch,
    ) -> Result<Vec<(usize, Prediction)>> {
        let lookups = service.lookups(&self.app, rows)?;
        let comparisons = repeated.compare(&lookups)?;
        let batch = ComparedRows { service, repeated, rows, lookups: &lookups, comparisons: &comparisons };
        let mut found = batch.dependent_on(&self.reach, TimestampUs::MIN)?;
        let listed: BTreeSet<usize> = found.iter().map(|(row, _)| *row).collect();
        found.extend(self.dependent_in_other_modes(&batch, &listed)?);
        Ok(found)
    }

    fn add_undecided(
        &mut self,
        log: &ViewDefinition,
        service: Option<&LoggedService>,
        rows: &RecordBatch,
        why: &str,
    ) -> Result<()> {
        self.coverage.count_examined(rows.num_rows());
        if let Some((_, table)) = &self.changes {
            let mut entries = Entries::default();
            for at in times_in(rows, LogLayout::TIME) {
                entries.push(at, Some(why), &[], &[]);
            }
            let part = table.part(log, service, rows, entries).map_err(NodeError::from)?;
            return pieces::parts(&part).try_for_each(|rows| self.send_rows(&rows));
        }
        for (row, at) in times_in(rows, LogLayout::TIME).into_iter().enumerate() {
            self.add(
                log,
                rows,
                row,
                Prediction { as_of_us: at.0, reason: why.to_owned(), ..Prediction::default() },
            )?;
        }
        Ok(())
    }

    fn add(&mut self, log: &ViewDefinition, rows: &RecordBatch, row: usize, found: Prediction) -> Result<()> {
        let found = Prediction {
            prediction_id: text(rows, LogLayout::KEY, row),
            model: logged::model(log, rows, row),
            ..found
        };
        self.message_bytes += found.encoded_len();
        match found.reason.is_empty() {
            true => self.message.predictions.push(found),
            false => self.message.undecided.push(found),
        }
        if self.message_bytes < limits::CHUNK_BYTES { Ok(()) } else { self.flush() }
    }

    fn send_rows(&mut self, rows: &RecordBatch) -> Result<()> {
        for piece in pieces::cut(pieces::encode(rows)?) {
            (self.send)(RecalledPredictions::default(), Some(piece))?;
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<()> {
        self.message_bytes = 0;
        Ok((self.send)(std::mem::take(&mut self.message), None)?)
    }
}

impl ComparedRows<'_> {
    /// Like [`Search::dependent`], but only in the modes of the comparisons, and for the reached rows that were committed `after` a time.
    fn dependent_on(&self, reach: &Reach, after: TimestampUs) -> Result<Vec<(usize, Prediction)>> {
        let ComparedRows { service, repeated, rows, lookups, comparisons } = *self;
        let plan = &service.plan;
        let views = repeated.inputs().iter().filter_map(|input| plan.views.get(input.view));
        let inputs: Vec<_> = views.map(|plan| (&*plan.view, reach.in_view(&plan.view))).collect();
        let is_reached = |input: &usize| inputs.get(*input).is_some_and(|(_, reached)| reached.is_some());
        let columns = plan.output.fields().iter().enumerate();
        let columns: Vec<_> =
            columns.filter(|(column, _)| repeated.inputs_of(*column).iter().any(is_reached)).collect();
        let read = columns.iter().flat_map(|(column, _)| repeated.inputs_of(*column));
        let read: BTreeSet<usize> =
            read.filter_map(|input| Some(repeated.inputs().get(*input)?.view)).collect();
        let mut verdicts = BTreeMap::new();
        for view in read {
            verdicts.extend(match plan.views.get(view).and_then(|plan| reach.in_view(&plan.view)) {
                Some(reached) => {
                    let verdict = |time: TimestampUs| {
                        if time > after { reached.verdict(time) } else { Verdict::NotAffected }
                    };
                    repeated.verdicts(lookups, comparisons, view, Some(&verdict))?
                }
                None => repeated.verdicts(lookups, comparisons, view, None)?,
            });
        }
        let (judged, mut found) = (Judged { repeated, inputs, comparisons, verdicts }, Vec::new());
        for (row, (at, logged)) in lookups.times().iter().zip(times_in(rows, COMMIT_TIME_COLUMN)).enumerate()
        {
            let (mut sure, mut possible, mut reason) = (Vec::new(), Vec::new(), String::new());
            for (column, field) in &columns {
                match judged.dependence(row, *column, *at, logged) {
                    Dependence::No => {}
                    Dependence::Yes => sure.push(field.name().clone()),
                    Dependence::Undecided(why) => {
                        possible.push(field.name().clone());
                        reason = why;
                    }
                }
            }
            let (features, reason) = if sure.is_empty() { (possible, reason) } else { (sure, String::new()) };
            if !features.is_empty() {
                found.push((row, Prediction { as_of_us: at.0, features, reason, ..Prediction::default() }));
            }
        }
        Ok(found)
    }
}

/// Says why a lookup whose values differ from those of its repetition cannot be judged.
const fn why_unexplained(comparison: &LookupComparison) -> &'static str {
    if comparison.is_settled { DIFFERS } else { UNSETTLED }
}

impl Judged<'_> {
    /// For a column of the lookup at a position, which was for the time `at` and was `logged` later.
    fn dependence(&self, lookup: usize, column: usize, at: TimestampUs, logged: TimestampUs) -> Dependence {
        let Some(comparison) = self.comparisons.get(lookup) else { return Dependence::No };
        let verdict = |input: usize| self.verdicts.get(&input)?.get(lookup).copied();
        let loss = |input: usize| verdict(input)?.loss;
        let inputs = self.repeated.inputs_of(column);
        let differs = comparison.differing.contains(&column);
        let is_unexplained = differs && inputs.iter().all(|input| loss(*input).is_none());
        let seen_until = if comparison.mode == LookupMode::Served && !differs { at } else { logged };
        let mut dependence = Dependence::No;
        for input in inputs.iter().copied() {
            let Some(&(view, Some(reached))) = self.inputs.get(input) else { continue };
            let key_sources =
                self.repeated.inputs().get(input).into_iter().flat_map(|input| &input.key_sources);
            let mut of_keys =
                key_sources.filter_map(|source| Some((loss(*source)?, self.inputs.get(*source)?.0)));
            let lost_key = of_keys.find(|(loss, _)| differs || *loss != RowLoss::OtherErasure);
            let is_erasure = |loss: &RowLoss| matches!(loss, RowLoss::Erasure | RowLoss::OtherErasure);
            let lost =
                loss(input).filter(|loss| reached.has_erased || !is_erasure(loss)).map(|loss| (loss, view));
            let why = match verdict(input).map_or(Verdict::NotAffected, |found| found.verdict) {
                Verdict::Affected if comparison.is_settled => return Dependence::Yes,
                Verdict::Affected => why_unexplained(comparison).to_owned(),
                Verdict::Possibly(doubt) => doubt.to_string(),
                Verdict::NotAffected if seen_until < reached.since => continue,
                Verdict::NotAffected => match lost.or(lost_key).filter(|_| at < reached.until) {
                    Some((loss, view)) => lost_rows(loss, view),
                    None if is_unexplained => why_unexplained(comparison).to_owned(),
                    None => continue,
                },
            };
            dependence = Dependence::Undecided(why);
        }
        dependence
    }
}
