//! Withdrawing a large load.

use std::time::Instant;

use lineate_client::v1::WithdrawRequest;

use super::{Bench, tell};
use crate::{
    Error, Result,
    data::{Job, histories::Histories, history_rows::LastRow},
    load::Spread,
    report::{Goal, Section, Table, cell, whole},
    server::Server,
};

/// Each run leaves its rows in the store.
const MOST_RUNS: usize = 3;

pub(super) async fn run(bench: &Bench) -> Result<Section> {
    let (_, job) = bench.generate("withdrawn", &Histories::WITHDRAWN)?;
    let server = bench.server(&job).await?;
    let (mut loaded, mut withdrawn, mut looked_up, mut rows) = (Vec::new(), Vec::new(), Vec::new(), 0);
    let log = job.logs.first().ok_or_else(|| Error::Wrong("there is no history".into()))?;
    let last = LastRow::of(log)?;
    for run in 1..=bench.scale.runs.min(MOST_RUNS) {
        tell(&format!("withdrawal, run {run}"));
        let start = Instant::now();
        let load = server.load(log, server.upload(&log.path).await?).await?;
        loaded.push(start.elapsed().as_secs_f64());
        expect_last_row(&server, &job, &last, true).await?;

        let request =
            WithdrawRequest { node: format!("load:l{}", load.load_id), ..WithdrawRequest::default() };
        let start = Instant::now();
        rows = server.client().withdraw(request, |_| ()).await?.rows;
        withdrawn.push(start.elapsed().as_secs_f64());
        let start = Instant::now();
        expect_last_row(&server, &job, &last, false).await?;
        looked_up.push(start.elapsed().as_secs_f64());
    }
    let mut table = Table::new(format!("A load of {} rows", whole(rows)), &["what", "ms"]);
    for (what, seconds) in
        [("upload and load", &loaded), ("withdraw", &withdrawn), ("the next lookup", &looked_up)]
    {
        table.row([what.to_owned(), cell(Spread::of(seconds.iter().map(|seconds| seconds * 1e3)))]);
    }
    Ok(Section {
        title: "Withdrawal".into(),
        paragraphs: vec![
            "One file is loaded into a served view and withdrawn at once, several times in one store. A lookup must find its last row \
             before each withdrawal, and must not find it afterwards."
                .into(),
        ],
        goals: vec![Goal::at_most(1.0, " s", "withdrawal of a load: time until it is acknowledged", Spread::of(withdrawn))],
        tables: vec![table],
        ..Section::default()
    })
}

async fn expect_last_row(server: &Server, job: &Job, last: &LastRow, is_there: bool) -> Result<()> {
    let answer = server.client().get_features_of(job.service, &last.key, None).await?;
    let found = answer.views.first().and_then(|part| part.event_times_us.first());
    match (found == Some(&last.time_us)) == is_there {
        true => Ok(()),
        false => Err(Error::Wrong(format!("the last row is of {found:?}, and loaded is {is_there}"))),
    }
}
