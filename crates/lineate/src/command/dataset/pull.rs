//! `lineate dataset pull`.

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use clap::Args;
use lineate_client::{Client, DatasetRows, v1::Dataset};
use lineate_types::SPLIT_PARTS;
use serde_json::{Value, json};

use super::super::Outcome;
use crate::{
    error::Error,
    output::{
        Output, Page, Report,
        file::{self, FileFormat, OutputFile, ReceivedFile, RowFile},
        formulas::{FormulaOption, Formulas},
        number,
        progress::Bar,
        receiving::Receiving,
    },
};

const EXAMPLES: &str = "\
Examples:
  lineate dataset pull delays --output delays.parquet
  lineate dataset pull delays --split test --output test.parquet
  lineate dataset pull delays@v1 | head -3          NDJSON on standard output

From Python: pyarrow.flight.connect('grpc://127.0.0.1:7401'), then get_flight_info with the path \
['dataset', 'delays'] and do_get for each endpoint.";

/// Downloads a training set, in the order of its spine, to a file or as NDJSON to standard output
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The training set: [project/]name[@vN]
    #[arg(value_name = "NAME[@vN]")]
    name: String,
    /// Only one part of a training set that was created with --split
    #[arg(long, value_name = "PART", value_parser = SPLIT_PARTS)]
    split: Option<String>,
    #[command(flatten)]
    output: file::Destination,
    #[command(flatten)]
    formulas: FormulaOption,
}

pub(crate) async fn run(
    arguments: Arguments,
    client: &Client,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let file = arguments.output.file();
    let mut formulas = arguments.formulas.for_file(file.as_ref().map(OutputFile::path))?;
    let (name, part) = (arguments.name, arguments.split.as_deref());
    match file {
        Some(file) => {
            let pulled = match part {
                None => into_file(client, &name, file, &mut formulas).await?,
                Some(_) => {
                    file.check(None)?;
                    let (started, path) = (Instant::now(), file.path().to_owned());
                    let rows = Receiving::new(open(client, &name, part).await?);
                    let Saved { rows, bytes } = save(rows, file, &mut formulas).await?;
                    Pulled { name, path, rows, bytes, elapsed: started.elapsed() }
                }
            };
            output.report(&pulled)?;
            formulas.warn(output.format());
        }
        None => {
            let mut rows = Receiving::new(open(client, &name, part).await?);
            while let Some(batch) = rows.next_batch().await {
                file::ndjson(&batch?, output.stream())?;
            }
            output.stream().flush()?;
        }
    }
    Ok(Outcome::Done)
}

/// Opens the rows of a training set, or of one part of its split.
async fn open(client: &Client, name: &str, part: Option<&str>) -> Result<DatasetRows, Error> {
    let Some(part) = part else { return Ok(client.pull_dataset(name).await?) };
    let Dataset { project, name, version, split, .. } = client.show_dataset(name).await?;
    if split.is_empty() {
        let remedy = "create a new version with `lineate dataset create --split`";
        return Err(Error::Usage(format!("{name}@v{version} is not split; {remedy}")));
    }
    Ok(client.pull_dataset(&format!("{project}/{name}@v{version}")).await?.of_split(part))
}

/// Rows that were written to a file.
pub(crate) struct Pulled {
    name: String,
    path: PathBuf,
    rows: u64,
    bytes: u64,
    elapsed: Duration,
}

/// Writes a training set to a file, with a bar.
pub(crate) async fn into_file(
    client: &Client,
    name: &str,
    output: OutputFile,
    formulas: &mut Formulas,
) -> Result<Pulled, Error> {
    output.check(None)?;
    let (started, path) = (Instant::now(), output.path().to_owned());
    let Saved { rows, bytes } = match output.format()? {
        FileFormat::Parquet => download(client, name, output).await?,
        _ => save(Receiving::new(client.pull_dataset(name).await?), output, formulas).await?,
    };
    Ok(Pulled { name: name.to_owned(), path, rows, bytes, elapsed: started.elapsed() })
}

/// What a file holds.
pub(crate) struct Saved {
    pub(crate) rows: u64,
    pub(crate) bytes: u64,
}

/// Copies the stored Parquet file, with a bar.
async fn download(client: &Client, name: &str, output: OutputFile) -> Result<Saved, Error> {
    let mut stored = client.download_dataset(name).await?;
    let mut file = ReceivedFile::create(output)?;
    let mut bar = Bar::new();
    let show = bar.bytes("writing", Some(stored.bytes));
    let mut done = 0;
    while let Some(bytes) = stored.next().await? {
        file.write(&bytes)?;
        done += bytes.len() as u64;
        show(done);
    }
    Ok(Saved { rows: stored.rows, bytes: file.finish()? })
}

/// Writes rows to a file, with a bar.
pub(crate) async fn save(
    rows: Receiving,
    output: OutputFile,
    formulas: &mut Formulas,
) -> Result<Saved, Error> {
    let mut rows = rows.for_file();
    let mut file = RowFile::create(output, &formulas.header(rows.schema()))?;
    while let Some(batch) = rows.next_batch().await {
        file.write(&formulas.rows(batch?))?;
    }
    let received = rows.received();
    // Releases the terminal, because finishing a large file can take long.
    drop(rows);
    Ok(Saved { rows: received, bytes: file.finish()? })
}

impl Report for Pulled {
    fn text(&self, page: &mut Page) {
        let rows = number::counted(self.rows, "row");
        page.verdict(
            true,
            &format!("{rows} of {} in {}", self.name, self.path.display()),
            &format!("{} · {}", number::bytes(self.bytes), number::elapsed(self.elapsed)),
        );
    }

    fn json(&self) -> Value {
        json!({
            "dataset": self.name,
            "file": self.path.display().to_string(),
            "rows": self.rows,
            "bytes": self.bytes,
        })
    }
}
