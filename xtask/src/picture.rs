//! The picture of the demo in `docs/start/cli.md`: what it printed in one run, as an SVG. The text in it can be read and searched.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

/// Where the picture is.
const PICTURE: &str = "docs/demo.svg";
/// The steps of the demo that are shown, by number.
const SHOWN: [&str; 3] = ["4", "7", "8"];
/// Characters of a line. Longer ones are cut.
const COLUMNS: usize = 118;
const CHARACTER: f64 = 7.83;
const LINE: f64 = 18.0;
const MARGIN: f64 = 18.0;

/// Runs the demo and writes its picture. Without a program, builds one for release.
///
/// # Errors
/// The demo fails, or the picture cannot be written.
pub fn make(root: &Path, program: Option<&str>) -> Result<PathBuf, String> {
    let mut command = match program {
        Some(program) => Command::new(program),
        None => {
            let mut cargo = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
            cargo.args(["run", "--release", "--locked", "-p", "lineate", "--"]);
            cargo
        }
    };
    let output = command.arg("demo").env("CLICOLOR_FORCE", "1").current_dir(root).output();
    let output = output.map_err(|cause| format!("the demo does not start: {cause}"))?;
    if !output.status.success() {
        return Err(format!("the demo failed: {}", String::from_utf8_lossy(&output.stderr)));
    }
    let path = root.join(PICTURE);
    let svg = svg(&shown(&String::from_utf8_lossy(&output.stdout)));
    std::fs::write(&path, svg).map_err(|cause| format!("{}: {cause}", path.display()))?;
    Ok(path)
}

/// The lines of the steps that are shown, without the temporary directory of that run.
fn shown(text: &str) -> Vec<Vec<Span>> {
    let mut is_shown = false;
    let mut lines = Vec::new();
    for line in text.lines() {
        let spans = spans(line);
        let plain: String = spans.iter().map(|span| span.text.as_str()).collect();
        let step = plain.strip_prefix(' ').and_then(|rest| rest.split_once("  "));
        if let Some((number, _)) = step.filter(|(number, _)| number.parse::<u8>().is_ok()) {
            is_shown = SHOWN.contains(&number);
        }
        // What follows is about the files that are left.
        is_shown &= !plain.contains("The store stays");
        if is_shown {
            lines.push(spans);
        }
    }
    lines
}

/// Text in one style.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Span {
    text: String,
    /// The classes of the style sheet.
    style: String,
}

/// A line of a terminal, by its escape sequences for colours.
fn spans(line: &str) -> Vec<Span> {
    let mut spans = Vec::new();
    let mut style = Vec::new();
    for (position, part) in line.split("\u{1b}[").enumerate() {
        let text = match part.split_once('m').filter(|_| position > 0) {
            Some((codes, text)) => {
                for code in codes.split(';') {
                    match code {
                        "1" => style.push("bold"),
                        "2" => style.push("dim"),
                        "31" => style.push("red"),
                        "32" => style.push("green"),
                        "33" => style.push("yellow"),
                        // The number of a step stands on a coloured ground, which text in a picture has not.
                        "36" | "46" => style.push("cyan"),
                        "0" | "" => style.clear(),
                        _ => {}
                    }
                }
                text
            }
            None => part,
        };
        let text = without_directory(text);
        if !text.is_empty() {
            spans.push(Span { text, style: style.join(" ") });
        }
    }
    spans
}

/// Text without the path of the demo's temporary directory.
fn without_directory(text: &str) -> String {
    match text.split_once("/tmp/lineate-demo-") {
        Some((before, rest)) => {
            let rest = rest.split_once("/files/").map_or(rest, |(_, name)| name);
            format!("{before}{}", without_directory(rest))
        }
        None => text.to_owned(),
    }
}

fn svg(lines: &[Vec<Span>]) -> String {
    let (width, height) =
        (COLUMNS as f64 * CHARACTER + 2.0 * MARGIN, lines.len() as f64 * LINE + 2.0 * MARGIN);
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width:.0} {height:.0}\" role=\"img\" \
         aria-label=\"Three steps of lineate demo in a terminal\">\n<style>\
         text{{font:13px ui-monospace,SFMono-Regular,Menlo,Consolas,'DejaVu Sans Mono',monospace;fill:#d8dee9;white-space:pre}}\
         .bold{{font-weight:bold;fill:#fff}}.dim{{fill:#8a94a6}}.red{{fill:#f07178}}.green{{fill:#a3d977}}\
         .yellow{{fill:#ffcb6b}}.cyan{{fill:#7fdbff}}</style>\n\
         <rect width=\"100%\" height=\"100%\" rx=\"8\" fill=\"#16191f\"/>\n"
    );
    for (number, line) in lines.iter().enumerate() {
        let y = MARGIN + LINE * (number as f64 + 0.75);
        let mut left = COLUMNS;
        let mut text = String::new();
        for span in line {
            let part: String = span.text.chars().take(left).collect();
            left -= part.chars().count();
            text += &format!("<tspan class=\"{}\">{}</tspan>", span.style, escaped(&part));
        }
        if !text.is_empty() {
            svg += &format!("<text x=\"{MARGIN}\" y=\"{y:.1}\" xml:space=\"preserve\">{text}</text>\n");
        }
    }
    svg + "</svg>\n"
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_terminal_becomes_a_picture_of_its_text() {
        let text = " 3  Push\nhidden\n \u{1b}[1m4\u{1b}[0m  Look up\n\u{1b}[32m✓\u{1b}[0m a<b /tmp/lineate-demo-x/files/a.csv\n";
        let lines = shown(text);
        assert_eq!(lines.len(), 2);
        let svg = svg(&lines);
        assert!(
            svg.contains("<tspan class=\"green\">✓</tspan><tspan class=\"\"> a&lt;b a.csv</tspan>"),
            "{svg}"
        );
        assert!(!svg.contains("hidden"), "{svg}");
    }
}
