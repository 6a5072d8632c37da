//! `lineate push`.

mod files;

use std::{
    cell::RefCell,
    collections::VecDeque,
    fmt,
    fs::Metadata,
    io::{self, IsTerminal},
    path::{Path, PathBuf},
    time::Instant,
};

use clap::Args;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use lineate_client::{
    Client, CountsFrom, IntoView, Past, PushSummary, Rows,
    v1::{self, Progress, PushOpen, progress::Unit},
};
use lineate_intake::is_json_lines;
use lineate_types::NoticeCode;
use serde_json::{Value, json};
use tokio::{
    fs::File,
    io::{AsyncRead, AsyncReadExt},
};

use self::files::PushedFiles;
use super::{
    Outcome,
    reading::{FileArguments, ReadingArguments},
};
use crate::{
    error::Error,
    inputs::{Inputs, STANDARD_INPUT, name_of},
    output::{Output, Page, Report, notices, number, progress::Bar, silence::Claim},
    rows,
};

const EXAMPLES: &str = "\
Examples:
  lineate push weather rows.ndjson
  tail -f rows.ndjson | lineate push weather
  echo '{\"origin\":\"JFK\",\"event_timestamp\":\"2013-06-01T12:00:00Z\",\"temp\":21.5}' | lineate push weather

Each line is an object with every column of the view. Others are left out and reported. `\"__deleted\": true` deletes \
the key and needs no features.

History counts from its own times. Once a view is live, no row counts before it is pushed; docs/time.md has the rule. \
A correction or deletion leaves earlier labels alone. To repair wrong history, add --past restate.

Rows are sent in batches. Each batch is atomic, and durable when acknowledged. If a line is rejected, earlier batches \
stay written, and the error says up to which line. After a lost connection the push continues, and nothing is written \
twice.

Other formats, and several files, are read as by `lineate ingest`: to their end, before any row is written.";

/// How many bytes show a format: a byte order mark, and the beginning of an object.
const TELLING_BYTES: usize = 5;
/// The most bytes that are read to find them.
const HEAD_BYTES: usize = 64 * 1024;

/// Streams rows into a feature view: JSON objects, one per line, or files
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The view: [project/]name[@vN]
    #[arg(value_name = "VIEW")]
    view: String,
    /// Files, directories, patterns, URLs, or - for standard input
    #[arg(default_value = "-", value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Take features that rows lack as null, instead of refusing them
    #[arg(long)]
    allow_absent: bool,
    /// Whether corrections `keep` the values of earlier labels, or `restate` them [default: the view's, or keep]
    #[arg(long, value_name = "WHAT")]
    past: Option<Past>,
    /// Whether the rows count from their `own_time`, as history, or from their `arrival` [default: arrival, once the view is live]
    #[arg(long, value_name = "WHEN")]
    counts_from: Option<CountsFrom>,
    #[command(flatten)]
    reading: ReadingArguments,
    #[command(flatten)]
    options: FileArguments,
}

pub(crate) async fn run(
    arguments: Arguments,
    client: &Client,
    output: &mut Output,
    interrupted: impl Future<Output = ()>,
) -> Result<Outcome, Error> {
    let Arguments { view, files, allow_absent, past, counts_from, reading, options } = arguments;
    let IntoView { view, columns, strict } = reading.into_view(&view);
    let (started, file_options) = (Instant::now(), options.message()?);
    let past = past.map(|past| past.to_string()).unwrap_or_default();
    let counts_from = counts_from.map(|time| time.to_string()).unwrap_or_default();
    let open = PushOpen {
        view: view.clone(),
        session: None,
        columns,
        strict,
        file_options,
        allow_absent,
        past,
        counts_from,
    };
    let written = RefCell::new(Written { view: view.clone(), ..Written::default() });
    let push = Push { client, open, written: &written };
    let summary = tokio::select! {
        pushed = push.all(&files) => pushed?,
        () = interrupted => return Err(Error::Interrupted { written: Box::new(written.take()) }),
    };
    output.report(&Pushed { view, summary, elapsed: started.elapsed() })?;
    Ok(Outcome::Done)
}

/// A push in progress.
struct Push<'a> {
    client: &'a Client,
    open: PushOpen,
    written: &'a RefCell<Written>,
}

type Reader = Box<dyn AsyncRead + Send + Unpin>;

impl Push<'_> {
    /// Streams one file or pipe with lines of JSON. Reads anything else as files.
    async fn all(&self, paths: &[PathBuf]) -> Result<PushSummary, Error> {
        match paths {
            [path] if path.as_os_str() == STANDARD_INPUT => {
                let _claim = std::io::stdin().is_terminal().then(Claim::take);
                self.stream(path, Box::new(tokio::io::stdin()), None).await
            }
            [path] if crate::remote::url_of(path).is_none() && path.exists() && !path.is_dir() => {
                let inputs = if path.is_file() { Inputs::find(paths).await? } else { Inputs::default() };
                if path.metadata().is_ok_and(|file| file.is_file() && file.len() == 0) {
                    // As a stream, a failed export would pass for no lines of JSON.
                    inputs.open(0)?.format()?;
                }
                if inputs.files().iter().any(|file| !lineate_intake::partitions_in(&file.name()).is_empty()) {
                    let files = PushedFiles::new(self.client, &self.open, inputs).await?;
                    if files.has_partitions()? {
                        return self.files(files).await;
                    }
                }
                // Opening a pipe blocks until there is a writer.
                let opened = File::open(path).await;
                let file =
                    opened.map_err(|source| Error::File { action: "read", path: path.clone(), source })?;
                let bytes =
                    file.metadata().await.ok().filter(Metadata::is_file).map(|metadata| metadata.len());
                self.written.borrow_mut().file = path.to_str().map(str::to_owned);
                self.stream(path, Box::new(file), bytes).await
            }
            _ => self.files(self.files_of(paths).await?).await,
        }
    }

    /// Pushes what a reader returns. `bytes` is the size of its file, unless it is a pipe.
    async fn stream(&self, path: &Path, reader: Reader, bytes: Option<u64>) -> Result<PushSummary, Error> {
        // The push begins before the first bytes come, so that a wrong view is reported at once. It has no rows if they are not JSON.
        let other = RefCell::new(None);
        let lines = stream::once(peek(reader)).map_ok(|(is_json, reader)| {
            if is_json {
                return rows::batches(reader).left_stream();
            }
            other.replace(Some(reader));
            stream::empty().right_stream()
        });
        let summary = self.lines(lines.try_flatten(), bytes).await?;
        let Some(reader) = other.take() else { return Ok(summary) };
        if bytes.is_some() {
            return self.files(self.files_of(&[path.to_owned()]).await?).await;
        }
        let mut inputs = Inputs::default();
        inputs.add_copy(name_of(path), reader).await?;
        self.files(PushedFiles::new(self.client, &self.open, inputs).await?).await
    }

    async fn lines(
        &self,
        batches: impl Stream<Item = io::Result<Rows>>,
        bytes: Option<u64>,
    ) -> Result<PushSummary, Error> {
        let (mut bar, mut progress) =
            (Bar::new(), pushing(bytes, if bytes.is_some() { Unit::Bytes } else { Unit::Rows }));
        // The last lines and the sizes of the batches that were not answered yet, oldest first.
        let unanswered = RefCell::new(VecDeque::new());
        let batches = batches.inspect_ok(|batch| {
            unanswered.borrow_mut().push_back((rows::last_line(batch), rows::size(batch)))
        });
        let pushed = self.client.push_with(self.open.clone(), batches, |ack| {
            let mut written = self.written.borrow_mut();
            written.rows += ack.rows;
            let (last_line, size) = unanswered.borrow_mut().pop_front().unwrap_or((written.lines, 0));
            written.lines = last_line;
            if bytes.is_some() {
                progress.done += size;
                progress.rows = written.rows;
            } else {
                progress.done = written.rows;
            }
            bar.show(&progress);
        });
        pushed.await.map_err(|source| self.failed(source))
    }

    async fn files_of(&self, paths: &[PathBuf]) -> Result<PushedFiles, Error> {
        PushedFiles::new(self.client, &self.open, Inputs::find_to_read(paths).await?).await
    }

    async fn files(&self, files: PushedFiles) -> Result<PushSummary, Error> {
        let (rows, notices) = files.check().await?;
        let (files, unread) = files.with_earlier_columns(self.client, &self.open, &notices).await?;
        let (mut bar, mut progress) = (Bar::new(), pushing(Some(rows), Unit::Rows));
        // The rows are converted and checked, so the server only has to find their columns, and to derive created times in their zone.
        let zone = self.open.file_options.as_ref().map(|stated| v1::FileOptions {
            time_zone: stated.time_zone.clone(),
            ..v1::FileOptions::default()
        });
        let open = PushOpen { strict: false, file_options: zone, allow_absent: false, ..self.open.clone() };
        let pushed = self.client.push_with(open, files.batches(), |ack| {
            self.written.borrow_mut().rows += ack.rows;
            progress.done += ack.rows;
            bar.show(&progress);
        });
        let mut summary = pushed.await.map_err(|refusal| {
            let explained = unread.iter().find_map(|columns| columns.explain(&refusal));
            self.failed(explained.unwrap_or(refusal))
        })?;
        // The check has already reported the columns that only earlier versions take.
        summary.notices.retain(|notice| notice.known_code() != Some(NoticeCode::ColumnIgnored));
        summary.notices.splice(..0, notices);
        Ok(summary)
    }

    fn failed(&self, source: lineate_client::Error) -> Error {
        Error::Push { written: Box::new(self.written.take()), source }
    }
}

fn pushing(total: Option<u64>, unit: Unit) -> Progress {
    Progress { phase: "pushing".to_owned(), total, unit: unit.into(), ..Progress::default() }
}

/// Waits for enough bytes to tell whether they are lines of JSON. The returned reader begins with them.
async fn peek(mut reader: Reader) -> io::Result<(bool, Reader)> {
    let mut head = Vec::with_capacity(HEAD_BYTES);
    while head.trim_ascii_start().len() < TELLING_BYTES && head.len() < HEAD_BYTES {
        if reader.read_buf(&mut head).await? == 0 {
            break;
        }
    }
    Ok((is_json_lines(&head), Box::new(io::Cursor::new(head).chain(reader))))
}

/// What a push wrote before it failed: the rows of its first lines.
#[derive(Debug, Default)]
pub(crate) struct Written {
    /// The view, as given by the caller.
    pub(crate) view: String,
    /// The file, unless it was standard input.
    pub(crate) file: Option<String>,
    /// The number of durable rows.
    pub(crate) rows: u64,
    /// The last line that is durable, from 1; 0 if there is none, or if the rows are not lines of JSON.
    pub(crate) lines: u64,
}

impl Written {
    /// As details of a JSON error.
    pub(crate) fn figures(&self) -> [(String, String); 2] {
        [("rows_written", self.rows), ("lines_written", self.lines)]
            .map(|(name, figure)| (name.to_owned(), figure.to_string()))
    }

    /// How to continue after a partial push. `mend` is set if a line was rejected.
    pub(crate) fn hint(&self, mend: bool) -> Option<String> {
        if self.lines == 0 {
            return None;
        }
        let (next, file) = (self.lines + 1, self.file.as_deref().unwrap_or("FILE"));
        let mend = if mend { "correct the line, then " } else { "" };
        Some(format!(
            "{mend}push from line {next} on: `tail -n +{next} {file} | lineate push {} -`",
            self.view
        ))
    }
}

impl fmt::Display for Written {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.lines {
            0 if self.rows == 0 => f.write_str("nothing is written"),
            0 => write!(f, "the rows 1 to {} are written", self.rows),
            lines => {
                let rows = number::counted(self.rows, "row");
                let verb = if self.rows == 1 { "is" } else { "are" };
                write!(f, "the {rows} of the lines 1 to {lines} {verb} written")
            }
        }
    }
}

/// A finished push, and how long the caller waited for it.
pub(crate) struct Pushed {
    pub(crate) view: String,
    pub(crate) summary: PushSummary,
    pub(crate) elapsed: std::time::Duration,
}

impl Report for Pushed {
    fn text(&self, page: &mut Page) {
        let summary = &self.summary;
        let rate = summary.rows as f64 / self.elapsed.as_secs_f64().max(1e-6);
        let beside = format!("{} · {} rows/s", number::elapsed(self.elapsed), number::count(rate as u64));
        page.verdict(true, &format!("{} into {}", number::counted(summary.rows, "row"), self.view), &beside);
        let repeated =
            if summary.duplicates == 0 { String::new() } else { number::count(summary.duplicates) };
        page.facts([
            ("batches", number::count(summary.batches)),
            ("repeated", repeated),
            ("committed", summary.last_commit_us.map_or(String::new(), number::time)),
            ("session", format!("s{} epoch {}", summary.session.session_id, summary.session.epoch)),
        ]);
        notices::text(page, &summary.notices);
    }

    fn json(&self) -> Value {
        let summary = &self.summary;
        let session = json!({"id": summary.session.session_id, "epoch": summary.session.epoch});
        json!({
            "view": self.view,
            "rows": summary.rows,
            "batches": summary.batches,
            "repeated_batches": summary.duplicates,
            "last_commit_time": summary.last_commit_us.map(number::time),
            "session": session,
            "notices": notices::documents(&summary.notices),
        })
    }
}
