//! Finds what late rows would change: training sets, their columns, and the models that were made with them.

use std::sync::Arc;

use lineate_ledger::{Record, record};
use lineate_node::api::{Freshness, OnProgress};
use lineate_proto::v1::{
    RecallEvent, RecallReply, RecallRequest,
    recall_event::Event,
    recall_reply::{ChangedColumn, ChangedDataset},
};
use lineate_state::meta::DatasetState;
use lineate_training::{Corrections, Recall};
use lineate_types::{TimestampUs, VersionedName};

use crate::{
    App, Error, Result, blocking, lineage,
    messages::{self, parse},
    streams::{Events, work},
};

/// Compares the training sets that the caller may read with the rows of a load, or with those of a view since a time.
///
/// # Errors
/// The node has no rows or there are too many, or there are too many heavy requests.
pub async fn datasets(app: &App, request: RecallRequest) -> Result<RecallReply> {
    let _permit = app.heavy_permit()?;
    compare(app, request, Arc::new(|_| ())).await
}

/// Like [`datasets`], but streams progress first.
///
/// # Errors
/// There are too many heavy requests. Other errors end the stream.
pub fn with_progress(app: &App, request: RecallRequest) -> Result<Events<RecallEvent>> {
    let worker = app.clone();
    work::run(
        app,
        |progress| async move { compare(&worker, request, progress).await },
        |progress| RecallEvent { event: Some(Event::Progress(progress)) },
        |report| RecallEvent { event: Some(Event::Report(report)) },
    )
}

async fn compare(app: &App, request: RecallRequest, progress: OnProgress) -> Result<RecallReply> {
    let now = app.node().lookups().lookup_time(None, Freshness::default()).await?.read_point();
    let asking = app.clone();
    let (corrections, datasets) = blocking(move || {
        let corrections = corrections(&asking, &request, now)?;
        let meta = asking.node().meta().read();
        let readable = meta.datasets().filter(|state| asking.may_use(&state.draft.project));
        Ok((corrections, readable.cloned().collect::<Vec<DatasetState>>()))
    })
    .await?;
    let view = format!("{}/{}", corrections.project, corrections.view);
    let recall = lineate_training::recall(app.node(), corrections, datasets, progress).await?;
    let app = app.clone();
    blocking(move || Ok(reply(&app, view, recall))).await
}

/// The rows that a request is about. `now` is a time up to which all rows can be read.
fn corrections(app: &App, request: &RecallRequest, now: TimestampUs) -> Result<Corrections> {
    let wanted = lineage::checked_node(app, &request.node)?;
    let since = parse::time(request.since_us);
    let clock_corrections = app.node().time().clock_corrections();
    let meta = app.node().meta().read();
    let ledger = meta.ledger();
    let node = meta.resolve(&wanted)?;
    let before = |time: TimestampUs| TimestampUs(time.0 - 1);
    let (view, after, up_to) = match ledger.record(&node.id)? {
        Some(Record::View(_)) => {
            let after = since.map_or(TimestampUs::MIN, |since| clock_corrections.commit_time_at(since));
            (node.id, after, now)
        }
        Some(Record::Load(load)) if since.is_none() => {
            (load.view, before(load.commit_time), load.commit_time)
        }
        Some(Record::Seal(seal)) if since.is_none() => {
            (seal.view, before(seal.first_commit), seal.last_commit)
        }
        _ => {
            return Err(Error::Invalid(format!(
                "`{}` names no rows; name a load, or a view with or without a time",
                request.node
            )));
        }
    };
    let Some(Record::View(record::View { project, name, version, .. })) = ledger.record(&view)? else {
        return Err(Error::Stopped(format!("the record of the view of `{}` is missing", request.node)));
    };
    let catalog = meta.catalog();
    let defined = catalog.view(&project, &VersionedName { name: name.clone(), version: Some(version) }).ok();
    if let Some(events) = defined.and_then(|view| catalog.view_by_id(view.aggregates()?.events)) {
        return Err(Error::Invalid(format!(
            "{name}@v{version} has no rows; name its events, `view:{project}/{}`, to find the aggregates that late ones change",
            events.name
        )));
    }
    Ok(Corrections { project, view: name, after, up_to })
}

fn reply(app: &App, view: String, recall: Recall) -> RecallReply {
    let Recall { rows, checked, changed } = recall;
    let datasets = changed.into_iter().map(|changed| {
        let DatasetState { version, record, draft, .. } = changed.dataset;
        let models =
            app.node().records().made_with(record).into_iter().filter(|title| title.starts_with("model:"));
        let column = |(name, changed)| ChangedColumn { name, changed };
        ChangedDataset {
            dataset: format!("dataset:{}/{}@v{version}", draft.project, draft.name),
            rows: draft.rows,
            changed: changed.labels,
            columns: changed.columns.into_iter().map(column).collect(),
            models: models.collect(),
        }
    });
    RecallReply {
        view,
        rows,
        compared: checked,
        datasets: datasets.collect(),
        checkpoint: Some(messages::newest_checkpoint(app.node().meta().read().ledger())),
    }
}
