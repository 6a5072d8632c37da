//! Pages in plain HTML: readable without a script, by a screen reader and in a text browser.

use std::fmt::Write;

/// Rows of one table. The rest is only counted.
const ROWS: usize = 200;

const STYLE: &str = "\
:root{color-scheme:light dark;--line:#8884;--quiet:#666}\
@media(prefers-color-scheme:dark){:root{--quiet:#aaa}}\
body{font:16px/1.5 system-ui,sans-serif;max-width:64rem;margin:2rem auto;padding:0 1rem}\
h1{font-size:1.5rem;overflow-wrap:anywhere}h2{font-size:1.15rem;margin:2rem 0 .5rem}\
.wide{overflow-x:auto}table{border-collapse:collapse;min-width:100%}\
th,td{text-align:left;vertical-align:top;padding:.3rem 1.5rem .3rem 0;border-bottom:1px solid var(--line)}\
thead th{color:var(--quiet);font-weight:normal}tbody th{font-weight:600}\
.number{text-align:right;font-variant-numeric:tabular-nums}\
pre{background:#8882;padding:1rem;overflow-x:auto}\
p.quiet,footer{color:var(--quiet)}footer{margin-top:3rem;border-top:1px solid var(--line);padding-top:.5rem}";

/// Escapes text for HTML content and attributes.
pub(super) fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            '\'' => escaped.push_str("&#39;"),
            control if control.is_control() && control != '\n' => escaped.push('\u{fffd}'),
            other => escaped.push(other),
        }
    }
    escaped
}

/// A cell of a table.
pub(super) enum Cell {
    Text(String),
    Number(u64),
    /// A node of the lineage graph, which has a page of its own.
    Node {
        node: String,
        text: String,
    },
}

impl Cell {
    fn html(&self) -> String {
        match self {
            Self::Text(text) => escaped(text),
            Self::Number(number) => grouped(*number),
            Self::Node { node, text } => link(node, text),
        }
    }
}

/// `336776` as `336,776`.
pub(super) fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (position, digit) in digits.chars().enumerate() {
        if position > 0 && (digits.len() - position).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

fn link(node: &str, text: &str) -> String {
    let mut query = String::new();
    for byte in node.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b':' | b'/' | b'@' => {
                query.push(byte.into())
            }
            // Writing to a string cannot fail.
            _ => drop(write!(query, "%{byte:02X}")),
        }
    }
    format!("<a href=\"/node?name={query}\">{}</a>", escaped(text))
}

/// A page under construction.
pub(super) struct Page {
    title: String,
    body: String,
}

impl Page {
    pub(super) fn new(title: &str) -> Self {
        Self { title: title.to_owned(), body: format!("<h1>{}</h1>\n", escaped(title)) }
    }

    pub(super) fn heading(&mut self, text: &str) {
        self.body += &format!("<h2>{}</h2>\n", escaped(text));
    }

    pub(super) fn paragraph(&mut self, text: &str) {
        self.body += &format!("<p>{}</p>\n", escaped(text));
    }

    pub(super) fn quiet(&mut self, text: &str) {
        self.body += &format!("<p class=\"quiet\">{}</p>\n", escaped(text));
    }

    /// Commands to copy.
    pub(super) fn commands(&mut self, text: &str) {
        self.body += &format!("<pre>{}</pre>\n", escaped(text));
    }

    /// A table whose rows are named by their first cell.
    pub(super) fn table(&mut self, columns: &[&str], rows: impl IntoIterator<Item = Vec<Cell>>) {
        let mut rows = rows.into_iter().peekable();
        let is_number = |row: Option<&Vec<Cell>>, at: usize| {
            row.and_then(|row| row.get(at)).is_some_and(|cell| matches!(cell, Cell::Number(_)))
        };
        let first = rows.peek();
        let titles = columns.iter().enumerate().map(|(at, title)| {
            let class = if is_number(first, at) { " class=\"number\"" } else { "" };
            format!("<th scope=\"col\"{class}>{}</th>", escaped(title))
        });
        self.body += &format!(
            "<div class=\"wide\"><table><thead><tr>{}</tr></thead><tbody>\n",
            titles.collect::<String>()
        );
        for row in rows.by_ref().take(ROWS) {
            self.body += "<tr>";
            for (position, cell) in row.iter().enumerate() {
                let class = if matches!(cell, Cell::Number(_)) { " class=\"number\"" } else { "" };
                let (open, close) = if position == 0 { ("th scope=\"row\"", "th") } else { ("td", "td") };
                self.body += &format!("<{open}{class}>{}</{close}>", cell.html());
            }
            self.body += "</tr>\n";
        }
        self.body += "</tbody></table></div>\n";
        let left_out = rows.count();
        if left_out > 0 {
            self.quiet(&format!("and {left_out} more; the command line lists them all"));
        }
    }

    /// The whole page. Only the overview has no way back to it.
    pub(super) fn finish(self, is_overview: bool) -> String {
        let Self { title, body } = self;
        let back = if is_overview {
            ""
        } else {
            "<nav><a href=\"/\">All views, training sets and models</a></nav>\n"
        };
        format!(
            "<!doctype html>\n<html lang=\"en\">\n<head><meta charset=\"utf-8\">\
             <meta name=\"viewport\" content=\"width=device-width\"><title>{} – lineate</title>\
             <style>{STYLE}</style></head>\n<body>\n{back}<main>\n{body}</main>\n\
             <footer>lineate {} · <a href=\"/health\">health</a> · <a href=\"/metrics\">metrics</a> · gRPC and Arrow Flight \
             on this port</footer>\n</body>\n</html>\n",
            escaped(&title),
            env!("CARGO_PKG_VERSION")
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_from_elsewhere_is_never_markup() {
        let hostile = "\"><script>alert('&')</script>\u{1b}[2J";
        let mut page = Page::new(hostile);
        page.heading(hostile);
        page.commands(hostile);
        page.table(
            &[hostile],
            [
                vec![Cell::Node { node: hostile.into(), text: hostile.into() }],
                vec![Cell::Text(hostile.into())],
            ],
        );
        let html = page.finish(false);
        assert!(!html.contains("<script") && !html.contains('\u{1b}'), "{html}");
        assert!(html.contains("href=\"/node?name=%22%3E%3Cscript%3E"), "{html}");
    }

    #[test]
    fn long_tables_are_cut_and_say_so() {
        let mut page = Page::new("rows");
        page.table(&["n"], (0..ROWS as u64 + 7).map(|number| vec![Cell::Number(number)]));
        let html = page.finish(true);
        assert_eq!(html.matches("<th scope=\"row\"").count(), ROWS);
        assert!(html.contains("and 7 more"), "{html}");
    }
}
