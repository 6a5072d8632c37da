//! Files in bulk, one load after the other.

use bytes::Bytes;
use lineate_client::{Client, UploadSource, Uploaded, v1::LoadReport};

use super::Context;
use crate::{
    Error, Result,
    history::{Row, View},
    random::Random,
    request::ask,
    table,
};

pub(super) async fn run(context: Context, mut random: Random) -> Result<()> {
    let worked = work(&context, &mut random).await;
    context.forgive(worked)
}

async fn work(context: &Context, random: &mut Random) -> Result<()> {
    while context.goes_on() {
        let (index, files) = {
            let mut history = context.history.lock();
            let count = random.between(1, 1_500);
            let rows = history.new_rows(count, random);
            let files = files(&rows, random)?;
            (history.begin_load(files.clone(), rows), files)
        };
        let uploads = upload(&context.client, &files).await?;
        context.moments.loading.notify_waiters();
        let report = ingest(&context.client, uploads).await?;
        if report.already_loaded {
            return Err(Error::violation(format!(
                "files loaded for the first time are said to be known: {report:?}"
            )));
        }
        context.history.lock().load_done(index, Some(report));
        tokio::time::sleep(random.pause_ms(0, 60)).await;
    }
    Ok(())
}

/// Sends files.
pub(crate) async fn upload(client: &Client, files: &[(String, Bytes)]) -> Result<Vec<Uploaded>> {
    let mut sent = Vec::new();
    for (name, bytes) in files {
        let source = UploadSource::Bytes { name: name.clone(), bytes: bytes.clone() };
        sent.push(ask("uploading", client.upload(source, |_| ())).await?);
    }
    Ok(sent)
}

/// Loads files that were sent.
pub(crate) async fn ingest(client: &Client, uploads: Vec<Uploaded>) -> Result<LoadReport> {
    ask("loading files", client.ingest(View::Loaded.name(), uploads, false, |_| ())).await
}

/// The rows in one to three files of several formats.
fn files(rows: &[Row], random: &mut Random) -> Result<Vec<(String, Bytes)>> {
    let parts = random.between(1, 3) as usize;
    let mut files = Vec::new();
    for (number, part) in rows.chunks(rows.len().div_ceil(parts).max(1)).enumerate() {
        let (format, bytes) = match random.below(3) {
            0 => ("csv", table::csv(part)),
            1 => ("ndjson", table::ndjson(part)),
            _ => ("arrow", table::arrow(part)?),
        };
        files.push((format!("part-{number}.{format}"), bytes));
    }
    Ok(files)
}
