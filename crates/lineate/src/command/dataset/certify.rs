//! `lineate dataset certify`.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use clap::Args;
use lineate_client::{
    Client,
    v1::{Dataset, definition::Definition},
};
use lineate_evidence::archive::{LEAK_SCRIPTS, WINDOWS_SCRIPT};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{Outcome, corrected, pull, save};
use crate::{
    command::evidence,
    error::Error,
    output::{Output, Page, Report, file::OutputFile, formulas::Formulas, number, receiving::Receiving},
};

const EXAMPLES: &str = "\
Examples:
  lineate dataset certify trips@v1 --output trips
  python trips/leaks.py

The directory gets the evidence, the training set, and all rows of its views. leaks.py compares their hashes with the signed ledger, and \
names every value that is not what was known at the time of its label. It needs no server, and shares no code with this program.";

/// What leaks.py imports.
const PACKAGES: &str = "blake3 cbor2 cryptography duckdb numpy pyarrow";

/// Writes everything that shows, without the store, that no value of a training set comes from after its label
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The training set: [project/]name[@vN]
    #[arg(value_name = "NAME[@vN]")]
    name: String,
    /// The directory, which must not exist
    #[arg(long, value_name = "DIR")]
    output: PathBuf,
}

pub(crate) async fn run(
    arguments: Arguments,
    client: &Client,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let Arguments { name, output: directory } = arguments;
    let started = Instant::now();
    let part = begin(&directory)?;
    let Dataset { project, name, version, rows, views, service, .. } = client.show_dataset(&name).await?;
    let dataset = format!("{project}/{name}@v{version}");
    let views = views_with_rows(client, &project, views).await?;
    write_evidence(client, &dataset, part.path()).await?;
    let corrected = corrected::columns(client, &project, &service).await?;
    if !corrected.is_empty() {
        let path = part.path().join("corrected.txt");
        fs::write(&path, corrected.join("\n") + "\n").map_err(|source| unwritten(&path, source))?;
    }
    pull::into_file(
        client,
        &dataset,
        OutputFile::new(part.path().join("rows.parquet"), false),
        &mut Formulas::default(),
    )
    .await?;
    for view in &views {
        let file = part.path().join("views").join(format!("{view}.parquet"));
        let rows = client.pull_recorded_view(&format!("{project}/{view}")).await?;
        save(Receiving::new(rows), OutputFile::new(file, false), &mut Formulas::default()).await?;
    }
    lineate_os::rename_closed(part.path(), &directory).map_err(|source| unwritten(&directory, source))?;
    output.report(&Certified { dataset, directory, rows, views, corrected, elapsed: started.elapsed() })?;
    Ok(Outcome::Done)
}

/// Replaces each view of aggregates with the view of its events.
async fn views_with_rows(client: &Client, project: &str, views: Vec<String>) -> Result<Vec<String>, Error> {
    let mut found = Vec::new();
    for view in views {
        let view = match client.describe(&format!("view:{project}/{view}")).await?.definition {
            Some(Definition::View(described)) if !described.events.is_empty() => described.events,
            _ => view,
        };
        if !found.contains(&view) {
            found.push(view);
        }
    }
    Ok(found)
}

/// A temporary directory next to the target. It is removed unless it is renamed to the target.
fn begin(directory: &Path) -> Result<TempDir, Error> {
    if directory.symlink_metadata().is_ok() {
        return Err(Error::Usage(format!("{} exists; name a new directory", directory.display())));
    }
    let parent = directory.parent().filter(|parent| !parent.as_os_str().is_empty());
    let part = lineate_os::temporary_directory()
        .prefix(".lineate-")
        .suffix(".part")
        .tempdir_in(parent.unwrap_or(Path::new(".")))
        .map_err(|source| unwritten(directory, source))?;
    fs::create_dir(part.path().join("views")).map_err(|source| unwritten(directory, source))?;
    Ok(part)
}

async fn write_evidence(client: &Client, dataset: &str, directory: &Path) -> Result<(), Error> {
    let files = evidence::collect(client, &format!("dataset:{dataset}"), false).await?;
    let scripts =
        LEAK_SCRIPTS.into_iter().chain([WINDOWS_SCRIPT]).map(|(name, content)| (name, content.as_bytes()));
    let files = files.iter().map(|file| (file.name.as_str(), file.content.as_slice())).chain(scripts);
    for (name, content) in files {
        let path = directory.join(name);
        fs::write(&path, content).map_err(|source| unwritten(&path, source))?;
    }
    Ok(())
}

fn unwritten(path: &Path, source: std::io::Error) -> Error {
    Error::File { action: "write", path: path.to_owned(), source }
}

struct Certified {
    dataset: String,
    directory: PathBuf,
    rows: u64,
    views: Vec<String>,
    corrected: Vec<String>,
    elapsed: Duration,
}

impl Report for Certified {
    fn text(&self, page: &mut Page) {
        let views = number::counted(self.views.len() as u64, "view");
        let title = format!("{} and {views} in {}", self.dataset, self.directory.display());
        page.verdict(true, &title, &number::elapsed(self.elapsed));
        page.note(&format!(
            "check it without the store: python {}",
            self.directory.join("leaks.py").display()
        ));
        page.note(&format!("it needs: pip install {PACKAGES}"));
        if !self.corrected.is_empty() {
            page.note(&format!("it lacks the store's corrections to SQL, and names these columns as not recomputed if one matters: {}", self.corrected.join(", ")));
        }
    }

    fn json(&self) -> Value {
        let Self { dataset, directory, rows, views, corrected, .. } = self;
        json!({"dataset": dataset, "directory": directory.display().to_string(), "rows": rows, "views": views, "corrected_columns": corrected})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_package_that_the_script_imports_is_named() {
        let own = "bisect collections dataclasses decimal fractions math pathlib struct sys typing verify hashes windows";
        let lines = LEAK_SCRIPTS.iter().chain([&WINDOWS_SCRIPT]).flat_map(|(_, script)| script.lines());
        let imports = lines.filter(|line| line.starts_with("import ") || line.starts_with("from "));
        let modules = imports.filter_map(|line| line.split([' ', '.']).nth(1));
        let missing: Vec<&str> = modules
            .filter(|module| own.split(' ').chain(PACKAGES.split(' ')).all(|known| known != *module))
            .collect();
        assert_eq!(missing, [""; 0]);
    }
}
