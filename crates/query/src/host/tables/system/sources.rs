//! `system.sources`: what the leader knows about the sources of views.

use super::{
    Page, SystemTable,
    values::{
        ColumnType::{Float, Number, Text},
        Row, row,
    },
};
use crate::{Result, host::session::Session};

/// One row for each source. The query fails if the leader cannot be asked.
pub(super) const SOURCES: SystemTable = SystemTable {
    name: "sources",
    columns: &[
        ("project", Text),
        ("view", Text),
        ("state", Text),
        ("position", Text),
        ("behind", Number),
        ("lag_seconds", Float),
        ("rejected", Number),
        ("error", Text),
    ],
    read: |session, _| Page { rows: sources(session), next: None },
};

fn sources(session: &Session) -> Result<Vec<Row>> {
    let node = session.served.node.clone();
    let all = session.served.wait(async move { node.sources().known_to_leader(None, None).await })??;
    let visible = all.into_iter().filter(|status| session.may_read(Some(&status.project)));
    let rows = visible.map(|status| {
        row![
            &status.project,
            &status.view,
            status.state.as_str(),
            Some(status.position).filter(|position| !position.is_empty()),
            status.behind,
            status.lag.map(|lag| lag.0 as f64 / 1e6),
            status.rejected,
            status.error.as_deref().map(str::to_owned),
        ]
    });
    Ok(rows.collect())
}
