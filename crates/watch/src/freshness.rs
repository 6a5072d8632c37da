//! `fresh`: whether a view has a recent row. Rows from the future and deletions do not count.
//!
//! States can stay the same for long, so a mirror of states is also fresh if it was recently compared with its source. A comparison
//! proves nothing if the job behind the source has died, so the newest file or table version must be recent, too.

use std::sync::Arc;

use arrow::{array::AsArray, datatypes::TimestampMicrosecondType};
use lineate_node::{Node, WantedRows, sources::last_comparison};
use lineate_segment::{schema::ViewSchema, segment::TimeRange};
use lineate_state::catalog::sources::{Origin, is_timed_by_source};
use lineate_types::{BucketRange, DurationUs, Name, TimestampUs, VersionedName, ViewDefinition};

use crate::{CheckResult, Finding, Present, Result, State, blocking, models, result::FindingCode};

/// A day, an hour, a minute and a second, in microseconds.
const AGE_UNITS_US: [i64; 4] = [86_400_000_000, 3_600_000_000, 60_000_000, 1_000_000];

/// What is known about a view that mirrors a folder or a table.
struct Mirror {
    /// When the source last found that the view has all of its rows.
    compared_at: Option<TimestampUs>,
    last_delivery: Delivery,
    /// When rows or deletions were last written to the view.
    changed_at: Option<TimestampUs>,
}

/// When a job last wrote to the source of a mirror.
#[derive(Clone, Copy)]
enum Delivery {
    /// A database does not say it.
    Untimed,
    /// The leader has not listed the source yet.
    NotListed,
    /// The source has no file or version.
    Absent,
    File(TimestampUs),
    TableVersion(TimestampUs),
}

/// Fills in the result for a time.
pub(crate) async fn run(
    node: &Node,
    (name, fresh): (&Name, DurationUs),
    (present, at): (Present, TimestampUs),
    result: &mut CheckResult,
) -> Result<()> {
    let newest = VersionedName { name: name.clone(), version: None };
    let view = node
        .meta()
        .read()
        .catalog()
        .view(&result.project, &newest)
        .map_err(lineate_node::Error::from)?
        .clone();
    let (schema, since, time) = (ViewSchema::of(&view), at.saturating_sub(fresh), &view.event_time);
    result.query = format!(
        r#"SELECT * FROM "{}"."{name}__history" WHERE "{time}" <= '{at}' ORDER BY "{time}" DESC LIMIT 10"#,
        view.project
    );

    // Search for a row with a recent event time.
    let view = Arc::new(view);
    let wanted = WantedRows { event_times: TimeRange { min: since, max: at }, ..WantedRows::EVERYTHING };
    let rows = node.reads().open_rows(view.clone(), present.up_to, wanted, Arc::default()).await?;
    let mirror = Mirror::of(node, &view).await?;
    let (node, project, views) = (node.clone(), result.project.clone(), [name.clone()].into());
    let (has_recent_row, models) = blocking(move || {
        let mut is_found = false;
        for range in BucketRange::all() {
            rows.read(range.buckets(), &[schema.event_time(), schema.deleted()], None, &mut |batch| {
                let times = batch.column(0).as_primitive::<TimestampMicrosecondType>().values().iter();
                let mut rows = times.zip(batch.column(1).as_boolean().values());
                is_found |= rows.any(|(time, is_deleted)| !is_deleted && (since.0..=at.0).contains(time));
                Ok(())
            })?;
            if is_found {
                break;
            }
        }
        Ok((is_found, models::at_risk(&node, &project, &views, &[])))
    })
    .await?;

    result.summary = match mirror {
        Some(mirror) => mirror.judge(&view, has_recent_row, fresh, (present, at)),
        None => Finding::new("", State::of(has_recent_row), about_rows(has_recent_row, fresh)),
    };
    models.add_to(result);
    Ok(())
}

impl Mirror {
    /// `None` unless the view has a source that compares them.
    async fn of(node: &Node, view: &ViewDefinition) -> Result<Option<Self>> {
        let stored = node.sources().stored(&view.project, &view.name).ok();
        let Some(stored) = stored.filter(|stored| stored.source.rereads_table()) else { return Ok(None) };
        let source = &stored.source;

        // A comparison that finds no difference commits nothing, so only the leader knows of it.
        let status = node.sources().known_to_leader(Some(&view.project), Some(&view.name)).await?.pop();
        let (caught_up_at, modified_at) =
            status.map(|status| (status.caught_up_at, status.modified_at)).unwrap_or_default();
        let compared_at = match source.compare {
            Some(_) => stored.position.as_ref().and_then(last_comparison),
            None => caught_up_at.max(stored.complete_until),
        };
        let is_iceberg =
            stored.position.as_ref().is_some_and(|position| position.shown.starts_with("Iceberg"));
        let last_delivery = match (&source.origin, modified_at) {
            (Origin::Table { .. }, None) if !is_iceberg => Delivery::Untimed,
            (Origin::Table { .. } | Origin::Delta { .. }, Some(time)) => Delivery::TableVersion(time),
            (_, Some(time)) => Delivery::File(time),
            (_, None) if caught_up_at.is_some() => Delivery::Absent,
            (_, None) => Delivery::NotListed,
        };
        let last_commit = node.rows().read().history(view.history).and_then(|history| {
            let sealed = history.sealed.values().filter_map(|run| Some(run.segment.commit_times()?.max));
            sealed.chain(history.unsealed().map(|(_, run)| run.summary.last_commit)).max()
        });
        let changed_at = last_commit.map(|commit| node.time().clock_corrections().time_of(commit));
        Ok(Some(Self { compared_at, last_delivery, changed_at }))
    }

    fn judge(
        &self,
        view: &ViewDefinition,
        has_recent_row: bool,
        fresh: DurationUs,
        (present, at): (Present, TimestampUs),
    ) -> Finding {
        let since = at.saturating_sub(fresh);
        // Clocks differ a little. A time that is further ahead would hide a dead job until it has passed.
        let is_in_future = |time: TimestampUs| time > present.now.saturating_add(fresh);
        let has_states = view.identity.is_none();
        let is_compared =
            has_states && self.compared_at.is_some_and(|time| (since..=at).contains(&time.min(present.now)));
        let state = match self.last_delivery {
            // A row with the time of its comparison proves no more than that comparison, since it may only be renewed.
            _ if has_recent_row && !is_timed_by_source(view) => State::Passed,
            _ if !has_recent_row && !is_compared => State::Failed,
            Delivery::Untimed => State::Passed,
            Delivery::NotListed => State::Unknown,
            Delivery::Absent => State::Failed,
            Delivery::File(time) | Delivery::TableVersion(time) if is_in_future(time) => State::Unknown,
            Delivery::File(time) | Delivery::TableVersion(time) => State::of(time >= since),
        };

        // Say what has decided, and then how old the source and the view are.
        let mut parts = vec![match state {
            State::Passed if !has_recent_row => {
                format!("it was compared with its source in the last {fresh}")
            }
            State::Failed if has_recent_row || is_compared => {
                format!("nothing was written to its source in the last {fresh}")
            }
            _ => about_rows(has_recent_row, fresh),
        }];
        let age_of = |time: TimestampUs| (time.min(present.now) <= at).then(|| rounded_age(time, at));
        parts.extend(match self.last_delivery {
            Delivery::Untimed => None,
            Delivery::NotListed => Some("its source is not running, or was not listed yet".to_owned()),
            Delivery::Absent => Some("its source has no data".to_owned()),
            Delivery::File(time) if is_in_future(time) => {
                Some("the newest file is dated in the future, so write it again".to_owned())
            }
            Delivery::TableVersion(time) if is_in_future(time) => {
                Some("the newest table version is dated in the future".to_owned())
            }
            Delivery::File(time) => age_of(time).map(|age| format!("the newest file is {age} old")),
            Delivery::TableVersion(time) => {
                age_of(time).map(|age| format!("the newest table version is {age} old"))
            }
        });
        parts.extend(self.changed_at.and_then(age_of).map(|age| format!("the view last changed {age} ago")));
        let may_still_pass = state != State::Passed && matches!(self.last_delivery, Delivery::NotListed);
        Finding {
            code: may_still_pass.then_some(FindingCode::Premature),
            ..Finding::new("", state, parts.join("; "))
        }
    }
}

fn about_rows(has_recent_row: bool, fresh: DurationUs) -> String {
    format!("{} row has an event time in the last {fresh}", if has_recent_row { "a" } else { "no" })
}

/// How long before `at` a time is, rounded down to the largest unit that it has twice.
fn rounded_age(time: TimestampUs, at: TimestampUs) -> DurationUs {
    let age = at.0.saturating_sub(time.0).max(0);
    let [.., second] = AGE_UNITS_US;
    let unit = AGE_UNITS_US.into_iter().find(|unit| age >= 2 * unit).unwrap_or(second);
    DurationUs(age / unit * unit)
}
