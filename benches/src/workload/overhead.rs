//! What `apply` costs beside thousands of views, and the memory that rows take beyond what the cache counts.

use std::{
    ops::Range,
    path::Path,
    time::{Duration, Instant},
};

use lineate_client::v1::DefinitionFile;
use tokio::time::sleep;

use super::{
    Bench, tell,
    windows::{is_measured, settle},
};
use crate::{
    Error, Result,
    data::{events, snapshots},
    load::{CpuTime, Spread, anonymous_bytes},
    report::{Goal, Section, Table, cell, figure, whole},
    server::{Server, metric},
};

/// New views of one `apply`, in a smoke test and in a report.
const VIEWS: [u64; 2] = [5, 1_000];
/// Times that so many are applied to one server.
const STEPS: u64 = 4;
/// Cards at scale 1.
const CARDS: f64 = 1_500_000.0;
/// Bytes of the cache for each card: too few for most cards, and enough for all.
const ROOM_BYTES: [u64; 2] = [22, 1_000];
const LEAST_CACHE_BYTES: u64 = 1_024;
/// How long the server may take to read all rows into memory.
const PATIENCE: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(50);
/// How long a server is idle before its memory is read.
const REST: Duration = Duration::from_secs(3);

/// The memory of one process.
struct Memory {
    keys: u64,
    counted_bytes: f64,
    resident_bytes: f64,
}

pub(super) async fn run(bench: &Bench) -> Result<Section> {
    let mut section = Section { title: "Many views, and the memory of rows".into(), ..Section::default() };
    let definitions = snapshots::write_definitions_with_text(&bench.scratch)?;
    measure_applies(bench, &definitions, &mut section).await?;
    measure_memory(bench, &definitions, &mut section).await?;
    Ok(section)
}

async fn measure_applies(bench: &Bench, definitions: &Path, section: &mut Section) -> Result<()> {
    let views = VIEWS[usize::from(is_measured(bench))];
    tell(&format!("overhead, applying {} views", whole(STEPS * views)));
    let mut view_us = vec![Vec::new(); STEPS as usize];
    for _ in 0..bench.scale.runs {
        let server = Server::start(&bench.lineate, &bench.scratch, definitions).await?;
        for (step, runs) in (0..STEPS).zip(&mut view_us) {
            runs.push(apply(&server, step * views..(step + 1) * views).await? * 1e6 / views as f64);
        }
        // Fails if an `apply` has removed the views of an earlier one.
        for step in 0..STEPS {
            server.client().describe(&format!("view:{}", view_name(step * views))).await?;
        }
    }
    let view_us: Vec<Spread> = view_us.into_iter().map(Spread::of).collect();
    let caption = format!("Processor time of an `apply` of {} new views", whole(views));
    let mut table = Table::new(caption, &["views applied before", "us for each view"]);
    for (step, us) in (0..STEPS).zip(&view_us) {
        table.row([whole(step * views), cell(*us)]);
    }
    if let [first, .., last] = view_us[..] {
        let what = format!(
            "processor time of a new view beside {} others, times that of the first {}",
            whole((STEPS - 1) * views),
            whole(views)
        );
        section.goals.push(Goal::at_most(2.0, "x", what, last.over(first)));
    }
    section.paragraphs.push(format!(
        "**Views:** each run starts a new server and applies {STEPS} files in turn. Each file has {} new views with two features, and a \
         service for each. If `apply` is linear, a view costs the same in all of them.",
        whole(views)
    ));
    section.tables.push(table);
    Ok(())
}

/// Defines new views, each with a service. Returns the processor seconds of the server.
async fn apply(server: &Server, numbers: Range<u64>) -> Result<f64> {
    let names: Vec<String> = numbers.map(view_name).collect();
    let views: Vec<String> = names.iter().map(|name| events::payments_view(name, "", "")).collect();
    let services: Vec<String> =
        names.iter().map(|name| events::service(&format!("of_{name}"), &[name.as_str()])).collect();
    let file = DefinitionFile { name: "views.yaml".into(), yaml: events::definitions(&views, &services) };
    let cpu = CpuTime::watch(server.serving.process.id())?;
    let plan = server.client().apply(vec![file]).await?;
    let seconds = cpu.used_s()?;
    let applied = plan.changes.iter().filter(|change| plan.applied && change.what == "view").count();
    if applied != names.len() {
        return Err(Error::Wrong(format!("{applied} of {} views were applied", names.len())));
    }
    Ok(seconds)
}

fn view_name(number: u64) -> String {
    format!("orders_{number}")
}

async fn measure_memory(bench: &Bench, definitions: &Path, section: &mut Section) -> Result<()> {
    let cards = (CARDS * bench.scale.histories).ceil() as u64;
    tell(&format!("overhead, memory of {} cards", whole(cards)));
    let sizes = ROOM_BYTES.map(|bytes| (cards * bytes).max(LEAST_CACHE_BYTES).to_string());
    let [small, large] = sizes.each_ref().map(|bytes| [("LINEATE_CACHE_BYTES", bytes.as_str())]);
    let log = snapshots::write_with_text(&bench.scratch, cards)?;
    // A small cache makes this process write the row files, so that the measured ones need no buffers for that.
    let server = Server::start_with(&bench.lineate, &bench.scratch, definitions, &small).await?;
    server.load(&log, server.upload(&log.path).await?).await?;
    settle(bench, &server).await?;

    let server = server.restart(&bench.lineate, &small).await?;
    let few = Memory::when_idle(bench, &server).await?;
    if is_measured(bench) && few.keys > cards / 2 {
        return Err(Error::Wrong(format!("the small cache has {} of {cards} cards", few.keys)));
    }
    let server = server.restart(&bench.lineate, &large).await?;
    wait_for_keys(&server, cards).await?;
    let all = Memory::when_idle(bench, &server).await?;

    let times = (all.resident_bytes - few.resident_bytes) / (all.counted_bytes - few.counted_bytes);
    let what = "resident memory of more rows in the cache, times what `lineate_cache_bytes` counts for them";
    section.goals.push(Goal::at_most(1.4, "x", what, Spread::of([times])));
    let headings = ["cache", "keys in memory", "MB by `lineate_cache_bytes`", "MB resident"];
    let mut table = Table::new(format!("Memory of {} cards", whole(cards)), &headings);
    for (name, memory) in [("small", few), ("large", all)] {
        table.row([
            name.to_owned(),
            whole(memory.keys),
            figure(memory.counted_bytes / 1e6),
            figure(memory.resident_bytes / 1e6),
        ]);
    }
    section.paragraphs.push(format!(
        "**Memory** is measured once. Each card has 20 numbers and a text of {} bytes. After the load, the server is started with a \
         small cache, and then with one that holds all cards. The ratio is that of the differences between the two when they are idle. \
         Resident memory is that of the whole process, without pages of files.",
        snapshots::TEXT_BYTES
    ));
    section.tables.push(table);
    Ok(())
}

async fn wait_for_keys(server: &Server, keys: u64) -> Result<()> {
    let since = Instant::now();
    loop {
        let found = required_metric(server, "lineate_cache_entries")?;
        if found >= keys {
            return Ok(());
        }
        if since.elapsed() > PATIENCE {
            return Err(Error::Wrong(format!("{found} of {keys} cards are in memory")));
        }
        sleep(PAUSE).await;
    }
}

fn required_metric(server: &Server, name: &str) -> Result<u64> {
    metric(&server.serving, name)?.ok_or_else(|| Error::Wrong(format!("the server has no metric `{name}`")))
}

impl Memory {
    async fn when_idle(bench: &Bench, server: &Server) -> Result<Self> {
        if is_measured(bench) {
            server.settle().await?;
            sleep(REST).await;
        }
        Ok(Self {
            keys: required_metric(server, "lineate_cache_entries")?,
            counted_bytes: required_metric(server, "lineate_cache_bytes")? as f64,
            resident_bytes: anonymous_bytes(server.serving.process.id())? as f64,
        })
    }
}
