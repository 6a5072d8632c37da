//! The page: ratios to peers, conditions, and sections of text and tables, rendered as Markdown.

mod chart;
mod context;
mod goal;
mod machine;
mod number;
mod page;
mod readme;
mod results;

use serde::{Deserialize, Serialize};

pub use chart::chart;
pub use goal::{Bound, Goal, goals};
pub use machine::{Machine, Steal, today};
pub use number::{cell, figure, percent, ratio, whole};
pub use page::{render, table};
pub use readme::readme;
pub use results::{Part, Results, identify};

/// Follows a figure that the client limits.
pub(crate) const CLIENT_LIMITS: &str = "†";

/// What one workload has to say.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Section {
    /// Its title.
    pub title: String,
    /// What is measured and what it includes, a paragraph each.
    pub paragraphs: Vec<String>,
    /// The goals that it measures.
    pub goals: Vec<Goal>,
    /// The figures.
    pub tables: Vec<Table>,
    /// What deserves a word below the tables.
    pub notes: Vec<String>,
    /// What did not run, and why.
    pub skipped: Vec<String>,
}

/// A table.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Table {
    /// What it shows.
    pub caption: String,
    /// The names of the columns.
    pub columns: Vec<String>,
    /// Cells, one for each column.
    pub rows: Vec<Vec<String>>,
}

impl Table {
    /// A table without rows.
    pub fn new(caption: impl Into<String>, columns: &[&str]) -> Self {
        let columns = columns.iter().map(|column| (*column).to_owned()).collect();
        Self { caption: caption.into(), columns, rows: Vec::new() }
    }

    /// Adds a row.
    pub fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        self.rows.push(cells.into_iter().collect());
    }

    /// Among the rows whose cells, joined by `|`, begin with `start`: the least median in a column, and its cell.
    fn least(&self, column: &str, start: &str) -> Option<(f64, &str)> {
        let column = self.columns.iter().position(|name| name == column)?;
        let cells = self.rows.iter().filter(|cells| cells.join("|").starts_with(start));
        let medians = cells.filter_map(|cells| {
            let cell = cells.get(column)?;
            Some((cell.split(' ').next()?.replace([',', 'x'], "").parse::<f64>().ok()?, cell.as_str()))
        });
        medians.min_by(|left, right| left.0.total_cmp(&right.0))
    }
}
