//! `lineate infer`.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use clap::Args;
use lineate_client::v1::{Progress, progress::Unit};
use lineate_intake::infer::{
    InferProgress, Inferred, InferredColumn, InferredIdentity, Known, Role, infer, infer_without_keys,
    infer_without_times, stem,
};
use lineate_types::{Action, DataType, DurationUs, FileOptions, Name, Phrase, ViewDefinition, phrase};
use serde_json::{Value, json};

use super::{
    Outcome,
    reading::{FileArguments, files_document},
};
use crate::{
    error::Error,
    inputs::{Inputs, is_pattern},
    output::{
        Output, Page, Report, failure, number, plain, progress,
        yaml::{quoted, scalar},
    },
};

const EXAMPLES: &str = "\
Examples:
  lineate infer sales.csv > sales.yaml           look at it, and change what is wrong
  lineate infer sales.csv | lineate apply -      or apply it at once
  lineate ingest sales sales.csv                 then load the rows
  lineate infer trips.parquet --key taxi --time pickup --label tip

Without a store. Keys and times are detected from names and values; if that fails, use --key and --time. If a row \
has values of a whole day, such as its total, they are known at its end: write `created_time: date + 1d`. Raw events \
get an `identity`, so that all events of one key and time count. Lists of floats with one length become vectors.";

/// The project of a definition, if the caller names none.
const PROJECT: &str = "main";

/// Prints a definition for data files: keys, times, types and a time to live
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The data of one view: files, directories, patterns, URLs, a Delta table, or - for standard input
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// The column that says what a row is about; can be repeated
    #[arg(long = "key", value_name = "COLUMN")]
    keys: Vec<String>,
    /// All rows are about one thing, such as a rate of interest
    #[arg(long, conflicts_with = "keys")]
    no_key: bool,
    /// The column that says when a row happened
    #[arg(long, value_name = "COLUMN")]
    time: Option<String>,
    /// No column says when a row happened, and each key has one row, as in a table of products
    #[arg(long, conflicts_with_all = ["time", "no_key"])]
    no_time: bool,
    /// The column that a model predicts; it does not become a feature
    #[arg(long, value_name = "COLUMN")]
    label: Option<String>,
    /// The name of the view [default: that of the first file]
    #[arg(long, value_name = "NAME")]
    view: Option<Name>,
    #[command(flatten)]
    options: FileArguments,
}

pub(crate) async fn run(
    arguments: Arguments,
    project: Option<Name>,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let Arguments { files, keys, no_key, time, no_time, label, view, options } = arguments;
    let of_file = files.first().and_then(|path| table_name(path));
    let named = |text: String| Name::new(text).map_err(|cause| Error::Usage(cause.to_string()));
    let view = match view {
        Some(view) => view,
        None => named(of_file.unwrap_or_else(|| "data".to_owned()))?,
    };
    let project = project.map_or_else(|| named(PROJECT.to_owned()), Ok)?;
    let (options, inputs) = (options.options()?, Inputs::find_to_read(&files).await?);
    let names = files.iter().map(|path| path.display().to_string()).collect();
    let reading = progress::blocking(move |show| {
        let known = Known { keys, event_time: time, label };
        let infer = match (no_key, no_time) {
            (true, _) => infer_without_keys,
            (_, true) => infer_without_times,
            _ => infer,
        };
        infer(&inputs.open_all()?, &known, &options, &|progress| show(shown(progress)))
    });
    let (inferred, findings) = reading.await??;
    let (options, identity, is_history) = (findings.options, findings.identity, findings.is_history);
    let definition = Definition { project, view, inferred, identity, is_history, options, files: names };
    output.report(&definition)?;
    for column in &definition.inferred.columns {
        if let Some(why) = column.why_missing() {
            failure::warn(&format!("column `{}` is left out: {why}", column.source), output.format());
        }
    }
    for warning in findings.warnings.into_iter().chain(definition.text_warnings()) {
        failure::advise(&warning, output.format());
    }
    if let Some((period, created_time)) = definition.known_late() {
        let zone = match findings.lacks_zone_of_days {
            true => phrase!(
                "; these are local days, so also name their zone, as in {time_zone}";
                time_zone = Action::time_zone("Europe/Berlin")
            ),
            false => Phrase::default(),
        };
        // Also warn, because the comments are not seen if the output is piped.
        failure::advise(
            &phrase!(
                "each event time begins a {period}: if a row has values of the whole {period}, such as its total, they are known at \
                 its end; add {set_created_time} to the view, or training sets get them too early{zone}";
                set_created_time = Action::define("created_time", &created_time),
                zone = zone
            ),
            output.format(),
        );
    }
    if definition.is_timeless() {
        failure::warn(
            "the view has no event time, so labels of any time get the values of its first load; leave out columns that have changed since then",
            output.format(),
        );
    }
    if let Some(time) = definition.local_time() {
        failure::advise(
            &phrase!(
                "the times in `{time}` have no zone, and are read as UTC; if they are local, name their zone, as in \
                 {time_zone}";
                time_zone = Action::time_zone("America/New_York")
            ),
            output.format(),
        );
    }
    Ok(Outcome::Done)
}

/// The name of the table at a path: its last part that is no pattern and no partition, without extensions of formats.
fn table_name(path: &Path) -> Option<String> {
    let is_name = |part: &&Path| {
        let name = part.file_name().unwrap_or_default().to_string_lossy();
        part.is_file() || !(is_pattern(&name) || name.contains('='))
    };
    let path = path.ancestors().find(is_name).filter(|path| !path.starts_with("/dev"))?;
    let is_packed = path.extension().is_some_and(|end| {
        ["gz", "gzip", "zst", "zstd", "bz2", "xz", "zip"]
            .iter()
            .any(|packed| end.eq_ignore_ascii_case(packed))
    });
    let unpacked = if is_packed { Path::new(path.file_stem()?) } else { path };
    stem(&unpacked.file_stem()?.to_string_lossy())
}

/// Converts the progress to the form that a bar shows.
fn shown(InferProgress { phase, rows, total_rows }: InferProgress) -> Progress {
    Progress {
        phase: phase.to_owned(),
        done: rows,
        total: Some(total_rows),
        unit: Unit::Rows.into(),
        ..Progress::default()
    }
}

/// The definition of one view, with its entity and a service.
struct Definition {
    project: Name,
    view: Name,
    inferred: Inferred,
    identity: Option<InferredIdentity>,
    /// Whether the rows are versions, each of which is valid until the next one.
    is_history: bool,
    /// How the files were read.
    options: FileOptions,
    files: Vec<String>,
}

impl Definition {
    fn columns(&self, is_wanted: impl Fn(&Role) -> bool) -> impl Iterator<Item = &InferredColumn> {
        self.inferred.columns.iter().filter(move |column| is_wanted(&column.role))
    }

    fn name_of(&self, role: &Role) -> Option<&InferredColumn> {
        self.columns(|other| other == role).next()
    }

    fn is_timeless(&self) -> bool {
        self.name_of(&Role::EventTime).is_none()
    }

    /// If each event time begins a period, its name, and the created time of rows with values of the whole period.
    fn known_late(&self) -> Option<(&'static str, String)> {
        let period = self.inferred.period?;
        let event_time = self.name_of(&Role::EventTime)?;
        Some((period.name, ViewDefinition::after(&event_time.name, period.length)))
    }

    /// The event time as the data names it, if it may be a local time.
    fn local_time(&self) -> Option<&str> {
        let event_time = self.name_of(&Role::EventTime)?;
        self.inferred.may_be_local.then_some(event_time.source.as_str())
    }

    /// A warning for each feature that is text because of a few cells.
    fn text_warnings(&self) -> impl Iterator<Item = Phrase> {
        self.columns(|role| matches!(role, Role::Feature(_))).filter_map(|column| {
            let (name, found) = (&column.source, quoted(column.not_a_number.as_ref()?));
            Some(phrase!(
                "`{name}` is text because of {found}, although most of its values are numbers; if that means a missing value, \
                 say so with {null_text}, or else correct the data";
                null_text = Action::option_null_text()
            ))
        })
    }

    /// `user` for `user_id`, `store_product` for `store_id` and `product_id`.
    fn entity(&self) -> String {
        let keys = self.columns(|role| matches!(role, Role::Key(_)));
        let words = keys.map(|column| {
            let name = column.name.as_str();
            let short = ["_id", "_key", "_code"].iter().find_map(|end| name.strip_suffix(end));
            short.unwrap_or(name).to_owned()
        });
        match words.collect::<Vec<_>>().join("_").as_str() {
            "" => "global".to_owned(),
            joined => stem(joined).unwrap_or_else(|| "entity".to_owned()),
        }
    }

    /// Keys and times that have another name in the data.
    fn sources(&self) -> BTreeMap<&str, &str> {
        let is_wanted = |role: &Role| matches!(role, Role::Key(_) | Role::EventTime | Role::CreatedTime);
        let renamed = self.columns(is_wanted).filter(|column| column.name.as_str() != column.source);
        renamed.map(|column| (column.name.as_str(), column.source.as_str())).collect()
    }
}

impl Report for Definition {
    fn text(&self, page: &mut Page) {
        let Self { project, view, inferred, identity, is_history, options, files } = self;
        let more = if inferred.is_partial { "the first " } else { "" };
        page.line(&format!(
            "# Found in {more}{} of {}. Change what is wrong, then:",
            number::counted(inferred.rows, "row"),
            files.join(", ")
        ));
        let words: Vec<String> = files.iter().map(String::as_str).map(shell_word).collect();
        page.line(&format!("#   lineate apply {view}.yaml && lineate ingest {view} {}", words.join(" ")));
        page.line(&format!("project: {}", scalar(project.as_str())));
        let entity = scalar(&self.entity());
        let has_keys = inferred.columns.iter().any(|column| matches!(column.role, Role::Key(_)));
        if has_keys {
            page.line("entities:");
            page.line(&format!(
                "  - name: {entity}  # what a row is about; there are {} in the data",
                number::count(inferred.entities)
            ));
            page.line("    keys:");
            for line in inferred.columns.iter().filter_map(key_line) {
                page.line(&format!("      {line}"));
            }
        }
        page.line("views:");
        page.line(&format!("  - name: {}", scalar(view.as_str())));
        if has_keys {
            page.line(&format!("    entity: {entity}"));
        }
        if let Some(column) = self.name_of(&Role::EventTime) {
            let name = scalar(column.name.as_str());
            page.line(&format!("    event_time: {name}  # when it happened"));
        }
        match (self.name_of(&Role::CreatedTime), self.known_late()) {
            (Some(column), _) => {
                let name = scalar(column.name.as_str());
                page.line(&format!("    created_time: {name}  # when it was known"));
            }
            (None, Some((period, created_time))) => page.line(&format!(
                "    # created_time: {created_time}  # if a row has values of its whole {period}, which are known at its end"
            )),
            (None, None) if self.is_timeless() => page.line("    # event_time: COLUMN  # when it happened, if the data says so"),
            (None, None) => page.line("    # created_time: COLUMN  # when it was known, if the data says so"),
        }
        if let Some(identity) = identity {
            page.line(&format!("    identity: {}", identity_text(identity)));
        }
        match inferred.ttl {
            Some(found) => page.line(&format!(
                "    ttl: {}  # how long a row is an answer, counted from the event time; the rows of one {entity} are usually {} apart",
                span(found.ttl),
                span(found.usual_gap)
            )),
            None if self.is_timeless() => {}
            None if *is_history => page.line("    # no ttl: a row of a history table is valid until the next one"),
            None => page.line("    # ttl: 30d  # how long a row is an answer, counted from the event time; without it, for ever"),
        }
        if inferred.has_naive_times {
            page.line("    naive_times: utc  # times without a zone are UTC; local ones need theirs");
        }
        if !options.is_empty() {
            page.line(&format!("    files: {options}  # how its files are read"));
        }
        let sources = self.sources();
        if !sources.is_empty() {
            let sources =
                sources.iter().map(|(name, source)| format!("{}: {}", scalar(name), quoted(source)));
            page.line(&format!(
                "    from: {{{}}}  # names in the data",
                sources.collect::<Vec<_>>().join(", ")
            ));
        }
        page.line("    features:");
        for column in &inferred.columns {
            if let Some(line) = feature_line(column, inferred.rows) {
                page.line(&format!("      {line}"));
            }
        }
        page.line("services:");
        page.line(&format!("  - name: {view}_model  # what a model reads"));
        page.line(&format!("    features: [\"{view}.*\"]"));
    }

    /// The same definition: JSON is YAML.
    fn json(&self) -> Value {
        let typed = |column: &InferredColumn| match &column.role {
            Role::Key(data_type) => Some(json!({"name": column.name, "type": data_type.to_string()})),
            Role::Feature(data_type) => {
                let mut feature = json!({"name": column.name, "type": data_type.to_string()});
                if column.name.as_str() != column.source {
                    feature["from"] = column.source.clone().into();
                }
                Some(feature)
            }
            _ => None,
        };
        let keys = self.columns(|role| matches!(role, Role::Key(_))).filter_map(typed);
        let features = self.columns(|role| matches!(role, Role::Feature(_))).filter_map(typed);
        let mut view = json!({
            "name": self.view,
            "entity": self.entity(),
            "event_time": self.name_of(&Role::EventTime).map(|column| &column.name),
            "from": self.sources(),
            "features": features.collect::<Vec<_>>(),
        });
        if let Some(column) = self.name_of(&Role::CreatedTime) {
            view["created_time"] = column.name.to_string().into();
        }
        if let Some(identity) = &self.identity {
            view["identity"] = match identity {
                InferredIdentity::Features(names) => json!(names),
                InferredIdentity::Row => "row".into(),
            };
        }
        if let Some(found) = self.inferred.ttl {
            view["ttl"] = span(found.ttl).into();
        }
        if self.inferred.has_naive_times {
            view["naive_times"] = "utc".into();
        }
        if !self.options.is_empty() {
            view["files"] = files_document(&(&self.options).into());
        }
        json!({
            "project": self.project,
            "entities": [{"name": self.entity(), "keys": keys.collect::<Vec<_>>()}],
            "views": [view],
            "services": [{"name": format!("{}_model", self.view), "features": [format!("{}.*", self.view)]}],
        })
    }
}

/// The value of `identity`, with a comment.
fn identity_text(identity: &InferredIdentity) -> String {
    match identity {
        InferredIdentity::Features(names) => {
            let quoted_names: Vec<String> = names.iter().map(|name| scalar(name.as_str())).collect();
            format!("[{}]  # the rows are events; this tells apart those of one key and time", quoted_names.join(", "))
        }
        InferredIdentity::Row => {
            "row  # several rows have one key and time, and all count as events; remove this if they are corrections"
                .to_owned()
        }
    }
}

/// The line of a key.
fn key_line(column: &InferredColumn) -> Option<String> {
    let Role::Key(data_type) = &column.role else { return None };
    let gaps = match column.nulls {
        0 => String::new(),
        1 => "  # 1 row has none, and cannot be loaded: remove or complete it".to_owned(),
        rows => format!("  # {rows} rows have none, and cannot be loaded: remove or complete them"),
    };
    let name = scalar(column.name.as_str());
    Some(format!("- {{name: {name}, type: {}}}{gaps}", quoted_type(data_type)))
}

/// The line of a feature, or of a column that is left out.
fn feature_line(column: &InferredColumn, rows: u64) -> Option<String> {
    let (text, comment) = match &column.role {
        Role::Feature(data_type) => {
            let source = match column.name.as_str() == column.source {
                true => String::new(),
                false => format!(", from: {}", quoted(&column.source)),
            };
            let nulls = match column.nulls * 100 / rows.max(1) {
                _ if column.nulls == 0 => String::new(),
                0 => "  # a few are null".to_owned(),
                share => format!("  # {share} % are null"),
            };
            let comment = match &column.not_a_number {
                None => nulls,
                Some(found) => format!(
                    "  # text because of {}; if these are numbers, correct it, or name it with --null-text",
                    plain(&quoted(found))
                ),
            };
            let name = scalar(column.name.as_str());
            (format!("- {{name: {name}, type: {}{source}}}", quoted_type(data_type)), comment)
        }
        Role::LeftOut(why) if column.source.is_empty() => {
            (format!("# a column without a name: {why}"), String::new())
        }
        Role::LeftOut(why) => (format!("# {}", plain(&column.source)), format!(": {why}")),
        _ => return None,
    };
    Some(format!("{text}{comment}"))
}

/// A duration as people say it: whole days beyond two of them.
fn span(duration: DurationUs) -> String {
    const DAY_US: i64 = 86_400_000_000;
    match duration.0 / DAY_US {
        0 | 1 => duration.to_string(),
        days => format!("{days}d"),
    }
}

/// A type, in quotes if YAML would read it as something else.
fn quoted_type(data_type: &DataType) -> String {
    let text = data_type.to_string();
    if text.contains([',', ':', '<']) { quoted(&text) } else { text }
}

/// A path, in quotes if a shell would read it as something else.
fn shell_word(path: &str) -> String {
    match path.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c)) {
        true => path.to_owned(),
        false => format!("'{}'", path.replace('\'', r"'\''")),
    }
}
