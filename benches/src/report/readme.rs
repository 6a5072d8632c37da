//! The table of speeds in the README, which repeats some cells of the report.

use super::{CLIENT_LIMITS, Part, page::programs};
use crate::{Error, Result};

const BEGIN: &str = "<!-- begin speed: generated from benches/results -->\n";
const END: &str = "<!-- end speed -->\n";

/// A row of the README, and where the report has its figures.
struct Row {
    work: &'static str,
    workload: &'static str,
    /// How the caption of the table begins.
    caption: &'static str,
    column: &'static str,
    unit: &'static str,
    /// The name of each program, Lineate first, and how its rows begin. Of several rows, that with the least figure counts.
    programs: &'static [(&'static str, &'static str)],
}

const JOINS: &[(&str, &str)] =
    &[("Lineate", "**Lineate**, upload"), ("Polars", "**Polars"), ("DuckDB", "**DuckDB")];
const HMGET: Row = Row {
    work: "lookups of 5 features, Redis protocol, 50 connections",
    workload: "wide",
    caption: "HMGET of `redis-benchmark`",
    column: "lookups/s",
    unit: "/s",
    programs: &[("Lineate", "5|1|Lineate"), ("Redis", "5|1|Redis")],
};
const ROWS: [Row; 7] = [
    Row {
        work: "load 20 million rows from Parquet, once",
        workload: "loads",
        caption: "5 views",
        column: "seconds",
        unit: " s",
        programs: &[("Lineate", "**Lineate**, upload"), ("DuckDB sorts them", "**DuckDB")],
    },
    Row {
        work: "training set from these rows: a million labels, 25 features",
        workload: "w1",
        caption: "W1:",
        column: "seconds",
        unit: " s",
        programs: JOINS,
    },
    Row {
        work: "training set of 336,776 real flights, 30 features",
        workload: "training",
        caption: "flights:",
        column: "seconds",
        unit: " s",
        programs: JOINS,
    },
    Row {
        work: "one lookup of 50 features from Python",
        workload: "python-lookups",
        caption: "50 features of one entity",
        column: "p50 ms",
        unit: " ms",
        programs: &[("Lineate", "**Lineate"), ("redis-py", "redis-py"), ("Feast with Redis", "Feast")],
    },
    HMGET,
    Row {
        work: "the same with 50 features",
        programs: &[("Lineate", "50|1|Lineate"), ("Redis", "50|1|Redis")],
        ..HMGET
    },
    Row {
        work: "the same with 50 features, 16 requests at a time",
        programs: &[("Lineate", "50|16|Lineate"), ("Redis", "50|16|Redis")],
        ..HMGET
    },
];

/// The README, with a new text between its markers. `workloads` is as for [`render`](super::render).
///
/// # Errors
/// A marker is missing.
pub fn readme(old: &str, workloads: &[(String, Option<&Part>)]) -> Result<String> {
    let around = old.split_once(BEGIN).and_then(|(before, rest)| Some((before, rest.split_once(END)?.1)));
    let (before, after) =
        around.ok_or_else(|| Error::Wrong(format!("README.md needs the lines\n{BEGIN}{END}")))?;
    let shown = workloads.iter().filter(|(name, _)| ROWS.iter().any(|row| row.workload == name.as_str()));
    let shown: Vec<(&str, &Part)> =
        shown.filter_map(|(name, part)| Some((name.as_str(), (*part)?))).collect();
    let mut table = "| work | Lineate | others |\n|---|---:|---|\n".to_owned();
    for row in &ROWS {
        let part = shown.iter().find(|(name, _)| *name == row.workload).map(|(_, part)| *part);
        let median = |start: &str| {
            part.and_then(|part| row.median(part, start)).unwrap_or_else(|| "not measured".to_owned())
        };
        let ours = row.programs.first().map(|&(_, start)| median(start)).unwrap_or_default();
        let others: Vec<String> =
            row.programs.iter().skip(1).map(|&(name, start)| format!("{name}: {}", median(start))).collect();
        table += &format!("| {} | {ours} | {} |\n", row.work, others.join("; "));
    }
    if table.contains(CLIENT_LIMITS) {
        table += &format!("\n{CLIENT_LIMITS} The client limits this figure.\n");
    }
    Ok(format!("{before}{BEGIN}\n{}\n\n{table}\n{END}{after}", programs(&shown)))
}

impl Row {
    /// The figure of a program, with its unit and without its range.
    fn median(&self, part: &Part, start: &str) -> Option<String> {
        let table = part.section.tables.iter().find(|table| table.caption.starts_with(self.caption))?;
        let (_, cell) = table.least(self.column, start)?;
        let mark = if cell.ends_with(CLIENT_LIMITS) { CLIENT_LIMITS } else { "" };
        Some(format!("{}{}{mark}", cell.split(' ').next()?, self.unit))
    }
}
