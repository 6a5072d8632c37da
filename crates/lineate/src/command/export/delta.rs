//! Brings a Delta table up to date with a view.

use std::time::Instant;

use futures::StreamExt;
use lineate_client::{
    Client, schema_of,
    v1::{self, Progress, RowCounts, progress::Unit},
};
use lineate_delta::{HeldFile, NewVersion, Plan, RowRange, Source, Table, Vacuumed, vacuum_at};
use lineate_os::Place;
use lineate_types::DurationUs;
use serde_json::{Value, json};

use super::super::Outcome;
use crate::{
    error::Error,
    output::{Output, Page, Report, number, progress::Bar},
};

/// How often an export restarts if another one changed the table, or a write changed rows that it has read.
const ATTEMPTS: u32 = 8;

/// What to export.
pub(super) struct Export {
    pub(super) view: String,
    pub(super) place: Place,
    /// Whether other rows in the table are replaced.
    pub(super) force: bool,
    /// For how long files that are deleted have been unused.
    pub(super) vacuum: Option<DurationUs>,
}

/// A table that has the rows of a view.
struct Updated {
    version: u64,
    /// The time up to which it has them.
    time_us: i64,
    rows: u64,
    /// How many rows were written.
    written: u64,
}

pub(super) async fn run(client: &Client, export: &Export, output: &mut Output) -> Result<Outcome, Error> {
    let started = Instant::now();
    let updated = update(client, export).await?;
    let vacuumed = export.vacuum.map(|unused_for| vacuum_at(&export.place, unused_for)).transpose()?;
    let took = number::elapsed(started.elapsed());
    output.report(&Exported { export, updated, vacuumed, took })?;
    Ok(Outcome::Done)
}

async fn update(client: &Client, export: &Export) -> Result<Updated, Error> {
    for _ in 0..ATTEMPTS {
        if let Some(updated) = try_to_update(client, export).await? {
            return Ok(updated);
        }
    }
    Err(lineate_delta::Error::Busy { path: export.place.path.clone() }.into())
}

/// Writes the next version of the table, unless it is up to date. `None` if another export was faster, or the rows changed meanwhile.
async fn try_to_update(client: &Client, export: &Export) -> Result<Option<Updated>, Error> {
    let Export { view, place, force, .. } = export;
    let table = Table::open_at(place)?;
    table.check_is_not_linked()?;
    let held = table.up_to_us();
    let ranges = [RowRange::committed(0, held), RowRange::committed(held, i64::MAX)];
    let counted = client.count_rows(view, ranges.map(message).to_vec()).await?;
    let [earlier, new]: [u64; 2] =
        counted.rows.as_slice().try_into().expect("invariant: there is a count for each range");
    let source = Source {
        store: counted.store_id.clone(),
        view: format!("{}/{}", counted.project, counted.view),
        content: counted.content.clone(),
    };
    if !force {
        table.check_is_of(&source)?;
    }
    let updated = |version: u64, written: u64| Updated {
        version,
        time_us: counted.time_us,
        rows: earlier + new,
        written,
    };
    let kept = table.files_of(&source);
    let plan = match &kept {
        None => Plan::anew(table.paths(), counted.up_to_us, earlier + new),
        Some(files) => {
            let stored = stored_rows(client, view, files, earlier).await?;
            Plan::update(files, &stored, RowRange::committed(held, counted.up_to_us), new)
        }
    };
    if let Some(version) = table.version().filter(|_| kept.is_some() && plan.replacements.is_empty()) {
        return Ok(Some(updated(version, 0)));
    }
    let next = NewVersion::begin(table, source, &*schema_of(&counted)?, counted.up_to_us)?;
    let (next, written) = write(client, &counted, &plan, next).await?;
    // A repair or withdrawal since the count gives pushed corrections earlier times. Without that write, the table would leak them.
    if client.count_rows(view, Vec::new()).await?.content != counted.content {
        return Ok(None);
    }
    Ok(next.commit()?.map(|version| updated(version, written)))
}

/// How many rows of each file the store has. It has fewer than the file if some were removed, by a retention or to erase a person. `all` is
/// how many it has of all files together.
async fn stored_rows(client: &Client, view: &str, files: &[HeldFile], all: u64) -> Result<Vec<u64>, Error> {
    let held: Vec<u64> = files.iter().map(|file| file.rows).collect();
    // Usually nothing was removed, and one number shows it.
    if held.iter().sum::<u64>() == all {
        return Ok(held);
    }
    Ok(client.count_rows(view, files.iter().map(|file| message(file.range)).collect()).await?.rows)
}

/// Writes the files of a plan, with a bar. Returns the number of their rows, too.
async fn write(
    client: &Client,
    counted: &RowCounts,
    plan: &Plan,
    mut next: NewVersion,
) -> Result<(NewVersion, u64), Error> {
    let mut bar = Bar::new();
    let mut progress = Progress {
        phase: "writing".to_owned(),
        total: Some(plan.rows()),
        unit: Unit::Rows.into(),
        ..Progress::default()
    };
    for replacement in &plan.replacements {
        let mut files = Vec::with_capacity(replacement.new.len());
        for range in &replacement.new {
            let mut file = next.file(*range)?;
            let mut rows = client.pull_row_range(counted, message(*range)).await?;
            while let Some(batch) = rows.next().await {
                let batch = batch?;
                file.write(&batch)?;
                progress.done += batch.num_rows() as u64;
                bar.show(&progress);
            }
            files.extend(file.finish()?);
        }
        next.replace(replacement, files);
    }
    Ok((next, progress.done))
}

fn message(range: RowRange) -> v1::RowRange {
    let RowRange { after_us, up_to_us, first_bucket, end_bucket } = range;
    v1::RowRange { after_us, up_to_us, first_bucket: first_bucket.into(), end_bucket: end_bucket.into() }
}

struct Exported<'e> {
    export: &'e Export,
    updated: Updated,
    vacuumed: Option<Vacuumed>,
    took: String,
}

impl Report for Exported<'_> {
    fn text(&self, page: &mut Page) {
        let Self { export: Export { view, place, .. }, updated, vacuumed, took } = self;
        let title = format!("{} of {view} in {}", number::counted(updated.rows, "row"), place.path.display());
        let written = match updated.written {
            0 => "up to date".to_owned(),
            written => format!("{} written", number::counted(written, "row")),
        };
        page.verdict(true, &title, &format!("{written} · {took}"));
        let deleted = vacuumed.map_or(String::new(), |Vacuumed { files, bytes }| {
            format!("{} · {}", number::counted(files, "file"), number::bytes(bytes))
        });
        page.facts([
            ("version", updated.version.to_string()),
            ("up to", number::time(updated.time_us)),
            ("deleted", deleted),
        ]);
    }

    fn json(&self) -> Value {
        let Self { export: Export { view, place, .. }, updated, vacuumed, .. } = self;
        json!({
            "view": view,
            "directory": place.path.display().to_string(),
            "version": updated.version,
            "up_to": number::time(updated.time_us),
            "rows": updated.rows,
            "written_rows": updated.written,
            "deleted_files": vacuumed.map(|vacuumed| vacuumed.files),
            "deleted_bytes": vacuumed.map(|vacuumed| vacuumed.bytes),
        })
    }
}
