//! Runs watches, records their results, and knows which are due.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use arrow::array::RecordBatch;
use lineate_node::Node;
use lineate_state::{
    catalog::watches::{DefinedWatch, Watch},
    meta::Meta,
};
use lineate_types::{Hash, Name, TimestampUs, ViewDefinition};

use crate::{
    CheckResult, Finding, LogPosition, Present, Result, State, Store, alerts, freshness,
    models::AtRiskOfViews,
    monitor::{self, Baselines, Distributions, Redefinitions},
    query,
    result::FindingCode,
    results::{self, Row},
    source,
    writers::Writers,
};

const SECOND_US: i64 = 1_000_000;
const HOUR_US: i64 = 3_600 * SECOND_US;
/// When a check whose result could not be written is run again.
const RETRY_US: i64 = 10 * SECOND_US;
/// How long after its next two periods a result still counts.
const GRACE_US: i64 = 300 * SECOND_US;
/// How often a source is checked.
const SOURCE_PERIOD_US: i64 = 30 * SECOND_US;
/// How long a leader has to reach a source before its check is recorded as unknown. Otherwise each election would send alerts.
const SOURCE_START_US: i64 = 60 * SECOND_US;
/// How often a check is run again because another result was written while it ran.
const MOST_RERUNS: usize = 2;

/// What a server knows about checks beside their results. Clones share it.
#[derive(Clone, Default)]
pub struct Watcher {
    baselines: Baselines,
    redefinitions: Redefinitions,
    risks: AtRiskOfViews,
    pub(crate) writers: Writers,
    /// Held while a result is compared with the last one and written. So the times of results ascend in the order of their commits.
    recording: Arc<tokio::sync::Mutex<()>>,
    schedule: Arc<Mutex<Schedule>>,
    /// The alerts that this process has recorded.
    alerts: Arc<AtomicU64>,
}

/// What became of a result that was to be written.
enum Recording {
    /// It was written, or need not be.
    Ended(CheckResult),
    /// It was not written, since one with another outcome, window or list of models was written after its run began.
    Contradicted(CheckResult),
}

/// What the leader has read of the catalog and of the results.
#[derive(Default)]
struct Schedule {
    /// The term and the version of the catalog for which it was read.
    read_for: Option<(u64, u64)>,
    watches: Vec<DefinedWatch>,
    /// The time and the state of the last result of each check with its present definition, by project and name.
    last: BTreeMap<(Name, String), (TimestampUs, State)>,
    /// The checks whose last result could not be written, and when.
    unrecorded: BTreeMap<(Name, String), TimestampUs>,
    /// The checks of the sources that were not reached yet: in which term and when that was first found.
    unreached: BTreeMap<(Name, String), (u64, TimestampUs)>,
    /// The rows of the addresses that get alerts.
    addresses: BTreeSet<String>,
}

impl Watcher {
    /// Runs a watch. Windows and freshness are those of a time, or of the present.
    ///
    /// # Errors
    /// The cluster has no leader. Any other error makes the result unknown.
    pub async fn run(
        &self,
        store: &Store,
        defined: &DefinedWatch,
        at: Option<TimestampUs>,
    ) -> Result<CheckResult> {
        let present = Present::of(&store.node).await?;
        let times = (present, at.unwrap_or(present.now));
        let unknown = Finding::new("", State::Unknown, "it cannot be computed");
        let mut result = CheckResult::new(&defined.project, defined.watch.name(), present.now, unknown);
        let outcome = match &defined.watch {
            Watch::View(watch) => match watch.fresh {
                Some(fresh) => freshness::run(&store.node, (&watch.view, fresh), times, &mut result).await,
                None => Ok(()),
            },
            Watch::Accept(_) => Ok(()),
            Watch::Check(check) => query::run(store, &check.fails, &mut result).await,
            Watch::Monitor(monitor) => {
                monitor::run(store, &self.baselines, monitor, times, &mut result).await
            }
            Watch::Source(watch) => {
                source::run(&store.node, &self.writers, self.risks.clone(), &watch.view, present, &mut result)
                    .await
            }
        };
        if let Err(error) = outcome {
            result.summary = result.summary.caused_by(&error);
        }
        Ok(result)
    }

    /// What a monitor compares of a column at a time. `None` if there is nothing.
    ///
    /// # Errors
    /// The cluster has no leader, or the training set or the log cannot be read.
    pub async fn distributions(
        &self,
        node: &Node,
        defined: &DefinedWatch,
        column: &str,
        at: TimestampUs,
    ) -> Result<Option<Distributions>> {
        let Watch::Monitor(watch) = &defined.watch else { return Ok(None) };
        monitor::distributions(node, &self.baselines, &defined.project, watch, column, at).await
    }

    /// What the version that a monitor watches has predicted in its newest windows.
    ///
    /// # Errors
    /// The cluster has no leader, or the log cannot be read.
    pub async fn outputs(&self, node: &Node, defined: &DefinedWatch) -> Result<monitor::Outputs> {
        let Watch::Monitor(watch) = &defined.watch else { return Ok(monitor::Outputs::default()) };
        monitor::outputs(node, &defined.project, watch).await
    }

    /// The ids of the predictions that a monitor's findings for a window refer to, if the log still has them.
    ///
    /// # Errors
    /// The cluster has no leader, or the log cannot be read.
    pub async fn prediction_ids(
        &self,
        node: &Node,
        defined: &DefinedWatch,
        window: TimestampUs,
        wanted: BTreeSet<LogPosition>,
    ) -> Result<BTreeMap<LogPosition, String>> {
        let Watch::Monitor(watch) = &defined.watch else { return Ok(BTreeMap::new()) };
        monitor::prediction_ids(node, &defined.project, watch, window, wanted).await
    }

    /// Warnings for rows that are written to a view, if it is a log of predictions and a model is served other definitions than it
    /// was trained on.
    ///
    /// # Errors
    /// The process cannot start a thread.
    pub async fn redefined(
        &self,
        node: &Node,
        view: &ViewDefinition,
        rows: &RecordBatch,
    ) -> Result<Vec<String>> {
        self.redefinitions.in_rows(node, view, rows).await
    }

    /// Makes rows that callers wrote count as results, or not. At first they do not.
    pub fn trust_callers(&self, trusts: bool) {
        self.writers.trust_callers(trusts);
    }

    /// Like [`history`](crate::history), with the rows of callers if they are trusted.
    ///
    /// # Errors
    /// The cluster has no leader, or a segment is damaged.
    pub async fn history(
        &self,
        node: &Node,
        project: &Name,
        check: String,
        since: TimestampUs,
    ) -> Result<Vec<CheckResult>> {
        results::history_of(node, &self.writers, project, check, since).await
    }

    /// Writes a result, and an alert if its outcome is another than before. Does nothing if the watch has changed, or
    /// for a source that this node has only begun to read.
    ///
    /// A stored result has the time of its writing, so one that was written during this run may be of an earlier run or a later one. If the
    /// two differ, a new run decides, and its result is returned.
    ///
    /// # Errors
    /// This node does not lead, or the disk is full.
    pub async fn record(
        &self,
        store: &Store,
        of: &DefinedWatch,
        mut result: CheckResult,
    ) -> Result<CheckResult> {
        let mut reruns = 0;
        loop {
            match self.record_once(&store.node, of, result).await? {
                Recording::Contradicted(_) if reruns < MOST_RERUNS => {
                    reruns += 1;
                    result = self.run(store, of, None).await?;
                }
                Recording::Ended(last) | Recording::Contradicted(last) => return Ok(last),
            }
        }
    }

    async fn record_once(&self, node: &Node, of: &DefinedWatch, result: CheckResult) -> Result<Recording> {
        if self.is_starting(node, &result) {
            return Ok(Recording::Ended(result));
        }
        let (watcher, node) = (self.clone(), node.clone());
        let (key, definition) = ((result.project.clone(), result.check.clone()), of.record);
        // The lock must be held until the rows are committed, also if the caller leaves.
        let writing = tokio::spawn(async move {
            let written = watcher.write(&node, definition, result).await;
            match written {
                Ok(_) => watcher.lock().unrecorded.remove(&key),
                Err(_) => watcher.lock().unrecorded.insert(key, node.time().now()),
            };
            written
        });
        writing.await.map_err(lineate_node::Error::from)?
    }

    /// Whether a result depends on a source which has not been reached, and for only a short time. Its check stays due.
    fn is_starting(&self, node: &Node, result: &CheckResult) -> bool {
        let (key, term) = ((result.project.clone(), result.check.clone()), node.health().log().term);
        let mut schedule = self.lock();
        let known = schedule.unreached.remove(&key).filter(|(of_term, _)| *of_term == term);
        if !result.has(FindingCode::Premature) {
            return false;
        }
        let since = known.map_or(result.checked_at, |(_, since)| since);
        schedule.unreached.insert(key, (term, since));
        result.checked_at.0.saturating_sub(since.0) < SOURCE_START_US
    }

    async fn write(&self, node: &Node, definition: Hash, mut result: CheckResult) -> Result<Recording> {
        let _alone = self.recording.lock().await;
        let (present, project, check) =
            (Present::of(node).await?, result.project.clone(), result.check.clone());
        let before = results::latest(node, &self.writers, &project, present).await?.remove(&check);
        let is_current =
            node.meta().read().catalog().watch(&project, &check).is_some_and(|now| now.record == definition);
        if !is_current {
            return Ok(Recording::Ended(result));
        }
        if let Some(other) = before.as_ref().filter(|before| before.checked_at > result.checked_at) {
            let agrees = other.outcome() == result.outcome()
                && other.models == result.models
                && other.summary.window == result.summary.window;
            return Ok(if agrees { Recording::Ended(result) } else { Recording::Contradicted(result) });
        }
        let (now, outcome) = (present.now, result.outcome());
        let is_changed =
            before.as_ref().map_or(outcome.0 != State::Passed, |before| before.outcome() != outcome);
        let since = before.as_ref().filter(|_| !is_changed).and_then(|before| before.since).unwrap_or(now);
        let id = || Hash::of(format!("{} {project} {check} {}", node.store_id(), now.0).as_bytes()).to_hex();
        let summary = Row {
            models: Some(result.models.join(" ")).filter(|models| !models.is_empty()),
            since: Some(since),
            alert: is_changed.then(|| id().chars().take(32).collect()),
            ..Row::new(&check, now, result.summary.clone())
        };
        let parts = result.findings.iter().map(|finding| Row::new(&check, now, finding.clone()));
        let gone = before.iter().flat_map(|before| &before.findings).map(Finding::recorded_column);
        let kept: BTreeSet<String> = result.findings.iter().map(Finding::recorded_column).collect();
        let gone: Vec<String> = gone.filter(|column| !kept.contains(column)).collect();
        let rows = [summary]
            .into_iter()
            .chain(parts)
            .chain(gone.into_iter().map(|column| Row::tombstone(&check, &column, now)));
        let written = results::write(node, &self.writers, &project, &rows.collect::<Vec<_>>()).await;
        // Also after an error: the rows may be committed.
        self.alerts.fetch_add(u64::from(is_changed), Ordering::Relaxed);
        written?;
        (result.checked_at, result.since) = (now, Some(since));
        self.note(&result);
        Ok(Recording::Ended(result))
    }

    /// The last results of a project's checks, and of its alerts. A check that has not run with its present definition has none, and
    /// one that has passed long ago is unknown. So is a monitor whose alias has moved.
    ///
    /// # Errors
    /// The cluster has no leader, or a segment is damaged.
    pub async fn last(&self, node: &Node, project: &Name) -> Result<Vec<CheckResult>> {
        let present = Present::of(node).await?;
        let latest = results::latest(node, &self.writers, project, present).await?;
        let (meta, schedule) = (node.meta().read(), self.lock());
        let current = |mut result: CheckResult| {
            let Some(defined) = meta.catalog().watch(project, &result.check) else {
                return schedule.addresses.contains(&result.check).then_some(result);
            };
            if let Watch::Monitor(watch) = &defined.watch {
                monitor::discard_if_moved(&meta, watch, &mut result);
            }
            let counts_for = period(&defined.watch).0.saturating_mul(2).saturating_add(GRACE_US);
            if result.summary.state == State::Passed
                && present.now.0.saturating_sub(result.checked_at.0) > counts_for
            {
                let why = format!("no result was recorded since it passed at {}", result.checked_at);
                (result.summary, result.since) = (Finding::new("", State::Unknown, why), None);
            }
            (defined.watch.has_results() && Some(result.checked_at) >= defined_at(&meta, defined))
                .then_some(result)
        };
        Ok(latest.into_values().filter_map(current).collect())
    }

    /// The number of checks whose last result is failed or unknown, or could not be written. Only the leader counts them.
    pub fn failing(&self) -> u64 {
        let schedule = self.lock();
        let failed =
            schedule.last.iter().filter(|(_, (_, state))| *state != State::Passed).map(|(key, _)| key);
        failed.chain(schedule.unrecorded.keys()).collect::<BTreeSet<_>>().len() as u64
    }

    /// The watches whose next period has begun, if this node leads.
    ///
    /// # Errors
    /// The results cannot be read.
    pub async fn due(&self, node: &Node) -> Result<Vec<DefinedWatch>> {
        self.baselines.forget_erased(node);
        let log = node.health().log();
        let wanted = log.leads.then(|| (log.term, node.meta().read().catalog().version()));
        if self.lock().read_for != wanted {
            self.read_schedule(node, wanted).await?;
        }
        let (schedule, now) = (self.lock(), node.time().now());
        let is_due = |defined: &&DefinedWatch| {
            let (every, delay) = period(&defined.watch);
            let number = |time: TimestampUs| time.0.saturating_sub(delay).div_euclid(every);
            let key = (defined.project.clone(), defined.watch.name());
            match schedule.unrecorded.get(&key) {
                Some(tried) => now.0.abs_diff(tried.0) >= RETRY_US.unsigned_abs(),
                None => schedule.last.get(&key).is_none_or(|(last, _)| number(now) > number(*last)),
            }
        };
        Ok(schedule.watches.iter().filter(is_due).cloned().collect())
    }

    /// Reads the last results, and removes those of checks that are gone.
    async fn read_schedule(&self, node: &Node, read_for: Option<(u64, u64)>) -> Result<()> {
        let _alone = self.recording.lock().await;
        let (mut watches, mut times, mut projects) = (Vec::new(), BTreeMap::new(), BTreeSet::new());
        if read_for.is_some() {
            let meta = node.meta().read();
            for defined in meta.catalog().watches().filter(|defined| defined.watch.has_results()) {
                times.insert((defined.project.clone(), defined.watch.name()), defined_at(&meta, defined));
                watches.push(defined.clone());
            }
            projects
                .extend(watches.iter().chain(&self.lock().watches).map(|defined| defined.project.clone()));
        }
        let mut last = BTreeMap::new();
        for project in projects {
            let (present, mut gone) = (Present::of(node).await?, Vec::new());
            // The checks of such a project are run, and cannot be recorded. That must not stop those of the others.
            let failed = |error: &crate::Error| tracing::warn!(%project, %error, "failed to read or clean up the results of checks");
            for (check, result) in results::latest(node, &self.writers, &project, present)
                .await
                .inspect_err(failed)
                .unwrap_or_default()
            {
                let key = (project.clone(), check);
                let is_current = times.get(&key).map(|defined_at| Some(result.checked_at) >= *defined_at);
                if is_current == Some(true) || self.lock().addresses.contains(&key.1) {
                    // A doubtful result is due at once.
                    let ran =
                        if result.has(FindingCode::Doubtful) { TimestampUs::MIN } else { result.checked_at };
                    last.insert(key, (ran, result.summary.state));
                } else if is_current.is_none() && !key.1.starts_with(alerts::PREFIX) {
                    let columns = [&result.summary].into_iter().chain(&result.findings);
                    gone.extend(
                        columns
                            .map(|finding| Row::tombstone(&key.1, &finding.recorded_column(), present.now)),
                    );
                }
            }
            if !gone.is_empty() {
                results::write(node, &self.writers, &project, &gone)
                    .await
                    .unwrap_or_else(|error| failed(&error));
            }
        }
        let mut schedule = self.lock();
        schedule.unrecorded.clear();
        schedule.unreached.retain(|key, _| times.contains_key(key));
        (schedule.read_for, schedule.watches, schedule.last) = (read_for, watches, last);
        Ok(())
    }

    /// Remembers a result that was written.
    pub(crate) fn note(&self, result: &CheckResult) {
        self.lock().last.insert(
            (result.project.clone(), result.check.clone()),
            (result.checked_at, result.summary.state),
        );
    }

    pub(crate) fn add_address(&self, name: String) {
        self.lock().addresses.insert(name);
    }

    pub(crate) fn recorded_alerts(&self) -> u64 {
        self.alerts.load(Ordering::Relaxed)
    }

    /// Holds back results, so that none is committed with an earlier time than the present.
    pub(crate) async fn without_results(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.recording.lock().await
    }

    fn lock(&self) -> MutexGuard<'_, Schedule> {
        self.schedule.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// When a watch got its present definition.
fn defined_at(meta: &Meta, defined: &DefinedWatch) -> Option<TimestampUs> {
    meta.ledger().entry(&defined.record).map(|entry| meta.clock_corrections().time_of(entry.commit_time))
}

/// How often a watch runs, and how long after the start of each period. A monitor waits for the last predictions of its window.
fn period(watch: &Watch) -> (i64, i64) {
    match watch {
        Watch::View(watch) => {
            (watch.fresh.map_or(HOUR_US, |fresh| fresh.0 / 10).clamp(SECOND_US, HOUR_US), 0)
        }
        Watch::Check(check) => (check.every.0.max(SECOND_US), 0),
        Watch::Source(_) => (SOURCE_PERIOD_US, 0),
        Watch::Accept(_) => (HOUR_US, 0),
        Watch::Monitor(monitor) => {
            (monitor.window.0.clamp(SECOND_US, HOUR_US), (monitor.window.0 / 10).min(60 * SECOND_US))
        }
    }
}
