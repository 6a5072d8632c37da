//! Notices that held rows can make up for deleted ones when a cursor counts its table and its view.

use arrow::array::RecordBatch;
use lineate_state::{catalog::sources::Origin, level::Level, meta::Meta};
use lineate_types::{Name, TimestampUs, ViewDefinition};

use super::{rejected, stored_in};
use crate::{Node, Result};

const HIDES_DELETIONS: &str = "rows are held, so counting the table can miss as many deletions; add `compare: 1d` to the source to \
                               remove the rows that the table lacks, or `changes: append` to keep them";

/// Says so if a source relies on that count while rows are held.
pub(super) async fn doubt(
    node: &Node,
    project: &Name,
    view: &Name,
    up_to: TimestampUs,
) -> Result<Option<String>> {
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
    if !has_cursor || source.compare.is_some() || source.changes.is_some() || meta.level() < Level::FEEDS {
        return None;
    }
    let versions = meta.catalog().held_versions(meta.catalog().view_by_id(newest)?);
    versions.into_iter().max_by_key(|held| held.version).cloned()
}
