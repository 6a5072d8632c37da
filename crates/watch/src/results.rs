//! The view `check_results`. A result is one push: a row without a column for the whole check, and a row for each of its parts.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arrow::array::Array;
use lineate_intake::values;
use lineate_node::{InputRows, Node, WantedRows, WantedVersions, history_schema, system};
use lineate_segment::segment::TimeRange;
use lineate_state::{
    StoredAction,
    catalog::{
        authored::Definitions,
        watches::{CODED_RESULT_FEATURES, RESULTS},
    },
};
use lineate_types::{
    Action, Name, StoredMeaning, TimestampUs, ViewDefinition, Withdrawals, limits, phrase, read_stored_text,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    CheckResult, Finding, LogPosition, Present, Result, State, alerts, blocking,
    latest_rows::HistoryStamp,
    result::{FindingCode, optional_time},
    writers::Writers,
};

/// A row of the view.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Row {
    pub(crate) check: String,
    #[serde(with = "optional_time")]
    pub(crate) checked_at: Option<TimestampUs>,
    #[serde(flatten)]
    pub(crate) finding: Finding,
    /// Separated by spaces.
    pub(crate) models: Option<String>,
    #[serde(with = "optional_time")]
    pub(crate) since: Option<TimestampUs>,
    /// The id of the alert, if the outcome has changed.
    pub(crate) alert: Option<String>,
    /// The code of the finding.
    pub(crate) code: Option<String>,
    /// Where the log has the example of the finding.
    pub(crate) example_row: Option<String>,
    /// The actions that the detail names, in JSON, if there are any.
    pub(crate) actions: Option<String>,
    #[serde(rename = "__deleted")]
    pub(crate) is_deleted: bool,
}

impl Row {
    pub(crate) fn new(check: &str, at: TimestampUs, finding: Finding) -> Self {
        let code = finding.code.and_then(FindingCode::encode);
        let example_row = finding.example_row.map(LogPosition::encode);
        let finding = Finding { column: finding.recorded_column(), ..finding.without_cause() };
        let actions = encode_actions(&finding);
        Self {
            check: check.to_owned(),
            checked_at: Some(at),
            finding,
            code,
            example_row,
            actions,
            ..Self::default()
        }
    }

    /// Its finding as it was found.
    fn found(&self) -> Finding {
        let actions: Vec<StoredAction> =
            self.actions.as_deref().and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default();
        Finding {
            code: self.code.as_deref().and_then(FindingCode::decode),
            example_row: self.example_row.as_deref().and_then(LogPosition::decode),
            ..self.finding.clone().with_plain_column().with_stored_actions(Some(actions.as_slice()))
        }
    }

    /// Fills in the columns that a view lacks if it was defined below level 20.
    fn with_codes_from_detail(mut self) -> Self {
        self.actions = encode_actions(&self.finding.clone().with_stored_actions(None));
        for meaning in read_stored_text(self.finding.detail.as_deref().unwrap_or_default()) {
            match meaning {
                StoredMeaning::NoVersion => self.code = FindingCode::NoVersion.encode(),
                StoredMeaning::NotCompared => self.code = FindingCode::NotCompared.encode(),
                StoredMeaning::Example { commit_time, ordinal } => {
                    self.example_row = Some(LogPosition { commit_time, ordinal }.encode());
                }
                _ => {}
            }
        }
        self
    }

    /// The row as a line of NDJSON for a view.
    fn line(&self, view: &ViewDefinition) -> String {
        let mut row = serde_json::to_value(self).expect("invariant: texts and numbers are JSON");
        if let Value::Object(cells) = &mut row
            && !has_codes(view)
        {
            cells.retain(|name, _| !CODED_RESULT_FEATURES.contains(&name.as_str()));
        }
        format!("{row}\n")
    }

    /// Removes a part of a check from the latest results.
    pub(crate) fn tombstone(check: &str, column: &str, at: TimestampUs) -> Self {
        Self {
            is_deleted: true,
            ..Self::new(check, at, Finding { column: column.to_owned(), ..Finding::default() })
        }
    }

    /// The row as it is read back. It is written as JSON, which has null for a number that is not finite.
    pub(crate) fn as_stored(&self) -> Self {
        let mut row = self.clone();
        row.finding.value = row.finding.value.filter(|value| value.is_finite());
        row.finding.limit = row.finding.limit.filter(|limit| limit.is_finite());
        row
    }

    pub(crate) fn models(&self) -> Vec<String> {
        self.models.iter().flat_map(|models| models.split_whitespace()).map(str::to_owned).collect()
    }
}

/// The value of a finding in the column `actions`.
fn encode_actions(finding: &Finding) -> Option<String> {
    let actions = finding.stored_actions();
    (!actions.is_empty()).then(|| serde_json::to_string(&actions).expect("invariant: texts are JSON"))
}

fn view(node: &Node, project: &Name) -> Option<ViewDefinition> {
    let meta = node.meta().read();
    let view = meta.catalog().view_versions(project, &Name::new(RESULTS).ok()?).pop()?;
    (view.keys.len() == 2 && view.feature("alert").is_some()).then(|| view.clone())
}

fn has_codes(view: &ViewDefinition) -> bool {
    CODED_RESULT_FEATURES.into_iter().all(|name| view.feature(name).is_some())
}

/// The last result of each check of a project, by its name. It is unknown if the store may have written a later one than it can tell.
pub(crate) async fn latest(
    node: &Node,
    writers: &Writers,
    project: &Name,
    present: Present,
) -> Result<BTreeMap<String, CheckResult>> {
    let Some(view) = view(node, project) else { return Ok(BTreeMap::new()) };
    let (callers, withdrawn) =
        (writers.caller_rows(node, view.history).await?, withdrawn(node, &view, present));
    let latest_without = async |hidden: Withdrawals| -> Result<BTreeMap<String, CheckResult>> {
        let rows = latest_rows(node, writers, &view, present, hidden).await?;
        Ok(results_of(project, rows).into_iter().map(|result| (result.check.clone(), result)).collect())
    };
    let mut own = latest_without(callers.hiding_all(withdrawn.clone())).await?;
    let Some(mixed_until) = callers.mixed_until() else { return Ok(own) };
    let mixed_until = node.time().time_of(mixed_until);
    let possible = latest_without(callers.hiding_foreign(withdrawn)).await?;
    // An earlier position of an address only repeats alerts.
    let checks = own.keys().chain(possible.keys()).filter(|check| !check.starts_with(alerts::PREFIX));
    for check in checks.cloned().collect::<BTreeSet<_>>() {
        let [known, other] =
            [&own, &possible].map(|results| results.get(&check).map(|result| result.checked_at));
        if known != other && known <= Some(mixed_until) {
            let why = phrase!(
                "its last result cannot be told from rows that a caller wrote; {run} computes it again";
                run = Action::command_check()
            );
            let unknown = Finding::new("", State::Unknown, why).with_code(FindingCode::Doubtful);
            own.insert(
                check.clone(),
                CheckResult::new(project, check, mixed_until.min(present.now), unknown),
            );
        }
    }
    Ok(own)
}

/// The latest row of each check and column, from memory if that is current.
async fn latest_rows(
    node: &Node,
    writers: &Writers,
    view: &ViewDefinition,
    present: Present,
    hidden: Withdrawals,
) -> Result<Vec<Row>> {
    let stamp = HistoryStamp::of(node, view).filter(|stamp| stamp.last_commit <= Some(present.up_to));
    // A row that has reached its TTL is left to a reading.
    let expired = view.ttl.map(|ttl| present.now.saturating_sub(ttl));
    let kept = stamp.as_ref().and_then(|stamp| writers.latest.get(&view.project, stamp, &hidden));
    if let Some(rows) = kept.filter(|rows| rows.iter().all(|row| row.checked_at > expired)) {
        return Ok(rows);
    }
    let wanted = WantedRows { versions: WantedVersions::LatestAt(present.now), ..WantedRows::EVERYTHING };
    let rows = read(node, view.clone(), present, wanted, hidden.clone(), "check", |_| true).await?;
    let Some(stamp) = stamp else { return Ok(rows) };
    // A row from the future becomes the latest one without any write.
    let future = later_than(present.now);
    if read(node, view.clone(), present, future, hidden.clone(), "check", |_| true).await?.is_empty() {
        writers.latest.keep(&view.project, stamp, hidden, &rows);
    }
    Ok(rows)
}

fn later_than(time: TimestampUs) -> WantedRows {
    let min = TimestampUs(time.0.saturating_add(1));
    WantedRows { event_times: TimeRange { min, max: TimestampUs::MAX }, ..WantedRows::EVERYTHING }
}

fn withdrawn(node: &Node, view: &ViewDefinition, present: Present) -> Withdrawals {
    node.meta().read().withdrawn(view.history).until(present.up_to)
}

/// The results that a check has had since a time, oldest first.
///
/// # Errors
/// The cluster has no leader, or a segment is damaged.
pub async fn history(
    node: &Node,
    project: &Name,
    check: String,
    since: TimestampUs,
) -> Result<Vec<CheckResult>> {
    history_of(node, &Writers::default(), project, check, since).await
}

pub(crate) async fn history_of(
    node: &Node,
    writers: &Writers,
    project: &Name,
    check: String,
    since: TimestampUs,
) -> Result<Vec<CheckResult>> {
    let rows = after(node, writers, project, since, "check", move |row| row.check == check).await?;
    Ok(results_of(project, rows))
}

/// The wanted rows that are later than a time and have a value in the column `required`, oldest first.
pub(crate) async fn after(
    node: &Node,
    writers: &Writers,
    project: &Name,
    time: TimestampUs,
    required: &'static str,
    is_wanted: impl Fn(&Row) -> bool + Send + 'static,
) -> Result<Vec<Row>> {
    let is_wanted = move |row: &Row| row.checked_at > Some(time) && is_wanted(row);
    let present = Present::of(node).await?;
    let Some(view) = view(node, project) else { return Ok(Vec::new()) };
    let hidden = writers.caller_rows(node, view.history).await?.hiding_all(withdrawn(node, &view, present));
    let mut rows = read(node, view, present, later_than(time), hidden, required, is_wanted).await?;
    rows.sort_by_key(|row| row.checked_at);
    Ok(rows)
}

fn results_of(project: &Name, rows: Vec<Row>) -> Vec<CheckResult> {
    let (summaries, parts): (Vec<Row>, Vec<Row>) =
        rows.into_iter().partition(|row| row.finding.column.is_empty());
    let mut findings: BTreeMap<_, Vec<Finding>> = BTreeMap::new();
    for row in parts {
        let finding = row.found();
        findings.entry((row.check, row.checked_at)).or_default().push(finding);
    }
    let result = |row: Row| {
        let mut findings = findings.remove(&(row.check.clone(), row.checked_at)).unwrap_or_default();
        findings
            .sort_by(|left, right| left.column.cmp(&right.column).then(right.is_skew().cmp(&left.is_skew())));
        let (models, since, summary) = (row.models(), row.since, row.found());
        Some(CheckResult {
            findings,
            models,
            since,
            ..CheckResult::new(project, row.check, row.checked_at?, summary)
        })
    };
    summaries.into_iter().filter_map(result).collect()
}

/// Rows that are no results are left out: without the setting `protect_records`, callers can write to the view.
async fn read(
    node: &Node,
    view: ViewDefinition,
    present: Present,
    wanted: WantedRows,
    hidden: Withdrawals,
    required: &'static str,
    is_wanted: impl Fn(&Row) -> bool + Send + 'static,
) -> Result<Vec<Row>> {
    let columns: Vec<usize> = (0..history_schema(&view).fields().len() - 1).collect();
    let has_codes = has_codes(&view);
    let rows = node.reads().open_rows(Arc::new(view), present.up_to, wanted, Arc::default()).await?;
    blocking(move || {
        let mut found = Vec::new();
        rows.without(hidden).read(0..limits::BUCKETS, &columns, None, &mut |batch| {
            // Few results have an alert, and converting the others would take most of the time.
            let nulls = batch.column_by_name(required).and_then(Array::nulls);
            for row in (0..batch.num_rows()).filter(|row| nulls.is_none_or(|nulls| nulls.is_valid(*row))) {
                let cells = batch.schema_ref().fields().iter().zip(batch.columns());
                let cells =
                    cells.map(|(field, column)| (field.name().clone(), values::json(field, column, row)));
                let row = serde_json::from_value::<Row>(Value::Object(cells.collect())).ok();
                let row = row.filter(|row| !row.is_deleted && is_wanted(row));
                found.extend(if has_codes { row } else { row.map(Row::with_codes_from_detail) });
            }
            Ok(())
        })?;
        Ok(found)
    })
    .await
}

/// Writes rows, all or none. Defines the view again if it was removed.
pub(crate) async fn write(node: &Node, writers: &Writers, project: &Name, rows: &[Row]) -> Result<()> {
    if view(node, project).is_none()
        && node.meta().read().catalog().watches().any(|watch| watch.project == *project)
    {
        let level = node.meta().read().level();
        let definitions = Definitions::of_results(project.clone(), level);
        let is_free = definitions
            .views
            .iter()
            .all(|view| node.meta().read().catalog().view_versions(project, &view.name).is_empty());
        if is_free {
            node.definitions().apply(&system(), &definitions, false).await?;
        }
    }
    let view = view(node, project).ok_or_else(|| {
        crate::invalid(format!("`{RESULTS}` of project {project} is no view of results; remove it"))
    })?;
    if writers.caller_rows(node, view.history).await?.is_unsealed {
        // Seals the run, so that these rows begin one of their own.
        node.reads().snapshot(None, &[view.history]).await?;
    }
    let lines: String = rows.iter().map(|row| row.line(&view)).collect();
    let pusher = node.writes().pusher(&system(), &view);
    let push = pusher.prepare(InputRows::Ndjson(lines.into()), 0, None).await?;
    let before = HistoryStamp::of(node, &view);
    pusher.write(push).await?.await?;
    if let Some((before, after)) = before.zip(HistoryStamp::of(node, &view)) {
        writers.latest.add(project, &before, &after, rows);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::result::{NO_VERSION, NOT_COMPARED};

    #[test]
    fn a_view_without_codes_says_the_same_in_its_details() {
        let position = LogPosition { commit_time: TimestampUs(1_700_000_000_000_001), ordinal: 17 };
        let skew =
            Finding::new("price", State::Failed, phrase!("it differs; {words}"; words = position.words()));
        for finding in [
            Finding::new("", State::Unknown, NO_VERSION).with_code(FindingCode::NoVersion),
            Finding::new("price", State::Passed, NOT_COMPARED).with_code(FindingCode::NotCompared),
            Finding { example_row: Some(position), ..skew },
        ] {
            let row = Row::new("model:churn@production", TimestampUs(0), finding.clone());
            assert_eq!(row.found(), finding);
            let json = serde_json::to_value(&row).expect("is JSON");
            let read: Row = serde_json::from_value(json).expect("is a row");
            assert_eq!(read.found(), finding);
            let without_codes = Row { code: None, example_row: None, actions: None, ..read };
            assert_eq!(without_codes.with_codes_from_detail().found(), finding);
        }
    }
}
