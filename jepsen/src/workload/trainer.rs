//! Training sets: each is a snapshot that holds everything acknowledged before it began.

use futures::TryStreamExt;
use lineate_client::{
    Client, UploadSource,
    v1::{CreateDatasetRequest, Dataset},
};

use super::Context;
use crate::{
    Error, Result,
    history::{Label, Shared, View},
    random::Random,
    request::ask,
    table::{self, SERVICE},
};

/// Labels of one training set.
const LABELS: usize = 400;

pub(super) async fn run(context: Context, mut random: Random) -> Result<()> {
    let worked = async {
        while context.goes_on() {
            tokio::time::sleep(random.pause_ms(50, 500)).await;
            round(&context, &mut random).await?;
        }
        Ok(())
    };
    let worked = worked.await;
    context.forgive(worked)
}

async fn round(context: &Context, random: &mut Random) -> Result<()> {
    let views = [View::Pushed, View::Loaded];
    let (labels, floors) = {
        let history = context.history.lock();
        let labels = history.labels(LABELS, random);
        let floors =
            views.map(|view| labels.iter().map(|label| history.floor(view, *label)).collect::<Vec<_>>());
        (labels, floors)
    };
    if labels.is_empty() {
        return Ok(());
    }
    let mode = if random.percent(50) { "event" } else { "" };
    context.moments.training.notify_waiters();
    let dataset = train(&context.client, &context.history, "train", mode, &labels, None).await?;
    let (found, values) = pull(&context.client, &dataset).await?;
    if found != labels {
        return Err(Error::violation(format!(
            "the labels of {} are not those that were sent",
            reference(&dataset)
        )));
    }
    let history = context.history.lock();
    for ((view, floors), values) in views.into_iter().zip(floors).zip(values) {
        for ((label, value), floor) in labels.iter().zip(values).zip(floors) {
            let possible = history.can_be(view, *label, floor, value);
            possible.map_err(|why| Error::violation(format!("{}: {why}", reference(&dataset))))?;
        }
    }
    Ok(())
}

/// A training set's name and version.
pub(crate) fn reference(dataset: &Dataset) -> String {
    format!("{}@v{}", dataset.name, dataset.version)
}

/// Makes a training set and records it in the history.
///
/// # Errors
/// The server refuses or is gone.
pub async fn train(
    client: &Client,
    history: &Shared,
    name: &str,
    mode: &'static str,
    labels: &[Label],
    snapshot_us: Option<i64>,
) -> Result<Dataset> {
    let spine = table::spine(labels)?;
    let index = history.lock().begin_training(name, mode, spine.clone());
    let source = UploadSource::Bytes { name: "spine.arrow".into(), bytes: spine };
    let uploaded = ask("uploading a spine", client.upload(source, |_| ())).await?;
    let request = CreateDatasetRequest {
        name: name.into(),
        service: SERVICE.into(),
        mode: mode.into(),
        snapshot_us,
        ..CreateDatasetRequest::default()
    };
    // On the heap, since an unoptimised build has several copies of it in the frame of each caller.
    let making = Box::pin(ask("making a training set", client.create_dataset(request, uploaded, |_| ())));
    let dataset = making.await?;
    history.lock().training_done(index, dataset.clone());
    Ok(dataset)
}

/// The rows of a training set: its labels, and the values of both views.
///
/// # Errors
/// The server is gone, or the rows make no sense.
pub async fn pull(client: &Client, dataset: &Dataset) -> Result<(Vec<Label>, [Vec<Option<i64>>; 2])> {
    let name = reference(dataset);
    let rows = ask(format!("pulling {name}"), client.pull_dataset(&name)).await?;
    let batches: Vec<_> = ask(format!("pulling {name}"), rows.try_collect()).await?;
    let (mut labels, mut values) = (Vec::new(), [Vec::new(), Vec::new()]);
    for batch in &batches {
        labels.extend(table::labels(batch)?);
        for (values, view) in values.iter_mut().zip([View::Pushed, View::Loaded]) {
            values.extend(table::values(batch, view)?);
        }
    }
    Ok((labels, values))
}
