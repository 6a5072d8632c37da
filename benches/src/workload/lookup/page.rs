//! The tables of lookups.

use super::{
    AtRate, Bench, Cold, Measured, Shape, Taken,
    overload::{self, Overload},
};
use crate::{
    data::payments::View,
    load::Spread,
    report::{Bound, Goal, Section, Table, cell, figure, percent, ratio, whole},
};

/// Below this share of the rate, a rate is not sustained.
const SUSTAINED: f64 = 0.97;

pub(super) fn section(bench: &Bench, cold: &[Cold], taken: &[Taken], overload: &Overload) -> Section {
    let mut tables = vec![most(bench, taken)];
    tables.extend(taken.iter().map(latencies));
    tables.push(overloaded(overload));
    tables.push(first(cold));
    let features: usize = View::ALL.iter().map(|view| view.features().len()).sum();
    Section {
        title: "Lookups".into(),
        paragraphs: vec![
            format!(
                "`GetFeatures` of one service over gRPC: {features} features of {} views with different keys, each \
                 loaded with {} rows. A lookup of 100 entities answers {} values. The client is the Rust client, \
                 which decodes the whole answer; keys are skewed towards some, and each was asked for before, but in \
                 the last table.",
                View::ALL.len(),
                whole(bench.scale.data.rows_per_view),
                whole(100 * features as u64),
            ),
            "*echo* is the floor: a tonic server that answers the same requests of the same client with a reply of \
             the real server made before. *Redis* is a peer: the newest row of every entity as a hash, one HMGET \
             for each view and entity, all of a lookup in one write; without persistence, replication, times, \
             time to live or types. *Lineate, RESP* is the server asked like Redis, with one HMGET for each entity. Before \
             anything is timed, answers are held against each other."
                .into(),
            format!(
                "*Sustained* is a closed loop with {} lookups under way. Latencies are of an open loop: lookups are \
                 due at a fixed rate, a share of what Lineate sustains, and their latency counts from then, however \
                 late they are sent; *sent late* says how late half of them were, because a thread slept too long \
                 or had no processor. All are asked at the same rates, in turns. Few lookups share a system call then, so half of \
                 the rate needs more than half of the processors.",
                bench.scale.lookup_concurrency
            ),
            "Under *overload*, the echo gets as many lookups as Lineate. If it answers them all, their latency there is what \
             they wait for the client and for a processor."
                .into(),
        ],
        goals: taken.iter().flat_map(goals).chain([goal_under_load(overload)]).collect(),
        tables,
        notes: slow_floors(taken).chain(failures(taken)).chain(refusals(overload)).collect(),
        skipped: bench.redis.as_ref().err().map(|skip| skip.of("Redis beside lookups")).into_iter().collect(),
    }
}

/// A figure of one of those who answer.
fn figure_of(ways: &[Measured], name: &str, figure: fn(&Measured) -> Spread) -> Spread {
    ways.iter().find(|way| way.name == name).map_or_else(|| Spread::of([]), figure)
}

/// The goals for lookups of one entity and of a hundred.
fn goals(Taken { shape, most, rates }: &Taken) -> Vec<Goal> {
    let p99 = |name| figure_of(rates.first().map_or(&[], |rate| &rate.ways), name, |way| way.p99_ms);
    let sustained = |name| figure_of(most, name, |way| way.per_second);
    let [of_echo, of_redis] = ["echo", "Redis"].map(|name| sustained("Lineate").over(sustained(name)));
    match shape.entities {
        1 => vec![
            Goal::at_least(0.95, "x", "lookups/s of one entity over gRPC, times an echo", of_echo),
            Goal::ratio(Bound::MoreIsBetter, "lookups/s of one entity over gRPC, times Redis", of_redis),
            Goal::ratio(
                Bound::LessIsBetter,
                "p99 of one entity over gRPC, times Redis",
                p99("Lineate").over(p99("Redis")),
            ),
        ],
        100 => vec![
            Goal::at_least(0.85, "x", "lookups/s of 100 entities over gRPC, times an echo", of_echo),
            Goal::at_least(5.0, "x", "lookups/s of 100 entities over gRPC, times Redis", of_redis),
        ],
        _ => Vec::new(),
    }
}

fn goal_under_load(Overload { most, answered, .. }: &Overload) -> Goal {
    let [sustained, answered] = [most, answered].map(|ways| figure_of(ways, "Lineate", |way| way.per_second));
    let of_sustained = answered.over(Spread::of([sustained.median]));
    let due = format!("{} % of the lookups/s that are sustained", overload::PERCENT);
    Goal::at_least(0.9, "x", format!("answered with {due}, times what is sustained"), of_sustained)
}

fn most(bench: &Bench, taken: &[Taken]) -> Table {
    let columns =
        ["entities", "connections", "of", "lookups/s", "entities/s", "Lineate is", "CPU us per lookup"];
    let caption = format!("Sustained, {} under way", bench.scale.lookup_concurrency);
    let mut table = Table::new(caption, &columns);
    for Taken { shape, most, .. } in taken {
        let ours = most.first().map_or(0.0, |lineate| lineate.per_second.median);
        for way in most {
            table.row([
                whole(shape.entities as u64),
                whole(shape.connections as u64),
                way.title(),
                cell(way.per_second),
                figure(way.per_second.median * shape.entities as f64),
                ratio(ours, way.per_second.median),
                figure(way.cpu_us.median),
            ]);
        }
    }
    table
}

fn latencies(taken: &Taken) -> Table {
    let Shape { entities, connections } = taken.shape;
    let columns = [
        "lookups/s",
        "of",
        "p50 ms",
        "p99 ms",
        "p99.9 ms",
        "Lineate's p50 is",
        "Lineate's p99 is",
        "sent late, p50 ms",
        "CPU us per lookup",
    ];
    let connections =
        if connections == 1 { "1 connection".to_owned() } else { format!("{connections} connections") };
    let entities = if entities == 1 { "1 entity".to_owned() } else { format!("{entities} entities") };
    let mut table = Table::new(format!("Latency, {entities}, {connections}"), &columns);
    for AtRate { percent, per_second, ways } in &taken.rates {
        let ours =
            |figure: fn(&Measured) -> Spread| ways.first().map_or(0.0, |lineate| figure(lineate).median);
        for way in ways {
            table.row([
                format!("{} ({percent} %)", figure(*per_second)),
                if sustains(way, *per_second) {
                    way.name.to_owned()
                } else {
                    format!("{}, not sustained", way.name)
                },
                cell(way.p50_ms),
                cell(way.p99_ms),
                way.p999_ms.map_or_else(|| "-".to_owned(), cell),
                ratio(ours(|way| way.p50_ms), way.p50_ms.median),
                ratio(ours(|way| way.p99_ms), way.p99_ms.median),
                figure(way.late_ms.median),
                figure(way.cpu_us.median),
            ]);
        }
    }
    table
}

fn overloaded(Overload { most, due, answered }: &Overload) -> Table {
    let caption = format!(
        "Overload: {} % of what Lineate sustains, {} entities, a client that does not decode the answers",
        overload::PERCENT,
        whole(overload::ENTITIES as u64)
    );
    let columns = [
        "of",
        "lookups/s sustained",
        "lookups/s due",
        "answered/s",
        "answered of the sustained",
        "p50 ms",
        "p99 ms",
        "sent late, p50 ms",
    ];
    let mut table = Table::new(caption, &columns);
    for (most, answered) in most.iter().zip(answered) {
        table.row([
            answered.name.to_owned(),
            cell(most.per_second),
            figure(*due),
            cell(answered.per_second),
            percent(answered.per_second.median / most.per_second.median),
            cell(answered.p50_ms),
            cell(answered.p99_ms),
            figure(answered.late_ms.median),
        ]);
    }
    table
}

/// How lookups were refused under overload.
fn refusals(overload: &Overload) -> impl Iterator<Item = String> {
    overload.answered.iter().filter(|way| way.failed > 0).map(|Measured { name, failed, error, .. }| {
        let why = error.as_deref().unwrap_or("too many were under way to send more");
        format!("Under overload, {} lookups of {name} were not answered: {why}", whole(*failed))
    })
}

fn first(cold: &[Cold]) -> Table {
    let mut table = Table::new(
        "First lookups after the load, of keys not asked for before, one after the other",
        &["entities", "lookups in a run", "p50 ms", "p99 ms"],
    );
    for Cold { entities, lookups, p50_ms, p99_ms } in cold {
        table.row([whole(*entities as u64), whole(*lookups), cell(*p50_ms), cell(*p99_ms)]);
    }
    table
}

fn sustains(way: &Measured, per_second: f64) -> bool {
    way.failed == 0 && way.per_second.median >= per_second * SUSTAINED
}

/// A floor above what stands on it was not measured well.
fn slow_floors(taken: &[Taken]) -> impl Iterator<Item = String> {
    taken.iter().filter_map(|Taken { shape, most, .. }| {
        let most_of = |name| most.iter().find(|way| way.name == name).map(|way| way.per_second.median);
        let (ours, echo) = (most_of("Lineate")?, most_of("echo")?);
        (echo < ours).then(|| {
            format!(
                "{} entities, {} connections: **the echo sustains less than Lineate**, so something disturbed it; \
                 these ratios compare nothing.",
                shape.entities, shape.connections
            )
        })
    })
}

/// What went wrong at rates that were too high.
fn failures(taken: &[Taken]) -> Vec<String> {
    let mut notes = Vec::new();
    for Taken { shape, rates, .. } in taken {
        for AtRate { per_second, ways, .. } in rates {
            for way in ways.iter().filter(|way| way.failed > 0) {
                let why = way.error.as_deref().unwrap_or("too many were under way to send more");
                notes.push(format!(
                    "{} entities, {} connections, {} lookups/s: {} of {} failed: {why}",
                    shape.entities,
                    shape.connections,
                    figure(*per_second),
                    whole(way.failed),
                    way.name
                ));
            }
        }
    }
    notes
}
