//! `lineate fill`.

mod values;

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use clap::Args;
use lineate_client::{
    Client,
    v1::{FillReport, FillRequest, fill_report},
};
use lineate_types::{NameError, NoticeCode, VersionedName};
use serde_json::{Value, json};

use super::{
    Outcome,
    reading::{FileArguments, ReadingArguments},
};
use crate::{
    error::Error,
    output::{
        Output, Page, Report, notices, number,
        progress::Bar,
        table::{Side, Table},
    },
};

const EXAMPLES: &str = "\
Examples:
  lineate fill weather             the newest version, from all earlier ones
  lineate fill weather@v3 --from v1
  lineate fill climate --from weather    another view, such as one that was renamed
  lineate fill weather --from weather_held    release the held rows that pass today's rules
  lineate fill weather --values wind.csv    a new feature, for the rows that are there

Features are matched by name, also if they were renamed (`was:`); new ones are null. Values may have another type if nothing \
is lost. If a value does not fit, the rows of that version are not loaded. Event times and created times stay.

The rows count as written now. So training sets with `--mode served` see them from now on, because the version served \
none of them before.

Rows that the version has already are left out, so the command can be repeated. Of rows with the same key and times, the \
one that was written last wins.

A file for --values has the keys, the event time and some features. Copies of the rows with equal keys and times are loaded with \
these values; rows of the file without such a row are reported and left out. If the file lacks the created time, a value is for all \
rows of its event time. For events, the file also has the columns of their identity, and all versions of an event get its values.";

/// Fills a version of a view with rows of earlier versions or another view, or with values from files
#[derive(Debug, Args)]
#[command(
    after_help = EXAMPLES,
    mut_arg("columns", |argument| argument.requires("values")),
    mut_arg("strict", |argument| argument.requires("values")),
    mut_group("file_options", |group| group.requires("values"))
)]
pub(crate) struct Arguments {
    /// The view: [project/]name[@vN]
    #[arg(value_name = "VIEW")]
    view: String,
    /// Take only the rows of this earlier version, or of another view with the same entity
    #[arg(long, value_name = "vN|VIEW[@vN]", value_parser = source)]
    from: Option<Source>,
    /// Set the features in these files, in the rows of the view that have equal keys and times
    #[arg(long, value_name = "FILE", num_args = 1.., conflicts_with = "from")]
    values: Vec<PathBuf>,
    /// The run that made these files (see `lineate run`)
    #[arg(long, value_name = "RUN", requires = "values")]
    run: Option<String>,
    #[command(flatten)]
    reading: ReadingArguments,
    #[command(flatten)]
    options: FileArguments,
}

/// Where rows come from.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Source {
    /// An earlier version of the view.
    Version(u32),
    /// A version of another view.
    View(VersionedName),
}

fn source(text: &str) -> Result<Source, String> {
    match text.strip_prefix('v').unwrap_or(text).parse::<u32>() {
        Ok(0) => Err("versions begin with v1".to_owned()),
        Ok(version) => Ok(Source::Version(version)),
        Err(_) => text.parse().map(Source::View).map_err(|cause: NameError| {
            format!("expected a version, such as v1, or another view of the same project: {cause}")
        }),
    }
}

pub(crate) async fn run(
    arguments: Arguments,
    client: &Client,
    output: &mut Output,
) -> Result<Outcome, Error> {
    if !arguments.values.is_empty() {
        return values::run(arguments, client, output).await;
    }
    let (started, mut bar) = (Instant::now(), Bar::new());
    let mut request = FillRequest { view: arguments.view, ..FillRequest::default() };
    match arguments.from {
        None => {}
        Some(Source::Version(version)) => request.from_version = version,
        Some(Source::View(view)) => request.from_view = view.to_string(),
    }
    let report = client.fill(request, |progress| bar.show(&progress)).await?;
    drop(bar);
    output.report(&Filled { report, elapsed: started.elapsed() })?;
    Ok(Outcome::Done)
}

/// A version that was filled, and how long the caller waited for it.
struct Filled {
    report: FillReport,
    elapsed: Duration,
}

impl Filled {
    fn rows(&self) -> u64 {
        self.report.sources.iter().map(|source| source.rows).sum()
    }
}

impl Report for Filled {
    fn text(&self, page: &mut Page) {
        let FillReport { view, sources, notices } = &self.report;
        let title = match self.rows() {
            0 if notices.iter().any(|notice| notice.known_code() == Some(NoticeCode::RowsHeld)) => {
                format!("no row was released into {view}")
            }
            0 => {
                let earlier: Vec<&str> = sources.iter().map(|source| source.from.as_str()).collect();
                format!("{view} already has all rows of {}", earlier.join(", "))
            }
            rows => format!("{} into {view}", number::counted(rows, "row")),
        };
        page.verdict(true, &title, &number::elapsed(self.elapsed));
        page.gap();
        let mut table = Table::new([
            ("FROM", Side::Left),
            ("ROWS", Side::Right),
            ("ALREADY THERE", Side::Right),
            ("COMMITTED", Side::Left),
            ("RECORD", Side::Left),
        ]);
        for fill_report::Source { from, rows, left_out, commit_time_us, record } in sources {
            table.row([
                from.clone(),
                number::count(*rows),
                number::count(*left_out),
                commit_time_us.map(number::time).unwrap_or_default(),
                number::short_hash(record),
            ]);
        }
        page.table(&table);
        notices::text(page, notices);
    }

    fn json(&self) -> Value {
        let sources = self.report.sources.iter().map(|source| {
            json!({
                "from": source.from,
                "rows": source.rows,
                "left_out": source.left_out,
                "commit_time": source.commit_time_us.map(number::time),
                "record": number::text_or_null(&source.record),
            })
        });
        json!({
            "view": self.report.view,
            "rows": self.rows(),
            "sources": sources.collect::<Vec<_>>(),
            "notices": notices::documents(&self.report.notices),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_come_from_a_version_or_another_view() {
        let view = |text: &str| Ok(Source::View(text.parse().expect("a name")));
        for (text, expected) in [
            ("v1", Ok(Source::Version(1))),
            ("2", Ok(Source::Version(2))),
            ("weather", view("weather")),
            ("v1@v2", view("v1@v2")),
        ] {
            assert_eq!(source(text), expected, "{text}");
        }
        assert!(source("v0").is_err() && source("p/weather").is_err());
    }
}
