//! `lineate dataset certify`.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use arrow::{
    array::{Array, AsArray, RecordBatch},
    datatypes::{TimestampMicrosecondType, UInt64Type},
};
use clap::Args;
use lineate_client::{
    Client,
    v1::{Dataset, Target, View},
};
use lineate_evidence::{
    archive::{EVIDENCE, LEAK_SCRIPTS, SQL_SCRIPT, WINDOWS_SCRIPT},
    certificate::{DatasetEvidence, Obstacle, RowTally},
};
use lineate_types::{ErrorKind, HasKind, TimestampUs};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{Outcome, corrected, pull, uncorrected};
use crate::{
    command::evidence,
    error::Error,
    output::{
        Output, Page, Report,
        file::{OutputFile, RowFile},
        formulas::Formulas,
        number,
        progress::Bar,
        receiving::Receiving,
    },
};

const EXAMPLES: &str = "\
Examples:
  lineate dataset certify trips@v1 --output trips
  python trips/leaks.py

The directory gets the evidence, the training set, and all rows of its views. leaks.py compares their hashes with the signed ledger, and \
names every value that is not what was known at the time of its label. It needs no server, and shares no code with this program.

That proves the join, under the times that the rows state. It cannot show that these times are true: a row can have values that became \
known later, such as the total of its day. `lineate dataset leaks` searches for such values.

It first repeats the join and hashes the rows. It writes nothing, and names the cause, if they differ, or if an erasure or a retention has \
removed what leaks.py needs. If leaks.py lacks a correction that a value depends on, it writes the directory, and exits with 1.";

/// What leaks.py imports.
const PACKAGES: &str = "blake3 cbor2 cryptography duckdb numpy pyarrow";

/// Writes everything that shows, without the store, that a training set was joined correctly by the times that its rows state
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
    let Dataset {
        project,
        name,
        version,
        rows,
        views,
        service,
        mode,
        snapshot_us,
        files,
        targets,
        parts,
        rows_removed_us,
        ..
    } = client.show_dataset(&name).await?;
    let dataset = format!("{project}/{name}@v{version}");
    let refusal = |why: String| Error::Uncertifiable { dataset: dataset.clone(), why };
    if rows_removed_us.is_some() {
        return Err(refusal("its rows were removed; create it again".to_owned()));
    }
    if parts.is_some() {
        let remedy = format!("`lineate dataset verify {dataset}` repeats its join");
        return Err(refusal(format!("{}; {remedy}", Obstacle::InParts)));
    }
    check_shared_views(client, &dataset, &views).await?;
    let evidence = write_evidence(client, &dataset, part.path()).await?;
    let evidence = DatasetEvidence::read(&evidence).map_err(|obstacle| match obstacle {
        Obstacle::RowsErased { .. } => refusal(format!("{obstacle}; create it again")),
        _ => refusal(obstacle.to_string()),
    })?;
    let views = views_with_rows(client, &project, views).await?;
    // What the evidence lacks is found before any rows are downloaded.
    let (mut tallies, mut causes) = (Vec::new(), Vec::new());
    for view in &views {
        match evidence.tally(&format!("{}/{}", view.project, view.name), view.version) {
            Ok(tally) => tallies.push(tally),
            Err(obstacle) => causes.push(with_cause(&obstacle, view)),
        }
    }
    if !causes.is_empty() {
        return Err(refusal(causes.join(". Also, ")));
    }
    let corrected = corrected_columns(client, &project, &service, &targets, &|_| true).await?;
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
    let mut reads_commit_times = false;
    for (view, mut tally) in views.iter().zip(tallies) {
        let file =
            part.path().join("views").join(evidence.file_of_rows(&view.project, &view.name, view.version));
        let lacks_created_times = write_rows(client, view, file, &mut tally).await?;
        reads_commit_times |= match if mode.is_empty() { &view.default_mode } else { &mode }.as_str() {
            // The commit time stands in for a missing created time in the order of versions, too.
            "event" => lacks_created_times && view.created_time.is_some() && view.identity.is_some(),
            "known" => lacks_created_times,
            _ => true,
        };
        if let Err(obstacle) = tally.finish() {
            let view = corrected::view(client, &view.project, &title(view)).await?;
            return Err(refusal(with_cause(&obstacle, &view)));
        }
    }
    let is_joined = |one: &corrected::Corrected<'_>| matches!(one.origin, corrected::Origin::Joined(_));
    let needs_join = !corrected.is_empty()
        && !corrected::columns(client, &project, &service, &is_joined).await?.is_empty();
    let equal = rehearse(client, &dataset, needs_join).await?.map_err(refusal)?;
    if client.show_dataset(&dataset).await?.files != files {
        return Err(refusal("an erasure has changed it meanwhile".to_owned()));
    }
    let not_recomputed = match corrected.is_empty() {
        true => Vec::new(),
        false => {
            let differs =
                |one: &corrected::Corrected<'_>| uncorrected::differs(one, part.path(), &evidence, &equal);
            corrected_columns(client, &project, &service, &targets, &differs).await?
        }
    };
    lineate_os::rename_closed(part.path(), &directory).map_err(|source| unwritten(&directory, source))?;
    let was_clock_ahead = snapshot_us != evidence.snapshot().0 && reads_commit_times;
    let (views, elapsed) = (views.iter().map(title).collect(), started.elapsed());
    let report = Certified {
        dataset,
        directory,
        rows,
        views,
        corrected,
        not_recomputed,
        was_clock_ahead,
        gaps: evidence.accepted_gaps(),
        elapsed,
    };
    output.report(&report)?;
    Ok(if report.passes() { Outcome::Done } else { Outcome::NotVerified })
}

/// Refuses a caller that only has a share of a view, because the hashes of the ledger cover whole rows.
async fn check_shared_views(client: &Client, dataset: &str, views: &[String]) -> Result<(), Error> {
    for view in views.iter().filter(|view| view.contains('/')) {
        if let Err(refusal) = client.describe(&format!("view:{view}")).await
            && refusal.kind() == ErrorKind::PermissionDenied
        {
            let why = format!("a certificate has all rows and columns of {view}, and {refusal}");
            return Err(Error::Uncertifiable { dataset: dataset.to_owned(), why });
        }
    }
    Ok(())
}

/// The features and the targets whose corrections count.
async fn corrected_columns(
    client: &Client,
    project: &str,
    service: &str,
    targets: &[Target],
    counts: corrected::Counts<'_>,
) -> Result<Vec<String>, Error> {
    let mut columns = corrected::columns(client, project, service, counts).await?;
    for target in targets {
        let Some((view, feature)) = target.feature.split_once('.') else { continue };
        let view = corrected::view(client, project, view).await?;
        if !view.events.is_empty() && corrected::corrects_sql(view.revision) {
            let events = corrected::view(client, project, &view.events).await?;
            if corrected::of_aggregates(&view, &events, counts).contains(&feature) {
                columns.push(target.name.clone());
            }
        }
    }
    Ok(columns)
}

/// Has the server do what the checker will do: hash the rows, and compute the values from them. Returns the on-demand features that have
/// the same values without corrections, if it was asked for them. The inner error says what differs.
async fn rehearse(
    client: &Client,
    dataset: &str,
    without_corrections: bool,
) -> Result<Result<Vec<String>, String>, Error> {
    let mut bar = Bar::new();
    let hashed = client.check_row_hashes(dataset, |progress| bar.show(&progress)).await?;
    if let Some(problem) = hashed.problems.into_iter().next() {
        return Ok(Err(problem));
    }
    match client.verify_dataset_with(dataset, without_corrections, |progress| bar.show(&progress)).await {
        Ok(report) if report.verified => Ok(Ok(report.equal_without_corrections)),
        Ok(_) => Ok(Err(format!(
            "its files or a repeated join differ from its record; `lineate dataset verify {dataset}` says how"
        ))),
        // It was made from rows that are gone.
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Err(format!("{error}; create it again"))),
        Err(error) => Err(error.into()),
    }
}

/// Describes views, and replaces each view of aggregates with the view of its events.
async fn views_with_rows(client: &Client, project: &str, names: Vec<String>) -> Result<Vec<View>, Error> {
    let mut found: Vec<View> = Vec::new();
    for name in names {
        let mut view = corrected::view(client, project, &name).await?;
        if !view.events.is_empty() {
            view = corrected::view(client, &view.project, &view.events).await?;
        }
        if found.iter().all(|known| known.record != view.record) {
            found.push(view);
        }
    }
    Ok(found)
}

fn title(view: &View) -> String {
    format!("{}@v{}", view.name, view.version)
}

/// Writes all rows of a view to a file, and counts them. Returns whether some of them have no created time.
async fn write_rows(
    client: &Client,
    view: &View,
    path: PathBuf,
    tally: &mut RowTally,
) -> Result<bool, Error> {
    let name = format!("{}/{}@v{}", view.project, view.name, tally.version());
    let mut rows = Receiving::new(client.pull_recorded_view(&name).await?).for_file();
    let mut file = RowFile::create(OutputFile::new(path, false), &rows.schema())?;
    let mut lacks_created_times = false;
    while let Some(batch) = rows.next_batch().await {
        let batch = batch?;
        // The time from which a row counts follows its event time. The definition can name a column from which that is only copied.
        let created = view.created_time.as_ref().and(batch.columns().get(view.keys.len() + 1));
        lacks_created_times |= created.is_none_or(|times| times.null_count() > 0);
        let lacking =
            || lineate_client::Error::Answer(format!("the rows of {name} lack their loads or times"));
        count(&batch, tally).ok_or_else(lacking)?;
        file.write(&batch)?;
    }
    // Releases the terminal, because finishing a large file can take long.
    drop(rows);
    file.finish()?;
    Ok(lacks_created_times)
}

/// Returns `None` if a column is missing.
fn count(batch: &RecordBatch, tally: &mut RowTally) -> Option<()> {
    let times = |name: &str| batch.column_by_name(name)?.as_primitive_opt::<TimestampMicrosecondType>();
    let loads = batch.column_by_name("__load")?.as_primitive_opt::<UInt64Type>()?;
    // Servers that know no withdrawals lack this column.
    let mut withdrawn = times("__withdrawn").into_iter().flatten();
    for (load, committed) in loads.iter().zip(times("__commit_time")?.values()) {
        tally.add(load, *committed, withdrawn.next().flatten());
    }
    Some(())
}

/// Says why a view lacks rows or their hash, and what to do.
fn with_cause(obstacle: &Obstacle, view: &View) -> String {
    let rehash = format!("`lineate rehash {}/{}`", view.project, title(view));
    match (obstacle, view.removed_before_us) {
        (Obstacle::RowsMissing { .. }, Some(time)) => {
            let time = number::time(time);
            format!(
                "{obstacle}, because its retention has removed those before {time}; an operator can record a hash of the others with \
                 {rehash}"
            )
        }
        (Obstacle::RowsMissing { .. }, None) => {
            format!("{obstacle}; an erasure may be in progress, or else `lineate verify` finds the damage")
        }
        (Obstacle::Unhashed { .. } | Obstacle::RestUnhashed(_), _) => {
            format!("{obstacle}; an operator can record one with {rehash}")
        }
        _ => obstacle.to_string(),
    }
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

/// Writes the evidence and the scripts, and returns the bytes of the evidence.
async fn write_evidence(client: &Client, dataset: &str, directory: &Path) -> Result<Vec<u8>, Error> {
    let files = evidence::collect(client, &format!("dataset:{dataset}"), false).await?;
    let scripts = LEAK_SCRIPTS.into_iter().chain([WINDOWS_SCRIPT, SQL_SCRIPT]);
    let scripts = scripts.map(|(name, content)| (name, content.as_bytes()));
    for (name, content) in
        files.iter().map(|file| (file.name.as_str(), file.content.as_slice())).chain(scripts)
    {
        let path = directory.join(name);
        fs::write(&path, content).map_err(|source| unwritten(&path, source))?;
    }
    Ok(files.into_iter().filter(|file| file.name == EVIDENCE).flat_map(|file| file.content).collect())
}

fn unwritten(path: &Path, source: std::io::Error) -> Error {
    Error::File { action: "write", path: path.to_owned(), source }
}

struct Certified {
    dataset: String,
    directory: PathBuf,
    rows: u64,
    views: Vec<String>,
    /// The columns to which a correction of SQL applies, and those of them in which it can change a value.
    corrected: Vec<String>,
    not_recomputed: Vec<String>,
    /// Whether commit times that it can depend on were corrected.
    was_clock_ahead: bool,
    /// The views whose sources went on after a gap, and when that was accepted.
    gaps: Vec<(String, TimestampUs)>,
    elapsed: Duration,
}

impl Certified {
    fn passes(&self) -> bool {
        self.not_recomputed.is_empty() && !self.was_clock_ahead
    }
}

impl Report for Certified {
    fn text(&self, page: &mut Page) {
        let views = number::counted(self.views.len() as u64, "view");
        let title = format!("{} and {views} in {}", self.dataset, self.directory.display());
        let title = if self.passes() { title } else { format!("{title}, which may not pass its check") };
        page.verdict(self.passes(), &title, &number::elapsed(self.elapsed));
        page.note("its check covers the join, by the times that the rows state, and not whether these times are true");
        page.note(&format!("search for values from later times: lineate dataset leaks {}", self.dataset));
        page.note(&format!(
            "check it without the store: python {}",
            self.directory.join("leaks.py").display()
        ));
        page.note(&format!("it needs: pip install {PACKAGES}"));
        page.note(
            "for SQL expressions, as in `where` or on-demand features, also: pip install datafusion tzdata",
        );
        if !self.not_recomputed.is_empty() {
            let columns = self.not_recomputed.join(", ");
            page.note(&format!(
                "it lacks the store's corrections to SQL, so these columns are not recomputed: {columns}"
            ));
        }
        for (view, time) in &self.gaps {
            page.note(&format!(
                "{view} may lack or repeat rows, because a gap in its source was accepted at {time}"
            ));
        }
        if self.was_clock_ahead {
            page.note("it lacks the corrections of the store's clock, and reports values as wrong that depend on them");
        }
    }

    fn json(&self) -> Value {
        let Self { dataset, directory, rows, views, corrected, not_recomputed, was_clock_ahead, .. } = self;
        let gaps =
            self.gaps.iter().map(|(view, time)| json!({"view": view, "accepted_at": time.to_string()}));
        json!({
            "dataset": dataset,
            "directory": directory.display().to_string(),
            "rows": rows,
            "views": views,
            "certified": self.passes(),
            "corrected_columns": corrected,
            "not_recomputed_columns": not_recomputed,
            "corrected_clock": was_clock_ahead,
            // There is no certificate unless the server has compared the rows with their hashes.
            "rows_hashed": true,
            "accepted_gaps": gaps.collect::<Vec<Value>>(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_package_that_the_script_imports_is_named() {
        let own = "bisect calendar collections contextlib copy dataclasses datetime decimal fractions functools heapq json math pathlib re \
                   itertools struct sys typing zoneinfo added_sql verify hashes windows";
        let lines =
            LEAK_SCRIPTS.iter().chain([&WINDOWS_SCRIPT, &SQL_SCRIPT]).flat_map(|(_, script)| script.lines());
        let imports = lines.filter(|line| line.starts_with("import ") || line.starts_with("from "));
        let modules = imports.filter_map(|line| line.split([' ', '.']).nth(1));
        let missing: Vec<&str> = modules
            .filter(|module| own.split(' ').chain(PACKAGES.split(' ')).all(|known| known != *module))
            .collect();
        assert_eq!(missing, [""; 0]);
    }
}
