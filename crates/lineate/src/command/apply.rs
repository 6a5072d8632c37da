//! `lineate apply`.

mod python;

use std::{io::Read, path::PathBuf};

use clap::Args;
use console::style;
use lineate_client::{
    ApplyOptions, Client, check_input,
    v1::{
        DefinitionFile, Plan,
        notice::Severity,
        plan::{Change, ChangedAnswers, Kind},
    },
};
use lineate_server::project_of_file;
use lineate_types::{DurationUs, Name, limits};
use serde_json::{Value, json};

use self::python::PythonDefinitions;
pub(super) use self::python::default_interpreter;
use super::{Outcome, PLANNING, confirm};
use crate::{
    error::Error,
    output::{Format, Output, Page, Report, number, plain, progress, silence::Claim},
};

const EXAMPLES: &str = "\
Examples:
  lineate apply features.yaml --plan     show what would change
  lineate apply features.yaml            show it, then apply it
  lineate apply features.yaml --upgrade  agree to the upgrades that the plan lists
  lineate apply definitions.py --plan    the same for the objects that a Python file defines
  lineate infer sales.csv | lineate apply -

A file:
  project: flights
  entities: [{name: airport, keys: [{name: origin, type: string}]}]
  views:
    - name: weather
      entity: airport                    # without one, a row is an answer for every entity
      event_time: event_timestamp
      created_time: created_timestamp    # optional: when it became known, or event_timestamp + 1d
      ttl: 3h                            # optional: lookups and labels ignore rows that are older
      retention: 400d                    # optional: how long rows are kept; older ones are removed
      naive_times: utc                   # optional: times without a zone are UTC; see also `files`
      owner: ops@example.com             # optional, as are description: and tags: {key: value}
      identity: []                       # for windows: the key and the time identify an event
      features: [{name: temp, type: float64}]
      # source: {connection: lake, files: \"*.csv\"}    # optional: see `lineate source status --help`
    - {name: recent, entity: airport, events: weather,    # windows; see docs/windows.md
       aggregates: [{name: low, min: temp, over: [1h, 1d]}]}    # low_1h and low_1d
  services:
    - name: delay_model                  # a view can be used twice, with different keys
      features: [weather.temp, {view: weather, as: dest_weather, keys: {origin: dest}}]
      request: [{name: wanted, type: float64}]    # optional: sent with the keys, for `on_demand`
      on_demand: [{name: missing, expression: wanted - weather__temp}]    # in SQL

Types: bool int32 int64 uint64 float32 float64 string bytes timestamp date duration uuid json decimal(38,9) \
list<T> map<string,T> struct<a:T,b:T> vector<float32,768>

A view keeps its rows if features are added or renamed (`was: OLD_NAME`), if it gets an `identity` and has no \
deletions, or if `ttl`, `retention`, `from`, `files` or `naive_times` changes. After any other change, `apply` copies \
the rows into the new version before that answers or takes writes; the plan says if it cannot. `apply` asks before a \
service would answer differently, rows are removed, or a source loses its position.";

/// What the progress line says while the change is applied.
const COMMITTING: &str = "committing";

/// Shows what a change to the definitions would do, then applies it
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// YAML or Python files, applied as one change; - for YAML on standard input
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Only show the plan
    #[arg(long, conflicts_with = "yes")]
    pub(super) plan: bool,
    /// Do not ask for confirmation if services answer differently, rows are removed or a source starts anew
    #[arg(long)]
    yes: bool,
    /// Agree to upgrades of earlier revisions that copy rows or can change lookups; --yes does not imply it
    #[arg(long)]
    upgrade: bool,
    /// Do not copy the rows of a view into a new version that cannot share them
    #[arg(long)]
    empty: bool,
    /// What runs Python files [default: the Python of this program's virtual environment, or else that on the PATH]
    #[arg(long, value_name = "PROGRAM")]
    python: Option<PathBuf>,
    /// The content of the YAML files, once they are read
    #[arg(skip)]
    definitions: Vec<DefinitionFile>,
    /// What the Python files define, once they have run
    #[arg(skip)]
    of_python: Option<PythonDefinitions>,
}

impl Arguments {
    /// Reads the files. This comes before the store is created, so that unreadable and empty files create none.
    pub(super) async fn read(&mut self) -> Result<(), Error> {
        let (scripts, files): (Vec<PathBuf>, Vec<PathBuf>) =
            std::mem::take(&mut self.files).into_iter().partition(|path| python::is_script(path));
        // Standard input may be typed, or come from `infer`, which shows its own progress.
        let _claim = Claim::take();
        // On another thread, so that an interrupt is noticed while standard input is read.
        let reading =
            progress::blocking(move |_| files.into_iter().map(read).collect::<Result<Vec<_>, Error>>());
        self.definitions = reading.await??;
        if let Some(empty) = self.definitions.iter().find(|file| file.yaml.trim().is_empty()) {
            return Err(Error::Usage(format!("{} is empty; nothing was applied", empty.name)));
        }
        if !scripts.is_empty() {
            let interpreter = self.python.take();
            let running = progress::blocking(move |_| PythonDefinitions::run(&scripts, interpreter));
            self.of_python = Some(running.await??);
        }
        Ok(())
    }

    /// Refuses the files that were read if one names another project than `--project`. The server reports invalid files.
    pub(super) fn check_project(&self, wanted: &Name) -> Result<(), Error> {
        let check = |file: &str, named: &str| -> Result<(), Error> {
            if named == wanted.as_str() {
                return Ok(());
            }
            Err(Error::Usage(format!(
                "{file}: it belongs to project `{named}`, but --project is `{wanted}`; nothing was applied; change `project` in \
                 the file, or leave out --project"
            )))
        };
        for file in &self.definitions {
            if let Some(named) = project_of_file(file) {
                check(&file.name, named.as_str())?;
            }
        }
        if let Some(scripts) = &self.of_python
            && let Some(named) = scripts.project()
        {
            check(&scripts.name, named)?;
        }
        Ok(())
    }
}

/// Reads YAML files and runs Python files as this command does, for another one.
pub(super) async fn definitions_in(
    files: Vec<PathBuf>,
    python: Option<PathBuf>,
    client: &Client,
) -> Result<Vec<DefinitionFile>, Error> {
    let mut arguments = Arguments {
        files,
        plan: true,
        yes: false,
        upgrade: false,
        empty: false,
        python,
        definitions: Vec::new(),
        of_python: None,
    };
    arguments.read().await?;
    let Arguments { mut definitions, of_python, .. } = arguments;
    if let Some(of_python) = of_python {
        definitions.push(of_python.into_file(client).await?);
    }
    Ok(definitions)
}

pub(crate) async fn run(
    arguments: Arguments,
    client: &Client,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let Arguments { mut definitions, of_python, plan: plan_only, yes, upgrade, empty, .. } = arguments;
    if let Some(of_python) = of_python {
        definitions.push(of_python.into_file(client).await?);
    }
    let request = Request { client, definitions, options: ApplyOptions { upgrade, empty } };
    if plan_only {
        output.report(&request.plan().await?)?;
        return Ok(Outcome::Done);
    }
    if output.format() == Format::Json {
        let applied = match yes {
            true => {
                let planned = request.plan().await?;
                let applied = request.commit(Some(&planned)).await?;
                Plan { old_rows: planned.old_rows, ..applied }
            }
            false => request.commit(None).await?,
        };
        output.report(&applied)?;
        return Ok(Outcome::Done);
    }
    // The plan is printed even if applying it is refused.
    let planned = request.plan().await?;
    let mut page = Page::default();
    changes(&mut page, &planned);
    output.text(page.as_str())?;
    // No question is asked about a plan that the server refuses anyway.
    let mut applied = match question(&planned).filter(|_| upgrade || planned.upgrades.is_empty()) {
        Some(_) if yes => request.commit(Some(&planned)).await?,
        Some(question) if confirm::can_ask() => {
            if !confirm::confirmed(question).await? {
                return Err(Error::Usage("nothing was applied".to_owned()));
            }
            request.commit(Some(&planned)).await?
        }
        // Refused if services answer differently, even if that became true only after the plan was made.
        _ => request.commit(None).await?,
    };
    if applied.repeated {
        // The plan was printed, and the server cannot report the changes again.
        applied.changes.clone_from(&planned.changes);
    }
    let mut page = Page::default();
    // The queries of checks are only tried once their tables exist.
    let both = applied.changes.iter_mut().zip(&planned.changes);
    for (change, before) in both.filter(|(change, _)| ["check", "monitor"].contains(&change.what.as_str())) {
        for warning in change.consequences.extract_if(.., |one| !before.consequences.contains(one)) {
            page.line(&format!("warning: {} {}: {warning}", change.what, change.name));
        }
    }
    if applied.changes != planned.changes {
        page.line("the store changed in the meantime; this was applied:");
        changes(&mut page, &applied);
    }
    page.line(&summary(&applied));
    for step in applied.changes.iter().filter_map(|change| change.next_step.as_ref()) {
        page.line(&format!("next: {}", step.text));
    }
    output.text(page.as_str())?;
    Ok(Outcome::Done)
}

struct Request<'a> {
    client: &'a Client,
    definitions: Vec<DefinitionFile>,
    options: ApplyOptions,
}

impl Request<'_> {
    async fn plan(&self) -> Result<Plan, Error> {
        let planning =
            self.client.plan_with_progress(self.definitions.clone(), self.options, progress::advance);
        Ok(progress::patiently(PLANNING, planning).await?)
    }

    async fn commit(self, confirmed: Option<&Plan>) -> Result<Plan, Error> {
        let Self { client, definitions, options } = self;
        let applying = client.apply_with_progress(definitions, confirmed, options, progress::advance_to);
        Ok(progress::patiently(COMMITTING, applying).await?)
    }
}

/// What has to be confirmed before a plan is applied, if anything.
fn question(plan: &Plan) -> Option<String> {
    let steps = [
        (!plan.changed_answers.iter().all(is_source), "change what these services answer"),
        (plan.changed_answers.iter().any(is_source), "start these sources anew"),
        (!plan.old_rows.is_empty(), "remove these rows"),
    ];
    let steps: Vec<&str> =
        steps.into_iter().filter(|(is_needed, _)| *is_needed).map(|(_, step)| step).collect();
    let text = steps.join(", and ");
    text.split_at_checked(1).map(|(first, rest)| format!("{}{rest}?", first.to_uppercase()))
}

/// Whether it stands for a source that gets another origin, and not for a service.
fn is_source(changed: &ChangedAnswers) -> bool {
    changed.from.starts_with("source:")
}

fn read(path: PathBuf) -> Result<DefinitionFile, Error> {
    let failed = |path: &PathBuf, source| Error::File { action: "read", path: path.clone(), source };
    let most = limits::DEFINITION_BYTES;
    if path.as_os_str() == "-" {
        let mut bytes = Vec::new();
        std::io::stdin()
            .take(most as u64 + 1)
            .read_to_end(&mut bytes)
            .map_err(|cause| failed(&path, cause))?;
        if bytes.len() > most {
            return Err(Error::Usage(format!(
                "standard input is too long; the limit for definitions is {most} bytes"
            )));
        }
        let yaml = decode(&bytes).map_err(|cause| failed(&path, cause))?;
        return Ok(DefinitionFile { name: "standard input".to_owned(), yaml });
    }
    check_input(&path)?;
    let bytes = std::fs::metadata(&path).map_err(|cause| failed(&path, cause))?.len();
    if bytes > most as u64 {
        return Err(Error::Usage(format!(
            "`{}` has {bytes} bytes; the limit for definitions is {most}",
            path.display()
        )));
    }
    let yaml = std::fs::read(&path).and_then(|bytes| decode(&bytes)).map_err(|cause| failed(&path, cause))?;
    Ok(DefinitionFile { name: path.display().to_string(), yaml })
}

fn decode(bytes: &[u8]) -> std::io::Result<String> {
    let text = crate::yaml_text::decode(bytes).map(String::from);
    text.map_err(|why| std::io::Error::new(std::io::ErrorKind::InvalidData, why))
}

impl Report for Plan {
    fn text(&self, page: &mut Page) {
        changes(page, self);
        page.line(&summary(self));
    }

    fn json(&self) -> Value {
        let changes: Vec<Value> = self
            .changes
            .iter()
            .map(|change| {
                json!({
                    "kind": word(change.kind()),
                    "what": change.what,
                    "name": change.name,
                    "details": change.details,
                    "consequences": change.consequences,
                })
            })
            .collect();
        let changed_answers = self.changed_answers.iter().map(
            |service| json!({"from": service.from, "to": service.to, "differences": service.differences}),
        );
        let old_rows = self.old_rows.iter().map(|old| {
            let kept_for = DurationUs(old.kept_for_us).to_string();
            json!({"view": old.view, "kept_for": kept_for, "rows": old.rows, "all": old.all})
        });
        json!({
            "project": self.project,
            "applied": self.applied,
            "repeated": self.repeated,
            "changes": changes,
            "changed_answers": changed_answers.collect::<Vec<_>>(),
            "old_rows": old_rows.collect::<Vec<_>>(),
            "upgrades": self.upgrades,
        })
    }
}

/// The project, the changes, what services answer because of it, the rows that are removed, and gaps.
fn changes(page: &mut Page, plan: &Plan) {
    if !plan.project.is_empty() {
        page.styled(&format!("project {}", style(plain(&plan.project)).bold()));
    }
    // An unchanged definition comes last, and only if it has a warning or something follows for it.
    let (unchanged, mut shown): (Vec<&Change>, Vec<&Change>) =
        plan.changes.iter().partition(|change| change.kind() == Kind::Unchanged);
    shown.extend(
        unchanged.into_iter().filter(|change| !change.consequences.is_empty() || !change.notices.is_empty()),
    );
    for change in &shown {
        line(page, change);
    }
    if !plan.changes.is_empty() {
        page.gap();
    }
    if !plan.upgrades.is_empty() {
        page.styled(&format!(
            "{} these definitions are only upgraded with --upgrade:",
            style("!").yellow().bold()
        ));
        for upgrade in &plan.upgrades {
            page.line(&format!("    {upgrade}"));
        }
        page.gap();
    }
    if !plan.changed_answers.iter().all(is_source) {
        changed_answers(page, plan);
    }
    for source in plan.changed_answers.iter().filter(|changed| is_source(changed)) {
        let view = plain(source.from.trim_start_matches("source:"));
        page.styled(&format!("{} the source of {view} starts anew:", style("!").yellow().bold()));
        source.differences.iter().for_each(|difference| page.line(&format!("    {difference}")));
        page.gap();
    }
    for old in &plan.old_rows {
        page.styled(&format!(
            "{} {} of {} of {} are older than {}: they are removed and cannot be restored",
            style("!").yellow().bold(),
            number::count(old.rows),
            number::counted(old.all, "row"),
            plain(&old.view),
            DurationUs(old.kept_for_us)
        ));
    }
    if !plan.old_rows.is_empty() {
        page.gap();
    }
}

fn changed_answers(page: &mut Page, plan: &Plan) {
    let when = if plan.applied {
        "answer differently from now on"
    } else {
        "answer differently once this is applied"
    };
    page.styled(&format!("{} these services {when}:", style("!").yellow().bold()));
    for service in plan.changed_answers.iter().filter(|changed| !is_source(changed)) {
        match service.from == service.to {
            true => page.line(&format!("    {}", service.from)),
            false => page.line(&format!("    {} -> {}", service.from, service.to)),
        }
        for difference in &service.differences {
            page.line(&format!("        {difference}"));
        }
    }
    let except = if plan.old_rows.is_empty() { "" } else { ", except for rows that are removed" };
    page.note(&format!("callers that name an earlier version, as `SERVICE@vN`, keep its answers{except}"));
    page.gap();
}

fn line(page: &mut Page, change: &Change) {
    let mark = match change.kind() {
        Kind::New => style("+").green().bold(),
        Kind::Changed => style("~").yellow().bold(),
        Kind::Unchanged | Kind::Unspecified => style("=").dim(),
    };
    let kind = style(word(change.kind())).dim();
    page.styled(&format!("{mark} {} {}  {kind}", plain(&change.what), style(plain(&change.name)).bold()));
    for detail in &change.news {
        page.line(&format!("    {detail}"));
    }
    for notice in &change.notices {
        let mark = if notice.severity() == Severity::Warning { "warning: " } else { "" };
        page.line(&format!("    {mark}{}", notice.message));
    }
    for consequence in &change.consequences {
        page.styled(&format!("    {} {}", style("→").yellow(), plain(consequence)));
    }
}

fn summary(plan: &Plan) -> String {
    let count = |kind: Kind| plan.changes.iter().filter(|change| change.kind() == kind).count();
    let counts = format!(
        "{} new, {} changed, {} unchanged",
        count(Kind::New),
        count(Kind::Changed),
        count(Kind::Unchanged)
    );
    let nothing = count(Kind::New) + count(Kind::Changed) == 0;
    match (plan.applied, nothing) {
        (_, true) => format!("nothing to change ({counts})"),
        (true, false) => format!("applied: {counts}"),
        (false, false) => format!("plan only: {counts}; run without --plan to apply it"),
    }
}

fn word(kind: Kind) -> &'static str {
    match kind {
        Kind::New => "new",
        Kind::Changed => "changed",
        Kind::Unchanged => "unchanged",
        Kind::Unspecified => "unknown",
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn a_plan_says_what_changes_and_what_that_means() {
        let plan = Plan {
            changes: vec![
                Change {
                    kind: Kind::New.into(),
                    what: "entity".into(),
                    name: "airport".into(),
                    ..Default::default()
                },
                Change {
                    kind: Kind::Changed.into(),
                    what: "view".into(),
                    name: "weather@v2".into(),
                    news: vec!["feature `temp`: float32 becomes float64".into()],
                    consequences: vec!["starts without rows; load its history again".into()],
                    ..Default::default()
                },
                Change {
                    kind: Kind::Unchanged.into(),
                    what: "service".into(),
                    name: "s@v1".into(),
                    ..Default::default()
                },
            ],
            project: "flights".into(),
            ..Plan::default()
        };
        let mut page = Page::default();
        plan.text(&mut page);
        expect![[r#"
            project flights
            + entity airport  new
            ~ view weather@v2  changed
                feature `temp`: float32 becomes float64
                → starts without rows; load its history again

            plan only: 1 new, 1 changed, 1 unchanged; run without --plan to apply it
        "#]]
        .assert_eq(page.as_str());
        assert_eq!(plan.json()["changes"][1]["kind"], "changed");
        assert_eq!(plan.json()["project"], "flights");
    }
}
