//! Queries in SQL, beside requests for the same: a row by its key, and labels with their features. And how long lookups
//! wait for a query over all rows.

use std::{sync::Arc, time::Instant};

use futures::TryStreamExt;
use lineate_client::{Client, v1::Dataset};

use super::{
    Bench,
    lookup::{Asked, Lookup, Order, reply},
    measure::{Measured, Way, measure, with_few_failures},
    tell,
    training::{create, pull, reference},
};
use crate::{
    Error, Result,
    data::payments,
    floor::echo,
    load::{Closed, Open, Spread, Target},
    report::{Goal, Section, Table, cell, figure, ratio, whole},
    scale::DataScale,
    server::{self, Server},
};

/// Lookups a second beside queries: a light load, so that what they wait for is the queries.
const LOOKUPS_PER_SECOND: f64 = 500.0;
/// Connections that carry them.
const CONNECTIONS: usize = 4;
/// A query that reads all versions of a view.
const OVER_ALL: &str =
    "SELECT country, count(*), avg(last_amount) FROM customer_activity__history GROUP BY country";

/// A request for one entity.
enum Request {
    /// The row of a view.
    Query { client: Client, data: DataScale },
    /// The features of a service.
    Lookup(Lookup),
}

/// One training set, in seconds.
struct Joined {
    created_s: f64,
    pulled_s: f64,
    /// The same labels and features from a query.
    queried_s: f64,
}

pub(super) async fn run(bench: &Bench) -> Result<Section> {
    tell("queries, loading");
    let server = bench.server(&bench.payments).await?;
    server.ingest(&bench.payments).await?;
    let rows = of_one_row(bench, &server).await?;
    let beside = beside_queries(bench, &server).await?;
    let (mut joined, mut labels) = (Vec::new(), 0);
    for run in 1..=bench.scale.runs {
        tell(&format!("queries of training sets, run {run}"));
        let (seconds, dataset) = join(bench, &server).await?;
        joined.push(seconds);
        labels = dataset.rows;
    }
    let spread = |seconds: fn(&Joined) -> f64| Spread::of(joined.iter().map(seconds));
    let queried = spread(|joined| joined.queried_s);
    let of_labels = "`training_set(…)` in a query, times creating a training set";
    let of_labels = Goal::at_most(1.05, "x", of_labels, queried.over(spread(|joined| joined.created_s)));
    let by_key = rows
        .first()
        .map(|query| Goal::at_most(2.0, " ms", "`SELECT` of a row by its key, p50", query.p50_ms));
    Ok(Section {
        title: "Queries".into(),
        paragraphs: vec![
            "Requests for one entity, one after the other: `SELECT` of a row by its key, which takes two requests of \
             Flight SQL, and a lookup of a service with three views."
                .into(),
            "Lookups in an open loop, alone, and while one connection sends a query over all versions of a view again \
             and again. The echo is a process that returns a reply made before: what it takes is what a request waits \
             for a processor on this machine."
                .into(),
            "A training set that is created and then read, and `training_set(…)` in a query, which stores nothing. \
             The query sends all rows to the client, and *create* alone sends none."
                .into(),
        ],
        goals: by_key.into_iter().chain([of_labels]).collect(),
        tables: vec![table_of_rows(&rows), beside, table_of_labels(labels, &joined)],
        ..Section::default()
    })
}

async fn of_one_row(bench: &Bench, server: &Server) -> Result<Vec<Measured>> {
    let (scale, process_ids) = (&bench.scale, vec![server.serving.process.id()]);
    let lookup = lookup(bench, server, 1).await?;
    let query = Request::Query { client: server.client().clone(), data: scale.data };
    let ways = [("SELECT by key", query), ("lookup", Request::Lookup(lookup))];
    let ways =
        ways.map(|(name, request)| Way { name, process_ids: process_ids.clone(), target: Arc::new(request) });
    tell("queries of one row");
    let closed = Closed { concurrency: 1, warm_up: scale.warm_up, time: scale.loop_time };
    with_few_failures(measure(&ways, scale.runs, async |request| closed.run(request).await).await?)
}

/// Lookups of one entity.
async fn lookup(bench: &Bench, server: &Server, connections: usize) -> Result<Lookup> {
    let asked = Asked { entities: 1, order: Order::Skewed, data: bench.scale.data };
    Ok(Lookup { clients: server.clients(connections).await?, service: bench.payments.service, asked })
}

/// The latency of lookups and of an echo, alone and beside queries.
async fn beside_queries(bench: &Bench, server: &Server) -> Result<Table> {
    let lookups = Arc::new(lookup(bench, server, CONNECTIONS).await?);
    let (service, asked) = (lookups.service, lookups.asked);
    let reply = reply(&server.serving.address, service, asked).await?;
    let echo = echo::start(&bench.own_program, server.beside(), &[reply])?;
    let clients = server::clients(&echo.address, CONNECTIONS).await?;
    let echoes = Arc::new(Lookup { clients, service, asked });
    let title = format!("Lookups of one entity, {LOOKUPS_PER_SECOND} a second");
    let mut table = Table::new(title, &["what", "beside them", "p50 ms", "p99 ms"]);
    alone_and_beside(bench, server, "lookups", &lookups, &mut table).await?;
    alone_and_beside(bench, server, "the same from an echo", &echoes, &mut table).await?;
    Ok(table)
}

/// Adds the rows of some requests to the table.
async fn alone_and_beside(
    bench: &Bench,
    server: &Server,
    what: &str,
    lookup: &Arc<Lookup>,
    table: &mut Table,
) -> Result<()> {
    let scale = &bench.scale;
    let open = Open { per_second: LOOKUPS_PER_SECOND, warm_up: scale.warm_up, time: scale.loop_time };
    for (beside, has_queries) in [("nothing", false), ("a query over all versions", true)] {
        tell(&format!("{what}, beside them {beside}"));
        let mut latencies = Vec::new();
        for _ in 0..scale.runs {
            let outcome = tokio::select! {
                outcome = open.run(lookup) => outcome,
                error = query_until_it_fails(server.client()), if has_queries => return Err(error),
            };
            match outcome.error {
                Some(error) => return Err(error),
                None => latencies.push(outcome.latency),
            }
        }
        let spread = |share| Spread::of(latencies.iter().map(|latency| latency.quantile_ms(share)));
        table.row([what.to_owned(), beside.to_owned(), cell(spread(0.5)), cell(spread(0.99))]);
    }
    Ok(())
}

async fn query_until_it_fails(client: &Client) -> Error {
    loop {
        if let Err(error) = read(client, OVER_ALL).await {
            return error;
        }
    }
}

impl Target for Request {
    async fn call(&self, number: u64) -> Result<()> {
        let (client, data) = match self {
            Self::Query { client, data } => (client, data),
            Self::Lookup(lookup) => return lookup.call(number).await,
        };
        let customer = payments::asked(number, data).customer;
        let statement = format!("SELECT * FROM customer_activity WHERE customer_id = {customer}");
        match read(client, &statement).await? {
            1 => Ok(()),
            rows => Err(Error::Wrong(format!("customer {customer} has {rows} rows"))),
        }
    }
}

/// Reads the result of a statement. Returns the number of rows.
async fn read(client: &Client, statement: &str) -> Result<u64> {
    let (mut rows, mut batches) = (0, client.sql(statement).await?);
    while let Some(batch) = batches.try_next().await? {
        rows += batch.num_rows() as u64;
    }
    Ok(rows)
}

async fn join(bench: &Bench, server: &Server) -> Result<(Joined, Dataset)> {
    let job = &bench.payments;
    let created = create(server, job).await?;
    let (created_s, dataset) = (created.total_s(), created.dataset);
    let start = Instant::now();
    pull(server, &reference(&dataset), &dataset).await?;
    let pulled_s = start.elapsed().as_secs_f64();
    let labels = dataset.columns.iter().filter(|column| column.from_spine);
    let labels = labels.map(|column| column.name.as_str()).collect::<Vec<_>>().join(", ");
    let labels = format!("SELECT {labels} FROM {}__dataset", dataset.name);
    let start = Instant::now();
    let rows =
        read(server.client(), &format!("SELECT * FROM training_set(({labels}), '{}')", job.service)).await?;
    let queried_s = start.elapsed().as_secs_f64();
    if rows != dataset.rows {
        return Err(Error::Wrong(format!("{rows} rows of a query, {} of a training set", dataset.rows)));
    }
    Ok((Joined { created_s, pulled_s, queried_s }, dataset))
}

fn table_of_rows(ways: &[Measured]) -> Table {
    let mut table = Table::new("One entity", &["what", "p50 ms", "p99 ms", "CPU us"]);
    for way in ways {
        table.row([way.title(), cell(way.p50_ms), cell(way.p99_ms), figure(way.cpu_us.median)]);
    }
    table
}

fn table_of_labels(labels: u64, joined: &[Joined]) -> Table {
    let mut table = Table::new(
        format!("{} labels", whole(labels)),
        &["what", "seconds", "times create", "times create and pull"],
    );
    let spread = |seconds: fn(&Joined) -> f64| Spread::of(joined.iter().map(seconds));
    let created = spread(|joined| joined.created_s);
    let with_pull = spread(|joined| joined.created_s + joined.pulled_s);
    for (what, seconds) in [
        ("upload and create", created),
        ("- then pull", spread(|joined| joined.pulled_s)),
        ("`training_set(…)`, read to the end", spread(|joined| joined.queried_s)),
    ] {
        let times = |other: Spread| ratio(seconds.median, other.median);
        table.row([what.to_owned(), cell(seconds), times(created), times(with_pull)]);
    }
    table
}
