//! `lineate report`.
//!
//! Invariants: nothing is written outside of the directory, nothing that exists is replaced, and the directory appears as a whole.

use std::{
    fs::{self, File},
    io::{self, ErrorKind, Write},
    path::{Path, PathBuf},
};

use clap::Args;
use lineate_client::{
    Client,
    v1::{
        PersonReport, ReportRequest,
        erase_rows_request::EntityKey,
        person_report::Part,
        report_event::{Content, Event},
    },
};
use lineate_server::report_document;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{Outcome, erase_rows};
use crate::{
    error::Error,
    output::{
        Output, Page, Report, json_text, number,
        progress::Bar,
        table::{Side, Table},
    },
};

const EXAMPLES: &str = "\
Examples:
  lineate report --entity customer=17 --output person
  lineate report --entity customer=17 --entity card=4711 --output person
                                                 a person with keys of two entities

It writes the rows that `lineate erase --entity --plan` counts, also held and withdrawn ones, and the recorded reads \
of the person. report.json says what was not searched. Values of other people are left out. Only you can open the \
directory. Write a colon inside a key as %3A.";

const READS: &str = "reads.ndjson";
const SUMMARY: &str = "report.json";
/// The directories for the rows.
const DIRECTORIES: [&str; 2] = ["views", "datasets"];

/// Exports everything that the store has about one person
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The person: [PROJECT/]ENTITY=KEY, or =KEY1:KEY2 if it has two keys; repeat it for other keys of the same person
    #[arg(long, value_name = "ENTITY=KEY", value_parser = erase_rows::entity, required = true)]
    entity: Vec<EntityKey>,
    /// The directory to write; it must not exist
    #[arg(long, value_name = "DIR")]
    output: PathBuf,
}

/// A report that is being written. Dropping it removes its files.
struct Draft {
    /// Its files, in a hidden directory beside the target.
    root: PathBuf,
    /// The file that gets content, with its path in the report.
    open: Option<(String, File)>,
    _hidden: TempDir,
}

/// A report, and where it was written.
struct Written {
    summary: PersonReport,
    directory: PathBuf,
}

pub(crate) async fn run(
    arguments: Arguments,
    client: &Client,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let Arguments { entity: entities, output: directory } = arguments;
    let failed = |source| Error::File { action: "write", path: directory.clone(), source };
    let mut draft = Draft::begin(&directory).map_err(failed)?;
    let mut bar = Bar::new();
    let mut events = client.report(ReportRequest { entities }).await?;
    let summary = loop {
        match events.next_event().await? {
            Event::Progress(progress) => bar.show(&progress),
            Event::Content(Content { path, data }) => draft.append(&path, &data).map_err(failed)?,
            Event::Report(summary) => break summary,
        }
    };
    draft.finish(&summary, &directory).map_err(failed)?;
    drop(bar);
    output.report(&Written { summary, directory })?;
    Ok(Outcome::Done)
}

impl Draft {
    fn begin(target: &Path) -> io::Result<Self> {
        check_unused(target)?;
        let beside =
            target.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
        fs::create_dir_all(beside)?;
        let hidden =
            lineate_os::temporary_directory().prefix(".lineate-").suffix(".part").tempdir_in(beside)?;
        let root = hidden.path().join("report");
        lineate_os::create_private_directory(&root)?;
        for directory in DIRECTORIES {
            fs::create_dir(root.join(directory))?;
        }
        Ok(Self { root, open: None, _hidden: hidden })
    }

    /// Appends bytes to a file. The files come one after the other, so each is created once.
    fn append(&mut self, path: &str, data: &[u8]) -> io::Result<()> {
        let (name, mut file) = match self.open.take() {
            Some(open) if open.0 == path => open,
            earlier => {
                earlier.map(|(_, file)| file.sync_all()).transpose()?;
                (path.to_owned(), File::create_new(place(&self.root, path)?)?)
            }
        };
        file.write_all(data)?;
        self.open = Some((name, file));
        Ok(())
    }

    /// Adds the summary, makes the files durable, and gives the directory its name.
    fn finish(mut self, summary: &PersonReport, target: &Path) -> io::Result<()> {
        if summary.reads == 0 {
            self.append(READS, &[])?;
        }
        self.append(SUMMARY, format!("{}\n", json_text(&report_document(summary), true)).as_bytes())?;
        self.open.take().map(|(_, file)| file.sync_all()).transpose()?;
        check_unused(target)?;
        lineate_os::rename_closed(&self.root, target)
    }
}

/// Renaming would replace an empty directory.
fn check_unused(target: &Path) -> io::Result<()> {
    match target.symlink_metadata() {
        Ok(_) => Err(io::Error::new(ErrorKind::AlreadyExists, "it exists; name a new directory")),
        Err(_) => Ok(()),
    }
}

/// Where a file of a report belongs.
///
/// # Errors
/// No report has such a path.
fn place(root: &Path, path: &str) -> io::Result<PathBuf> {
    let is_plain = |name: &str| {
        name.starts_with(|first: char| first.is_ascii_lowercase())
            && name
                .chars()
                .all(|next| next.is_ascii_lowercase() || next.is_ascii_digit() || "_@.".contains(next))
    };
    match path.split_once('/') {
        None if [READS, SUMMARY].contains(&path) => Ok(root.join(path)),
        Some((directory, name)) if DIRECTORIES.contains(&directory) && is_plain(name) => {
            Ok(root.join(directory).join(name))
        }
        _ => Err(io::Error::new(
            ErrorKind::InvalidData,
            format!("the server sent the file `{path}`, which no report has"),
        )),
    }
}

fn rows(parts: &[Part]) -> u64 {
    parts.iter().map(|part| part.rows).sum()
}

impl Report for Written {
    fn text(&self, page: &mut Page) {
        let PersonReport { views, datasets, reads, models, incomplete, .. } = &self.summary;
        let title =
            format!("{} written to {}", number::counted(rows(views), "row"), self.directory.display());
        page.verdict(true, &title, "");
        let mut table = Table::new([("ROWS", Side::Right), ("FILE", Side::Left)]);
        let files = || views.iter().chain(datasets).filter(|part| part.rows > 0);
        for part in files() {
            table.row([number::count(part.rows), part.path.clone()]);
        }
        table.row([number::count(*reads), READS.to_owned()]);
        page.table(&table);
        page.facts(models.iter().map(|model| ("may have learned from them", model)));
        let withheld: u64 = files().map(|part| part.withheld).sum();
        if withheld > 0 {
            let rows = number::counted(withheld, "row");
            page.note(&format!(
                "values that may be those of other people are left out of {rows}; see __withheld"
            ));
        }
        page.note(&format!("{SUMMARY} says what was not searched"));
        if !incomplete.is_empty() {
            page.verdict(false, &format!("the report is incomplete: {incomplete}"), "");
        }
    }

    fn json(&self) -> Value {
        let mut shown = report_document(&self.summary);
        if let Value::Object(members) = &mut shown {
            members.insert("directory".to_owned(), json!(self.directory.display().to_string()));
        }
        shown
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_path_leads_out_of_the_directory() {
        let root = Path::new("out");
        assert_eq!(
            place(root, "views/a@v1.ndjson").expect("is inside"),
            root.join("views").join("a@v1.ndjson")
        );
        for path in
            ["", "a", "/views/a", "../a", "views/..", "views/a/../../b", "views/", "views/a\\b", "views/c:a"]
        {
            assert!(place(root, path).is_err(), "{path}");
        }
    }

    #[test]
    fn an_unfinished_report_leaves_nothing_and_replaces_nothing() {
        let directory = tempfile::tempdir().expect("a directory");
        let target = directory.path().join("person");
        let mut draft = Draft::begin(&target).expect("begins");
        draft.append("views/a.ndjson", b"{}\n").expect("writes");
        assert!(!target.exists());
        fs::create_dir(&target).expect("is new");
        let refused = draft.finish(&PersonReport::default(), &target).expect_err("is taken");
        assert_eq!(refused.kind(), ErrorKind::AlreadyExists);
        assert_eq!(fs::read_dir(directory.path()).expect("lists").count(), 1);
        assert_eq!(fs::read_dir(&target).expect("lists").count(), 0);
    }
}
