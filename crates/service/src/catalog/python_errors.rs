//! Names the Python object that an error is about. Clients send these objects as indented JSON, which their author never sees.

use lineate_proto::v1::DefinitionFile;
use serde_json::Value;

/// The name of the file with the objects that were passed to the Python package.
const OF_PACKAGE: &str = "definitions in Python";
/// How the name ends if `lineate apply` has run Python files.
const OF_SCRIPTS: &str = " (as YAML)";

/// Rewrites an error of the parser, which begins with `line 3 column 5: `. Returns `None` if the file is not from Python.
pub(super) fn rewrite(file: &DefinitionFile, why: &str) -> Option<String> {
    let name = if file.name == OF_PACKAGE { OF_PACKAGE } else { file.name.strip_suffix(OF_SCRIPTS)? };
    let (line, rest) = why.lines().next()?.strip_prefix("line ")?.split_once(' ')?;
    let (_, cause) = rest.split_once(": ")?;
    Some(match place(&file.yaml, line.parse().ok()?) {
        Some(place) => format!("{name}: {place}: {cause}"),
        None => format!("{name}: {cause}"),
    })
}

/// The object and the argument that a line belongs to, such as `View("sales", ttl=...)`. The first line is 1.
fn place(json: &str, line: usize) -> Option<String> {
    let indent = |text: &str| text.len() - text.trim_start().len();
    let step = indent(json.lines().nth(1)?);
    // Sections are indented by one step, their objects by two, and arguments by three.
    let (mut section, mut start, mut argument) = (None, None, None);
    for (number, text) in json.lines().enumerate().take(line) {
        match indent(text).checked_div(step)? {
            0 | 1 => (section, start) = (key(text), None),
            2 if text.ends_with('{') => (start, argument) = (Some(number), None),
            3 => argument = key(text).or(argument),
            _ => {}
        }
    }
    let object = json.lines().skip(start? + 1).take_while(|text| indent(text) > 2 * step);
    let value_of = |wanted: &str| {
        let text = object.clone().find(|text| indent(text) == 3 * step && key(text) == Some(wanted))?;
        serde_json::from_str::<String>(text.split_once(':')?.1.trim_end_matches(',')).ok().map(Value::String)
    };
    let class = match section? {
        "entities" => "Entity",
        "views" if value_of("events").is_some() => "Aggregates",
        "views" => "View",
        "services" => "Service",
        "checks" => "Check",
        "monitors" => "Monitor",
        _ => return None,
    };
    let name = value_of("name").or_else(|| value_of("model"))?;
    Some(match argument {
        None | Some("name" | "model") => format!("{class}({name})"),
        Some("from") => format!("{class}({name}, sources=...)"),
        Some("aggregates") => format!("{class}({name}, features=...)"),
        Some(argument) => format!("{class}({name}, {argument}=...)"),
    })
}

/// The key with which a line begins.
fn key(line: &str) -> Option<&str> {
    line.trim_start().strip_prefix('"')?.split_once("\":").map(|(key, _)| key)
}
