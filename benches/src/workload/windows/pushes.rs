//! Pushes of events whose aggregates are served, beside pushes of plain rows.

use std::{ops::Range, time::Instant};

use futures::stream;
use lineate_client::{Rows, RowsPayload, ipc};

use super::{SETTINGS, expect_events, now_us, settle};
use crate::{
    Result,
    data::events::{self, Events, HOUR_US, MERCHANTS, card_id, merchant_id},
    load::{CpuTime, Spread},
    report::{Section, Table, cell, ratio, whole},
    server::Server,
    workload::{Bench, tell},
};

const BATCH_ROWS: u64 = 1_000;
/// Batches of one run at scale 1.
const BATCHES: f64 = 500.0;
/// The views that get the same rows, with their titles.
const VIEWS: [(&str, &str); 3] = [
    ("plain", "plain rows"),
    ("one_key", "windows by card"),
    ("two_keys", "windows by card and by merchant"),
];

/// One run for one view.
struct Pushed {
    per_second: f64,
    cpu_us: f64,
}

pub(super) async fn measure_into(bench: &Bench, section: &mut Section) -> Result<()> {
    let (runs, now_us) = (bench.scale.runs as u64, now_us());
    let rows = (BATCHES * bench.scale.histories).ceil() as u64 * BATCH_ROWS;
    let events =
        Events::at_scale(bench.scale.histories).resized(runs * rows, 0).during(now_us - HOUR_US..now_us);
    let definitions = events::write_definitions(&bench.scratch, &definitions())?;
    let server = Server::start_with(&bench.lineate, &bench.scratch, &definitions, &SETTINGS).await?;
    let mut pushed = VIEWS.map(|_| Vec::new());
    for run in 0..runs {
        tell(&format!("windows, pushes, run {}", run + 1));
        let batches = batches(&events, run * rows..(run + 1) * rows)?;
        for ((view, _), pushed) in VIEWS.into_iter().zip(&mut pushed) {
            pushed.push(push(bench, &server, view, &batches).await?);
        }
    }
    let cards: Vec<String> = (0..events.cards()).map(card_id).collect();
    let merchants: Vec<String> = (0..MERCHANTS).map(merchant_id).collect();
    expect_events(&server, "only_by_card", "card_id", &cards, events.events).await?;
    expect_events(&server, "by_card", "card_id", &cards, events.events).await?;
    expect_events(&server, "by_merchant", "merchant_id", &merchants, events.events).await?;

    let caption = format!("Pushes of {} events, {} in a batch", whole(rows), whole(BATCH_ROWS));
    let mut table = Table::new(caption, &["what", "events/s", "times plain rows", "CPU us per event"]);
    let per_second = |runs: &[Pushed]| Spread::of(runs.iter().map(|run| run.per_second));
    let [plain, ..] = &pushed;
    for ((_, title), runs) in VIEWS.into_iter().zip(&pushed) {
        let times = ratio(per_second(runs).median, per_second(plain).median);
        let cpu_us = Spread::of(runs.iter().map(|run| run.cpu_us));
        table.row([title.to_owned(), cell(per_second(runs)), times, cell(cpu_us)]);
    }
    section.paragraphs.push(
        "**Pushes** send the same rows to three served views in turns, in one stream with several batches in flight. Processor time \
         includes the work of the server until it is idle again. In the end, lookups must count every event."
            .into(),
    );
    section.tables.push(table);
    Ok(())
}

fn definitions() -> String {
    let (identity, merchant) = ("identity: [payment_id], ", ", {name: merchant_id, type: string}");
    let views = [
        events::payments_view("plain", "", merchant),
        events::payments_view("one_key", identity, merchant),
        events::payments_view("two_keys", identity, merchant),
        events::aggregates_view("only_by_card", "card", "one_key"),
        events::aggregates_view("by_card", "card", "two_keys"),
        events::aggregates_view("by_merchant", "merchant", "two_keys"),
    ];
    let served = ["plain", "only_by_card", "by_card", "by_merchant"];
    events::definitions(&views, &served.map(|view| events::service(view, &[view])))
}

fn batches(events: &Events, rows: Range<u64>) -> Result<Vec<Rows>> {
    let batch = |first: u64| {
        let payload = RowsPayload::ArrowIpc(ipc::encode(&events.with_merchants(first..first + BATCH_ROWS)?)?);
        Ok(Rows { payload, first_row: first + 1 })
    };
    rows.step_by(BATCH_ROWS as usize).map(batch).collect()
}

async fn push(bench: &Bench, server: &Server, view: &str, batches: &[Rows]) -> Result<Pushed> {
    let (cpu, start) = (CpuTime::watch(server.serving.process.id())?, Instant::now());
    let summary = server.client().push(view, stream::iter(batches.iter().cloned().map(Ok)), |_| ()).await?;
    let (rows, seconds) = (summary.rows as f64, start.elapsed().as_secs_f64());
    settle(bench, server).await?;
    Ok(Pushed { per_second: rows / seconds, cpu_us: cpu.used_s()? * 1e6 / rows })
}
