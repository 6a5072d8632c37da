//! Small requests beside large pushes: how long the small ones wait for the large.

use std::{sync::Arc, time::Duration};

use lineate_harness as harness;
use tokio::runtime::Builder;

use super::{
    Bench,
    lookup::{Asked, Lookup, Order, reply},
    push::{self, Pushed, Run},
    tell,
};
use crate::{
    Error, Result,
    floor::echo,
    load::{CpuTime, Latency, Open, Spread},
    report::{Section, Table, cell, whole},
    server::{self, Server},
};

/// Lookups a second: a light load, so that what they wait for is the pushes.
const LOOKUPS_PER_SECOND: f64 = 500.0;
/// Connections that carry the lookups.
const CONNECTIONS: usize = 4;
/// Writers that take turns with one whose pushes are smaller by [`MEDIUM_FACTOR`].
const MANY_WRITERS: usize = 8;
const MEDIUM_FACTOR: u64 = 30;
/// The small pushes take rows from here on, which the large ones do not reach.
const SMALL_FROM: u64 = 1 << 40;

/// What is small.
#[derive(Debug, Clone, Copy)]
enum Small {
    Lookups,
    /// The same requests to a process that returns a reply made before: what they wait for the processor.
    Echoes,
    /// Of so many rows.
    Pushes(u64),
}

/// The writers of large pushes.
#[derive(Clone, Copy)]
struct Writers {
    count: usize,
    batch_rows: u64,
    /// The least time from one batch to the next.
    every: Duration,
}

/// The runs of one kind of small request.
struct Taken {
    latencies: Vec<Latency>,
    /// Of the writer; empty if there is none.
    rows_per_second: Vec<f64>,
}

/// The processes that are asked.
struct Asking {
    server: Server,
    echo: harness::Server,
}

pub(super) async fn run(bench: &Bench) -> Result<Section> {
    let server = bench.server(&bench.payments).await?;
    server.ingest(&bench.payments).await?;
    let reply = reply(&server.serving.address, bench.payments.service, asked(bench)).await?;
    let echo = echo::start(&bench.own_program, server.beside(), &[reply])?;
    let asking = Asking { server, echo };
    let mut table = Table::new(
        "Latency of small requests, alone and beside large pushes",
        &["what", "writer", "rows a batch", "rows/s", "p50 ms", "p99 ms"],
    );
    let mut next_row = 0;
    let [beside_lookups, beside_pushes] = bench.scale.beside_rows;
    for (small, what, large) in [
        (Small::Lookups, "lookups of one entity", beside_lookups),
        (Small::Echoes, "the same from an echo", beside_lookups),
        (Small::Pushes(1), "pushes of one row", beside_pushes),
    ] {
        tell(&format!("{what}, alone and beside a writer"));
        let alone = take(bench, &asking, small, None, &mut next_row).await?;
        let most = Writers { count: 1, batch_rows: large, every: Duration::ZERO };
        let beside_most = take(bench, &asking, small, Some(most), &mut next_row).await?;
        let sustained = Spread::of(beside_most.rows_per_second.iter().copied()).median;
        let every = Duration::try_from_secs_f64(2.0 * large as f64 / sustained).unwrap_or_default();
        let beside_half = take(bench, &asking, small, Some(Writers { every, ..most }), &mut next_row).await?;
        for (writer, taken) in
            [("none", alone), ("as much as it can", beside_most), ("half of that", beside_half)]
        {
            table.row(taken.row(what, writer, large));
        }
    }
    let medium = beside_lookups / MEDIUM_FACTOR;
    let what = format!("pushes of {} rows", whole(medium));
    tell(&format!("{what}, beside {MANY_WRITERS} writers"));
    let many = Writers { count: MANY_WRITERS, batch_rows: beside_lookups, every: Duration::ZERO };
    let taken = take(bench, &asking, Small::Pushes(medium), Some(many), &mut next_row).await?;
    table.row(taken.row(&what, &format!("{MANY_WRITERS}, as much as they can"), beside_lookups));
    Ok(Section {
        title: "Small requests beside large pushes".into(),
        paragraphs: vec![
            "Lookups come in an open loop, 500 a second; pushes of one row one after the other. One writer on a thread of its own sends large \
             batches meanwhile, which were made before: one after the other, and then at half of that rate. The echo is a \
             process that returns a reply made before: what it takes is what a request waits for a processor on this machine."
                .into(),
        ],
        tables: vec![table],
        ..Section::default()
    })
}

impl Taken {
    fn quantile_ms(&self, share: f64) -> Spread {
        Spread::of(self.latencies.iter().map(|latency| latency.quantile_ms(share)))
    }

    fn row(&self, what: &str, writer: &str, batch_rows: u64) -> [String; 6] {
        let is_alone = self.rows_per_second.is_empty();
        [
            what.to_owned(),
            writer.to_owned(),
            if is_alone { "-".to_owned() } else { whole(batch_rows) },
            if is_alone { "-".to_owned() } else { cell(Spread::of(self.rows_per_second.iter().copied())) },
            cell(self.quantile_ms(0.5)),
            cell(self.quantile_ms(0.99)),
        ]
    }
}

/// All runs of small requests beside a writer, or alone.
async fn take(
    bench: &Bench,
    asking: &Asking,
    small: Small,
    writer: Option<Writers>,
    next_row: &mut u64,
) -> Result<Taken> {
    let mut taken = Taken { latencies: Vec::new(), rows_per_second: Vec::new() };
    for _ in 0..bench.scale.runs {
        let (latency, pushed) = measured(bench, asking, small, writer, next_row).await?;
        taken.latencies.push(latency);
        taken.rows_per_second.extend(pushed.map(|pushed| pushed.rows_per_second));
    }
    Ok(taken)
}

/// One run: the latency of the small requests, and what was pushed beside them.
async fn measured(
    bench: &Bench,
    asking: &Asking,
    small: Small,
    writer: Option<Writers>,
    next_row: &mut u64,
) -> Result<(Latency, Option<Pushed>)> {
    let Asking { server, echo } = asking;
    let scale = &bench.scale;
    let time = scale.warm_up + scale.loop_time;
    let large = async {
        let Some(Writers { count, batch_rows, every }) = writer else { return Ok(None) };
        let run = Run::new(bench, batch_rows, *next_row, count, time).made_before(every)?;
        let pushed = push_apart(run.clone(), count, &server.serving).await?;
        *next_row = run.next_row();
        Ok::<_, Error>(Some(pushed))
    };
    let small = async {
        match small {
            Small::Lookups | Small::Echoes => {
                let serving = if matches!(small, Small::Echoes) { echo } else { &server.serving };
                let clients = server::clients(&serving.address, CONNECTIONS).await?;
                let lookup =
                    Arc::new(Lookup { clients, service: bench.payments.service, asked: asked(bench) });
                let open =
                    Open { per_second: LOOKUPS_PER_SECOND, warm_up: scale.warm_up, time: scale.loop_time };
                let outcome = open.run(&lookup).await;
                match outcome.error {
                    Some(error) => Err(error),
                    None => Ok(outcome.latency),
                }
            }
            Small::Pushes(rows) => {
                let run = Run::new(bench, rows, SMALL_FROM, 1, time);
                let cpu = CpuTime::watch(server.serving.process.id())?;
                Ok(push::push(&run, &server.clients(1).await?, 1, &cpu).await?.latency)
            }
        }
    };
    let (large, small) = tokio::join!(large, small);
    Ok((small?, large?))
}

/// Pushes on a thread and a runtime of its own, like another program. Hashing and sending a large batch takes milliseconds. On a shared
/// runtime, small requests would wait for that before they are sent.
async fn push_apart(run: Arc<Run>, writers: usize, serving: &harness::Server) -> Result<Pushed> {
    let (address, cpu) = (serving.address.clone(), CpuTime::watch(serving.process.id())?);
    let failed = |cause: &dyn ToString| Error::program("the writer", cause.to_string());
    let pushing = tokio::task::spawn_blocking(move || {
        let runtime = Builder::new_current_thread().enable_all().build().map_err(|cause| failed(&cause))?;
        runtime.block_on(async {
            push::push(&run, &server::clients(&address, writers).await?, writers, &cpu).await
        })
    });
    pushing.await.map_err(|cause| failed(&cause))?
}

/// One entity in each lookup.
fn asked(bench: &Bench) -> Asked {
    Asked { entities: 1, order: Order::Skewed, data: bench.scale.data }
}
