//! A page of text: titles, facts, tables and notes in a consistent style.

use console::{measure_text_width, style};

use super::{plain, table::Table};

/// Text under construction. Styles appear only if standard output is a terminal. Control characters in what is shown
/// are escaped, except in [`Page::styled`].
#[derive(Debug, Default)]
pub(crate) struct Page {
    text: String,
}

impl Page {
    /// The text so far.
    pub(crate) fn as_str(&self) -> &str {
        &self.text
    }

    /// The title of the page, followed by a dimmed outcome.
    pub(crate) fn title(&mut self, title: &str, beside: &str) {
        let gap = if beside.is_empty() { "" } else { "  " };
        self.styled(&format!("{}{gap}{}", style(plain(title)).bold(), style(plain(beside)).dim()));
    }

    /// A title with a check mark, or a cross.
    pub(crate) fn verdict(&mut self, good: bool, title: &str, beside: &str) {
        let mark = if good { style("✓").green().bold() } else { style("✗").red().bold() };
        let gap = if beside.is_empty() { "" } else { "  " };
        self.styled(&format!("{mark} {}{gap}{}", style(plain(title)).bold(), style(plain(beside)).dim()));
    }

    /// Names and values below one another, the values aligned.
    pub(crate) fn facts<Name: AsRef<str>, Value: AsRef<str>>(
        &mut self,
        facts: impl IntoIterator<Item = (Name, Value)>,
    ) {
        let facts = facts.into_iter().filter(|(_, value)| !value.as_ref().is_empty());
        let facts: Vec<_> =
            facts.map(|(name, value)| (plain(name.as_ref()), plain(value.as_ref()))).collect();
        let width = facts.iter().map(|(name, _)| measure_text_width(name)).max().unwrap_or(0);
        for (name, value) in facts {
            let padding = " ".repeat(width - measure_text_width(&name));
            self.styled(&format!("  {}{padding}  {value}", style(name).dim()));
        }
    }

    /// A table, unless it is empty.
    pub(crate) fn table(&mut self, table: &Table) {
        if !table.is_empty() {
            self.text += &table.render();
        }
    }

    /// A dimmed line, indented.
    pub(crate) fn note(&mut self, text: &str) {
        self.styled(&format!("  {}", style(plain(text)).dim()));
    }

    /// A line.
    pub(crate) fn line(&mut self, text: &str) {
        self.styled(&plain(text));
    }

    /// A line with styles in it. The caller has escaped ([`plain`]) what comes from elsewhere.
    pub(crate) fn styled(&mut self, text: &str) {
        self.text += text.trim_end();
        self.text.push('\n');
    }

    /// An empty line.
    pub(crate) fn gap(&mut self) {
        self.text.push('\n');
    }
}
