//! What a command prints: a report, as a page of text or as one JSON document.
//!
//! A report is the same whether the node is in this process or far away, because it is made from the reply alone.

pub(crate) mod checkpoint;
pub(crate) mod failure;
pub(crate) mod file;
pub(crate) mod formulas;
pub(crate) mod live_models;
pub(crate) mod notices;
pub(crate) mod number;
pub(crate) mod page;
pub(crate) mod progress;
pub(crate) mod receiving;
pub(crate) mod silence;
pub(crate) mod table;
pub(crate) mod yaml;

use std::{
    fmt,
    io::{self, Write},
    str::FromStr,
};

use lineate_ledger::render::{is_display_control, on_one_line};
use serde_json::Value;

pub(crate) use page::Page;

use crate::error::Error;

/// The output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    /// For people.
    Text,
    /// One JSON document; for rows, one object a line.
    Json,
    /// `show` only: a definition file.
    Yaml,
    /// `trace` only: the same as text.
    Tree,
    /// `trace` only: a graph for Graphviz.
    Dot,
    /// `trace` only: W3C PROV-JSON.
    ProvJson,
    /// `trace` only: events of OpenLineage.
    OpenLineage,
    /// `trace` only: a CycloneDX document.
    CycloneDx,
}

/// Untrusted text on one line, with terminal control characters escaped.
pub(crate) fn plain(text: &str) -> String {
    on_one_line(&text.trim_end().replace(['\n', '\r', '\t'], " "))
}

/// A JSON document for any terminal.
pub(crate) fn json_text(document: &Value, is_pretty: bool) -> String {
    escaped_json(if is_pretty { format!("{document:#}") } else { document.to_string() })
}

/// Escapes the characters in a text of JSON that JSON allows and a terminal interprets. They only occur in strings, so the meaning does not
/// change.
pub(crate) fn escaped_json(text: String) -> String {
    if !text.contains(is_late_control) {
        return text;
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match is_late_control(character) {
            true => escaped += &format!("\\u{:04x}", u32::from(character)),
            false => escaped.push(character),
        }
    }
    escaped
}

/// Whether a character is interpreted by terminals, and not escaped by JSON. Four hexadecimal digits suffice for each.
fn is_late_control(character: char) -> bool {
    character >= '\u{7f}' && is_display_control(character)
}

/// Something to print.
pub(crate) trait Report {
    /// For people.
    fn text(&self, page: &mut Page);
    /// For programs.
    fn json(&self) -> Value;
}

/// Standard output in the requested format.
pub(crate) struct Output {
    format: Format,
    stream: Box<dyn Write + Send>,
}

impl Format {
    const ALL: [(&'static str, Self); 8] = [
        ("text", Self::Text),
        ("json", Self::Json),
        ("yaml", Self::Yaml),
        ("tree", Self::Tree),
        ("dot", Self::Dot),
        ("prov-json", Self::ProvJson),
        ("openlineage", Self::OpenLineage),
        ("cyclonedx", Self::CycloneDx),
    ];

    /// The command that has this format, if only one has it.
    fn only_command(self) -> Option<&'static str> {
        match self {
            Self::Text | Self::Json => None,
            Self::Yaml => Some("show"),
            Self::Tree | Self::Dot | Self::ProvJson | Self::OpenLineage | Self::CycloneDx => Some("trace"),
        }
    }

    /// Its name on the command line.
    pub(crate) fn as_str(self) -> &'static str {
        Self::ALL.iter().find(|(_, format)| *format == self).map_or("text", |(name, _)| name)
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Format {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::ALL.into_iter().find(|(name, _)| *name == text).map(|(_, format)| format).ok_or_else(|| {
            "expected text or json, for show also yaml, or for trace: tree, dot, prov-json, openlineage or cyclonedx".to_owned()
        })
    }
}

impl Output {
    /// Standard output. `command` is the name of the command, if that has formats of its own.
    ///
    /// # Errors
    /// The command does not support the format.
    pub(crate) fn standard(format: Format, command: Option<&str>) -> Result<Self, Error> {
        if let Some(only) = format.only_command()
            && command != Some(only)
        {
            return Err(Error::Usage(format!(
                "--format {format} only works with {only}; choose text or json"
            )));
        }
        Ok(Self { format, stream: Box::new(io::stdout()) })
    }

    /// The requested format.
    pub(crate) fn format(&self) -> Format {
        self.format
    }

    /// Prints a report.
    pub(crate) fn report(&mut self, report: &impl Report) -> Result<(), Error> {
        match self.format {
            Format::Json => self.document(&report.json()),
            _ => {
                let mut page = Page::default();
                report.text(&mut page);
                self.text(page.as_str())
            }
        }
    }

    /// Prints a JSON document.
    pub(crate) fn document(&mut self, document: &Value) -> Result<(), Error> {
        let mut text = json_text(document, true);
        text.push('\n');
        self.text(&text)
    }

    /// Prints text as it is.
    pub(crate) fn text(&mut self, text: &str) -> Result<(), Error> {
        let _claim = silence::Claim::take();
        self.stream.write_all(text.as_bytes())?;
        Ok(self.stream.flush()?)
    }

    /// The stream itself, for the rows of a [`receiving::Receiving`].
    pub(crate) fn stream(&mut self) -> &mut (dyn Write + Send) {
        &mut *self.stream
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_says_the_same_without_a_control_character() {
        let document = serde_json::json!({"a\u{9b}": "\u{7f}é\u{1b}[2J\u{9b}2J\u{202e}\u{2028}", "b": 1});
        for is_pretty in [true, false] {
            let text = json_text(&document, is_pretty);
            assert!(
                text.chars().all(|character| character == '\n' || !is_display_control(character)),
                "{text:?}"
            );
            assert!(text.contains('é'), "{text:?}");
            assert_eq!(serde_json::from_str::<Value>(&text).expect("reads"), document);
        }
    }
}
