//! The page of one node of the lineage graph: its columns, what it was made from, and what was made from it.

use lineate_proto::v1::{Column, Direction, Node, TraceReply, TraceRequest, definition::Definition as Kind};
use lineate_service::{App, Result, catalog, lineage};
use lineate_types::TimestampUs;

use crate::{
    html::{Cell, Page},
    overview::seconds,
};

/// Nodes of each direction.
const NODES: u32 = 200;

/// The page of a node, named as on the command line.
///
/// # Errors
/// There is no such node.
pub(super) fn page(app: &App, name: &str) -> Result<String> {
    let trace = |direction: Direction| {
        let request = TraceRequest {
            node: name.to_owned(),
            direction: direction.into(),
            limit: NODES,
            ..TraceRequest::default()
        };
        lineage::trace(app, &request)
    };
    let (made_from, used_by) = (trace(Direction::Up)?, trace(Direction::Down)?);
    let own = made_from.nodes.iter().find(|node| node.depth == 0);
    let title = own.map_or(name, |node| node.title.as_str());
    let mut page = Page::new(title);
    if let Some(own) = own {
        let note = own.note.as_deref().map_or(String::new(), |note| format!("{note}; "));
        page.quiet(&format!("{note}recorded {}, {}", seconds(TimestampUs(own.commit_time_us)), own.id));
    }
    columns(app, &mut page, title);
    page.heading("Made from");
    nodes(&mut page, &made_from, "Nothing.");
    page.heading("Used by");
    nodes(&mut page, &used_by, "Nothing yet.");
    Ok(page.finish(false))
}

/// The keys and features of a view, or the columns of a service.
fn columns(app: &App, page: &mut Page, title: &str) {
    let Ok(definition) = catalog::describe(app, title) else { return };
    let typed = |column: &Column| vec![Cell::Text(column.name.clone()), Cell::Text(column.r#type.clone())];
    match definition.definition {
        Some(Kind::View(view)) if !view.events.is_empty() => {
            page.heading("Keys and aggregates");
            page.quiet(&format!("They are computed from the events of {}.", view.events));
            let keys = view.keys.iter().map(|key| (key, "key"));
            let summaries = view.aggregates.iter().map(|aggregate| aggregate.summary.as_str());
            let row = |(column, from): (&Column, &str)| {
                typed(column).into_iter().chain([Cell::Text(from.to_owned())]).collect::<Vec<Cell>>()
            };
            page.table(&["Column", "Type", "From"], keys.chain(view.features.iter().zip(summaries)).map(row));
        }
        Some(Kind::View(view)) => {
            page.heading("Keys and features");
            page.table(&["Column", "Type"], view.keys.iter().chain(&view.features).map(typed));
        }
        Some(Kind::Service(service)) => {
            page.heading("Features");
            let row = |feature: &lineate_proto::v1::service::Feature| {
                let from = match feature.expression.as_str() {
                    "" => format!("{}.{}", feature.view, feature.feature),
                    expression => expression.to_owned(),
                };
                vec![Cell::Text(feature.column.clone()), Cell::Text(feature.r#type.clone()), Cell::Text(from)]
            };
            page.table(&["Column", "Type", "From"], service.features.iter().map(row));
        }
        _ => {}
    }
}

/// The nodes of a walk but the first, nearest first.
fn nodes(page: &mut Page, walk: &TraceReply, nothing: &str) {
    let found: Vec<&Node> = walk.nodes.iter().filter(|node| node.depth > 0).collect();
    if found.is_empty() {
        page.quiet(nothing);
        return;
    }
    let row = |node: &Node| {
        let rows = node.rows.map_or_else(|| Cell::Text(String::new()), Cell::Number);
        vec![
            Cell::Node { node: node.id.clone(), text: node.title.clone() },
            Cell::Text(node.note.clone().unwrap_or_default()),
            rows,
            Cell::Number(node.depth.into()),
        ]
    };
    page.table(&["Node", "Note", "Rows", "Steps away"], found.into_iter().map(row));
    if !walk.complete {
        page.quiet("There are more; `lineate trace` shows them all.");
    }
}
