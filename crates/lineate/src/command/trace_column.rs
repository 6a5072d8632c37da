//! `lineate trace VIEW --column NAME`: the columns of other views that a column is computed from.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use lineate_client::{
    Client,
    v1::{View, definition::Definition, view::ColumnSource},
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
    /// Each source with the view version of its column. The nearest come first.
    steps: Vec<(String, ColumnSource)>,
}

/// Follows a column of a view to the views that are not computed.
///
/// # Errors
/// The node is not a view, or the view has no such column.
pub(super) async fn trace(client: &Client, node: &str, column: String) -> Result<TracedColumn, Error> {
    let first = describe(client, node).await?;
    let (project, view) = (first.project.clone(), format!("{}@v{}", first.name, first.version));
    if first.keys.iter().chain(&first.features).all(|known| known.name != column) {
        return Err(Error::Usage(format!(
            "{view} has no key or feature `{column}`; `lineate show {node}` lists them"
        )));
    }
    let mut sources = BTreeMap::from([(view.clone(), first.column_sources)]);
    let mut unvisited = VecDeque::from([(view.clone(), column.clone())]);
    let (mut seen, mut steps) = (BTreeSet::new(), Vec::new());
    while let Some((view, column)) = unvisited.pop_front() {
        if !sources.contains_key(&view) {
            let described = describe(client, &format!("view:{project}/{view}")).await?;
            sources.insert(view.clone(), described.column_sources);
        }
        for source in sources.get(&view).into_iter().flatten().filter(|source| source.column == column) {
            let next = (source.view.clone(), source.source.clone());
            unvisited.extend(seen.insert(next.clone()).then_some(next));
            steps.push((view.clone(), source.clone()));
        }
    }
    Ok(TracedColumn { view, column, steps })
}

async fn describe(client: &Client, node: &str) -> Result<View, Error> {
    if node.starts_with("view:")
        && let Some(Definition::View(view)) = client.describe(node).await?.definition
    {
        return Ok(view);
    }
    Err(Error::Usage(format!("`--column` follows a column of a view, and `{node}` is none; write view:NAME")))
}

impl Report for TracedColumn {
    fn text(&self, page: &mut Page) {
        if self.steps.is_empty() {
            page.line(&format!("{}.{} is not computed from other columns", self.view, self.column));
        }
        let mut table = Table::new([("COLUMN", Side::Left), ("DEPENDS ON", Side::Left)]);
        for (of, ColumnSource { column, view, source }) in &self.steps {
            table.row([format!("{of}.{column}"), format!("{view}.{source}")]);
        }
        page.table(&table);
    }

    fn json(&self) -> Value {
        let steps = self.steps.iter().map(|(of, ColumnSource { column, view, source })| {
            json!({"view": of, "column": column, "source_view": view, "source_column": source})
        });
        json!({"view": self.view, "column": self.column, "steps": steps.collect::<Vec<_>>()})
    }
}
