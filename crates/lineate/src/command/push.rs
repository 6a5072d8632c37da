//! `lineate push`.

use std::{
    cell::RefCell, collections::VecDeque, fmt, io::IsTerminal, path::PathBuf, pin::pin, time::Instant,
};

use clap::Args;
use futures::TryStreamExt;
use lineate_client::{
    Client, PushSummary,
    v1::{Progress, progress::Unit},
};
use serde_json::{Value, json};
use tokio::{fs::File, io::AsyncRead};

use super::{Outcome, reading::ReadingArguments};
use crate::{
    error::Error,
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

Rows are sent in batches. Each batch is atomic, and durable when acknowledged. If a line is rejected, earlier batches \
stay written, and the error says up to which line. After a lost connection the push continues, and nothing is written \
twice.";

/// Streams rows into a feature view: JSON objects, one per line
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The view: [project/]name[@vN]
    #[arg(value_name = "VIEW")]
    view: String,
    /// The file to read, or - for standard input
    #[arg(default_value = "-", value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    reading: ReadingArguments,
}

pub(crate) async fn run(
    arguments: Arguments,
    client: &Client,
    output: &mut Output,
    interrupted: impl Future<Output = ()>,
) -> Result<Outcome, Error> {
    let mut written = Written { view: arguments.view.clone(), ..Written::default() };
    let mut interrupted = pin!(interrupted);
    let is_typed = arguments.file.as_os_str() == "-" && std::io::stdin().is_terminal();
    let _claim = is_typed.then(Claim::take);
    // The size of the file, unless it is a pipe.
    let mut bytes = None;
    let reader: Box<dyn AsyncRead + Send + Unpin> = match arguments.file.to_str() {
        Some("-") => Box::new(tokio::io::stdin()),
        name => {
            written.file = name.map(str::to_owned);
            // Opening a pipe blocks until there is a writer.
            let opened = tokio::select! {
                opened = File::open(&arguments.file) => opened,
                () = &mut interrupted => return Err(Error::Interrupted { written: Box::new(written) }),
            };
            let path = arguments.file.clone();
            let file = opened.map_err(|source| Error::File { action: "read", path, source })?;
            let metadata = file.metadata().await.ok().filter(std::fs::Metadata::is_file);
            bytes = metadata.map(|metadata| metadata.len());
            Box::new(file)
        }
    };
    let started = Instant::now();
    let mut bar = Bar::new();
    let mut progress = Progress {
        phase: "pushing".to_owned(),
        done: 0,
        total: bytes,
        unit: if bytes.is_some() { Unit::Bytes } else { Unit::Rows }.into(),
        ..Progress::default()
    };
    // The last lines and the sizes of the batches that were not answered yet, oldest first.
    let unanswered = RefCell::new(VecDeque::new());
    let batches = rows::batches(reader)
        .inspect_ok(|batch| unanswered.borrow_mut().push_back((rows::last_line(batch), rows::size(batch))));
    let into = arguments.reading.into_view(&arguments.view);
    let pushing = client.push(into, batches, |ack| {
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
    let pushed = tokio::select! {
        pushed = pushing => Some(pushed),
        () = &mut interrupted => None,
    };
    drop(bar);
    let Some(pushed) = pushed else { return Err(Error::Interrupted { written: Box::new(written) }) };
    let summary = pushed.map_err(|source| Error::Push { written: Box::new(written), source })?;
    output.report(&Pushed { view: arguments.view, summary, elapsed: started.elapsed() })?;
    Ok(Outcome::Done)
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
    /// The last line that is durable, from 1; 0 if there is none.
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
            0 => f.write_str("nothing is written"),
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
            // Its name in format 2.
            "writer": session,
            "notices": notices::documents(&summary.notices),
        })
    }
}
