//! The training set of W1 while rows are pushed to its views, and without them.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use futures::{Stream, future::try_join_all, stream};
use lineate_client::{Client, Rows};
use tokio::task::JoinHandle;

use super::{
    Bench, tell,
    training::{Created, create},
};
use crate::{
    Error, Result,
    data::{Job, histories::Histories, history_rows::FirstRows},
    load::Spread,
    report::{Goal, Section, Table, cell, figure, ratio, whole},
    server::Server,
};

/// Rows that are pushed each second, to all views together.
const ROWS_PER_SECOND: u64 = 5_000;
/// The time from one batch of a view to the next one.
const EVERY: Duration = Duration::from_millis(100);
const BATCHES_PER_SECOND: u64 = 10;
/// Each run has other rows. It pushes fewer than these.
const ROWS_PER_RUN: u64 = 100_000_000;

/// Pushes to all views, one task for each.
struct Pushes {
    should_end: Arc<AtomicBool>,
    began: Instant,
    views: Vec<JoinHandle<Result<u64>>>,
}

/// The batches of one view.
struct Batches {
    like: FirstRows,
    /// The number of the next row.
    next_row: u64,
    /// Rows of a batch.
    rows: u64,
    sent: u32,
    began: Instant,
    should_end: Arc<AtomicBool>,
}

pub(super) async fn run(bench: &Bench) -> Result<Section> {
    let (_, job) = bench.generate("W1", &Histories::W1)?;
    let server = bench.server(&job).await?;
    tell("training sets beside pushes, loading");
    server.ingest(&job).await?;
    let (mut alone, mut beside, mut pushed) = (Vec::new(), Vec::new(), Vec::new());
    for run in 1..=bench.scale.runs as u64 {
        tell(&format!("training sets beside pushes, run {run}"));
        alone.push(create(&server, &job).await?);
        let pushes = Pushes::begin(&server, &job, run * ROWS_PER_RUN).await?;
        beside.push(create(&server, &job).await?);
        pushed.push(pushes.end().await?);
    }
    let mut table = Table::new(
        format!(
            "{} labels, {} views",
            whole(alone.first().map_or(0, |made| made.dataset.rows)),
            job.logs.len()
        ),
        &["what", "seconds", "times alone", "rows/s pushed", "CPU seconds", "peak MB"],
    );
    let spread = |made: &[Created], figure: fn(&Created) -> f64| Spread::of(made.iter().map(figure));
    let (alone_s, beside_s) = (spread(&alone, Created::total_s), spread(&beside, Created::total_s));
    for (what, made, rows) in [
        ("alone", &alone, "-".to_owned()),
        ("while rows are pushed", &beside, cell(Spread::of(pushed.iter().copied()))),
    ] {
        let seconds = spread(made, Created::total_s);
        table.row([
            what.to_owned(),
            cell(seconds),
            ratio(seconds.median, alone_s.median),
            rows,
            figure(spread(made, |made| made.cpu_s).median),
            figure(spread(made, |made| made.peak_mb).median),
        ]);
    }
    Ok(Section {
        title: "Training set W6: W1 beside pushes".into(),
        paragraphs: vec![format!(
            "Upload of the labels and creation of the set, on one server, in turns: without other requests, and while \
             {ROWS_PER_SECOND} rows a second are pushed to its views. The processor time includes that of the pushes."
        )],
        goals: vec![Goal::at_most(1.2, "x", "W1 while rows are pushed, times alone", beside_s.over(alone_s))],
        tables: vec![table],
        ..Section::default()
    })
}

impl Pushes {
    /// Begins with the row of this number.
    async fn begin(server: &Server, job: &Job, first_row: u64) -> Result<Self> {
        let clients = server.clients(job.logs.len()).await?;
        let first_rows = job.logs.iter().map(FirstRows::of).collect::<Result<Vec<_>>>()?;
        let (should_end, began) = (Arc::new(AtomicBool::new(false)), Instant::now());
        let views = first_rows.into_iter().zip(&job.logs).zip(clients).map(|((like, log), client)| {
            let batches = Batches {
                like,
                next_row: first_row,
                rows: (ROWS_PER_SECOND / BATCHES_PER_SECOND / job.logs.len() as u64).max(1),
                sent: 0,
                began,
                should_end: should_end.clone(),
            };
            tokio::spawn(push(client, log.view.clone(), batches))
        });
        let views = views.collect();
        Ok(Self { should_end, began, views })
    }

    /// Ends the pushes. Returns how many rows were acknowledged each second.
    async fn end(self) -> Result<f64> {
        self.should_end.store(true, Ordering::Relaxed);
        let views = try_join_all(self.views).await.map_err(|cause| Error::program("a writer", cause))?;
        let rows = views.into_iter().sum::<Result<u64>>()?;
        Ok(rows as f64 / self.began.elapsed().as_secs_f64())
    }
}

/// Pushes batches to a view. Returns the number of rows.
async fn push(client: Client, view: String, batches: Batches) -> Result<u64> {
    Ok(client.push(&view, batches.into_stream(), |_| ()).await?.rows)
}

impl Batches {
    fn into_stream(self) -> impl Stream<Item = io::Result<Rows>> {
        stream::unfold(self, |mut batches| async move {
            let due = batches.began + EVERY * batches.sent;
            tokio::time::sleep_until(due.into()).await;
            if batches.should_end.load(Ordering::Relaxed) {
                return None;
            }
            let next = batches.next_row + batches.rows;
            let rows = batches.like.pushed(batches.next_row..next);
            (batches.next_row, batches.sent) = (next, batches.sent + 1);
            Some((rows.map_err(io::Error::other), batches))
        })
    }
}
