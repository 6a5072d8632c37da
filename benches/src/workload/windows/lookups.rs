//! Lookups of aggregates beside lookups of stored features, and the memory of the events behind them.

use std::sync::Arc;

use futures::stream;
use lineate_client::{Client, Rows, RowsPayload, v1::EntityColumns};
use lineate_types::TimestampUs;

use super::{SETTINGS, entities, expect_events, now_us, numbers, settle};
use crate::{
    Error, Result,
    data::events::{self, Events, FUNCTIONS, HOUR_US, STATS, VIEW, WINDOWS, card_id},
    load::{Closed, Spread, Target, anonymous_bytes},
    report::{Goal, Section, Table, cell, figure, whole},
    server::{Server, define, metric},
    workload::{
        Bench,
        measure::{Way, measure, with_few_failures},
        tell,
    },
};

/// The view with 16 stored features, and its service.
const STORED: &str = "stored";
/// The most frequent card.
const HOT_CARD: u64 = 0;

/// Lookups of the most frequent card.
struct Lookup {
    client: Client,
    service: &'static str,
    card: EntityColumns,
}

/// The memory of a server, in bytes.
struct Memory {
    cache: f64,
    resident: f64,
}

pub(super) async fn measure_into(bench: &Bench, section: &mut Section) -> Result<()> {
    // A day less than the longest window, so that no event leaves it meanwhile.
    let now_us = now_us();
    let events = Events::at_scale(bench.scale.histories).during(now_us - 29 * 24 * HOUR_US..now_us);
    let server = load(bench, &events).await?;
    let before = Memory::of(&server)?;
    serve(bench, &server, &events).await?;
    add_memory(section, &events, &before, &Memory::of(&server)?);

    let of_card = events.of_card(HOT_CARD);
    store_features(&server, &of_card).await?;
    check(&server, &of_card).await?;
    let misses = || metric(&server.serving, "lineate_cache_misses_total");
    let misses_before = misses()?;
    add_lookups(bench, &server, of_card.len() as u64, section).await?;
    if misses()? != misses_before {
        section.notes.push("**Some of these lookups read segments.**".into());
    }
    check(&server, &of_card).await
}

/// Returns a new process that has the events on its disk, and serves nothing.
async fn load(bench: &Bench, events: &Events) -> Result<Server> {
    tell(&format!("windows, generating and loading {} recent events", whole(events.events)));
    let log = events.write_events(&bench.scratch)?;
    let yaml = events::definitions(&[events::events_view(VIEW)], &[]);
    let definitions = events::write_definitions(&bench.scratch, &yaml)?;
    let server = Server::start(&bench.lineate, &bench.scratch, &definitions).await?;
    let file = server.upload(&log.path).await?;
    server.load(&log, file).await?;
    settle(bench, &server).await?;
    // Otherwise the events would take the memory that the load has freed, and seem to need less.
    let server = server.restart(&bench.lineate, &SETTINGS).await?;
    settle(bench, &server).await?;
    Ok(server)
}

/// Defines both services, and returns when all cards were looked up.
async fn serve(bench: &Bench, server: &Server, events: &Events) -> Result<()> {
    tell("windows, reading the events into memory");
    let features = features().map(|(function, name, _)| {
        format!("{{name: {name}, type: {}}}", if function == "count" { "int64" } else { "float64" })
    });
    let features = features.collect::<Vec<_>>().join(", ");
    let stored =
        format!("{{name: {STORED}, entity: card, event_time: event_timestamp, features: [{features}]}}");
    let views = [events::events_view(VIEW), events::aggregates_view(STATS, "card", VIEW), stored];
    let yaml = events::definitions(&views, &[STATS, STORED].map(|name| events::service(name, &[name])));
    define(server.client(), &events::write_definitions(&bench.scratch, &yaml)?).await?;
    settle(bench, server).await?;
    let cards: Vec<String> = (0..events.cards()).map(card_id).collect();
    expect_events(server, STATS, "card_id", &cards, events.events).await?;
    settle(bench, server).await
}

/// Gives the most frequent card a row with the values that its aggregates have now.
async fn store_features(server: &Server, of_card: &[(i64, i64)]) -> Result<()> {
    let now_us = now_us();
    let values = features().map(|(function, name, window_us)| {
        format!(",\"{name}\":{}", expected(of_card, function, window_us, now_us).unwrap_or_default())
    });
    let (card, time, values) = (card_id(HOT_CARD), TimestampUs(now_us), values.collect::<String>());
    let row = format!("{{\"card_id\":\"{card}\",\"event_timestamp\":\"{time}\"{values}}}\n");
    let rows = Rows { payload: RowsPayload::Ndjson(row.into()), first_row: 1 };
    server.client().push(STORED, stream::iter([Ok(rows)]), |_| ()).await?;
    Ok(())
}

/// Compares a lookup of the most frequent card with its generated events.
async fn check(server: &Server, of_card: &[(i64, i64)]) -> Result<()> {
    let card = entities("card_id", vec![card_id(HOT_CARD)]);
    let answer = server.client().get_features(STATS, card, None).await?;
    for (function, name, window_us) in features() {
        let found = numbers(&answer.features, &format!("{STATS}__{name}"))?.first().copied().flatten();
        let expected = expected(of_card, function, window_us, answer.as_of.0);
        // The sum of the cents is not quite that of the floats.
        let is_close = |(found, expected): (f64, f64)| (found - expected).abs() <= 1e-14 * expected;
        if found != expected && !found.zip(expected).is_some_and(is_close) {
            return Err(Error::Wrong(format!("`{name}` is {found:?}, and the events make it {expected:?}")));
        }
    }
    Ok(())
}

/// The function, the name and the window of each feature.
fn features() -> impl Iterator<Item = (&'static str, String, i64)> {
    let of_function = |function| WINDOWS.map(|(window, us)| (function, format!("{function}_{window}"), us));
    FUNCTIONS.into_iter().flat_map(of_function)
}

/// A feature of events, which are given as times and cents.
fn expected(events: &[(i64, i64)], function: &str, window_us: i64, at_us: i64) -> Option<f64> {
    let within = events.iter().filter(|(time_us, _)| (at_us - window_us..at_us).contains(time_us));
    let cents = within.map(|(_, cents)| *cents);
    let (count, sum) = (cents.clone().count() as f64, cents.clone().sum::<i64>() as f64 / 100.0);
    match function {
        "count" => Some(count),
        "sum" => Some(sum),
        "avg" => (count > 0.0).then(|| sum / count),
        _ => cents.max().map(|cents| cents as f64 / 100.0),
    }
}

async fn add_lookups(bench: &Bench, server: &Server, events: u64, section: &mut Section) -> Result<()> {
    let ways = [("16 aggregates", STATS), ("16 stored features", STORED)].map(|(name, service)| {
        let (client, card) = (server.client().clone(), entities("card_id", vec![card_id(HOT_CARD)]));
        Way {
            name,
            process_ids: vec![server.serving.process.id()],
            target: Arc::new(Lookup { client, service, card }),
        }
    });
    let caption = format!("Lookups over gRPC of a card with {} events in its longest window", whole(events));
    let mut table =
        Table::new(caption, &["what", "at a time", "lookups/s", "p50 ms", "p99 ms", "CPU us per lookup"]);
    for concurrency in [1, bench.scale.lookup_concurrency] {
        tell(&format!("windows, {concurrency} lookups at a time"));
        let closed = Closed { concurrency, warm_up: bench.scale.warm_up, time: bench.scale.lookup_time / 2 };
        let measured = measure(&ways, bench.scale.runs, async |target| closed.run(target).await).await?;
        let measured = with_few_failures(measured)?;
        for way in &measured {
            let figures = [way.per_second, way.p50_ms, way.p99_ms, way.cpu_us].map(cell);
            table.row([way.title(), whole(concurrency as u64)].into_iter().chain(figures));
        }
        if let [aggregates, stored] = measured.as_slice() {
            let what =
                format!("lookups of aggregates, {concurrency} at a time: p50, times that of stored features");
            section.goals.push(Goal::at_most(1.25, "x", what, aggregates.p50_ms.over(stored.p50_ms)));
        }
    }
    section.paragraphs.push(
        "**Lookups** ask one server in turns for the aggregates of the most frequent card, and for a stored row with the same types. \
         The aggregates are compared with the generated events before and after."
            .into(),
    );
    section.tables.push(table);
    Ok(())
}

fn add_memory(section: &mut Section, events: &Events, before: &Memory, after: &Memory) {
    let caption = format!("Memory of {} events of {} cards", whole(events.events), whole(events.cards()));
    let mut table = Table::new(caption, &["by", "MB before", "MB after", "bytes per event"]);
    for (name, before, after) in [
        ("`lineate_cache_bytes`", before.cache, after.cache),
        ("resident memory", before.resident, after.resident),
    ] {
        let bytes = (after - before) / events.events as f64;
        table.row([name.to_owned(), figure(before / 1e6), figure(after / 1e6), figure(bytes)]);
        section.goals.push(Goal::at_most(
            64.0,
            " B",
            format!("memory of an event, by {name}"),
            Spread::of([bytes]),
        ));
    }
    section.paragraphs.push(
        "The events and features of [Windows](#windows), but all events are from the last 29 days. **Memory** is measured once: before \
         the aggregates are defined, and after all cards were looked up. Resident memory is that of the whole process, without pages \
         of files."
            .into(),
    );
    section.tables.push(table);
}

impl Memory {
    fn of(server: &Server) -> Result<Self> {
        let cache = metric(&server.serving, "lineate_cache_bytes")?;
        let cache = cache.ok_or_else(|| Error::Wrong("the server has no metric of its cache".into()))?;
        Ok(Self { cache: cache as f64, resident: anonymous_bytes(server.serving.process.id())? as f64 })
    }
}

impl Target for Lookup {
    async fn call(&self, _: u64) -> Result<()> {
        let features = self.client.get_features(self.service, self.card.clone(), None).await?.features;
        match features.columns().iter().any(|column| column.null_count() < column.len()) {
            true => Ok(()),
            false => Err(Error::Wrong("a lookup without a single value".into())),
        }
    }
}
