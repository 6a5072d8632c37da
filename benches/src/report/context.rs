//! Figures that put ratios to peers in context. They follow from cells of the tables, so they need no measurement of their own.

use super::{Section, Table, ratio};

/// The lines for a section.
pub(super) fn lines(section: &Section) -> impl Iterator<Item = String> {
    section.tables.iter().flat_map(|table| [joins_to_lead(table), grpc_beside_echo(section, table)]).flatten()
}

/// Lineate loads its rows once, and Polars reads the files for each join.
fn joins_to_lead(table: &Table) -> Option<String> {
    let seconds = |row| table.least("seconds", row).map(|(median, _)| median);
    let (polars_s, command_s) = (seconds("**Polars")?, seconds("**Lineate**, one command")?);
    let load_s = seconds("- including its loads")? - command_s;
    let lead = |join_s: f64| match join_s < polars_s {
        true => format!("from join {} on", (load_s / (polars_s - join_s)).floor() + 1.0),
        false => "never".to_owned(),
    };
    let (name, _) = table.caption.split_once(':')?;
    Some(format!(
        "Training set {name}, with the loads counted once. Lineate leads Polars with a running server: {}. With a command for each join: {}.",
        lead(seconds("**Lineate**, upload")?),
        lead(command_s),
    ))
}

/// The echo has the cost of gRPC and of its client, which Redis does not have.
fn grpc_beside_echo(section: &Section, sustained: &Table) -> Option<String> {
    let of_one = sustained.rows.iter().find(|row| row.first().is_some_and(|entities| entities == "1"))?;
    let connections = of_one.get(1)?;
    let caption = format!("Latency, 1 entity, {connections} ");
    let latencies = section.tables.iter().find(|table| table.caption.starts_with(&caption))?;
    let cpu_us = |name| Some(sustained.least("CPU us per lookup", &format!("1|{connections}|{name}|"))?.0);
    Some(format!(
        "One entity over gRPC, beside an echo server without a store: Lineate has {} the lookups/s, {} the p99, and {} the processor time \
         of a sustained lookup.",
        sustained.least("Lineate is", &format!("1|{connections}|echo|"))?.1,
        latencies.least("Lineate's p99 is", &format!("{}|echo|", latencies.rows.first()?.first()?))?.1,
        ratio(cpu_us("Lineate")?, cpu_us("echo")?),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tie_is_no_lead_and_the_fastest_polars_counts() {
        let mut table = Table::new("W1: some labels", &["what", "seconds"]);
        for cells in [
            ["**Lineate**, upload, create and download", "1.00 (0.900–1.10)"],
            ["**Lineate**, one command", "3.00 (2.00–4.00)"],
            ["- including its loads, which ran once", "7.00 (6.00–8.00)"],
            ["**Polars**, read, join and write", "9.00 (8.00–10.0)"],
            ["**Polars, streaming**, read, join and write", "3.00 (2.00–4.00)"],
        ] {
            table.row(cells.map(str::to_owned));
        }
        let expected = "Training set W1, with the loads counted once. Lineate leads Polars with a running server: from join 3 on. \
                        With a command for each join: never.";
        assert_eq!(joins_to_lead(&table).as_deref(), Some(expected));
    }
}
