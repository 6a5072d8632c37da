//! `lineate rehash`.

use std::time::{Duration, Instant};

use clap::Args;
use lineate_client::{Client, v1::HashedRows};
use serde_json::{Value, json};

use super::Outcome;
use crate::{
    error::Error,
    output::{Output, Page, Report, number, progress::Bar},
};

const EXAMPLES: &str = "\
Examples:
  lineate rehash daily
  lineate rehash shop/daily@v1

An erasure replaces the hash of each load and batch of pushed rows that it takes rows from. Those of releases before 0.8 \
only removed it, so training sets that read the other rows cannot be certified. This command hashes these rows as they are now. \
A certificate then says that they are unchanged since this time, and that they were not compared with an earlier hash.";

/// Records hashes of the rows that earlier erasures left, so that training sets can be certified
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The feature view: [project/]name[@vN]
    #[arg(value_name = "VIEW")]
    view: String,
}

pub(crate) async fn run(
    arguments: Arguments,
    client: &Client,
    output: &mut Output,
) -> Result<Outcome, Error> {
    let (started, mut bar) = (Instant::now(), Bar::new());
    let hashed = client.rehash(&arguments.view, |progress| bar.show(&progress)).await?;
    drop(bar);
    let outcome = if hashed.problems.is_empty() { Outcome::Done } else { Outcome::NotVerified };
    output.report(&Rehashed { view: arguments.view, hashed, elapsed: started.elapsed() })?;
    Ok(outcome)
}

struct Rehashed {
    view: String,
    hashed: HashedRows,
    elapsed: Duration,
}

impl Report for Rehashed {
    fn text(&self, page: &mut Page) {
        let HashedRows { rows, problems, problems_left_out, .. } = &self.hashed;
        let title = match (rows, problems.is_empty()) {
            (0, true) => format!("{}: no erasure has left rows without a hash", self.view),
            _ => format!("{}: {} hashed", self.view, number::counted(*rows, "row")),
        };
        page.verdict(problems.is_empty(), &title, &number::elapsed(self.elapsed));
        problems.iter().for_each(|problem| page.note(&format!("no hash for {problem}")));
        if *problems_left_out > 0 {
            page.note(&format!("and for {problems_left_out} more"));
        }
    }

    fn json(&self) -> Value {
        let HashedRows { records, rows, problems, problems_left_out } = &self.hashed;
        json!({"view": self.view, "records": records, "rows": rows, "problems": problems, "problems_left_out": problems_left_out})
    }
}
