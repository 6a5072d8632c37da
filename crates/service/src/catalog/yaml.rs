//! Parses definition files in YAML.

use std::{cell::Cell, rc::Rc};

use lineate_proto::v1::DefinitionFile;
use lineate_state::catalog::authored::Definitions;
use lineate_types::{Name, limits};
use serde::{Deserialize, de::DeserializeOwned};

use super::{python_errors, yaml_forms::AnyCase};
use crate::{Error, Result};

/// The memory that the files of one request may take with their aliases expanded. The parser only limits each file.
const EXPANDED_BYTES: usize = 128 * 1024 * 1024;
/// The most values of one file. Each feature has five or more.
const FILE_NODES: usize = 1_000_000;
/// The estimate for one value, beside its text.
const NODE_BYTES: usize = 64;

/// Parses files and merges them in order. All must belong to the same project.
///
/// # Errors
/// There is no file, one is invalid, or they belong to several projects.
pub(crate) fn read(files: &[DefinitionFile]) -> Result<Definitions> {
    let mut all: Option<Definitions> = None;
    let expanded_bytes = Rc::new(Cell::new(0));
    for file in files {
        let definitions: Definitions = parse(file, expanded_bytes.clone())?;
        if expanded_bytes.get() > EXPANDED_BYTES {
            return Err(Error::Invalid(
                "the files have too many values; apply the definitions in several steps".into(),
            ));
        }
        match &mut all {
            None => all = Some(definitions),
            Some(all) if all.project == definitions.project => {
                all.entities.extend(definitions.entities);
                all.views.extend(definitions.views);
                all.services.extend(definitions.services);
                all.checks.extend(definitions.checks);
                all.monitors.extend(definitions.monitors);
            }
            Some(all) => {
                return Err(Error::Invalid(format!(
                    "{}: it belongs to project `{}`, and earlier files to `{}`; apply one project at a time",
                    file.name, definitions.project, all.project
                )));
            }
        }
    }
    all.ok_or_else(|| Error::Invalid("no definition file was given".into()))
}

/// The project that a definition file names, or `None` if it cannot be parsed.
pub fn project_of_file(file: &DefinitionFile) -> Option<Name> {
    #[derive(Deserialize)]
    struct OnlyProject {
        project: Name,
    }

    match parse::<Definitions>(file, Rc::default()) {
        Ok(definitions) => Some(definitions.project),
        // A later server can accept fields that this release does not know.
        Err(_) => parse::<OnlyProject>(file, Rc::default()).ok().map(|named| named.project),
    }
}

/// Parses a file, and adds its size to `expanded_bytes`.
fn parse<T: DeserializeOwned>(file: &DefinitionFile, expanded_bytes: Rc<Cell<usize>>) -> Result<T> {
    if file.yaml.len() > limits::DEFINITION_BYTES {
        return Err(Error::Invalid(format!(
            "{}: it has {} bytes; the limit for definitions is {}",
            file.name,
            file.yaml.len(),
            limits::DEFINITION_BYTES
        )));
    }
    let yaml = file.yaml.strip_prefix('\u{feff}').unwrap_or(&file.yaml);
    let mut options = serde_saphyr::Options::default();
    // Templates and JSON put numbers in quotes.
    options.coerce_quoted_scalars = true;
    options.reject_tagged_field_names = false;
    if let Some(budget) = &mut options.budget {
        // Any anchor may be used often. The number of values bounds what it expands to.
        budget.enforce_alias_anchor_ratio = false;
        (budget.max_nodes, budget.max_events) = (FILE_NODES, 2 * FILE_NODES);
        (budget.max_aliases, budget.max_merge_keys) = (FILE_NODES, FILE_NODES);
    }
    let options = options.with_budget_report(move |report| {
        expanded_bytes.set(expanded_bytes.get() + report.total_scalar_bytes + report.nodes * NODE_BYTES);
    });
    serde_saphyr::from_str_with_options(yaml, options).map(|AnyCase(definitions)| definitions).map_err(
        |cause| {
            let why = cause.to_string();
            let why = why.strip_prefix("error: ").unwrap_or(&why);
            let in_yaml = || format!("{}: {}", file.name, with_advice(why));
            Error::Invalid(python_errors::rewrite(file, why).unwrap_or_else(in_yaml))
        },
    )
}

/// Adds advice to the first line of an error if its unknown field looks like the rest of an expression or a type.
fn with_advice(why: &str) -> String {
    let (first, excerpt) = why.split_at(why.find('\n').unwrap_or(why.len()));
    let field = first.split_once("unknown field `").and_then(|(_, rest)| rest.split('`').next());
    match field.is_some_and(|field| field.contains(['(', ')', '>', '\'']) || field.parse::<f64>().is_ok()) {
        true => format!("{first}; inside {{ }}, put quotes around a value that contains a comma{excerpt}"),
        false => why.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(name: &str, yaml: &str) -> DefinitionFile {
        DefinitionFile { name: name.into(), yaml: yaml.into() }
    }

    #[test]
    fn files_of_one_project_are_read_as_one() {
        let files = [
            file("a.yaml", "project: p\nentities:\n  - {name: e, keys: [{name: k, type: string}]}\n"),
            file(
                "b.yaml",
                "project: p\nservices:\n  - {name: s, features: [v.x, \"v.*\", {view: v, as: w, keys: {k: l}}]}\n",
            ),
        ];
        let all = read(&files).expect("valid");
        assert_eq!((all.entities.len(), all.services.len()), (1, 1));
        assert_eq!(all.services.first().map(|service| service.features.len()), Some(3));
    }

    #[test]
    fn blank_lists_are_empty_and_flags_can_have_quotes() {
        let with = |blank: &str, flag: &str| {
            let view = format!(
                "- name: v\n  entity: e\n  features: [{{name: f, type: bool}}]\n  rules: {blank}\n  unique_ids: {flag}\n"
            );
            read(&[file("a.yaml", &format!("project: p\nservices: {blank}\nviews:\n{view}"))]).expect(blank)
        };
        for blank in ["", "~", "null"] {
            assert_eq!(with(blank, "\"false\""), with("[]", "false"), "{blank}");
        }
    }

    #[test]
    fn local_tags_of_fields_and_values_change_nothing() {
        let entity = |name: &str, key: &str| {
            let yaml = format!("project: p\nentities: [{{{name}, keys: [{{name: {key}, type: int64}}]}}]\n");
            read(&[file("a.yaml", &yaml)]).expect(name)
        };
        assert_eq!(entity("!mine name: e", "!str id"), entity("name: e", "id"));
    }

    #[test]
    fn a_file_can_use_an_anchor_often_and_have_many_features() {
        let features = |kind: &str, count| {
            (0..count).map(|n| format!("  - {{name: f{n}, type: {kind}}}\n")).collect::<String>()
        };
        let start = "project: p\nviews:\n- name: v\n  entity: e\n  event_time: t\n  features:\n  - {name: x, type: &kind bool}\n";
        for (kind, count) in [("*kind", 200), ("bool", 60_000)] {
            let all = read(&[file("a.yaml", &format!("{start}{}", features(kind, count)))]).expect("valid");
            assert_eq!(all.views.first().map(|view| view.features().len()), Some(count + 1));
        }
    }

    #[test]
    fn fixed_words_have_any_letter_case() {
        let shouted = "\u{feff}PROJECT: p\nViews:\n- {NAME: v, Event_Time: t, naive_times: UTC, identity: Row, features: [], tags: {Team: A}}\n\
                       - {name: w, events: v, aggregates: [{name: n, SUM: x, Over: [1h]}]}\nservices: [{name: s, features: [{VIEW: v}]}]";
        let plain = shouted.to_lowercase().replace("team: a", "Team: A");
        let [shouted, plain] = [shouted, &plain].map(|yaml| read(&[file("a.yaml", yaml)]).expect("valid"));
        assert_eq!(shouted, plain);
        assert_eq!(shouted.views.first().and_then(|view| view.tags.get("Team")), Some(&"A".to_owned()));
        let twice = read(&[file("a.yaml", "project: p\nProject: q\n")]).expect_err("is ambiguous");
        assert!(twice.to_string().contains("duplicate field"), "{twice}");
    }

    #[test]
    fn what_is_wrong_is_said_with_file_and_place() {
        let cases = [
            (vec![], "no definition file"),
            (vec![file("a.yaml", "")], "a.yaml"),
            (vec![file("a.yaml", "project: p\nviws: []\n")], "a.yaml: line 2 column 1: unknown field `viws`"),
            (vec![file("a.yaml", "project: P\n")], "not a name"),
            (
                vec![file("a.yaml", "project: p\nchecks: [{name: c, fails: SELECT round(x, 2)}]\n")],
                "put quotes",
            ),
            (
                vec![file(
                    "a.yaml",
                    "project: p\nviews: [{name: v, entity: e, event_time: t, naive_times: Asia/Tokyo, features: []}]\n",
                )],
                "set `time_zone` in the view's `files`",
            ),
            (
                vec![file(
                    "a.yaml",
                    "project: p\nviews: [{name: v, entity: e, event_time: t, created_time: t + 1q, features: []}]\n",
                )],
                "`1q` is not a duration",
            ),
            (
                vec![file("a.yaml", "project: p\nservices:\n  - {name: s, features: [weather]}\n")],
                "weather.*",
            ),
            (
                vec![file("a.yaml", "project: p\n"), file("b.yaml", "project: q\n")],
                "b.yaml: it belongs to project `q`",
            ),
        ];
        for (files, expected) in cases {
            let error = read(&files).expect_err(expected).to_string();
            assert!(error.contains(expected), "{error}");
        }
        // Aliases that grow without bound are refused, not expanded.
        let bomb = "a: &a [x,x,x,x,x,x,x,x,x]\n".to_owned()
            + &(b'b'..b'k')
                .map(|c| {
                    let (name, before) = (c as char, (c - 1) as char);
                    format!("{name}: &{name} [{}]\n", vec![format!("*{before}"); 9].join(","))
                })
                .collect::<String>();
        assert!(read(&[file("bomb.yaml", &bomb)]).is_err());
    }
}
