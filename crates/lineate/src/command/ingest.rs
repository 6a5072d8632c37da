//! `lineate ingest`.

mod in_place;
mod plan;

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Instant,
};

use clap::Args;
use futures::{StreamExt, TryStreamExt, stream};
use lineate_client::{
    Client, CountsFrom, IntoView, Past, UploadSource, Uploaded,
    v1::{IngestRequest, LoadReport},
};
use lineate_ledger::render::joined_lines;
use lineate_server::Embedded;
use serde_json::{Value, json};

use super::{
    Outcome,
    dataset::RowsToSend,
    reading::{FileArguments, ReadingArguments},
    withdraw,
};
use crate::{
    error::Error,
    inputs::Inputs,
    output::{
        Output, Page, Report, failure, live_models, notices, number, plain,
        progress::Bar,
        table::{Side, Table},
    },
};

const EXAMPLES: &str = "\
Examples:
  lineate ingest weather weather.parquet
  lineate ingest weather 2013/ '2014/**/*.csv.gz'    many files, one atomic load
  lineate ingest weather s3://bucket/weather/        with the credentials in the environment
  lineate ingest weather weather.parquet --plan    what would change, and for which live models
  lineate ingest orders fixed.csv --past restate   earlier labels get the corrections, too
  lineate ingest orders 2019/ --counts-from own_time    history for a view that is live
  lineate ingest plans plans.csv --replace all     the view then has only these rows
  lineate ingest spend sales.csv --column amount='Total Amount'
  lineate ingest totals --sql \"SELECT id, max(ts) AS ts, sum(x) AS x FROM sales__events GROUP BY id\"

Columns are matched by name, also in directories such as city=Bonn: keys, times, every feature, and optionally the \
boolean `__deleted`, which deletes the key and needs no features. Rows may be late and in any order. A null created time \
means the commit time. Files that the view has already are skipped. Other columns are left out, and values may have \
another type if nothing is lost. All of this is reported; docs/files.md has the rules.

History counts from its own times. Once a view is live, no row counts before it is loaded; docs/time.md has the rule. \
A correction or deletion leaves earlier labels alone. To repair wrong history, add --past restate.";

/// Loads files into a feature view, atomically
///
/// The format (Parquet, CSV, JSON or Arrow) is detected from the content. All rows of a load become visible
/// together. If any row is invalid, nothing is loaded. A load has at most 4,096 files.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The view: [project/]name[@vN]
    #[arg(value_name = "VIEW")]
    view: String,
    /// Files, directories, patterns, URLs, Delta tables or -; of rows with equal keys and times, the last wins
    #[arg(required_unless_present = "sql", value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Load the result of a query instead; its trace goes on into the views that it reads
    #[arg(long, value_name = "STATEMENT", conflicts_with = "files")]
    sql: Option<String>,
    /// Load files even if they are already in the view
    #[arg(long)]
    again: bool,
    /// Load nothing if the view has a load of this name, whatever its content; for jobs that are retried
    #[arg(long, value_name = "NAME", conflicts_with_all = ["again", "replace"], value_parser = clap::builder::NonEmptyStringValueParser::new())]
    once: Option<String>,
    /// Whether corrections `keep` the values of earlier labels, or `restate` them [default: the view's, or keep]
    #[arg(long, value_name = "WHAT")]
    past: Option<Past>,
    /// Whether the rows count from their `own_time`, as history, or from their `arrival` [default: arrival, once the view is live]
    #[arg(long, value_name = "WHEN")]
    counts_from: Option<CountsFrom>,
    /// Load nothing: count the current values that would change, and name the live models that read them
    #[arg(long)]
    plan: bool,
    /// Withdraw this load in the same step, such as load:l3, or `all` loads of the view (see `lineate withdraw`)
    #[arg(long, value_name = "LOAD")]
    replace: Option<String>,
    /// Why it is replaced; stored with the record of the withdrawal
    #[arg(long, value_name = "TEXT", requires = "replace")]
    reason: Option<String>,
    /// Do not ask before replacing
    #[arg(long, requires = "replace")]
    yes: bool,
    /// The run that made the files (see `lineate run`)
    #[arg(long, value_name = "RUN", default_value = "", hide_default_value = true)]
    run: String,
    #[command(flatten)]
    reading: ReadingArguments,
    #[command(flatten)]
    options: FileArguments,
}

pub(crate) async fn run(
    arguments: Arguments,
    client: &Client,
    embedded: Option<&Embedded>,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let mut started = Instant::now();
    let Arguments {
        view,
        files,
        sql,
        again,
        once,
        past,
        counts_from,
        plan,
        replace,
        reason,
        yes,
        run,
        reading,
        options,
    } = arguments;
    let (file_options, inputs) = (options.message()?, Inputs::find(&files).await?);
    let replaces_all = replace.as_deref() == Some("all");
    if plan && replace.is_some() && !replaces_all {
        let why = "--plan only goes with `--replace all`; for one load, use `lineate withdraw LOAD --plan`";
        return Err(Error::Usage(why.to_owned()));
    }
    if let Some(load) = replace.as_deref().filter(|_| !yes && !replaces_all) {
        withdraw::confirm_load(client, load).await?;
    }
    let (replace, reason) = (replace.unwrap_or_default(), reason.unwrap_or_default());
    let IntoView { view, columns, strict } = reading.into_view(&view);
    let result = match sql {
        Some(statement) => Some(RowsToSend::of_query(client, statement, output.format()).await?),
        None => None,
    };
    let run = match &result {
        Some(result) if !plan => client.record_query(result.inputs.clone(), &view, run).await?,
        _ => run,
    };
    let of_query = result.as_ref().map(|result| result.source.clone());
    let files: Vec<UploadSource> = inputs.files().iter().cloned().chain(of_query).collect();
    let request = IngestRequest {
        view,
        again,
        run,
        columns,
        strict,
        file_options,
        replace,
        reason,
        once: once.clone().unwrap_or_default(),
        past: past.map(|past| past.to_string()).unwrap_or_default(),
        counts_from: counts_from.map(|time| time.to_string()).unwrap_or_default(),
        unconfirmed: replaces_all && !yes,
        ..IngestRequest::default()
    };
    if plan {
        return plan::run(client, request, files, output).await;
    }
    // Only the store can tell whether `--replace all` withdraws anything.
    let mut report = offer_or_load(client, embedded, request.clone(), &files).await?;
    while let Some(planned) = report.withdrawal.as_ref().filter(|_| report.needs_confirmation) {
        withdraw::confirm(planned).await?;
        started = Instant::now();
        let confirmed =
            IngestRequest { unconfirmed: false, confirmation: report.confirmation, ..request.clone() };
        report = offer_or_load(client, embedded, confirmed, &files).await?;
    }
    let loaded = Loaded { report, elapsed: started.elapsed(), once };
    match replaces_all && loaded.report.already_loaded {
        true => output.report(&EqualLoad(&loaded))?,
        false => output.report(&loaded)?,
    }
    loaded.report.warnings.iter().for_each(|warning| failure::warn(warning, output.format()));
    Ok(Outcome::Done)
}

/// Loads files. An embedded store reads them where they are, if it can.
async fn offer_or_load(
    client: &Client,
    embedded: Option<&Embedded>,
    request: IngestRequest,
    files: &[UploadSource],
) -> Result<LoadReport, Error> {
    if let Some(store) = embedded
        && let Some(uploaded) = in_place::offer(store, files).await
    {
        let mut bar = Bar::new();
        return Ok(client.load_files(request, uploaded, |progress| bar.show(&progress)).await?);
    }
    load(client, request, files.to_vec()).await
}

/// Uploads files and loads them as the request says, with a progress bar.
pub(crate) async fn load(
    client: &Client,
    request: IngestRequest,
    files: Vec<impl Into<UploadSource>>,
) -> Result<LoadReport, Error> {
    let mut bar = Bar::new();
    let (client, uploaded) = upload(client, files, &mut bar).await?;
    Ok(client.load_files(request, uploaded, |progress| bar.show(&progress)).await?)
}

/// The files that are sent at the same time. A small one mostly waits for answers.
const UPLOADS_AT_ONCE: usize = 2;

/// Uploads files. The returned client holds them until it is dropped.
pub(super) async fn upload(
    client: &Client,
    files: Vec<impl Into<UploadSource>>,
    bar: &mut Bar,
) -> Result<(Client, Vec<Uploaded>), Error> {
    let client = client.for_load(files.len()).await?;
    let sources: Vec<UploadSource> = files.into_iter().map(Into::into).collect();
    let name = match sources.as_slice() {
        [UploadSource::File(path)] => path.file_name().unwrap_or(path.as_os_str()).to_string_lossy(),
        [] | [_] => "the rows".into(),
        several => number::counted(several.len() as u64, "file").into(),
    };
    let bytes = sources.iter().map(|source| Some(std::fs::metadata(source.path()?).ok()?.len())).sum();
    let show = Arc::new(bar.bytes(&format!("sending {}", plain(&name)), bytes));
    // A pipe may have nothing to send until the one before has ended, and the server ends an upload that pauses.
    let has_pipe = sources.iter().filter_map(UploadSource::path).any(|path| !path.is_file());
    let at_once = if has_pipe { 1 } else { UPLOADS_AT_ONCE };
    let of_all = Arc::new(AtomicU64::new(0));
    let uploads = sources.into_iter().map(|source| {
        let (show, of_all, of_file) = (show.clone(), of_all.clone(), AtomicU64::new(0));
        // An upload that begins again counts what it had sent before only once.
        client.upload(source, move |sent| {
            let more = sent.saturating_sub(of_file.fetch_max(sent, Ordering::Relaxed));
            show(of_all.fetch_add(more, Ordering::Relaxed) + more);
        })
    });
    let uploads: Vec<_> = uploads.collect();
    let uploaded = stream::iter(uploads).buffered(at_once).try_collect().await?;
    Ok((client, uploaded))
}

/// The advice about files that were skipped.
const AGAIN: &str = "unless the view has `identity: row`, --again loads them anyway";

/// A finished load, and how long the caller waited for it.
pub(crate) struct Loaded {
    pub(crate) report: LoadReport,
    pub(crate) elapsed: std::time::Duration,
    /// The name by which it is known, if it has one.
    pub(crate) once: Option<String>,
}

/// A request to replace all loads that has found the same rows in the only load of its view.
struct EqualLoad<'a>(&'a Loaded);

impl Report for EqualLoad<'_> {
    fn text(&self, page: &mut Page) {
        let report = &self.0.report;
        page.verdict(true, &format!("{} already has exactly these rows", report.view), "nothing was changed");
        page.facts([
            ("load", format!("load:l{}", report.load_id)),
            ("loaded", number::time(report.commit_time_us)),
        ]);
    }

    fn json(&self) -> Value {
        self.0.json()
    }
}

impl Report for Loaded {
    fn text(&self, page: &mut Page) {
        let report = &self.report;
        if let Some(withdrawal) = &report.withdrawal {
            withdrawal.text(page);
            page.gap();
        }
        if let Some(name) = self.once.as_ref().filter(|_| report.already_loaded) {
            let title = format!("{} already has a load named `{}`", report.view, joined_lines(name));
            page.verdict(true, &title, "nothing was loaded");
            page.facts([("loaded", number::time(report.commit_time_us)), ("record", report.record.clone())]);
            notices::text(page, &report.notices);
            return;
        }
        if report.already_loaded {
            page.verdict(true, &format!("{} already has these files", report.view), "nothing was loaded");
            page.facts([
                ("rows", number::count(report.sources.iter().map(|source| source.rows).sum())),
                ("loaded", number::time(report.commit_time_us)),
                ("record", report.record.clone()),
            ]);
            if report.sources.len() > 1 {
                self.files(page);
            }
            page.note(AGAIN);
            notices::text(page, &report.notices);
            return;
        }
        let rate = report.rows as f64 / self.elapsed.as_secs_f64().max(1e-6);
        let beside = format!("{} · {} rows/s", number::elapsed(self.elapsed), number::count(rate as u64));
        page.verdict(true, &format!("{} into {}", number::counted(report.rows, "row"), report.view), &beside);
        let tombstones =
            if report.tombstones == 0 { String::new() } else { number::count(report.tombstones) };
        page.facts([
            ("tombstones", tombstones),
            (
                "segments",
                format!("{} · {}", number::count(report.segments), number::bytes(report.segment_bytes)),
            ),
            ("committed", number::time(report.commit_time_us)),
            ("load", format!("load:l{}", report.load_id)),
            ("record", report.record.clone()),
        ]);
        self.files(page);
        let skipped = report.sources.iter().filter(|source| source.skipped).count();
        if skipped > 0 {
            let of = number::counted(report.sources.len() as u64, "file");
            page.note(&format!("skipped {skipped} of {of} that are already in the view; {AGAIN}"));
        }
        live_models::text(page, &report.live_models);
        notices::text(page, &report.notices);
    }

    fn json(&self) -> Value {
        let report = &self.report;
        let sources: Vec<Value> = report
            .sources
            .iter()
            .map(|source| {
                json!({
                    "name": source.name,
                    "format": source.format,
                    "rows": source.rows,
                    "hash": source.hash,
                    "skipped": source.skipped,
                    "commit_time": number::time_or_null(source.commit_time_us),
                    "record": number::text_or_null(&source.record),
                })
            })
            .collect();
        let mut document = json!({
            "view": report.view,
            "load_id": report.load_id,
            "already_loaded": report.already_loaded,
            "rows": report.rows,
            "tombstones": report.tombstones,
            "commit_time": number::time_or_null(report.commit_time_us),
            "segments": report.segments,
            "segment_bytes": report.segment_bytes,
            "record": number::text_or_null(&report.record),
            "sources": sources,
            "notices": notices::documents(&report.notices),
            "live_models": live_models::documents(&report.live_models),
            "warnings": report.warnings,
        });
        if let (Some(fields), Some(withdrawal)) = (document.as_object_mut(), &report.withdrawal) {
            fields.insert("withdrawal".to_owned(), withdrawal.json());
        }
        document
    }
}

impl Loaded {
    /// Each file, and its status if some were skipped.
    fn files(&self, page: &mut Page) {
        let sources = &self.report.sources;
        let any_skipped = sources.iter().any(|source| source.skipped);
        let mut columns = vec![
            ("FILE", Side::Left),
            ("FORMAT", Side::Left),
            ("ROWS", Side::Right),
            ("CONTENT", Side::Left),
        ];
        if any_skipped {
            columns.push(("LOADED", Side::Left));
        }
        let mut table = Table::new(columns);
        for source in sources {
            let mut cells = vec![
                joined_lines(&source.name),
                source.format.clone(),
                number::count(source.rows),
                number::short_hash(&source.hash),
            ];
            if any_skipped {
                cells.push(match (source.skipped, source.record == self.report.record) {
                    (false, _) => "now".to_owned(),
                    (true, true) if !self.report.already_loaded => "now, given twice".to_owned(),
                    (true, _) => number::time(source.commit_time_us),
                });
            }
            table.row(cells);
        }
        page.gap();
        page.table(&table);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use expect_test::expect;
    use lineate_client::v1::load_report::Source;

    use super::*;

    #[test]
    fn a_load_reports_its_figures_and_a_repeated_one_says_so() {
        let report = LoadReport {
            view: "weather@v1".into(),
            load_id: 3,
            rows: 26_115,
            commit_time_us: 1_370_088_000_000_000,
            segments: 16,
            segment_bytes: 500_000,
            record: "b3:11".into(),
            sources: vec![Source {
                name: "weather_log.parquet".into(),
                hash: "b3:6437b3ac38465133ffb6".into(),
                rows: 26_115,
                format: "parquet".into(),
                record: "b3:11".into(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let mut page = Page::default();
        let mut loaded = Loaded { report, elapsed: Duration::from_millis(500), once: None };
        loaded.text(&mut page);
        page.gap();
        let mut other = loaded.report.sources[0].clone();
        (other.name, other.rows, other.skipped) = ("2012.csv".into(), 4, true);
        (other.commit_time_us, other.record) = (1_338_552_000_000_000, "b3:10".into());
        loaded.report.sources.push(other);
        loaded.text(&mut page);
        page.gap();
        loaded.report.sources.pop();
        loaded.report.sources[0].skipped = true;
        loaded.report.already_loaded = true;
        loaded.text(&mut page);
        expect![[r#"
            ✓ 26,115 rows into weather@v1  500.0 ms · 52,230 rows/s
              segments   16 · 488.3 KiB
              committed  2013-06-01T12:00:00.000000Z
              load       load:l3
              record     b3:11

              FILE                  FORMAT      ROWS   CONTENT
              weather_log.parquet   parquet   26,115   b3:6437b3ac3846

            ✓ 26,115 rows into weather@v1  500.0 ms · 52,230 rows/s
              segments   16 · 488.3 KiB
              committed  2013-06-01T12:00:00.000000Z
              load       load:l3
              record     b3:11

              FILE                  FORMAT      ROWS   CONTENT           LOADED
              weather_log.parquet   parquet   26,115   b3:6437b3ac3846   now
              2012.csv              parquet        4   b3:6437b3ac3846   2012-06-01T12:00:00.000000Z
              skipped 1 of 2 files that are already in the view; unless the view has `identity: row`, --again loads them anyway

            ✓ weather@v1 already has these files  nothing was loaded
              rows    26,115
              loaded  2013-06-01T12:00:00.000000Z
              record  b3:11
              unless the view has `identity: row`, --again loads them anyway
        "#]]
        .assert_eq(page.as_str());
    }
}
