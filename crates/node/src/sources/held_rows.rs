//! Notices that held rows can make up for deleted ones when a cursor counts its table and its view, and that released rows
//! have not been compared with a mirrored table.

use arrow::array::RecordBatch;
use lineate_state::{catalog::sources::Origin, meta::Meta};
use lineate_types::{Name, TimestampUs, ViewDefinition};

use super::{rejected, stored_in};
use crate::{Node, Result};

const HIDES_DELETIONS: &str = "rows are held, so counting the table can miss as many deletions; add `compare: 1d` to the source to \
                               remove the rows that the table lacks, or `changes: append` to keep them";

const NOT_COMPARED: &str = "held rows were released, and the table may have changed or removed them; this ends when the source has \
                            compared the table";

/// Says so if a source relies on that count while rows are held, or has yet to compare released ones.
pub(super) async fn doubt(
    node: &Node,
    project: &Name,
    view: &Name,
    up_to: TimestampUs,
) -> Result<Option<String>> {
    if has_uncompared_release(&node.meta().read(), project, view) {
        return Ok(Some(NOT_COMPARED.to_owned()));
    }
    let held = held_view_of_counted(&node.meta().read(), project, view);
    let Some(held) = held else { return Ok(None) };
    let note = |has_rows: &mut bool, rows: RecordBatch| {
        *has_rows |= rows.num_rows() > 0;
        Ok(())
    };
    let has_rows = rejected::read(node, &held, up_to, None, 1, note).await?;
    Ok(has_rows.then(|| HIDES_DELETIONS.to_owned()))
}

/// Where the held rows of a view are, if its source only notices deletions by counting.
fn held_view_of_counted(meta: &Meta, project: &Name, view: &Name) -> Option<ViewDefinition> {
    let (newest, stored) = stored_in(meta, project, view).ok()?;
    let source = &stored.source;
    let has_cursor = matches!(source.origin, Origin::Table { cursor: Some(_), .. });
    if !has_cursor || source.compare.is_some() || source.changes.is_some() {
        return None;
    }
    let versions = meta.catalog().held_versions(meta.catalog().view_by_id(newest)?);
    versions.into_iter().max_by_key(|held| held.version).cloned()
}

/// When held rows were released into a version, if that was its last fill.
pub fn last_release(meta: &Meta, newest: &ViewDefinition) -> Option<TimestampUs> {
    let load = meta.load(meta.last_fill(newest.history)?)?;
    let from = meta.catalog().view_by_id(load.kind().copied_from()?.view)?;
    (from.name != newest.name).then(|| meta.clock_corrections().time_of(load.commit_time))
}

fn has_uncompared_release(meta: &Meta, project: &Name, view: &Name) -> bool {
    let Ok((newest, stored)) = stored_in(meta, project, view) else { return false };
    let released = meta.catalog().view_by_id(newest).and_then(|newest| last_release(meta, newest));
    let Some((released, position)) = released.zip(stored.position.as_ref()) else { return false };
    let fields: serde_json::Value = serde_json::from_str(&position.state).unwrap_or_default();
    // Each kind of source has its own name for that time.
    let compared =
        ["compared", "snapshot", "read_at"].into_iter().filter_map(|name| fields[name].as_i64()).max();
    stored.source.deletes_vanished_rows() && compared.is_some_and(|time| time < released.0)
}
