//! The page at `/`: what is in the store, or how to begin.

use lineate_ledger::graph::Node;
use lineate_node::api::NodeStatus;
use lineate_proto::v1::{Definition, ListModelsRequest, View, definition::Definition as Kind};
use lineate_service::{App, Result, catalog, datasets, models, views};
use lineate_types::TimestampUs;

use crate::html::{Cell, Page, grouped};

/// Records in the table of the latest ones.
const LATEST: usize = 20;
const FIRST_STEPS: &str = "\
lineate infer sales.csv > sales.yaml      # a definition for your data
lineate apply sales.yaml
lineate ingest sales sales.csv
lineate get sales_model --entity KEY=VALUE";

/// The overview.
///
/// # Errors
/// A definition cannot be read.
pub(super) fn page(app: &App, status: &NodeStatus) -> Result<String> {
    let mut page = Page::new("Feature store");
    page.quiet(&format!(
        "{} rows, {} records in the ledger; serving since {}",
        grouped(status.sealed_rows + status.open_rows),
        grouped(status.ledger_entries),
        seconds(app.started()),
    ));
    let definitions = catalog::list(app, "")?.definitions;
    if definitions.is_empty() {
        page.paragraph("Nothing is defined yet. To begin:");
        page.commands(FIRST_STEPS);
        return Ok(page.finish(true));
    }
    views(app, &mut page, &definitions);
    services(&mut page, &definitions);
    training_sets(app, &mut page);
    trained_models(app, &mut page)?;
    latest(app, &mut page);
    Ok(page.finish(true))
}

fn views(app: &App, page: &mut Page, definitions: &[Definition]) {
    let rows = views::rows::totals(app);
    page.heading("Feature views");
    let views = definitions.iter().filter_map(|definition| match &definition.definition {
        Some(Kind::View(view)) => Some(view),
        _ => None,
    });
    let row = |view: &View| {
        let node = format!("view:{}/{}@v{}", view.project, view.name, view.version);
        let count = match view.events.as_str() {
            "" => Cell::Number(rows.get(&node).copied().unwrap_or(0)),
            events => Cell::Text(format!("computed from {events}")),
        };
        let keys = view.keys.iter().map(|key| key.name.as_str()).collect::<Vec<_>>().join(", ");
        let owner = view.annotations.as_ref().and_then(|beside| beside.owner.clone()).unwrap_or_default();
        let text = format!("{}/{}@v{}", view.project, view.name, view.version);
        vec![
            Cell::Node { node, text },
            Cell::Text(keys),
            Cell::Number(view.features.len() as u64),
            count,
            Cell::Text(owner),
        ]
    };
    page.table(&["View", "Keys", "Features", "Rows", "Owner"], views.map(row));
}

fn services(page: &mut Page, definitions: &[Definition]) {
    let services = definitions.iter().filter_map(|definition| match &definition.definition {
        Some(Kind::Service(service)) => Some(vec![
            Cell::Node {
                node: format!("service:{}/{}@v{}", service.project, service.name, service.version),
                text: format!("{}/{}@v{}", service.project, service.name, service.version),
            },
            Cell::Text(service.keys.iter().map(|key| key.name.as_str()).collect::<Vec<_>>().join(", ")),
            Cell::Number(service.features.len() as u64),
        ]),
        _ => None,
    });
    page.heading("Feature services");
    page.table(&["Service", "Looked up by", "Features"], services);
}

fn training_sets(app: &App, page: &mut Page) {
    let sets = datasets::list(app, "", false);
    page.heading("Training sets");
    if sets.is_empty() {
        page.quiet("None yet: lineate dataset create NAME --spine LABELS --service SERVICE");
        return;
    }
    let row = |set: lineate_proto::v1::Dataset| {
        let text = format!("{}/{}@v{}", set.project, set.name, set.version);
        vec![
            Cell::Node { node: format!("dataset:{text}"), text },
            Cell::Text(set.service),
            Cell::Number(set.rows),
            Cell::Text(seconds(TimestampUs(set.commit_time_us))),
        ]
    };
    page.table(&["Training set", "Service", "Rows", "Created"], sets.into_iter().map(row));
}

fn trained_models(app: &App, page: &mut Page) -> Result<()> {
    let models = models::list(app, &ListModelsRequest::default())?.models;
    page.heading("Models");
    if models.is_empty() {
        page.quiet("None yet: lineate model register NAME --dataset TRAINING_SET");
        return Ok(());
    }
    let row = |model: lineate_proto::v1::Model| {
        let text = format!("{}/{}@v{}", model.project, model.name, model.version);
        let metrics = model.metrics.iter().map(|(name, value)| format!("{name} {value}"));
        vec![
            Cell::Node { node: format!("model:{text}"), text },
            Cell::Text(model.aliases.join(", ")),
            Cell::Text(model.datasets.join(", ")),
            Cell::Text(metrics.collect::<Vec<_>>().join(", ")),
        ]
    };
    page.table(&["Model", "Aliases", "Trained on", "Metrics"], models.into_iter().map(row));
    Ok(())
}

fn latest(app: &App, page: &mut Page) {
    let latest = app.records().latest(LATEST);
    page.heading("Latest records");
    let row = |node: Node| {
        vec![
            Cell::Node { node: node.id.to_string(), text: node.title() },
            Cell::Text(seconds(node.commit_time)),
        ]
    };
    page.table(&["Record", "When"], latest.into_iter().map(row));
}

/// A time without the fraction of its second.
pub(super) fn seconds(time: TimestampUs) -> String {
    let text = time.to_string();
    match text.split_once('.') {
        Some((seconds, _)) => format!("{}Z", seconds.replace('T', " ")),
        None => text,
    }
}
