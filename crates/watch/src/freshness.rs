//! `fresh`: whether a view has a recent row, or was recently found equal to its table. Rows from the future and deletions do not count.

use std::sync::Arc;

use arrow::{array::AsArray, datatypes::TimestampMicrosecondType};
use lineate_node::{Node, WantedRows, sources::last_comparison};
use lineate_segment::{schema::ViewSchema, segment::TimeRange};
use lineate_state::catalog::sources::Changes;
use lineate_types::{BucketRange, DurationUs, Name, TimestampUs, VersionedName};

use crate::{CheckResult, Finding, Present, Result, State, blocking, models};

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
    let wanted = WantedRows { event_times: TimeRange { min: since, max: at }, ..WantedRows::EVERYTHING };
    let rows = node.reads().open_rows(Arc::new(view), present.up_to, wanted, Arc::default()).await?;
    let is_compared = compared_at(node, &result.project, name)
        .is_some_and(|time| (since..=at).contains(&time.min(present.now)));
    let (node, project, views) = (node.clone(), result.project.clone(), [name.clone()].into());
    let (is_fresh, models) = blocking(move || {
        let mut is_fresh = false;
        for range in BucketRange::all() {
            rows.read(range.buckets(), &[schema.event_time(), schema.deleted()], None, &mut |batch| {
                let times = batch.column(0).as_primitive::<TimestampMicrosecondType>().values().iter();
                let mut rows = times.zip(batch.column(1).as_boolean().values());
                is_fresh |= rows.any(|(time, is_deleted)| !is_deleted && (since.0..=at.0).contains(time));
                Ok(())
            })?;
            if is_fresh {
                break;
            }
        }
        Ok((is_fresh, models::at_risk(&node, &project, &views, &[])))
    })
    .await?;
    let detail = if is_compared && !is_fresh {
        format!("it was compared with its source in the last {fresh}")
    } else {
        format!("{} row has an event time in the last {fresh}", if is_fresh { "a" } else { "no" })
    };
    result.summary = Finding::new("", State::of(is_fresh || is_compared), detail);
    models.add_to(result);
    Ok(())
}

/// When the source of a view last found that the view has all of its table. `None` unless it compares them.
fn compared_at(node: &Node, project: &Name, view: &Name) -> Option<TimestampUs> {
    let stored = node.sources().stored(project, view).ok()?;
    let source = &stored.source;
    if source.compare.is_some() {
        return last_comparison(stored.position.as_ref()?);
    }
    if source.changes? != Changes::Mirror && !source.reads_snapshots() {
        return None;
    }
    node.sources().observation(project, view).and_then(|seen| seen.complete_until).max(stored.complete_until)
}
