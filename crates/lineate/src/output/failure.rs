//! Errors and warnings on standard error: for people, or as `{"error":{"kind","message","details"}}` and
//! `{"warning":{"message"}}`.

use std::io::Write;

use console::style;
use lineate_client::v1::ErrorDetail;
use lineate_ledger::render::on_one_line;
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
    let line = match format {
        Format::Json => json_text(&json!({"warning": {"message": text}}), false),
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
    json!({"error": {"kind": detail.kind, "message": detail.message, "details": details}})
}

fn page(detail: &ErrorDetail, hint: Option<&str>) -> String {
    let mark = style("error").red().bold().for_stderr();
    let mut text = format!("{mark}: {}\n", lines(&detail.message));
    if let Some(hint) = hint {
        text += &format!("{}: {}\n", style("hint").cyan().bold().for_stderr(), lines(hint));
    }
    text
}

/// Escapes terminal control characters in a message, and keeps its line breaks.
fn lines(message: &str) -> String {
    message.split('\n').map(on_one_line).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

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
