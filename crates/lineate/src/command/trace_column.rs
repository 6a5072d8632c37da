//! `lineate trace VIEW --column NAME`: the columns of other views that a column is computed from.

use lineate_client::{
    Client,
    v1::{ColumnTrace, column_trace::Step, definition::Definition},
};
use serde_json::{Value, json};

use crate::{
    error::Error,
    output::{
        Page, Report,
        table::{Side, Table},
    },
};

/// A column, and what it is computed from.
pub(super) struct TracedColumn {
    /// The view version, such as `card_profile@v1`.
    view: String,
    column: String,
    trace: ColumnTrace,
}

/// Follows a column of a view to the views that are not computed.
///
/// # Errors
/// The node is not a view, or the view has no such column.
pub(super) async fn trace(client: &Client, node: &str, column: String) -> Result<TracedColumn, Error> {
    let no_view = || {
        Error::Usage(format!("`--column` follows a column of a view, and `{node}` is none; write view:NAME"))
    };
    if !node.starts_with("view:") {
        return Err(no_view());
    }
    let described = client.describe_column(node, &column).await?;
    let Some(Definition::View(first)) = described.definition else { return Err(no_view()) };
    let view = format!("{}@v{}", first.name, first.version);
    if first.keys.iter().chain(&first.features).all(|known| known.name != column) {
        return Err(Error::Usage(format!(
            "{view} has no key or feature `{column}`; `lineate show {node}` lists them"
        )));
    }
    Ok(TracedColumn { view, column, trace: described.column_trace.unwrap_or_default() })
}

impl Report for TracedColumn {
    fn text(&self, page: &mut Page) {
        let ColumnTrace { steps, possible_sources, incomplete } = &self.trace;
        if steps.is_empty() && possible_sources.is_empty() && incomplete.is_empty() {
            page.line(&format!("{}.{} is not computed from other columns", self.view, self.column));
        }
        let mut table = Table::new([("COLUMN", Side::Left), ("DEPENDS ON", Side::Left)]);
        for Step { view, column, source_view, source_column } in steps {
            table.row([format!("{view}.{column}"), format!("{source_view}.{source_column}")]);
        }
        page.table(&table);
        for source in possible_sources {
            page.line(&format!("  possibly on any column of {}, because {}", source.node, source.reason));
        }
        if !incomplete.is_empty() {
            page.verdict(false, &format!("not complete: {incomplete}"), "");
        }
    }

    fn json(&self) -> Value {
        let ColumnTrace { steps, possible_sources, incomplete } = &self.trace;
        let steps = steps.iter().map(|Step { view, column, source_view, source_column }| {
            json!({"view": view, "column": column, "source_view": source_view, "source_column": source_column})
        });
        let possible = possible_sources.iter().map(|one| json!({"node": one.node, "reason": one.reason}));
        json!({
            "view": self.view,
            "column": self.column,
            "steps": steps.collect::<Vec<_>>(),
            "possible_sources": possible.collect::<Vec<_>>(),
            "incomplete": (!incomplete.is_empty()).then_some(incomplete),
        })
    }
}
