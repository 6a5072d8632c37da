//! `lineate trace`.

use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
};

use clap::{ArgGroup, Args};
use console::style;
use lineate_client::{
    Client, check_input,
    v1::{Direction, Drawing, Progress, TraceReply, TraceRequest, progress::Unit},
};
use lineate_types::{Hash, Hasher, TimestampUs};

use super::{Outcome, trace_column};
use crate::{
    cli,
    error::Error,
    output::{Format, Output, checkpoint, escaped_json, progress},
};

const EXAMPLES: &str = "\
Examples:
  lineate trace model:late@v2                  everything the model was made from, down to the files
  lineate trace view:weather --down            everything that was made from the view
  lineate trace view:profile --column largest  the columns that a computed feature depends on
  lineate trace --file weather.csv             loads, training sets and models that used it
  lineate trace --file model.joblib            the model that has this file, and what it was made from
  lineate trace agent:local:ada                what a person made, and what came of it
  lineate trace dataset:delays --depth 1       its direct inputs
  lineate trace model:late --at 2024-05-01T00:00:00Z   the graph as of that time
  lineate trace model:late --format dot | dot -Tsvg > lineage.svg

Formats: text, json, dot, prov-json, openlineage and cyclonedx. In text, a run is one line; json also has its events.

A node is KIND:[PROJECT/]NAME[@vN], where KIND is load, view, service, dataset, job, run, model, eval or deployment. \
Without a version it is the newest one. Or: model:NAME@ALIAS; source:b3:HEX for a file, by its hash as `b3sum` prints \
it; agent:NAME for a caller; b3:HEX for any record, by its id. Hashes can be shortened to 8 digits.";

/// Bytes of a file that are hashed between two reports of the progress.
const PART_BYTES: u64 = 1024 * 1024;

/// Shows what a node was made from, or what was made from it
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, group = ArgGroup::new("direction").args(["up", "down"]))]
pub(crate) struct Arguments {
    /// KIND:[PROJECT/]NAME[@vN], model:NAME@ALIAS, source:b3:HEX, agent:NAME or b3:HEX
    #[arg(value_name = "NODE", required_unless_present = "file")]
    node: Option<String>,
    /// Start at this file, found by its content, instead of a node. A loaded one implies --down
    #[arg(long, value_name = "FILE", conflicts_with = "node")]
    file: Option<PathBuf>,
    /// Show which columns of other views this column is computed from, as text or json
    #[arg(long, value_name = "NAME", conflicts_with_all = ["file", "down", "depth", "at", "agents", "limit", "cursor"])]
    column: Option<String>,
    /// Show what it was made from (default)
    #[arg(long)]
    up: bool,
    /// Show what was made from it
    #[arg(long)]
    down: bool,
    /// Maximum number of steps
    #[arg(long, value_name = "N")]
    depth: Option<u32>,
    /// Show the graph as of this time
    #[arg(long, value_name = "TIME", value_parser = cli::time)]
    at: Option<TimestampUs>,
    /// Also show the callers
    #[arg(long)]
    agents: bool,
    /// Give each load a line, also if a view has many
    #[arg(long, conflicts_with = "column")]
    all: bool,
    /// Maximum number of nodes
    #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true)]
    limit: u32,
    /// Continue an incomplete answer
    #[arg(long, value_name = "HEX", value_parser = hex)]
    cursor: Option<Cursor>,
}

/// Where an answer stopped.
#[derive(Debug, Clone)]
struct Cursor(Vec<u8>);

pub(crate) async fn run(
    arguments: Arguments,
    client: &Client,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let from_file = arguments.file.is_some();
    let node = match (arguments.file, arguments.node) {
        (Some(file), _) => source(file).await?,
        (None, node) => node.unwrap_or_default(),
    };
    if let Some(column) = arguments.column {
        if !matches!(output.format(), Format::Text | Format::Tree | Format::Json) {
            return Err(Error::Usage("`--column` prints text, or `--format json`".to_owned()));
        }
        output.report(&trace_column::trace(client, &node, column).await?)?;
        return Ok(Outcome::Done);
    }
    // Files and people have no known inputs.
    let is_origin = from_file || node.starts_with("agent:");
    let down = arguments.down || (is_origin && !arguments.up);
    let direction = if down { Direction::Down } else { Direction::Up };
    let drawing = match output.format() {
        // `Output` has refused YAML.
        Format::Text | Format::Tree | Format::Yaml => Drawing::Tree,
        Format::Json => Drawing::Json,
        Format::Dot => Drawing::Dot,
        Format::ProvJson => Drawing::ProvJson,
        Format::OpenLineage => Drawing::Openlineage,
        Format::CycloneDx => Drawing::Cyclonedx,
    };
    let depth = arguments.depth;
    let request = TraceRequest {
        node,
        direction: direction.into(),
        depth,
        at_us: arguments.at.map(|time| time.0),
        limit: arguments.limit,
        cursor: arguments.cursor.map(|cursor| cursor.0.into()).unwrap_or_default(),
        agents: arguments.agents,
        drawing: drawing.into(),
        fold: !arguments.all,
    };
    let mut reply = progress::patiently("tracing", client.trace(request.clone())).await?;
    let was_loaded = request.node.strip_prefix("source:") == Some(&reply.start);
    if from_file && !was_loaded && !arguments.down && !arguments.up {
        // It stands for a model or a training set.
        let upwards = TraceRequest { direction: Direction::Up.into(), ..request };
        reply = progress::patiently("tracing", client.trace(upwards)).await?;
    }
    match drawing {
        Drawing::Tree => {
            output.text(&reply.drawing.lines().map(|line| quiet_tail(line) + "\n").collect::<String>())?;
            if reply.folded {
                output.text(&format!("{}\n", style("many loads are one line; --all lists each").dim()))?;
            }
            output.text(&format!("{}\n", style(ending(&reply, depth)).dim()))?;
        }
        Drawing::Dot => output.text(&ended(reply.drawing))?,
        _ => output.text(&ended(escaped_json(reply.drawing)))?,
    }
    Ok(Outcome::Done)
}

/// The node of a file's content.
async fn source(file: PathBuf) -> Result<String, Error> {
    check_input(&file)?;
    let hashing = progress::blocking(move |show| match hash_file(&file, show) {
        Ok(hash) => Ok(format!("source:{hash}")),
        Err(source) => Err(Error::File { action: "read", path: file, source }),
    });
    hashing.await?
}

/// Hashes the content of a file, and reports the progress after each part.
fn hash_file(path: &Path, show: &dyn Fn(Progress)) -> io::Result<Hash> {
    let file = File::open(path)?;
    let metadata = file.metadata()?;
    let mut progress = Progress {
        phase: "hashing the file".to_owned(),
        total: metadata.is_file().then_some(metadata.len()),
        unit: Unit::Bytes.into(),
        ..Progress::default()
    };
    let mut hasher = Hasher::new();
    loop {
        match io::copy(&mut io::Read::take(&file, PART_BYTES), &mut hasher)? {
            0 => return Ok(Hash::finish(&hasher)),
            bytes => progress.done += bytes,
        }
        show(progress.clone());
    }
}

/// Whether that was all (within a depth, if that left something out), and at which checkpoint of the ledger.
fn ending(reply: &TraceReply, depth: Option<u32>) -> String {
    let place = reply.checkpoint.as_ref().map(checkpoint::line).unwrap_or_default();
    if reply.complete {
        let within = match depth {
            _ if !reply.depth_limited => String::new(),
            Some(depth) => format!(" within depth {depth}"),
            // The cursor knows it.
            None => " within the depth asked for".to_owned(),
        };
        return format!("complete{within} at {place}");
    }
    let cursor = hex::encode(&reply.cursor);
    format!("computed at {place}; go on with: --cursor {cursor}")
}

/// Dims what follows a node's name, so that the names stand out.
fn quiet_tail(line: &str) -> String {
    let start = line.find(|c: char| c.is_alphanumeric()).unwrap_or(0);
    let (branch, label) = line.split_at(start);
    match label.split_once("  ") {
        Some((name, rest)) => format!("{}{name}  {}", style(branch).dim(), style(rest).dim()),
        None => format!("{}{label}", style(branch).dim()),
    }
}

fn ended(mut text: String) -> String {
    if !text.ends_with('\n') {
        text.push('\n');
    }
    text
}

fn hex(text: &str) -> Result<Cursor, String> {
    let digits = text.as_bytes();
    let bytes = digits.chunks(2).map(|pair| {
        let pair = std::str::from_utf8(pair).ok().filter(|pair| pair.len() == 2)?;
        u8::from_str_radix(pair, 16).ok()
    });
    bytes.collect::<Option<Vec<u8>>>().map(Cursor).ok_or_else(|| "expected hex digits in pairs".to_owned())
}

#[cfg(test)]
mod tests {
    use lineate_client::v1::Checkpoint;

    use super::*;

    #[test]
    fn cursors_are_hex() {
        assert_eq!(hex("00ffa1").map(|cursor| cursor.0), Ok(vec![0, 255, 0xa1]));
        for text in ["0", "zz", "é0"] {
            assert!(hex(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_trace_ends_with_how_much_it_is_and_of_which_ledger() {
        let checkpoint = Checkpoint { size: 17, root: vec![0xab; 32].into() };
        let all = TraceReply { complete: true, checkpoint: Some(checkpoint), ..TraceReply::default() };
        let head = format!("ledger head 17:{}", "ab".repeat(32));
        assert_eq!(ending(&all, Some(1)), format!("complete at {head}"));
        let limited = TraceReply { depth_limited: true, ..all.clone() };
        assert_eq!(ending(&limited, Some(1)), format!("complete within depth 1 at {head}"));
        assert_eq!(ending(&limited, None), format!("complete within the depth asked for at {head}"));
        let part = TraceReply { complete: false, cursor: vec![1, 0xff].into(), ..all };
        assert_eq!(ending(&part, None), format!("computed at {head}; go on with: --cursor 01ff"));
    }

    #[test]
    fn lines_keep_their_text() {
        for line in ["├─ dataset:f/d@v1  3 rows  b3:12", "model:f/m@v1", "… not complete", ""] {
            assert_eq!(quiet_tail(line), line);
        }
    }

    #[test]
    fn hashing_a_file_reports_its_bytes_and_its_size() {
        let content = vec![7_u8; PART_BYTES as usize + 5];
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        std::fs::write(file.path(), &content).expect("writes");
        let reports = std::cell::RefCell::new(Vec::new());
        let show = |progress: Progress| reports.borrow_mut().push((progress.done, progress.total));
        let hash = hash_file(file.path(), &show).expect("reads");
        assert_eq!(hash, Hash::finish(Hasher::new().update(&content)));
        let total = Some(PART_BYTES + 5);
        assert_eq!(reports.into_inner(), [(PART_BYTES, total), (PART_BYTES + 5, total)]);
    }
}
