//! Tables, and lists of named facts.

use askama::Template;

use super::{Cell, words};

/// The rows of a table, unless it has another limit. The rest is only counted.
const USUAL_ROWS: usize = 500;

/// A table. A column in which no row has anything is left out.
#[derive(Template)]
#[template(path = "table.html")]
pub(crate) struct Table {
    columns: Vec<Column>,
    rows: Vec<Vec<Cell>>,
    most_rows: usize,
    left_out: u64,
    /// What is shown instead if there are no rows.
    nothing: Cell,
}

struct Column {
    title: String,
    is_number: bool,
    is_used: bool,
}

/// Names with their values.
#[derive(Template, Default)]
#[template(path = "facts.html")]
pub(crate) struct Facts {
    facts: Vec<(String, Cell)>,
}

impl Table {
    pub(crate) fn new(titles: &[&str]) -> Self {
        let column = |title: &&str| Column { title: words::visible(title), is_number: false, is_used: false };
        let (columns, nothing) = (titles.iter().map(column).collect(), Cell::quiet("None."));
        Self { columns, rows: Vec::new(), most_rows: USUAL_ROWS, left_out: 0, nothing }
    }

    /// Aligns the columns at these positions as numbers.
    pub(crate) fn numbers(mut self, positions: impl IntoIterator<Item = usize>) -> Self {
        for position in positions {
            self.columns.get_mut(position).into_iter().for_each(|column| column.is_number = true);
        }
        self
    }

    pub(crate) fn at_most(self, most_rows: usize) -> Self {
        Self { most_rows, ..self }
    }

    /// Says this, as a [message](Cell::message), if there are no rows.
    pub(crate) fn or(self, nothing: &str) -> Self {
        Self { nothing: Cell::message(nothing), ..self }
    }

    pub(crate) fn rows(mut self, rows: impl IntoIterator<Item = Vec<Cell>>) -> Self {
        let mut rows = rows.into_iter();
        for row in rows.by_ref().take(self.most_rows.saturating_sub(self.rows.len())) {
            self.columns.iter_mut().zip(&row).for_each(|(column, cell)| column.is_used |= !cell.is_empty());
            self.rows.push(row);
        }
        self.left_out += rows.count() as u64;
        self
    }

    fn shown<'a>(&'a self, row: &'a [Cell]) -> impl Iterator<Item = (&'a Column, &'a Cell)> {
        self.columns.iter().zip(row).filter(|(column, _)| column.is_used)
    }
}

impl Facts {
    /// Adds a fact, unless it is empty.
    pub(crate) fn add(mut self, name: &str, value: impl Into<Cell>) -> Self {
        let value = value.into();
        self.facts.extend((!value.is_empty()).then(|| (words::visible(name), value)));
        self
    }

    pub(crate) fn and(mut self, others: Self) -> Self {
        self.facts.extend(others.facts);
        self
    }

    pub(crate) fn add_all<Name: AsRef<str>>(self, facts: impl IntoIterator<Item = (Name, Cell)>) -> Self {
        facts.into_iter().fold(self, |facts, (name, value)| facts.add(name.as_ref(), value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_table_says_how_many_rows_it_lacks_and_has_no_empty_column() {
        let rows = (0..7).map(|number| vec![Cell::number(number), Cell::default()]);
        let html = Table::new(&["n", "unused"]).at_most(3).rows(rows).to_string();
        assert_eq!(html.matches("<td").count(), 3, "{html}");
        assert!(html.contains("4 more") && !html.contains("unused"), "{html}");
    }
}
