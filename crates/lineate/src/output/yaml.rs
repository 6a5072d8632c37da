//! Writes definition files in YAML, as people write them: a line for each setting, and for each feature.
//!
//! Invariant: a text is read back as the same text by every version of YAML, and no terminal interprets it.

use lineate_ledger::render::is_display_control;
use lineate_types::DurationUs;
use serde_json::{Map, Value};

/// A list that would make its line longer gets a line for each item.
const WIDTH: usize = 100;
/// YAML looks at most 1,024 characters ahead for the colon after a key.
const UNANNOUNCED_KEY_BYTES: usize = 1_000;
/// What some reader of YAML takes for null, a boolean or a number, in any letter case.
const WORDS: [&str; 12] =
    ["null", "true", "false", "yes", "no", "on", "off", "y", "n", "nan", "inf", "infinity"];
/// The indent of the settings of a definition, and of what is inside a setting.
const SETTING: &str = "    ";
const INSIDE: &str = "      ";

/// A whole definition file.
pub(crate) fn definition_file(file: &Map<String, Value>) -> String {
    let mut lines = Vec::new();
    for (section, content) in file {
        let Value::Array(definitions) = content else {
            lines.push(format!("{section}: {}", flow(content)));
            continue;
        };
        lines.push(format!("{section}:"));
        for settings in definitions.iter().filter_map(Value::as_object) {
            for (position, (name, value)) in settings.iter().enumerate() {
                let indent = if position == 0 { "  - " } else { SETTING };
                push_setting(&mut lines, &format!("{indent}{name}:"), value);
            }
        }
    }
    lines.join("\n") + "\n"
}

/// A value on one line.
pub(crate) fn flow(value: &Value) -> String {
    match value {
        Value::String(text) => scalar(text),
        Value::Array(items) => format!("[{}]", items.iter().map(flow).collect::<Vec<_>>().join(", ")),
        Value::Object(fields) => {
            let fields = fields.iter().map(|(name, value)| format!("{}: {}", key(name), flow(value)));
            format!("{{{}}}", fields.collect::<Vec<_>>().join(", "))
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => value.to_string(),
    }
}

/// A text, in quotes unless it is certain that YAML reads it as this text.
pub(crate) fn scalar(text: &str) -> String {
    let is_plain = text.starts_with(|first: char| first.is_ascii_alphabetic())
        && !text.ends_with(' ')
        && text
            .chars()
            .all(|character| character.is_ascii_alphanumeric() || " _./@*<>=+-".contains(character))
        && !WORDS.iter().any(|word| word.eq_ignore_ascii_case(text));
    if is_plain || text.parse::<DurationUs>().is_ok() { text.to_owned() } else { quoted(text) }
}

/// Any text in double quotes. YAML has all escapes of JSON.
pub(crate) fn quoted(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in Value::from(text).to_string().chars() {
        if needs_escape(character) {
            escaped += &format!("\\u{:04x}", u32::from(character));
        } else {
            escaped.push(character);
        }
    }
    escaped
}

/// The key of a map on one line. A long one must be announced with `?`.
fn key(name: &str) -> String {
    let written = scalar(name);
    if written.len() > UNANNOUNCED_KEY_BYTES { format!("? {written}") } else { written }
}

/// Whether a terminal or YAML would not take a character as it is. Four hexadecimal digits suffice for each of these.
fn needs_escape(character: char) -> bool {
    is_display_control(character) || matches!(character, '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

/// `start` is the indented name of the setting, with its colon.
fn push_setting(lines: &mut Vec<String>, start: &str, value: &Value) {
    let one_line = format!("{start} {}", flow(value));
    match value {
        Value::Array(items) if items.iter().any(Value::is_object) || one_line.len() > WIDTH => {
            lines.push(start.to_owned());
            lines.extend(items.iter().map(|item| format!("{INSIDE}- {}", flow(item))));
        }
        Value::String(text) if fits_a_block(text) => {
            // A plain `|` ends the text with a line break.
            lines.push(format!("{start} {}", if text.ends_with('\n') { "|" } else { "|-" }));
            lines.extend(text.lines().map(|line| format!("{INSIDE}{line}").trim_end_matches(' ').to_owned()));
        }
        _ => lines.push(one_line),
    }
}

/// Whether a text has several lines, and a block keeps it exactly. A query that differs by one blank would make a new version.
fn fits_a_block(text: &str) -> bool {
    text.contains('\n')
        && !text.starts_with(char::is_whitespace)
        && !text.ends_with("\n\n")
        && text.split('\n').all(|line| !line.ends_with(' ') && !line.contains(needs_escape))
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use serde_json::json;

    use super::*;

    fn written(file: &Value) -> String {
        definition_file(file.as_object().expect("a map"))
    }

    #[test]
    fn a_file_has_a_line_for_each_setting_and_feature() {
        let file = json!({"project": "shop", "views": [
            {"name": "sales", "ttl": "90d", "identity": [], "features": [{"name": "no", "type": "decimal(9,2)"}]},
            {"name": "totals", "sql": "SELECT id\n\n  FROM sales\n", "refresh": {"every": "1d"}},
        ]});
        expect![[r#"
            project: shop
            views:
              - name: sales
                ttl: 90d
                identity: []
                features:
                  - {name: "no", type: "decimal(9,2)"}
              - name: totals
                sql: |
                  SELECT id

                    FROM sales
                refresh: {every: 1d}
        "#]]
        .assert_eq(&written(&file));
    }

    #[test]
    fn any_text_is_read_back_and_has_no_control_characters() {
        let like_other_types = ["", "~", "No", "null", "007", "1e3", "nan", "2024-01-01", "1d", "<<"];
        let like_syntax = ["*", "&a", "!b", "a: b", "a #b", "- a", "[a, b]", " a ", "a\"\\", "a\n---\nb: c"];
        let with_controls =
            ["a\n", "a\n\n", "\na", "a \n b", "a\r\nb", "a\n\tb", "\u{1b}[2J\u{85}\u{202e}\u{feff}é"];
        let long = "k".repeat(2_000);
        for text in
            like_other_types.into_iter().chain(like_syntax).chain(with_controls).chain([long.as_str()])
        {
            let file = json!({"views": [{"description": text, "tags": {text: text}, "nulls": [text]}]});
            let yaml = written(&file);
            assert!(yaml.lines().all(|line| !line.contains(is_display_control)), "{yaml:?}");
            assert_eq!(serde_saphyr::from_str::<Value>(&yaml).expect("reads"), file, "{yaml}");
        }
    }
}
