//! `lineate get --all` and `--entities`: the features of many entities as a table.

use std::{
    collections::BTreeSet,
    io,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use arrow::{array::RecordBatch, compute::concat_batches, error::ArrowError};
use clap::Args;
use futures::{Stream, stream};
use lineate_client::{
    Client, FeatureBatch,
    v1::{BatchOrigin, Notice, Service, definition::Definition},
};
use lineate_intake::{IntakeBatches, SpineIntake, columns_among, unpacked_bytes};
use lineate_types::{DataType, FileOptions, PastTime, limits};
use serde_json::{Value, json};

use super::{
    dataset::{Saved, save},
    reading::FileArguments,
    served_model::{self, ServedModel},
};
use crate::{
    error::Error,
    inputs::Inputs,
    output::{
        Output, Page, Report, failure,
        file::{self, OutputFile},
        formulas::FormulaOption,
        notices, number,
        progress::{self, patiently},
        receiving::Receiving,
    },
};

/// Which entities are in the table, and where it is written.
#[derive(Debug, Args)]
#[group(id = "table")]
pub(super) struct TableArguments {
    /// A table of the entities in this file, directory or pattern, or in -
    #[arg(long = "entities", value_name = "FILE", group = "whose")]
    list: Option<PathBuf>,
    /// A table of all entities that have a row
    #[arg(long, group = "whose")]
    all: bool,
    #[command(flatten)]
    output: file::Destination,
    #[command(flatten)]
    formulas: FormulaOption,
}

impl TableArguments {
    /// Whether a table was asked for.
    pub(super) const fn is_wanted(&self) -> bool {
        self.all || self.list.is_some()
    }
}

/// What to look up.
pub(super) struct Wanted {
    /// A service or a model.
    pub(super) service: String,
    pub(super) at: Option<PastTime>,
}

pub(super) async fn run(
    arguments: TableArguments,
    options: FileArguments,
    wanted: Wanted,
    client: &Client,
    output: &mut Output,
) -> Result<(), Error> {
    let (started, file) = (Instant::now(), arguments.output.file());
    let mut formulas = arguments.formulas.for_file(file.as_ref().map(OutputFile::path))?;
    let (options, inputs) =
        (options.options()?, Arc::new(Inputs::find_to_read(arguments.list.as_slice()).await?));
    if let Some(file) = &file {
        file.check(inputs.same_as(file.path()))?;
    }
    let Wanted { service, at } = wanted;
    let (model, batch, intake) = match &arguments.list {
        None => match patiently(JOINING, client.get_batch(&service, at)).await {
            Ok(batch) => (batch.model.as_deref().map(served_model::node), batch, None),
            Err(refusal) => {
                let ServedModel { model, service } =
                    served_model::after(refusal.into(), client, &service, at).await?;
                (Some(model), patiently(JOINING, client.get_batch(&service, at)).await?, None)
            }
        },
        Some(_) => {
            // The files are read with the types of the service, so it must be known before the lookup.
            let (model, service) = match served_model::is_model(&service) {
                true => {
                    let found = served_model::find(client, &service, at.map(|at| at.time)).await?;
                    (Some(found.model), found.service)
                }
                false => (None, service),
            };
            let (batches, intake) = open(client, &service, inputs.clone(), options).await?;
            (model, patiently(JOINING, client.get_batch_of(&service, read(batches), at)).await?, Some(intake))
        }
    };
    let FeatureBatch { origin, features, notices, rows, .. } = batch;
    let names = rows.schema.fields().iter().map(|field| field.name().clone());
    let features = names.skip(rows.schema.fields().len().saturating_sub(features)).collect();
    let mut rows = Receiving::new(rows);
    let format = output.format();
    let warn = |column: &str, message: &str| match column {
        "" => failure::warn(message, format),
        _ => failure::warn(&format!("column `{column}`: {message}"), format),
    };
    if let Some(file) = file {
        let path = file.path().to_owned();
        let saved = save(rows, file, &mut formulas).await?;
        output.report(&Table {
            model,
            origin,
            features,
            notices,
            path,
            saved,
            elapsed: started.elapsed(),
        })?;
        formulas.warn(format);
    } else {
        while let Some(batch) = rows.next_batch().await {
            file::ndjson(&batch?, output.stream())?;
        }
        output.stream().flush()?;
        notices.iter().for_each(|notice| warn(&notice.column, &notice.message));
    }
    for notice in intake.iter().flat_map(|intake| intake.notices().of_file("")) {
        warn(&notice.column, &notice.message);
    }
    Ok(())
}

/// What the command waits for before the first rows.
const JOINING: &str = "looking up";

/// Opens files of entities. Text is read with the types that the service needs, so that a key such as `007` stays as it is.
async fn open(
    client: &Client,
    service: &str,
    inputs: Arc<Inputs>,
    options: FileOptions,
) -> Result<(IntakeBatches, SpineIntake), Error> {
    let described = match client.describe(&format!("service:{service}")).await?.definition {
        Some(Definition::Service(described)) => described,
        _ => Service::default(),
    };
    let opening = move || -> lineate_intake::Result<_> {
        let files = inputs.open_all()?;
        // Only the server knows whether times need a zone, and which other names a key has.
        let needed = described.keys.iter().chain(&described.request);
        let needed: Vec<_> = needed.filter(|column| !column.r#type.contains("timestamp")).collect();
        let names: BTreeSet<&str> = needed.iter().map(|column| column.name.as_str()).collect();
        let first = files.iter().find(|file| file.bytes() > 0).or(files.first());
        let present =
            first.map(|file| columns_among(file, &options, &names)).transpose()?.unwrap_or_default();
        let typed = needed.iter().filter(|column| present.contains(&column.name.as_str()));
        let typed =
            typed.filter_map(|column| Some((column.name.clone(), column.r#type.parse::<DataType>().ok()?)));
        let intake = SpineIntake::without_time(typed).with_file_options(options);
        Ok((intake.open_all(&files)?, intake))
    };
    progress::blocking(move |_| opening()).await?.map_err(|error| Error::Data(Box::new(error)))
}

/// Reads the entities on another thread, as many at a time as one request takes.
fn read(batches: IntakeBatches) -> impl Stream<Item = io::Result<RecordBatch>> {
    stream::try_unfold(batches, |mut batches| async move {
        let reading = tokio::task::spawn_blocking(move || (next_entities(&mut batches), batches));
        let (next, batches) = reading.await?;
        Ok(next?.map(|next| (next, batches)))
    })
}

fn next_entities(batches: &mut IntakeBatches) -> io::Result<Option<RecordBatch>> {
    let (mut read, mut rows, mut bytes) = (Vec::new(), 0, 0);
    while rows + limits::INTAKE_BATCH_ROWS <= limits::SCORED_ENTITIES && bytes < limits::PUSH_BYTES / 2 {
        let Some(batch) = batches.next().transpose().map_err(io::Error::other)? else { break };
        (rows, bytes) = (rows + batch.num_rows(), bytes + unpacked_bytes(&batch));
        read.push(batch);
    }
    let joined = read.first().map(|first| concat_batches(first.schema_ref(), &read));
    joined.transpose().map_err(|cause: ArrowError| io::Error::other(cause))
}

/// Features that were written to a file.
struct Table {
    model: Option<String>,
    origin: BatchOrigin,
    features: Vec<String>,
    notices: Vec<Notice>,
    path: PathBuf,
    saved: Saved,
    elapsed: Duration,
}

impl Table {
    /// The requested time; `None` for now.
    fn at(&self) -> Option<String> {
        (!self.origin.mode.is_empty()).then(|| number::time(self.origin.at_us))
    }
}

impl Report for Table {
    fn text(&self, page: &mut Page) {
        let Saved { rows, bytes } = self.saved;
        let features = number::counted(self.features.len() as u64, "feature");
        let title = format!("{} with {features} in {}", number::counted(rows, "row"), self.path.display());
        page.verdict(true, &title, &format!("{} · {}", number::bytes(bytes), number::elapsed(self.elapsed)));
        page.facts([
            ("model", self.model.clone().unwrap_or_default()),
            ("service", self.origin.service.clone()),
            ("at", self.at().unwrap_or_default()),
            ("mode", self.origin.mode.clone()),
            ("as of", number::time(self.origin.as_of_us)),
        ]);
        if rows == 0 {
            page.note("no entity has a row within its time to live; `--at TIME` looks up a past time");
        }
        notices::text(page, &self.notices);
    }

    fn json(&self) -> Value {
        json!({
            "service": self.origin.service,
            "model": self.model,
            "as_of": number::time(self.origin.as_of_us),
            "at": self.at(),
            "mode": number::text_or_null(&self.origin.mode),
            "features": self.features,
            "file": self.path.display().to_string(),
            "rows": self.saved.rows,
            "bytes": self.saved.bytes,
            "notices": notices::documents(&self.notices),
        })
    }
}
