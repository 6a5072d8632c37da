//! Errors and warnings on standard error: for people, or as `{"error":{"kind","message","details","actions"}}` and
//! `{"warning":{"message","actions"}}`.

use std::io::Write;

use console::style;
use lineate_client::v1::{Action, ErrorDetail};
use lineate_ledger::render::on_one_line;
use lineate_types::Phrase;
use serde_json::{Map, Value, json};

use super::{Format, json_text, silence::Claim};
use crate::error::Error;

/// Prints why a command failed.
pub(crate) fn print(error: &Error, format: Format) {
    let (mut detail, hint) = (error.detail(), error.hint());
    let text = match format {
        Format::Json => {
            detail.details.extend(hint.map(|hint| ("hint".to_owned(), hint)));
            json_text(&document(&detail), false) + "\n"
        }
        _ => page(&detail, hint.as_deref()),
    };
    // Nothing can be reported if standard error is closed.
    let _ = std::io::stderr().write_all(text.as_bytes());
}

/// Prints a warning; the command continues.
pub(crate) fn warn(text: &str, format: Format) {
    advise(&text.into(), format);
}

/// Prints a warning with its actions, so that a program that runs this command can show them in its own terms.
pub(crate) fn advise(text: &Phrase, format: Format) {
    let line = match format {
        Format::Json => {
            let mut warning = json!({"message": text.as_str()});
            if !text.actions().is_empty() {
                warning["actions"] = actions_document(&lineate_proto::actions(text.actions()));
            }
            json_text(&json!({"warning": warning}), false)
        }
        _ => format!("{}: {}", style("warning").yellow().bold().for_stderr(), lines(text)),
    };
    let _claim = Claim::take();
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// Prints a usage error as JSON.
pub(crate) fn print_usage_json(refusal: &clap::Error) {
    let text = refusal.render().to_string();
    let message = text.lines().next().unwrap_or_default().trim_start_matches("error: ").to_owned();
    let detail = ErrorDetail {
        kind: "invalid".to_owned(),
        message,
        details: [("usage".to_owned(), text)].into(),
        ..ErrorDetail::default()
    };
    let _ = writeln!(std::io::stderr(), "{}", json_text(&document(&detail), false));
}

fn document(detail: &ErrorDetail) -> Value {
    let mut details: Map<String, Value> =
        detail.details.iter().map(|(name, value)| (name.clone(), value.clone().into())).collect();
    if let Some(micros) = detail.retry_after_us {
        details.insert("retry_after_us".into(), micros.into());
    }
    let mut error = json!({"kind": detail.kind, "message": detail.message, "details": details});
    if !detail.actions.is_empty() {
        error["actions"] = actions_document(&detail.actions);
    }
    json!({"error": error})
}

fn actions_document(actions: &[Action]) -> Value {
    let document =
        |action: &Action| json!({"name": action.name, "arguments": action.arguments, "text": action.text});
    actions.iter().map(document).collect()
}

fn page(detail: &ErrorDetail, hint: Option<&str>) -> String {
    let mark = style("error").red().bold().for_stderr();
    let mut text = format!("{mark}: {}\n", lines(&detail.message));
    if let Some(hint) = hint {
        text += &format!("{}: {}\n", style("hint").cyan().bold().for_stderr(), lines(hint));
    }
    text
}

/// Escapes terminal control characters in a message. The line breaks of its layout stay, and those in names and values are escaped.
///
/// A message arrives as one text, so they are told apart by their place: a message continues on an indented line, or with an excerpt of a
/// file, and names stand between backticks. So no line that a name begins can look like a message of its own.
fn lines(message: &str) -> String {
    let mut lines = message.trim_end_matches('\n').split('\n');
    let first = lines.next().unwrap_or_default();
    let (mut text, mut backticks) = (on_one_line(first), first.matches('`').count());
    for line in lines {
        let indented = line.strip_prefix('\t').map(|rest| format!("  {rest}"));
        let line = indented.as_deref().unwrap_or(line);
        if is_excerpt(line) || (line.starts_with("  ") && backticks.is_multiple_of(2)) {
            text.push('\n');
            backticks = 0;
        } else {
            text += &on_one_line("\n");
        }
        text += &on_one_line(line);
        backticks += line.matches('`').count();
    }
    text
}

/// Whether a line belongs to the excerpt that an error in YAML shows: ` --> FILE:3:5`, `3 | text` or `  | ^`.
fn is_excerpt(line: &str) -> bool {
    let behind_number = line.trim_start().trim_start_matches(|digit: char| digit.is_ascii_digit());
    line.starts_with(|first: char| first == ' ' || first.is_ascii_digit())
        && (behind_number.trim_start().starts_with('|') || behind_number.starts_with("--> "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_line_breaks_of_the_layout_stay() {
        for layout in
            ["possible are:\n  `a`\n  b", "unknown field `x`\n --> <input>:1:1\n  |\n1 | x: `\n  | ^"]
        {
            assert_eq!(lines(layout), layout);
        }
        assert_eq!(lines("cannot read a\nerror: b"), "cannot read a\\u{a}error: b");
        assert_eq!(lines("`a\n  b\r` is missing:\n\tc"), "`a\\u{a}  b\\u{d}` is missing:\n  c");
    }

    #[test]
    fn errors_have_one_form_for_programs_and_one_for_people() {
        let detail = ErrorDetail {
            kind: "not_found".into(),
            message: "view `wether` does not exist; did you mean `weather`?".into(),
            details: [("view".to_owned(), "wether".to_owned())].into(),
            ..ErrorDetail::default()
        };
        assert_eq!(
            document(&detail).to_string(),
            r#"{"error":{"kind":"not_found","message":"view `wether` does not exist; did you mean `weather`?","details":{"view":"wether"}}}"#
        );
        assert_eq!(
            page(&detail, Some("look")),
            "error: view `wether` does not exist; did you mean `weather`?\nhint: look\n"
        );
    }
}
